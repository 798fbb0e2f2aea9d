#!/usr/bin/env python3
"""Tests which data directories survive an upgrade from a released binary, and a rollback to it.

    directories.py [--only PATTERN] --log-format N RELEASED_BINARY BINARY

N is the newest log format of the released binary. Rollbacks are tested from format 4 on. Unless a check says
"rolling", all nodes stop before the first one starts, so that no node can copy its data from a running peer. The last line
is "N passed, M failed".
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
from durable_cluster import DurableCluster, run  # noqa: E402
from launcher import until  # noqa: E402
from tally import equal, run_checks  # noqa: E402

# The log format that the current binary writes with default settings. It is the first with streams.
DEFAULT_FORMAT = 4
# The log format of clusters with REDIS_HASH. Releases that read it also know REPLICA_SETS.
REDIS_HASH_FORMAT = 5
REPLICA_SETS = "--set=node.replica_set=ordinal"
REDIS_HASH = "--set=cluster.key_hash=redis"
INVALID_CONFIGURATION = 7
# The clients of transactions. Each two share their keys and use different nodes, so that the sequencer takes part.
CLIENTS = 12
KEYS_PER_TRANSACTION = 4
WARM_UP_TRANSACTIONS = 20
LARGE_ELEMENT = b"x" * (9 << 20)


class Binaries(NamedTuple):
    released: pathlib.Path
    current: pathlib.Path
    # The newest log format of the released binary.
    log_format: int

    @property
    def has_streams(self) -> bool:
        return self.log_format >= DEFAULT_FORMAT


def write(cluster: DurableCluster, step: int, *, has_streams: bool = True) -> dataset.Contents:
    """Changes the dataset, and returns it."""
    address = cluster.nodes[step % len(cluster.nodes)].client()
    dataset.write(address, step, has_streams=has_streams)
    return dataset.read(address)


def compare(cluster: DurableCluster, expected: dataset.Contents) -> None:
    for node in cluster.nodes:
        dataset.compare(node.client(), expected)


def await_checkpoints(cluster: DurableCluster) -> None:
    """Overwrites a key until checkpoints have replaced all present segments."""
    present = list(cluster.segments())
    with contextlib.closing(wire.Connection(cluster.nodes[0].client())) as connection:
        def are_replaced() -> bool:
            # The log stores only the differences between similar values.
            equal(connection.call(b"SET", b"filler", os.urandom(1_000_000)).data, b"OK")
            return not any(path.exists() for path in present)

        until("checkpoints replace the segments", are_replaced)
        dataset.execute(connection, "DEL filler")


def reopen(stack: contextlib.ExitStack, writer: pathlib.Path, readers: list[pathlib.Path], how: signal.Signals,
           *settings: str, has_streams: bool) -> None:
    """Each reader opens the logs of its predecessor, which have checkpoints and later changes, and changes all values."""
    cluster = DurableCluster(stack, writer, *settings)
    write(cluster, 0, has_streams=has_streams)
    await_checkpoints(cluster)
    for step, reader in enumerate(readers, 1):
        expected = write(cluster, step, has_streams=has_streams)
        cluster.restart(how, reader, *settings)
        compare(cluster, expected)
    compare(cluster, write(cluster, len(readers) + 1, has_streams=has_streams))


def upgrade(stack: contextlib.ExitStack, binaries: Binaries, how: signal.Signals, *settings: str) -> None:
    reopen(stack, binaries.released, [binaries.current], how, *settings, has_streams=binaries.has_streams)


def rollback(stack: contextlib.ExitStack, binaries: Binaries, how: signal.Signals, *settings: str) -> None:
    reopen(stack, binaries.current, [binaries.released, binaries.current], how, *settings, has_streams=True)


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


def assert_refuses(cluster: DurableCluster, binary: pathlib.Path, setting: str) -> None:
    """Checks that a node exits because of an unknown setting, and leaves its log unchanged."""
    before = cluster.segments()
    done = run(*cluster.command(0, binary, [setting]), "--grpc-port=0", "--http-port=0", "--gossip-port=0")
    equal(done.returncode, INVALID_CONFIGURATION)
    assert setting.split("=")[1].split(".")[1] in done.stderr, done.stderr
    assert cluster.segments() == before, "the log has changed"


def replica_sets(stack: contextlib.ExitStack, binaries: Binaries) -> None:
    cluster = DurableCluster(stack, binaries.current, REPLICA_SETS, count=6)
    expected = write(cluster, 0)
    cluster.stop(signal.SIGTERM)
    assert_refuses(cluster, binaries.released, REPLICA_SETS)
    cluster.restart(signal.SIGTERM, binaries.released)
    compare(cluster, expected)


def newer_format(stack: contextlib.ExitStack, binaries: Binaries) -> None:
    """The released nodes set the logs aside and start empty. `data restore` brings all keys back."""
    cluster = DurableCluster(stack, binaries.current, REDIS_HASH)
    expected = write(cluster, 0)
    cluster.stop(signal.SIGTERM)
    assert_refuses(cluster, binaries.released, REDIS_HASH)
    before = cluster.segments()
    cluster.start(binaries.released)
    with contextlib.closing(wire.Connection(cluster.nodes[0].client())) as connection:
        equal(dataset.execute(connection, "KEYS *").items, ())
    cluster.stop(signal.SIGTERM)
    after = cluster.segments()
    for path, data in before.items():
        assert after.get(path.with_name(f"{path.name}.aside-1-newer_format")) == data, f"{path} is not set aside: {[*after]}"
    for directory in cluster.directories:
        done = run(binaries.current, "data", "restore", directory)
        assert done.returncode == 0, done.stderr
    cluster.restart(signal.SIGTERM, binaries.current, REDIS_HASH)
    compare(cluster, expected)


def in_stack(check: Callable[..., None], *arguments: object, **options: object) -> None:
    with contextlib.ExitStack() as stack:
        check(stack, *arguments, **options)


def checks(binaries: Binaries) -> Iterator[tuple[str, Callable[[], object]]]:
    check = functools.partial(functools.partial, in_stack)
    for how in (signal.SIGTERM, signal.SIGKILL):
        yield f"upgrade after {how.name}", check(upgrade, binaries, how)
    if not binaries.has_streams:
        return
    yield "upgrade with unfinished transactions", check(unfinished_transactions, binaries.released, binaries.current)
    for how in (signal.SIGTERM, signal.SIGKILL):
        yield f"rollback after {how.name}", check(rollback, binaries, how)
    yield "rolling rollback", check(rolling_rollback, binaries)
    yield "rollback with unfinished transactions", check(unfinished_transactions, binaries.current, binaries.released)
    yield "rollback with an element above 8 MiB", check(large_element, binaries)
    yield "rolling rollback with replica sets", check(rolling_rollback, binaries, REPLICA_SETS, count=6)
    if binaries.log_format >= REDIS_HASH_FORMAT:
        yield "upgrade with Redis hash slots", check(upgrade, binaries, signal.SIGKILL, REDIS_HASH)
        yield "rollback with Redis hash slots", check(rollback, binaries, signal.SIGKILL, REDIS_HASH)
    else:
        yield "rollback with replica sets", check(replica_sets, binaries)
        yield "rollback with Redis hash slots sets the logs aside", check(newer_format, binaries)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("released", type=pathlib.Path)
    parser.add_argument("binary", type=pathlib.Path)
    parser.add_argument("--log-format", type=int, required=True, metavar="N")
    parser.add_argument("--only", metavar="PATTERN", default="", help="run only the checks whose names match")
    given = parser.parse_args()
    servers.stop_on_signals()
    binaries = Binaries(given.released.resolve(), given.binary.resolve(), given.log_format)
    return run_checks(checks(binaries), given.only, lambda: None)


if __name__ == "__main__":
    sys.exit(main())
