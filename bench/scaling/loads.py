"""Closed loops on all nodes of a cluster, and what their requests cost."""

import contextlib
import dataclasses
import json
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from scaling import redis_load
from scaling.clusters import Member, cpu_seconds, wait_until
from scaling.redis_load import KEYS, OUTSTANDING

WARM_UP_SECONDS = 1
# The default timeout of requests.
REQUEST_MILLIS = 500


@dataclasses.dataclass(frozen=True)
class Load:
    # "Redis" or "gRPC".
    protocol: str
    command: str

    def __str__(self) -> str:
        return f"{self.protocol} {self.command}"


@dataclasses.dataclass(frozen=True)
class Cost:
    """The requests per second, and the totals of all servers per request."""

    throughput: float
    cpu_micros: float
    messages: float = 0
    errors: float = 0


def generator(binary: str, members: Sequence[Member], *words: str) -> list[str]:
    """The command of the gRPC load generator."""
    return [binary, "bench", *words, "--endpoint", ",".join(it.node.addresses["grpc"] for it in members)]


def report_of(binary: str, members: Sequence[Member], *words: str) -> dict[str, Any]:
    """Runs the gRPC load generator to its end."""
    done = subprocess.run(generator(binary, members, *words, "--output=json"), check=True, capture_output=True)
    return dict(json.loads(done.stdout))


def print_failures(result: Mapping[str, Any]) -> None:
    for failures in result["failures"]:
        print(f"  {failures['count']} requests: {failures['code']} {failures['reason']}", flush=True)


def local_share(members: Sequence[Member], wait: Callable[[], object]) -> float:
    """The share of the reads during `wait` that have needed no message between nodes."""
    def counts() -> list[float]:
        scraped = [it.metrics() for it in members]
        return [sum(it.total(name) for it in scraped) for name in ("local_reads_total", "nonlocal_reads_total")]

    before = counts()
    wait()
    local, nonlocal_reads = (last - first for first, last in zip(before, counts(), strict=True))
    return local / (local + nonlocal_reads)


def request_timeout(quota: float) -> str:
    """The default timeout divided by a node's CPU quota, which slows down the node by this factor."""
    return f"{REQUEST_MILLIS / quota:.0f}ms"


def timed(run: Callable[[float], int], cpu: Callable[[], float], seconds: float) -> Cost:
    """`run` sends requests for some seconds and returns their number. `cpu` is the CPU time of all servers."""
    cpu_before, began = cpu(), time.monotonic()
    count = run(seconds)
    return Cost(count / (time.monotonic() - began), (cpu() - cpu_before) * 1e6 / count)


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


def increase(before: Sequence[Counters], after: Sequence[Counters], field: str) -> float:
    return sum(float(getattr(last, field) - getattr(first, field)) for first, last in zip(before, after, strict=True))


def per_second(before: Sequence[Counters], after: Sequence[Counters], field: str) -> float:
    """The rate of a counter, summed over all nodes."""
    return sum(increase([first], [last], field) / (last.at - first.at) for first, last in zip(before, after, strict=True))


class Target:
    """One cluster or several, filled with keys. If `is_routed`, clients send each key to its first owner."""

    def __init__(self, binary: str, clusters: Sequence[Sequence[Member]], *, is_routed: bool) -> None:
        self.binary, self.is_routed = binary, is_routed
        self.members = [member for cluster in clusters for member in cluster]
        if is_routed:
            for cluster in clusters:
                await_primaries(cluster)
            self.routes = redis_load.to_primaries([cluster[0].node.client() for cluster in clusters])
        else:
            self.routes = redis_load.evenly([it.node.client() for it in self.members])
        redis_load.fill(self.routes)

    def fill_for_grpc(self) -> None:
        subprocess.run(generator(self.binary, self.members, "get", f"--keys={KEYS}", "--duration=100ms", "--warm-up=0s",
                                 "--timeout=10s"), check=True, capture_output=True)

    def counters(self) -> list[Counters]:
        return [Counters.of(member) for member in self.members]

    def measure(self, load: Load, seconds: float, quota: float = 1) -> Cost:
        """`quota` is that of each node, in cores."""
        if load.protocol == "gRPC":
            return self.measure_grpc(load.command.lower(), seconds, quota)
        with redis_load.connected(self.routes, load.command) as run:
            first = self.counters()
            count = run(WARM_UP_SECONDS)
            cost = timed(run, lambda: cpu_seconds(self.members), seconds)
        # The Redis client fails at its first error.
        messages = increase(first, self.counters(), "messages")
        return dataclasses.replace(cost, messages=messages / (count + cost.throughput * seconds))

    def measure_grpc(self, command: str, seconds: float, quota: float) -> Cost:
        flags = [f"--keys={KEYS}", "--load=false", "--duration=1h", f"--concurrency={OUTSTANDING * len(self.members)}",
                 f"--timeout={request_timeout(quota)}", *(["--to-owners"] if self.is_routed else [])]
        with running(generator(self.binary, self.members, command, *flags)):
            time.sleep(WARM_UP_SECONDS)
            first = self.counters()
            time.sleep(seconds)
            last = self.counters()
        throughput = per_second(first, last, "requests")
        return Cost(throughput, per_second(first, last, "cpu_seconds") * 1e6 / throughput,
                    per_second(first, last, "messages") / throughput, increase(first, last, "errors"))


def await_primaries(cluster: Sequence[Member]) -> None:
    def agree() -> bool:
        first, *others = (redis_load.primaries(it.node.client()) for it in cluster)
        return len(set(first)) == len(cluster) and all(it == first for it in others)

    wait_until("all nodes name the same primaries", agree)


@contextlib.contextmanager
def running(command: Sequence[str]) -> Iterator[None]:
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield
            if process.poll() is not None:
                raise ChildProcessError(f"the load generator ended early: {process.communicate()[1]}")
        finally:
            process.kill()
