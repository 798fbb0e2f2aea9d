"""The part `jobs`: throughput and CPU time of job queues with a delay between the zones."""

import collections
import contextlib
import json
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator

import run
import servers
from scaling.report import Report

from clustering import job_log, systems, zones
from clustering.client import Sample
from clustering.options import Options
from clustering.systems import RowError, System

HERE = pathlib.Path(__file__).resolve().parent
ROWS = {"rq": "RQ", "celery": "Celery", "dramatiq": "Dramatiq"}
WORKERS = 6
WARM_UP_JOBS = 30
# The time after the last job in which a repeated job is still detected.
REPEAT_SECONDS = 0.2
# The lowest throughput of three nodes at GOAL_ROUND_TRIP_MS, relative to the baseline.
GOAL, GOAL_ROUND_TRIP_MS = 0.5, 2
Await = Callable[[Callable[[], bool], str], None]


@contextlib.contextmanager
def clients(python: pathlib.Path, library: str, system: System, log: job_log.JobLog, *, is_spread: bool) -> Iterator[Await]:
    """Runs the producer and the workers. Yields a function that waits for a condition while they are healthy."""
    # If the clients are spread, the producer is in the second zone.
    _, *routes = system.clients(2 + WORKERS, is_spread=is_spread)
    plan = {"library": library, "folder": str(log.folder), "is_waiting": system.is_waiting,
            "routes": [(route.machine.namespace, "redis://{}:{}".format(*route.server)) for route in routes]}
    output = log.folder / "output"
    with output.open("w") as written:
        process = subprocess.Popen([python, "-B", "-m", "clustering.job_clients", json.dumps(plan)], cwd=HERE.parent,
                                   pass_fds=[it.machine.namespace for it in routes if it.machine.namespace is not None],
                                   stdin=subprocess.PIPE, stdout=written, stderr=written, process_group=0)

    def await_condition(condition: Callable[[], bool], failure: str) -> None:
        deadline = time.monotonic() + systems.TIMEOUT_SECONDS
        while not (has_exited := process.poll() is not None) and not condition() and time.monotonic() < deadline:
            time.sleep(0.01)
        if has_exited or not condition():
            raise RowError(f"{'a producer or a worker has exited' if has_exited else failure}: {output.read_text()[-300:]}")

    with process:
        try:
            yield await_condition
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def wait_calls(system: System) -> int:
    statistics = system.routes[0].info("commandstats").get("cmdstat_wait", "calls=0")
    return int(statistics.split(",")[0].removeprefix("calls="))


def check_exactly_once(log: job_log.JobLog) -> None:
    executed, sent = collections.Counter(log.executed()), collections.Counter(range(log.sent() or 0))
    if executed != sent:
        raise RowError(f"of {sent.total()} jobs, {(sent - executed).total()} are lost, and there are "
                       f"{(executed - sent).total()} additional executions")


def sample(python: pathlib.Path, library: str, system: System, seconds: float, *, is_spread: bool) -> Sample:
    system.routes[0].call("FLUSHALL")
    waits_before = wait_calls(system) if system.is_waiting else 0
    with tempfile.TemporaryDirectory(prefix="shard-cache-jobs-") as folder:
        log = job_log.JobLog(pathlib.Path(folder))
        log.create()
        with clients(python, library, system, log, is_spread=is_spread) as await_condition:
            await_condition(lambda: log.count() >= WARM_UP_JOBS, "the first jobs did not run")
            count, began, cpu = log.count(), time.monotonic(), system.cpu_seconds()
            time.sleep(seconds)
            await_condition(lambda: log.count() > count, "the workers are stalled")
            result = Sample(log.count() - count, time.monotonic() - began, system.cpu_seconds() - cpu)
            log.stop_producer()
            await_condition(lambda: (sent := log.sent()) is not None and log.count() >= sent, "jobs are lost")
            time.sleep(REPEAT_SECONDS)
            await_condition(lambda: True, "")
        check_exactly_once(log)
        if system.is_waiting and wait_calls(system) - waits_before < log.count():
            raise RowError("the clients did not send WAIT after their writes")
    return result


def compare(report: Report, python: pathlib.Path, library: str, running: zones.Zones, seconds: float, *,
            has_goal: bool) -> Iterator[list[str]]:
    """The lines of one library. The first one is the baseline: Valkey with WAIT 1, and clients beside the primary."""
    baseline = None
    for placement, is_spread in zones.PLACEMENTS.items():
        for system in running.systems:
            labels = [ROWS[library], placement, system.name]
            print(f"jobs: {', '.join(labels)}", file=sys.stderr)
            try:
                own = sample(python, library, system, seconds, is_spread=is_spread)
            except systems.ROW_ERRORS as error:
                yield [*labels, "", "", report.failed(", ".join(("jobs", *labels, running.description)), error), ""]
                continue
            if system is running.waiting and not is_spread:
                baseline = own
            ratio = cpu_ratio = ""
            if baseline:
                ratio, cpu_ratio = f"{own.rate / baseline.rate:.2f}", f"{own.cpu_micros / baseline.cpu_micros:.2f}"
                if has_goal and system is running.three:
                    report.at_least(f"jobs/s at {GOAL_ROUND_TRIP_MS} ms, {', '.join(labels)} / {running.waiting.name}",
                                     own.rate / baseline.rate, GOAL)
            yield [*labels, f"{own.cpu_micros:.0f}", cpu_ratio, f"{own.rate:.0f}", ratio]


def measure(report: Report, options: Options) -> None:
    try:
        python = run.virtual_environment(servers.TOOLS / "bench-jobs", HERE / "requirements.txt")
    except subprocess.CalledProcessError as error:
        raise servers.AbsentError("the job queue libraries cannot be installed") from error
    for round_trip_ms in (GOAL_ROUND_TRIP_MS,) if options.is_quick else zones.ROUND_TRIPS_MS:
        with zones.running(options.binary, round_trip_ms) as running:
            lines = [line for library in options.selected(ROWS)
                     for line in compare(report, python, library, running, 1 if options.is_quick else 2.5,
                                         has_goal=round_trip_ms == GOAL_ROUND_TRIP_MS)]
        report.table(f"Jobs at {running.description}", ("library", "clients", "system", "CPU µs per job", "CPU ratio",
                                                         "jobs per second", "ratio"), lines)
