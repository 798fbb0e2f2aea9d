#!/usr/bin/env python3
"""Takes backups while clients write, loads each one into Redis, and checks that it shows one moment.

    moments.py [--binary PATH] [--only PATTERN] [--keys N] [--rate N] [--jobs N]

Clients move amounts between random ones of N keys, in --rate transactions per second. Others move --jobs jobs between
two lists, and raise two counters in order. Each check prints the duration, the slowest write, and the memory. It needs an
optimised binary. Exits with code 77 if Redis is not available. The last line is "N passed, M failed".
"""

import argparse
import contextlib
import functools
import itertools
import pathlib
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import launcher  # noqa: E402
import servers  # noqa: E402
import wire  # noqa: E402
from launcher import memory_bytes, until  # noqa: E402
from moving import Checks, call, connect, parser_for  # noqa: E402
from sources import meanwhile, populate  # noqa: E402
from tally import equal, run_checks  # noqa: E402

CLIENTS = 24
PIPELINED_MAX = 64
COMMAND_BYTES_MAX = 200 << 20
SUM = "local sum = 0 for i = 0, ARGV[1] - 1 do sum = sum + redis.call('GET', 'key:' .. i) - i end return sum"
# Something that happens to the backup and the nodes while the backup runs.
Event = Callable[["subprocess.Popen[bytes]", list[launcher.Node]], object]


class Load:
    """The clients. They use all nodes but the first, unless it is the only one."""

    def __init__(self, stack: contextlib.ExitStack, nodes: list[launcher.Node], options: argparse.Namespace) -> None:
        self.options, self.began, self.counts, self.slowest = options, time.monotonic(), [0] * CLIENTS, 0.0
        self.counter = 0
        addresses = itertools.cycle(it.client() for it in nodes[1:] or nodes)
        steps = [functools.partial(self.transfer, it, random.Random(it)) for it in range(CLIENTS)]
        for step in steps:
            stack.enter_context(meanwhile(functools.partial(step, stack.enter_context(connect(next(addresses)))), 0.01))
        pair = [stack.enter_context(connect(next(addresses))) for _ in range(2)]
        stack.enter_context(meanwhile(lambda: self.count(*pair), 0.002))

    def transfer(self, client: int, choices: random.Random, connection: wire.Connection) -> None:
        due = int((time.monotonic() - self.began) * self.options.rate / CLIENTS) - self.counts[client]
        count, key = min(due, PIPELINED_MAX), functools.partial(choices.randrange, self.options.keys)
        connection.send(b"".join(b"MULTI\r\nDECR key:%d\r\nINCR key:%d\r\nEXEC\r\n" % (key(), key()) for _ in range(count))
                        + b"PING\r\n")
        while connection.line() != b"+PONG":
            pass
        self.counts[client] += count

    def count(self, one: wire.Connection, other: wire.Connection) -> None:
        self.counter += 1
        for connection, key in ((one, "first"), (other, "second")):
            began = time.monotonic()
            call(connection, "SET", key, self.counter)
            self.slowest = max(self.slowest, time.monotonic() - began)
        one.call(b"LMOVE", *((b"waiting", b"active") if self.counter % 3 else (b"active", b"waiting")), b"LEFT", b"RIGHT")


def check_file(server: servers.Redis, folder: str, options: argparse.Namespace, counter_min: int) -> None:
    with server.running("--dir", folder) as loaded, connect(loaded) as connection:
        equal(call(connection, "EVAL", SUM, 0, options.keys).number, 0)
        equal(sum(call(connection, "LLEN", it).number or 0 for it in ("waiting", "active")), options.jobs)
        first, second = (int(call(connection, "GET", it).data) for it in ("first", "second"))
        assert counter_min <= second <= first <= second + 1, (counter_min, first, second)


def back_up(server: servers.Redis, options: argparse.Namespace, count: int, key_hash: str,
            event: Event | None = None) -> None:
    flags = [f"--min-members={count}", f"--set=cluster.key_hash={key_hash}", "--set=server.limits.cpu_threshold=1",
             "--set=server.limits.request_timeout=10s", "--set=server.cache.max_memory=1GiB"]
    with launcher.nodes(options.binary, *[flags] * count) as nodes, tempfile.TemporaryDirectory() as folder:
        endpoint = f"--endpoint={nodes[0].addresses['grpc']}"
        subprocess.run([options.binary, "cluster", "health", "--wait=60s", endpoint], check=False, capture_output=True)
        with server.running() as source, connect(source) as connection:
            populate(source, options.keys)
            for first in range(0, options.jobs, 1000):
                call(connection, "RPUSH", "waiting", *(b"%0100d" % it for it in range(first, first + 1000)))
            subprocess.run([options.binary, "import", "redis://{}:{}".format(*source), endpoint], check=True,
                           capture_output=True)
        with contextlib.ExitStack() as stack:
            load = Load(stack, nodes, options)
            until("the load", lambda: load.counter > 10 and sum(load.counts) > options.rate)
            before, peaks, peak = [memory_bytes(it.process.pid) for it in nodes], [0] * count, 0
            began, transactions, counter_min, load.slowest = time.monotonic(), sum(load.counts), load.counter - 1, 0
            command = [options.binary, "backup", f"{folder}/dump.rdb", endpoint]
            with subprocess.Popen(command, stdout=subprocess.DEVNULL) as backup:
                if event:
                    until("the scan", lambda: any(it.stat().st_size for it in pathlib.Path(folder).iterdir()), pause=0.001)
                    event(backup, nodes)
                while backup.poll() is None:
                    with contextlib.suppress(Exception):
                        peak = memory_bytes(backup.pid, "VmHWM")
                        peaks = [max(old, memory_bytes(it.process.pid)) for old, it in zip(peaks, nodes, strict=True)]
                    time.sleep(0.05)
            seconds, counter = time.monotonic() - began, load.counter
            rate, growth = (sum(load.counts) - transactions) / seconds, max(0, *map(int.__sub__, peaks, before))
            print(f"        {options.keys} keys under {rate:.0f} transactions/s: {seconds:.1f} s, "
                  f"slowest SET {load.slowest * 1000:.0f} ms, command {peak >> 20} MiB, growth of a node {growth >> 20} MiB")
            until("further writes", lambda: load.counter > counter + 10)
        if event is not kill_backup:
            equal(backup.returncode, 0)
            assert peak < COMMAND_BYTES_MAX
            check_file(server, folder, options, counter_min)


def kill_node(_backup: "subprocess.Popen[bytes]", nodes: list[launcher.Node]) -> None:
    nodes[0].process.kill()


def kill_backup(backup: "subprocess.Popen[bytes]", _nodes: list[launcher.Node]) -> None:
    backup.send_signal(signal.SIGKILL)


def checks(server: servers.Redis, options: argparse.Namespace) -> Checks:
    check = functools.partial(functools.partial, back_up, server, options)
    for count, key_hash in ((1, "xxh3"), (3, "xxh3"), (3, "redis"), (6, "xxh3"), (6, "redis")):
        yield f"{count} nodes, key hash {key_hash}", check(count, key_hash)
    yield "the node of the backup fails", check(3, "redis", kill_node)
    yield "the backup is killed", check(3, "xxh3", kill_backup)


def main() -> int:
    parser = parser_for(__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000, help="number of keys")
    parser.add_argument("--rate", type=int, default=5000, help="transactions per second")
    parser.add_argument("--jobs", type=int, default=100_000, help="number of jobs of 100 bytes, a multiple of 1000")
    options = parser.parse_args()
    options.binary = options.binary.resolve()
    servers.stop_on_signals()
    try:
        server = servers.Redis()
    except servers.AbsentError as error:
        print(f"skipped: {error}", file=sys.stderr)
        return servers.SKIPPED
    return run_checks(checks(server, options), options.only, lambda: None)


if __name__ == "__main__":
    sys.exit(main())
