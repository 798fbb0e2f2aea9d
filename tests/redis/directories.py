#!/usr/bin/env python3
"""Tests that data directories survive an upgrade from a released binary, and a rollback to it.

    directories.py [--only PATTERN] RELEASED_BINARY BINARY

Unless a check says "rolling", all nodes stop before the first one starts, so that no node can copy its data from a running
peer. The last line is "N passed, M failed".
"""

import argparse
import concurrent.futures
import contextlib
import functools
import os
import pathlib
import signal
import sys
from collections.abc import Callable, Iterator
from typing import NamedTuple

sys.dont_write_bytecode = True

import dataset  # noqa: E402
import servers  # noqa: E402
import wire  # noqa: E402
from durable_cluster import DurableCluster  # noqa: E402
from launcher import until  # noqa: E402
from tally import equal, run_checks  # noqa: E402

REPLICA_SETS = "--set=node.replica_set=ordinal"
REDIS_HASH = "--set=cluster.key_hash=redis"
# The clients of transactions. Each two share their keys and use different nodes, so that the sequencer takes part.
CLIENTS = 12
KEYS_PER_TRANSACTION = 4
WARM_UP_TRANSACTIONS = 20
LARGE_ELEMENT = b"x" * (9 << 20)


class Binaries(NamedTuple):
    released: pathlib.Path
    current: pathlib.Path


def write(cluster: DurableCluster, step: int) -> dataset.Contents:
    """Changes the dataset, and returns it."""
    address = cluster.nodes[step % len(cluster.nodes)].client()
    dataset.write(address, step)
    return dataset.read(address)


def compare(cluster: DurableCluster, expected: dataset.Contents) -> None:
    for node in cluster.nodes:
        dataset.compare(node.client(), expected)


def await_checkpoints(cluster: DurableCluster) -> None:
    """Overwrites a key until checkpoints have replaced all present segments."""
    present = cluster.segments()
    with contextlib.closing(wire.Connection(cluster.nodes[0].client())) as connection:
        def are_replaced() -> bool:
            # The log stores only the differences between similar values.
            equal(connection.call(b"SET", b"filler", os.urandom(1_000_000)).data, b"OK")
            return not any(path.exists() for path in present)

        until("checkpoints replace the segments", are_replaced)
        dataset.execute(connection, "DEL filler")


def reopen(stack: contextlib.ExitStack, writer: pathlib.Path, readers: list[pathlib.Path], how: signal.Signals,
           *settings: str) -> None:
    """Each reader opens the logs of its predecessor, which have checkpoints and later changes, and changes all values."""
    cluster = DurableCluster(stack, writer, *settings)
    write(cluster, 0)
    await_checkpoints(cluster)
    for step, reader in enumerate(readers, 1):
        expected = write(cluster, step)
        cluster.restart(how, reader, *settings)
        compare(cluster, expected)
    compare(cluster, write(cluster, len(readers) + 1))


def upgrade(stack: contextlib.ExitStack, binaries: Binaries, how: signal.Signals, *settings: str) -> None:
    reopen(stack, binaries.released, [binaries.current], how, *settings)


def rollback(stack: contextlib.ExitStack, binaries: Binaries, how: signal.Signals, *settings: str) -> None:
    reopen(stack, binaries.current, [binaries.released, binaries.current], how, *settings)


def rolling_rollback(stack: contextlib.ExitStack, binaries: Binaries, *settings: str, count: int = 3) -> None:
    cluster = DurableCluster(stack, binaries.current, *settings, count=count)
    for index in range(count):
        expected = write(cluster, index)
        cluster.replace(index, binaries.released)
        dataset.compare(cluster.nodes[index].client(), expected)
    compare(cluster, expected)


def keys_of(client: int) -> list[bytes]:
    return [b"counter:%d:%d" % (client // 2, number) for number in range(KEYS_PER_TRANSACTION)]


def increment(address: servers.Address, client: int, acknowledged: list[int]) -> None:
    """Increments the client's keys in transactions until its node is killed."""
    commands = [[b"MULTI"], *([b"INCR", key] for key in keys_of(client)), [b"EXEC"]]
    with contextlib.closing(wire.Connection(address)) as connection, contextlib.suppress(wire.ClosedError):
        while True:
            connection.send(b"".join(map(wire.command, commands)))
            *_, reply = [connection.reply() for _ in commands]
            assert len(reply.items) == KEYS_PER_TRANSACTION, f"EXEC has failed: {reply}"
            acknowledged[client] += 1


def freeze_in_transaction(cluster: DurableCluster) -> bool:
    """Pauses all nodes but the first. If that one has no unfinished transaction, continues them and returns False."""
    for node in cluster.nodes[1:]:
        node.process.send_signal(signal.SIGSTOP)
    if cluster.nodes[0].metric("intents") > 0:
        return True
    for node in cluster.nodes[1:]:
        node.process.send_signal(signal.SIGCONT)
    return False


def unfinished_transactions(stack: contextlib.ExitStack, writer: pathlib.Path, reader: pathlib.Path) -> None:
    cluster, acknowledged = DurableCluster(stack, writer), [0] * CLIENTS
    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
        clients = [pool.submit(increment, cluster.nodes[it % 3].client(), it, acknowledged) for it in range(CLIENTS)]
        try:
            until("each client commits or fails",
                  lambda: min(acknowledged) >= WARM_UP_TRANSACTIONS or any(it.done() for it in clients))
            until("a transaction is unfinished", lambda: freeze_in_transaction(cluster))
        finally:
            cluster.stop(signal.SIGKILL)
    for client in clients:
        client.result()
    cluster.restart(signal.SIGKILL, reader)
    for first in range(0, CLIENTS, 2):
        values = set[bytes]()
        for node in cluster.nodes:
            with contextlib.closing(wire.Connection(node.client())) as connection:
                values |= {connection.call(b"GET", key).data for key in keys_of(first)}
        # Each of the two clients had one transaction in flight.
        least = sum(acknowledged[first:first + 2])
        assert values in [{b"%d" % (least + more)} for more in range(3)], f"{values} after {least} transactions"
    until("all intents are resolved", lambda: not any(node.metric("intents") for node in cluster.nodes))
    equal(sum(node.metric("transaction_outcomes_lost_total") for node in cluster.nodes), 0)


def large_element(stack: contextlib.ExitStack, binaries: Binaries) -> None:
    cluster = DurableCluster(stack, binaries.current)
    with contextlib.closing(wire.Connection(cluster.nodes[0].client())) as connection:
        equal(connection.call(b"HSET", b"element", b"field", LARGE_ELEMENT).number, 1)
    expected = write(cluster, 0)
    for binary in (binaries.released, binaries.current):
        cluster.restart(signal.SIGTERM, binary)
        compare(cluster, expected)


def in_stack(check: Callable[..., None], *arguments: object, **options: object) -> None:
    with contextlib.ExitStack() as stack:
        check(stack, *arguments, **options)


def checks(binaries: Binaries) -> Iterator[tuple[str, Callable[[], object]]]:
    check = functools.partial(functools.partial, in_stack)
    for how in (signal.SIGTERM, signal.SIGKILL):
        yield f"upgrade after {how.name}", check(upgrade, binaries, how)
    yield "upgrade with unfinished transactions", check(unfinished_transactions, binaries.released, binaries.current)
    for how in (signal.SIGTERM, signal.SIGKILL):
        yield f"rollback after {how.name}", check(rollback, binaries, how)
    yield "rolling rollback", check(rolling_rollback, binaries)
    yield "rollback with unfinished transactions", check(unfinished_transactions, binaries.current, binaries.released)
    yield "rollback with an element above 8 MiB", check(large_element, binaries)
    yield "rolling rollback with replica sets", check(rolling_rollback, binaries, REPLICA_SETS, count=6)
    yield "upgrade with Redis hash slots", check(upgrade, binaries, signal.SIGKILL, REDIS_HASH)
    yield "rollback with Redis hash slots", check(rollback, binaries, signal.SIGKILL, REDIS_HASH)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("released", type=pathlib.Path)
    parser.add_argument("binary", type=pathlib.Path)
    parser.add_argument("--only", metavar="PATTERN", default="", help="run only the checks whose names match")
    given = parser.parse_args()
    servers.stop_on_signals()
    binaries = Binaries(given.released.resolve(), given.binary.resolve())
    return run_checks(checks(binaries), given.only, lambda: None)


if __name__ == "__main__":
    sys.exit(main())
