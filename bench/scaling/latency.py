"""The latency of single requests in an otherwise idle cluster."""

import contextlib
import json
import statistics
import subprocess
from collections.abc import Sequence

from scaling.clusters import Cluster, Member
from scaling.loads import generator
from scaling.report import Report

SIZES = (3, 12)
PAIRS = 20
# The goal is an unchanged latency. This leaves a margin for noise.
RATIO_MAX = 1.1


def median_micros(binary: str, members: Sequence[Member], command: str) -> float:
    load = generator(binary, members[:1], command, "--concurrency=1", "--connections=1", "--keys=1000", "--duration=1s",
                     "--output=json")
    done = subprocess.run(load, check=True, capture_output=True)
    return float(json.loads(done.stdout)["all"]["latency"]["p50_us"])


def pair(binary: str, clusters: Sequence[Sequence[Member]], command: str, number: int) -> list[float]:
    """The latency of each cluster. Every second pair runs in reverse order, so that the order favours neither version."""
    step = -1 if number % 2 else 1
    return [median_micros(binary, it, command) for it in clusters[::step]][::step]


def measure(report: Report, binary: str, released: str) -> None:
    rows = []
    for size in SIZES:
        with contextlib.ExitStack() as stack:
            clusters = [Cluster(it, stack).add(size) for it in (binary, released)]
            for command in ("set", "get"):
                pairs = [pair(binary, clusters, command, number) for number in range(PAIRS)]
                medians = (f"{statistics.median(it):.0f}" for it in zip(*pairs, strict=True))
                rows.append((f"gRPC {command.upper()}", str(size), *medians))
                report.at_most(f"latency of one gRPC {command.upper()}, {size} nodes: today / first release",
                               statistics.median(today / first for today, first in pairs), RATIO_MAX)
    report.table("One request at a time", ("request", "nodes", "p50 µs, today", "p50 µs, first release"), rows)
