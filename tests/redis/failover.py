#!/usr/bin/env python3
"""Kills the node that a Sentinel client or a cluster client uses, under load, and measures what the client notices.

    failover.py [--binary PATH] [--only PATTERN] [--untimed]

Each check starts three nodes. It fails if a connection has more than one failed request, if a connection gets no reply
for more than a second, or if an acknowledged write is lost. The measurement needs an idle machine.

Two clients do not look for another node when a connection fails: go-redis in cluster mode, and the Sentinel pool of Jedis.
After a kill, their requests fail until they learn of the new node, and none may fail afterwards. Both must meet the limit
of one failed request in an additional check, with a graceful shutdown.

Builds the redis-rs client with cargo, and that of go-redis with go. Jedis comes from CLASSPATH, or else from Maven. Exits
with code 77 if a client is not available. The last line is "N passed, M failed".

Each connection is a process with the arguments `cluster|sentinel PREFIX HOST:PORT...`. It sets the key PREFIX:N to N
and reads it back, for N = 0, 1, 2 and so on. For each request it prints `UNIX_TIME set|get|failed N TEXT`, where TEXT
is the reply or the error. It does not repeat a failed request. With `scanning` instead of `cluster`, it also scans the
cluster after every 100 keys, and prints `UNIX_TIME scan N COUNT`, where COUNT is the number of distinct keys `fixed:*`.
"""

import argparse
import contextlib
import dataclasses
import functools
import itertools
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import launcher  # noqa: E402
import programs  # noqa: E402
import run  # noqa: E402
import servers  # noqa: E402
import wire  # noqa: E402
from tally import equal, run_checks  # noqa: E402

HERE = pathlib.Path(__file__).resolve().parent
NODES = 3
CONNECTIONS = 4
FAILURES_MAX = 1
GAP_SECONDS_MAX = 1.0
# The pinned version of go-redis asks for the slots again when they are this old.
GO_REDIS_RELOAD_SECONDS = 10
RECOVERY_SECONDS_MAX = 120
# The number of successful requests of each connection before the node is killed, and the minimum afterwards.
WARM_UP_REQUESTS = 100
WARM_UP_SECONDS_MAX = 60
# The load continues this long before the kill. redis-py does not ask for the slots again within a second of connecting.
SETTLE_SECONDS = 2
# The minimum duration of the load after the node is killed.
LOAD_SECONDS = 8
READ_AT_ONCE = 100
# Timeouts keep their defaults, because they influence the result.
SETTINGS = ["--set=cluster.slots=512", "--set=server.limits.cpu_threshold=1"]


@dataclasses.dataclass(frozen=True)
class Node:
    """A running node."""

    process: "subprocess.Popen[str]"
    client: servers.Address
    sentinel: servers.Address
    cluster: servers.Address

    def commands_processed(self) -> int:
        with contextlib.closing(wire.Connection(self.client)) as connection:
            found = re.search(rb"total_commands_processed:(\d+)", connection.call(b"INFO", b"stats").data)
        assert found, "INFO has no total_commands_processed"
        return int(found[1])


@dataclasses.dataclass(frozen=True)
class Event:
    """A line of the output of a connection."""

    time: float
    kind: str
    number: str
    text: str


@dataclasses.dataclass(frozen=True)
class Load:
    """The process of one connection, the prefix of its keys, and the file with its output."""

    process: "subprocess.Popen[bytes]"
    prefix: str
    output: pathlib.Path

    def events(self) -> list[Event]:
        # The last line may be incomplete.
        lines = [line.split(" ", 3) for line in self.output.read_text().split("\n")[:-1]]
        return [Event(float(at), kind, number, text) for at, kind, number, text in lines]


def start_nodes(stack: contextlib.ExitStack, binary: pathlib.Path) -> list[Node]:
    ports = [(servers.free_port(), servers.free_port()) for _ in range(NODES)]
    flags = [[f"--min-members={NODES}", f"--set=server.resp.sentinel_port={sentinel}",
              f"--set=server.resp.cluster_port={cluster}", *SETTINGS] for sentinel, cluster in ports]
    started = stack.enter_context(launcher.nodes(binary, *flags))
    return [Node(node.process, node.client(), ("127.0.0.1", sentinel), ("127.0.0.1", cluster))
            for node, (sentinel, cluster) in zip(started, ports, strict=True)]


def kill(process: "subprocess.Popen[bytes] | subprocess.Popen[str]") -> None:
    process.kill()
    process.wait()


def start_loads(stack: contextlib.ExitStack, client: programs.Program, kind: str, entries: list[servers.Address],
                count: int) -> list[Load]:
    folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shard-cache-redis-")))
    addresses = [f"{host}:{port}" for host, port in entries]
    loads = []
    for prefix in (f"load{number}" for number in range(count)):
        with (folder / prefix).open("w") as written:
            process = subprocess.Popen([*client.command, kind, prefix, *addresses], stdout=written,
                                       env=os.environ | client.variables)
        stack.callback(kill, process)
        loads.append(Load(process, prefix, folder / prefix))
    return loads


def warm_up(loads: list[Load]) -> None:
    """Waits until each connection has had enough requests, none of which may fail."""
    deadline = time.monotonic() + WARM_UP_SECONDS_MAX
    for load in loads:
        while True:
            events = load.events()
            failed = [event.text for event in events if event.kind == "failed"]
            assert not failed, f"a request failed while all nodes were running: {failed[0]}"
            if len(events) >= WARM_UP_REQUESTS:
                break
            assert load.process.poll() is None, f"the client exited with code {load.process.returncode}"
            assert time.monotonic() < deadline, f"only {len(events)} requests in {WARM_UP_SECONDS_MAX} s"
            time.sleep(0.1)


def await_recovery(loads: list[Load], exited: float) -> None:
    """Waits until each connection has had enough successful requests since the node has exited."""
    deadline = time.monotonic() + RECOVERY_SECONDS_MAX
    for load in loads:
        while (served := sum(it.kind != "failed" and it.time > exited for it in load.events())) < WARM_UP_REQUESTS:
            assert time.monotonic() < deadline, f"only {served} requests of a connection succeeded after the failover"
            time.sleep(0.1)


def outages(events: list[Event]) -> int:
    """The number of runs of consecutive failed requests."""
    return sum(is_failed for is_failed, _ in itertools.groupby(event.kind == "failed" for event in events))


def check_writes(load: Load, events: list[Event], survivors: list[Node]) -> None:
    """Checks that the client, and then each surviving node, has read every acknowledged write."""
    wrong = [event for event in events if event.kind == "get" and event.text != event.number]
    assert not wrong, f"{len(wrong)} reads missed an acknowledged write, first {wrong[0]}"
    written = [event.number.encode() for event in events if event.kind == "set"]
    for node in survivors:
        with contextlib.closing(wire.Connection(node.client)) as connection:
            for first in range(0, len(written), READ_AT_ONCE):
                numbers = written[first:first + READ_AT_ONCE]
                reply = connection.call(b"MGET", *(b"%s:%s" % (load.prefix.encode(), number) for number in numbers))
                assert [item.data for item in reply.items] == numbers, f"acknowledged writes are lost: {reply}"


def longest_gap(events: list[Event], killed: float, ended: float) -> float:
    """The longest time without a successful request that ends after the node was killed, in seconds."""
    times = [*(event.time for event in events if event.kind != "failed"), ended]
    return max(later - earlier for earlier, later in itertools.pairwise(times) if later > killed)


def fail_over(binary: pathlib.Path, is_timed: bool, client: programs.Program, kind: str, first: int | None, *,
              is_graceful: bool = False, outage_seconds: float | None = None) -> None:
    """Runs one client through the loss of its node. The client's list of addresses starts with node `first`, which a
    Sentinel client must use unless it is None. If `is_graceful`, the node gets SIGTERM, and cluster clients use the cluster
    ports. `outage_seconds` is for a client that keeps using a killed node: any number of consecutive requests may fail,
    for at most this long."""
    with contextlib.ExitStack() as stack:
        nodes = start_nodes(stack, binary)
        entries = [node.sentinel if kind == "sentinel" else node.cluster if is_graceful else node.client
                   for node in nodes[first or 0:] + nodes[:first or 0]]
        loads = start_loads(stack, client, kind, entries, CONNECTIONS)
        warm_up(loads)
        time.sleep(SETTLE_SECONDS)
        victim = max(nodes, key=Node.commands_processed)
        if kind == "sentinel" and first is not None:
            equal(nodes.index(victim), first)
        killed = time.time()
        if is_graceful:
            servers.end(victim.process)
        kill(victim.process)
        exited = time.time()
        time.sleep(LOAD_SECONDS)
        if outage_seconds is not None:
            await_recovery(loads, exited)
        ended = time.time()
        for load in loads:
            kill(load.process)
        histories = [load.events() for load in loads]
        failures = [[event.text for event in events if event.kind == "failed"] for events in histories]
        gap = max(longest_gap(events, killed, ended) for events in histories)
        print(f"        killed node {nodes.index(victim) + 1}: {sum(map(len, histories))} requests, "
              f"failed per connection {[len(texts) for texts in failures]}, longest gap {gap * 1000:.0f} ms", flush=True)
        for load, events in zip(loads, histories, strict=True):
            check_writes(load, events, [node for node in nodes if node is not victim])
        worst = max(failures, key=len)
        if outage_seconds is None:
            assert len(worst) <= FAILURES_MAX, f"{len(worst)} failures on one connection: {[*dict.fromkeys(worst)][:5]}"
        assert max(map(outages, histories)) <= 1, "a request has failed after its connection had recovered"
        for events in histories:
            served = sum(event.kind != "failed" and event.time > exited for event in events)
            assert served >= WARM_UP_REQUESTS, f"only {served} requests of a connection succeeded after the failover"
        limit = outage_seconds or GAP_SECONDS_MAX
        assert not is_timed or gap <= limit, f"no service for {gap:.2f} s, the limit is {limit} s"


def redis_py() -> programs.Program:
    python = run.virtual_environment(servers.TOOLS / "redis-messaging", HERE / "requirements-messaging.txt")
    return programs.Program([str(python), str(HERE / "load.py")], {})


def redis_rs() -> programs.Program:
    """Builds the redis-rs client."""
    target = servers.TOOLS.parent / "redis-rs"
    subprocess.run([run.CARGO, "build", "--quiet", "--locked", "--manifest-path", HERE / "redis-rs" / "Cargo.toml",
                    "--target-dir", target], check=True)
    return programs.Program([str(target / "debug" / "failover-redis-rs")], {})


def build(folder: pathlib.Path, *command: str | pathlib.Path) -> None:
    """Runs a command that downloads a client library."""
    if shutil.which(command[0]) is None:
        raise servers.AbsentError(f"{command[0]} is not installed")
    done = subprocess.run(command, cwd=folder, check=False, capture_output=True, text=True, timeout=servers.COMMAND_SECONDS)
    if done.returncode != 0:
        raise servers.AbsentError(f"{command[0]} has failed in {folder.name}: {done.stdout}{done.stderr}")


def go_redis() -> programs.Program:
    folder = shutil.copytree(HERE / "go-redis", servers.TOOLS / "go-redis", dirs_exist_ok=True)
    build(folder, "go", "build", "-mod=mod", "-buildvcs=false", "-o", "load")
    return programs.Program([str(folder / "load")], {})


def jedis() -> programs.Program:
    folder = shutil.copytree(HERE / "jedis", servers.TOOLS / "jedis", dirs_exist_ok=True)
    if "CLASSPATH" not in os.environ:
        build(folder, "mvn", "--quiet", "dependency:copy-dependencies")
    libraries = os.environ.get("CLASSPATH", f"{folder}/target/dependency/*")
    build(folder, "javac", "-cp", libraries, "Load.java")
    return programs.Program(["java", "-cp", f"{folder}:{libraries}", "Load"], {})


def checks(binary: pathlib.Path, is_timed: bool) -> Iterator[tuple[str, Callable[[], object]]]:
    python = redis_py()
    php, ruby = programs.php_and_ruby("load")
    rust = redis_rs()
    check = functools.partial(functools.partial, fail_over, binary, is_timed)
    for first in range(NODES):
        yield f"redis-py, Sentinel, node {first + 1}", check(python, "sentinel", first)
    yield "redis-py, RedisCluster", check(python, "cluster", 0)
    yield "redis-rs, Sentinel", check(rust, "sentinel", 0)
    yield "redis-rs, cluster", check(rust, "cluster", 0)
    yield "phpredis, RedisSentinel", check(php, "sentinel", 0)
    yield "phpredis, RedisCluster", check(php, "cluster", 0)
    yield "Ruby's redis, Sentinel", check(ruby, "sentinel", 0)
    go = go_redis()
    # go-redis asks all Sentinels at once.
    yield "go-redis, Sentinel", check(go, "sentinel", None)
    yield "go-redis, cluster", check(go, "cluster", 0, outage_seconds=GO_REDIS_RELOAD_SECONDS + GAP_SECONDS_MAX)
    yield "go-redis, cluster, graceful shutdown", check(go, "cluster", 0, is_graceful=True)
    java = jedis()
    # The pool asks all Sentinels, and uses the last answer. It then changes its node only at the message +switch-master.
    yield "Jedis, Sentinel", check(java, "sentinel", None, outage_seconds=GAP_SECONDS_MAX)
    yield "Jedis, Sentinel, graceful shutdown", check(java, "sentinel", None, is_graceful=True)
    yield "Jedis, cluster", check(java, "cluster", 0)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=pathlib.Path, default=servers.ROOT / "shard-cache",
                        help="the shard-cache binary")
    parser.add_argument("--only", metavar="PATTERN", default="", help="run only the checks whose names match")
    parser.add_argument("--untimed", action="store_true", help="print durations, but do not judge them")
    arguments = parser.parse_args()
    return run_available(checks(arguments.binary.resolve(), not arguments.untimed), arguments.only)


def run_available(wanted: Iterator[tuple[str, Callable[[], object]]], only: str) -> int:
    """Runs the checks up to the first whose client is not available. Returns the exit code."""
    servers.stop_on_signals()
    chosen, is_complete = [], True
    try:
        for check in wanted:
            chosen.append(check)
    except servers.AbsentError as error:
        print(f"skipped the checks after the first {len(chosen)}: {error}", file=sys.stderr)
        is_complete = False
    return run_checks(chosen, only, lambda: None) or (0 if is_complete else servers.SKIPPED)


if __name__ == "__main__":
    sys.exit(main())
