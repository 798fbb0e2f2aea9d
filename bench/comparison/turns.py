"""The parts `common` and `transactions`. The sides of a ratio take short turns, so that all meet the same machine load."""

import contextlib
import dataclasses
import itertools
import math
import statistics
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence

from clustering import client
from clustering.client import Sample
from clustering.systems import ROW_ERRORS, SETTLE_SECONDS, TIMEOUT_SECONDS, RowError

from comparison.commands import VALUE, Benchmark, combine
from comparison.results import Options, Ratio, Results, progress
from comparison.testbed import SYSTEMS, System, error_ratio, generate

TURN_SECONDS = 0.25
PIPELINE = 16
KEY = "key:__rand_int__"
# The number of keys that each client of a transaction has for itself.
OWN_KEYS = 5000
# The number of keys in a pipeline that writes keys and reads them back.
READ_BACK_KEYS = 500
TRANSFER = "EVAL redis.call('DECR',KEYS[1]);return(redis.call('INCR',KEYS[2])) 2"
RIVALS = ("single", "redis", "valkey")
ERRORS = Ratio("error replies to all loads of `transactions`", "healthy clusters of 1, 3 and 5 nodes", most=0)
READABLE = Ratio("seconds until the keys of a killed coordinator are readable",
                 "10 connections run scripts on one of three nodes, which gets SIGKILL", most=2)
# Runs one turn. Returns the successful requests, and the number of failed ones.
Turn = Callable[[], tuple[Sample, int]]


@dataclasses.dataclass(frozen=True)
class Load:
    shape: str
    # Prepares a system for the load.
    begin: Callable[[Options, System], Turn]


class CountingPipeline(client.Pipeline):
    """Counts the pipelines with an error reply, instead of failing. Accepts misses and negative numbers."""

    def __init__(self, commands: Sequence[str]) -> None:
        super().__init__(commands)
        self.commands, self.errors = len(commands), 0

    def is_complete(self, replies: bytes) -> bool:
        has_error = replies.startswith(b"-") or b"\n-" in replies
        if not has_error and b"$-" not in replies:
            return replies.count(b"\n") >= self.reply_lines
        missing = self.commands
        for line in replies.split(b"\r\n")[:-1]:
            length = int(line[1:]) if line[:1] in (b"*", b"$") else -1
            missing += (max(length, 0) if line[:1] == b"*" else length >= 0) - 1
        self.errors += has_error and missing == 0
        return missing == 0


def numbers(values: Iterable[int]) -> Iterator[bytes]:
    return itertools.cycle([b"%012d" % it for it in values])


def own_numbers(number: int) -> Iterator[bytes]:
    return numbers(range(number * OWN_KEYS, (number + 1) * OWN_KEYS))


def fill(options: Options, system: System) -> None:
    """Stores the keys that `redis-benchmark` makes of KEY."""
    pipeline = client.Pipeline(client.repeated([f"SET key:{{0}} {VALUE}"], 100))
    keys = itertools.islice(numbers(range(options.keys)), math.ceil(options.keys / 100) * 100)
    client.run(system, system.routes, pipeline, keys, math.inf)


def timed(system: System, send: Callable[[], tuple[int, float]]) -> Sample:
    """`send` returns the number of its requests, and their duration."""
    before = system.cpu_seconds()
    count, seconds = send()
    time.sleep(SETTLE_SECONDS)
    return Sample(count, seconds, system.cpu_seconds() - before)


def benchmark(*words: str, connections: int = 6, pipeline: int = PIPELINE) -> Load:
    def begin(options: Options, system: System) -> Turn:
        if words[0] not in ("INCR", "HSET"):
            fill(options, system)
        command = Benchmark(words, connections, pipeline, options.keys)

        def send(total: float) -> tuple[int, float]:
            requests = [command.whole(total / len(system.routes))] * len(system.routes)
            return sum(requests), sum(requests) / combine(command.send(system, requests), requests)["throughput"]

        # A turn of `redis-benchmark` has a number of requests, which two trials estimate.
        total = 2000.0
        for _ in range(2):
            count, seconds = send(total)
            total = count / seconds * 2 * TURN_SECONDS
        return lambda: (timed(system, lambda: send(total)), 0)

    return Load(f"redis-benchmark -c {connections}{f' -P {pipeline}' * (pipeline > 1)} -r 100000, 100 B", begin)


def begin_get_many(options: Options, system: System) -> Turn:
    def send() -> tuple[int, float]:
        report = generate(options, system, {"protocol": "get_many", "reads": 1, "in_flight": 6 * PIPELINE,
                                            "seconds": TURN_SECONDS, "warm_up": 0})
        if error_ratio(report) or report["all"]["misses"]:
            raise RowError("GetMany has not returned all values")
        return report["all"]["ok"], report["seconds"]

    fill(options, system)
    return lambda: (timed(system, send), 0)


def pipelines(shape: str, commands: Sequence[str], clients: int = 6,
              numbers_of: Callable[[int], Iterator[bytes]] | None = own_numbers) -> Load:
    """Each client sends the commands, and waits for their replies. Without `numbers_of`, all use the keys of `fill`."""
    def begin(options: Options, system: System) -> Turn:
        pipeline, routes = CountingPipeline(commands), system.clients(clients, is_spread=True)
        if numbers_of is None:
            fill(options, system)
        scattered = numbers(it * 7919 % options.keys for it in range(0 if numbers_of else options.keys))
        requests = [pipeline.requests(numbers_of(it) if numbers_of else scattered) for it in range(clients)]

        def turn(seconds: float = TURN_SECONDS) -> tuple[Sample, int]:
            def send() -> tuple[int, float]:
                began, pipeline.errors = time.monotonic(), 0
                count = client.exchange(dict(zip(connections, requests, strict=True)), pipeline, began + seconds)
                return count - pipeline.errors, time.monotonic() - began

            with contextlib.ExitStack() as stack:
                connections = [stack.enter_context(contextlib.closing(it.connect())) for it in routes]
                for connection in connections:
                    connection.call(b"PING")
                return timed(system, send), pipeline.errors

        turn(options.seconds / 3)
        return turn

    return Load(shape, begin)


def read_back(*, is_paired: bool) -> Load:
    commands = client.repeated([f"SET key:{{0}} {VALUE}", "GET key:{0}"], READ_BACK_KEYS)
    return pipelines("one connection to each of three nodes, pipelines of 500 SETs and 500 GETs, 100 B",
                     commands if is_paired else commands[::2] + commands[1::2], 3, None)


@dataclasses.dataclass(frozen=True)
class Comparison:
    """The throughput of the first side, relative to the best other one. If `is_cpu`, its CPU time per request."""

    ratio: Ratio
    sides: Sequence[tuple[str, Load]]
    is_cpu: bool = False

    def quotient(self, totals: Sequence[Sample]) -> float:
        if self.is_cpu:
            return totals[0].cpu_micros / min(it.cpu_micros for it in totals[1:])
        return totals[0].rate / max(it.rate for it in totals[1:])


def rivals(name: str, load: Load, least: float) -> Comparison:
    return Comparison(Ratio(f"{name}: one node / Redis or Valkey", load.shape, least), [(it, load) for it in RIVALS])


def cpu(name: str, *sides: tuple[str, Load], most: float | None = None) -> Comparison:
    return Comparison(Ratio(name, sides[0][1].shape, most=most), sides, is_cpu=True)


def threads(name: str, load: Load) -> Comparison:
    return Comparison(Ratio(f"{name}: default threads / one thread", load.shape, 1), [("threaded", load), ("single", load)])


def crowd(name: str, system: str, shape: str, keys: str, numbers_of: Callable[[int], Iterator[bytes]]) -> Comparison:
    sides = [(system, pipelines(shape, [f"{TRANSFER} {keys}"], clients, numbers_of)) for clients in (30, 1)]
    return Comparison(Ratio(f"30 clients / 1 client, {name}{', 5 nodes' * (system == 'five')}", shape, 1), sides)


GET, SET, MGET = benchmark("GET", KEY), benchmark("SET", KEY, VALUE), benchmark("MGET", *[KEY] * 20)
UNPIPELINED_GET = benchmark("GET", KEY, connections=64, pipeline=1)
SCRIPT_COMMANDS, OWN_COUNTERS = [f"{TRANSFER} number:{{0}} number:{{1}}"], "6 connections, two counters of their own"
SCRIPT = pipelines(OWN_COUNTERS, SCRIPT_COMMANDS)
EXEC = pipelines(OWN_COUNTERS, ["MULTI", "DECRBY number:{0} 1", "INCRBY number:{1} 1", "EXEC"])
COMMON = [
    rivals("pipelined SET", SET, 1.25),
    rivals("pipelined GET", GET, 1.25),
    rivals("unpipelined SET", benchmark("SET", KEY, VALUE, connections=64, pipeline=1), 1),
    rivals("unpipelined GET", UNPIPELINED_GET, 1),
    rivals("MGET of 20", MGET, 1),
    rivals("MSET of 10", benchmark("MSET", *[KEY, VALUE] * 10), 1),
    rivals("INCR", benchmark("INCR", KEY), 1),
    rivals("HSET of one hash", benchmark("HSET", "myhash", "element:__rand_int__", VALUE), 1.23),
    rivals("HSET of many hashes", benchmark("HSET", KEY, "field", "__rand_int__"), 1.23),
    cpu("CPU per EXEC on two keys: one node / Redis or Valkey", *((it, EXEC) for it in RIVALS)),
    cpu("CPU per script on two keys: one node / Redis or Valkey", *((it, SCRIPT) for it in RIVALS)),
    cpu("CPU per GetMany of 20: one node / MGET of Redis or Valkey",
        ("single", Load("6 connections, 16 outstanding on each, 100 B", begin_get_many)), ("redis", MGET), ("valkey", MGET)),
    threads("pipelined GET", GET),
    threads("pipelined SET", SET),
    threads("unpipelined GET", UNPIPELINED_GET),
    cpu("CPU per quorum GET / quorum SET", ("cluster", GET), ("cluster", SET), most=0.5),
    cpu("CPU of SET and GET in pairs / grouped", *(("cluster", read_back(is_paired=it)) for it in (True, False)), most=1.5),
]
CROWDS = [comparison for system in ("cluster", "five") for comparison in (
    crowd("same keys", system, "a script on the same two counters", "one:{0} other:{0}", lambda _: numbers([0])),
    crowd("hot key", system, "a script on one shared counter and one of the client's own", "own:{0} hot",
          lambda number: numbers([number])))]
SET_TEXT = f"SET text:{{0}} {VALUE}"
# The loads of `transactions` that only count error replies, by system.
WRITES = [SCRIPT, EXEC, pipelines("", ["MSET" + "".join(f" text:{{{it}}} {VALUE}" for it in range(10))]),
          pipelines("", client.repeated([SET_TEXT, "HSET hash:{0} field {0}", "SADD set:{0} {0}", "INCR number:{0}"], 4))]
CHECKED = {"single": WRITES, "cluster": [
    *(pipelines("", client.repeated([it], PIPELINE)) for it in (SET_TEXT, "GET text:{0}", "INCR number:{0}")),
    pipelines("", ["MGET" + "".join(f" text:{{{it}}}" for it in range(10))]), *WRITES]}


def alternate(options: Options, turns: Sequence[Turn]) -> tuple[list[Sample], int]:
    """One repetition. Returns the totals of each side, and the number of all errors."""
    rounds: list[list[tuple[Sample, int]]] = []
    while sum(it[0][0].seconds for it in rounds) < options.seconds:
        rounds.append([turn() for turn in turns])
    sides = [[sample for sample, _ in side] for side in zip(*rounds, strict=True)]
    totals = [Sample(sum(it.count for it in side), sum(it.seconds for it in side), sum(it.cpu_seconds for it in side))
              for side in sides]
    return totals, sum(errors for it in rounds for _, errors in it)


def compare(options: Options, results: Results, comparison: Comparison, *, allows_errors: bool) -> int:
    """Returns the number of errors. Starts new servers, so that no comparison inherits the keys of another one."""
    name, systems = comparison.ratio.name, tuple(system for system, _ in comparison.sides)
    repetitions, all_errors = [], 0
    with contextlib.ExitStack() as stack:
        running = {it: stack.enter_context(SYSTEMS[it](options)) for it in dict.fromkeys(systems)}
        turns = [load.begin(options, running[system]) for system, load in comparison.sides]
        for repetition in range(1, options.repetitions + 1):
            totals, errors = alternate(options, turns)
            if errors and not allows_errors:
                raise RowError("a server has replied with errors")
            progress(f"{repetition} {name}: " + "; ".join(
                f"{system} {it.rate:.0f}/s, CPU {it.cpu_micros:.2f} µs" for system, it in zip(systems, totals, strict=True)))
            repetitions.append(totals)
            all_errors += errors
    results.values[name] = list(map(comparison.quotient, repetitions))
    if systems == RIVALS:
        results.costs[name] = [{"throughput": statistics.median(it.rate for it in side),
                                "cpu_us": statistics.median(it.cpu_micros for it in side)}
                               for side in zip(*repetitions, strict=True)]
    return all_errors


def count_errors(options: Options, name: str) -> int:
    with SYSTEMS[name](options) as system:
        turns = (load.begin(options, system) for load in CHECKED[name])
        return sum(alternate(options, [turn])[1] for turn in turns for _ in range(options.repetitions))


def seconds_until_readable(options: Options) -> float:
    """Kills a node in the middle of its transactions, and reads their keys through another node."""
    pipeline, latest, killed = CountingPipeline(SCRIPT_COMMANDS), {}, []

    def requests(number: int) -> Iterator[bytes]:
        own = own_numbers(number)
        while True:
            latest[number] = [next(own), next(own)]
            yield pipeline.format(iter(latest[number])) or b""

    def kill() -> None:
        killed.append(time.monotonic())
        system.nodes[2].process.kill()

    with SYSTEMS["cluster"](options) as system, contextlib.ExitStack() as stack:
        writers = {stack.enter_context(contextlib.closing(system.routes[2].connect())): requests(it) for it in range(10)}
        timer = threading.Timer(2 * TURN_SECONDS, kill)
        timer.start()
        stack.callback(timer.cancel)
        with contextlib.suppress(*ROW_ERRORS):
            client.exchange(writers, pipeline, time.monotonic() + TIMEOUT_SECONDS)
        if not killed:
            raise RowError("the load has ended before the kill")
        reply = system.routes[0].call("MGET", *(f"number:{it.decode()}" for pair in latest.values() for it in pair))
        if any(it.kind == b"-" for it in reply.items):
            raise RowError(f"MGET: {reply}")
        return time.monotonic() - killed[0]


def measure(options: Options, results: Results) -> None:
    crowds = [it for it in CROWDS if options.wants("transactions", it.ratio.name, ERRORS.name)]
    errors = []
    for comparison in crowds:
        with results.measuring(comparison.ratio.name, ERRORS.name):
            errors.append(compare(options, results, comparison, allows_errors=True))
    for name in CHECKED if options.wants("transactions", ERRORS.name) else ():
        with results.measuring(ERRORS.name):
            errors.append(count_errors(options, name))
    if errors and ERRORS.name not in results.missing:
        results.values[ERRORS.name] = [sum(errors)]
    if options.wants("transactions", READABLE.name):
        with results.measuring(READABLE.name):
            results.values[READABLE.name] = [seconds_until_readable(options) for _ in range(options.repetitions)]
    for comparison in (it for it in COMMON if options.wants("common", it.ratio.name)):
        with results.measuring(comparison.ratio.name):
            compare(options, results, comparison, allows_errors=False)
