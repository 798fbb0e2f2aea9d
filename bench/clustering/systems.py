"""The systems under test: a cluster of nodes, or a Valkey primary with replicas. Each server has its own machine."""

import contextlib
import dataclasses
import pathlib
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence

import launcher
import servers
import wire
from scaling.clusters import wait_until

from clustering.delay import LOOPBACK, Machine

TIMEOUT_SECONDS = 60
# Time for replication and other background work to end after a load.
SETTLE_SECONDS = 0.03
# The number of primaries in Valkey Cluster.
PRIMARIES = 3


class RowError(Exception):
    """A row has no valid result. The run continues with the next row."""


# The errors that fail one row.
ROW_ERRORS = (RowError, ConnectionError, TimeoutError, wire.ClosedError)


@dataclasses.dataclass(frozen=True)
class Route:
    """The machine of a client, and the server that it connects to."""

    machine: Machine
    server: servers.Address

    def connect(self) -> wire.Connection:
        with self.machine.entered():
            return wire.Connection(self.server, TIMEOUT_SECONDS)

    def call(self, *words: str) -> wire.Reply:
        """Sends one command on a new connection."""
        with contextlib.closing(self.connect()) as connection:
            reply = connection.call(*(word.encode() for word in words))
        if reply.kind == b"-":
            raise RowError(f"{words[0]}: {reply}")
        return reply

    def info(self, section: str) -> dict[str, str]:
        lines = self.call("INFO", section).data.decode().splitlines()
        return {name: value for name, _, value in (line.partition(":") for line in lines)}

    def pid(self) -> int:
        return int(self.info("server")["process_id"])


@dataclasses.dataclass(frozen=True)
class System:
    name: str
    # One route for each zone. The first zone has the primary, or the first node.
    routes: Sequence[Route]
    # The server processes, in the order of their zones.
    pids: Sequence[int]
    # Whether clients send WAIT 1 after their writes.
    is_waiting: bool = False

    def clients(self, count: int, *, is_spread: bool) -> list[Route]:
        return [self.routes[number % len(self.routes) if is_spread else 0] for number in range(count)]

    def cpu_seconds(self) -> float:
        """The CPU time of all servers, including their threads that have ended."""
        # Linux derives the id of a process's CPU clock from its pid, as in clock_getcpuclockid(3).
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids)

    def waiting(self) -> "System":
        return dataclasses.replace(self, name=f"{self.name}, WAIT 1", is_waiting=True)


def await_check(machine: Machine, node: launcher.Node, *command: str) -> None:
    """Waits until a command of the node's program, such as `cluster health`, succeeds."""
    with machine.entered():
        subprocess.run([node.command[0], *command, f"--wait={TIMEOUT_SECONDS}s", "--endpoint", node.addresses["grpc"]],
                       env=launcher.without_settings(), check=True, capture_output=True, text=True,
                       timeout=2 * TIMEOUT_SECONDS)


@contextlib.contextmanager
def healthy_nodes(binary: str, machines: Sequence[Machine], *flags: str) -> Iterator[list[launcher.Node]]:
    """The nodes of a cluster with default settings, apart from `flags`. Except on loopback, each has its own zone."""
    program = str(pathlib.Path(binary).resolve())
    with tempfile.TemporaryDirectory(prefix="shard-cache-") as folder, contextlib.ExitStack() as stack:
        nodes: list[launcher.Node] = []
        for number, machine in enumerate(machines):
            command = [program, "serve", "--print-addresses", f"--node-name=node{number}", f"--bind={machine.host}",
                       f"--min-members={len(machines)}", *(f"--seed={seed.addresses['peer']}" for seed in nodes[:1]),
                       *([] if machine == LOOPBACK else [f"--set=node.zone=zone{number}"]), *flags]
            with machine.entered():
                nodes.append(stack.enter_context(launcher.running(command, pathlib.Path(folder) / f"node{number}")))
        for machine, node in zip(machines, nodes, strict=True):
            await_check(machine, node, "cluster", "health")
        yield nodes


def system_of(machines: Sequence[Machine], nodes: Sequence[launcher.Node]) -> System:
    routes = [Route(machine, node.client()) for machine, node in zip(machines, nodes, strict=True)]
    return System(f"{len(nodes)} nodes", routes, [node.process.pid for node in nodes])


@contextlib.contextmanager
def cluster(binary: str, machines: Sequence[Machine]) -> Iterator[System]:
    with healthy_nodes(binary, machines) as nodes:
        yield system_of(machines, nodes)


@contextlib.contextmanager
def valkey(machines: Sequence[Machine], peer: str = "valkey") -> Iterator[System]:
    """A primary on the first machine, and a synchronised replica on each other one. All clients use the primary.

    `peer` is one of `servers.PEERS`.
    """
    program = servers.Redis(peer)
    with contextlib.ExitStack() as stack:
        started: list[Route] = []
        for machine in machines:
            settings = ["--repl-diskless-sync-delay", "0"]
            if machine != LOOPBACK:
                settings += ["--bind", LOOPBACK.host, machine.host, "--protected-mode", "no"]
            if started:
                settings += ["--replicaof", *map(str, started[0].server)]
            with machine.entered():
                _, port = stack.enter_context(program.running(*settings))
            started.append(Route(machine, (machine.host, port)))
        primary, replicas = started[0], len(started) - 1
        with contextlib.closing(primary.connect()) as connection:
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while True:
                connection.call(b"INCR", b"replicated")
                if connection.call(b"WAIT", b"%d" % replicas, b"200").number == replicas:
                    break
                if time.monotonic() > deadline:
                    raise TimeoutError(f"Valkey's replicas did not synchronise within {TIMEOUT_SECONDS} s")
        yield System("Valkey", [Route(machine, primary.server) for machine in machines],
                     [route.pid() for route in started])


@contextlib.contextmanager
def valkey_cluster(replicas: int, *settings: str) -> Iterator[System]:
    """Three primaries on loopback, each with this number of replicas. Each server has a route."""
    program = servers.Redis("valkey")
    with contextlib.ExitStack() as stack:
        started = [Route(LOOPBACK, stack.enter_context(program.running(
            "--cluster-enabled", "yes", "--cluster-port", str(servers.free_port()), "--repl-diskless-sync-delay", "0",
            *settings))) for _ in range(PRIMARIES * (1 + replicas))]
        addresses = ["{}:{}".format(*it.server) for it in started]
        subprocess.run([program.programs["redis-cli"], "--cluster", "create", *addresses, "--cluster-yes",
                        "--cluster-replicas", str(replicas)], check=True, capture_output=True, timeout=TIMEOUT_SECONDS)

        def is_ready(route: Route) -> bool:
            is_linked = route.info("replication").get("master_link_status", "up") == "up"
            # A primary votes only for a server that it knows as a replica.
            knows_roles = route.call("CLUSTER", "NODES").data.count(b"slave") == PRIMARIES * replicas
            return is_linked and knows_roles and b"cluster_state:ok" in route.call("CLUSTER", "INFO").data

        wait_until("Valkey Cluster is ready", lambda: all(map(is_ready, started)), TIMEOUT_SECONDS)
        yield System("Valkey Cluster", started, [route.pid() for route in started])
