"""Counts the instructions per request of nodes that run in Valgrind's callgrind, which omits the kernel and cache misses."""

import contextlib
import functools
import pathlib
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator

import launcher
from nodes import bench
from redis_benchmark import GET, HSET, INCR, MGET, MSET, PFADD, PFCOUNT, SET, Command, rate

Nodes = list[launcher.Node]
# Sends requests, and returns their number.
Load = Callable[[Nodes], int]
KEYS = 2000
REQUESTS = 19_200
PR_GET_AUXV = (0x41555856).to_bytes(4, sys.byteorder)
WRAPPER = '#!/bin/sh\nexec valgrind -q --tool=callgrind --callgrind-out-file=/dev/null "${0%/*}/node" "$@"\n'
# Valgrind makes nodes fifty times slower, which must not look like a failure or like overload.
SETTINGS = ("server.threads=1", "cluster.slots=512", "server.limits.cpu_threshold=1", "server.limits.request_timeout=30s",
            "server.peer.connect_timeout=30s", "server.peer.stall_timeout=10s", "client.hedging.enabled=false")


@contextlib.contextmanager
def cluster(binary: str, count: int) -> Iterator[Nodes]:
    with tempfile.TemporaryDirectory() as folder:
        copy, wrapper = pathlib.Path(folder) / "node", pathlib.Path(folder) / "in-callgrind"
        # rustix asks the kernel for the address of the vDSO, which Valgrind has unmapped. If that request is invalid, it
        # reads /proc/self/auxv, which Valgrind emulates.
        copy.write_bytes(pathlib.Path(binary).read_bytes().replace(PR_GET_AUXV, bytes(len(PR_GET_AUXV))))
        copy.chmod(0o700)
        wrapper.write_text(WRAPPER)
        wrapper.chmod(0o700)
        with launcher.nodes(wrapper, *[[f"--set={setting}" for setting in SETTINGS]] * count) as nodes:
            yield nodes


def instructions(node: launcher.Node) -> int:
    command = ["vgdb", f"--pid={node.process.pid}", "--max-invoke-ms=0", "status", "internal"]
    status = subprocess.run(command, check=True, capture_output=True, text=True, timeout=60).stdout
    return sum(map(int, re.findall(r"(?m)^events-\d+: (\d+)", status)))


def cost(nodes: Nodes, load: Load) -> float:
    before = sum(map(instructions, nodes))
    requests = load(nodes)
    return (sum(map(instructions, nodes)) - before) / requests


def over_grpc(binary: str, shape: str, nodes: Nodes) -> int:
    flags = ["--connections=6", "--concurrency=64", f"--keys={KEYS}", "--warm-up=0s", "--duration=3s", "--load=false",
             "--timeout=30s"]
    return int(bench(binary, [{"grpc_port": node.client()[1]} for node in nodes], shape, *flags)["all"]["ok"])


def pipelined(command: Command, nodes: Nodes, requests: int = REQUESTS) -> int:
    rate(nodes[0].client()[1], command, requests, KEYS)
    return requests


def pipelined_mset(nodes: Nodes) -> int:
    # On several nodes, each MSET is a transaction, which takes much longer.
    return pipelined(MSET, nodes, REQUESTS if len(nodes) == 1 else REQUESTS // 10)


def mget_after_sets(nodes: Nodes) -> int:
    """Reads values that were just written, which the node must check. The instructions include the writes."""
    rounds, requests = 20, 96
    for _ in range(rounds):
        rate(nodes[0].client()[1], SET, requests, keys=200)
        rate(nodes[0].client()[1], MGET, requests, keys=200)
    return rounds * requests


def loads(generator: str) -> dict[str, Load]:
    """The loads by name. `generator` is the binary that sends the gRPC requests."""
    found: dict[str, Load] = {f"gRPC {shape}": functools.partial(over_grpc, generator, shape) for shape in ("set", "get")}
    for command in (SET, GET, HSET, INCR, PFADD, PFCOUNT):
        found[f"pipelined {command[0]}"] = functools.partial(pipelined, command)
    found["pipelined MGET of ten keys"] = functools.partial(pipelined, MGET, requests=REQUESTS // 4)
    found["pipelined MGET of ten new values"] = mget_after_sets
    found["pipelined MSET of ten keys"] = pipelined_mset
    found["pipelined SET in database 1"] = functools.partial(pipelined, ("--dbnum", "1", *SET))
    found["pipelined SET with an expiry in database 1"] = functools.partial(pipelined, ("--dbnum", "1", *SET, "EX", "600"))
    return found
