"""Writes RESULTS.md and RESULTS.json."""

import dataclasses
import json
from collections.abc import Iterable, Mapping, Sequence

from comparison.goals import NOT_SELECTED, Outcome
from comparison.results import METRICS, Options, Results
from comparison.rows import ROWS, WRK

# Parts of the names of the ratios and rows that the page omits. They restate a row, or another page has them.
UNPUBLISHED = ("targets at ", "per second, without errors", "in pairs / grouped", "CPU per quorum GET / quorum SET",
               "6 nodes / 3 nodes", "cluster set 6x72", "six set ")
# The ratios with which the page begins, each with its description there.
HEADLINES = {
    "quorum SET as redis / redis SET+WAIT 1":
        "Replicated SETs per second on three nodes, relative to Redis with two replicas and `WAIT 1`",
    "quorum SET as redis / redis SET+WAIT 1, pipelined": "The same, pipelined",
    "p50: quorum SET as redis / redis SET+WAIT 1, one at a time":
        "Median latency of one replicated SET, relative to that Redis",
    "unpipelined SET: one node / Redis or Valkey": "SETs per second on one node, relative to the faster of Redis and Valkey",
    "pipelined SET: one node / Redis or Valkey": "The same, pipelined",
    "unpipelined GET: one node / Redis or Valkey": "GETs per second on one node, relative to the faster of Redis and Valkey",
    "pipelined GET: one node / Redis or Valkey": "The same, pipelined",
    "CPU: redis SET / single Set": "Sets per CPU second over gRPC on one node, relative to Redis",
    "CPU per quorum Set: etcd put / ours": "CPU time of a replicated write in etcd, relative to three nodes",
    "share of requests that fail when one of three nodes is killed":
        "Share of the requests at the other nodes that fail when one of three is killed",
    "time until latency is normal after a kill, ms": "Milliseconds until their latency is normal again",
}
PAGE = """\
# Results of `make bench-load`

`make bench-load` writes this page from [one run](#conditions). Absolute figures depend on the machine and its other
load, so compare **ratios**. A ratio is computed within each repetition. The tables show the median and the range of all
repetitions. [README.md](README.md#comparison-with-other-systems) has the method.

## Summary

{summary}
## Other ratios

"single" is one shard-cache node. "as redis" means that clients use the Redis protocol of shard-cache.

{ratios}
## One node beside Redis and Valkey

These are the medians behind the ratios above. CPU time is in µs per request. [CLUSTER.md](CLUSTER.md) has the cost on
three nodes.

{costs}
## Rows

Medians over repetitions. `single` and `cluster` are one and three shard-cache nodes, `resp` is their Redis protocol,
and `echo` is a bare tonic server. `6x64` is 6 connections with 64 requests outstanding in all. `one key` is a single
counter or hash. CPU time is in µs per operation, over all processes of a system. In an open loop, latency counts from
the time at which a request was due. `machine` is the speed of a fixed computation before and after the row, relative to
the fastest run. Below 1, other programs used the processors. `redis-benchmark` has no figures for the empty columns.

{rows}{wrk}
## Conditions

`{command}`: {options.repetitions} repetitions, each with {options.seconds:.1f} s per row after {options.warm_up:.1f} s of \
warm-up. All systems run at the same
time, except for open loops, which run with one system at a time. {options.keys} keys of 32 bytes. The load generator is
one process with one thread.

{machine}
{systems}"""


def figure(value: float | None) -> str:
    """About three significant digits, and the whole integer part."""
    if not value:
        return "" if value is None else "0"
    size = abs(value)
    return format(value, ".0f" if size >= 100 else ".1f" if size >= 10 else ".2f" if size >= 0.01 else ".1e")


def span(values: Sequence[float] | None) -> str:
    return f"{figure(min(values))} - {figure(max(values))}" if values else ""


def table(columns: Sequence[str], lines: Iterable[Sequence[str]]) -> str:
    head, *rest = (f"| {' | '.join(it)} |\n" for it in (columns, *lines))
    return head + "|" + "---|" * len(columns) + "\n" + "".join(rest)


def ratios(outcomes: Iterable[tuple[str, Outcome]]) -> str:
    return table(("ratio", "shape", "value", "range"), (
        (name, it.shape, figure(it.value) or f"not measured: {it.missing}", span(it.range)) for name, it in outcomes))


def is_published(name: str) -> bool:
    return not any(part in name for part in UNPUBLISHED)


def row_cells(results: Results, row: str) -> list[str]:
    if not (machine := results.median(row, "machine_us")):
        return [row, f"not measured: {results.missing.get(row, NOT_SELECTED)}", *[""] * len(METRICS)]
    fastest = min(it for other in results.samples for it in results.figures(other, "machine_us"))
    rate, *rest = (figure(results.median(row, it)) for it in METRICS[:-1])
    return [row, rate, span(results.figures(row, "throughput")), *rest, figure(fastest / machine)]


def by_line(document: Mapping[str, object]) -> str:
    """JSON with one line for each member of a top-level object, so that a diff shows which rows have changed."""
    def members(indent: str, values: Mapping[str, object]) -> str:
        return ",\n".join(f"{indent}{json.dumps(name)}: " + (
            f"{{\n{members('    ', value)}\n  }}" if isinstance(value, dict) and value and values is document
            else json.dumps(value, separators=(",", ":"), sort_keys=True)) for name, value in sorted(values.items()))

    return f"{{\n{members('  ', document)}\n}}\n"


def write(options: Options, results: Results, outcomes: dict[str, Outcome], command: str, machine: dict[str, str]) -> None:
    (options.output / "RESULTS.md").write_text(PAGE.format(
        options=options, command=command,
        summary=ratios((description, outcomes[name]) for name, description in HEADLINES.items()),
        ratios=ratios(it for it in outcomes.items() if is_published(it[0]) and it[0] not in HEADLINES),
        costs=table(("load", *(f"{it}, {unit}" for unit in ("req/s", "CPU") for it in ("node", "Redis", "Valkey"))), (
            [name.removeprefix("CPU per ").partition(":")[0],
             *(figure(it[field]) for field in ("throughput", "cpu_us") for it in results.costs[name])]
            for name in outcomes if name in results.costs)),
        rows=table(("row", "req/s", "range", "p50 µs", "p95", "p99", "p99.9", "max", "server CPU", "client CPU", "errors",
                    "machine"), (row_cells(results, it) for it in map(str, ROWS) if is_published(it))),
        wrk="".join(f"\n{WRK}: {figure(it)}\n" for it in results.values.get(WRK, [])),
        machine=table(("", ""), sorted(machine.items())),
        systems=table(("system", "started as"),
                      ((name, f"`{it}`") for name, it in sorted(results.commands.items()) if name != "six"))))
    (options.output / "RESULTS.json").write_text(by_line({
        "machine": machine, "command": command, "systems": results.commands, "repetitions": options.repetitions,
        "seconds": options.seconds, "keys": options.keys, "not_measured": results.missing, "costs": results.costs,
        "figures": {name: values[0] for name, values in results.values.items() if len(values) == 1},
        "rows": {row: {"median": {it: results.median(row, it) for it in METRICS}, "samples": samples}
                 for row, samples in results.samples.items()},
        "ratios": {name: dataclasses.asdict(it) for name, it in outcomes.items()}}))
