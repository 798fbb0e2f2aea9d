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

    def run(self, *words: str | pathlib.Path, code: int = 0) -> str:
        command = [self.binary, *words, "--endpoint", "{}:{}".format(*self.nodes[0])]
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=servers.COMMAND_SECONDS)
        assert done.returncode == code, f"exit code {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def flush(self) -> None:
        with connect(self.nodes[0]) as connection:
            call(connection, "FLUSHALL")

    def has(self, expected: Contents) -> None:
        compare(contents(self.nodes[1]), expected)
        self.flush()


def from_server(target: Target, server: servers.Redis) -> None:
    with server.running() as source:
        fill(source)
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


def to_server(target: Target, server: servers.Redis) -> None:
    fill(target.nodes[0])
    target.run("backup", target.folder / "dump.rdb")
    with server.running("--dir", str(target.folder)) as loaded:
        compare(contents(loaded), contents(target.nodes[1]))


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


def from_cluster(target: Target, server: servers.Redis) -> None:
    with contextlib.ExitStack() as stack:
        shards = [stack.enter_context(server.running("--cluster-enabled", "yes", "--cluster-port", str(servers.free_port())))
                  for _ in range(3)]
        server.output(server.programs["redis-cli"], "--cluster", "create", *(f"{host}:{port}" for host, port in shards),
                      "--cluster-yes")
        connections = [stack.enter_context(connect(it)) for it in shards]
        deadline = time.monotonic() + servers.START_SECONDS
        while not all(b"cluster_state:ok" in call(it, "CLUSTER", "INFO").data for it in connections):
            assert time.monotonic() < deadline, "the Redis Cluster has not formed"
            time.sleep(0.1)
        # Only the owner of a key accepts it.
        for connection in connections:
            for number in range(300):
                connection.call(b"SET", b"key:%d" % number, b"%d" % number)
        target.run("import", url(shards[1]))
    with connect(target.nodes[1]) as connection:
        values = call(connection, "MGET", *(f"key:{it}" for it in range(300)))
    equal([it.data for it in values.items], [b"%d" % it for it in range(300)])


def with_tls_and_password(target: Target, server: servers.Redis) -> None:
    certificate, key, port = target.folder / "server.pem", target.folder / "server.key", servers.free_port()
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost", "-days", "1",
                    "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE",
                    "-out", certificate, "-keyout", key], check=True, capture_output=True)
    with server.running("--tls-port", str(port), "--tls-cert-file", str(certificate), "--tls-key-file", str(key),
                        "--tls-auth-clients", "no") as source, connect(source) as connection:
        fill(source, sizes=[3])
        expected = contents(source)
        call(connection, "ACL", "SETUSER", "mover", "on", ">p@ss", "~*", "+@read", "+@connection", "+@transaction", "+info",
             "+cluster")
        call(connection, "CONFIG", "SET", "requirepass", "another")
        refused = target.run("import", f"rediss://mover:no@127.0.0.1:{port}", "--source-ca-file", certificate, code=1)
        assert "WRONGPASS" in refused, refused
        target.run("import", f"rediss://mover:p%40ss@127.0.0.1:{port}", "--source-ca-file", certificate)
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


def checks(target: Target, peers: dict[str, servers.Redis], keys: int,
           ratio_max: float) -> Iterator[tuple[str, Callable[[], object]]]:
    for name, server in peers.items():
        yield f"import and MIGRATE from {name}", functools.partial(from_server, target, server)
    for name in ("redis", "redis-8"):
        yield f"{name} loads a backup", functools.partial(to_server, target, peers[name])
    for check in (large_values, from_cluster, with_tls_and_password, skipped_keys):
        yield check.__name__.replace("_", " "), functools.partial(check, target, peers["redis-8"])
    yield "speed", functools.partial(speed, target, peers["redis"], keys, ratio_max)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=pathlib.Path, default=servers.ROOT / "shard-cache", help="the shard-cache binary")
    parser.add_argument("--only", metavar="PATTERN", default="", help="run only the checks whose names match")
    parser.add_argument("--keys", type=int, default=1_000_000, help="number of keys of the timed import")
    parser.add_argument("--untimed", action="store_true", help="print durations, but do not judge them")
    arguments = parser.parse_args()
    ratio_max = math.inf if arguments.untimed else TIME_RATIO_MAX
    servers.stop_on_signals()
    try:
        peers = {name: servers.Redis(name) for name in servers.PEERS}
    except servers.AbsentError as error:
        print(f"skipped: {error}", file=sys.stderr)
        return servers.SKIPPED
    binary = arguments.binary.resolve()
    with servers.cluster(binary, 3) as nodes, tempfile.TemporaryDirectory(prefix="shard-cache-moving-") as folder:
        target = Target(binary, nodes, pathlib.Path(folder))
        return run_checks(checks(target, peers, arguments.keys, ratio_max), arguments.only, target.flush)


if __name__ == "__main__":
    sys.exit(main())
