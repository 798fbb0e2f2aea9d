"""Producers and workers of job queues for Python. The comment of jobs.py describes the arguments."""

import asyncio
import contextlib
import pathlib
import sys


def record(path: str, number: int) -> None:
    """The job. It leaves its trace outside the cache."""
    with pathlib.Path(path).open("a") as file:
        file.write(f"{number}\n")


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
    broker = RedisStreamBroker(url, consumer_id="0")
    task = broker.register_task(record, task_name="record")
    await broker.startup()
    if is_worker:
        await run_receiver_task(broker)
    else:
        for number in range(count):
            await task.kiq(path, number)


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
        await broker.start()
        await asyncio.Event().wait()
    else:
        for number in range(count):
            await broker.publish(number, stream="jobs")


def main() -> None:
    library, role, url, path, count = sys.argv[1:]
    arguments = (role == "worker", url, path, int(count))
    if library == "rq":
        with_rq(*arguments)
    else:
        asyncio.run({"taskiq": with_taskiq, "faststream": with_faststream}[library](*arguments))


if __name__ == "__main__":
    main()
