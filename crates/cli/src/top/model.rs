//! What `shard-cache top` shows, computed from the cluster's history.

use std::collections::{BTreeMap, BTreeSet};

use shard_cache_client::cluster::{HistoryResponse, NodeStatus, Sample};

use crate::{
    bench::format_micros, cluster_status, documents::history::hot_keys, key::Database,
    output::printable_bytes,
};

/// Titles that begin with `>` are those of numbers.
pub(super) const COLUMNS: [&str; 13] = [
    "NODE", "STATE", ">REQ/S", ">HIT%", ">P50", ">P99", ">FAIL/S", ">REJ/S", ">EVICT/S",
    ">ENTRIES", ">MEMORY", ">HINTS", ">UPTIME",
];
/// Rates and latencies are those of this many samples.
const SAMPLES: usize = 5;
const EVENTS_MAX: usize = 1000;

#[derive(Clone, Default)]
pub(super) struct Model {
    /// The last response, without its samples and events.
    latest: HistoryResponse,
    samples: BTreeMap<String, Vec<Sample>>,
    /// Times and texts.
    events: BTreeSet<(u64, String)>,
}

/// The cells of a node: a text, and for numbers the value to sort by.
pub(super) struct Row(pub(super) Vec<(String, Option<f64>)>);

impl Row {
    pub(super) fn texts(self) -> Vec<String> {
        self.0.into_iter().map(|(text, _)| text).collect()
    }
}

impl Model {
    pub(super) fn add(&mut self, mut response: HistoryResponse) {
        let mut previous = std::mem::take(&mut self.samples);
        for node in std::mem::take(&mut response.nodes) {
            let mut samples = previous.remove(&node.node).unwrap_or_default();
            let first_new = node.samples.first().map_or(u64::MAX, |it| it.at_millis);
            samples.retain(|it| it.at_millis < first_new);
            samples.extend(node.samples);
            samples.drain(..samples.len().saturating_sub(SAMPLES));
            self.samples.insert(node.node, samples);
        }
        (self.events).extend(response.events.drain(..).map(|it| (it.at_millis, it.text)));
        while self.events.len() > EVENTS_MAX {
            self.events.pop_first();
        }
        self.latest = response;
    }

    /// The cluster, the node that has answered, and the time.
    pub(super) fn source(&self) -> String {
        let status = self.latest.status.as_ref();
        let (cluster, node) = status.map_or(("", ""), |it| (&it.cluster_id, &it.asked));
        format!(
            "{cluster}, as seen by {node} at {} UTC",
            time(self.latest.until_millis)
        )
    }

    pub(super) fn severity(&self) -> &str {
        self.latest.summary.as_ref().map_or("", |it| &it.severity)
    }

    pub(super) fn sentence(&self) -> String {
        let summary = self.latest.summary.clone().unwrap_or_default();
        let state = match summary.since_millis {
            0 => summary.state,
            since => format!("{} since {} UTC", summary.state, time(since)),
        };
        let mut parts = vec![state, summary.risk, summary.advice];
        parts.retain(|it| !it.is_empty());
        parts.join("; ")
    }

    pub(super) fn rows(&self) -> Vec<Row> {
        let nodes = self.latest.status.iter().flat_map(|it| &it.nodes);
        nodes.map(|node| self.row(node)).collect()
    }

    fn row(&self, node: &NodeStatus) -> Row {
        let name = node.member.as_ref().map_or("", |it| &it.name);
        let report = node.report.as_ref();
        let samples = report.and(self.samples.get(name));
        let state = match (report, samples) {
            (None, _) => "unreachable".to_owned(),
            (Some(report), _) if !report.problems.is_empty() => {
                report.problems[0].kind.replace('_', " ")
            }
            (Some(report), None) => format!("{}, no history", report.status),
            (Some(report), Some(_)) => report.status.clone(),
        };
        let samples = samples.map_or(&[][..], |it| it);
        let sum = |of: fn(&Sample) -> u64| samples.iter().map(of).sum::<u64>() as f64;
        let ratio = |part: f64, whole: f64| (whole > 0.0).then(|| part / whole);
        let cell = |value: Option<f64>, text: fn(f64) -> String| {
            (value.map_or_else(|| "-".to_owned(), text), value)
        };
        let whole = |it| format!("{it:.0}");
        let rate = |of| cell(ratio(1000.0 * sum(of), sum(|it| it.duration_millis)), whole);
        let latency = |share| {
            let seconds = quantile(samples, &self.latest.latency_bounds_seconds, share);
            cell(seconds.map(|it| it * 1e6), format_micros)
        };
        let hit_percent = ratio(100.0 * sum(|it| it.hits), sum(|it| it.hits + it.misses));
        Row(vec![
            (name.to_owned(), None),
            (state, None),
            rate(|it| it.requests),
            cell(hit_percent, |it| format!("{it:.1}")),
            latency(0.5),
            latency(0.99),
            rate(|it| it.failed),
            rate(|it| it.rejected),
            rate(|it| it.evictions),
            cell(report.map(|it| it.entries as f64), whole),
            cell(report.map(|it| it.memory_bytes as f64), |it| {
                cluster_status::bytes(it as u64)
            }),
            cell(report.map(|it| it.hints_pending as f64), whole),
            cell(report.map(|it| it.uptime_seconds as f64), |it| {
                cluster_status::uptime(it as u64)
            }),
        ])
    }

    pub(super) fn hot_keys(&self) -> Vec<String> {
        let keys = self.latest.status.iter().flat_map(hot_keys);
        let lines = keys.map(|(node, hot)| {
            let key = match Database::of_stored(&hot.key) {
                _ if hot.key.is_empty() => format!("hash {:016x}", hot.hash),
                (Database::DEFAULT, name) => printable_bytes(name),
                (database, name) => {
                    format!("{} (database {})", printable_bytes(name), database.number())
                }
            };
            format!("{:5.1} % of {node}  {key}", 100.0 * hot.share)
        });
        lines.collect()
    }

    /// Newest first.
    pub(super) fn events(&self) -> Vec<String> {
        let events = self.events.iter().rev();
        events
            .map(|(at, text)| format!("{}  {text}", time(*at)))
            .collect()
    }
}

/// The time of day in UTC.
fn time(unix_millis: u64) -> String {
    let seconds = unix_millis / 1000;
    format!(
        "{:02}:{:02}:{:02}",
        seconds / 3600 % 24,
        seconds / 60 % 60,
        seconds % 60
    )
}

/// Interpolates within a bucket, as `histogram_quantile` of Prometheus does. `None` without requests.
fn quantile(samples: &[Sample], bounds: &[f64], share: f64) -> Option<f64> {
    let count = |bucket: usize| {
        let counts = samples
            .iter()
            .filter_map(|it| it.latency_counts.get(bucket));
        counts.sum::<u64>() as f64
    };
    let mut rank = share * (0..=bounds.len()).map(count).sum::<f64>();
    if rank == 0.0 {
        return None;
    }
    let mut lower = 0.0;
    for (bucket, upper) in bounds.iter().enumerate() {
        if rank <= count(bucket) {
            return Some(lower + (upper - lower) * rank / count(bucket));
        }
        (rank, lower) = (rank - count(bucket), *upper);
    }
    Some(lower)
}
