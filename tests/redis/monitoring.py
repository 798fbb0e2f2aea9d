#!/usr/bin/env python3
"""Runs programs that check or monitor Redis: HAProxy's health checks and the Prometheus exporter.

    monitoring.py [--binary PATH] [--nodes 3] [--only PATTERN] [--itself]

Uses the programs from the PATH, or unpacks their Debian packages into the target directory. Exits with code 77 if
neither is possible. The last line is "N passed, M failed".
"""

import contextlib
import csv
import functools
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence

sys.dont_write_bytecode = True

import servers  # noqa: E402
import wire  # noqa: E402
from tally import equal, run_checks  # noqa: E402

WAIT_SECONDS = 60
HAPROXY = ("haproxy", "liblua5.3-0", "libopentracing-c-wrapper0", "libopentracing1")
HEALTH_CHECKS = {
    "option redis-check": "option redis-check",
    "tcp-check for role:master": r"""option tcp-check
        tcp-check connect
        tcp-check send PING\r\n
        tcp-check expect string +PONG
        tcp-check send info\ replication\r\n
        tcp-check expect string role:master
        tcp-check send QUIT\r\n
        tcp-check expect string +OK""",
}
# Metrics that common dashboards show.
EXPORTED = ("redis_uptime_in_seconds", "redis_connected_clients", "redis_blocked_clients", "redis_memory_used_bytes",
            "redis_memory_max_bytes", "redis_commands_processed_total", "redis_commands_total", "redis_db_keys",
            "redis_keyspace_hits_total", "redis_keyspace_misses_total", "redis_evicted_keys_total",
            "redis_expired_keys_total", "redis_net_input_bytes_total", "redis_net_output_bytes_total",
            "redis_slowlog_length")


def installed(packages: Sequence[str]) -> str:
    """The path of the program that has the name of the first package."""
    name = packages[0]
    if found := shutil.which(name):
        return found
    root = servers.TOOLS / name
    if not root.exists():
        servers.fetch(root, packages, f"{name}_*")
    return str(next(root.glob(f"usr/*bin/{name}")))


@contextlib.contextmanager
def running(program: str, *arguments: str) -> Iterator[pathlib.Path]:
    """Runs a program in the background. Returns the file with its output."""
    libraries = [*map(str, servers.TOOLS.glob(f"{pathlib.Path(program).name}/usr/lib/*-linux-gnu*")),
                 os.environ.get("LD_LIBRARY_PATH", "")]
    with tempfile.NamedTemporaryFile(prefix="shard-cache-redis-") as log:
        process = subprocess.Popen([program, *arguments], stdout=log, stderr=subprocess.STDOUT,
                                   env=os.environ | {"LD_LIBRARY_PATH": ":".join(filter(None, libraries))})
        try:
            yield pathlib.Path(log.name)
        finally:
            servers.end(process)


def page(url: str, log: pathlib.Path, is_complete: Callable[[str], bool] = bool) -> str:
    """Requests a page of a program until it is complete."""
    deadline = time.monotonic() + WAIT_SECONDS
    while True:
        with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=WAIT_SECONDS) as response:
            if is_complete(text := str(response.read().decode())):
                return text
        assert time.monotonic() < deadline, f"{url} is not ready after {WAIT_SECONDS} s: {log.read_text()}"
        time.sleep(0.05)


def use(node: servers.Address) -> None:
    """Writes and reads keys, so that the statistics of a node are not empty."""
    with contextlib.closing(wire.Connection(node)) as connection:
        for key in (b"key%d" % number for number in range(30)):
            equal([connection.call(b"SET", key, b"1").data, connection.call(b"GET", key).data], [b"OK", b"1"])


def with_haproxy(program: str, health_check: str, nodes: Sequence[servers.Address]) -> None:
    proxy, statistics = servers.free_port(), servers.free_port()
    backends = "\n".join(f"server node{port} {host}:{port} check inter 1s" for host, port in nodes)

    def results(text: str) -> list[str]:
        rows = csv.DictReader(text.splitlines())
        return [row["check_status"].removeprefix("* ") for row in rows if row["svname"].startswith("node")]

    with tempfile.NamedTemporaryFile("w", prefix="shard-cache-redis-") as configuration:
        configuration.write(f"""
            global
                maxconn 100
            defaults
                timeout connect {WAIT_SECONDS}s
                timeout check {WAIT_SECONDS}s
                timeout client {WAIT_SECONDS}s
                timeout server {WAIT_SECONDS}s
            listen statistics
                mode http
                bind 127.0.0.1:{statistics}
                stats uri /
            listen redis
                mode tcp
                bind 127.0.0.1:{proxy}
                {health_check}
                {backends}\n""")
        configuration.flush()
        with running(program, "-db", "-f", configuration.name) as log:
            # INI is the status before the first check.
            text = page(f"http://127.0.0.1:{statistics}/;csv", log, lambda text: "INI" not in results(text))
            equal(results(text), ["L7OK"] * len(nodes))
            for _ in nodes:
                use(("127.0.0.1", proxy))


def with_exporter(program: str, node: servers.Address) -> None:
    use(node)
    address = f"127.0.0.1:{servers.free_port()}"
    with running(program, f"-redis.addr=redis://{node[0]}:{node[1]}", f"-web.listen-address={address}",
                 "-export-client-list", "-include-config-metrics") as log:
        text = page(f"http://{address}/metrics", log)
        equal([line for line in log.read_text().splitlines() if "level=info" not in line], [])
    equal(re.findall(r"^redis_(?:up|exporter_last_scrape_error)\b.*", text, re.MULTILINE),
          ['redis_exporter_last_scrape_error{err=""} 0', "redis_up 1"])
    equal([name for name in EXPORTED if not re.search(rf"^{name}\b", text, re.MULTILINE)], [])


def eviction_policy(binary: pathlib.Path) -> None:
    """Symfony's tagged cache reads the policy from INFO, and requires noeviction or one that starts with volatile-."""
    for setting, policy in (("expiring", b"volatile-lru"), ("none", b"noeviction")):
        with (servers.node(binary, f"--set=server.cache.eviction={setting}") as [node],
              contextlib.closing(wire.Connection(node)) as connection):
            equal(re.findall(rb"maxmemory_policy:(\S+)", connection.call(b"INFO", b"Memory").data), [policy])
            equal(connection.call(b"CONFIG", b"GET", b"maxmemory-policy").items[1].data, policy)


def main() -> int:
    arguments = servers.arguments(__doc__)
    try:
        haproxy, exporter = installed(HAPROXY), installed(["prometheus-redis-exporter"])
    except servers.AbsentError as error:
        print(f"skipped: {error}", file=sys.stderr)
        return servers.SKIPPED
    with servers.chosen(arguments) as nodes:
        checks: list[tuple[str, Callable[[], object]]] = [
            (f"HAProxy: {name}", functools.partial(with_haproxy, haproxy, lines, nodes))
            for name, lines in HEALTH_CHECKS.items()]
        checks.append(("Prometheus exporter", functools.partial(with_exporter, exporter, nodes[0])))
        if not arguments.itself and arguments.nodes == 1:
            checks.append(("eviction policy", functools.partial(eviction_policy, arguments.binary.resolve())))
        return run_checks(checks, arguments.only, lambda: None)


if __name__ == "__main__":
    sys.exit(main())
