"""Closed loops on all nodes of a cluster, and what their requests cost."""

import contextlib
import dataclasses
import subprocess
import time
from collections.abc import Iterator, Sequence

import redis_benchmark

from scaling.clusters import WAIT_SECONDS, Member

KEYS = 100_000
# Outstanding requests of a connection.
PIPELINE = 16
WARM_UP_SECONDS = 1.5
SYSCALLS_SECONDS = 1
# The default timeout of requests.
REQUEST_MILLIS = 500
COMMANDS = {"SET": redis_benchmark.SET, "GET": redis_benchmark.GET, "INCR": redis_benchmark.INCR}


@dataclasses.dataclass(frozen=True)
class Load:
    # "Redis" or "gRPC".
    protocol: str
    command: str
    # Per node.
    outstanding: int

    def __str__(self) -> str:
        return f"{self.protocol} {self.command}, {self.outstanding} outstanding"


@dataclasses.dataclass(frozen=True)
class Cost:
    """The successful requests per second, and the totals of all nodes per successful request."""

    throughput: float
    cpu_micros: float
    messages: float
    # None if `perf` cannot count them.
    syscalls: float | None
    errors: float


@dataclasses.dataclass(frozen=True)
class Counters:
    """Those of one node."""

    at: float
    cpu_seconds: float
    requests: float
    errors: float
    messages: float

    @classmethod
    def of(cls, member: Member) -> "Counters":
        metrics = member.metrics()
        requests = metrics.total("requests_total", 'code="OK"')
        return cls(time.monotonic(), member.cpu_seconds(), requests, metrics.total("requests_total") - requests,
                   metrics.total("link_batches_total", 'direction="sent"'))


def generator(binary: str, members: Sequence[Member], *words: str) -> list[str]:
    """The command of the gRPC load generator."""
    return [binary, "bench", *words, "--endpoint", ",".join(it.node.addresses["grpc"] for it in members)]


def request_timeout(quota: float) -> str:
    """The default timeout divided by a node's CPU quota, which slows down the node by this factor."""
    return f"{REQUEST_MILLIS / quota:.0f}ms"


def clients(binary: str, members: Sequence[Member], load: Load, quota: float) -> list[list[str]]:
    if load.protocol == "gRPC":
        return [generator(binary, members, load.command.lower(), f"--keys={KEYS}", "--load=false", "--duration=1h",
                          f"--concurrency={load.outstanding * len(members)}", f"--timeout={request_timeout(quota)}")]
    flags = ["-q", "-P", str(PIPELINE), "-c", str(load.outstanding // PIPELINE), "-n", str(2**31 - 1), "-r", str(KEYS)]
    return [["redis-benchmark", "-p", str(it.node.client()[1]), *flags, *COMMANDS[load.command]] for it in members]


@contextlib.contextmanager
def running(commands: Sequence[Sequence[str]]) -> Iterator[None]:
    """Runs clients. Prints the messages of those that end early, as `redis-benchmark` does after an error."""
    processes: list[subprocess.Popen[str]] = []
    try:
        for command in commands:
            processes.append(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True))
        yield
    finally:
        ended = [it for it in processes if it.poll() is not None]
        for process in processes:
            process.kill()
        for process in processes:
            message = process.communicate()[1].strip()
            if process in ended:
                print(f"  a client ended early: {message}", flush=True)


def syscalls_per_second(members: Sequence[Member]) -> float | None:
    command = ["perf", "stat", "-x,", "-e", "raw_syscalls:sys_enter", f"--interval-print={SYSCALLS_SECONDS * 1000}",
               "--interval-count=1", "-p", ",".join(str(it.pid) for it in members)]
    try:
        done = subprocess.run(command, check=True, capture_output=True, text=True, timeout=WAIT_SECONDS)
        seconds, calls = done.stderr.splitlines()[-1].split(",")[:2]
        return float(calls) / float(seconds)
    except (OSError, subprocess.CalledProcessError, ValueError, IndexError):
        return None


def per_second(before: Sequence[Counters], after: Sequence[Counters], field: str) -> float:
    """The rate of a counter, summed over all nodes."""
    pairs = zip(before, after, strict=True)
    return sum(float(getattr(last, field) - getattr(first, field)) / (last.at - first.at) for first, last in pairs)


def measure(binary: str, members: Sequence[Member], load: Load, seconds: float, quota: float = 1) -> Cost:
    """`binary` has the gRPC load generator. `quota` is that of each node, in cores."""
    def counters() -> list[Counters]:
        return [Counters.of(member) for member in members]

    at_start = counters()
    with running(clients(binary, members, load, quota)):
        time.sleep(WARM_UP_SECONDS)
        first = counters()
        time.sleep(seconds)
        second = counters()
        # Counting system calls slows them down, so it has its own interval.
        syscalls = syscalls_per_second(members)
        third = counters()
    throughput = per_second(first, second, "requests")
    return Cost(throughput, per_second(first, second, "cpu_seconds") * 1e6 / throughput,
                per_second(first, second, "messages") / throughput,
                syscalls and syscalls / per_second(second, third, "requests"),
                sum(it.errors for it in third) - sum(it.errors for it in at_start))
