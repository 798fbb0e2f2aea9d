#!/usr/bin/env python3
"""Collections keep their elements while three nodes with data directories are upgraded one by one, and one is downgraded.

    upgraded.py RELEASED_BINARY BINARY

The last line is "N passed, M failed".
"""

import argparse
import contextlib
import dataclasses
import pathlib
import sys
import tempfile
import time
from collections.abc import Callable

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import launcher  # noqa: E402
import servers  # noqa: E402
import wire  # noqa: E402
from durable_cluster import await_healthy  # noqa: E402
from tally import equal, run_checks  # noqa: E402

# For each key, the command that adds an element, given twice for hashes and sorted sets, and the command that lists it.
COMMANDS = {b"hash": (b"HSET", 2, b"HKEYS hash"), b"set": (b"SADD", 1, b"SMEMBERS set"),
            b"list": (b"RPUSH", 1, b"LRANGE list 0 -1"), b"zset": (b"ZADD", 2, b"ZRANGE zset 0 -1")}
LARGE = b"x" * (2 << 20)
PATIENCE = 300


def call(node: launcher.Node, *words: bytes) -> wire.Reply:
    with contextlib.closing(wire.Connection(node.client())) as connection:
        return connection.call(*words)


def until_accepted(attempt: Callable[[], wire.Reply]) -> wire.Reply:
    deadline = time.monotonic() + PATIENCE
    while (reply := attempt()).kind == b"-" and time.monotonic() < deadline:
        time.sleep(0.2)
    return reply


def add(node: launcher.Node, elements: list[bytes], count: int) -> None:
    new = [b"%d" % number for number in range(len(elements), len(elements) + count)]
    for key, (name, times, _) in COMMANDS.items():
        reply = call(node, name, key, *(it for it in new for _ in range(times)))
        assert reply.kind == b":", f"{name!r} at {node.log.name}: {reply.data!r}"
    elements += new


def change_and_compare(nodes: list[launcher.Node], elements: list[bytes]) -> None:
    for node in nodes:
        until_accepted(lambda: call(node, b"SET", b"probe", b"1", b"GET"))  # noqa: B023 (called at once)
        add(node, elements, 1)
    for node in nodes:
        for _, _, listing in COMMANDS.values():
            equal(sorted(it.data for it in call(node, *listing.split()).items), sorted(elements))


def upgrade(released: pathlib.Path, binary: pathlib.Path) -> None:
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        flags = ([f"--data-dir={folder}/{number}", *servers.PATIENT] for number in range(3))
        nodes, elements = stack.enter_context(launcher.nodes(released, *flags)), list[bytes]()

        def replace(index: int, by: pathlib.Path) -> None:
            nodes[index].process.kill()
            nodes[index].process.wait()
            other = f"--seed={nodes[index - 1].addresses['peer']}"
            command = [str(by.resolve()), *nodes[index].command[1:], other]
            nodes[index] = stack.enter_context(launcher.restarted(dataclasses.replace(nodes[index], command=command)))

        add(nodes[0], elements, 2000)
        for index in range(3):
            equal(call(nodes[0], b"SET", b"large", LARGE).kind, b"-")
            replace(index, binary)
            change_and_compare(nodes, elements)
        equal(until_accepted(lambda: call(nodes[0], b"SET", b"large", LARGE)).data, b"OK")
        equal(call(nodes[1], b"DEL", b"large").number, 1)
        change_and_compare(nodes, elements)
        replace(2, released)
        # The released node starts empty, so all slots move. It supports no receipts, so an update during the move can have
        # an unknown outcome.
        await_healthy(nodes)
        launcher.until("all slots are settled", lambda: not any(node.metric("slots_unsettled") for node in nodes))
        change_and_compare(nodes, elements)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("released", type=pathlib.Path)
    parser.add_argument("binary", type=pathlib.Path)
    given = parser.parse_args()
    servers.stop_on_signals()
    return run_checks([("collections in an upgrade", lambda: upgrade(given.released, given.binary))], "", lambda: None)


if __name__ == "__main__":
    sys.exit(main())
