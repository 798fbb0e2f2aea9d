#!/usr/bin/env python3
"""Imports from files and servers as teams have them: with users, TLS, Sentinels, moving slots and broken connections.

    sources.py [--binary PATH] [--only PATTERN]

Exits with code 77 if a server is not available. The last line is "N passed, M failed".
"""

import contextlib
import functools
import gzip
import pathlib
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Sequence

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import servers  # noqa: E402
import wire  # noqa: E402
from launcher import until  # noqa: E402
from moving import Checks, Target, call, connect, contents, fill, parser_for, run_all, save, url  # noqa: E402
from tally import equal  # noqa: E402

HASH_SLOTS = 16_384


def populate(address: servers.Address, keys: int) -> None:
    """Sets `key:N` to N. A node of a cluster rejects the keys of the other nodes."""
    with connect(address) as connection:
        for first in range(0, keys, 10_000):
            numbers = range(first, min(keys, first + 10_000))
            connection.send(b"".join(wire.command([b"SET", b"key:%d" % it, b"%d" % it]) for it in numbers))
            for _ in numbers:
                connection.reply()


def check_populated(target: Target, keys: int) -> None:
    with connect(target.nodes[1]) as connection:
        for first in range(0, keys, 1000):
            numbers = range(first, min(keys, first + 1000))
            values = call(connection, "MGET", *(f"key:{it}" for it in numbers))
            equal([it.data for it in values.items], [b"%d" % it for it in numbers])
    target.flush()


@contextlib.contextmanager
def meanwhile(step: Callable[[], object], pause_seconds: float) -> Iterator[None]:
    """Repeats a step in a thread."""
    stop, errors = threading.Event(), []

    def repeat() -> None:
        try:
            while not stop.wait(pause_seconds):
                step()
        except Exception as error:
            errors.append(error)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    assert not errors, errors


@contextlib.contextmanager
def redis_cluster(server: servers.Redis, flags: Callable[[], Sequence[str]] = tuple) -> Iterator[list[servers.Address]]:
    """Three primaries with slots, and a fourth one without."""
    with contextlib.ExitStack() as stack:
        buses = [servers.free_port() for _ in range(4)]
        shards = [stack.enter_context(server.running("--cluster-enabled", "yes", "--cluster-port", str(bus), *flags()))
                  for bus in buses]
        connections = [stack.enter_context(connect(it)) for it in shards]
        for number, connection in enumerate(connections):
            call(connection, "CLUSTER", "SET-CONFIG-EPOCH", number + 1)
            if number < 3:
                call(connection, "CLUSTER", "ADDSLOTSRANGE", number * HASH_SLOTS // 3, (number + 1) * HASH_SLOTS // 3 - 1)
            call(connection, "CLUSTER", "MEET", *shards[0], buses[0])
        until("the Redis Cluster", lambda: all(b"cluster_state:ok" in call(it, "CLUSTER", "INFO").data
                                               and call(it, "CLUSTER", "NODES").data.count(b"master") == 4
                                              for it in connections))
        yield shards


def move_slot(shards: list[servers.Address], slot: int, source: int, destination: int, *, finishes: bool = True) -> None:
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(connect(it)) for it in shards]
        old, new = connections[source], connections[destination]
        old_id, new_id = (call(it, "CLUSTER", "MYID").data for it in (old, new))
        call(new, "CLUSTER", "SETSLOT", slot, "IMPORTING", old_id)
        call(old, "CLUSTER", "SETSLOT", slot, "MIGRATING", new_id)
        while keys := call(old, "CLUSTER", "GETKEYSINSLOT", slot, 1000).items:
            call(old, "MIGRATE", *shards[destination], "", 0, 60_000, "KEYS", *(it.data for it in keys))
        for connection in (new, *connections) if finishes else ():
            call(connection, "CLUSTER", "SETSLOT", slot, "NODE", new_id)


def self_signed(folder: pathlib.Path, name: str, *extensions: str) -> tuple[pathlib.Path, pathlib.Path]:
    certificate, key = folder / f"{name}.pem", folder / f"{name}.key"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}", "-days", "1",
                    *extensions, "-out", certificate, "-keyout", key], check=True, capture_output=True)
    return certificate, key


def tls_flags(port: int, certificate: pathlib.Path, key: pathlib.Path) -> list[str]:
    return ["--tls-port", str(port), "--tls-cert-file", str(certificate), "--tls-key-file", str(key),
            "--tls-auth-clients", "no"]


def files(target: Target, server: servers.Redis) -> None:
    with server.running("--repl-diskless-sync-delay", "0") as source, server.running() as shard:
        fill(source, databases=[0], sizes=[3])
        fill(shard, databases=[3], sizes=[3])
        piped = subprocess.run([server.programs["redis-cli"], "-p", str(source[1]), "--rdb", "-"],
                               check=True, capture_output=True)
        packed = target.folder / "shard.rdb.gz"
        packed.write_bytes(gzip.compress(save(shard).read_bytes() + bytes(512)) + bytes(512))
        target.run("import", "-", packed, stdin=piped.stdout)
        target.has(contents(source) | contents(shard))
        assert "nothing was imported" in target.run("import", packed, "-", stdin=gzip.compress(piped.stdout)[:-100], code=1)
        assert not contents(target.nodes[1])


def append_only_files(target: Target, server: servers.Redis) -> None:
    with server.running("--appendonly", "yes") as source:
        fill(source, sizes=[3])
        folder = save(source).parent / "appendonlydir"
        renamed = next(folder.glob("*.base.rdb")).read_bytes()
        for path in (*map(str, (folder, *folder.iterdir())), "-"):
            assert "--appendonly yes" in target.run("import", path, stdin=renamed, code=1), path


def users_and_sockets(target: Target, server: servers.Redis) -> None:
    socket = target.folder / "redis.sock"
    with server.running("--unixsocket", str(socket)) as source, connect(source) as connection:
        fill(source, sizes=[3])
        expected, (host, port) = contents(source), source
        call(connection, "ACL", "SETUSER", "mover", "on", ">p@ss/word", "~*", "+@read", "+@connection")
        call(connection, "CONFIG", "SET", "requirepass", "another", "maxmemory", 1)
        for address in (f"unix://mover:p%40ss%2Fword@{socket}", f"redis://mover:p@ss/word@{host}:{port}?socket_timeout=5",
                        f"{host}:{port},password=another,ssl=False,abortConnect=False"):
            target.run("import", address)
            target.has(expected)
        refused = target.run("import", f"{host}:{port},password=mistyped", code=1)
        assert "WRONGPASS" in refused and "mistyped" not in refused, refused


def self_signed_certificate(target: Target, server: servers.Redis) -> None:
    port, (certificate, key) = servers.free_port(), self_signed(target.folder, "server")
    with server.running(*tls_flags(port, certificate, key)) as source:
        fill(source, sizes=[3])
        address = f"rediss://127.0.0.1:{port}"
        other, _ = self_signed(target.folder, "other")
        assert "ssl_cert_reqs" in target.run("import", address, "--source-ca-file", other, code=4)
        for words in ([address, "--source-ca-file", str(certificate)], [f"{address}?ssl_cert_reqs=none"]):
            target.run("import", *words)
            target.has(contents(source))


def tls_cluster_that_announces_addresses(target: Target, server: servers.Redis) -> None:
    authority, authority_key = self_signed(target.folder, "authority")
    issued = self_signed(target.folder, "localhost", "-CA", str(authority), "-CAkey", str(authority_key),
                         "-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=CA:FALSE")
    ports: list[int] = []

    def flags() -> list[str]:
        ports.append(servers.free_port())
        return tls_flags(ports[-1], *issued)

    with redis_cluster(server, flags) as shards:
        for shard in shards:
            populate(shard, 300)
        address = f"rediss://127.0.0.1:{ports[1]}"
        assert "certificate" in target.run("import", address, "--source-ca-file", authority, code=4)
        for it in (f"rediss://localhost:{ports[1]}", f"{address}?ssl_check_hostname=false"):
            target.run("import", it, "--source-ca-file", authority)
            check_populated(target, 300)


@contextlib.contextmanager
def sentinel_for(server: servers.Redis, primary: servers.Address, folder: pathlib.Path) -> Iterator[servers.Address]:
    address, file = ("127.0.0.1", servers.free_port()), folder / "sentinel.conf"
    file.write_text(f"port {address[1]}\nbind {address[0]}\nsentinel monitor main {primary[0]} {primary[1]} 1\n"
                    "sentinel down-after-milliseconds main 2000\n")
    process = subprocess.Popen([server.programs["redis-server"], file, "--sentinel"], stdout=subprocess.DEVNULL)
    try:
        until("the Sentinel", lambda: "PONG" in server.output(server.programs["redis-cli"], "-p", str(address[1]), "ping"))
        yield address
    finally:
        servers.end(process)


def sentinel(target: Target, server: servers.Redis) -> None:
    with server.running() as source, sentinel_for(server, source, target.folder) as (host, port):
        fill(source, sizes=[3])
        for address in (f"redis+sentinel://{host}:{servers.free_port()},{host}:{port}/main", url((host, port))):
            target.run("import", address)
            target.has(contents(source))
        assert "masters: main" in target.run("import", f"redis+sentinel://{host}:{port}/other", code=1)


def a_warning_of_touches_behind_a_sentinel(target: Target, server: servers.Redis) -> None:
    with (server.running("--maxmemory-policy", "allkeys-lru") as source, connect(source) as connection,
          sentinel_for(server, source, target.folder) as (host, port)):
        assert "NO-TOUCH" not in target.run("import", url((host, port)))
        call(connection, "ACL", "SETUSER", "default", "-client|no-touch")
        assert "NO-TOUCH" in target.run("import", f"redis+sentinel://{host}:{port}/main")


def incomplete_sources(target: Target, server: servers.Redis) -> None:
    with server.running("--replicaof", "127.0.0.1", str(servers.free_port())) as replica:
        assert "link to the primary is down" in target.run("import", url(replica), code=1)
    with server.running() as source, connect(source) as connection:
        fill(source, sizes=[3])
        assert "refused database 99" in target.run("import", f"{url(source)}/99", code=1)
        call(connection, "ACL", "SETUSER", "default", "-select")
        assert "refused database" in target.run("import", url(source), code=1)


def moving_slots(target: Target, server: servers.Redis) -> None:
    with redis_cluster(server) as shards:
        for shard in shards:
            populate(shard, 100_000)
        move_slot(shards, 0, 0, 3, finishes=False)
        # The import reads the highest address first, so these keys go to a node that it has already read.
        last, _, first = sorted(range(3), key=lambda it: url(shards[it]))
        slots = iter(range(last * HASH_SLOTS // 3 + 1, (last + 1) * HASH_SLOTS // 3))
        with meanwhile(lambda: move_slot(shards, next(slots), last, first), 0.005):
            assert "read again" in target.run("import", url(shards[1]))
        equal(sum(int(server.output(server.programs["redis-cli"], "-p", str(it[1]), "dbsize")) for it in shards), 100_000)
    check_populated(target, 100_000)


def migrate_from_a_cluster(target: Target, server: servers.Redis) -> None:
    with redis_cluster(server) as shards:
        for shard in shards:
            populate(shard, 20)
            with connect(shard) as connection:
                for key in call(connection, "KEYS", "*").items:
                    call(connection, "MIGRATE", *target.nodes[0], key.data, 0, 60_000)
    check_populated(target, 20)


def broken_connections(target: Target, server: servers.Redis) -> None:
    with server.running() as source, connect(source) as connection:
        populate(source, 200_000)
        call(connection, "ACL", "SETUSER", "mover", "on", ">secret", "~*", "+@all", "-@dangerous")
        for credentials in ("", "mover:secret@"):
            call(connection, "CONFIG", "RESETSTAT")
            with subprocess.Popen(target.command("import", url(source).replace("//", f"//{credentials}"))) as importing:
                until("the copy", lambda: int(call(connection, "INFO").data.split(b"keyspace_hits:")[1].split()[0]) > 10_000)
                assert call(connection, "CLIENT", "KILL", "TYPE", "normal").number
            equal(importing.returncode, 0)
            check_populated(target, 200_000)


def checks(target: Target, peers: dict[str, servers.Redis]) -> Checks:
    for check in (files, append_only_files, users_and_sockets, self_signed_certificate, tls_cluster_that_announces_addresses,
                  sentinel, incomplete_sources, moving_slots, migrate_from_a_cluster, broken_connections,
                  a_warning_of_touches_behind_a_sentinel):
        yield check.__name__.replace("_", " "), functools.partial(check, target, peers["redis-8"])


if __name__ == "__main__":
    sys.exit(run_all(parser_for(__doc__).parse_args(), checks))
