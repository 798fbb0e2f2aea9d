"""The part `cpu`: CPU time per pipelined command of three nodes on loopback, relative to a baseline."""

import contextlib
import dataclasses
import statistics
import sys
from collections.abc import Sequence

from clustering import client, systems
from clustering.delay import LOOPBACK
from clustering.keys import EVALSHA, GET, INCR, SET, VALUE, Keys
from clustering.results import Options, Results

PIPELINE = 16
# Two connections for each node.
CONNECTIONS = 6


@dataclasses.dataclass(frozen=True)
class Row:
    """`commands` and `baseline` are whole pipelines. `goal` is the highest ratio of their CPU times."""

    title: str
    commands: Sequence[str]
    baseline_title: str
    baseline: Sequence[str]
    goal: float
    is_baseline_valkey: bool = False


def pipelined(*commands: str) -> list[str]:
    return client.repeated(commands, PIPELINE // len(commands))


def write(title: str, command: str, goal: float = 2) -> Row:
    return Row(title, pipelined(command), "SET", pipelined(SET), goal)


def read(command: str) -> Row:
    return Row(command.split()[0], pipelined(command), "GET", pipelined(GET), 1.2)


def mixture(title: str, *commands: str) -> Row:
    mixed = pipelined(*commands)
    grouped = [command for first in range(len(commands)) for command in mixed[first::len(commands)]]
    return Row(title, mixed, "the same, grouped", grouped, 2)


ROWS = {
    "incr": write("INCR", INCR),
    "hset": write("HSET", f"HSET hash:{{0}} field {{1}}{VALUE[client.NUMBER_BYTES:]}"),
    "expire": write("EXPIRE", "EXPIRE expiring:{0} 86400"),
    "del": write("DEL", "DEL deleted:{0}"),
    "set-nx": write("SET NX", f"SET new:{{0}} {VALUE} NX"),
    "script": write("script on one key", EVALSHA, 4),
    "mset": write("MSET of ten", "MSET" + "".join(f" string:{{{index}}} {VALUE}" for index in range(10)), 40),
    "hget": read("HGET hash:{0} field"),
    "lindex": read("LINDEX list:{0} 0"),
    "sismember": read("SISMEMBER set:{0} member"),
    "zscore": read("ZSCORE sorted:{0} member"),
    "set": Row("SET", pipelined(SET), "Valkey with two replicas", pipelined(SET), 1.15, is_baseline_valkey=True),
    "get-set": mixture("GET a, SET a, GET b, SET b", GET, SET),
    "set-incr": mixture("SET a, INCR b, SET c, INCR d", SET, "INCR counter:{1}"),
    "mixture": mixture("GET a, INCR b, HGET c, EXPIRE d", GET, "INCR counter:{1}", "HGET hash:{2} field",
                       "EXPIRE expiring:{3} 86400"),
}


def cpu_micros(keys: Keys, commands: Sequence[str], seconds: float) -> float:
    """The CPU time of all servers per command."""
    routes = keys.system.clients(CONNECTIONS, is_spread=True)
    return client.run(keys.system, routes, client.Pipeline(commands), keys.prepare(commands), seconds).cpu_micros / PIPELINE


def compare(results: Results, row: Row, keys: Keys, baseline_keys: Keys, options: Options) -> list[str]:
    """The cells of a row. The command and its baseline alternate, so that a drift of the machine's speed affects both."""
    repetitions, seconds = (3, 0.15) if options.is_quick else (5, 0.5)
    pairs = [(cpu_micros(keys, row.commands, seconds), cpu_micros(baseline_keys, row.baseline, seconds))
             for _ in range(repetitions)]
    ratios = [cost / baseline for cost, baseline in pairs]
    ratio = statistics.median(ratios)
    return [*(f"{statistics.median(costs):.2f}" for costs in zip(*pairs, strict=True)), f"{ratio:.2f}",
            f"{min(ratios):.2f} to {max(ratios):.2f}", results.verdict(f"at most {row.goal:g}", is_met=ratio <= row.goal)]


def measure(results: Results, options: Options) -> None:
    count, lines = 16_000 if options.is_quick else 100_000, []
    for name in options.selected(ROWS):
        row = ROWS[name]
        # Each row has new servers, so that its result does not depend on the rows before it.
        with contextlib.ExitStack() as stack:
            cluster = stack.enter_context(systems.cluster(options.binary, [LOOPBACK] * 3))
            print(f"cpu: {name}, nodes with the pids {','.join(map(str, cluster.pids))}", file=sys.stderr)
            try:
                keys = baseline_keys = Keys(cluster, count)
                if row.is_baseline_valkey:
                    baseline_keys = Keys(stack.enter_context(systems.valkey([LOOPBACK] * 3)), count)
                cells = compare(results, row, keys, baseline_keys, options)
            except systems.ROW_ERRORS as error:
                cells = ["", "", "", "", results.failed(f"cpu, {name}", error)]
        lines.append([f"`{name}`", row.title, row.baseline_title, *cells])
    results.table("CPU time per command of three nodes",
                  ("row", "command", "baseline", "CPU µs", "CPU µs of the baseline", "ratio", "range", "goal"), lines)
