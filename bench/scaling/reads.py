"""Local reads and quorum reads of three nodes, beside Valkey."""

import contextlib
import dataclasses
import itertools
import re
import time
from collections.abc import Callable, Iterator

from clustering import systems
from clustering.delay import LOOPBACK

from scaling import loads, redis_load
from scaling.clusters import ROUTED, Cluster, cpu_seconds
from scaling.curves import median, ratio
from scaling.loads import Cost
from scaling.report import Report

COPIES = 3
LOCAL, QUORUM = "local reads", "quorum reads"
REPETITIONS = 7
SECONDS = 1
WARM_UP_SECONDS = 0.2
# Time for new nodes to settle their slots, which permits wait for.
CATCH_UP_SECONDS = 5


@dataclasses.dataclass(frozen=True)
class System:
    routes: redis_load.Routes
    cpu_seconds: Callable[[], float]


def nodes(stack: contextlib.ExitStack, binary: str, reads: str, *, is_routed: bool) -> System:
    flags = [f"--set=server.resp.reads={reads}", *(ROUTED if is_routed else ())]
    members = Cluster(binary, stack, flags).add(COPIES)
    return System(loads.Target(binary, [members], is_routed=is_routed).routes, lambda: cpu_seconds(members))


def replicated_valkey(stack: contextlib.ExitStack) -> dict[str, System]:
    """A primary with two replicas. Clients read at the primary, or at all three."""
    valkey = stack.enter_context(systems.valkey([LOOPBACK] * COPIES))
    primary = valkey.routes[0]
    redis_load.fill(redis_load.evenly([primary.server]))
    ports = re.findall(r"port=(\d+)", " ".join(primary.info("replication").values()))
    everywhere = redis_load.evenly([primary.server, *((LOOPBACK.host, int(port)) for port in ports)])
    return {"Valkey": System(redis_load.evenly([primary.server]), valkey.cpu_seconds),
            "Valkey, also at its replicas": System(everywhere, valkey.cpu_seconds)}


def valkey_clusters(stack: contextlib.ExitStack) -> dict[str, System]:
    """Three primaries with two replicas each, and three without replicas."""
    started = {}
    for name, replicas in (("Valkey Cluster", COPIES - 1), ("Valkey Cluster without replicas", 0)):
        cluster = stack.enter_context(systems.valkey_cluster(replicas))
        routes = redis_load.to_primaries([cluster.routes[0].server])
        redis_load.fill(routes)
        started[name] = System(routes, cluster.cpu_seconds)
    return started


def alternate(compared: dict[str, System], shape: str) -> dict[str, list[Cost]]:
    """Measures the systems in turn, each with the same number of connections."""
    costs: dict[str, list[Cost]] = {name: [] for name in compared}
    with contextlib.ExitStack() as stack:
        runs = {name: stack.enter_context(redis_load.connected(it.routes, shape,
                                                               redis_load.OUTSTANDING * COPIES // len(set(it.routes))))
                for name, it in compared.items()}
        for _, (name, run) in itertools.product(range(REPETITIONS), runs.items()):
            run(WARM_UP_SECONDS)
            costs[name].append(loads.timed(run, compared[name].cpu_seconds, SECONDS))
    return costs


def comparisons(binary: str) -> Iterator[tuple[str, str, dict[str, list[Cost]]]]:
    """For each shape, the name of its baseline and the costs of all systems."""
    for baseline, start, shapes in (("Valkey", replicated_valkey, ("GET", "MGET")),
                                    ("Valkey Cluster", valkey_clusters, ("90 % GET",))):
        with contextlib.ExitStack() as stack:
            compared = {name: nodes(stack, binary, reads, is_routed=start is valkey_clusters)
                        for name, reads in ((LOCAL, "local"), (QUORUM, "quorum"))} | start(stack)
            time.sleep(CATCH_UP_SECONDS)
            for shape in shapes:
                yield shape, baseline, alternate(compared, shape)


def measure(report: Report, binary: str) -> None:
    rows = []
    for shape, baseline, costs in comparisons(binary):
        rows += [(shape, name, f"{median(it, 'throughput'):.0f}", f"{median(it, 'cpu_micros'):.2f}")
                 for name, it in costs.items()]
        field, figure, judge = ("cpu_micros", "CPU per", report.at_most) if baseline == "Valkey" else (
            "throughput", "throughput at", report.at_least)
        local, quorum = (ratio(costs[name], costs[baseline], field) for name in (LOCAL, QUORUM))
        judge(f"{LOCAL}: {figure} {shape} / {baseline}", local, 1, quorum)
    report.table("Reads on three nodes", ("load", "system", "requests/s", "CPU µs"), rows)
