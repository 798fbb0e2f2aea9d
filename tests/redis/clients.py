#!/usr/bin/env python3
"""Tests real Redis clients with shard-cache: redis-cli, redis-benchmark, two major versions of redis-py with both protocols
and parsers, cache backends of Python frameworks including counters and locks, and the client for Node.js.

    clients.py [--binary PATH] [--nodes 3] [--only PATTERN]

Finds the programs of Redis like oracle.py. Installs the packages into the target directory. Exits with code 77 if Redis or a
package is not available. Skips the Node.js client if Node.js is not installed. Prints one line per check, then "N passed,
M failed".
"""

import argparse
import contextlib
import os
import pathlib
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

import run  # noqa: E402
import servers  # noqa: E402
import wire  # noqa: E402
from tally import Tally, equal  # noqa: E402

HERE = pathlib.Path(__file__).resolve().parent
# The requirements files. Each gets its own virtual environment.
REQUIREMENTS = ("requirements", "requirements-5")
# Debian's packages of the Node.js client and its dependencies.
NODE_PACKAGES = ("node-redis", "node-generic-pool", "node-yallist")
KEYS = 300
# The commands of redis-benchmark, and the number of requests for each.
BENCHMARK = "ping_inline,ping_mbulk,set,get,mset,incr"
REQUESTS = 2000


class Programs:
    """Runs redis-cli and redis-benchmark against nodes."""

    def __init__(self, redis: servers.Redis, nodes: list[servers.Address]) -> None:
        self.redis = redis
        self.nodes = nodes

    def run(self, program: str, *arguments: str, node: int = 0, given: str = "", code: int = 0) -> str:
        """Runs a program with `given` as its input, and returns its output. The exit code must be `code`."""
        host, port = self.nodes[node % len(self.nodes)]
        done = subprocess.run([self.redis.programs[program], "-h", host, "-p", str(port), *arguments], check=False,
                              input=given.encode(), capture_output=True, env=self.redis.environment,
                              timeout=servers.COMMAND_SECONDS)
        output, errors = done.stdout.decode(), done.stderr.decode()
        assert done.returncode == code, f"{program} {' '.join(arguments)}: exit code {done.returncode}: {output}{errors}"
        return output

    def cli(self, *arguments: str, node: int = 0, given: str = "") -> str:
        return self.run("redis-cli", *arguments, node=node, given=given)

    def flush(self) -> None:
        equal(self.cli("flushall"), "OK\n")

    def fill(self) -> None:
        self.flush()
        commands = [[b"SET", b"key:%d" % number, b"x" * (1 + number)] for number in range(KEYS)]
        output = self.cli("--pipe", given=b"".join(map(wire.command, commands)).decode())
        assert f"errors: 0, replies: {KEYS}" in output, output

    def plain(self) -> None:
        """Commands as arguments and from standard input, in both protocols."""
        self.flush()
        equal(self.cli("set", "a", "hello world", "ex", "1000"), "OK\n")
        equal(self.cli("get", "a", node=1), "hello world\n")
        equal(self.cli("-3", "get", "a", node=2), "hello world\n")
        equal(self.cli("-n", "1", "get", "a"), "\n")
        equal(self.cli("-x", "set", "b", given="from a file"), "OK\n")
        equal(self.cli(given='get b\nset c "two words"\nget c\nnosuch\n').splitlines()[:3],
              ["from a file", "OK", "two words"])
        equal(self.cli("--json", "mget", "a", "nothing"), '["hello world",null]\n')
        assert "redis_version:" in self.cli("info")

    def scan(self) -> None:
        self.fill()
        equal(set(self.cli("--scan", node=1).split()), {f"key:{number}" for number in range(KEYS)})
        found = set(self.cli("--scan", "--pattern", "key:1*").split())
        equal(found, {f"key:{number}" for number in range(KEYS) if str(number).startswith("1")})

    def largest(self) -> None:
        self.fill()
        output = self.cli("--bigkeys")
        assert re.search(rf'Biggest string found .*"key:{KEYS - 1}".* has {KEYS} bytes', output), output
        output = self.cli("--memkeys")
        assert re.search(rf"Sampled {KEYS} keys in the keyspace", output), output

    def latency(self) -> None:
        fields = self.cli("--raw", "--latency").split()
        assert len(fields) == 4 and int(fields[3]) > 0, f"{fields}: expected minimum, maximum, average and count"

    def pipe(self) -> None:
        """A failed command in a pipeline is counted, and does not affect the others."""
        self.flush()
        output = self.run("redis-cli", "--pipe", given="SET a 1\r\nINCR a\r\nNOSUCH\r\nINCR a\r\n", code=1)
        assert "errors: 1, replies: 4" in output, output
        equal(self.cli("get", "a"), "3\n")

    def benchmark(self) -> None:
        self.flush()
        output = self.run("redis-benchmark", "-t", BENCHMARK, "-n", str(REQUESTS), "-P", "16", "-q")
        rates = re.findall(r"^(.*): \d+\.\d+ requests per second", output.replace("\r", "\n"), re.MULTILINE)
        equal(len(rates), len(BENCHMARK.split(",")))
        assert "rror" not in output, output
        equal(self.cli("get", "counter:__rand_int__"), f"{REQUESTS}\n")

    def checks(self) -> Iterator[tuple[str, Callable[[], object]]]:
        yield "redis-cli: commands, -3, -n, -x, --json", self.plain
        yield "redis-cli --scan", self.scan
        yield "redis-cli --bigkeys, --memkeys", self.largest
        yield "redis-cli --latency", self.latency
        yield "redis-cli --pipe", self.pipe
        yield f"redis-benchmark -t {BENCHMARK}", self.benchmark


def others() -> list[tuple[str, list[str], dict[str, str]]]:
    """The test programs for clients in other languages: description, command and additional environment variables."""
    found: list[tuple[str, list[str], dict[str, str]]] = []
    for requirements in REQUIREMENTS:
        python = run.virtual_environment(servers.TOOLS / f"redis-{requirements}", HERE / f"{requirements}.txt")
        command = [str(python), str(HERE / "libraries.py"), "--only"]
        found.append(("the clients for Python", command, {}))
    node = shutil.which("node")
    if node is None:
        print("skipped: the client for Node.js, because Node.js is not installed", flush=True)
        return found
    modules = servers.TOOLS / "node-redis"
    if not modules.exists():
        servers.fetch(modules, NODE_PACKAGES, "node-redis_4*")
    path = {"NODE_PATH": str(modules / "usr" / "share" / "nodejs")}
    return [*found, ("the client for Node.js", [node, str(HERE / "clients.js")], path)]


@contextlib.contextmanager
def nodes_of(arguments: argparse.Namespace, redis: servers.Redis) -> Iterator[list[servers.Address]]:
    if arguments.itself:
        with redis.running() as address:
            yield [address]
        return
    binary = arguments.binary.resolve()
    with servers.node(binary) if arguments.nodes == 1 else servers.cluster(binary, arguments.nodes) as nodes:
        yield nodes


def main() -> int:
    arguments = servers.arguments(__doc__)
    try:
        redis = servers.Redis()
        programs = others()
    except (servers.AbsentError, subprocess.CalledProcessError) as error:
        print(f"skipped: {error}", file=sys.stderr)
        return servers.SKIPPED
    tally = Tally()
    with nodes_of(arguments, redis) as nodes:
        for what, check in Programs(redis, nodes).checks():
            if re.search(arguments.only, what):
                tally.check(what, check)
        for clients, command, variables in programs:
            whole = [*command, arguments.only, *(f"{host}:{port}" for host, port in nodes)]
            done = subprocess.run(whole, check=False, stdout=subprocess.PIPE, text=True, env=os.environ | variables,
                                  timeout=servers.COMMAND_SECONDS)
            lines = done.stdout.splitlines()
            print("\n".join(lines[:-1]), flush=True)
            tally.add(clients, "\n".join(lines[-1:]))
    print(f"{tally.passed} passed, {tally.failed} failed")
    return 1 if tally.failed or not tally.passed else 0


if __name__ == "__main__":
    sys.exit(main())
