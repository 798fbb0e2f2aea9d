"""The part `failover`: how long writes pause when a server is killed or frozen, and how many acknowledged ones are lost."""

import collections
import contextlib
import dataclasses
import os
import signal
import statistics
import sys
import time
from collections.abc import Callable, Iterator

from scaling.clusters import wait_until
from scaling.report import Report

from clustering import replicated, systems
from clustering.options import Options
from clustering.replicated import Target
from clustering.writer import Writer

FAULTS = {"killed": signal.SIGKILL, "frozen": signal.SIGSTOP}
TRIALS = 3
# The trials of a row run at the same time. This is the time between their faults.
STAGGER_SECONDS = 0.7
# The number of acknowledged writes that each client needs before the faults, and after them.
WRITES = 200
# The shortest and the longest time for which clients keep writing after the last fault.
OBSERVED_SECONDS_MIN, OBSERVED_SECONDS_MAX = 10, 90


@dataclasses.dataclass(frozen=True)
class Row:
    title: str
    # Starts the system. Its argument is the binary of shard-cache.
    start: Callable[[str], contextlib.AbstractContextManager[Target]]


def valkey(title: str, start: Callable[..., contextlib.AbstractContextManager[Target]], *settings: str) -> Row:
    return Row(f"{title}, {', '.join(f'`{it}`' for it in settings) or 'default timeouts'}", lambda _: start(*settings))


ROWS = {
    "nodes": Row("3 nodes, default settings", replicated.shard_cache),
    "sentinel": valkey("Valkey with Sentinel", replicated.valkey_sentinel),
    "sentinel-tuned": valkey("Valkey with Sentinel", replicated.valkey_sentinel, "down-after-milliseconds 1000",
                             "failover-timeout 3000"),
    "valkey-cluster": valkey("Valkey Cluster", replicated.valkey_cluster),
    "valkey-cluster-tuned": valkey("Valkey Cluster", replicated.valkey_cluster, "cluster-node-timeout 1000"),
}


@dataclasses.dataclass(frozen=True)
class Outcome:
    """What one client has observed in one trial."""

    pause_seconds: float
    acknowledged: int
    missing: int


@contextlib.contextmanager
def failed(pid: int, fault: signal.Signals) -> Iterator[float]:
    """Sends the signal, and yields its time. Kills the process at the end, because a frozen one cannot shut down."""
    os.kill(pid, fault)
    try:
        yield time.monotonic()
    finally:
        os.kill(pid, signal.SIGKILL)


def trials(row: Row, fault: signal.Signals, options: Options) -> dict[str, list[Outcome]]:
    """The outcomes of each kind of client. Each trial has its own servers."""
    with contextlib.ExitStack() as stack:
        targets = [stack.enter_context(row.start(options.binary)) for _ in range(1 if options.is_quick else TRIALS)]
        writers = [(trial, client, Writer(locate, f"{target.key_prefix}{number}")) for trial, target in enumerate(targets)
                   for number, (client, locate) in enumerate(target.clients.items())]

        def await_writes(since: float, what: str) -> None:
            wait_until(what, lambda: all(it.writes_since(since) >= WRITES for _, _, it in writers), OBSERVED_SECONDS_MAX)

        with contextlib.ExitStack() as writing:
            for _, _, writer in writers:
                writing.enter_context(writer.running())
            await_writes(0, "writes begin")
            failed_at = []
            for target in targets:
                time.sleep(STAGGER_SECONDS)
                failed_at.append(stack.enter_context(failed(target.victim, fault)))
            await_writes(failed_at[-1], "writes resume")
            time.sleep(max(0, failed_at[-1] + OBSERVED_SECONDS_MIN - time.monotonic()))
            # Lets a pause end that is still in progress.
            await_writes(time.monotonic(), "writes continue")
        outcomes = collections.defaultdict(list)
        for trial, client, writer in writers:
            outcomes[client].append(Outcome(writer.longest_pause(failed_at[trial]), len(writer.acknowledged),
                                            writer.missing()))
        return outcomes


def cells(outcomes: list[Outcome]) -> list[str]:
    pauses = [it.pause_seconds for it in outcomes]
    return [f"{statistics.median(pauses):.2f}", f"{min(pauses):.2f} to {max(pauses):.2f}",
            f"{sum(it.missing for it in outcomes)} of {sum(it.acknowledged for it in outcomes)}"]


def measure(report: Report, options: Options) -> None:
    lines = []
    for fault, number in FAULTS.items():
        for name in options.selected(ROWS):
            print(f"failover: {name}, {fault}", file=sys.stderr)
            labels = [fault, ROWS[name].title]
            try:
                outcomes = trials(ROWS[name], number, options)
            except systems.ROW_ERRORS as error:
                lines.append([*labels, "", report.failed(f"failover, {name}, {fault}", error), "", ""])
                continue
            lines += [[*labels, client, *cells(own)] for client, own in outcomes.items()]
            if name == "nodes":
                report.at_most(f"acknowledged writes that are missing after a node is {fault}",
                                sum(it.missing for own in outcomes.values() for it in own), 0)
    report.table("Pause of writes when one server fails",
                  ("server is", "system", "client writes to", "seconds", "range", "acknowledged writes missing"), lines)
