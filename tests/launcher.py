"""Starts nodes on free ports of 127.0.0.1, and reads their metrics, CPU time and memory.

The nodes run in a temporary directory, and end when the `with` block ends.
"""

import contextlib
import dataclasses
import json
import os
import pathlib
import re
import signal
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence

# Long enough for unoptimised nodes on a busy machine.
START_SECONDS = 300
COMMAND_SECONDS = 600
Binary = str | pathlib.Path


def without_settings() -> dict[str, str]:
    """The environment without variables that configure a node."""
    return {name: text for name, text in os.environ.items() if not name.startswith(("SHARD_CACHE", "OTEL_"))}


def until(what: str, holds: Callable[[], object], seconds: float = START_SECONDS, *, pause: float = 0.05) -> None:
    """Calls `holds` every `pause` seconds until its result is true. Raises TimeoutError after `seconds`."""
    deadline = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {seconds} s: {what}")
        time.sleep(pause)


def cpu_seconds(*pids: int) -> float:
    """The CPU time of these processes, including that of threads that have ended."""
    # The id that clock_getcpuclockid(3) returns on Linux.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def memory_bytes(pid: int, field: str = "VmRSS") -> int:
    """The resident memory of a process. The field `VmHWM` gives its peak."""
    return int(pathlib.Path(f"/proc/{pid}/status").read_text().partition(f"{field}:")[2].split()[0]) * 1024


@dataclasses.dataclass(frozen=True)
class Metrics:
    """One scrape of a node."""

    text: str

    def total(self, name: str, *labels: str) -> float:
        """The sum of the series with these labels, such as `reason="stopped"`. Raises KeyError for an unknown metric."""
        series = re.findall(rf"^shardcache_{name}(\{{.*\}})? (\S+)$", self.text, re.MULTILINE)
        if not series and f"# TYPE shardcache_{name} " not in self.text:
            raise KeyError(f"no metric {name}")
        return sum(float(value) for found, value in series if all(it in found for it in labels))


def scrape(address: str) -> Metrics:
    """Reads the metrics at the HTTP address HOST:PORT."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{address}/metrics", timeout=COMMAND_SECONDS) as response:
        return Metrics(response.read().decode())


@dataclasses.dataclass(frozen=True)
class Node:
    """A process of `shard-cache serve`."""

    process: "subprocess.Popen[str]"
    # HOST:PORT of the ports `grpc`, `http` and `peer`.
    addresses: dict[str, str]
    # Without the flags for ports.
    command: Sequence[str]
    log: pathlib.Path

    def client(self) -> tuple[str, int]:
        """The address for gRPC and Redis clients."""
        host, _, port = self.addresses["grpc"].rpartition(":")
        return host, int(port)

    def metric(self, name: str, *labels: str) -> float:
        """Scrapes the node, and returns `Metrics.total`."""
        return scrape(self.addresses["http"]).total(name, *labels)

    def await_ready(self) -> None:
        deadline, reason = time.monotonic() + START_SECONDS, ""
        while time.monotonic() < deadline:
            if self.process.poll() is not None:
                raise ChildProcessError(f"the node exited with code {self.process.returncode} before it was ready")
            try:
                with urllib.request.urlopen(f"http://{self.addresses['http']}/readyz", timeout=10):
                    return
            except urllib.error.HTTPError as error:
                reason = error.read().decode(errors="replace")
            except OSError as error:
                reason = str(error)
            time.sleep(0.02)
        raise TimeoutError(f"the node was not ready within {START_SECONDS} s: {reason}")


@contextlib.contextmanager
def running(command: Sequence[str], log: pathlib.Path, ports: Sequence[str] = ("0", "0", "0")) -> Iterator[Node]:
    """Starts a node in the directory of its log. `ports` are those for gRPC, HTTP and gossip."""
    flags = [f"--{name}-port={port}" for name, port in zip(("grpc", "http", "gossip"), ports, strict=True)]
    with log.open("a") as written:
        process = subprocess.Popen([*command, *flags], cwd=log.parent, env=without_settings(), stdout=subprocess.PIPE,
                                   stderr=written, text=True)
    try:
        line = process.stdout.readline() if process.stdout else ""
        if not line:
            raise ChildProcessError(f"a node did not start:\n{log.read_text()}")
        yield Node(process, json.loads(line), command, log)
    finally:
        kill(process, log)


@contextlib.contextmanager
def restarted(ended: Node, *, is_awaited: bool = True) -> Iterator[Node]:
    """Starts a node again with its flags and ports. If `is_awaited`, waits until it is ready."""
    ports = [ended.addresses[name].rpartition(":")[2] for name in ("grpc", "http", "peer")]
    with running(ended.command, ended.log, ports) as node:
        if is_awaited:
            node.await_ready()
        yield node


@contextlib.contextmanager
def nodes(binary: Binary, *flags_of_each: Sequence[str]) -> Iterator[list[Node]]:
    """Starts one node for each list of flags, and waits until all are ready. The first one is the seed of the others."""
    with tempfile.TemporaryDirectory(prefix="shard-cache-") as folder, contextlib.ExitStack() as stack:
        started: list[Node] = []
        for number, flags in enumerate(flags_of_each, 1):
            seed = [f"--seed={node.addresses['peer']}" for node in started[:1]]
            command = [str(pathlib.Path(binary).resolve()), "serve", "--print-addresses", *flags, *seed]
            started.append(stack.enter_context(running(command, pathlib.Path(folder) / f"node-{number}")))
        for node in started:
            node.await_ready()
        yield started


def kill(process: "subprocess.Popen[str]", log: pathlib.Path) -> None:
    process.kill()
    if process.wait() not in (0, -signal.SIGKILL):
        print(f"a node exited unexpectedly with code {process.returncode}:\n{log.read_text()[-4000:]}", flush=True)


@dataclasses.dataclass(frozen=True)
class LocalCluster:
    """A cluster of `shard-cache local`."""

    binary: Binary
    environment: Mapping[str, str]

    def local(self, *words: str) -> str:
        """Runs a subcommand of `shard-cache local`, and returns its output."""
        done = subprocess.run([self.binary, "local", *words], check=False, capture_output=True, text=True,
                              env=self.environment, timeout=COMMAND_SECONDS)
        if done.returncode != 0:
            raise ChildProcessError(f"shard-cache local {' '.join(words)}: {done.stdout}{done.stderr}")
        return done.stdout

    def ports(self) -> list[dict[str, int]]:
        """`grpc_port` and `http_port` of each node."""
        found: list[dict[str, int]] = json.loads(self.local("status", "-o", "json"))
        return found


@contextlib.contextmanager
def local_cluster(binary: Binary, count: int, *flags: str,
                  environment: Mapping[str, str] | None = None) -> Iterator[LocalCluster]:
    """Starts `count` nodes with these flags, and waits until they are ready."""
    with tempfile.TemporaryDirectory(prefix="shard-cache-") as folder:
        variables = {**(environment or without_settings()), "SHARD_CACHE_LOCAL_DIR": f"{folder}/cluster"}
        cluster = LocalCluster(binary, variables)
        try:
            cluster.local("up", "-n", str(count), "--ports", "auto", "--timeout", f"{START_SECONDS}s", "--", *flags)
            yield cluster
        finally:
            cluster.local("down")
