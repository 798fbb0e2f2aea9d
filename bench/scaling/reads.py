"""Local reads and quorum reads of three nodes, beside Valkey."""

import contextlib
import dataclasses
import itertools
import pathlib
import re
from collections.abc import Callable, Iterator

import launcher
import servers
from clustering import systems
from clustering.delay import LOOPBACK

from scaling import loads, redis_load
from scaling.clusters import ROUTED, Cluster, Containers, cpu_seconds, docker, wait_until
from scaling.curves import median, ratio
from scaling.loads import Cost
from scaling.report import Report

COPIES = 3
LOCAL, QUORUM = "local reads", "quorum reads"
REPETITIONS = 7
SECONDS = 1
WARM_UP_SECONDS = 0.2
CATCH_UP_SECONDS = 4
# Cores per server. With more, the load generator would limit the throughput.
QUOTA = 0.15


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


def contained_valkey(containers: Containers) -> System:
    """A primary with two replicas, each in a container. Clients read at the primary."""
    program = pathlib.Path(servers.Redis("valkey").programs["redis-server"]).resolve()
    started = [systems.Route(LOOPBACK, (LOOPBACK.host, servers.free_port())) for _ in range(COPIES)]
    for index, route in enumerate(started):
        settings = ["--bind", LOOPBACK.host, "--port", str(route.server[1]), "--save", "", "--repl-diskless-sync-delay", "0",
                    *(["--replicaof", *map(str, started[0].server)] if index else [])]
        container = containers.container(f"valkey-{index}", str(program.parent.parent))
        docker("run", "--detach", *container, str(program), *settings)

    def has_replicas() -> bool:
        with contextlib.suppress(ConnectionError):
            return str(started[0].info("replication")).count("state=online") == COPIES - 1
        return False

    wait_until("Valkey has its replicas", has_replicas, systems.TIMEOUT_SECONDS)
    routes = redis_load.evenly([started[0].server])
    redis_load.fill(routes)
    processes = [docker("inspect", "--format={{.State.Pid}}", it) for it in containers.names[-COPIES:]]
    return System(routes, lambda: launcher.cpu_seconds(*map(int, processes)))


def at_equal_quota(binary: str) -> dict[str, list[Cost]]:
    with contextlib.ExitStack() as stack:
        containers = Containers(binary, stack)
        members = containers.add(COPIES)
        compared = {LOCAL: System(loads.Target(binary, [members], is_routed=False).routes, lambda: cpu_seconds(members)),
                    "Valkey": contained_valkey(containers)}
        containers.limit(QUOTA)
        return alternate(compared, "GET")


def alternate(compared: dict[str, System], shape: str, warm_up: str | None = None) -> dict[str, list[Cost]]:
    """Measures the systems in turn, each with the same number of connections. `warm_up` is the shape before each turn."""
    costs: dict[str, list[Cost]] = {name: [] for name in compared}
    with contextlib.ExitStack() as stack:
        def connect(load: str) -> dict[str, Callable[[float], int]]:
            return {name: stack.enter_context(redis_load.connected(it.routes, load,
                                                                   redis_load.OUTSTANDING * COPIES // len(set(it.routes))))
                    for name, it in compared.items()}

        runs = connect(shape)
        warm_ups = connect(warm_up) if warm_up else runs
        # Nodes ask for permits and confirm their copies only while they get reads.
        for run in warm_ups.values():
            run(CATCH_UP_SECONDS)
        for _, (name, run) in itertools.product(range(REPETITIONS), runs.items()):
            warm_ups[name](WARM_UP_SECONDS)
            costs[name].append(loads.timed(run, compared[name].cpu_seconds, SECONDS))
    return costs


def both_modes(stack: contextlib.ExitStack, binary: str, *, is_routed: bool) -> dict[str, System]:
    return {name: nodes(stack, binary, reads, is_routed=is_routed) for name, reads in ((LOCAL, "local"), (QUORUM, "quorum"))}


def beside_readers(binary: str) -> dict[str, list[Cost]]:
    """The permits from the reads before each turn outlast its writes."""
    with contextlib.ExitStack() as stack:
        return alternate(both_modes(stack, binary, is_routed=False), "SET", warm_up="GET")


def comparisons(binary: str) -> Iterator[tuple[str, str, dict[str, list[Cost]]]]:
    """For each shape, the name of its baseline and the costs of all systems."""
    for baseline, start, shapes in (("Valkey", replicated_valkey, ("GET", "MGET")),
                                    ("Valkey Cluster", valkey_clusters, ("90 % GET",))):
        with contextlib.ExitStack() as stack:
            compared = both_modes(stack, binary, is_routed=start is valkey_clusters) | start(stack)
            for shape in shapes:
                yield shape, baseline, alternate(compared, shape)


def rows_of(load: str, costs: dict[str, list[Cost]]) -> list[tuple[str, ...]]:
    return [(load, name, f"{median(it, 'throughput'):.0f}", f"{median(it, 'cpu_micros'):.2f}") for name, it in costs.items()]


def measure(report: Report, binary: str) -> None:
    rows = []
    for shape, baseline, costs in comparisons(binary):
        rows += rows_of(shape, costs)
        field, figure, judge = ("cpu_micros", "CPU per", report.at_most) if baseline == "Valkey" else (
            "throughput", "throughput at", report.at_least)
        judge(f"{LOCAL}: {figure} {shape} / {baseline}", ratio(costs[LOCAL], costs[baseline], field), 1)
        if baseline != "Valkey":
            report.at_most(f"{LOCAL}: CPU at {shape} / {QUORUM}", ratio(costs[LOCAL], costs[QUORUM], "cpu_micros"), 1)
    costs = beside_readers(binary)
    rows += rows_of("SET after reads", costs)
    report.at_most(f"{LOCAL}: CPU per SET after reads / {QUORUM}", ratio(costs[LOCAL], costs[QUORUM], "cpu_micros"), 1.3)
    load, costs = f"GET with {QUOTA} cores per server", at_equal_quota(binary)
    report.at_least(f"{LOCAL}: throughput of {load} / Valkey", ratio(costs[LOCAL], costs["Valkey"], "throughput"), 2)
    report.table("Reads on three nodes", ("load", "system", "requests/s", "CPU µs"), rows + rows_of(load, costs))
