"""Starts the systems under test on loopback, and runs the load generator against them."""

import contextlib
import dataclasses
import functools
import json
import os
import pathlib
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import launcher
import servers
from clustering import systems
from clustering.delay import LOOPBACK
from clustering.systems import Route, RowError

from comparison.results import Options

# One thread, no shedding by CPU usage, and room for all keys. The higher limit of concurrent requests lets a node accept
# the burst that an open loop sends after a short stall of the machine.
SETTINGS = ("server.threads=1", "server.cache.capacity=4000000", "server.limits.cpu_threshold=1",
            "server.limits.max_concurrent_requests=5000")
SYNCED = "persistence.sync=batch"
SHARED_MEMORY = pathlib.Path("/dev/shm")
# The JSON of `shard-cache bench`.
LoadReport = dict[str, Any]


@dataclasses.dataclass(frozen=True)
class System(systems.System):
    """Its `name` is the command that has started it, as the results show it."""

    # One of the protocols of bench/driver.
    protocol: str = "grpc"
    nodes: Sequence[launcher.Node] = ()


@functools.cache
def redis_programs(peer: str = "redis-8") -> dict[str, str]:
    return servers.Redis(peer).programs


def installed(program: str) -> str:
    if shutil.which(program) is None:
        raise servers.AbsentError(f"{program} is not installed")
    return program


@contextlib.contextmanager
def process(*command: str, stdout: int = subprocess.DEVNULL, stderr: int | None = None) -> Iterator["subprocess.Popen[str]"]:
    installed(command[0])
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, text=True) as it:
        try:
            yield it
        finally:
            it.kill()


def route(port: int) -> Route:
    return Route(LOOPBACK, (LOOPBACK.host, port))


@contextlib.contextmanager
def nodes(options: Options, count: int, *more: str) -> Iterator[System]:
    settings = [*SETTINGS, *more]
    flags = [f"--bind={LOOPBACK.host}", f"--min-members={count}", "--log-level=warn", *(f"--set={it}" for it in settings)]
    with tempfile.TemporaryDirectory(prefix=".data-", dir=options.output) as disk:
        own = [[f"--node-name=node{it}", *[f"--data-dir={disk}/{it}"] * (SYNCED in more)] for it in range(count)]
        with launcher.nodes(options.binary, *(flags + it for it in own)) as started:
            for node in started:
                systems.await_check(LOOPBACK, node, "cluster", "health")
            yield System(f"{count} x shard-cache serve --set {' --set '.join(settings)}",
                         [route(it.client()[1]) for it in started], [it.process.pid for it in started], nodes=started)


@contextlib.contextmanager
def echo(options: Options) -> Iterator[System]:
    with process(options.driver, "echo", stdout=subprocess.PIPE) as server:
        port = int(server.stdout.readline() if server.stdout else "")
        yield System("shard-cache-bench-driver echo", [route(port)], [server.pid])


@contextlib.contextmanager
def redis(peer: str, replicas: int = 0) -> Iterator[System]:
    command = f"{servers.PEERS[peer][0]}-server --save '' --appendonly no"
    if replicas:
        command += f", and {replicas} with --replicaof; SET then WAIT 1"
    with systems.valkey([LOOPBACK] * (1 + replicas), peer) as started:
        yield System(command, started.routes[:1], started.pids, is_waiting=replicas > 0, protocol="redis")


@contextlib.contextmanager
def memcached() -> Iterator[System]:
    port, user = servers.free_port(), ["-u", "root"] if os.geteuid() == 0 else []
    with process("memcached", "-l", LOOPBACK.host, "-p", str(port), "-U", "0", "-t", "1", "-m", "1024", *user) as server:
        yield System("memcached -t 1 -m 1024", [route(port)], [server.pid], protocol="memcached")


@contextlib.contextmanager
def etcd() -> Iterator[System]:
    ports = [servers.free_port() for _ in range(3)]
    peers = [f"http://{LOOPBACK.host}:{servers.free_port()}" for _ in ports]
    members = ",".join(f"e{number}={peer}" for number, peer in enumerate(peers))
    with tempfile.TemporaryDirectory(prefix="shard-cache-", dir=SHARED_MEMORY) as folder, contextlib.ExitStack() as stack:
        pids = [stack.enter_context(process(
            "etcd", f"--name=e{number}", f"--data-dir={folder}/{number}", f"--initial-cluster={members}",
            f"--listen-client-urls=http://{LOOPBACK.host}:{port}", f"--advertise-client-urls=http://{LOOPBACK.host}:{port}",
            f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}", "--logger=zap", "--log-level=fatal")).pid
            for number, (port, peer) in enumerate(zip(ports, peers, strict=True))]
        yield System("3 x etcd, data on tmpfs", list(map(route, ports)), pids, protocol="etcd")


SYSTEMS: dict[str, Callable[[Options], contextlib.AbstractContextManager[System]]] = {
    "echo": echo,
    "single": lambda options: nodes(options, 1),
    "threaded": lambda options: nodes(options, 1, "server.threads=0"),
    "cluster": lambda options: nodes(options, 3),
    "synced": lambda options: nodes(options, 3, SYNCED),
    "five": lambda options: nodes(options, 5),
    "six": lambda options: nodes(options, 6),
    "redis": lambda _: redis("redis-8"),
    "redis-wait": lambda _: redis("redis-8", replicas=2),
    "valkey": lambda _: redis("valkey"),
    "memcached": lambda _: memcached(),
    "etcd": lambda _: etcd(),
}


def generate(options: Options, system: System, plan: dict[str, object],
             meanwhile: Callable[[], None] = lambda: None) -> LoadReport:
    """Runs the load generator. `plan` has fields of its `Parameters`. Calls `meanwhile` when the warm-up begins."""
    defaults = {"endpoints": ["{}:{}".format(*it.server) for it in system.routes], "pids": list(system.pids),
                "protocol": system.protocol, "replicas": int(system.is_waiting), "hashes": False, "reads": 0,
                "to_owners": False, "rate": None, "connections": 6, "in_flight": 64, "keys": options.keys,
                "value_bytes": 100, "load": False, "verify": True, "seconds": options.seconds, "warm_up": options.warm_up,
                "interval": 1, "timeout": 5}
    with process(options.driver, "run", json.dumps(defaults | plan), stdout=subprocess.PIPE) as generator:
        for line in generator.stdout or ():
            event = json.loads(line)
            if event == "warming_up":
                meanwhile()
            elif "error" in event:
                raise RowError(event["error"])
            else:
                return dict(event)
    raise RowError("the load generator printed no report")


def error_ratio(report: LoadReport) -> float:
    """The share of the requests that failed, had an unknown outcome or returned a corrupt value."""
    counts: dict[str, int] = report["all"]
    return (counts["failed"] + counts["unknown"] + counts["corrupt"]) / max(counts["ended"], 1)
