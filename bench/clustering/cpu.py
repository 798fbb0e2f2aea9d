"""The part `cpu`: CPU time per pipelined command of three nodes on loopback, beside a Valkey primary with two replicas."""

import dataclasses
import statistics
import sys
from collections.abc import Sequence

from scaling.report import Report

from clustering import client, systems
from clustering.delay import LOOPBACK
from clustering.keys import EVALSHA, GET, INCR, SET, TWO_KEY_EVALSHA, VALUE, Keys
from clustering.options import Options

PIPELINE = 16
# Two connections for each node.
CONNECTIONS = 6


@dataclasses.dataclass(frozen=True)
class Row:
    """`commands` and `baseline` are whole pipelines for the nodes.

    `goal` is the highest ratio of their CPU times. Without a baseline, it is the highest ratio to Valkey.
    """

    title: str
    commands: Sequence[str]
    baseline_title: str = ""
    baseline: Sequence[str] = ()
    goal: float | None = None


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
    "set": Row("SET", pipelined(SET), goal=1.15),
    "incr": write("INCR", INCR),
    "hset": write("HSET", f"HSET hash:{{0}} field {{1}}{VALUE[client.NUMBER_BYTES:]}"),
    "expire": write("EXPIRE", "EXPIRE expiring:{0} 86400"),
    "del": write("DEL", "DEL deleted:{0}"),
    "set-nx": write("SET NX", f"SET new:{{0}} {VALUE} NX"),
    "script": write("script on one key", EVALSHA, 4),
    "script-two": Row("script on two keys", pipelined(TWO_KEY_EVALSHA)),
    "exec": Row("EXEC of two INCRs", client.repeated(["MULTI", INCR, "INCR counter:{1}", "EXEC"], PIPELINE)),
    "mset": write("MSET of ten", "MSET" + "".join(f" string:{{{index}}} {VALUE}" for index in range(10)), 40),
    "hget": read("HGET hash:{0} field"),
    "lindex": read("LINDEX list:{0} 0"),
    "sismember": read("SISMEMBER set:{0} member"),
    "zscore": read("ZSCORE sorted:{0} member"),
    "get-set": mixture("GET a, SET a, GET b, SET b", GET, SET),
    "set-incr": mixture("SET a, INCR b, SET c, INCR d", SET, "INCR counter:{1}"),
    "mixture": mixture("GET a, INCR b, HGET c, EXPIRE d", GET, "INCR counter:{1}", "HGET hash:{2} field",
                       "EXPIRE expiring:{3} 86400"),
}


def cpu_micros(keys: Keys, commands: Sequence[str], seconds: float) -> float:
    """The CPU time of all servers per command or transaction."""
    routes = keys.system.clients(CONNECTIONS, is_spread=True)
    return client.run(keys.system, routes, client.Pipeline(commands), keys.prepare(commands), seconds).cpu_micros / PIPELINE


def ratios(costs: Sequence[float], others: Sequence[float]) -> list[float]:
    return [cost / other for cost, other in zip(costs, others, strict=True)]


def compare(report: Report, row: Row, keys: Keys, valkey_keys: Keys, options: Options) -> list[str]:
    """The cells of a row. Its loads alternate, so that a drift of the machine's speed affects all."""
    repetitions, seconds = (3, 0.15) if options.is_quick else (5, 0.5)
    loads = [(valkey_keys, row.commands), (keys, row.commands)] + [(keys, row.baseline)] * bool(row.baseline)
    valkey, own, *baseline = zip(*([cpu_micros(*load, seconds) for load in loads] for _ in range(repetitions)), strict=True)
    to_valkey = ratios(own, valkey)
    judged = statistics.median(ratios(own, baseline[0]) if baseline else to_valkey)
    if row.goal is not None:
        report.at_most(f"CPU per {row.title} / {row.baseline_title or 'Valkey'}", judged, row.goal)
    return [f"{statistics.median(own):.1f}", f"{statistics.median(valkey):.1f}", f"{statistics.median(to_valkey):.2f}",
            f"{min(to_valkey):.2f} to {max(to_valkey):.2f}", f"{judged:.2f} of {row.baseline_title}" if baseline else ""]


def measure(report: Report, options: Options) -> None:
    count, lines = 16_000 if options.is_quick else 100_000, []
    for name in options.selected(ROWS):
        # Each row has new servers, so that its result does not depend on the rows before it.
        with systems.cluster(options.binary, [LOOPBACK] * 3) as cluster, systems.valkey([LOOPBACK] * 3) as valkey:
            print(f"cpu: {name}, nodes with the pids {','.join(map(str, cluster.pids))}", file=sys.stderr)
            try:
                cells = compare(report, ROWS[name], Keys(cluster, count), Keys(valkey, count), options)
            except systems.ROW_ERRORS as error:
                cells = [report.failed(f"cpu, {name}", error), "", "", "", ""]
        lines.append([f"`{name}`", ROWS[name].title, *cells])
    report.table("CPU time of all servers per pipelined command",
                  ("row", "command", "3 nodes, µs", "Valkey with two replicas, µs", "ratio", "range",
                   "relative to another load on the nodes"), lines)
