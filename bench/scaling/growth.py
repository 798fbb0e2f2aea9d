"""Doubles a full cluster under load, and halves it again."""

import contextlib
import json
import os
import signal
import subprocess
import time
from collections.abc import Sequence

from scaling.clusters import Cluster, Containers, Member, wait_until
from scaling.loads import generator, print_failures, request_timeout
from scaling.report import Report

NODES = 6
REPLICATION_FACTOR = 3
PEAK_SECONDS = 10
# The share of the machine that the quotas of all twelve nodes take. The load generator needs the rest.
NODES_SHARE = 0.9
# The default of `node.drain_timeout`. It is divided by the quota, like the timeout of requests.
DRAIN_SECONDS = 60
# How long the load runs before the first change, between the changes, and after the last one.
CALM_SECONDS = 5
# Hints and repair deliver the last copies within this time.
REPAIR_SECONDS = 70


def copies(members: Sequence[Member]) -> int:
    return round(sum(it.metrics().total("entries") for it in members))


def resize(cluster: Cluster, step: int) -> tuple[float, float, int]:
    """Adds and removes `step` nodes at a time.

    Returns the seconds to grow and to shrink, and the number of nodes that did not exit with code 0.
    """
    time.sleep(CALM_SECONDS)
    began = time.monotonic()
    groups = [cluster.add(step) for _ in range(NODES // step)]
    grown = time.monotonic() - began
    time.sleep(CALM_SECONDS)
    began = time.monotonic()
    unclean = sum(cluster.remove(group) for group in reversed(groups))
    shrunk = time.monotonic() - began
    time.sleep(CALM_SECONDS)
    return grown, shrunk, unclean


def measure(report: Report, binary: str, keys: int, step: int) -> None:
    quota = min(1.0, len(os.sched_getaffinity(0)) * NODES_SHARE / (2 * NODES))
    with contextlib.ExitStack() as stack:
        cluster = Containers(binary, stack, [f"--set=node.drain_timeout={DRAIN_SECONDS / quota:.0f}s"])
        staying = cluster.add(NODES)
        mixed = generator(binary, staying, "mixed", f"--keys={keys}", "--ttl=0s", "--output=json",
                          f"--timeout={request_timeout(quota)}")
        subprocess.run([*mixed, "--duration=1s"], check=True, capture_output=True)
        cluster.limit(quota)
        mixed.append("--load=false")
        peak = subprocess.run([*mixed, f"--duration={PEAK_SECONDS}s"], check=True, capture_output=True, text=True)
        rate = round(json.loads(peak.stdout)["all"]["throughput"] / 2)
        with subprocess.Popen([*mixed, f"--rate={rate}", "--duration=1h"], stdout=subprocess.PIPE) as load:
            try:
                grown, shrunk, unclean = resize(cluster, step)
            finally:
                load.send_signal(signal.SIGINT)
            result = json.loads(load.communicate()[0])
        wanted = keys * REPLICATION_FACTOR
        with contextlib.suppress(TimeoutError):
            wait_until("all copies exist", lambda: copies(staying) == wanted, REPAIR_SECONDS)
        missing = wanted - copies(staying)
    requests = result["all"]
    print_failures(result)
    report.table(f"From {NODES} to {2 * NODES} nodes and back, {step} at a time: {keys} keys, {quota:.2f} cores per node",
                 ("requests/s", "requests", "p99 ms", "seconds to grow", "seconds to shrink"),
                 [(str(rate), str(requests["ended"]), f"{requests['latency']['p99_us'] / 1000:.0f}", f"{grown:.0f}",
                   f"{shrunk:.0f}")])
    report.at_most("resizing: failed requests", requests["ended"] - requests["ok"], 0)
    report.at_most("resizing: reads that missed their key", requests["misses"], 0)
    report.at_most("resizing: missing or surplus copies", abs(missing), 0)
    report.at_most("resizing: nodes that stopped without a complete handoff", unclean, 0)
