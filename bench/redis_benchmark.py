"""Pipelined loads from `redis-benchmark`, and the CPU time that nodes need for them."""

import subprocess
from collections.abc import Iterable, Sequence

import launcher

Command = tuple[str, ...]
# redis-benchmark replaces the placeholder by twelve random digits.
RANDOM = "__rand_int__"
SET: Command = ("SET", f"string:{RANDOM}", "x" * 100)
GET: Command = ("GET", f"string:{RANDOM}")
MSET: Command = ("MSET", *SET[1:] * 10)
MGET: Command = ("MGET", *GET[1:] * 10)
HSET: Command = ("HSET", f"hash:{RANDOM}", "field", RANDOM)
INCR: Command = ("INCR", f"counter:{RANDOM}")
PFADD: Command = ("PFADD", "visitors", RANDOM)
PFCOUNT: Command = ("PFCOUNT", "visitors")


def rate(port: int, command: Command, requests: int, keys: int) -> float:
    """Commands per second over 6 connections, each with a pipeline of 16. `keys` is the range of the random numbers."""
    flags = ["-p", str(port), "-P", "16", "-c", "6", "-n", str(requests), "-r", str(keys), "--csv"]
    done = subprocess.run(["redis-benchmark", *flags, *command], check=True, capture_output=True, text=True)
    return float(done.stdout.splitlines()[-1].split(",")[1].strip('"'))


def cpu_seconds(nodes: Iterable[launcher.Node]) -> float:
    return launcher.cpu_seconds(*(node.process.pid for node in nodes))


def cpu_ratios(old: Sequence[launcher.Node], new: Sequence[launcher.Node], command: Command, pairs: int) -> list[float]:
    """The CPU time of a command in the cluster `new` relative to `old`, for each pair of runs."""
    def cost(nodes: Sequence[launcher.Node]) -> float:
        before = cpu_seconds(nodes)
        rate(nodes[0].client()[1], command, requests=120_000 // len(nodes) ** 2, keys=100_000)
        return cpu_seconds(nodes) - before

    for nodes in (old, new):
        rate(nodes[0].client()[1], command, requests=200_000 // len(nodes), keys=100_000)
    # The order old, new, new, old cancels a steady drift of the machine's speed.
    runs = [(cost(old), cost(new) + cost(new), cost(old)) for _ in range(pairs)]
    return [both / (first + last) for first, both, last in runs]
