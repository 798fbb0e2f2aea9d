"""RQ, Celery and Dramatiq behind one interface. Their workers run jobs without forking."""

import pathlib
import threading
from collections.abc import Callable

from clustering.job_log import JobLog


def record(folder: str, number: int) -> None:
    """The job."""
    JobLog(pathlib.Path(folder)).record(number)


def queue_name(folder: str) -> str:
    """A new name for each row, so that the last commands of an earlier row's workers cannot take a job."""
    return pathlib.Path(folder).name


class Rq:
    MODULES = ("rq",)

    def __init__(self, url: str, folder: str) -> None:
        import redis
        import rq
        self.folder, self.queue = folder, rq.Queue(queue_name(folder), connection=redis.Redis.from_url(url))

    def enqueue(self, number: int) -> None:
        self.queue.enqueue(record, self.folder, number)

    def work(self, on_ready: Callable[[], None]) -> None:
        import rq
        worker = rq.SimpleWorker([self.queue], connection=self.queue.connection)
        on_ready()
        worker.work(logging_level="WARNING")


class Celery:
    """Redis is the broker. There is no result backend."""

    MODULES = ("celery.app.amqp", "celery.app.control", "celery.app.task", "celery.apps.worker", "celery.worker.consumer",
               "kombu.transport.redis")

    def __init__(self, url: str, folder: str) -> None:
        import celery
        self.folder, self.app = folder, celery.Celery(broker=url)
        self.app.conf.task_default_queue = queue_name(folder)
        self.task = self.app.task(record, name="record")

    def enqueue(self, number: int) -> None:
        self.task.delay(self.folder, number)

    def work(self, on_ready: Callable[[], None]) -> None:
        import celery.signals
        celery.signals.worker_ready.connect(lambda **_: on_ready(), weak=False)
        self.app.Worker(hostname=f"worker{threading.get_native_id()}@bench", pool="solo", concurrency=1, quiet=True,
                        loglevel="WARNING", without_gossip=True, without_mingle=True, without_heartbeat=True).start()


class Dramatiq:
    MODULES = ("dramatiq.brokers.redis",)

    def __init__(self, url: str, folder: str) -> None:
        import dramatiq.brokers.redis
        self.folder, self.broker = folder, dramatiq.brokers.redis.RedisBroker(url=url)
        self.actor = dramatiq.actor(record, broker=self.broker, queue_name=queue_name(folder))

    def enqueue(self, number: int) -> None:
        self.actor.send(self.folder, number)

    def work(self, on_ready: Callable[[], None]) -> None:
        import dramatiq
        dramatiq.Worker(self.broker).start()
        on_ready()
        threading.Event().wait()


LIBRARIES: dict[str, type[Rq | Celery | Dramatiq]] = {"rq": Rq, "celery": Celery, "dramatiq": Dramatiq}
