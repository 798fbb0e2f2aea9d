"""Producers and workers of job queues for Python. The comment of jobs.py describes the arguments."""

import asyncio
import contextlib
import pathlib
import sys
from collections.abc import Awaitable, Callable

# Workers claim jobs that are pending for this long, for example after an XREADGROUP with an unknown outcome.
CLAIM_AFTER_MILLIS = 5000


def record(path: str, number: int) -> None:
    """The job. It leaves its trace outside the cache."""
    with pathlib.Path(path).open("a") as file:
        file.write(f"{number}\n")


async def produce(send: Callable[[int], Awaitable[object]], count: int) -> None:
    """Sends the jobs, and repeats one once if its outcome is unknown. Other errors end the process."""
    for number in range(count):
        try:
            await send(number)
        except Exception as error:
            cause = error.__cause__ or error
            if "may be applied" not in str(cause):
                raise
            print(f"        repeating after: {cause}", file=sys.stderr)
            await send(number)


def with_rq(is_worker: bool, url: str, path: str, count: int) -> None:
    import redis
    from rq import Queue, SimpleWorker
    queue = Queue(connection=redis.Redis.from_url(url))
    if is_worker:
        SimpleWorker([queue], connection=queue.connection).work(logging_level="WARNING")
    else:
        for number in range(count):
            queue.enqueue("queues.record", path, number)


async def with_taskiq(is_worker: bool, url: str, path: str, count: int) -> None:
    from taskiq.api import run_receiver_task
    from taskiq_redis import RedisStreamBroker
    broker = RedisStreamBroker(url, consumer_id="0", idle_timeout=CLAIM_AFTER_MILLIS)
    task = broker.register_task(record, task_name="record")
    await broker.startup()
    if is_worker:
        await run_receiver_task(broker)
    else:
        await produce(lambda number: task.kiq(path, number), count)


async def with_faststream(is_worker: bool, url: str, path: str, count: int) -> None:
    from faststream.redis import RedisBroker, StreamSub
    from redis import ResponseError
    broker = RedisBroker(url, logger=None)

    async def handle(number: int) -> None:
        record(path, number)

    client = await broker.connect()
    if is_worker:
        # FastStream would create the group behind the jobs that are already sent. The other worker may have created it.
        with contextlib.suppress(ResponseError):
            await client.xgroup_create("jobs", "workers", id="0", mkstream=True)
        broker.subscriber(stream=StreamSub("jobs", group="workers", consumer=f"worker-{id(broker)}"))(handle)
        pending = StreamSub("jobs", group="workers", consumer=f"claimer-{id(broker)}", min_idle_time=CLAIM_AFTER_MILLIS)
        broker.subscriber(stream=pending)(handle)
        await broker.start()
        await asyncio.Event().wait()
    else:
        await produce(lambda number: broker.publish(number, stream="jobs"), count)


def main() -> None:
    library, role, url, path, count = sys.argv[1:]
    arguments = (role == "worker", url, path, int(count))
    if library == "rq":
        with_rq(*arguments)
    else:
        asyncio.run({"taskiq": with_taskiq, "faststream": with_faststream}[library](*arguments))


if __name__ == "__main__":
    main()
