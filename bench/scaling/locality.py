"""The share of reads that need no message between nodes, and what that saves between zones."""

import concurrent.futures
import contextlib
import itertools
import json
import random
import signal
import subprocess
import time

import servers
from clustering import delay, systems

from scaling.clusters import Cluster, Member
from scaling.loads import generator, local_share, report_of, running
from scaling.report import Report

NODES = 3
WARM_UP, MEASURED = "--duration=5s", "--duration=3s"
ROUND_TRIP_MS = 2
ZIPF_KEYS, ZIPF_EXPONENT, SAMPLES = 1_000_000, 0.99, 2000
PAUSE_SECONDS, RECOVERY_SECONDS = 0.3, 3


def mixed(report: Report, binary: str) -> None:
    with contextlib.ExitStack() as stack:
        members = Cluster(binary, stack).add(NODES)
        report_of(binary, members, "mixed", WARM_UP)
        share = local_share(members, lambda: report_of(binary, members, "mixed", "--load=false", "--seed=2", MEASURED))
    report.at_least("90 % reads: share of local reads", share, 0.95)


def path_of_hit(binary: str, member: Member, number: int) -> str | None:
    """Reads a key of the load generator with `explain`. Returns None for a miss."""
    endpoint = member.node.addresses["grpc"]
    command = [binary, "get", f"bench-{number:026}", "--explain", "--output=json", "--endpoint", endpoint]
    read = json.loads(subprocess.run(command, check=False, stdout=subprocess.PIPE).stdout)
    return str(read["explain"]["read_path"]) if read["found"] else None


def full_cache(report: Report, binary: str) -> None:
    """Samples reads beside the load, because the metrics of local reads do not tell hits from misses."""
    weights = [rank ** -ZIPF_EXPONENT for rank in range(1, ZIPF_KEYS + 1)]
    numbers = random.Random(0).choices(range(ZIPF_KEYS), weights, k=SAMPLES)
    with contextlib.ExitStack() as stack:
        members = Cluster(binary, stack, ["--set=server.cache.max_memory=64MiB"]).add(NODES)
        words = "mixed", "--distribution=zipf", f"--zipf-exponent={ZIPF_EXPONENT}", f"--keys={ZIPF_KEYS}"
        report_of(binary, members, *words, WARM_UP)
        with running(generator(binary, members, *words, "--load=false", "--seed=2", "--duration=1h")):
            paths = [path_of_hit(binary, member, number) for member, number in zip(itertools.cycle(members), numbers)]
        if not all(it.metrics().total("evictions_total") for it in members):
            raise RuntimeError("a node has evicted nothing")
    report.at_least("90 % reads in a full cache: share of local hits",
                    paths.count("local") / (SAMPLES - paths.count(None)), 0.9)


def after_pause(report: Report, binary: str, keys: int) -> None:
    with contextlib.ExitStack() as stack:
        members = Cluster(binary, stack, ["--set=server.cache.max_memory=4GiB"]).add(NODES)
        words = "mixed", f"--keys={keys}", "--ttl=0s"
        report_of(binary, members, *words, "--duration=1s")
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor())
        pool.submit(report_of, binary, members, *words, "--load=false", "--duration=9s")
        time.sleep(4)
        paused = members[0].node.process
        paused.send_signal(signal.SIGSTOP)
        time.sleep(PAUSE_SECONDS)
        paused.send_signal(signal.SIGCONT)
        time.sleep(RECOVERY_SECONDS)
        share = local_share(members, lambda: time.sleep(1))
    report.at_least(f"{keys} keys, {RECOVERY_SECONDS} s after a pause: share of local reads", share, 0.9)


def between_zones(report: Report, binary: str) -> None:
    """The clients are in the zone of their node."""
    rows, rates, medians = [], {}, {}
    with delay.machines(NODES, ROUND_TRIP_MS) as machines:
        for reads in ("local", "quorum"):
            setting = f"--set=client.quorum.reads={reads}"
            with systems.healthy_nodes(binary, machines, setting) as nodes, machines[0].entered():
                result = report_of(binary, [Member(nodes[0], nodes[0].process.pid)], "mixed", "--keys=10000",
                                   "--concurrency=16", "--warm-up=2s", MEASURED)
            rates[reads], medians[reads] = result["all"]["throughput"], result["reads"]["latency"]["p50_us"] / 1000
            rows.append((f"{reads} reads", f"{rates[reads]:.0f}", f"{medians[reads]:.2f}"))
    report.table(f"16 gRPC clients with 90 % reads, at a round trip of {ROUND_TRIP_MS} ms",
                 ("system", "requests/s", "p50 of reads, ms"), rows)
    report.at_most(f"{ROUND_TRIP_MS} ms between zones: p50 of reads, ms", medians["local"], 1)
    report.at_least(f"{ROUND_TRIP_MS} ms between zones: throughput of local reads / quorum reads",
                    rates["local"] / rates["quorum"], 4)


def measure(report: Report, binary: str, keys: int) -> None:
    mixed(report, binary)
    full_cache(report, binary)
    after_pause(report, binary, keys)
    if absent := delay.missing():
        raise servers.AbsentError(f"the delay between zones needs {', '.join(absent)}")
    between_zones(report, binary)
