"""Whether clients get their answers when the permits of local reads lapse."""

import concurrent.futures
import contextlib
import signal
import time
from collections.abc import Sequence

from scaling import redis_load
from scaling.clusters import Cluster, Member
from scaling.loads import local_share, print_failures, report_of
from scaling.report import Report

NODES = 3
WRITES_PER_SECOND = 20_000
WARM_UP_SECONDS = 5
# How long a measurement runs before its fault, and in total.
CALM_SECONDS, SECONDS = 1, 8
# The end of a load, by which the cluster must have recovered.
RECOVERED_SECONDS = 3
SHARE_OF_PEAK = 0.7
# Longer than a permit, and shorter than the deadline of a request.
PAUSE_SECONDS = 0.2
# With more threads than cores, nodes stall each other, and shed requests without any fault.
ONE_THREAD = "--set=server.threads=1"
FAULTS = {"crash": signal.SIGKILL, "freeze": signal.SIGSTOP}


def paced(members: Sequence[Member], shape: str, seconds: float) -> None:
    """Sends one pipeline to each node every 10 ms. Fails at the first error."""
    with redis_load.connected(redis_load.evenly([it.node.client() for it in members]), shape, redis_load.PIPELINE) as run:
        end = time.monotonic() + seconds
        while (began := time.monotonic()) < end:
            run(0.0001)
            time.sleep(max(0, began + 0.01 - time.monotonic()))


def failed_reader(report: Report, binary: str, fault: str) -> Sequence[str]:
    """The reader reads 16 000 keys per second, which is enough to ask for permits."""
    with contextlib.ExitStack() as stack:
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor())
        *healthy, reader = Cluster(binary, stack, [ONE_THREAD], has_defaults=True).add(NODES)
        redis_load.fill(redis_load.evenly([it.node.client() for it in healthy]))
        # This load ends with an error when its node does.
        pool.submit(paced, [reader], "MGET", WARM_UP_SECONDS + SECONDS)
        redis = pool.submit(paced, healthy[:1], "90 % GET", WARM_UP_SECONDS + SECONDS)
        grpc = pool.submit(report_of, binary, healthy, "set", f"--rate={WRITES_PER_SECOND}",
                           f"--warm-up={WARM_UP_SECONDS}s", f"--duration={SECONDS}s")
        time.sleep(WARM_UP_SECONDS + CALM_SECONDS)
        if not reader.metrics().total("local_read_slots"):
            raise RuntimeError("the node has no permits before its fault")
        reader.node.process.send_signal(FAULTS[fault])
        redis.result()
        result = grpc.result()
    print_failures(result)
    writes = result["all"]
    report.at_most(f"{fault} of a reader: failed writes", writes["ended"] - writes["ok"], 0)
    longest = writes["latency"]["max_us"] / 1e6
    report.at_most(f"{fault} of a reader: longest write, seconds", longest, 0.2)
    return fault, str(writes["ended"]), f"{longest * 1000:.0f}"


def paused_cluster(report: Report, binary: str) -> Sequence[str]:
    with contextlib.ExitStack() as stack:
        members = Cluster(binary, stack, has_defaults=True).add(NODES)
        peak = report_of(binary, members, "mixed", "--duration=3s", "--concurrency=384")["all"]["throughput"]
        rate = round(peak * SHARE_OF_PEAK)
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor())
        load = pool.submit(report_of, binary, members, "mixed", f"--rate={rate}", "--load=false",
                           f"--warm-up={WARM_UP_SECONDS}s", f"--duration={SECONDS}s")
        time.sleep(WARM_UP_SECONDS + CALM_SECONDS)
        for sent in (signal.SIGSTOP, signal.SIGCONT):
            for member in members:
                member.node.process.send_signal(sent)
            time.sleep(PAUSE_SECONDS)
        time.sleep(SECONDS - RECOVERED_SECONDS - CALM_SECONDS)
        share = local_share(members, load.result)
        result = load.result()
    print_failures(result)
    series = result["series"][:SECONDS]
    lowest = min(it["ok"] for it in series) / rate
    report.at_least("lapsed permits: answers in the worst second / requests", lowest, 0.5)
    report.at_most(f"lapsed permits: errors in the last {RECOVERED_SECONDS} s",
                   sum(it["failed"] + it["unknown"] for it in series[-RECOVERED_SECONDS:]), 0)
    report.at_least(f"lapsed permits: share of local reads in the last {RECOVERED_SECONDS} s", share, 0.9)
    return str(rate), str(result["all"]["ended"]), str(result["all"]["ended"] - result["all"]["ok"])


def measure(report: Report, binary: str) -> None:
    report.table(f"A reader fails at {WRITES_PER_SECOND} writes per second", ("fault", "writes", "longest ms"),
                 [failed_reader(report, binary, fault) for fault in FAULTS])
    report.table(f"All permits lapse at {SHARE_OF_PEAK:.0%} of the peak load", ("requests/s", "requests", "errors"),
                 [paused_cluster(report, binary)])
