"""Requests on clusters of several sizes: their cost, and the throughput at an equal CPU quota per node."""

import collections
import contextlib
import os
import statistics
from collections.abc import Sequence

from scaling import loads
from scaling.clusters import ROUTED, Cluster, Containers
from scaling.loads import Cost, Load, Target
from scaling.report import Report

PLAIN_LOADS = [Load(protocol, command) for protocol in ("Redis", "gRPC") for command in ("SET", "GET")]
REDIS_LOADS = [Load("Redis", command) for command in ("SET", "GET", "INCR", "transaction")]
ALL_LOADS = list(dict.fromkeys([*REDIS_LOADS, *PLAIN_LOADS]))
SETS, DEFAULT, SEPARATE = "replica sets, routed", "default settings", "separate clusters of three, routed"
# The share of the machine that the quotas of the largest cluster take. The clients need the rest.
NODES_SHARE = 0.6
# The default of `server.peer.stall_timeout`.
STALL_MILLIS = 250

# The costs of each repetition, by setup, load and number of nodes.
Curves = dict[tuple[str, Load], dict[int, list[Cost]]]


def new_curves() -> Curves:
    return collections.defaultdict(lambda: collections.defaultdict(list))


def median(costs: Sequence[Cost], field: str) -> float:
    return statistics.median(float(getattr(it, field)) for it in costs)


def ratio(costs: Sequence[Cost], base: Sequence[Cost], field: str) -> float:
    """The median of the ratios within each repetition."""
    pairs = zip(costs, base, strict=True)
    return statistics.median(float(getattr(it, field) / getattr(other, field)) for it, other in pairs)


def tabulate(report: Report, title: str, curves: Curves) -> None:
    rows = [(setup, str(load), str(size), f"{median(costs, 'throughput'):.0f}", f"{median(costs, 'cpu_micros'):.1f}",
             f"{median(costs, 'messages'):.3f}", f"{sum(it.errors for it in costs):.0f}")
            for (setup, load), curve in curves.items() for size, costs in sorted(curve.items())]
    report.table(title, ("setup", "load", "nodes", "requests/s", "CPU µs", "messages", "errors"), rows)


def growth(curves: Curves, load: Load, field: str) -> tuple[float, float]:
    """The ratio of 24 nodes to 6, with replica sets and with default settings."""
    sets, default = (ratio(curves[setup, load][24], curves[setup, load][6], field) for setup in (SETS, DEFAULT))
    return sets, default


def costs(report: Report, binary: str, sizes: Sequence[int], repetitions: int, seconds: float) -> Curves:
    """Measures nodes without quotas."""
    curves = new_curves()
    runs = [(SETS, size) for size in sorted(sizes)] + [(SEPARATE, 24)] * (24 in sizes) + [(DEFAULT, size) for size in sizes]
    for setup, size in runs * repetitions:
        with contextlib.ExitStack() as stack:
            parts = [3] * (size // 3) if setup == SEPARATE else [size]
            clusters = [Cluster(binary, stack, () if setup == DEFAULT else ROUTED).add(part) for part in parts]
            target = Target(binary, clusters, is_routed=setup != DEFAULT)
            for load in REDIS_LOADS if setup == SEPARATE else ALL_LOADS:
                if load == Load("gRPC", "SET"):
                    target.fill_for_grpc()
                curves[setup, load][size].append(target.measure(load, seconds))
    tabulate(report, "Cost per request, without quotas", curves)
    for load in REDIS_LOADS if 24 in sizes else ():
        sets, default = (ratio(curves[it, load][24], curves[SEPARATE, load][24], "cpu_micros") for it in (SETS, DEFAULT))
        report.at_most(f"CPU per {load}: 24 nodes / eight clusters of three", sets, 1.2, default)
    for load in PLAIN_LOADS if {6, 24} <= set(sizes) else ():
        sets, default = growth(curves, load, "cpu_micros")
        report.at_most(f"CPU per {load}: 24 nodes / 6", sets, 1.5, default)
    return curves


def throughput(report: Report, binary: str, sizes: Sequence[int], repetitions: int, seconds: float) -> Curves:
    """Measures nodes with equal quotas. One cluster grows through the sizes in each repetition."""
    curves, cores = new_curves(), len(os.sched_getaffinity(0))
    quota = min(1.0, cores * NODES_SHARE / max(sizes))
    # A closed loop repeats rejected requests at once, which would take CPU time from the others.
    flags = ["--set=server.limits.max_concurrent_requests=1000000",
             f"--set=server.limits.request_timeout={loads.request_timeout(quota)}",
             f"--set=server.peer.stall_timeout={STALL_MILLIS / quota:.0f}ms"]
    for setup in (SETS, DEFAULT) * repetitions:
        with contextlib.ExitStack() as stack:
            cluster = Containers(binary, stack, [*flags, *(ROUTED if setup == SETS else ())])
            for size in sorted(sizes):
                cluster.add(size - len(cluster.members))
                target = Target(binary, [cluster.members], is_routed=setup == SETS)
                target.fill_for_grpc()
                cluster.limit(quota)
                for load in PLAIN_LOADS:
                    curves[setup, load][size].append(target.measure(load, seconds, quota))
                cluster.limit(cores)
    tabulate(report, f"Throughput with {quota:.2f} cores per node", curves)
    for load in PLAIN_LOADS if {6, 24} <= set(sizes) else ():
        sets, default = growth(curves, load, "throughput")
        report.at_least(f"throughput of {load}: 24 nodes / 6", sets, 3.4, default)
    return curves
