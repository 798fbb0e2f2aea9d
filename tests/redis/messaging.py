#!/usr/bin/env python3
"""Runs Python programs that publish messages, wait for keys or keep a local cache, with the first steps from the
documentation of each library. programs.py runs this program in a virtual environment that has the packages.

    messaging.py [--only PATTERN] HOST:PORT...

The parties of an example, such as publisher and subscriber, use different nodes if there are several.
"""

import argparse
import asyncio
import concurrent.futures
import contextlib
import logging
import pathlib
import sys
import time
import warnings
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from typing import Any

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import redis  # noqa: E402
from launcher import until  # noqa: E402
from tally import equal, raises, run_checks  # noqa: E402

# Types that the libraries do not export.
Client = Any
Option = Any
# The longest wait for an event, in seconds.
PATIENCE = 60
POLL_SECONDS = 0.01
PARSER = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
PARSER.add_argument("--only", metavar="PATTERN", default="")
PARSER.add_argument("nodes", metavar="HOST:PORT", nargs="+")
ARGUMENTS = PARSER.parse_args()


def url(party: int) -> str:
    return f"redis://{ARGUMENTS.nodes[party % len(ARGUMENTS.nodes)]}/0"


def client(party: int, **options: Option) -> Client:
    return redis.Redis.from_url(url(party), socket_timeout=2 * PATIENCE, **options)


async def until_async(what: str, condition: Callable[[], Awaitable[object]]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not await condition():
        assert time.monotonic() < deadline, f"timeout while waiting until {what}"
        await asyncio.sleep(POLL_SECONDS)


def until_blocked(party: int) -> None:
    with client(party) as own:
        until("a client is blocked", lambda: own.info("clients")["blocked_clients"], PATIENCE)


async def until_subscribed(party: int, channel: str, count: int = 1) -> None:
    with client(party) as own:
        await asyncio.to_thread(until, f"{channel} has subscribers", lambda: own.pubsub_numsub(channel)[0][1] >= count,
                                PATIENCE)


def run(example: Coroutine[Any, Any, None]) -> None:
    asyncio.run(asyncio.wait_for(example, 2 * PATIENCE))


# Messages.

def with_redis_py(protocol: int) -> None:
    with client(0, protocol=protocol, decode_responses=True).pubsub() as subscriber:
        subscriber.subscribe("orders")
        subscriber.psubscribe("news.*")
        equal([subscriber.get_message(timeout=PATIENCE)["type"] for _ in range(2)], ["subscribe", "psubscribe"])
        sent = [("orders" if number % 2 else "news.art", str(number)) for number in range(500)]
        pipeline = client(1).pipeline(transaction=False)
        for channel, text in sent:
            pipeline.publish(channel, text)
        equal(pipeline.execute(), [1] * len(sent))
        messages = [subscriber.get_message(timeout=PATIENCE) for _ in sent]
        equal([(message["channel"], message["data"]) for message in messages], sent)


async def with_socketio() -> None:
    """A browser at one web server gets the events from another web server, and from an external process."""
    import socketio
    from aiohttp import web
    here, there = (socketio.AsyncServer(client_manager=socketio.AsyncRedisManager(url(party))) for party in range(2))
    received: asyncio.Queue[object] = asyncio.Queue()
    async with contextlib.AsyncExitStack() as stack:
        browsers = []
        for server in (here, there):
            app = web.Application()
            server.attach(app)
            runner = web.AppRunner(app, shutdown_timeout=1)
            await runner.setup()
            stack.push_async_callback(runner.cleanup)
            await web.TCPSite(runner, "127.0.0.1", 0).start()
            browser = socketio.AsyncClient()
            await browser.connect(f"http://127.0.0.1:{runner.addresses[0][1]}", transports="websocket",
                                  wait_timeout=PATIENCE)
            stack.push_async_callback(browser.disconnect)
            browsers.append(browser)
        browsers[0].on("chat", received.put)
        await until_subscribed(2, "socketio", 2)
        await there.emit("chat", {"text": "to all"})
        equal(await received.get(), {"text": "to all"})
        await there.enter_room(browsers[0].get_sid(), "lobby")
        await there.emit("chat", "to another room", room="kitchen")
        await there.emit("chat", "to the room", room="lobby")
        equal(await received.get(), "to the room")
        socketio.RedisManager(url(2), write_only=True).emit("chat", "from outside", room="lobby", namespace="/")
        equal(await received.get(), "from outside")


async def with_channels(is_pubsub: bool) -> None:
    from channels_redis.core import RedisChannelLayer
    from channels_redis.pubsub import RedisPubSubChannelLayer
    kind = RedisPubSubChannelLayer if is_pubsub else RedisChannelLayer
    layers = [kind(hosts=[{"address": url(party), "socket_timeout": PATIENCE}]) for party in range(3)]
    sender, consumers = layers[0], [(layer, await layer.new_channel()) for layer in layers[1:]]
    for layer, channel in consumers:
        await layer.group_add("chat", channel)
    receiving = asyncio.gather(*(layer.receive(channel) for layer, channel in consumers))
    if is_pubsub:
        await until_subscribed(0, "asgi__group__chat", 2)
    else:
        await asyncio.to_thread(until_blocked, 1)
    await sender.group_send("chat", {"type": "chat.message", "text": "hello"})
    equal(await receiving, [{"type": "chat.message", "text": "hello"}] * 2)
    layer, channel = consumers[0]
    await layer.group_discard("chat", channel)
    await sender.group_send("chat", {"type": "missed"})
    await sender.send(channel, {"type": "direct"})
    equal(await layer.receive(channel), {"type": "direct"})
    for layer in layers:
        await layer.flush()


# Locks and queues.

def with_redis_lock() -> None:
    """The release wakes the blocked client. The lock does not expire, and the client does not poll."""
    import redis_lock
    holder, waiter = (redis_lock.Lock(client(party), "printer") for party in range(2))
    equal([holder.acquire(), waiter.acquire(blocking=False)], [True, False])
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        acquired = pool.submit(waiter.acquire, timeout=PATIENCE)
        until_blocked(1)
        equal(acquired.done(), False)
        holder.release()
        equal(acquired.result(), True)
    equal(holder.get_owner_id(), waiter.id)
    raises(redis_lock.NotAcquired, holder.release)
    equal(holder.acquire(timeout=1), False)
    redis_lock.reset_all(client(2))
    with redis_lock.Lock(client(0), "printer", expire=60, auto_renewal=True):
        equal(waiter.locked(), True)
    equal(waiter.locked(), False)


def with_celery() -> None:
    """The worker runs in a thread. Redis is both the broker and the result backend."""
    from celery import Celery, chord, group
    from celery.contrib.testing.worker import start_worker
    caller, worker = (Celery("tasks", broker=url(party), backend=url(party)) for party in range(2))

    @worker.task(name="divide", shared=False)
    def divide(first: int, second: int) -> int:
        return first // second

    @worker.task(name="total", shared=False)
    def total(numbers: list[int]) -> int:
        return sum(numbers)

    def divided(first: int, second: int) -> Client:
        return caller.signature("divide", (first, second))

    with start_worker(worker, perform_ping_check=False, shutdown_timeout=PATIENCE):
        result = divided(8, 2).delay()
        equal([result.get(timeout=PATIENCE), result.state], [4, "SUCCESS"])
        raises(ZeroDivisionError, lambda: divided(1, 0).delay().get(timeout=PATIENCE))
        equal(group([divided(12, by) for by in (1, 2, 3)], app=caller)().get(timeout=PATIENCE), [12, 6, 4])
        summed = chord([divided(12, by) for by in (1, 2, 3)], app=caller)(caller.signature("total"))
        equal(summed.get(timeout=PATIENCE), 22)
        # Remote control uses publish and subscribe.
        equal([list(reply.values()) for reply in caller.control.ping(timeout=PATIENCE, limit=1)], [[{"ok": "pong"}]])
        result.forget()
        equal(caller.AsyncResult(result.id).state, "PENDING")


def with_huey(is_priority: bool) -> None:
    """The consumer waits in BRPOP, or with priorities in BZPOPMIN."""
    from huey import PriorityRedisHuey, RedisHuey
    kind = PriorityRedisHuey if is_priority else RedisHuey
    producer, consumer = (kind("test", connection_pool=client(party).connection_pool, read_timeout=PATIENCE)
                          for party in range(2))

    def add(first: int, second: int) -> int:
        return first + second

    consumer.task()(add)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        task = pool.submit(consumer.dequeue)
        until_blocked(1)
        result = producer.task()(add)(1, 2)
        consumer.execute(task.result())
    equal(result(), 3)


def with_rq() -> None:
    """A worker waits for a job on one queue, and on several. jobs.py runs real workers."""
    from rq import Queue
    for names in (["default"], ["high", "default"]):
        own = client(1)
        queues = [Queue(name, connection=own) for name in names]
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            taken = pool.submit(Queue.dequeue_any, queues, PATIENCE, connection=own)
            until_blocked(1)
            sent = Queue(connection=client(0)).enqueue("operator.add", 1, 2)
            job, queue = taken.result()
        equal([job.id, queue.name, job.perform()], [sent.id, "default", 3])


# Client-side caches.

def with_local_cache() -> None:
    from redis.cache import CacheConfig
    reader, writer = client(0, protocol=3, cache_config=CacheConfig()), client(1)
    writer.set("city", "Berlin")
    writer.hset("person", "name", "Ada")
    equal([reader.get("city"), reader.hget("person", "name"), reader.get("new")], [b"Berlin", b"Ada", None])
    assert reader.get_cache().size >= 1, "the client keeps no local copy"
    writer.set("city", "Paris")
    until("the client reads the new value", lambda: reader.get("city") == b"Paris", PATIENCE)
    writer.delete("person")
    until("the client notices the deletion", lambda: reader.hget("person", "name") is None, PATIENCE)
    writer.flushall()
    until("the client notices FLUSHALL", lambda: reader.get("city") is None, PATIENCE)


async def with_cashews() -> None:
    """cashews expects invalidations as messages, so it needs RESP2. The default of redis-py is RESP3."""
    from cashews import Cache
    reader, writer = Cache(), Cache()
    backend = reader.setup(url(0), client_side=True, protocol=2, suppress=False, socket_timeout=PATIENCE)
    writer.setup(url(1), client_side=True, protocol=2, suppress=False, socket_timeout=PATIENCE)
    await reader.init()
    await writer.init()

    async def reads(expected: str | None) -> None:
        async def is_read() -> bool:
            return bool(await reader.get("city") == expected)
        await until_async(f"the client reads {expected}", is_read)

    async def is_local() -> bool:
        await reader.get("city")
        return bool(await backend._local_cache.get("city"))

    for city in ("Berlin", "Paris", "Rome"):
        await writer.set("city", city, expire="1h")
        await reads(city)
        await until_async("the client keeps a local copy", is_local)
    await writer.delete("city")
    await reads(None)
    await reader.close()
    await writer.close()


def checks() -> Iterator[tuple[str, Callable[[], object]]]:
    yield "redis-py: publish and subscribe, RESP2", lambda: with_redis_py(2)
    yield "redis-py: publish and subscribe, RESP3", lambda: with_redis_py(3)
    yield "python-socketio", lambda: run(with_socketio())
    yield "channels-redis: core layer", lambda: run(with_channels(False))
    yield "channels-redis: pub/sub layer", lambda: run(with_channels(True))
    yield "python-redis-lock", with_redis_lock
    yield "huey: blocking consumer", lambda: with_huey(False)
    yield "huey: blocking consumer with priorities", lambda: with_huey(True)
    yield "RQ: blocking dequeue", with_rq
    yield "redis-py: client-side cache", with_local_cache
    yield "cashews: client-side cache", lambda: run(with_cashews())
    yield "Celery: broker and result backend", with_celery


def main() -> int:
    logging.disable(logging.CRITICAL)
    warnings.simplefilter("ignore")
    with client(0) as own:
        return run_checks(checks(), ARGUMENTS.only, own.flushall)


if __name__ == "__main__":
    sys.exit(main())
