#!/usr/bin/env python3
"""Copies and repairs a slot with a million keys of one hash tag, while a client writes to it.

    large_slot.py [--binary PATH] [--only PATTERN]

Each check has three nodes. No command may fail, and no node may need much more memory than its data. The last line is
"N passed, M failed".
"""

import argparse
import contextlib
import functools
import itertools
import pathlib
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import launcher  # noqa: E402
import servers  # noqa: E402
import wire  # noqa: E402
from tally import equal, run_checks  # noqa: E402

KEYS = 1_000_000
MISSED_KEYS = 100_000
VALUE = b"x" * 100
PIPELINE = 100
WAIT_SECONDS = 600
PAGE_RECORDS_MAX = 10_000
# The resident memory of a node beyond that after the fill.
GROWTH_BYTES_MAX = 64 << 20
SETTINGS = ["--min-members=3", "--set=cluster.key_hash=redis", "--set=server.limits.cpu_threshold=1",
            # Repair must deliver what a paused node misses.
            "--set=hints.target_bytes_max=64KiB"]


def peak_memory(node: launcher.Node) -> int:
    return launcher.memory_bytes(node.process.pid, "VmHWM")


def is_safe_to_stop(node: launcher.Node) -> bool:
    command = [node.command[0], "node", "safe-to-stop", "--endpoint", node.addresses["grpc"]]
    return subprocess.run(command, check=False, capture_output=True).returncode == 0


def write(connection: wire.Connection, numbers: Iterable[int]) -> None:
    commands = (wire.command([b"SET", b"{tag}:%d" % number, VALUE]) for number in numbers)
    while pipeline := list(itertools.islice(commands, PIPELINE)):
        connection.send(b"".join(pipeline))
        equal({connection.reply().data for _ in pipeline}, {b"OK"})


def write_until(connection: wire.Connection, numbers: Iterator[int], what: str, is_reached: Callable[[], bool]) -> None:
    began, slowest = time.monotonic(), 0.0
    while not is_reached():
        assert time.monotonic() < began + WAIT_SECONDS, f"not within {WAIT_SECONDS} s: {what}"
        for _ in range(20):
            sent = time.monotonic()
            write(connection, itertools.islice(numbers, PIPELINE))
            slowest = max(slowest, time.monotonic() - sent)
            time.sleep(0.01)
    print(f"        {what} after {time.monotonic() - began:.0f} s, slowest pipeline {slowest * 1000:.0f} ms", flush=True)


def check(binary: pathlib.Path, max_memory: str, *, is_evicting: bool) -> None:
    flags = [[f"--node-name=n{number}", f"--set=server.cache.max_memory={max_memory}", *SETTINGS] for number in range(3)]
    with contextlib.ExitStack() as stack:
        first, second, third = stack.enter_context(launcher.nodes(binary, *flags))
        connection = stack.enter_context(contextlib.closing(wire.Connection(first.client())))
        write(connection, range(KEYS))
        filled, stored = peak_memory(first), first.metric("entries")
        equal(stored < KEYS, is_evicting)
        numbers = itertools.count(KEYS) if is_evicting else itertools.cycle(range(KEYS))

        launcher.kill(third.process, third.log)
        third = stack.enter_context(launcher.restarted(third, is_awaited=False))
        write_until(connection, numbers, "copied", lambda: third.metric("entries") >= stored * (0.8 if is_evicting else 1)
                    and is_safe_to_stop(second))
        pages = third.metric("pull_pages_total") + third.metric("slot_handoff_pages_total")
        assert pages > stored / PAGE_RECORDS_MAX, f"the copy had only {pages} pages"

        if not is_evicting:
            second.process.send_signal(signal.SIGSTOP)
            write(connection, range(KEYS, KEYS + MISSED_KEYS))
            second.process.send_signal(signal.SIGCONT)
            write_until(connection, numbers, "repaired", lambda: second.metric("entries") == KEYS + MISSED_KEYS)
            repaired = second.metric("repair_records_total")
            print(f"        repair has copied {repaired:.0f} records", flush=True)
            assert repaired > 0, "hints have delivered all writes"
        growth = [peak_memory(node) - filled for node in (first, second, third)]
        assert max(growth) <= GROWTH_BYTES_MAX, f"resident memory has grown by {growth} bytes"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=pathlib.Path, default=servers.ROOT / "shard-cache", help="the shard-cache binary")
    parser.add_argument("--only", metavar="PATTERN", default="", help="run only the checks whose names match")
    arguments = parser.parse_args()
    servers.stop_on_signals()
    with_memory = functools.partial(functools.partial, check, arguments.binary.resolve())
    checks = [("with room", with_memory("512MiB", is_evicting=False)), ("full", with_memory("128MiB", is_evicting=True))]
    return run_checks(checks, arguments.only, lambda: None)


if __name__ == "__main__":
    sys.exit(main())
