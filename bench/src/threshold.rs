//! Conditions of `--fail-if`, such as `p99>10ms`. A run fails if one of them is true.

use std::{fmt, str::FromStr};

use thiserror::Error;

use crate::report::{Operations, Report};

/// A condition that makes a run fail if it is true.
#[derive(Clone, Debug)]
pub struct Threshold {
    text: String,
    /// Selects all requests, the reads or the writes.
    requests: fn(&Report) -> &Operations,
    metric: Metric,
    comparison: Comparison,
    value: f64,
}

/// Compares a measured value (first argument) with the limit in the condition (second argument).
type Comparison = fn(&f64, &f64) -> bool;

const COMPARISONS: [(&str, Comparison); 4] = [
    (">=", f64::ge),
    ("<=", f64::le),
    (">", f64::gt),
    ("<", f64::lt),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Unit {
    /// Measured in microseconds.
    Time,
    Count,
    /// From 0 to 1.
    Share,
}

type Metric = (&'static str, Unit, fn(&Operations) -> f64);

const METRICS: [Metric; 16] = [
    ("p50", Unit::Time, |one| one.latency.p50_us),
    ("p90", Unit::Time, |one| one.latency.p90_us),
    ("p95", Unit::Time, |one| one.latency.p95_us),
    ("p99", Unit::Time, |one| one.latency.p99_us),
    ("p999", Unit::Time, |one| one.latency.p999_us),
    ("p99.9", Unit::Time, |one| one.latency.p999_us),
    ("max", Unit::Time, |one| one.latency.max_us),
    ("mean", Unit::Time, |one| one.latency.mean_us),
    ("errors", Unit::Count, |one| one.errors() as f64),
    ("error-ratio", Unit::Share, Operations::error_ratio),
    ("failed", Unit::Count, |one| one.failed as f64),
    ("unknown", Unit::Count, |one| one.unknown as f64),
    ("shed", Unit::Count, |one| one.shed as f64),
    ("corrupt", Unit::Count, |one| one.corrupt as f64),
    ("misses", Unit::Count, |one| one.misses as f64),
    ("throughput", Unit::Count, |one| one.throughput),
];

const TIME_UNITS: [(&str, f64); 5] = [
    ("ns", 1e-3),
    ("us", 1.0),
    ("µs", 1.0),
    ("ms", 1e3),
    ("s", 1e6),
];

#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ThresholdError {
    #[error(
        "invalid condition `{text}`, expected for example p99>10ms, error-ratio>0.1% or throughput<30k"
    )]
    NoComparison { text: String },
    #[error(
        "unknown metric `{name}`, expected one of {}, optionally with the prefix reads. or writes.",
        names()
    )]
    Metric { name: String },
    #[error("invalid value `{value}` for {metric}, expected {expected}")]
    Value {
        value: String,
        metric: String,
        expected: &'static str,
    },
}

fn names() -> String {
    METRICS.map(|(name, ..)| name).join(", ")
}

impl Threshold {
    /// The measured value: in microseconds, requests, requests per second, or as a share from 0 to 1. Returns `None`
    /// for a latency without samples, and for `error-ratio` if there were no requests.
    pub fn measured(&self, report: &Report) -> Option<f64> {
        let operations = (self.requests)(report);
        let (_, unit, value) = self.metric;
        let is_measured = match unit {
            Unit::Time => operations.latency.count > 0,
            Unit::Share => operations.ended > 0,
            Unit::Count => true,
        };
        is_measured.then(|| value(operations))
    }

    /// Whether the run fails because of this condition: the condition is true, or its metric was not measured.
    pub fn is_broken(&self, report: &Report) -> bool {
        self.measured(report)
            .is_none_or(|measured| (self.comparison)(&measured, &self.value))
    }

    /// The measured value with its unit.
    pub fn shown(&self, report: &Report) -> String {
        match (self.measured(report), self.metric.1) {
            (None, _) => "no requests".to_owned(),
            (Some(value), Unit::Time) => format!("{:.3}ms", value / 1e3),
            (Some(value), Unit::Count) => format!("{value:.0}"),
            (Some(value), Unit::Share) => format!("{:.4}%", value * 100.0),
        }
    }
}

impl FromStr for Threshold {
    type Err = ThresholdError;

    fn from_str(text: &str) -> Result<Self, ThresholdError> {
        let none = || ThresholdError::NoComparison {
            text: text.to_owned(),
        };
        let at = text.find(['<', '>']).ok_or_else(none)?;
        let (name, rest) = text.split_at(at);
        let (comparison, value) = COMPARISONS
            .iter()
            .find_map(|(sign, comparison)| Some((*comparison, rest.strip_prefix(sign)?)))
            .ok_or_else(none)?;
        let (name, value) = (name.trim(), value.trim());
        let (requests, metric): (fn(&Report) -> &Operations, &str) = match name.split_once('.') {
            Some(("reads", metric)) => (|report| &report.reads, metric),
            Some(("writes", metric)) => (|report| &report.writes, metric),
            Some(_) | None => (|report| &report.all, name),
        };
        let metric = *METRICS
            .iter()
            .find(|(known, ..)| *known == metric)
            .ok_or_else(|| ThresholdError::Metric {
                name: name.to_owned(),
            })?;
        Ok(Self {
            text: text.to_owned(),
            requests,
            metric,
            comparison,
            value: parse(metric.1, value).map_err(|expected| ThresholdError::Value {
                value: value.to_owned(),
                metric: name.to_owned(),
                expected,
            })?,
        })
    }
}

fn parse(unit: Unit, text: &str) -> Result<f64, &'static str> {
    let expected = match unit {
        Unit::Time => "a time with a unit, such as 500us, 10ms or 1.5s",
        Unit::Count => "a number, such as 0, 1500 or 30k",
        Unit::Share => "a share, such as 0.1% or 0.001",
    };
    let split = text
        .find(|c: char| !c.is_ascii_digit() && c != '.')
        .unwrap_or(text.len());
    let (number, suffix) = text.split_at(split);
    let number: f64 = number.parse().map_err(|_| expected)?;
    let factor = match (unit, suffix.trim()) {
        (Unit::Time, suffix) => TIME_UNITS
            .iter()
            .find(|(name, _)| *name == suffix)
            .map(|(_, factor)| *factor),
        (Unit::Count | Unit::Share, "") => Some(1.0),
        (Unit::Count, "k") => Some(1e3),
        (Unit::Count, "M") => Some(1e6),
        (Unit::Share, "%") => Some(0.01),
        (Unit::Count | Unit::Share, _) => None,
    };
    Ok(number * factor.ok_or(expected)?)
}

impl fmt::Display for Threshold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Cpu, Latency};

    fn report() -> Report {
        let writes = Operations {
            ended: 1000,
            ok: 990,
            stored: 990,
            failed: 4,
            unknown: 6,
            throughput: 30_000.0,
            latency: Latency {
                count: 996,
                p50_us: 900.0,
                p99_us: 10_000.0,
                p999_us: 12_000.0,
                ..Latency::default()
            },
            ..Operations::default()
        };
        Report {
            plan: serde_json::Value::Null,
            seconds: 1.0,
            interrupted: false,
            all: writes,
            reads: Operations::default(),
            writes,
            service: Latency::default(),
            lateness: Latency::default(),
            failures: Vec::new(),
            notes: std::collections::BTreeMap::new(),
            cpu: Cpu::default(),
            series: Vec::new(),
        }
    }

    #[test]
    fn conditions_are_compared_in_their_units() {
        for (text, broken) in [
            ("p99>10ms", false),
            ("p99>=10ms", true),
            ("p99 > 9999us", true),
            ("writes.p50<1ms", true),
            ("p99.9>0.012s", false),
            ("writes.p99.9>11ms", true),
            ("error-ratio>1%", false),
            ("error-ratio>=0.01", true),
            ("errors>10", false),
            ("unknown>5", true),
            ("throughput<30k", false),
            ("throughput<=30k", true),
            ("failed>3.5", true),
        ] {
            let threshold: Threshold = text.parse().unwrap();
            assert_eq!(threshold.is_broken(&report()), broken, "{text}");
            assert_eq!(threshold.to_string(), text);
        }
    }

    #[test]
    fn a_condition_on_an_unmeasured_metric_is_true() {
        for text in [
            "reads.p99>10ms",
            "reads.error-ratio>0",
            "reads.throughput<1",
        ] {
            let threshold: Threshold = text.parse().unwrap();
            assert!(threshold.is_broken(&report()), "{text}");
        }
    }

    #[test]
    fn the_error_for_an_invalid_condition_names_valid_ones() {
        for (text, words) in [
            ("p99", "p99>10ms"),
            ("p42>1ms", "p999"),
            ("p99>10", "10ms"),
            ("p99>ms", "10ms"),
            ("errors>1%", "1500"),
            ("error-ratio>1ms", "0.1%"),
            ("gets.p99>1ms", "reads."),
        ] {
            let error = text.parse::<Threshold>().unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
    }
}
