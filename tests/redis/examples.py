#!/usr/bin/env python3
"""Runs Python programs that use Redis, with the first steps from the documentation of each library. programs.py runs this
program in a virtual environment that has the packages.

    examples.py [--only PATTERN] HOST:PORT
"""

import argparse
import asyncio
import concurrent.futures
import contextlib
import functools
import logging
import os
import sys
import warnings
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

sys.dont_write_bytecode = True

import redis  # noqa: E402
import redis.asyncio  # noqa: E402
from tally import equal, raises, run_checks  # noqa: E402

# Types that the libraries do not export.
Client = Any
Option = Any
# Timeout of the clients in seconds. Their defaults are too short for a busy machine.
PATIENCE = 120
PARSER = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
PARSER.add_argument("--only", metavar="PATTERN", default="")
PARSER.add_argument("node", metavar="HOST:PORT")
ARGUMENTS = PARSER.parse_args()
HOST, PORT = ARGUMENTS.node.rsplit(":", 1)
# pottery reads this when it is imported.
os.environ["REDIS_URL"] = f"redis://{ARGUMENTS.node}"


def client(**options: Option) -> Client:
    return redis.Redis(host=HOST, port=int(PORT), socket_timeout=PATIENCE, **options)


def url(database: int = 0) -> str:
    return f"redis://{HOST}:{PORT}/{database}?socket_timeout={PATIENCE}"


# Transactions with redis-py.

def transfers() -> None:
    """Concurrent transfers between accounts, which watch both. None is lost, and none is done twice."""
    accounts = ["account:1", "account:2", "account:3"]
    own = client()
    own.mset(dict.fromkeys(accounts, 100))

    def transfer(number: int) -> None:
        source, target = accounts[number % 3], accounts[(number + 1) % 3]

        def moved(pipeline: Client) -> None:
            left, there = int(pipeline.get(source)), int(pipeline.get(target))
            pipeline.multi()
            pipeline.set(source, left - 10).set(target, there + 10)

        own.transaction(moved, source, target)

    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        list(pool.map(transfer, range(9)))
    equal(own.mget(accounts), [b"100"] * 3)


def workers() -> None:
    """Concurrent workers that take items from a queue. None is lost, and each one is taken once."""
    own = client()
    own.rpush("queue", *range(30))

    def taken(_: int) -> list[int]:
        worker = client()
        return [int(item) for item in iter(lambda: worker.lmove("queue", "processing"), None)]

    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        items = sorted(item for items in pool.map(taken, range(3)) for item in items)
    equal(items, list(range(30)))
    equal([own.llen("queue"), own.llen("processing")], [0, 30])


def pipelines() -> None:
    """A transaction on values of all types, which several clients watch."""
    own = client(decode_responses=True)
    with own.pipeline(transaction=True) as pipeline:
        pipeline.rpush("list", "a", "b").sadd("set", "x").zadd("ranks", {"m": 2, "n": 1}).hset("hash", mapping={"f": 1})
        pipeline.lrange("list", 0, -1).smembers("set").zrange("ranks", 0, -1).hgetall("hash")
        equal(pipeline.execute(), [2, 1, 2, 1, ["a", "b"], {"x"}, ["n", "m"], {"f": "1"}])
    with own.pipeline() as first, own.pipeline() as second:
        for pipeline in (first, second):
            pipeline.watch("list", "set")
            equal(pipeline.llen("list"), 2)
            pipeline.multi()
        # Reading does not disturb other clients.
        equal(second.smembers("set").execute(), [{"x"}])
        equal(first.lpop("list").sadd("set", "y").execute(), ["a", 1])


# Caches.

async def with_cashews() -> None:
    from cashews import Cache, RateLimitError
    cache = Cache()
    cache.setup(url(1), suppress=False, wait_for_connection_timeout=PATIENCE)
    calls = []

    @cache(ttl="3h", key="user:{uid}", tags=["users"])
    async def user(uid: int) -> dict[str, int]:
        calls.append(uid)
        return {"uid": uid}

    equal([await user(1), await user(1), await user(2)], [{"uid": 1}, {"uid": 1}, {"uid": 2}])
    equal(calls, [1, 2])
    await cache.delete_tags("users")
    equal([await user(1), calls], [{"uid": 1}, [1, 2, 1]])

    equal(await cache.set("key", 90, expire="2h", exist=None), True)
    equal(await cache.set("key", 91, exist=False), False)
    await cache.set_many({"key1": "one", "key2": "two"})
    equal(await cache.get_many("key1", "nothing", "key2"), ("one", None, "two"))
    matching = {key: value async for key, value in cache.get_match("key*", batch_size=100)}
    equal(matching, {"key": 90, "key1": "one", "key2": "two"})
    equal(await cache.incr("key"), 91)
    equal(await cache.incr("count", expire=100), 1)
    await cache.expire("key", 10)
    assert 0 < await cache.get_expire("key") <= 10
    await cache.delete_match("key*")
    equal([key async for key in cache.scan("key*")], [])
    async with cache.lock("lock", expire=100):
        equal(await cache.is_locked("lock"), True)
    equal(await cache.is_locked("lock"), False)

    @cache.rate_limit(limit=2, period="1h")
    async def limited(name: str) -> str:
        return name

    @cache.slice_rate_limit(limit=2, period="1h")
    async def limited_by_window(name: str) -> str:
        return name

    for function in (limited, limited_by_window):
        equal([await function("a"), await function("a")], ["a", "a"])
        try:
            await function("a")
            raise AssertionError("the limit was exceeded")
        except RateLimitError:
            pass

    @cache.bloom(capacity=1000, false_positives=1)
    async def known(name: str) -> bool:
        return name == "me"

    await known.set("me")
    equal([await known("me"), await known("you")], [True, False])
    await cache.clear()
    equal(await cache.get_keys_count(), 0)
    await cache.close()


def with_fastapi_cache() -> None:
    from fastapi import FastAPI
    from fastapi.testclient import TestClient
    from fastapi_cache import FastAPICache
    from fastapi_cache.backends.redis import RedisBackend
    from fastapi_cache.decorator import cache

    @contextlib.asynccontextmanager
    async def lifespan(_: FastAPI) -> AsyncIterator[None]:
        async with redis.asyncio.from_url(url()) as own:
            FastAPICache.init(RedisBackend(own), prefix="fastapi-cache")
            yield
            await FastAPICache.clear(namespace="pages")

    app = FastAPI(lifespan=lifespan)

    @app.get("/")
    @cache(expire=60, namespace="pages")
    async def index() -> dict[str, str]:
        return {"hello": "world"}

    with TestClient(app) as browser:
        pages = [browser.get("/") for _ in range(2)]
    equal([page.json() for page in pages], [{"hello": "world"}] * 2)
    equal([page.headers["X-FastAPI-Cache"] for page in pages], ["MISS", "HIT"])
    equal(client().keys("fastapi-cache:*"), [])


def with_litestar() -> None:
    from litestar import Litestar, Request, get
    from litestar.config.response_cache import ResponseCacheConfig
    from litestar.middleware.rate_limit import RateLimitConfig
    from litestar.middleware.session.server_side import ServerSideSessionConfig
    from litestar.stores.redis import RedisStore
    from litestar.testing import TestClient

    async def stores() -> None:
        root = RedisStore.with_client(url())
        async with root:
            store = root.with_namespace("own")
            await store.set("key", "value", expires_in=100)
            equal(await store.get("key", renew_for=1000), b"value")
            assert 100 < (await store.expires_in("key") or 0) <= 1000
            equal([await store.exists("key"), await root.exists("key")], [True, False])
            await root.set("other", b"stays")
            await store.delete_all()
            equal([await store.get("key"), await root.get("other")], [None, b"stays"])
            await root.delete_all()
            equal(await root.exists("other"), False)

    asyncio.run(stores())
    calls = []

    @get("/cached", cache=120, sync_to_thread=False)
    def cached() -> str:
        calls.append(1)
        return f"call {len(calls)}"

    @get("/visits", sync_to_thread=False)
    def visits(request: Request[Any, Any, Any]) -> int:
        request.session["visits"] = request.session.get("visits", 0) + 1
        return int(request.session["visits"])

    app = Litestar(
        [cached, visits], stores={"redis": RedisStore.with_client(url())},
        response_cache_config=ResponseCacheConfig(store="redis"),
        middleware=[ServerSideSessionConfig(store="redis").middleware,
                    RateLimitConfig(rate_limit=("hour", 4), store="redis").middleware])
    with TestClient(app) as browser:
        equal([browser.get("/cached").text for _ in range(2)], ["call 1"] * 2)
        equal([browser.get("/visits").text for _ in range(2)], ["1", "2"])
        equal(browser.get("/visits").status_code, 429)


def configure_django() -> None:
    import django
    from django.conf import settings
    settings.configure(
        INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth", "django.contrib.sessions", "cacheops"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url(2)}},
        SESSION_ENGINE="django.contrib.sessions.backends.cache",
        CACHEOPS_REDIS=url(3), CACHEOPS={"auth.*": {"ops": "all", "timeout": 60 * 15}})
    django.setup()
    from django.core.management import call_command
    call_command("migrate", verbosity=0)


def with_django() -> None:
    """Django's cache and its sessions."""
    from django.contrib.sessions.backends.cache import SessionStore
    from django.core.cache import cache
    cache.set_many({"a": 1, "b": [2], "c": None}, timeout=1000)
    equal(cache.get_many(["a", "b", "c", "nothing"]), {"a": 1, "b": [2], "c": None})
    session = SessionStore()
    session["user"] = 5
    session.create()
    equal(SessionStore(session.session_key)["user"], 5)
    session.flush()
    equal(SessionStore(session.session_key).get("user"), None)


def with_cacheops(is_inside_out: bool) -> None:
    """Saving an object invalidates the cached queries that it concerns."""
    from cacheops import cached_as, invalidate_all, invalidate_model
    from django.contrib.auth.models import Group
    from django.db import connection
    from django.test.utils import CaptureQueriesContext, override_settings

    def queries(action: Callable[[], object], expected: object) -> int:
        with CaptureQueriesContext(connection) as captured:
            equal(action(), expected)
        return len(captured)

    def names() -> list[str]:
        return [group.name for group in Group.objects.filter(name__in=["a", "b"]).order_by("name")]

    def count() -> int:
        return int(Group.objects.filter(name="a").count())

    @cached_as(Group, timeout=120)
    def statistics() -> int:
        return int(Group.objects.nocache().count())

    with override_settings(CACHEOPS_INSIDEOUT=is_inside_out):
        invalidate_all()
        Group.objects.all().delete()
        group = Group.objects.create(name="a")
        equal([queries(names, ["a"]), queries(names, ["a"])], [1, 0])
        equal([queries(count, 1), queries(count, 1)], [1, 0])
        equal([queries(statistics, 1), queries(statistics, 1)], [1, 0])
        Group.objects.create(name="b")
        equal([queries(names, ["a", "b"]), queries(count, 1), queries(statistics, 2)], [1, 0, 1])
        group.name = "c"
        group.save()
        equal([queries(names, ["b"]), queries(count, 0), queries(statistics, 2)], [1, 1, 1])
        invalidate_model(Group)
        equal([queries(names, ["b"]), queries(count, 0)], [1, 1])


# Rate limits.

def with_flask_limiter(strategy: str) -> None:
    from flask import Flask
    from flask_limiter import Limiter
    from flask_limiter.util import get_remote_address
    app = Flask("test")
    limiter = Limiter(get_remote_address, app=app, default_limits=["2 per day"], storage_uri=url(), strategy=strategy,
                      headers_enabled=True)

    @app.route("/slow")
    @limiter.limit("1 per day")
    def slow() -> str:
        return "24"

    @app.route("/fast")
    def fast() -> str:
        return "42"

    @app.route("/ping")
    @limiter.exempt
    def ping() -> str:
        return "PONG"

    browser = app.test_client()
    equal([browser.get("/fast").status_code for _ in range(3)], [200, 200, 429])
    equal([browser.get("/slow").status_code for _ in range(2)], [200, 429])
    equal([browser.get("/ping").text for _ in range(4)], ["PONG"] * 4)
    equal(browser.get("/fast").headers["X-RateLimit-Remaining"], "0")
    limiter.reset()
    equal(browser.get("/fast").headers["X-RateLimit-Remaining"], "1")


def with_throttled(algorithm: str) -> None:
    from throttled import RateLimiterType, Throttled, exceptions, store
    own = store.RedisStore(server=url())

    @Throttled(key="/api/products", using=RateLimiterType(algorithm).value, quota="2/h burst 2", store=own)
    def products() -> list[str]:
        return ["a product"]

    equal([products(), products()], [["a product"]] * 2)
    raises(exceptions.LimitedError, products)
    throttle = Throttled(using=algorithm, quota="10/h burst 10", store=own)
    equal([throttle.limit("key", 4).limited, throttle.peek("key").remaining], [False, 6])
    equal([throttle.limit("key", 7).limited, throttle.peek("key").remaining >= 0], [True, True])


async def with_pyrate_limiter() -> None:
    from pyrate_limiter import Duration, Limiter, Rate, RedisBucket
    rates = [Rate(3, Duration.HOUR), Rate(4, Duration.DAY)]
    limiter = Limiter(RedisBucket.init(rates, client(), "bucket"))
    equal([limiter.try_acquire("me", blocking=False) for _ in range(4)], [True, True, True, False])
    limiter.close()
    async with redis.asyncio.from_url(url()) as own:
        bucket = await RedisBucket.init(rates, own, "bucket")
        equal(await bucket.count(), 3)
        await bucket.flush()
        equal(await bucket.count(), 0)


# Data structures.

def with_pottery() -> None:
    from pottery import (
        BloomFilter,
        CachedOrderedDict,
        NextID,
        RedisCounter,
        RedisDeque,
        RedisDict,
        RedisList,
        RedisSet,
        Redlock,
        redis_cache,
    )
    own = client()
    phones = RedisDict({"jack": 4098, "sape": 4139}, redis=own, key="phones")
    phones["guido"] = 4127
    del phones["sape"]
    equal([dict(phones), "jack" in phones], [{"jack": 4098, "guido": 4127}, True])
    basket = RedisSet(["apple", "orange", "apple"], redis=own, key="basket")
    equal([sorted(basket), sorted(basket - {"apple"})], [["apple", "orange"], ["orange"]])
    equal(tuple(basket.contains_many("apple", "pear")), (True, False))
    squares, more = RedisList([1, 4, 9], redis=own, key="squares"), [16]
    equal([squares[-1], squares[1:], list(squares + more)], [9, [4, 9], [1, 4, 9, 16]])
    squares.insert(1, 2)
    del squares[0]
    equal(list(squares), [2, 4, 9])
    letters = RedisCounter("abracadabra", redis=own, key="letters")
    letters.subtract({"a": 1})
    equal([letters["a"], letters["b"], letters["z"]], [4, 2, 0])
    queue = RedisDeque("ghi", redis=own, key="queue", maxlen=4)
    queue.append("j")
    queue.appendleft("f")
    queue.rotate(1)
    equal([list(queue), queue.pop()], [["i", "f", "g", "h"], "h"])
    lock, other = (Redlock(key="printer", masters={own}, auto_release_time=1000) for _ in range(2))
    equal([lock.acquire(), other.acquire(blocking=False), bool(lock.locked())], [True, False, True])
    lock.release()
    equal(other.acquire(blocking=False), True)
    numbers = NextID(key="user-ids", masters={own})
    equal([next(numbers), next(numbers)], [1, 2])
    calls = []

    @redis_cache(redis=own, key="results")
    def square(number: int) -> int:
        calls.append(number)
        return number * number

    equal([square(5), square(5), calls], [25, 25, [5]])
    results = CachedOrderedDict(redis_client=own, redis_key="search", dict_keys=(1, 2))
    equal(sorted(results.misses()), [1, 2])
    results[1] = "one"
    equal(CachedOrderedDict(redis_client=own, redis_key="search", dict_keys=(2, 1))[1], "one")
    names = BloomFilter(num_elements=100, false_positives=0.01, redis=own, key="names")
    names.update({"rajiv", "dan"})
    equal(["rajiv" in names, "luis" in names, len(names)], [True, False, 2])


def with_walrus() -> None:
    from walrus import Database, IntegerField, Model, RateLimitException, TextField
    own = Database(host=HOST, port=int(PORT), db=0, socket_timeout=PATIENCE)
    person = own.Hash("charlie")
    person.update(name="Charlie", cat="Huey")
    del person["cat"]
    equal([person["name"], "name" in person, len(person)], [b"Charlie", True, 1])
    names = own.List("names")
    names.extend(["charlie", "huey", "mickey"])
    equal([names[:2], names.pop(), names.prepend("scout")], [[b"charlie", b"huey"], b"mickey", 3])
    low, high = own.Set("low"), own.Set("high")
    low.add(*range(5))
    high.add(*range(3, 8))
    equal([low & high, low - high, len(low | high)], [{b"3", b"4"}, {b"0", b"1", b"2"}, 8])
    ages = own.ZSet("ages")
    ages.add({"charlie": 31, "huey": 3, "mickey": 6})
    equal([ages[:"mickey"], ages[-1:, True]], [[b"huey"], [(b"charlie", 31.0)]])
    array = own.Array("array")
    array.extend(["a", "b", "c", "d"])
    array[-1] = "e"
    equal([array.pop(1), list(array)], [b"b", [b"a", b"c", b"e"]])

    cache = own.cache()
    calls = []

    @cache.cached(timeout=1000)
    def square(number: int) -> int:
        calls.append(number)
        return number * number

    equal([square(3), square(3), calls], [9, 9, [3]])
    lock, other = own.lock("lock", ttl=1_000_000), own.lock("lock", ttl=1_000_000)
    equal([lock.acquire(), other.acquire(block=False)], [True, False])
    equal([lock.release(), other.acquire(block=False)], [True, True])
    for limit in (own.rate_limit("list", limit=2, per=1000), own.rate_limit_lua("hash", limit=2, per=1000)):
        equal([limit.limit("me") for _ in range(3)], [False, False, True])
        raises(RateLimitException, limit.rate_limited(lambda: "me")(lambda: None))
    titles = own.autocomplete()
    for title in ("Python programming", "Programming Redis", "Cooking"):
        titles.store(title)
    equal(sorted(titles.search("prog")), ["Programming Redis", "Python programming"])

    class User(Model):  # type: ignore[misc]
        __database__ = own
        name = TextField(primary_key=True)
        age = IntegerField(index=True)

    for name, age in (("Charlie", 31), ("Leslie", 30), ("Connor", 2)):
        User.create(name=name, age=age)
    equal([user.name for user in User.query(User.age > 10, order_by=User.age)], ["Leslie", "Charlie"])
    User.load("Leslie").delete()
    equal(User.count(), 2)


def with_langchain() -> None:
    from langchain_community.chat_message_histories import RedisChatMessageHistory
    from langchain_core.messages import AIMessage, HumanMessage
    history = RedisChatMessageHistory("session", url=url(), ttl=1000)
    history.add_user_message("hi!")
    history.add_messages([AIMessage("what's up?"), HumanMessage("Köln \N{SNOWMAN}")])
    same = RedisChatMessageHistory("session", url=url())
    equal([message.content for message in same.messages], ["hi!", "what's up?", "Köln \N{SNOWMAN}"])
    same.clear()
    equal(history.messages, [])


# Queues.

def with_huey() -> None:
    """Tasks that run at once and later. The consumer polls. messaging.py has one that blocks."""
    from huey import RedisHuey
    queue = RedisHuey("test", url=url(), blocking=False)

    @queue.task()
    def add(first: int, second: int) -> int:
        return first + second

    result, later = add(1, 2), add.schedule((3, 4), delay=1000)
    equal([len(queue), result()], [2, None])
    while task := queue.dequeue():
        queue.execute(task)
    equal([result(), later(), queue.scheduled_count()], [3, None, 1])
    with queue.lock_task("lock"):
        raises(Exception, queue.lock_task("lock").__enter__)


def checks() -> Iterator[tuple[str, Callable[[], object]]]:
    yield "redis-py: transactions that watch several keys", transfers
    yield "redis-py: workers that share a queue", workers
    yield "redis-py: pipelines with transaction=True", pipelines
    yield "cashews", lambda: asyncio.run(with_cashews())
    yield "fastapi-cache2", with_fastapi_cache
    yield "Litestar: stores, response cache, sessions and rate limits", with_litestar
    configure_django()
    yield "Django: cache and sessions", with_django
    yield "django-cacheops", lambda: with_cacheops(False)
    yield "django-cacheops, inside out", lambda: with_cacheops(True)
    for strategy in ("fixed-window", "moving-window", "sliding-window-counter"):
        yield f"Flask-Limiter, {strategy}", functools.partial(with_flask_limiter, strategy)
    for algorithm in ("fixed_window", "sliding_window", "token_bucket", "leaking_bucket", "gcra"):
        yield f"throttled-py, {algorithm}", functools.partial(with_throttled, algorithm)
    yield "pyrate-limiter", lambda: asyncio.run(with_pyrate_limiter())
    yield "pottery", with_pottery
    yield "walrus", with_walrus
    yield "langchain-community: chat history", with_langchain
    yield "huey", with_huey


def main() -> int:
    logging.disable(logging.CRITICAL)
    warnings.simplefilter("ignore")
    def flush() -> None:
        with contextlib.closing(client()) as own:
            own.flushall()

    return run_checks(checks(), ARGUMENTS.only, flush)


if __name__ == "__main__":
    sys.exit(main())
