"""The CPU time that nodes need to form an empty cluster, and while it is idle."""

import contextlib
import dataclasses
import time

from scaling.clusters import Cluster, cpu_seconds
from scaling.report import Report

# The comparisons of slots that follow a change of the ring end within this time.
AFTERMATH_SECONDS = 10


@dataclasses.dataclass(frozen=True)
class Formation:
    seconds: float
    # Per node, until the end of `AFTERMATH_SECONDS`.
    cpu_seconds: float
    # Per node.
    idle_cores: float


def form(binary: str, size: int, idle_seconds: float) -> Formation:
    with contextlib.ExitStack() as stack:
        began = time.monotonic()
        members = Cluster(binary, stack).add(size)
        seconds = time.monotonic() - began
        time.sleep(AFTERMATH_SECONDS)
        formed, idle_since = cpu_seconds(members), time.monotonic()
        time.sleep(idle_seconds)
        idle = (cpu_seconds(members) - formed) / (time.monotonic() - idle_since)
        return Formation(seconds, formed / size, idle / size)


def measure(report: Report, binary: str, size: int, idle_seconds: float) -> None:
    result = form(binary, size, idle_seconds)
    report.table(f"An empty cluster of {size} nodes",
                 ("seconds to form", "CPU seconds per node", "idle, % of a core per node"),
                 [(f"{result.seconds:.1f}", f"{result.cpu_seconds:.2f}", f"{result.idle_cores * 100:.2f}")])
