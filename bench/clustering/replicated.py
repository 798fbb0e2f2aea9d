"""Systems on loopback that survive the failure of a server, and how their clients find the server for a write."""

import contextlib
import dataclasses
import pathlib
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence

import servers
import wire
from scaling.clusters import wait_until

from clustering import systems
from clustering.delay import LOOPBACK
from clustering.systems import Route, RowError

COPIES = SENTINELS = 3
SERVICE = "cache"
# A hash tag of Valkey Cluster, and its slot.
TAG, TAG_SLOT = "{b}", 3300
# Sends a command to a server, with the timeouts of the client.
Call = Callable[[servers.Address, Sequence[str]], wire.Reply]
# Returns the server for the next connection. The number is that of the client's earlier attempts to connect.
Locate = Callable[[Call, int], servers.Address]


@dataclasses.dataclass(frozen=True)
class Target:
    """A running system. `victim` is the pid of the server that will fail."""

    victim: int
    # The kinds of clients, by their description.
    clients: dict[str, Locate]
    key_prefix: str = ""


def in_order(addresses: Sequence[servers.Address]) -> Locate:
    return lambda _, attempt: addresses[attempt % len(addresses)]


@contextlib.contextmanager
def shard_cache(binary: str) -> Iterator[Target]:
    """Three nodes with default settings. The first one fails."""
    with systems.cluster(binary, [LOOPBACK] * COPIES) as cluster:
        first, *others = (route.server for route in cluster.routes)
        yield Target(cluster.pids[0], {"a surviving node": in_order(others),
                                       "the failed node, then the next one": in_order([first, *others])})


@contextlib.contextmanager
def sentinel(primary: servers.Address, settings: Sequence[str]) -> Iterator[Route]:
    """One Sentinel. Each setting is a name and a value."""
    address = (LOOPBACK.host, servers.free_port())
    lines = [f"bind {address[0]}", f"port {address[1]}",
             f"sentinel monitor {SERVICE} {primary[0]} {primary[1]} {SENTINELS // 2 + 1}",
             *(f"sentinel {name} {SERVICE} {value}" for name, value in map(str.split, settings))]
    with tempfile.TemporaryDirectory(prefix="shard-cache-sentinel-") as folder:
        file = pathlib.Path(folder) / "sentinel.conf"
        file.write_text("\n".join(lines) + "\n")
        command = [servers.Redis("valkey").programs["redis-server"], str(file), "--sentinel"]
        process = subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL)
        try:
            if not servers.answers(process, address, time.monotonic() + systems.TIMEOUT_SECONDS):
                raise RowError(f"a Sentinel exited with code {process.returncode}")
            yield Route(LOOPBACK, address)
        finally:
            servers.end(process)


@contextlib.contextmanager
def valkey_sentinel(*settings: str) -> Iterator[Target]:
    """A primary with two replicas and three Sentinels. The primary fails, and all Sentinels survive."""
    with contextlib.ExitStack() as stack:
        valkey = stack.enter_context(systems.valkey([LOOPBACK] * COPIES))
        sentinels = [stack.enter_context(sentinel(valkey.routes[0].server, settings)) for _ in range(SENTINELS)]

        def knows_all(route: Route) -> bool:
            return route.info("sentinel")["master0"].endswith(f"slaves={COPIES - 1},sentinels={SENTINELS}")

        def locate(call: Call, attempt: int) -> servers.Address:
            host, port = call(sentinels[attempt % SENTINELS].server, ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", SERVICE]).items
            return host.data.decode(), int(port.data)

        wait_until("the Sentinels know all servers", lambda: all(map(knows_all, sentinels)), systems.TIMEOUT_SECONDS)
        yield Target(valkey.pids[0], {"the primary that a Sentinel names": locate})


def tag_owner(slots: wire.Reply) -> servers.Address:
    """The primary of TAG in a reply to CLUSTER SLOTS."""
    for first, last, primary, *_ in (it.items for it in slots.items):
        if int(first.data) <= TAG_SLOT <= int(last.data):
            return primary.items[0].data.decode(), int(primary.items[1].data)
    raise RowError("the slot has no primary")


@contextlib.contextmanager
def valkey_cluster(*settings: str) -> Iterator[Target]:
    """Three primaries with two replicas each. The primary of the client's keys fails."""
    flags = [word for name, value in map(str.split, settings) for word in (f"--{name}", value)]
    with systems.valkey_cluster(COPIES - 1, *flags) as cluster:
        pids = {route.server: pid for route, pid in zip(cluster.routes, cluster.pids, strict=True)}
        victim = pids.pop(tag_owner(cluster.routes[0].call("CLUSTER", "SLOTS")))
        survivor = in_order(list(pids))

        def locate(call: Call, attempt: int) -> servers.Address:
            return tag_owner(call(survivor(call, attempt), ["CLUSTER", "SLOTS"]))

        yield Target(victim, {"the primary that a surviving server names": locate}, TAG)
