#!/usr/bin/env python3
"""Moves keys between real servers and three nodes, with `import`, `backup` and MIGRATE, and compares them.

    moving.py [--binary PATH] [--only PATTERN] [--keys N] [--untimed]

The last check imports a snapshot of N strings, and may take twice as long as `redis-cli --pipe`. It needs an optimised
binary and an idle machine. Exits with code 77 if a server is not available. The last line is "N passed, M failed".
"""

import argparse
import contextlib
import dataclasses
import functools
import math
import pathlib
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import servers  # noqa: E402
import wire  # noqa: E402
from launcher import until  # noqa: E402
from tally import equal, run_checks  # noqa: E402

DATABASES = (0, 3)
SKIPPED_KEYS = 9
TIME_RATIO_MAX = 2
# An absolute expiry in the year 2100, in milliseconds.
EXPIRY = 4_102_444_800_000
# The commands that read each type. % stands for the key.
READS = {b"string": [b"GET %"], b"list": [b"LRANGE % 0 -1"], b"set": [b"SMEMBERS %"], b"zset": [b"ZRANGE % 0 -1 WITHSCORES"],
         b"hash": [b"HGETALL %", b"HEXPIRETIME % FIELDS 2 f0 f1"],
         b"stream": [b"XRANGE % - +", b"XPENDING % workers", b"XINFO GROUPS %"]}
Word = bytes | str | int | float
Contents = dict[tuple[int, bytes], list[object]]
Checks = Iterator[tuple[str, Callable[[], object]]]


def call(connection: wire.Connection, *words: Word) -> wire.Reply:
    reply = connection.call(*(it if isinstance(it, bytes) else str(it).encode() for it in words))
    assert reply.kind != b"-", f"{words[0]!r}: {reply}"
    return reply


def connect(address: servers.Address) -> contextlib.closing[wire.Connection]:
    return contextlib.closing(wire.Connection(address))


def fill(address: servers.Address, databases: Iterable[int] = DATABASES, sizes: Iterable[int] = (3, 2000)) -> None:
    """Creates each type in its compact and its large encodings."""
    with connect(address) as connection:
        send = functools.partial(call, connection)
        for database in databases:
            send("SELECT", database)
            send("SET", b"\xff\x00", b"\x80\r\n", "PXAT", EXPIRY + 400)
            send("SET", "number", -70000)
            for size in sizes:
                numbers = range(size)
                send("SET", f"text:{size}", "compressible " * size)
                send("RPUSH", f"list:{size}", *(it * 1000 if it % 2 else f"e{it}" for it in numbers))
                send("SADD", f"integers:{size}", *numbers)
                send("SADD", f"set:{size}", *(f"m{it}" for it in numbers))
                send("ZADD", f"scores:{size}", *(word for it in numbers for word in (it / 4, f"m{it}")))
                send("PFADD", f"visitors:{size}", *numbers)
                for key in (f"hash:{size}", f"fields:{size}"):
                    send("HSET", key, *(word for it in numbers for word in (f"f{it}", it)))
                send("HPEXPIREAT", f"fields:{size}", EXPIRY, "FIELDS", 1, "f1")
                for number in numbers[:300]:
                    send("XADD", f"stream:{size}", f"{number + 1}-1", f"f{number % 3}", number)
                send("XGROUP", "CREATE", f"stream:{size}", "workers", 0)
                send("XREADGROUP", "GROUP", "workers", "first", "COUNT", 2, "STREAMS", f"stream:{size}", ">")


def add_boundaries(address: servers.Address) -> None:
    """Adds stream entries with the sizes that servers encode differently."""
    with connect(address) as connection:
        for number, size in enumerate((16_378, 2_097_146), 1):
            call(connection, "XADD", "stream:3", f"{1000 * number}-1", "body", b"x" * size, "next", 1)


def contents(address: servers.Address) -> Contents:
    found: Contents = {}
    with connect(address) as connection:
        for database in DATABASES:
            call(connection, "SELECT", database)
            for key in (it.data for it in call(connection, "KEYS", "*").items):
                kind = call(connection, "TYPE", key).data
                first, *others = (call(connection, *(it.replace(b"%", key) for it in read.split())) for read in READS[kind])
                elements = [it.data for it in first.items]
                unordered = {b"set": set(elements), b"hash": dict(zip(elements[::2], elements[1::2], strict=False))}
                value = unordered.get(kind, first)
                found[database, key] = [kind, value, others, (call(connection, "PEXPIRETIME", key).number or 0) // 1000]
    return found


def compare(found: Contents, expected: Contents) -> None:
    assert expected, "the source has no keys"
    differing = [key for key in found | expected if found.get(key) != expected.get(key)]
    assert not differing, f"these keys differ: {differing}"


def save(address: servers.Address) -> pathlib.Path:
    with connect(address) as connection:
        call(connection, "SAVE")
        return pathlib.Path(call(connection, "CONFIG", "GET", "dir").items[1].data.decode()) / "dump.rdb"


def url(address: servers.Address) -> str:
    return f"redis://{address[0]}:{address[1]}"


@dataclasses.dataclass(frozen=True)
class Target:
    """The cluster under test."""

    binary: pathlib.Path
    nodes: list[servers.Address]
    folder: pathlib.Path

    def command(self, *words: str | pathlib.Path) -> list[str | pathlib.Path]:
        return [self.binary, *words, "--endpoint", "{}:{}".format(*self.nodes[0])]

    def run(self, *words: str | pathlib.Path, code: int = 0, stdin: bytes = b"") -> str:
        done = subprocess.run(self.command(*words), check=False, capture_output=True, input=stdin,
                              timeout=servers.COMMAND_SECONDS)
        output = (done.stdout + done.stderr).decode()
        assert done.returncode == code, f"exit code {done.returncode}: {output}"
        return output

    def flush(self) -> None:
        with connect(self.nodes[0]) as connection:
            call(connection, "FLUSHALL")

    def has(self, expected: Contents) -> None:
        compare(contents(self.nodes[1]), expected)
        self.flush()


def from_server(target: Target, server: servers.Redis) -> None:
    with server.running() as source:
        fill(source)
        add_boundaries(source)
        expected = contents(source)
        for _ in range(2):
            target.run("import", url(source))
        target.has(expected)
        target.run("import", save(source))
        target.has(expected)
        with connect(source) as connection:
            for database in DATABASES:
                call(connection, "SELECT", database)
                keys = [key for number, key in expected if number == database]
                call(connection, "MIGRATE", *target.nodes[0], "", database, 60_000, "KEYS", *keys)
        target.has(expected)


def to_server(target: Target, server: servers.Redis, *flags: str, has_boundary: bool = False) -> None:
    fill(target.nodes[0])
    if has_boundary:
        add_boundaries(target.nodes[0])
    target.run("backup", target.folder / "dump.rdb", *flags)
    with server.running("--dir", str(target.folder)) as loaded:
        compare(contents(loaded), contents(target.nodes[1]))


def to_older_server(target: Target, server: servers.Redis) -> None:
    fill(target.nodes[0], databases=[0], sizes=[3])
    assert "only Redis 7.4 and later" in target.run("backup", target.folder / "dump.rdb")
    for flag in ("redis-6", "redis-7.0"):
        assert "fields:3" in target.run("backup", target.folder / "dump.rdb", "--for", flag, code=SKIPPED_KEYS)
        expected = contents(target.nodes[1])
        with server.running("--dir", str(target.folder)) as loaded:
            found = contents(loaded)
        equal(found.pop((0, b"fields:3"))[1], expected.pop((0, b"fields:3"))[1])
        # The format of Redis 6 has no count of the entries that a group has read.
        compare(*({key: it[:2] if flag == "redis-6" else it for key, it in keys.items()} for keys in (found, expected)))


def interrupted_large_value(target: Target, server: servers.Redis) -> None:
    noise = random.Random(2).randbytes
    with server.running() as source, connect(source) as connection, connect(target.nodes[1]) as cache:
        for _ in range(100):
            call(connection, "RPUSH", "list", *(noise(1000) for _ in range(1000)))
        call(cache, "RPUSH", "list", "old")
        with subprocess.Popen(target.command("import", url(source))) as importing:
            until("the first part", lambda: call(cache, "KEYS", "shard-cache:import:*").items)
            importing.kill()
        equal(call(cache, "LLEN", "list").number, 1)
        target.run("import", url(source))
        target.has(contents(source))


def large_values(target: Target, server: servers.Redis) -> None:
    """Values above 16 MiB, which the import sends in parts."""
    noise = random.Random(1).randbytes
    with server.running() as source, connect(source) as connection:
        call(connection, "SET", "string", noise(20 << 20), "PXAT", EXPIRY)
        for number in range(20):
            call(connection, "RPUSH", "list", *(noise(1000) for _ in range(1000)))
            call(connection, "HSET", "hash", *(word for it in range(1000) for word in (f"f{number}-{it}", noise(1000))))
        expected = contents(source)
        target.run("import", url(source))
    target.run("backup", target.folder / "large.rdb")
    target.has(expected)
    target.run("import", target.folder / "large.rdb")
    target.has(expected)


def skipped_keys(target: Target, server: servers.Redis) -> None:
    with server.running("--databases", "20") as source, connect(source) as connection:
        fill(source, sizes=[3])
        expected = contents(source)
        call(connection, "ARSET", "an-array", 0, "element")
        call(connection, "SELECT", 17)
        call(connection, "SET", "far-away", 1)
        for origin in (url(source), save(source)):
            output = target.run("import", origin, code=SKIPPED_KEYS)
            assert "an-array" in output and "far-away" in output, output
            target.has(expected)


def speed(target: Target, server: servers.Redis, keys: int, ratio_max: float) -> None:
    commands = b"".join(wire.command([b"SET", b"key:%d" % it, b"%0100d" % it]) for it in range(keys))

    def pipe(address: servers.Address) -> None:
        subprocess.run([server.programs["redis-cli"], "-h", address[0], "-p", str(address[1]), "--pipe"], input=commands,
                       check=True, capture_output=True)

    def seconds(action: Callable[[], object]) -> float:
        began = time.monotonic()
        action()
        passed = time.monotonic() - began
        sample = [f"key:{it}" for it in range(0, keys, 1000)]
        with connect(target.nodes[1]) as connection:
            equal(call(connection, "EXISTS", *sample).number, len(sample))
        target.flush()
        return passed

    with server.running() as source:
        pipe(source)
        origins = {"a snapshot": str(save(source)), "a server": url(source)}
        baseline = seconds(lambda: pipe(target.nodes[0]))
        ratios = {name: seconds(functools.partial(target.run, "import", it)) / baseline for name, it in origins.items()}
    print("        time / that of redis-cli --pipe:", ", ".join(f"{it:.2f} from {name}" for name, it in ratios.items()))
    assert max(ratios.values()) <= ratio_max, f"the limit is {ratio_max}"


def checks(target: Target, peers: dict[str, servers.Redis], keys: int, ratio_max: float) -> Checks:
    for name, server in peers.items():
        yield f"import and MIGRATE from {name}", functools.partial(from_server, target, server)
    for name in ("redis", "redis-8"):
        yield f"{name} loads a backup", functools.partial(to_server, target, peers[name])
    for name, flag in (("redis", "redis-7.4"), ("redis-8", "redis-8.8"), ("valkey", "valkey-9.1")):
        yield f"a backup for {flag}", functools.partial(to_server, target, peers[name], "--for", flag, has_boundary=True)
    yield "valkey loads a backup without expiries of fields", functools.partial(to_older_server, target, peers["valkey"])
    for check in (large_values, interrupted_large_value, skipped_keys):
        yield check.__name__.replace("_", " "), functools.partial(check, target, peers["redis-8"])
    yield "speed", functools.partial(speed, target, peers["redis"], keys, ratio_max)


def parser_for(description: str) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=pathlib.Path, default=servers.ROOT / "shard-cache", help="the shard-cache binary")
    parser.add_argument("--only", metavar="PATTERN", default="", help="run only the checks whose names match")
    return parser


def run_all(arguments: argparse.Namespace, checks_of: Callable[[Target, dict[str, servers.Redis]], Checks]) -> int:
    servers.stop_on_signals()
    try:
        peers = {name: servers.Redis(name) for name in servers.PEERS}
    except servers.AbsentError as error:
        print(f"skipped: {error}", file=sys.stderr)
        return servers.SKIPPED
    binary = arguments.binary.resolve()
    with servers.cluster(binary, 3) as nodes, tempfile.TemporaryDirectory(prefix="shard-cache-moving-") as folder:
        target = Target(binary, nodes, pathlib.Path(folder))
        return run_checks(checks_of(target, peers), arguments.only, target.flush)


def main() -> int:
    parser = parser_for(__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000, help="number of keys of the timed import")
    parser.add_argument("--untimed", action="store_true", help="print durations, but do not judge them")
    arguments = parser.parse_args()
    ratio_max = math.inf if arguments.untimed else TIME_RATIO_MAX
    return run_all(arguments, functools.partial(checks, keys=arguments.keys, ratio_max=ratio_max))


if __name__ == "__main__":
    sys.exit(main())
