"""The part `refill`: the time that a restarted node needs to copy its slots, with a delay between the zones."""

import contextlib
import sys
import time

import launcher
from scaling.report import Report

from clustering import delay, keys, systems
from clustering.options import Options

# The round trip of each row in milliseconds. The first row is the baseline.
ROWS = {"near": 0, "far": 20}
KEYS, QUICK_KEYS = 200_000, 40_000
VALUE_BYTES = 1000


def refill_seconds(binary: str, round_trip_ms: int, count: int) -> float:
    """The time from the start of an empty node until another node may stop."""
    with (delay.machines(3, round_trip_ms) as machines, systems.healthy_nodes(binary, machines) as nodes,
          contextlib.ExitStack() as stack):
        keys.fill(systems.system_of(machines, nodes), count, VALUE_BYTES)
        nodes[2].process.kill()
        nodes[2].process.wait()
        began = time.monotonic()
        with machines[2].entered():
            stack.enter_context(launcher.restarted(nodes[2]))
        systems.await_check(machines[0], nodes[0], "node", "safe-to-stop")
        return time.monotonic() - began


def measure(report: Report, options: Options) -> None:
    count, lines, baseline = QUICK_KEYS if options.is_quick else KEYS, [], None
    for name in options.selected(ROWS):
        print(f"refill: {name}", file=sys.stderr)
        try:
            seconds = refill_seconds(options.binary, ROWS[name], count)
            baseline = baseline or seconds
            cells = [f"{seconds:.1f}", f"{seconds / baseline:.2f}"]
        except systems.ROW_ERRORS as error:
            cells = ["", report.failed(f"refill, {name}", error)]
        lines.append([f"`{name}`", f"{ROWS[name]} ms", *cells])
    report.table(f"Refill of a restarted node with {count * VALUE_BYTES // 10**6} MB",
                  ("row", "round trip", "seconds", "ratio"), lines)
