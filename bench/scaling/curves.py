"""Requests on clusters of several sizes: their cost, and the throughput at an equal CPU quota per node."""

import collections
import contextlib
import os
import statistics
from collections.abc import Sequence

from scaling import loads
from scaling.clusters import Cluster, Containers
from scaling.loads import Cost, Load
from scaling.report import Report

FEW_SETS = Load("Redis", "SET", 32)
# Each SET comes before the GET that reads its keys.
FULL_LOADS = [Load(protocol, command, 512) for protocol in ("Redis", "gRPC") for command in ("SET", "GET")]
INCREMENTS = Load("Redis", "INCR", 512)
# The share of the machine that the quotas of the largest cluster take. The clients need the rest.
NODES_SHARE = 0.6
# A closed loop repeats rejected requests at once, which would take CPU time from the others.
NO_SHEDDING = ("--set=server.limits.max_concurrent_requests=1000000",)

# The costs of each repetition, by load and number of nodes.
Curves = dict[Load, dict[int, list[Cost]]]


def new_curves() -> Curves:
    return collections.defaultdict(lambda: collections.defaultdict(list))


def median(costs: Sequence[Cost], field: str) -> float:
    return statistics.median(float(getattr(it, field)) for it in costs)


def ratio(costs: Sequence[Cost], base: Sequence[Cost], field: str) -> float:
    """The median of the ratios within each repetition."""
    pairs = zip(costs, base, strict=True)
    return statistics.median(float(getattr(it, field) / getattr(other, field)) for it, other in pairs)


def row(load: str, size: int, costs: Sequence[Cost]) -> list[str]:
    has_syscalls = all(it.syscalls is not None for it in costs)
    return [load, str(size), f"{median(costs, 'throughput'):.0f}", f"{median(costs, 'cpu_micros'):.1f}",
            f"{median(costs, 'messages'):.3f}", f"{median(costs, 'syscalls'):.2f}" if has_syscalls else "-",
            f"{sum(it.errors for it in costs):.0f}"]


def tabulate(report: Report, title: str, curves: Curves, further: Sequence[list[str]] = ()) -> None:
    columns = ("load per node", "nodes", "requests/s", "CPU µs", "messages", "system calls", "errors")
    rows = [row(str(load), size, costs) for load, curve in curves.items() for size, costs in curve.items()]
    report.table(title, columns, [*rows, *further])


def costs(report: Report, binaries: tuple[str, str | None], sizes: Sequence[int], repetitions: int,
          seconds: float) -> Curves:
    """Measures nodes without quotas. The second binary is the release to compare with."""
    (binary, released), curves, of_release = binaries, new_curves(), []
    for _ in range(repetitions):
        if released and 24 in sizes:
            with contextlib.ExitStack() as stack:
                of_release.append(loads.measure(binary, Cluster(released, stack).add(24), FEW_SETS, seconds))
        for size in sorted(sizes, reverse=True):
            with contextlib.ExitStack() as stack:
                members = Cluster(binary, stack).add(size)
                for load in (FEW_SETS, *FULL_LOADS, INCREMENTS):
                    curves[load][size].append(loads.measure(binary, members, load, seconds))
    further = [row(f"{FEW_SETS}, first release", 24, of_release)] if of_release else []
    tabulate(report, "Cost per request, without quotas", ascending(curves), further)
    if {6, 24} <= set(sizes):
        for load in FULL_LOADS:
            report.at_most(f"CPU per {load}: 24 nodes / 6", ratio(curves[load][24], curves[load][6], "cpu_micros"), 1.3)
    if of_release:
        report.at_most(f"CPU per {FEW_SETS}, 24 nodes: today / first release",
                       ratio(curves[FEW_SETS][24], of_release, "cpu_micros"), 0.7)
    return ascending(curves)


def throughput(report: Report, binary: str, sizes: Sequence[int], repetitions: int, seconds: float) -> Curves:
    """Measures nodes with equal quotas. One cluster grows through the sizes in each repetition."""
    curves, cores = new_curves(), len(os.sched_getaffinity(0))
    quota = min(1.0, cores * NODES_SHARE / max(sizes))
    flags = [*NO_SHEDDING, f"--set=server.limits.request_timeout={loads.request_timeout(quota)}"]
    for _ in range(repetitions):
        with contextlib.ExitStack() as stack:
            cluster = Containers(binary, stack, flags)
            for size in sorted(sizes):
                cluster.add(size - len(cluster.members))
                cluster.limit(quota)
                for load in FULL_LOADS:
                    curves[load][size].append(loads.measure(binary, cluster.members, load, seconds, quota))
                cluster.limit(cores)
    tabulate(report, f"Throughput with {quota:.2f} cores per node", curves)
    if {6, 12} <= set(sizes):
        for load, curve in curves.items():
            report.at_least(f"throughput of {load}: 12 nodes / 6", ratio(curve[12], curve[6], "throughput"), 1.7)
    return curves


def ascending(curves: Curves) -> Curves:
    return {load: dict(sorted(curve.items())) for load, curve in curves.items()}
