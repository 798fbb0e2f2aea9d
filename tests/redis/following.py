#!/usr/bin/env python3
"""Runs `import --follow` against real servers that are being written, and compares the contents after it has stopped.

    following.py [--binary PATH] [--only PATTERN] [--keys N] [--rate N]

The last check follows N keys under --rate writes per second, and prints the lag. It needs an optimised binary. Exits with
code 77 if a server is not available. The last line is "N passed, M failed".
"""

import contextlib
import dataclasses
import functools
import pathlib
import random
import re
import signal
import socket
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Iterator

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import launcher  # noqa: E402
import servers  # noqa: E402
import wire  # noqa: E402
from launcher import memory_bytes, until  # noqa: E402
from moving import EXPIRY, Checks, Target, call, compare, connect, contents, fill, parser_for, run_all, url  # noqa: E402
from relay import relay  # noqa: E402
from sources import check_populated, meanwhile, move_slot, populate, redis_cluster, sentinel_for  # noqa: E402
from tally import equal  # noqa: E402

# What a managed Redis refuses.
MANAGED = [word for name in ("PSYNC", "SYNC", "CONFIG", "MONITOR") for word in ("--rename-command", name, "")]
IN_SYNC = "You can switch"
LOADED_SECONDS = 30


@dataclasses.dataclass
class Follower:
    process: "subprocess.Popen[bytes]"
    log: pathlib.Path
    # The length of the output that earlier calls of `expect` have passed.
    seen: int = 0

    def expect(self, text: str) -> None:
        until(text, lambda: text in self.log.read_text()[self.seen:] or self.process.poll() is not None)
        output = self.log.read_text()
        assert text in output[self.seen:], f"no `{text}`: {output}"
        self.seen = output.index(text, self.seen) + len(text)

    def ends(self, code: int) -> str:
        assert self.process.wait(servers.COMMAND_SECONDS) == code, self.log.read_text()
        return self.log.read_text()

    def stop(self) -> str:
        self.process.send_signal(signal.SIGINT)
        return self.ends(0)

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        self.process.send_signal(signal.SIGSTOP)
        yield
        self.process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def following(target: Target, address: str, *flags: str) -> Iterator[Follower]:
    log = target.folder / "follow.log"
    with log.open("wb") as output, subprocess.Popen(target.command("import", address, "--follow", *flags), stdout=output,
                                                    stderr=output) as process:
        try:
            yield Follower(process, log)
        finally:
            process.kill()


def send(address: servers.Address, *commands: str) -> None:
    with connect(address) as connection:
        for command in commands:
            call(connection, *command.split())


def change_everything(source: servers.Address) -> None:
    send(source, "DEL list:3", "RENAME set:3 renamed", "INCR number", f"PEXPIREAT hash:3 {EXPIRY + 400}", "PEXPIRE text:3 1",
         "HPERSIST fields:3 FIELDS 1 f1", "ZPOPMIN scores:3 3", "MOVE renamed 3", "SELECT 3", "LPOP list:3")
    # These cause no invalidation.
    send(source, "XREADGROUP GROUP workers second STREAMS stream:3 >", "XACK stream:3 workers 1-1",
         "XCLAIM stream:3 workers second 0 2-1")
    with connect(source) as connection:
        until("the expiry", lambda: not call(connection, "EXISTS", "text:3").number)


def has_caught_up(target: Target, source: servers.Address) -> bool:
    # `contents` fails if a key is deleted while it reads.
    with contextlib.suppress(KeyError):
        return contents(target.nodes[1]) == contents(source)
    return False


def all_kinds_of_changes(target: Target, server: servers.Redis) -> None:
    with server.running(*MANAGED) as source:
        fill(source, sizes=[3])
        with following(target, url(source)) as follower:
            follower.expect(IN_SYNC)
            change_everything(source)
            until("equal contents", lambda: has_caught_up(target, source))
            for commands in (["SWAPDB 0 3"], ["FLUSHDB", "SET after 1"]):
                # The copy must begin after the last command. A later change may arrive after "in sync", within the lag.
                with follower.paused():
                    send(source, *commands)
                follower.expect("not in sync")
                follower.expect(IN_SYNC)
                compare(contents(target.nodes[1]), contents(source))
            send(source, "SET last 1", "SELECT 3", "XCLAIM stream:3 workers first 0 2-1")
            follower.stop()
        target.has(contents(source))


def changes_during_a_broken_connection(target: Target, server: servers.Redis) -> None:
    with server.running() as source:
        fill(source, sizes=[3])
        send(source, "ACL SETUSER mover on >secret ~* +@read +@connection")
        with following(target, url(source).replace("//", "//mover:secret@")) as follower:
            follower.expect(IN_SYNC)
            send(target.nodes[0], "SET of-another-team 1")
            with follower.paused():
                send(source, "CLIENT KILL USER mover")
                change_everything(source)
            follower.stop()
        send(source, "SET of-another-team 1")
        target.has(contents(source))


def without_tracking(target: Target, server: servers.Redis) -> None:
    with server.running("--rename-command", "CLIENT", "") as source:
        fill(source, sizes=[3])
        with following(target, url(source)) as follower:
            follower.expect("refuses CLIENT TRACKING")
            follower.expect(IN_SYNC)
            change_everything(source)
            follower.stop()
        target.has(contents(source))


def keys_of_an_earlier_import(target: Target, server: servers.Redis) -> None:
    with server.running() as source:
        fill(source, sizes=[3])
        target.run("import", url(source))
        send(source, "DEL number")
        for flags, warning in (([], True), (["--delete-extra"], False)):
            with following(target, url(source), *flags) as follower:
                follower.expect(IN_SYNC)
                equal("has kept 1 keys" in follower.stop(), warning)
            equal((0, b"number") in contents(target.nodes[1]), warning)
        target.has(contents(source))


def a_source_that_restarts_empty(target: Target, server: servers.Redis) -> None:
    with contextlib.ExitStack() as stack:
        with server.running() as source:
            populate(source, 100)
            follower = stack.enter_context(following(target, url(source)))
            follower.expect(IN_SYNC)
        process = subprocess.Popen([server.programs["redis-server"], "--port", str(source[1]), "--bind", source[0],
                                    "--save", "", "--dbfilename", "none.rdb"], cwd=target.folder, stdout=subprocess.DEVNULL)
        stack.callback(servers.end, process)
        assert "without its keys" in follower.ends(1)
    check_populated(target, 100)


def a_source_that_restarts_with_some_keys(target: Target, server: servers.Redis) -> None:
    # The user `mover` may not run INFO.
    user = ["--user", "mover", "on", ">secret", "~*", "+@read", "+@connection"]
    for credentials, saved in (("", 99), ("mover:secret@", 10), ("mover:secret@", 99), ("", 100)):
        with contextlib.ExitStack() as stack:
            with server.running("--dir", str(target.folder), "--dbfilename", "some.rdb", *user) as source:
                send(source, "FLUSHALL")
                populate(source, saved)
                send(source, "SAVE")
                populate(source, 100)
                for _ in range(100):  # As in a server that has run for a while, the next connection gets a high id.
                    send(source, "PING")
                follower = stack.enter_context(following(target, url(source).replace("//", f"//{credentials}")))
                follower.expect(IN_SYNC)
            process = subprocess.Popen([server.programs["redis-server"], "--port", str(source[1]), "--bind", source[0],
                                        "--save", "", "--dbfilename", "some.rdb", *user],
                                       cwd=target.folder, stdout=subprocess.DEVNULL)
            stack.callback(servers.end, process)
            if saved < 100:
                assert f"it lacks {100 - saved}," in follower.ends(1)
            else:
                follower.expect("copied again")
                follower.stop()
        check_populated(target, 100)


def keys_of_another_team(target: Target, server: servers.Redis) -> None:
    with server.running() as source, connect(target.nodes[1]) as cache:
        send(source, "SELECT 3", "SET page 1", "SET reused 1")
        call(cache, "SELECT", 3)
        call(cache, "SET", "queue", "theirs")
        with following(target, url(source)) as follower:
            follower.expect(IN_SYNC)
            send(source, "SELECT 3", "DEL reused")
            until("the deletion", lambda: not call(cache, "EXISTS", "reused").number)
            call(cache, "SET", "reused", "theirs")
            send(source, "SET queue 1", "SET reused 1")
            follower.stop()
        equal([it.data for it in call(cache, "MGET", "queue", "reused").items], [b"theirs"] * 2)


def skipped_keys(target: Target, server: servers.Redis) -> None:
    with server.running() as source, following(target, url(source)) as follower:
        follower.expect(IN_SYNC)
        send(source, "ARSET an-array 0 element")
        follower.expect("incomplete: 1 skipped")
        send(source, "DEL an-array")
        follower.expect(IN_SYNC)
        follower.stop()


def a_new_database_above_15(target: Target, server: servers.Redis) -> None:
    with server.running("--databases", "32") as source, following(target, url(source)) as follower:
        follower.expect(IN_SYNC)
        send(source, "SELECT 20", "SET order 1", "SELECT 0", "SET later 1")
        with connect(target.nodes[1]) as cache:
            until("the later change", lambda: bool(call(cache, "EXISTS", "later").number))
        follower.process.send_signal(signal.SIGINT)
        assert 'skipped "order" in database 20' in follower.ends(9)
    target.flush()


def the_order_of_eviction_stays(target: Target, server: servers.Redis) -> None:
    flags = ["--maxmemory-policy", "allkeys-lfu", "--lfu-decay-time", "0"]
    with server.running(*flags) as source, connect(source) as connection:
        populate(source, 1)
        before = call(connection, "OBJECT", "FREQ", "key:0")
        target.run("import", url(source))
        equal(call(connection, "OBJECT", "FREQ", "key:0"), before)


def a_replica_whose_replication_stalls(target: Target, server: servers.Redis) -> None:
    flows, clients = threading.Event(), list[socket.socket]()

    def hold_first(_data: bytes, client: socket.socket) -> None:
        clients[:] = clients or [client]
        if client is clients[0]:
            flows.wait()

    flows.set()
    with (server.running("--repl-diskless-sync-delay", "0") as primary, relay(primary, replies=hold_first) as path,
          server.running("--replicaof", path[0], str(path[1])) as replica, connect(replica) as connection):
        until("the replica", lambda: b"master_link_status:up" in call(connection, "INFO").data)
        with following(target, url(replica)) as follower:
            follower.expect(IN_SYNC)
            flows.clear()
            populate(primary, 100)
            follower.expect("behind")
            follower.process.send_signal(signal.SIGINT)
            follower.expect("waiting until the replica")
            flows.set()
            follower.ends(0)
        check_populated(target, 100)
        send(primary, "ACL SETUSER default -info")
        assert "only its primary can tell" in target.run("import", url(replica), code=1)


def a_swap_that_info_does_not_show(target: Target, server: servers.Redis) -> None:
    with server.running() as source:
        send(source, "SET page old", "SET removed 1", "SELECT 1", "SET page new", "ACL SETUSER default -info")
        with following(target, url(source)) as follower:
            follower.expect(IN_SYNC)
            send(source, "SWAPDB 0 1")
            follower.stop()
        send(source, "ACL SETUSER default +info")
        target.has(contents(source))


def a_pipeline_that_arrives_late(target: Target, server: servers.Redis) -> None:
    is_held, is_released = threading.Event(), threading.Event()

    def hold(data: bytes, client: socket.socket) -> None:
        if b"outdated" in data and not is_held.is_set():
            client.shutdown(socket.SHUT_RDWR)
            is_held.set()
            is_released.wait()

    with server.running() as source, relay(target.nodes[0], requests=hold) as path, connect(target.nodes[0]) as cache:
        with following(dataclasses.replace(target, nodes=[path]), url(source)) as follower:
            follower.expect(IN_SYNC)
            send(source, "SET price outdated")
            until("the pipeline", is_held.is_set)
            send(source, "SET price current")
            follower.stop()
        assert b"cmd=deadline" in call(cache, "CLIENT", "LIST").data
        is_released.set()
        until("the end of the connection", lambda: call(cache, "CLIENT", "LIST").data.count(b"\n") == 1)
        equal(call(cache, "GET", "price").data, b"current")


def cluster_ports(target: Target, server: servers.Redis) -> None:
    ports = [servers.free_port() for _ in range(3)]
    flags = [[*servers.PATIENT, "--min-members=3", "--set=cluster.key_hash=redis", f"--set=server.resp.cluster_port={it}"]
             for it in ports]
    with launcher.nodes(target.binary, *flags) as nodes, server.running() as source:
        routed = dataclasses.replace(target, nodes=[("127.0.0.1", ports[0]), nodes[1].client()])
        populate(source, 1000)
        with following(routed, url(source)) as follower:
            follower.expect(IN_SYNC)
            assert "saved 1000 keys" in routed.run("backup", target.folder / "routed.rdb")
            servers.end(nodes[0].process)
            populate(source, 2000)
            follower.stop()
        check_populated(dataclasses.replace(target, nodes=[it.client() for it in nodes[1:]]), 2000)


def a_sentinel_failover(target: Target, server: servers.Redis) -> None:
    with contextlib.ExitStack() as first, contextlib.ExitStack() as stack:
        primary = first.enter_context(server.running("--repl-diskless-sync-delay", "0"))
        fill(primary, sizes=[3])
        replica = stack.enter_context(server.running("--replicaof", primary[0], str(primary[1])))
        connection = stack.enter_context(connect(replica))
        until("the replica", lambda: b"master_link_status:up" in call(connection, "INFO").data)
        sentinel = stack.enter_context(sentinel_for(server, primary, target.folder))
        asked = stack.enter_context(connect(sentinel))
        until("the Sentinel", lambda: "master-link-status" in str(call(asked, "SENTINEL", "REPLICAS", "main")))
        follower = stack.enter_context(following(target, "redis+sentinel://{}:{}/main".format(*sentinel)))
        follower.expect(IN_SYNC)
        first.close()
        until("the failover", lambda: str(replica[1]) in str(call(asked, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "main")))
        change_everything(replica)
        follower.expect("not in sync")
        follower.stop()
        target.has(contents(replica))


def a_cluster_that_moves_slots(target: Target, server: servers.Redis) -> None:
    with redis_cluster(server) as shards, following(target, url(shards[0])) as follower:
        follower.expect(IN_SYNC)
        for shard in shards:
            populate(shard, 10_000)
        for slot in range(300):
            move_slot(shards, slot, 0, 3)
        for shard in shards:
            populate(shard, 20_000)
        follower.stop()
    check_populated(target, 20_000)


def strings(address: servers.Address, keys: int) -> Iterator[tuple[wire.Reply, int]]:
    """The values of the keys, and the number of those with an expiry, for each thousand."""
    with connect(address) as connection:
        for first in range(0, keys, 1000):
            names = [b"key:%d" % it for it in range(first, first + 1000)]
            connection.send(b"".join(wire.command([b"TTL", it]) for it in names))
            expiring = sum((connection.reply().number or 0) > 0 for _ in names)
            yield call(connection, "MGET", *names), expiring


def under_load(target: Target, server: servers.Redis, keys: int, rate: int) -> None:
    choices, written = random.Random(3), 0
    with server.running(*MANAGED) as source, connect(source) as connection:
        populate(source, keys)
        began = time.monotonic()

        def write() -> None:
            nonlocal written
            count = int((time.monotonic() - began) * rate) - written
            kinds = [b"SET % new", b"SET % timed EX 9000", b"APPEND % +", b"DEL %", b"EXPIRE % 9000", b"PERSIST %"]
            commands = [choices.choice(kinds).replace(b"%", b"key:%d" % choices.randrange(keys)) for _ in range(count)]
            connection.send(b"".join(wire.command(it.split()) for it in commands))
            written += sum(connection.reply().kind != b"-" for _ in commands)

        with following(target, url(source)) as follower:
            with meanwhile(write, 0.01):
                follower.expect(IN_SYNC)
                copy_seconds, synced_at = time.monotonic() - began, written
                until("further writes", lambda: written >= synced_at + LOADED_SECONDS * rate)
            stopped = time.monotonic()
            peak = memory_bytes(follower.process.pid, "VmHWM")
            output = follower.stop()
            stop_seconds = time.monotonic() - stopped
        lags = [float(it) for it in re.findall(r"lag ([\d.]+) s", output[output.index("in sync"):])]
        print(f"        {keys} keys under {written / (stopped - began):.0f} writes/s: in sync after {copy_seconds:.1f} s, "
              f"then a lag of {statistics.median(lags)} s (at most {max(lags)}); "
              f"stopped in {stop_seconds:.1f} s; peak memory {peak >> 20} MiB")
        assert all(one == other for one, other in zip(strings(source, keys), strings(target.nodes[1], keys), strict=True))


def checks(target: Target, peers: dict[str, servers.Redis], keys: int, rate: int) -> Checks:
    for name, server in peers.items():
        yield f"all kinds of changes in {name}", functools.partial(all_kinds_of_changes, target, server)
    for check in (changes_during_a_broken_connection, without_tracking, keys_of_an_earlier_import,
                  a_source_that_restarts_empty, a_source_that_restarts_with_some_keys, keys_of_another_team, skipped_keys,
                  the_order_of_eviction_stays, a_replica_whose_replication_stalls, a_pipeline_that_arrives_late,
                  cluster_ports, a_sentinel_failover, a_cluster_that_moves_slots, a_new_database_above_15,
                  a_swap_that_info_does_not_show):
        yield check.__name__.replace("_", " "), functools.partial(check, target, peers["redis-8"])
    yield "under load", functools.partial(under_load, target, peers["redis"], keys, rate)


def main() -> int:
    parser = parser_for(__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000, help="number of keys of the last check, a multiple of 1000")
    parser.add_argument("--rate", type=int, default=5000, help="its writes per second")
    arguments = parser.parse_args()
    return run_all(arguments, functools.partial(checks, keys=arguments.keys, rate=arguments.rate))


if __name__ == "__main__":
    sys.exit(main())
