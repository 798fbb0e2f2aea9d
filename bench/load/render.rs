//! Writes the results as Markdown and as JSON.

use std::{collections::BTreeMap, fmt::Write as _, fs, path::Path};

use anyhow::Result;
use serde_json::{Value, json};

use crate::{
    goals::{Outcome, WRK},
    results::{METRICS, Results},
    rows::{Name, ROWS, Row, RunSize},
};

/// Parts of the names of the ratios and rows that the page omits. The program still prints them with their goals.
const UNPUBLISHED: [&str; 9] = [
    // These only restate a row.
    "targets at ",
    "per second, without errors",
    // Regression checks.
    "/ earlier binary",
    // `CLUSTER.md` has this figure.
    "in pairs / grouped",
    // `SCALING.md` has these.
    "CPU per quorum GET / quorum SET",
    "6 nodes / 3 nodes",
    "cluster set 6x72",
    "six set ",
    // `docs/performance.md` has this one, from `bench/churn`.
    "memory under churn",
];

/// The ratios with which the page begins, each with its description there.
const HEADLINES: [(&str, &str); 11] = [
    (
        "quorum SET as redis / redis SET+WAIT 1",
        "Replicated SETs per second on three nodes, relative to Redis with two replicas and `WAIT 1`",
    ),
    (
        "quorum SET as redis / redis SET+WAIT 1, pipelined",
        "The same, pipelined",
    ),
    (
        "p50: quorum SET as redis / redis SET+WAIT 1, one at a time",
        "Median latency of one replicated SET, relative to that Redis",
    ),
    (
        "unpipelined SET: one node / Redis or Valkey",
        "SETs per second on one node, relative to the faster of Redis and Valkey",
    ),
    (
        "pipelined SET: one node / Redis or Valkey",
        "The same, pipelined",
    ),
    (
        "unpipelined GET: one node / Redis or Valkey",
        "GETs per second on one node, relative to the faster of Redis and Valkey",
    ),
    (
        "pipelined GET: one node / Redis or Valkey",
        "The same, pipelined",
    ),
    (
        "single Set / redis SET",
        "Sets per second over gRPC on one node, relative to Redis",
    ),
    (
        "CPU per quorum Set: etcd put / ours",
        "CPU time of a replicated write in etcd, relative to three nodes",
    ),
    (
        "share of requests that fail when one of three nodes is killed",
        "Share of the requests at the other nodes that fail when one of three is killed",
    ),
    (
        "time until latency is normal after a kill, ms",
        "Milliseconds until their latency is normal again",
    ),
];

#[derive(Debug)]
pub(crate) struct Document<'a> {
    pub(crate) machine: BTreeMap<&'static str, String>,
    pub(crate) commands: BTreeMap<&'static str, String>,
    pub(crate) command: String,
    pub(crate) repetitions: usize,
    pub(crate) effort: RunSize,
    pub(crate) results: &'a Results,
    pub(crate) ratios: &'a [Outcome],
}

impl Document<'_> {
    /// Writes `RESULTS.md` and `RESULTS.json`.
    pub(crate) fn write(&self, folder: &Path) -> Result<()> {
        fs::write(folder.join("RESULTS.md"), self.markdown())?;
        fs::write(folder.join("RESULTS.json"), by_line(&self.json()))?;
        Ok(())
    }

    fn json(&self) -> Value {
        let ids = ROWS.iter().map(Row::id);
        let rows: BTreeMap<String, Value> = ids
            .filter(|row| !self.results.samples(row).is_empty())
            .map(|row| {
                let medians: BTreeMap<&str, Option<f64>> = METRICS
                    .iter()
                    .map(|(name, metric)| (*name, self.results.median(&row, *metric)))
                    .collect();
                let samples = self.results.samples(&row);
                let row_json = json!({ "median": medians, "samples": samples });
                (row, row_json)
            })
            .collect();
        let ratios: BTreeMap<&str, &Outcome> =
            self.ratios.iter().map(|one| (one.name, one)).collect();
        json!({
            "machine": self.machine,
            "command": self.command,
            "systems": self.commands,
            "repetitions": self.repetitions,
            "seconds": self.effort.duration.as_secs_f64(),
            "keys": self.effort.keys,
            "rows": rows,
            "not_measured": self.results.missing,
            "figures": self.results.single,
            "costs": self.results.costs,
            "ratios": ratios,
        })
    }

    fn markdown(&self) -> String {
        let mut text = String::from(
            "# Results of `make bench-load`\n\n\
             `make bench-load` writes this page from [one run](#conditions). Absolute figures depend on the machine and its \
             other\nload, so compare **ratios**. A ratio is computed within each repetition. The tables show the median and \
             the range of all\nrepetitions. [README.md](README.md#comparison-with-other-systems) has the method.\n",
        );
        self.ratios(&mut text);
        self.costs(&mut text);
        self.rows(&mut text);
        self.conditions(&mut text);
        text
    }

    fn ratios(&self, text: &mut String) {
        const HEAD: &str = "| ratio | shape | value | range |\n|---|---|---|---|\n";
        *text += "\n## Summary\n\n";
        *text += HEAD;
        for (name, description) in HEADLINES {
            let named = self.ratios.iter().filter(|one| one.name == name);
            text.extend(named.map(|one| ratio_line(description, one)));
        }
        *text += "\n## Other ratios\n\n\"single\" is one shard-cache node. \"as redis\" means that clients use the Redis \
                  protocol of shard-cache.\n\n";
        *text += HEAD;
        let is_other = |one: &&Outcome| {
            is_published(one.name) && HEADLINES.iter().all(|(name, _)| *name != one.name)
        };
        text.extend(
            self.ratios
                .iter()
                .filter(is_other)
                .map(|one| ratio_line(one.name, one)),
        );
    }

    fn costs(&self, text: &mut String) {
        *text += "\n## One node beside Redis and Valkey\n\nThese are the medians behind the ratios above. CPU time is in µs \
                  per request. [CLUSTER.md](CLUSTER.md) has the cost on\nthree nodes.\n\n\
                  | load | node, req/s | Redis, req/s | Valkey, req/s | node, CPU | Redis, CPU | Valkey, CPU |\n\
                  |---|---|---|---|---|---|---|\n";
        for one in self.ratios {
            if let Some(costs) = self.results.costs.get(one.name) {
                let load = one
                    .name
                    .trim_start_matches("CPU per ")
                    .split(':')
                    .next()
                    .unwrap_or_default();
                let rates = costs.map(|it| figure(it.throughput)).join(" | ");
                let cpu = costs.map(|it| figure(it.cpu_us)).join(" | ");
                let _ = writeln!(text, "| {load} | {rates} | {cpu} |");
            }
        }
    }

    fn rows(&self, text: &mut String) {
        *text += "\n## Rows\n\nMedians over repetitions. `single` and `cluster` are one and three shard-cache nodes, `resp` \
                  is their Redis protocol,\nand `echo` is a bare tonic server. `6x64` is 6 connections with 64 requests \
                  outstanding in all. `one key` is a single\ncounter or hash. CPU time is in µs per operation, over all \
                  processes of a system. In an open loop, latency counts from\nthe time at which a request was due. \
                  `machine` is the speed of a fixed computation before and after the row, relative to\nthe fastest run. \
                  Below 1, other programs used the processors. `redis-benchmark` has no figures for the empty columns.\n\n\
                  | row | req/s | range | p50 µs | p95 | p99 | p99.9 | max | server CPU | client CPU | errors | machine |\n\
                  |---|---|---|---|---|---|---|---|---|---|---|---|\n";
        let shown = |value: Option<f64>| {
            let known = value.filter(|value| !value.is_nan());
            known.map_or_else(String::new, figure)
        };
        for row in ROWS.iter().map(Row::id).filter(|row| is_published(row)) {
            let Some((least, most)) = self.results.range(&row, |one| one.throughput) else {
                let reason = self.results.missing.get(&row);
                let reason = reason.map_or("not selected", String::as_str);
                let empty = " |".repeat(10);
                let _ = writeln!(text, "| {row} | not measured: {reason} |{empty}");
                continue;
            };
            // Omits the last metric, `machine_us`: the time of a fixed computation, which rises if other programs use
            // the processors. The last column shows it as the speed of the machine, relative to the fastest run.
            let medians = METRICS[..METRICS.len() - 1].iter();
            let medians = medians.map(|(_, metric)| shown(self.results.median(&row, *metric)));
            let mut columns: Vec<String> = medians.collect();
            columns.insert(1, span(least, most));
            columns.push(shown(self.results.machine_speed(&row)));
            let _ = writeln!(text, "| {row} | {} |", columns.join(" | "));
        }
        if let Some(rate) = self.results.single.get(WRK) {
            let _ = writeln!(text, "\n{WRK}: {}", figure(*rate));
        }
    }

    fn conditions(&self, text: &mut String) {
        let _ = write!(
            text,
            "\n## Conditions\n\n`{}`: {} repetitions, each with {:.1} s per row after {:.1} s of warm-up. All \
             systems run at the same\ntime, except for open loops, which run with one system at a time. {} keys of 32 \
             bytes. The load generator is\none process with one thread.\n\n| | |\n|---|---|\n",
            self.command,
            self.repetitions,
            self.effort.duration.as_secs_f64(),
            self.effort.warm_up.as_secs_f64(),
            self.effort.keys,
        );
        for (name, value) in &self.machine {
            let _ = writeln!(text, "| {name} | {value} |");
        }
        *text += "\n| system | started as |\n|---|---|\n";
        for (name, command) in self
            .commands
            .iter()
            .filter(|(name, _)| **name != Name::Six.text())
        {
            let _ = writeln!(text, "| {name} | `{command}` |");
        }
    }
}

fn ratio_line(name: &str, one: &Outcome) -> String {
    let value = match (one.value, &one.missing) {
        (Some(value), _) => figure(value),
        (None, reason) => {
            format!("not measured: {}", reason.as_deref().unwrap_or("no reason"))
        }
    };
    let range = one
        .range
        .map_or_else(String::new, |(least, most)| span(least, most));
    format!("| {name} | {} | {value} | {range} |\n", one.shape)
}

fn is_published(name: &str) -> bool {
    !UNPUBLISHED.iter().any(|part| name.contains(part))
}

/// Formats a JSON document with one line for each member of a top-level object, so that `diff` shows which rows of the
/// results have changed.
fn by_line(document: &Value) -> String {
    let named =
        |indent: &str, (name, value): (&String, String)| format!("{indent}{name:?}: {value}");
    let sections = document.as_object().into_iter().flatten();
    let sections = sections.map(|(name, section)| match section.as_object() {
        Some(entries) if !entries.is_empty() => {
            let entries = entries.iter();
            let lines = entries.map(|(name, entry)| named("    ", (name, entry.to_string())));
            let lines: Vec<_> = lines.collect();
            named("  ", (name, format!("{{\n{}\n  }}", lines.join(",\n"))))
        }
        Some(_) | None => named("  ", (name, section.to_string())),
    });
    format!("{{\n{}\n}}\n", sections.collect::<Vec<_>>().join(",\n"))
}

fn span(least: f64, most: f64) -> String {
    format!("{} - {}", figure(least), figure(most))
}

/// Formats with about three significant digits, and never cuts the integer part.
fn figure(value: f64) -> String {
    if value == 0.0 {
        "0".to_owned()
    } else if value.abs() >= 100.0 {
        format!("{value:.0}")
    } else if value.abs() >= 10.0 {
        format!("{value:.1}")
    } else if value.abs() >= 0.01 {
        format!("{value:.2}")
    } else {
        format!("{value:.1e}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_has_a_line_of_its_own() {
        let document =
            json!({ "keys": 1, "rows": { "a": { "b": [1, 2] }, "c": null }, "none": {} });
        let expected = r#"{
  "keys": 1,
  "none": {},
  "rows": {
    "a": {"b":[1,2]},
    "c": null
  }
}
"#;
        assert_eq!(by_line(&document), expected);
        assert_eq!(serde_json::from_str::<Value>(expected).unwrap(), document);
    }

    #[test]
    fn each_headline_is_a_ratio() {
        let ratios = crate::goals::judge(&Results::default());
        for (name, _) in HEADLINES {
            assert!(ratios.iter().any(|one| one.name == name), "{name}");
        }
    }

    #[test]
    fn each_unpublished_name_exists() {
        let ratios = crate::goals::judge(&Results::default());
        let names = Vec::from_iter(
            ratios
                .iter()
                .map(|one| one.name.to_owned())
                .chain(ROWS.iter().map(Row::id)),
        );
        for part in UNPUBLISHED {
            assert!(names.iter().any(|name| name.contains(part)), "{part}");
        }
    }

    #[test]
    fn figures_have_about_three_digits() {
        for (value, text) in [
            (0.0, "0"),
            (123_456.7, "123457"),
            (12.34, "12.3"),
            (0.754, "0.75"),
            (0.000_51, "5.1e-4"),
        ] {
            assert_eq!(figure(value), text);
        }
    }
}
