#!/usr/bin/env python3
"""Tests typical calls of Redis clients and cache backends for Python. clients.py runs this program in a virtual environment
that has the packages.

    libraries.py [--only PATTERN] HOST:PORT...

With several nodes, the tests write through one node and read through another.
"""

import argparse
import asyncio
import concurrent.futures
import contextlib
import functools
import importlib.util
import pathlib
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import redis  # noqa: E402
import redis.asyncio  # noqa: E402
from launcher import until  # noqa: E402
from redis.exceptions import LockError, LockNotOwnedError, ResponseError, WatchError  # noqa: E402
from tally import equal, raises, run_checks  # noqa: E402

# Types that the libraries do not export, or that differ between their versions.
Client = Any
Cache = Any
Option = Any
# Timeout of the clients in seconds. Their defaults are too short for a busy machine.
PATIENCE = 120
CLAIMS = 20
PARSER = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
PARSER.add_argument("--only", metavar="PATTERN", default="")
PARSER.add_argument("nodes", metavar="HOST:PORT", nargs="+")
ARGUMENTS = PARSER.parse_args()
NODES = [(host, int(port)) for host, port in (each.rsplit(":", 1) for each in ARGUMENTS.nodes)]


def client(node: int = 0, **options: Option) -> Client:
    host, port = NODES[node % len(NODES)]
    return redis.Redis(host=host, port=port, socket_timeout=PATIENCE, socket_connect_timeout=PATIENCE, **options)


def url(database: int, node: int = 0) -> str:
    host, port = NODES[node % len(NODES)]
    return f"redis://{host}:{port}/{database}?socket_timeout={PATIENCE}"


# redis-py itself.

def parsers() -> Iterator[tuple[str, dict[str, Option]]]:
    """Client options for both protocols, with the Python parser, and with hiredis if it is installed."""
    from redis._parsers import _RESP2Parser, _RESP3Parser
    for protocol, python in ((2, _RESP2Parser), (3, _RESP3Parser)):
        yield f"RESP{protocol}, parser in Python", {"protocol": protocol, "parser_class": python}
        if importlib.util.find_spec("hiredis"):
            yield f"RESP{protocol}, hiredis", {"protocol": protocol}


def pooled(options: dict[str, Option], node: int = 0, **more: Option) -> Client:
    host, port = NODES[node % len(NODES)]
    pool = redis.ConnectionPool(host=host, port=port, socket_timeout=PATIENCE, **options, **more)
    return redis.Redis(connection_pool=pool)


def strings(options: dict[str, Option]) -> None:
    own, other = pooled(options), pooled(options, 1, decode_responses=True)
    equal(own.ping(), True)
    equal(own.set("a", "1"), True)
    equal(other.get("a"), "1")
    equal(own.get("a"), b"1")
    equal(own.get("nothing"), None)
    equal(own.set("a", "2", nx=True), None)
    equal(own.set("a", "2", xx=True, get=True), b"1")
    equal(own.set("b", b"\x00\xff\r\n", ex=1000), True)
    equal(own.get("b"), b"\x00\xff\r\n")
    assert 0 < own.ttl("b") <= 1000
    equal(own.set("b", "x", keepttl=True), True)
    assert 0 < own.pttl("b") <= 1_000_000
    equal(own.setnx("c", "3"), True)
    equal(own.setnx("c", "4"), False)
    equal(own.mset({"d": 4, "e": 5.5}), True)
    equal(own.mget("a", "c", "nothing", "d", "e"), [b"2", b"3", None, b"4", b"5.5"])
    equal(own.getex("c", ex=500), b"3")
    assert 0 < own.ttl("c") <= 500
    equal(own.getdel("c"), b"3")
    equal(own.exists("a", "b", "c"), 2)
    equal(own.append("a", "0"), 2)
    equal(own.strlen("a"), 2)
    equal(own.getset("a", "x"), b"20")
    equal(own.delete("a", "b", "c"), 2)
    equal(own.unlink("d"), 1)
    equal(own.set("s", "x", px=20), True)
    until("a value with a TTL of 20 ms expires", lambda: own.get("s") is None, PATIENCE)
    error = raises(ResponseError, lambda: own.execute_command("SET", "a"))
    equal(str(error), "wrong number of arguments for 'set' command")


def numbers(options: dict[str, Option]) -> None:
    own = pooled(options)
    equal(own.incr("n"), 1)
    equal(own.incr("n", 41), 42)
    equal(own.decr("n", 2), 40)
    equal(own.incrbyfloat("n", 0.5), 40.5)
    own.set("text", "x")
    equal(str(raises(ResponseError, lambda: own.incr("text"))), "value is not an integer or out of range")
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        counted = pool.map(lambda node: [pooled(options, node).incr("race") for _ in range(25)], range(4))
    equal(sorted(number for numbers in counted for number in numbers), list(range(1, 101)))


def claims(options: dict[str, Option]) -> None:
    """If several clients run DEL, GETDEL or SET NX on a key concurrently, exactly one succeeds, and later attempts fail. On
    a busy machine, the outcome of the successful one may be unknown."""
    def outcome(attempt: Callable[[Client, str], object], own: Client, key: str) -> bool | None:
        try:
            return bool(attempt(own, key))
        except ResponseError as error:
            if "outcome not known" in str(error):
                return None
            raise

    clients = [pooled(options, node) for node in range(3)]
    attempts: list[tuple[str, Callable[[Client, str], object]]] = [
        ("DEL", lambda own, key: own.delete(key) == 1),
        ("GETDEL", lambda own, key: own.getdel(key) == b"x"),
        ("SET NX", lambda own, key: own.set(f"{key}:new", "x", nx=True)),
    ]
    with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
        for what, attempt in attempts:
            outcome_of = functools.partial(outcome, attempt)
            won = []
            for number in range(CLAIMS):
                key = f"{what}:{number}"
                clients[0].set(key, "x")
                outcomes = [*pool.map(outcome_of, clients, [key] * len(clients)), outcome_of(clients[number % 3], key)]
                won.append(outcomes.count(True) or outcomes.count(None))
            assert won == [1] * CLAIMS, f"{what} by three concurrent clients and a later one: number of successes: {won}"


def expiries(options: dict[str, Option]) -> None:
    own = pooled(options)
    own.set("a", 1)
    equal(own.ttl("a"), -1)
    equal(own.ttl("nothing"), -2)
    equal(own.expire("a", 1000), True)
    equal(own.expire("nothing", 1000), False)
    equal(own.expire("a", 10, gt=True), False)
    equal(own.expireat("a", 4102444800), True)
    equal(own.expiretime("a"), 4102444800)
    equal(own.persist("a"), True)
    equal(own.persist("a"), False)
    equal(own.pexpire("a", 1), True)
    until("a value expires", lambda: not own.exists("a"), PATIENCE)


def transactions(options: dict[str, Option]) -> None:
    own, other = pooled(options), pooled(options, 1)
    with own.pipeline() as pipeline:
        equal(pipeline.set("a", 1).incr("a").get("a").get("nothing").execute(), [True, 2, b"2", None])
    with own.pipeline(transaction=False) as pipeline:
        for number in range(300):
            pipeline.set(f"k{number}", number)
            pipeline.get(f"k{number}")
        equal(pipeline.execute(), [item for number in range(300) for item in (True, str(number).encode())])
    with own.pipeline() as pipeline:
        pipeline.set("a", "x").incr("a").set("b", 1)
        found = pipeline.execute(raise_on_error=False)
        equal([found[0], type(found[1]), found[2]], [True, ResponseError, True])
    with own.pipeline() as pipeline:
        pipeline.watch("a")
        other.set("a", 5)
        pipeline.multi()
        pipeline.set("a", 6)
        raises(WatchError, pipeline.execute)
    equal(own.get("a"), b"5")

    def doubled(pipeline: Client) -> None:
        value = int(pipeline.get("a"))
        if value == 5:
            other.set("a", 7)
        pipeline.multi()
        pipeline.set("a", 2 * value)

    equal(own.transaction(doubled, "a"), [True])
    equal(own.get("a"), b"14")


def databases(options: dict[str, Option]) -> None:
    zero, one = pooled(options), pooled(options, 1, db=1)
    zero.mset({f"key:{number}": number for number in range(50)})
    one.set("key:1", "one")
    equal(zero.dbsize(), 50)
    equal(one.dbsize(), 1)
    equal(sorted(zero.keys("key:1*")), sorted(b"key:%d" % number for number in (1, *range(10, 20))))
    equal({key.decode() for key in zero.scan_iter("key:*", count=7)}, {f"key:{number}" for number in range(50)})
    equal(zero.type("key:1"), b"string")
    equal(one.flushdb(), True)
    equal(one.get("key:1"), None)
    equal(zero.dbsize(), 50)
    equal(zero.flushall(), True)
    equal(zero.dbsize(), 0)


def about(options: dict[str, Option]) -> None:
    own = pooled(options, client_name="me")
    # The type depends on the protocol.
    assert own.client_getname() in ("me", b"me")
    assert own.client_id() > 0
    assert own.info()["redis_version"][0].isdigit()
    equal(own.echo("x"), b"x")
    assert abs(own.time()[0] - time.time()) < PATIENCE
    equal(own.config_get("databases"), {"databases": "16"})


def locks(options: dict[str, Option]) -> None:
    own, other = pooled(options), pooled(options, 1)
    lock, second = own.lock("lock", timeout=1000), other.lock("lock", timeout=1000)
    equal(lock.acquire(), True)
    equal(second.acquire(blocking=False), False)
    equal(second.locked(), True)
    equal(lock.owned(), True)
    raises(LockError, second.release)
    equal(lock.extend(1000), True)
    assert 1000 < own.ttl("lock") <= 2000
    equal(lock.extend(500, replace_ttl=True), True)
    assert 0 < own.ttl("lock") <= 500
    equal(lock.reacquire(), True)
    assert 500 < own.ttl("lock") <= 1000
    lock.release()
    equal(second.acquire(blocking=False), True)
    # Another client has taken the lock.
    own.set("lock", "another token")
    raises(LockNotOwnedError, lambda: second.extend(10))
    raises(LockNotOwnedError, second.reacquire)
    raises(LockNotOwnedError, second.release)
    equal(own.get("lock"), b"another token")
    own.delete("lock")
    # A waiting client gets the lock when it expires.
    equal(own.lock("lock", timeout=0.05).acquire(), True)
    equal(other.lock("lock", timeout=1000, sleep=0.01).acquire(blocking_timeout=PATIENCE), True)


async def asynchronous() -> None:
    async with redis.asyncio.from_url(url(2), decode_responses=True) as own:
        equal(await own.set("a", "1", ex=1000), True)
        equal(await asyncio.gather(*(own.incr("a") for _ in range(20))) != [], True)
        equal(await own.get("a"), "21")
        async with own.pipeline() as pipeline:
            equal(await pipeline.set("b", 1).get("b").execute(), [True, "1"])
        async with own.lock("lock", timeout=1000):
            equal(await own.lock("lock").acquire(blocking=False), False)
        equal(await own.exists("lock"), 0)
        equal([key async for key in own.scan_iter("a*")], ["a"])


# Cache backends.

def with_django(backend: str) -> None:
    """Tests Django's cache API with this backend."""
    from django.core.cache import caches
    cache = caches[backend]
    equal(cache.get("a"), None)
    equal(cache.get("a", "default"), "default")
    cache.set("a", {"x": [1, 2.5, None]})
    equal(cache.get("a"), {"x": [1, 2.5, None]})
    equal(cache.add("a", 2), False)
    equal(cache.add("b", 2, timeout=1000), True)
    equal(cache.get_or_set("c", lambda: 3, 100), 3)
    equal(cache.get_many(["a", "b", "nothing"]), {"a": {"x": [1, 2.5, None]}, "b": 2})
    cache.set_many({"d": 4, "e": "five"}, timeout=1000)
    equal(cache.get_many(["d", "e"]), {"d": 4, "e": "five"})
    equal(cache.incr("d"), 5)
    equal(cache.decr("d", 3), 2)
    equal(cache.get("d"), 2)
    raises(ValueError, lambda: cache.incr("nothing"))
    equal(cache.touch("a", 1000), True)
    equal(cache.touch("a", None), True)
    equal(cache.touch("nothing"), False)
    equal(cache.has_key("a"), True)
    equal("nothing" in cache, False)
    equal(bool(cache.delete("a")), True)
    equal(bool(cache.delete("a")), False)
    cache.delete_many(["b", "c"])
    equal(cache.get_many(["b", "c", "d"]), {"d": 2})
    cache.set("a", 1, timeout=0)
    equal(cache.get("a"), None)
    cache.set("a", "old")
    cache.set("a", "new", version=2)
    equal([cache.get("a"), cache.get("a", version=2)], ["old", "new"])
    cache.clear()
    equal(cache.get("d"), None)


def with_django_redis() -> None:
    """Tests the additional calls of django-redis."""
    from django.core.cache import caches
    cache = caches["django-redis"]
    cache.set("a", 1, timeout=1000)
    assert 0 < cache.ttl("a") <= 1000
    equal(cache.ttl("nothing"), 0)
    equal(cache.set("a", 2, nx=True), False)
    equal(cache.persist("a"), True)
    equal(cache.ttl("a"), None)
    equal(cache.expire("a", 500), True)
    assert 0 < cache.pttl("a") <= 500_000
    equal(cache.incr("new", ignore_key_check=True), 1)
    cache.set("large", 2**63 - 1)
    equal(cache.incr("large"), 2**63)
    cache.set_many({f"page:{number}": number for number in range(30)})
    equal(sorted(cache.keys("page:1*")), sorted(f"page:{number}" for number in (1, *range(10, 20))))
    equal(len(set(cache.iter_keys("page:*"))), 30)
    equal(cache.delete_pattern("page:1*"), 11)
    equal(len(cache.keys("page:*")), 19)
    with cache.lock("lock", timeout=1000):
        equal(cache.lock("lock").acquire(blocking=False), False)
    equal(cache.lock("lock", timeout=1000).acquire(blocking=False), True)


def configure_django() -> None:
    from django.conf import settings
    settings.configure(CACHES={
        "default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url(1)},
        "django-redis": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": url(2, 1)},
    })


def with_cachelib() -> None:
    from cachelib import RedisCache
    cache = RedisCache(*NODES[0], key_prefix="lib:", socket_timeout=PATIENCE)
    library_calls(cache)
    equal(cache.inc("n"), 1)
    equal(cache.inc("n", 4), 5)
    equal(cache.dec("n", 2), 3)
    client().set("foreign", "stays")
    cache.set("a", 1)
    equal(bool(cache.clear()), True)
    equal([cache.get("a"), client(1).get("foreign")], [None, b"stays"])


def library_calls(cache: Cache) -> None:
    """Tests the calls that Flask-Caching and cachelib have in common."""
    equal(cache.get("a"), None)
    equal(bool(cache.set("a", {"x": 1}, timeout=1000)), True)
    equal(cache.get("a"), {"x": 1})
    equal(bool(cache.add("a", 2)), False)
    equal(bool(cache.add("b", 2)), True)
    cache.set_many({"c": 3, "d": "four"})
    equal(list(cache.get_many("a", "b", "c", "d", "nothing")), [{"x": 1}, 2, 3, "four", None])
    equal(bool(cache.has("a")), True)
    equal(bool(cache.delete("a")), True)
    equal(bool(cache.has("a")), False)
    cache.delete_many("b", "c")
    equal(list(cache.get_many("b", "c", "d")), [None, None, "four"])
    cache.set("forever", 1, timeout=0)
    equal(cache.get("forever"), 1)


def with_flask_caching() -> None:
    from flask import Flask
    from flask_caching import Cache
    app = Flask("test")
    host, port = NODES[0]
    cache = Cache(app, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_HOST": host, "CACHE_REDIS_PORT": port,
                               "CACHE_KEY_PREFIX": "flask:", "CACHE_OPTIONS": {"socket_timeout": PATIENCE}})
    calls = []

    def multiplied(number: int) -> int:
        calls.append(number)
        return number * number

    square = cache.memoize(timeout=1000)(multiplied)

    with app.app_context():
        library_calls(cache.cache)
        equal([square(3), square(3), square(4)], [9, 9, 16])
        equal(calls, [3, 4])
        cache.delete_memoized(square, 3)
        equal([square(3), square(4)], [9, 16])
        equal(calls, [3, 4, 3])
        client().set("foreign", "stays")
        cache.clear()
        equal([cache.get("d"), client(1).get("foreign")], [None, b"stays"])


async def with_aiocache() -> None:
    from aiocache import Cache
    from aiocache.lock import OptimisticLock, OptimisticLockError, RedLock
    from aiocache.serializers import JsonSerializer
    host, port = NODES[0]
    async with Cache(Cache.REDIS, endpoint=host, port=port, namespace="aio:", timeout=PATIENCE,
                     serializer=JsonSerializer()) as cache:
        equal(await cache.set("a", {"x": 1}, ttl=1000), True)
        equal(await cache.set("a", {"x": 2}, ttl=0.5), True)
        equal(await cache.set("a", {"x": 1}), True)
        equal(await cache.get("a"), {"x": 1})
        equal(await cache.add("b", 2, ttl=1000), True)
        try:
            await cache.add("b", 3)
            raise AssertionError("a key was added twice")
        except ValueError:
            pass
        equal(await cache.multi_set([("c", 3), ("d", 4)], ttl=1000), True)
        equal(await cache.multi_get(["a", "b", "c", "nothing"]), [{"x": 1}, 2, 3, None])
        equal(await cache.increment("n", 5), 5)
        equal(await cache.increment("n", -2), 3)
        equal(await cache.exists("a"), True)
        equal(await cache.expire("a", 1000), True)
        equal(await cache.delete("a"), 1)
        equal(await cache.exists("a"), False)
        async with RedLock(cache, "b", lease=1000):
            equal(await cache.exists("b-lock"), True)
        equal(await cache.exists("b-lock"), False)
        async with OptimisticLock(cache, "c") as lock:
            equal(await lock.cas(30), True)
            try:
                await lock.cas(31)
                raise AssertionError("a changed value was replaced")
            except OptimisticLockError:
                pass
        equal(await cache.get("c"), 30)
        client().set("foreign", "stays")
        equal(await cache.clear(namespace="aio:"), True)
        equal([await cache.get("c"), client(1).get("foreign")], [None, b"stays"])


def with_dogpile() -> None:
    from dogpile.cache import make_region
    from dogpile.cache.api import NO_VALUE
    created = []

    def make() -> str:
        created.append(1)
        return f"made {len(created)}"

    for locks_there in (False, True):
        client().flushall()
        created.clear()
        region = make_region().configure("dogpile.cache.redis", expiration_time=1000, arguments={
            "url": url(0), "redis_expiration_time": 2000, "distributed_lock": locks_there, "thread_local_lock": False,
            "lock_timeout": 1000})
        equal(region.get("a"), NO_VALUE)
        equal([region.get_or_create("a", make), region.get_or_create("a", make)], ["made 1", "made 1"])
        region.set("b", {"x": 1})
        equal(region.get("b"), {"x": 1})
        region.set_multi({"c": 3, "d": 4})
        equal(region.get_multi(["b", "c", "nothing"]), [{"x": 1}, 3, NO_VALUE])
        region.delete("b")
        region.delete_multi(["c", "d"])
        equal(region.get_multi(["b", "c", "d"]), [NO_VALUE] * 3)
        region.invalidate()
        equal(region.get_or_create("a", make), "made 2")


def with_limits() -> None:
    from limits import parse
    from limits.storage import storage_from_string
    from limits.strategies import FixedWindowRateLimiter
    limiter = FixedWindowRateLimiter(storage_from_string(url(0)))
    three = parse("3/day")
    equal([limiter.hit(three, "me") for _ in range(5)], [True, True, True, False, False])
    equal([limiter.test(three, "me"), limiter.test(three, "you")], [False, True])
    equal(limiter.get_window_stats(three, "me").remaining, 0)
    limiter.clear(three, "me")
    equal(limiter.hit(three, "me", cost=2), True)
    equal(limiter.get_window_stats(three, "me").remaining, 1)


def checks() -> Iterator[tuple[str, Callable[[], object]]]:
    name = f"redis-py {redis.__version__}"
    for how, options in parsers():
        for calls in (strings, numbers, claims, expiries, transactions, databases, about, locks):
            yield f"{name}, {how}: {calls.__name__}", functools.partial(calls, options)
    yield f"{name}: asyncio", lambda: asyncio.run(asynchronous())
    if importlib.util.find_spec("django"):
        configure_django()
        yield "Django's RedisCache", lambda: with_django("default")
        yield "django-redis: Django's calls", lambda: with_django("django-redis")
        yield "django-redis: its own calls", with_django_redis
        yield "cachelib", with_cachelib
        yield "Flask-Caching", with_flask_caching
        yield "aiocache", lambda: asyncio.run(with_aiocache())
        yield "dogpile.cache", with_dogpile
        yield "limits, fixed window", with_limits


def main() -> int:
    def flush() -> None:
        with contextlib.closing(client()) as own:
            own.flushall()

    return run_checks(checks(), ARGUMENTS.only, flush)


if __name__ == "__main__":
    sys.exit(main())
