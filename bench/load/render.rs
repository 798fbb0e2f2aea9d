//! Writes the results as Markdown and as JSON.

use std::{collections::BTreeMap, fmt::Write as _, fs, path::Path};

use anyhow::Result;
use serde_json::{Value, json};

use crate::{
    goals::{Outcome, WRK},
    results::{METRICS, Results},
    rows::{ROWS, Row, RunSize},
};

/// The heading of the section that explains missed goals. It is the last one, and the only one that is not generated.
const LIMITS_HEADING: &str = "\n## What limits the ratios that miss their goal\n";

/// The ratios with which the page begins, each with its description there.
const HEADLINES: [(&str, &str); 12] = [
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
        "CPU per quorum Set: 6 nodes / 3 nodes",
        "CPU time of a replicated write on six nodes, relative to three",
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
        let page = folder.join("RESULTS.md");
        let previous = fs::read_to_string(&page).unwrap_or_default();
        fs::write(page, self.markdown() + limits(&previous))?;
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
            "ratios": ratios,
        })
    }

    fn markdown(&self) -> String {
        let mut text = String::from(
            "# Results of `make bench-load`\n\n\
             This page describes [one run](#conditions), and is generated except for the last section. Absolute figures \
             depend on the\nmachine and its other load, so compare **ratios**. A ratio is computed within each repetition. \
             The tables show the median\nand the range of all repetitions. \
             [README.md](README.md#comparison-with-other-systems) has the method.\n",
        );
        self.ratios(&mut text);
        self.rows(&mut text);
        self.conditions(&mut text);
        text
    }

    fn ratios(&self, text: &mut String) {
        const HEAD: &str =
            "| ratio | shape | value | range | goal | |\n|---|---|---|---|---|---|\n";
        *text += "\n## Summary\n\n";
        *text += HEAD;
        for (name, description) in HEADLINES {
            let named = self.ratios.iter().filter(|one| one.name == name);
            text.extend(named.map(|one| ratio_line(description, one)));
        }
        *text += "\n## Other ratios\n\n\"single\" is one shard-cache node. \"as redis\" means that clients use the Redis \
                  protocol of shard-cache.\n\n";
        *text += HEAD;
        let is_other = |one: &&Outcome| HEADLINES.iter().all(|(name, _)| *name != one.name);
        text.extend(
            self.ratios
                .iter()
                .filter(is_other)
                .map(|one| ratio_line(one.name, one)),
        );
    }

    fn rows(&self, text: &mut String) {
        *text += "\n## Rows\n\nMedians over repetitions. `single`, `cluster` and `six` are 1, 3 and 6 shard-cache nodes, \
                  `resp` is their Redis\nprotocol, and `echo` is a bare tonic server. `6x64` is 6 connections with 64 \
                  requests outstanding in all. CPU time is in\nµs per operation, over all processes of a system. In an \
                  open loop, latency counts from the time at which a request was due.\n`machine` is the speed of a fixed \
                  computation before and after the row, relative to the fastest run. Below 1, other\nprograms used the \
                  processors.\n\n\
                  `redis-benchmark` measures `sadd`, `lpush`, `zadd`, `incr`, `eval` and `hset`, with one thread. It has no \
                  figures for the\nempty columns. Keys and elements are random, from 100000 each. `one key` is a single \
                  counter or hash. With three nodes,\none `redis-benchmark` with 10 connections runs for each node. The \
                  throughput is all their requests, divided by the time until the last one ends. The\nload generator measures `hset 64x64`, because \
                  `redis-benchmark` cannot send `WAIT` after each write. Its connections are\nspread over the nodes. All \
                  keys are deleted before each of these measurements.\n\n\
                  In the `publish` rows, `redis-benchmark` sends messages of 100 bytes to one channel with 50 \
                  subscribers. Publishers and\nsubscribers are spread over the nodes. The throughput is the published \
                  messages, divided by the time until every\nsubscriber has all of them. The latencies are those of \
                  the replies to `PUBLISH`.\n\n\
                  | row | req/s | range | p50 µs | p95 | p99 | p99.9 | max | server CPU | client CPU | errors | machine |\n\
                  |---|---|---|---|---|---|---|---|---|---|---|---|\n";
        let shown = |value: Option<f64>| {
            let known = value.filter(|value| !value.is_nan());
            known.map_or_else(String::new, figure)
        };
        for row in ROWS.iter().map(Row::id) {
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
        for (name, command) in &self.commands {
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
    let verdict = match one.met {
        Some(true) => "met",
        Some(false) => "**not met**",
        None => "",
    };
    let goal = one.goal.as_deref().unwrap_or("-");
    format!(
        "| {name} | {} | {value} | {range} | {goal} | {verdict} |\n",
        one.shape
    )
}

/// The section of an earlier page that explains missed goals. Empty if the page has none.
fn limits(page: &str) -> &str {
    page.find(LIMITS_HEADING).map_or("", |start| &page[start..])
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
    fn a_new_page_keeps_the_explanations_of_missed_goals() {
        let section = format!("{LIMITS_HEADING}\nThe kernel.\n");
        assert_eq!(limits(&format!("# Results\n{section}")), section);
        assert_eq!(limits("# Results\n"), "");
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
