"""The producer and the workers of one row of the part `jobs`. Runs in the virtual environment with the libraries.

The argument is the plan from jobs.py. Its first route is that of the producer. This process imports the library once,
and forks a process for each route. It ends its process group when a child exits or when its standard input is closed.
"""

import functools
import importlib
import json
import os
import pathlib
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable

from clustering import delay, job_libraries, job_wait
from clustering.job_log import JobLog

# The producer pauses while this many jobs are pending.
BACKLOG_MAX = 100
# The producer stops after this many jobs.
JOBS_MAX = 1_000_000


def produce(enqueue: Callable[[int], object], log: JobLog, workers: int) -> None:
    while log.ready_workers() < workers:
        time.sleep(0.01)
    sent = 0
    while sent < JOBS_MAX and not log.is_producer_stopped():
        if sent - log.count() < BACKLOG_MAX:
            enqueue(sent)
            sent += 1
        else:
            time.sleep(0.002)
    log.mark_sent(sent)
    threading.Event().wait()


def end_group(*_: object) -> None:
    os.killpg(os.getpid(), signal.SIGKILL)


def main() -> None:
    plan = json.loads(sys.argv[1])
    log, library = JobLog(pathlib.Path(plan["folder"])), job_libraries.LIBRARIES[plan["library"]]
    for module in library.MODULES:
        importlib.import_module(module)
    for number, (namespace, url) in enumerate(plan["routes"]):
        if os.fork() != 0:
            continue
        try:
            delay.enter(namespace)
            if plan["is_waiting"]:
                job_wait.install(url)
            queue = library(url, plan["folder"])
            if number == 0:
                produce(queue.enqueue, log, len(plan["routes"]) - 1)
            else:
                queue.work(functools.partial(log.mark_ready, number))
        except Exception:
            traceback.print_exc()
        finally:
            os._exit(1)
    signal.signal(signal.SIGCHLD, end_group)
    if os.waitpid(-1, os.WNOHANG)[0] == 0:
        sys.stdin.read()
    end_group()


if __name__ == "__main__":
    main()
