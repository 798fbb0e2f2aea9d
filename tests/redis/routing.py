#!/usr/bin/env python3
"""Runs cluster clients against six nodes with replica sets and `cluster.key_hash: redis`, while the members change.

    routing.py [--binary PATH] [--only PATTERN]

A node is killed, another one joins, and a third one leaves. After each change, the client must send its requests to all
remaining nodes, and its scans must return each key. No acknowledged write may be lost. failover.py describes the clients.
Exits with code 77 if a client is not available. The last line is "N passed, M failed".
"""

import argparse
import contextlib
import functools
import pathlib
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import failover  # noqa: E402
import launcher  # noqa: E402
import programs  # noqa: E402
import servers  # noqa: E402
import wire  # noqa: E402
from failover import Load, Node  # noqa: E402
from launcher import until  # noqa: E402
from tally import equal  # noqa: E402

NODES = 6
CONNECTIONS = 2
FIXED_KEYS = 2000
WAIT_SECONDS = 120
# A node that is no longer named as a primary is still asked by the request or scan that is in progress.
FAILURES_MAX = {"kill": 2, "join": 0, "departure": 1}
BENCHMARK_REQUESTS = 6000


class Cluster:
    """Nodes that end with `stack`."""

    def __init__(self, stack: contextlib.ExitStack, binary: pathlib.Path) -> None:
        self.stack, self.binary, self.started = stack, binary, 0
        self.folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shard-cache-")))
        self.seeds: list[str] = []
        self.nodes: list[Node] = []
        for _ in range(NODES):
            self.join()
        self.await_healthy()

    def join(self) -> None:
        name, port = f"node-{self.started}", servers.free_port()
        command = [str(self.binary), "serve", "--print-addresses", f"--node-name={name}", f"--min-members={NODES}",
                   "--set=node.replica_set=ordinal", "--set=cluster.key_hash=redis", "--set=server.limits.cpu_threshold=1",
                   f"--set=server.resp.cluster_port={port}", *self.seeds]
        node = self.stack.enter_context(launcher.running(command, self.folder / name))
        self.seeds = self.seeds or [f"--seed={node.addresses['peer']}"]
        self.started += 1
        self.nodes.append(Node(node.process, node.client(), node.client(), ("127.0.0.1", port)))

    def await_healthy(self) -> None:
        endpoint = ":".join(map(str, self.nodes[0].client))
        subprocess.run([self.binary, "cluster", "health", f"--wait={WAIT_SECONDS}s", "--endpoint", endpoint], check=True,
                       capture_output=True)

    def primaries(self) -> set[int]:
        """The ports that any node names in CLUSTER SLOTS."""
        return {int(it.items[2].items[1].data) for node in self.nodes for it in call(node, b"CLUSTER", b"SLOTS").items}


def call(node: Node, *words: bytes) -> wire.Reply:
    with contextlib.closing(wire.Connection(node.client)) as connection:
        return connection.call(*words)


def scans(load: Load, since: float) -> list[str]:
    return [it.text for it in load.events() if it.kind == "scan" and it.time > since]


def check_routing(cluster: Cluster, loads: list[Load]) -> None:
    """Waits until the nodes agree on the primaries. Then checks the next scans, and that each node gets requests."""
    until("each node is a primary", lambda: cluster.primaries() == {it.cluster[1] for it in cluster.nodes}, WAIT_SECONDS)
    # A former primary serves its slots for another second. Only then does a client learn of the change.
    time.sleep(2)
    agreed, before = time.time(), [node.commands_processed() for node in cluster.nodes]
    until("each client scans four times", lambda: all(len(scans(load, agreed)) >= 4 for load in loads), WAIT_SECONDS)
    for load in loads:
        # The first scan can have begun before the client learned of the change.
        equal(set(scans(load, agreed)[1:]), {str(FIXED_KEYS)})
    served = [node.commands_processed() - earlier for node, earlier in zip(cluster.nodes, before, strict=True)]
    assert min(served) > sum(served) / len(served) / 4, f"the requests are not spread over the nodes: {served}"


def change_members(binary: pathlib.Path, client: programs.Program) -> None:
    with contextlib.ExitStack() as stack:
        cluster = Cluster(stack, binary)
        for first in range(0, FIXED_KEYS, 100):
            pairs = (word for number in range(first, first + 100) for word in (b"fixed:%d" % number, b"1"))
            equal(call(cluster.nodes[0], b"MSET", *pairs).data, b"OK")
        loads = failover.start_loads(stack, client, "scanning", [cluster.nodes[0].cluster], CONNECTIONS)
        failover.warm_up(loads)
        check_routing(cluster, loads)
        changes: dict[str, Callable[[], None]] = {"kill": lambda: failover.kill(cluster.nodes.pop(1).process),
                                                  "join": cluster.join,
                                                  "departure": lambda: servers.end(cluster.nodes.pop(3).process)}
        for name, change in changes.items():
            began = time.time()
            change()
            check_routing(cluster, loads)
            histories = [[it for it in load.events() if it.time > began] for load in loads]
            failures = max(([it.text for it in events if it.kind == "failed"] for events in histories), key=len)
            gap = max(failover.longest_gap(load.events(), began, load.events()[-1].time) for load in loads)
            print(f"        {name}: failures per client {len(failures)}, longest gap {gap * 1000:.0f} ms", flush=True)
            assert len(failures) <= FAILURES_MAX[name], f"{len(failures)} failures after the {name}: {failures[:5]}"
        for load in loads:
            failover.kill(load.process)
            failover.check_writes(load, load.events(), cluster.nodes)


def benchmark(binary: pathlib.Path) -> None:
    redis = servers.Redis()
    with contextlib.ExitStack() as stack:
        cluster = Cluster(stack, binary)
        until("each node is a primary", lambda: cluster.primaries() == {it.cluster[1] for it in cluster.nodes}, WAIT_SECONDS)
        output = redis.output(redis.programs["redis-benchmark"], "--cluster", "-p", str(cluster.nodes[0].cluster[1]), "-q",
                              "-n", str(BENCHMARK_REQUESTS), "-r", "1000", "-c", "12", "-t", "set,get,incr,hset,mset")
        assert f"Cluster has {NODES} master nodes" in output and output.count("requests per second") == 5, output
        assert not any(word in output for word in ("rror", "MOVED", "slots configuration changed")), output
        served = [node.commands_processed() for node in cluster.nodes]
        assert min(served) > BENCHMARK_REQUESTS / NODES, f"the requests are not spread over the nodes: {served}"


def checks(binary: pathlib.Path) -> Iterator[tuple[str, Callable[[], object]]]:
    yield "redis-benchmark --cluster", functools.partial(benchmark, binary)
    for name, build in (("redis-py", failover.redis_py), ("go-redis", failover.go_redis), ("Jedis", failover.jedis)):
        yield name, functools.partial(change_members, binary, build())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=pathlib.Path, default=servers.ROOT / "shard-cache", help="the shard-cache binary")
    parser.add_argument("--only", metavar="PATTERN", default="", help="run only the checks whose names match")
    arguments = parser.parse_args()
    return failover.run_available(checks(arguments.binary.resolve()), arguments.only)


if __name__ == "__main__":
    sys.exit(main())
