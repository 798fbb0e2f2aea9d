//! The ratios that `make bench-load` reports, with their goals. Most compare two *rows* of the results table. A row is
//! one system under one load.

use serde::Serialize;

use crate::{
    common_commands,
    results::{Metric, Results, median},
    transactions,
};

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Goal {
    AtLeast(f64),
    AtMost(f64),
    /// The ratio is reported for comparison only.
    None,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Source {
    /// A metric of the first row divided by a metric of the second row. The strings are row ids. Each row is measured
    /// several times, and the result is the median quotient of these repetitions.
    Rows((&'static str, Metric), (&'static str, Metric)),
    /// Compares a row that has a fixed request rate with its latency and error targets. The value is the largest of
    /// these quotients: p50 / 1 ms, p95 / 5 ms, p99 / 10 ms, share of errors / 0.1 %. A value above 1 means that the
    /// row misses a target.
    Targets(&'static str),
    /// Requests per second of a row. There is no value if a repetition failed.
    Throughput(&'static str),
    /// The result with this name, from a measurement that is not a row.
    Single(&'static str),
    /// Like `Single`, with a result for each repetition.
    Repeated(&'static str),
}

pub(crate) struct Ratio {
    pub(crate) name: &'static str,
    pub(crate) shape: &'static str,
    pub(crate) goal: Goal,
    pub(crate) source: Source,
}

/// The result of a ratio, or the reason why it was not measured.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub(crate) struct Outcome {
    #[serde(skip)]
    pub(crate) name: &'static str,
    pub(crate) shape: &'static str,
    /// `None` if it was not measured.
    pub(crate) value: Option<f64>,
    /// Lowest and highest value of all repetitions.
    pub(crate) range: Option<(f64, f64)>,
    pub(crate) goal: Option<String>,
    /// `None` without a goal or without a value.
    pub(crate) met: Option<bool>,
    /// Why there is no value.
    pub(crate) missing: Option<String>,
}

impl Outcome {
    /// Whether the run has tried to measure the ratio.
    pub(crate) fn is_selected(&self) -> bool {
        self.missing.as_deref() != Some(NOT_SELECTED)
    }
}

const NOT_SELECTED: &str = "not selected";

/// Name of the result: (peak memory - 64 MiB) / `max_memory`, while clients write more keys than fit into memory. The
/// 64 MiB are what a node may use in addition to `max_memory`.
pub(crate) const CHURN: &str = "memory under churn";

/// Name of the result: nanoseconds to look up the owners of a key.
pub(crate) const LOOKUP: &str = "owner lookup among 1000 nodes, ns";
/// Name of the result: CPU time per operation with traces and metric scrapes, divided by the CPU time without them.
pub(crate) const OBSERVED: &str = "CPU with traces and scrapes / without";
/// Name of the result: the highest HTTP request rate. No ratio uses it.
pub(crate) const WRK: &str = "wrk: GET /v1/keys, 64 connections, req/s";

// Names of the results with a slow or killed node.
pub(crate) const SLOWED_LATER: &str = "increase of the Get p99 with one peer slowed, ms";
pub(crate) const SLOWED_EXTRA: &str = "share of hedged Gets with one peer slowed";
pub(crate) const KILLED_FAILED: &str =
    "share of requests that fail when one of three nodes is killed";
pub(crate) const KILLED_BACK: &str = "time until latency is normal after a kill, ms";

const THROUGHPUT: Metric = |one| one.throughput;
const SERVER: Metric = |one| one.server_us_per_op;
const P50: Metric = |one| one.p50_us;
const P99: Metric = |one| one.p99_us;

/// Error target of `Source::Targets`: the highest share of requests that may fail.
const ERROR_RATIO_MAX: f64 = 0.001;

const MULTIPLEXED: &str = "64 outstanding on 6 connections, 100 B";
const ONE_EACH: &str = "64 connections, 1 outstanding on each, 100 B";
const SIXTEEN_EACH: &str = "6 connections, 16 outstanding on each (redis: pipelined), 100 B";
const PIPELINED: &str = "6 connections, 16 outstanding on each, pipelined, 100 B";

const REDIS_BENCHMARK: &str = "redis-benchmark -c 6 -P 16 -r 100000";

const fn rows(over: &'static str, under: &'static str, metric: Metric) -> Source {
    Source::Rows((over, metric), (under, metric))
}

/// A ratio of the throughputs of two rows that `redis-benchmark` measures. Its goal is at least `least`.
const fn command(name: &'static str, over: &'static str, under: &'static str, least: f64) -> Ratio {
    Ratio {
        name,
        shape: REDIS_BENCHMARK,
        goal: Goal::AtLeast(least),
        source: rows(over, under, THROUGHPUT),
    }
}

const RATIOS: [Ratio; 39] = [
    Ratio {
        name: "CPU per quorum Set: etcd put / ours",
        shape: MULTIPLEXED,
        goal: Goal::AtLeast(7.0),
        source: rows("etcd set 6x64", "cluster set 6x64", SERVER),
    },
    Ratio {
        name: "targets at 10 k/s, 1 node: worst of p50/1ms, p95/5ms, p99/10ms, errors/0.1%",
        shape: "open loop, Set, 10 k/s",
        goal: Goal::AtMost(1.0),
        source: Source::Targets("single set 10k/s"),
    },
    Ratio {
        name: "targets at 30 k/s, 3 nodes: worst of p50/1ms, p95/5ms, p99/10ms, errors/0.1%",
        shape: "open loop, quorum Set, 30 k/s",
        goal: Goal::AtMost(1.0),
        source: Source::Targets("cluster set 30k/s"),
    },
    Ratio {
        name: "memory under churn: (peak RSS - 64 MiB) / max_memory",
        shape: "1 node, max_memory 256 MiB",
        goal: Goal::AtMost(1.05),
        source: Source::Single(CHURN),
    },
    Ratio {
        name: "quorum Set / redis SET+WAIT 1",
        shape: ONE_EACH,
        goal: Goal::AtLeast(1.1),
        source: rows("cluster set 64x64", "redis-wait set 64x64", THROUGHPUT),
    },
    Ratio {
        name: "quorum Set / redis SET+WAIT 1, pipelined",
        shape: SIXTEEN_EACH,
        goal: Goal::None,
        source: rows("cluster set 6x96", "redis-wait set 6x96", THROUGHPUT),
    },
    Ratio {
        name: "quorum Set / bare tonic echo of the same messages",
        shape: MULTIPLEXED,
        goal: Goal::AtLeast(0.75),
        source: rows("cluster set 6x64", "echo set 6x64", THROUGHPUT),
    },
    Ratio {
        name: "CPU: quorum Set / bare tonic echo of the same messages",
        shape: MULTIPLEXED,
        goal: Goal::AtMost(2.4),
        source: rows("cluster set 6x64", "echo set 6x64", SERVER),
    },
    Ratio {
        name: "single Set / redis SET",
        shape: ONE_EACH,
        goal: Goal::AtLeast(0.5),
        source: rows("single set 64x64", "redis set 64x64", THROUGHPUT),
    },
    Ratio {
        name: "single Get / redis GET",
        shape: ONE_EACH,
        goal: Goal::AtLeast(0.5),
        source: rows("single get 64x64", "redis get 64x64", THROUGHPUT),
    },
    Ratio {
        name: "quorum SET as redis / redis SET+WAIT 1",
        shape: ONE_EACH,
        goal: Goal::AtLeast(1.5),
        source: rows("cluster resp set 64x64", "redis-wait set 64x64", THROUGHPUT),
    },
    Ratio {
        name: "quorum SET as redis / redis SET+WAIT 1, pipelined",
        shape: PIPELINED,
        goal: Goal::AtLeast(4.0),
        source: rows("cluster resp set 6x96", "redis-wait set 6x96", THROUGHPUT),
    },
    command(
        "single SADD as redis / redis SADD, pipelined",
        "single resp sadd 6x96",
        "redis sadd 6x96",
        0.8,
    ),
    command(
        "single LPUSH as redis / redis LPUSH, pipelined",
        "single resp lpush 6x96",
        "redis lpush 6x96",
        0.8,
    ),
    command(
        "single ZADD as redis / redis ZADD, pipelined",
        "single resp zadd 6x96",
        "redis zadd 6x96",
        0.8,
    ),
    command(
        "single INCR as redis / redis INCR, pipelined, one key",
        "single resp incr 6x96 one key",
        "redis incr 6x96 one key",
        0.8,
    ),
    command(
        "single EVAL of INCR and EXPIRE as redis / redis EVAL, pipelined",
        "single resp eval 6x96",
        "redis eval 6x96",
        0.5,
    ),
    Ratio {
        name: "quorum HSET as redis / redis HSET+WAIT 1",
        shape: "64 connections, 1 outstanding on each, 10 B",
        goal: Goal::AtLeast(0.8),
        source: rows(
            "cluster resp hset 64x64 10B",
            "redis-wait hset 64x64 10B",
            THROUGHPUT,
        ),
    },
    Ratio {
        name: "quorum HSETs as redis on one hash, per second, without errors",
        shape: "3 x redis-benchmark -c 10 -r 1000, one for each node, random fields and values",
        goal: Goal::AtLeast(20_000.0),
        source: Source::Throughput("cluster resp hset 30x30 one key"),
    },
    Ratio {
        name: "quorum Sets with sync: batch, per second, without errors",
        shape: MULTIPLEXED,
        goal: Goal::AtLeast(20_000.0),
        source: Source::Throughput("synced set 6x64"),
    },
    Ratio {
        name: "single PUBLISH as redis / redis PUBLISH, 50 subscribers",
        shape: "redis-benchmark -c 6 -P 16, 100 B, until the last message arrives",
        goal: Goal::AtLeast(0.8),
        source: rows("single resp publish 6x96", "redis publish 6x96", THROUGHPUT),
    },
    Ratio {
        name: "cluster PUBLISH as redis / redis PUBLISH, 50 subscribers",
        shape: "the load of the row above, with publishers and subscribers spread over three nodes",
        goal: Goal::AtLeast(0.5),
        source: rows(
            "cluster resp publish 6x96",
            "redis publish 6x96",
            THROUGHPUT,
        ),
    },
    Ratio {
        name: "p50: quorum SET as redis / redis SET+WAIT 1, one at a time",
        shape: "1 connection, 1 outstanding, 100 B",
        goal: Goal::AtMost(0.8),
        source: rows("cluster resp set 1x1", "redis-wait set 1x1", P50),
    },
    Ratio {
        name: "p50: quorum Set / bare tonic echo, one at a time",
        shape: "1 connection, 1 outstanding, 100 B",
        goal: Goal::AtMost(1.7),
        source: rows("cluster set 1x1", "echo set 1x1", P50),
    },
    Ratio {
        name: "p99 / p50 of quorum Set",
        shape: "32 outstanding on 6 connections, 100 B",
        goal: Goal::AtMost(2.5),
        source: Source::Rows(("cluster set 6x32", P99), ("cluster set 6x32", P50)),
    },
    Ratio {
        name: "quorum Set: 512 B / 100 B",
        shape: "64 outstanding on 6 connections",
        goal: Goal::AtLeast(0.75),
        source: rows("cluster set 6x64 512B", "cluster set 6x64", THROUGHPUT),
    },
    Ratio {
        name: "quorum Set: 1 KiB / 100 B",
        shape: "64 outstanding on 6 connections",
        goal: Goal::AtLeast(0.75),
        source: rows("cluster set 6x64 1024B", "cluster set 6x64", THROUGHPUT),
    },
    Ratio {
        name: "quorum Get: 512 B / 100 B",
        shape: "64 outstanding on 6 connections",
        goal: Goal::AtLeast(0.75),
        source: rows("cluster get 6x64 512B", "cluster get 6x64", THROUGHPUT),
    },
    Ratio {
        name: "quorum Get: 1 KiB / 100 B",
        shape: "64 outstanding on 6 connections",
        goal: Goal::AtLeast(0.75),
        source: rows("cluster get 6x64 1024B", "cluster get 6x64", THROUGHPUT),
    },
    Ratio {
        name: "CPU per quorum Set: 6 nodes / 3 nodes",
        shape: "24 outstanding and 2 connections for each node, 100 B",
        goal: Goal::AtMost(1.4),
        source: rows("six set 12x144", "cluster set 6x72", SERVER),
    },
    Ratio {
        name: "CPU per quorum Set: 6 nodes / 3 nodes, by clients that know the owners",
        shape: "the load of the row above, but each request goes to the first owner of its key",
        goal: Goal::None,
        source: rows("six set 12x144 to owners", "cluster set 6x72", SERVER),
    },
    Ratio {
        name: SLOWED_LATER,
        shape: "open loop, 10 k/s, 90 % Gets at two nodes; the third is paused for 50 of every 200 ms",
        goal: Goal::AtMost(10.0),
        source: Source::Single(SLOWED_LATER),
    },
    Ratio {
        name: SLOWED_EXTRA,
        shape: "the load of the row above; hedges / Gets",
        goal: Goal::AtMost(0.05),
        source: Source::Single(SLOWED_EXTRA),
    },
    Ratio {
        name: KILLED_FAILED,
        shape: "open loop at 70 % of the sustained rate (p99 < 10 ms), 90 % Gets at two nodes; the third is killed",
        goal: Goal::AtMost(0.001),
        source: Source::Single(KILLED_FAILED),
    },
    Ratio {
        name: KILLED_BACK,
        shape: "the load of the row above; until the p99 of 100 ms is at most twice the usual one plus 1 ms",
        goal: Goal::AtMost(500.0),
        source: Source::Single(KILLED_BACK),
    },
    Ratio {
        name: "quorum Get / bare tonic echo that answers with a value",
        shape: MULTIPLEXED,
        goal: Goal::None,
        source: rows("cluster get 6x64", "echo get 6x64", THROUGHPUT),
    },
    Ratio {
        name: "CPU per Get: etcd linearizable get / quorum Get",
        shape: MULTIPLEXED,
        goal: Goal::None,
        source: rows("etcd get 6x64", "cluster get 6x64", SERVER),
    },
    Ratio {
        name: "owner lookup, ns",
        shape: "1000 nodes, 16384 slots, one thread",
        goal: Goal::AtMost(10.0),
        source: Source::Single(LOOKUP),
    },
    Ratio {
        name: "CPU per op with 1 % trace sampling and a scrape each second / without both",
        shape: "12 pairs (--quick: 2), Set and Get in turn; spans go to a collector",
        goal: Goal::AtMost(1.05),
        source: Source::Single(OBSERVED),
    },
];

pub(crate) fn judge(results: &Results) -> Vec<Outcome> {
    let all = common_commands::ratios()
        .chain(RATIOS)
        .chain(transactions::ratios());
    all.map(|ratio| ratio.judge(results)).collect()
}

impl Ratio {
    fn judge(&self, results: &Results) -> Outcome {
        let missing;
        let figures = match self.source {
            Source::Rows(over, under) => {
                missing = reason(results, &[over.0, under.0]);
                results.quotients(over, under)
            }
            Source::Targets(row) => {
                missing = reason(results, &[row]);
                results
                    .samples(row)
                    .iter()
                    .flatten()
                    .map(|one| {
                        // The share of errors is a target too, because the latencies exclude failed requests.
                        (one.p50_us / 1e3)
                            .max(one.p95_us / 5e3)
                            .max(one.p99_us / 1e4)
                            .max(one.error_ratio / ERROR_RATIO_MAX)
                    })
                    .collect()
            }
            Source::Throughput(row) => {
                missing = reason(results, &[row]);
                let samples = results.samples(row).iter();
                let figures: Option<Vec<f64>> =
                    samples.map(|one| Some(one.as_ref()?.throughput)).collect();
                figures.unwrap_or_default()
            }
            Source::Repeated(name) => {
                missing = results.missing.get(name).cloned();
                results.repeated.get(name).cloned().unwrap_or_default()
            }
            Source::Single(name) => {
                missing = results.missing.get(name).cloned();
                results.single.get(name).copied().into_iter().collect()
            }
        };
        let least = figures.iter().copied().min_by(f64::total_cmp);
        let most = figures.iter().copied().max_by(f64::total_cmp);
        let value = median(figures);
        Outcome {
            name: self.name,
            shape: self.shape,
            value,
            range: least.zip(most),
            goal: self.goal.text(),
            met: value.and_then(|value| self.goal.is_met(value)),
            missing: match value {
                Some(_) => None,
                None => missing.or_else(|| Some(NOT_SELECTED.to_owned())),
            },
        }
    }
}

/// Why one of these rows was not measured.
fn reason(results: &Results, rows: &[&str]) -> Option<String> {
    rows.iter()
        .find_map(|row| results.missing.get(*row).cloned())
}

impl Goal {
    /// The goal for CPU time relative to an earlier binary.
    pub(crate) const NO_REGRESSION: Self = Self::AtMost(1.03);

    fn text(self) -> Option<String> {
        match self {
            Self::AtLeast(bound) => Some(format!(">= {bound}")),
            Self::AtMost(bound) => Some(format!("<= {bound}")),
            Self::None => None,
        }
    }

    fn is_met(self, value: f64) -> Option<bool> {
        match self {
            Self::AtLeast(bound) => Some(value >= bound),
            Self::AtMost(bound) => Some(value <= bound),
            Self::None => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{results::Sample, rows::ROWS};

    fn find(results: &Results, name: &str) -> Outcome {
        let all = judge(results);
        all.into_iter()
            .find(|outcome| outcome.name.starts_with(name))
            .unwrap()
    }

    #[test]
    fn a_ratio_meets_or_misses_its_goal_or_has_a_reason() {
        let mut results = Results::default();
        let sample = |throughput, server_us_per_op| {
            Some(Sample {
                throughput,
                server_us_per_op,
                ..Sample::default()
            })
        };
        results.add("cluster set 6x64", 0, sample(80.0, 20.0));
        results.add("echo set 6x64", 0, sample(100.0, 5.0));
        let absent = "etcd is not installed";
        results
            .missing
            .insert("etcd set 6x64".to_owned(), absent.to_owned());
        let echo = find(&results, "quorum Set / bare tonic echo");
        assert_eq!((echo.value, echo.met), (Some(0.8), Some(true)));
        let cpu = find(&results, "CPU: quorum Set");
        assert_eq!((cpu.value, cpu.met), (Some(4.0), Some(false)));
        let etcd = find(&results, "CPU per quorum Set: etcd");
        assert_eq!((etcd.value, etcd.met), (None, None));
        assert_eq!(etcd.missing.as_deref(), Some(absent));
    }

    #[test]
    fn targets_are_missed_by_the_worst_quantile_and_by_errors() {
        let mut results = Results::default();
        let mut sample = Sample {
            p50_us: 500.0,
            p95_us: 6_000.0,
            p99_us: 7_000.0,
            ..Sample::default()
        };
        results.add("single set 10k/s", 0, Some(sample));
        let missed = find(&results, "targets at 10 k/s");
        assert_eq!((missed.value, missed.met), (Some(1.2), Some(false)));
        sample.p95_us = 1_000.0;
        sample.error_ratio = 0.01;
        results.add("single set 10k/s", 1, Some(sample));
        results.add("single set 10k/s", 2, Some(sample));
        assert_eq!(find(&results, "targets at 10 k/s").met, Some(false));
    }

    #[test]
    fn a_throughput_has_no_value_if_a_repetition_failed() {
        let row = "cluster resp hset 30x30 one key";
        let name = "quorum HSETs as redis on one hash";
        let sample = Some(Sample {
            throughput: 25_000.0,
            ..Sample::default()
        });
        let mut results = Results::default();
        results.add(row, 0, sample);
        assert_eq!(find(&results, name).met, Some(true));
        results.add(row, 1, None);
        results
            .missing
            .insert(row.to_owned(), "MASTERDOWN".to_owned());
        let failed = find(&results, name);
        assert_eq!((failed.value, failed.met), (None, None));
        assert_eq!(failed.missing.as_deref(), Some("MASTERDOWN"));
    }

    #[test]
    fn ratios_have_unique_names_and_existing_rows() {
        let names: BTreeSet<_> = RATIOS.iter().map(|ratio| ratio.name).collect();
        assert_eq!(names.len(), RATIOS.len());
        let ids = ROWS.map(|row| row.id());
        for ratio in RATIOS {
            let rows = match ratio.source {
                Source::Rows((over, _), (under, _)) => vec![over, under],
                Source::Targets(row) | Source::Throughput(row) => vec![row],
                Source::Single(_) | Source::Repeated(_) => continue,
            };
            for row in rows {
                assert!(ids.iter().any(|id| id == row), "{}: {row}", ratio.name);
            }
        }
    }
}
