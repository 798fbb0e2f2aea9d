"""The part `disturbed`: requests to two of three nodes while the third one is slow, and after it is killed."""

import dataclasses
import signal
import statistics
import time

from clustering.systems import RowError

from comparison.results import Options, Ratio, Results, progress
from comparison.testbed import LoadReport, System, error_ratio, generate, nodes

SLOWED = (
    Ratio("increase of the Get p99 with one peer slowed, ms",
          "open loop, 10 k/s, 90 % Gets at two nodes; the third is paused for 50 of every 200 ms", most=10),
    Ratio("share of hedged Gets with one peer slowed", "the load of the row above; hedges / Gets", most=0.05))
KILLED = (
    Ratio("share of requests that fail when one of three nodes is killed",
          "open loop at 70 % of the sustained rate (p99 < 10 ms), 90 % Gets at two nodes; the third is killed", most=0.001),
    Ratio("time until latency is normal after a kill, ms",
          "the load of the row above; until the p99 of 100 ms is at most twice the usual one plus 1 ms", most=500))
SLOWED_RATE = 10_000
PAUSED_SECONDS, RUNNING_SECONDS = 0.05, 0.15
# The *sustained rate* is the highest fixed rate without errors and with a p99 below this bound.
P99_MAX_MICROS = 10_000
# The request rate during the kill, as a share of the sustained rate.
UTILISATION = 0.7
# The search for the sustained rate starts at the throughput of a closed loop, and multiplies it by this factor.
RATE_STEP = 0.85
ATTEMPTS, ATTEMPT_SECONDS = 12, 2
WARM_UP_SECONDS, INTERVAL_SECONDS = 0.5, 0.1
# Latency is normal again after this number of consecutive normal intervals.
NORMAL_INTERVALS = 3
PLAN: dict[str, object] = {"reads": 0.9, "connections": 4, "in_flight": 4096, "warm_up": WARM_UP_SECONDS, "timeout": 1,
                           "interval": INTERVAL_SECONDS}


def hedges(system: System) -> float:
    return sum(it.metric("hedges_total", 'outcome="sent"') for it in system.nodes[:2])


def slowed(options: Options, system: System, seconds: float) -> tuple[float, float]:
    def stutter() -> None:
        ends = time.monotonic() + WARM_UP_SECONDS + seconds
        while time.monotonic() < ends:
            system.nodes[2].process.send_signal(signal.SIGSTOP)
            time.sleep(PAUSED_SECONDS)
            system.nodes[2].process.send_signal(signal.SIGCONT)
            time.sleep(RUNNING_SECONDS)

    plan = PLAN | {"rate": SLOWED_RATE, "seconds": seconds}
    quiet, before = generate(options, system, plan | {"load": True}), hedges(system)
    slow = generate(options, system, plan, stutter)
    for name, report in (("quiet", quiet), ("one slowed", slow)):
        progress(f"disturbed, {name}: p99 {report['reads']['latency']['p99_us']:.0f} µs, errors {error_ratio(report):.3%}")
    increase = slow["reads"]["latency"]["p99_us"] - quiet["reads"]["latency"]["p99_us"]
    return increase / 1e3, (hedges(system) - before) / max(slow["reads"]["ended"], 1)


def sustained_rate(options: Options, system: System) -> float:
    plan = PLAN | {"seconds": ATTEMPT_SECONDS}
    rate: float = generate(options, system, plan | {"load": True, "in_flight": 64})["all"]["throughput"]
    for _ in range(ATTEMPTS):
        report = generate(options, system, plan | {"rate": rate})
        if not error_ratio(report) and report["all"]["latency"]["p99_us"] < P99_MAX_MICROS:
            return rate
        rate *= RATE_STEP
    raise RowError(f"no rate down to {rate:.0f}/s is sustained")


def millis_until_normal(report: LoadReport, killed_at: float) -> float:
    """`killed_at` is in seconds since the start of the measurement."""
    before = [it["p99_us"] for it in report["series"] if it["at_seconds"] + INTERVAL_SECONDS <= killed_at]
    after, bound = report["series"][len(before):], 2 * statistics.median(before) + 1e3
    for first in range(len(after) - NORMAL_INTERVALS + 1):
        if all(it["p99_us"] <= bound for it in after[first:first + NORMAL_INTERVALS]):
            return max(float(after[first]["at_seconds"]) - killed_at, 0) * 1e3
    raise RowError("latency did not return to normal")


def killed(options: Options, system: System, seconds: float) -> tuple[float, float]:
    killed_at = []

    def kill() -> None:
        began = time.monotonic()
        time.sleep(WARM_UP_SECONDS + seconds / 2)
        system.nodes[2].process.kill()
        killed_at.append(time.monotonic() - began - WARM_UP_SECONDS)

    rate = sustained_rate(options, system) * UTILISATION
    report = generate(options, system, PLAN | {"rate": rate, "seconds": seconds}, kill)
    progress(f"disturbed, one killed at {rate:.0f}/s: p99 {report['all']['latency']['p99_us']:.0f} µs, "
             f"failures {report['failures']}")
    return error_ratio(report), millis_until_normal(report, killed_at[0])


def measure(options: Options, results: Results) -> None:
    for ratios, run in ((SLOWED, slowed), (KILLED, killed)) if options.wants("disturbed") else ():
        with results.measuring(*(it.name for it in ratios)), nodes(options, 3) as system:
            values = run(options, dataclasses.replace(system, routes=system.routes[:2]), 2 if options.is_quick else 10)
            results.values.update({it.name: [value] for it, value in zip(ratios, values, strict=True)})
