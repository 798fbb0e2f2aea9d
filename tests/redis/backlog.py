#!/usr/bin/env python3
"""Celery drains a long queue while a node that it is not connected to is killed. Each task must run.

    backlog.py [--binary PATH] [--tasks N]

Uses three nodes with default settings. The last line is "N passed, M failed".
"""

import argparse
import pathlib
import subprocess
import sys
import threading

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import launcher  # noqa: E402
import run  # noqa: E402
import servers  # noqa: E402
from tally import equal, run_checks  # noqa: E402

HERE = pathlib.Path(__file__).resolve().parent
# The check fails if no task runs for this long, in seconds.
PATIENCE = 120


def drain(binary: pathlib.Path, tasks: int) -> None:
    from celery import Celery
    from celery.contrib.testing.worker import start_worker

    with launcher.nodes(binary, [], [], []) as nodes:
        caller, worker = (Celery("tasks", broker="redis://{}:{}".format(*node.client())) for node in nodes[:2])
        waiting, has_run = set(range(tasks)), threading.Event()

        def note(number: int) -> None:
            waiting.discard(number)
            if len(waiting) == tasks * 3 // 4:
                nodes[2].process.kill()
            has_run.set()

        worker.task(name="note", shared=False, ignore_result=True)(note)
        for number in range(tasks):
            caller.send_task("note", (number,), ignore_result=True)
        with start_worker(worker, perform_ping_check=False, shutdown_timeout=PATIENCE):
            while waiting and has_run.wait(PATIENCE):
                has_run.clear()
        equal(sorted(waiting)[:10], [])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=pathlib.Path, default=servers.ROOT / "shard-cache", help="the shard-cache binary")
    parser.add_argument("--tasks", type=int, default=100_000, help="the length of the queue (default %(default)s)")
    parser.add_argument("--own-python", action="store_true", help=argparse.SUPPRESS)
    given = parser.parse_args()
    if not given.own_python:
        python = run.virtual_environment(servers.TOOLS / "redis-messaging", HERE / "requirements-messaging.txt")
        return subprocess.run([python, __file__, "--own-python", *sys.argv[1:]], check=False).returncode
    servers.stop_on_signals()
    return run_checks([(f"Celery, {given.tasks} tasks", lambda: drain(given.binary, given.tasks))], "", lambda: None)


if __name__ == "__main__":
    sys.exit(main())
