"""Clusters of any size on loopback, as processes or in containers, and the counters of their nodes."""

import contextlib
import dataclasses
import io
import pathlib
import subprocess
import tarfile
import tempfile
from collections.abc import Callable, Sequence

import launcher
import servers

# The settings of `shard-cache local up`, for nodes that share a machine.
FLAGS = ("--set=server.threads=1", "--set=server.limits.cpu_threshold=1")
ROUTED = ("--set=node.replica_set=ordinal", "--set=cluster.key_hash=redis")
WAIT_SECONDS = 900
IMAGE = "shard-cache-empty"
# The period of CPU quotas. With Docker's default of 100 ms, the pauses of nodes would determine the throughput.
PERIOD_MICROS = 20_000
QUOTA_MICROS_MIN = 1000


@dataclasses.dataclass(frozen=True)
class Member:
    """A running node. In a container, `pid` is not that of `node.process`."""

    node: launcher.Node
    pid: int

    def cpu_seconds(self) -> float:
        return launcher.cpu_seconds(self.pid)

    def metrics(self) -> launcher.Metrics:
        return launcher.scrape(self.node.addresses["http"])


def cpu_seconds(members: Sequence[Member]) -> float:
    return sum(member.cpu_seconds() for member in members)


def wait_until(what: str, is_reached: Callable[[], bool], seconds: float = WAIT_SECONDS) -> None:
    """Polls twice per second, because scrapes cost the measured nodes CPU time."""
    launcher.until(what, is_reached, seconds, pause=0.5)


def await_settled(members: Sequence[Member]) -> None:
    """Waits until all nodes own slots in the same ring, and no slot is changing its owners."""
    def is_settled() -> bool:
        # Stops at the first unsettled node, because scrapes cost CPU time.
        hashes, owned = set(), 0.0
        for metrics in (member.metrics() for member in reversed(members)):
            hashes.add(metrics.total("ring_hash"))
            share = metrics.total("ring_owned_ratio")
            if len(hashes) > 1 or share == 0 or metrics.total("slots_unsettled") > 0:
                return False
            owned += share
        return abs(owned - min(len(members), 3)) < 0.01

    wait_until(f"{len(members)} nodes settle", is_settled)


class Cluster:
    """Starts nodes one after another, with the first as their seed. They end with `stack`. `has_defaults` omits FLAGS."""

    def __init__(self, binary: str, stack: contextlib.ExitStack, flags: Sequence[str] = (), *,
                 has_defaults: bool = False) -> None:
        self.binary, self.stack = str(pathlib.Path(binary).resolve()), stack
        self.flags = flags if has_defaults else [*FLAGS, *flags]
        self.folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shard-cache-")))
        self.members: list[Member] = []

    def add(self, count: int) -> list[Member]:
        """Starts further nodes, and waits until the cluster is settled."""
        for _ in range(count):
            name = f"node-{len(self.members)}"
            seed = [f"--seed={first.node.addresses['peer']}" for first in self.members[:1]]
            arguments = ["serve", "--print-addresses", f"--node-name={name}", "--bind=127.0.0.1", *self.flags, *seed,
                         f"--set=server.resp.cluster_port={servers.free_port()}"]
            self.members.append(self.start(name, arguments))
        await_settled(self.members)
        return self.members[-count:]

    def remove(self, leaving: Sequence[Member]) -> int:
        """Stops nodes at once, and waits until the others are settled. Returns how many did not exit with code 0."""
        for member in leaving:
            member.node.process.terminate()
        unclean = sum(member.node.process.wait(WAIT_SECONDS) != 0 for member in leaving)
        self.members = [it for it in self.members if it not in leaving]
        await_settled(self.members)
        return unclean

    def start(self, name: str, arguments: Sequence[str]) -> Member:
        node = self.stack.enter_context(launcher.running([self.binary, *arguments], self.folder / name))
        return Member(node, node.process.pid)


def docker(*words: str, stdin: bytes = b"") -> str:
    return subprocess.run(["docker", *words], input=stdin, check=True, capture_output=True).stdout.decode().strip()


class Containers(Cluster):
    """A cluster with a container for each node, on the network of the host."""

    def __init__(self, binary: str, stack: contextlib.ExitStack, flags: Sequence[str] = ()) -> None:
        super().__init__(binary, stack, flags)
        self.names: list[str] = []
        self.quota: list[str] = []
        empty = io.BytesIO()
        tarfile.open(fileobj=empty, mode="w").close()
        self.image = f"{IMAGE}:{self.folder.name}"
        docker("import", "-", self.image, stdin=empty.getvalue())
        stack.callback(docker, "rmi", "--force", self.image)

    def container(self, name: str, path: str) -> list[str]:
        """The arguments of `docker run` for a further container, which can read `path`."""
        self.names.append(f"{self.folder.name}-{name}")
        self.stack.callback(docker, "rm", "--force", self.names[-1])
        # A dynamically linked binary needs the libraries of the host.
        shared = [it for it in (path, "/lib", "/lib64") if pathlib.Path(it).exists()]
        volumes = (f"--volume={it}:{it}:ro" for it in shared)
        return ["--name", self.names[-1], "--network=host", *self.quota, *volumes, self.image]

    def start(self, name: str, arguments: Sequence[str]) -> Member:
        run = ["docker", "run", *self.container(name, self.binary), self.binary, *arguments]
        node = self.stack.enter_context(launcher.running(run, self.folder / name))
        return Member(node, int(docker("inspect", "--format={{.State.Pid}}", self.names[-1])))

    def limit(self, cores: float) -> None:
        """Gives each node this CPU quota, including those that start later."""
        period = max(PERIOD_MICROS, round(QUOTA_MICROS_MIN / cores) + 1)
        self.quota = [f"--cpu-period={period}", f"--cpu-quota={round(cores * period)}"]
        docker("update", *self.quota, *self.names)
