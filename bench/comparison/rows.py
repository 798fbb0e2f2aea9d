"""The *rows*, each of which is one load on one system."""

import concurrent.futures
import contextlib
import dataclasses
import hashlib
import os
import re
import subprocess
import time
from collections.abc import Sequence

import launcher
from clustering.systems import TIMEOUT_SECONDS, RowError

from comparison.commands import PUBLISH, Benchmark
from comparison.results import Options, Results, Sample, progress
from comparison.testbed import SYSTEMS, System, error_ratio, generate, installed

WRK = "wrk: GET /v1/keys, 64 connections, req/s"
KEY, ELEMENT = "k:__rand_int__", "element:__rand_int__"
PLAIN = ("get", "set")
COMMANDS = {
    "sadd": ("sadd", KEY, ELEMENT),
    "lpush": ("lpush", KEY, "value"),
    "zadd": ("zadd", KEY, "__rand_int__", ELEMENT),
    "incr": ("incr", "counter"),
    "eval": ("eval", "redis.call('incr',KEYS[1]) return redis.call('expire',KEYS[1],ARGV[1])", "1", KEY, "60"),
    "hset": ("hset", "hash", ELEMENT, "__rand_int__"),
    "publish": PUBLISH,
}
# The fields of the single hash. With 100 000, it would exceed `server.cache.max_value_size`.
FIELDS = 1000
# Outstanding requests per connection in an open loop. The limit is high, so that it delays no request.
OPEN_OUTSTANDING = 1024


@dataclasses.dataclass(frozen=True)
class Row:
    system: str
    command: str
    connections: int = 6
    in_flight: int = 64
    value_bytes: int = 100
    # Requests per second of an open loop. Without it, each answer triggers the next request.
    rate: int | None = None
    to_owners: bool = False
    # Whether clients use the Redis protocol of shard-cache.
    is_resp: bool = False
    has_one_key: bool = False

    def __str__(self) -> str:
        shape = f"{self.rate // 1000}k/s" if self.rate else f"{self.connections}x{self.in_flight}"
        return " ".join([self.system, *["resp"] * self.is_resp, self.command, shape,
                         *[f"{self.value_bytes}B"] * (self.value_bytes != 100), *["to owners"] * self.to_owners,
                         *["one key"] * self.has_one_key])

    def plan(self, system: System) -> dict[str, object]:
        # The echo server returns a fixed value. Other reads first write all keys, to replace values of other sizes.
        is_read, stores = self.command == "get", self.system != "echo"
        return {"protocol": "redis" if self.is_resp else system.protocol, "hashes": self.command == "hset",
                "reads": int(is_read), "load": is_read and stores, "verify": stores, "to_owners": self.to_owners,
                "rate": self.rate, "connections": self.connections, "in_flight": self.in_flight,
                "value_bytes": self.value_bytes}


def beside_redis(command: str, *, has_one_key: bool = False) -> list[Row]:
    return [Row(it, command, 6, 96, is_resp=it == "single", has_one_key=has_one_key) for it in ("single", "redis")]


# In the order of their measurement. The rows of a ratio are close together, so that they meet similar conditions.
ROWS = [
    *(Row(system, command) for command in ("set", "get") for system in ("echo", "cluster", "etcd")),
    Row("synced", "set"),
    Row("echo", "set", 1, 1), Row("cluster", "set", 1, 1), Row("cluster", "set", 1, 1, is_resp=True),
    Row("redis-wait", "set", 1, 1),
    Row("cluster", "set", 6, 32),
    Row("cluster", "set", 64), Row("redis-wait", "set", 64), Row("cluster", "set", 64, is_resp=True),
    Row("cluster", "set", 6, 96), Row("redis-wait", "set", 6, 96), Row("cluster", "set", 6, 96, is_resp=True),
    *(Row(system, command, 64) for command in ("set", "get") for system in ("single", "redis", "memcached")),
    *(Row("cluster", command, value_bytes=size) for command in ("set", "get") for size in (512, 1024)),
    Row("cluster", "set", 6, 72), Row("six", "set", 12, 144), Row("six", "set", 12, 144, to_owners=True),
    *beside_redis("sadd"), *beside_redis("lpush"), *beside_redis("zadd"), *beside_redis("incr", has_one_key=True),
    *beside_redis("eval"),
    Row("cluster", "hset", 64, value_bytes=10, is_resp=True), Row("redis-wait", "hset", 64, value_bytes=10),
    Row("cluster", "hset", 30, 30, is_resp=True, has_one_key=True),
    *beside_redis("publish"), Row("cluster", "publish", 6, 96, is_resp=True),
    Row("single", "set", 2, 2 * OPEN_OUTSTANDING, rate=10_000), Row("cluster", "set", 6, 6 * OPEN_OUTSTANDING, rate=30_000),
]


def machine_micros() -> float:
    """The time of a fixed computation on the slowest of all cores. It also reveals the load of other virtual machines."""
    def compute(block: bytes) -> float:
        began = time.perf_counter()
        # Releases the interpreter's lock.
        hashlib.sha256(block)
        return (time.perf_counter() - began) * 1e6

    cores = len(os.sched_getaffinity(0))
    with concurrent.futures.ThreadPoolExecutor(cores) as pool:
        return max(pool.map(compute, [b"x" * (4 << 20)] * cores))


def fill(options: Options, row: Row, system: System) -> None:
    """Writes all keys. Retries until the system is up."""
    plan = row.plan(system) | {"reads": 0, "load": True, "rate": None, "connections": 6, "in_flight": 64, "seconds": 0.01,
                               "warm_up": 0, "to_owners": False}

    def is_filled() -> bool:
        try:
            return bool(generate(options, system, plan))
        except RowError as error:
            progress(f"writing all keys to {row.system}: {error}")
            return False

    launcher.until(f"{row.system} has all keys", is_filled, TIMEOUT_SECONDS)


def sample(options: Options, row: Row, system: System) -> Sample:
    if row.command not in PLAIN:
        system.routes[0].call("FLUSHALL")
    # The load generator sends HSET to many keys, because `redis-benchmark` cannot send WAIT after each write.
    if row.command not in PLAIN and (row.command != "hset" or row.has_one_key):
        numbers = FIELDS if row.command == "hset" else options.keys
        benchmark = Benchmark(COMMANDS[row.command], row.connections, row.in_flight // row.connections, numbers)
        return benchmark.measure(system, options.keys // 5, options.seconds)
    report = generate(options, system, row.plan(system))
    return {"throughput": report["all"]["throughput"], "error_ratio": error_ratio(report),
            **{name: report["all"]["latency"][name] for name in ("p50_us", "p95_us", "p99_us", "p999_us", "max_us")},
            **{name: report["cpu"][name] or 0 for name in ("server_us_per_op", "client_us_per_op")}}


def wrk(options: Options, system: System) -> float:
    url = f"http://{system.nodes[0].addresses['http']}/v1/keys/bench-{0:026}"
    text = subprocess.run([installed("wrk"), "-t1", "-c64", f"-d{max(int(options.seconds), 1)}s", url], check=True,
                          capture_output=True, text=True).stdout
    if "Non-2xx" in text or not (rate := re.search(r"Requests/sec:\s*(\S+)", text)):
        raise RowError("wrk reported errors, or no request rate")
    return float(rate[1])


def measure_group(options: Options, results: Results, rows: Sequence[Row], *, has_wrk: bool = False) -> None:
    """Starts the systems of these rows, and measures the rows in turn in each repetition."""
    first_rows = {row.system: row for row in reversed([*rows, *[Row("cluster", "set")] * has_wrk])}
    with contextlib.ExitStack() as stack:
        running: dict[str, System] = {}
        for name, first in sorted(first_rows.items()):
            progress(f"starting {name}")
            with results.measuring(*(str(row) for row in rows if row.system == name)):
                system = stack.enter_context(SYSTEMS[name](options))
                fill(options, first, system)
                running[name], results.commands[name] = system, system.name
        was_resp = {name: row.is_resp for name, row in first_rows.items()}
        for repetition in range(1, options.repetitions + 1):
            for row in (it for it in rows if it.system in running):
                measured = None
                with results.measuring(str(row)):
                    # Only values written over gRPC expire. After a change of the protocol, the first overwrite of each key
                    # adds or removes an expiry, and must not count.
                    if row.command == "set" and was_resp[row.system] != row.is_resp:
                        fill(options, row, running[row.system])
                    was_resp[row.system], before = row.is_resp, machine_micros()
                    measured = sample(options, row, running[row.system]) | {"machine_us": (before + machine_micros()) / 2}
                    progress(f"{repetition} {row!s:<32} {measured['throughput']:9.0f}/s  p50 {measured['p50_us']:7.0f} µs  "
                             f"p99 {measured['p99_us']:7.0f} µs  errors {measured['error_ratio']:.3%}")
                results.samples[str(row)].append(measured)
            if has_wrk and "cluster" in running:
                with results.measuring(WRK):
                    results.values[WRK] = [max([wrk(options, running["cluster"]), *results.values[WRK]])]


def measure(options: Options, results: Results) -> None:
    rows = [row for row in ROWS if options.wants(str(row), "" if row.command in PLAIN else "commands")]
    closed = [it for it in rows if it.command in PLAIN and not it.rate]
    measure_group(options, results, closed, has_wrk=options.wants("wrk"))
    # These rows delete all keys, so they get new systems.
    measure_group(options, results, [it for it in rows if it.command not in PLAIN])
    # Open loops measure latency, so no other system may run beside them.
    for row in (it for it in rows if it.rate):
        measure_group(options, results, [row])
