"""All ratios of the report, with their goals."""

import dataclasses
import statistics
from collections.abc import Callable, Sequence

from comparison import disturbed, observed, turns
from comparison.results import Ratio, Results

NOT_SELECTED = "not selected"
CPU, P50 = "server_us_per_op", "p50_us"
# The targets of an open loop. The share of errors is one, because the latencies exclude failed requests.
TARGETS = {"p50_us": 1e3, "p95_us": 5e3, "p99_us": 1e4, "error_ratio": 0.001}
MULTIPLEXED = "64 outstanding on 6 connections, 100 B"
ONE_EACH = "64 connections, 1 outstanding on each, 100 B"
ALONE = "1 connection, 1 outstanding, 100 B"


@dataclasses.dataclass(frozen=True)
class RowRatio:
    """A ratio that is computed from rows. `values` returns one for each repetition."""

    ratio: Ratio
    rows: Sequence[str]
    values: Callable[[Results], list[float]]


@dataclasses.dataclass(frozen=True)
class Outcome:
    """The median and the range of a ratio, or the reason why it is `missing`."""

    shape: str
    goal: str | None
    value: float | None = None
    range: tuple[float, float] | None = None
    met: bool | None = None
    missing: str | None = None


def divide(ratio: Ratio, over: str, under: str, metric: str = "throughput") -> RowRatio:
    return RowRatio(ratio, (over, under), lambda results: results.quotients((over, metric), (under, metric)))


def targets(name: str, shape: str, row: str) -> RowRatio:
    ratio = Ratio(f"targets at {name}: worst of p50/1ms, p95/5ms, p99/10ms, errors/0.1%", shape, most=1)
    return RowRatio(ratio, [row], lambda results: [max(it[metric] / target for metric, target in TARGETS.items())
                                                   for it in results.samples.get(row, []) if it])


def throughput(name: str, shape: str, row: str) -> RowRatio:
    """It has no value if a repetition has failed."""
    return RowRatio(Ratio(f"{name}, per second, without errors", shape, 20_000), [row],
                    lambda results: results.figures(row, "throughput") if all(results.samples.get(row, [])) else [])


def command(name: str, row: str, least: float = 0.8) -> RowRatio:
    return divide(Ratio(name, "redis-benchmark -c 6 -P 16 -r 100000", least), f"single resp {row}", f"redis {row}")


FROM_ROWS = [
    divide(Ratio("CPU per quorum Set: etcd put / ours", MULTIPLEXED, 7), "etcd set 6x64", "cluster set 6x64", CPU),
    targets("10 k/s, 1 node", "open loop, Set, 10 k/s", "single set 10k/s"),
    targets("30 k/s, 3 nodes", "open loop, quorum Set, 30 k/s", "cluster set 30k/s"),
    # The generator needs more CPU time for gRPC than for the Redis protocol, so these compare the servers' CPU time.
    divide(Ratio("CPU: redis SET+WAIT 1 / quorum Set", ONE_EACH, 1.1), "redis-wait set 64x64", "cluster set 64x64", CPU),
    divide(Ratio("CPU: redis SET+WAIT 1 / quorum Set, pipelined",
                 "6 connections, 16 outstanding on each (redis: pipelined), 100 B"),
           "redis-wait set 6x96", "cluster set 6x96", CPU),
    divide(Ratio("CPU: redis SET / single Set", ONE_EACH, 0.5), "redis set 64x64", "single set 64x64", CPU),
    divide(Ratio("CPU: redis GET / single Get", ONE_EACH, 0.5), "redis get 64x64", "single get 64x64", CPU),
    divide(Ratio("quorum Set / bare tonic echo of the same messages", MULTIPLEXED, 0.75),
           "cluster set 6x64", "echo set 6x64"),
    divide(Ratio("CPU: quorum Set / bare tonic echo of the same messages", MULTIPLEXED, most=2.4),
           "cluster set 6x64", "echo set 6x64", CPU),
    divide(Ratio("quorum SET as redis / redis SET+WAIT 1", ONE_EACH, 1.5), "cluster resp set 64x64", "redis-wait set 64x64"),
    divide(Ratio("quorum SET as redis / redis SET+WAIT 1, pipelined",
                 "6 connections, 16 outstanding on each, pipelined, 100 B", 4),
           "cluster resp set 6x96", "redis-wait set 6x96"),
    *(command(f"single {it} as redis / redis {it}, pipelined", f"{it.lower()} 6x96") for it in ("SADD", "LPUSH", "ZADD")),
    command("single INCR as redis / redis INCR, pipelined, one key", "incr 6x96 one key"),
    command("single EVAL of INCR and EXPIRE as redis / redis EVAL, pipelined", "eval 6x96", 0.5),
    divide(Ratio("quorum HSET as redis / redis HSET+WAIT 1", "64 connections, 1 outstanding on each, 10 B", 0.8),
           "cluster resp hset 64x64 10B", "redis-wait hset 64x64 10B"),
    throughput("quorum HSETs as redis on one hash",
               "3 x redis-benchmark -c 10 -r 1000, one for each node, random fields and values",
               "cluster resp hset 30x30 one key"),
    throughput("quorum Sets with sync: batch", MULTIPLEXED, "synced set 6x64"),
    divide(Ratio("single PUBLISH as redis / redis PUBLISH, 50 subscribers",
                 "redis-benchmark -c 6 -P 16, 100 B, until the last message arrives", 0.8),
           "single resp publish 6x96", "redis publish 6x96"),
    divide(Ratio("cluster PUBLISH as redis / redis PUBLISH, 50 subscribers",
                 "the load of the row above, with publishers and subscribers spread over three nodes", 0.5),
           "cluster resp publish 6x96", "redis publish 6x96"),
    divide(Ratio("p50: quorum SET as redis / redis SET+WAIT 1, one at a time", ALONE, most=0.8),
           "cluster resp set 1x1", "redis-wait set 1x1", P50),
    divide(Ratio("p50: quorum Set / bare tonic echo, one at a time", ALONE, most=1.7),
           "cluster set 1x1", "echo set 1x1", P50),
    RowRatio(Ratio("p99 / p50 of quorum Set", "32 outstanding on 6 connections, 100 B", most=2.5), ["cluster set 6x32"],
             lambda results: results.quotients(("cluster set 6x32", "p99_us"), ("cluster set 6x32", P50))),
    *(divide(Ratio(f"quorum {it}: {name} / 100 B", "64 outstanding on 6 connections", 0.75),
             f"cluster {it.lower()} 6x64 {size}B", f"cluster {it.lower()} 6x64")
      for it in ("Set", "Get") for name, size in (("512 B", 512), ("1 KiB", 1024))),
    divide(Ratio("CPU per quorum Set: 6 nodes / 3 nodes", "24 outstanding and 2 connections for each node, 100 B", most=1.4),
           "six set 12x144", "cluster set 6x72", CPU),
    divide(Ratio("CPU per quorum Set: 6 nodes / 3 nodes, by clients that know the owners",
                 "the load of the row above, but each request goes to the first owner of its key"),
           "six set 12x144 to owners", "cluster set 6x72", CPU),
    divide(Ratio("quorum Get / bare tonic echo that answers with a value", MULTIPLEXED),
           "cluster get 6x64", "echo get 6x64"),
    divide(Ratio("CPU per Get: etcd linearizable get / quorum Get", MULTIPLEXED), "etcd get 6x64", "cluster get 6x64", CPU),
]


def outcome(results: Results, ratio: Ratio, values: Sequence[float], sources: Sequence[str]) -> Outcome:
    if not values:
        reasons = (results.missing[it] for it in sources if it in results.missing)
        return Outcome(ratio.shape, ratio.goal, missing=next(reasons, NOT_SELECTED))
    value = statistics.median(values)
    return Outcome(ratio.shape, ratio.goal, value, (min(values), max(values)), ratio.is_met(value))


def judge(results: Results) -> dict[str, Outcome]:
    """The outcome of each ratio, in the order of the report."""
    def measured(*ratios: Ratio) -> dict[str, Outcome]:
        return {it.name: outcome(results, it, results.values.get(it.name, []), [it.name]) for it in ratios}

    return (measured(*(it.ratio for it in turns.COMMON))
            | {it.ratio.name: outcome(results, it.ratio, it.values(results), it.rows) for it in FROM_ROWS}
            | measured(*disturbed.SLOWED, *disturbed.KILLED, observed.RATIO,
                       *(it.ratio for it in turns.CROWDS), turns.ERRORS, turns.READABLE))
