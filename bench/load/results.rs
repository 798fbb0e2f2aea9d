//! The measurements of each row (one system under one load) in each repetition.

use std::collections::BTreeMap;

use anyhow::Result;
use serde::Serialize;
use shard_cache_bench::Report;

/// One measurement of a row. A figure is NaN if the measuring tool does not report it, such as the p99.9 with
/// `redis-benchmark`. An unknown server CPU time is 0.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize)]
pub(crate) struct Sample {
    pub(crate) throughput: f64,
    pub(crate) p50_us: f64,
    pub(crate) p95_us: f64,
    pub(crate) p99_us: f64,
    pub(crate) p999_us: f64,
    pub(crate) max_us: f64,
    pub(crate) server_us_per_op: f64,
    pub(crate) client_us_per_op: f64,
    /// Share of the requests that failed, had an unknown outcome or returned a corrupt value, from 0 to 1.
    pub(crate) error_ratio: f64,
    /// Duration of a fixed computation in microseconds, as the mean of one run before and one run after the
    /// measurement. It rises if other programs use the processors. See `machine::load_loop`.
    pub(crate) machine_us: f64,
}

impl Sample {
    pub(crate) fn new(report: &Report) -> Self {
        let all = &report.all;
        Self {
            throughput: all.throughput,
            p50_us: all.latency.p50_us,
            p95_us: all.latency.p95_us,
            p99_us: all.latency.p99_us,
            p999_us: all.latency.p999_us,
            max_us: all.latency.max_us,
            server_us_per_op: report.cpu.server_us_per_op.unwrap_or_default(),
            client_us_per_op: report.cpu.client_us_per_op,
            error_ratio: all.error_ratio(),
            machine_us: f64::NAN,
        }
    }
}

pub(crate) type Metric = fn(&Sample) -> f64;

pub(crate) const METRICS: [(&str, Metric); 10] = [
    ("throughput", |one| one.throughput),
    ("p50_us", |one| one.p50_us),
    ("p95_us", |one| one.p95_us),
    ("p99_us", |one| one.p99_us),
    ("p999_us", |one| one.p999_us),
    ("max_us", |one| one.max_us),
    ("server_us_per_op", |one| one.server_us_per_op),
    ("client_us_per_op", |one| one.client_us_per_op),
    ("error_ratio", |one| one.error_ratio),
    ("machine_us", |one| one.machine_us),
];

/// What one server has achieved under a load, as medians of the repetitions.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub(crate) struct Cost {
    /// Requests per second.
    pub(crate) throughput: f64,
    /// CPU time of the server per request, in microseconds.
    pub(crate) cpu_us: f64,
}

/// The results of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Results {
    /// One entry for each repetition, by the row's id. `None` if the measurement failed.
    samples: BTreeMap<String, Vec<Option<Sample>>>,
    /// The reason for each missing result. The key is the id of a row, or the name of a measurement that is not a row.
    pub(crate) missing: BTreeMap<String, String>,
    /// Results of measurements that are not rows (such as the time of an owner lookup), by name.
    pub(crate) single: BTreeMap<&'static str, f64>,
    /// The same for measurements with a result for each repetition.
    pub(crate) repeated: BTreeMap<&'static str, Vec<f64>>,
    /// The costs of one node, Redis and Valkey, by the name of their load.
    pub(crate) costs: BTreeMap<&'static str, [Cost; 3]>,
}

impl Results {
    pub(crate) fn add(&mut self, row: &str, repetition: usize, sample: Option<Sample>) {
        let samples = self.samples.entry(row.to_owned()).or_default();
        samples.resize(repetition, None);
        samples.push(sample);
    }

    /// Records the result of a measurement that is not a row, or the reason why it failed.
    pub(crate) fn note(&mut self, name: &'static str, measured: Result<f64>) {
        match measured {
            Ok(value) => {
                self.single.insert(name, value);
            }
            Err(error) => {
                let reason = format!("{error:#}").replace(['\n', '|'], " ");
                self.missing.insert(name.to_owned(), reason);
            }
        }
    }

    pub(crate) fn note_repeated(&mut self, name: &'static str, measured: Result<Vec<f64>>) {
        match measured {
            Ok(values) => _ = self.repeated.insert(name, values),
            Err(error) => self.note(name, Err(error)),
        }
    }

    pub(crate) fn samples(&self, row: &str) -> &[Option<Sample>] {
        self.samples.get(row).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn median(&self, row: &str, metric: Metric) -> Option<f64> {
        median(self.samples(row).iter().flatten().map(metric).collect())
    }

    pub(crate) fn range(&self, row: &str, metric: Metric) -> Option<(f64, f64)> {
        let figures = || self.samples(row).iter().flatten().map(metric);
        let least = figures().min_by(f64::total_cmp)?;
        Some((least, figures().max_by(f64::total_cmp)?))
    }

    /// Speed of the machine while this row was measured, as a share of its highest speed during any measurement.
    pub(crate) fn machine_speed(&self, row: &str) -> Option<f64> {
        let times = self.samples.values().flatten().flatten();
        let best = times.map(|one| one.machine_us).min_by(f64::total_cmp)?;
        Some(best / self.median(row, |one| one.machine_us)?)
    }

    /// Divides `over` by `under`, each of which is a row id and a metric. Returns one quotient for each repetition that
    /// measured both rows.
    pub(crate) fn quotients(&self, over: (&str, Metric), under: (&str, Metric)) -> Vec<f64> {
        let pairs = self.samples(over.0).iter().zip(self.samples(under.0));
        pairs
            .filter_map(|(over_one, under_one)| {
                let quotient = over.1(over_one.as_ref()?) / under.1(under_one.as_ref()?);
                quotient.is_finite().then_some(quotient)
            })
            .collect()
    }
}

/// The median, or the mean of the two middle values if the number of values is even. `None` without values.
pub(crate) fn median(mut figures: Vec<f64>) -> Option<f64> {
    figures.sort_unstable_by(f64::total_cmp);
    let middle = figures.len() / 2;
    let upper = *figures.get(middle)?;
    if figures.len().is_multiple_of(2) {
        Some((figures[middle - 1] + upper) / 2.0)
    } else {
        Some(upper)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OVER: &str = "cluster set 6x64";
    const UNDER: &str = "echo set 6x64";

    #[test]
    fn quotients_are_taken_within_a_repetition() {
        let sample = |throughput| {
            Some(Sample {
                throughput,
                ..Sample::default()
            })
        };
        let mut results = Results::default();
        for (repetition, (over, under)) in [(10.0, 2.0), (40.0, 4.0), (9.0, 3.0)].iter().enumerate()
        {
            results.add(OVER, repetition, sample(*over));
            let under = if repetition == 1 {
                None
            } else {
                sample(*under)
            };
            results.add(UNDER, repetition, under);
        }
        let metric: Metric = |one| one.throughput;
        let quotients = results.quotients((OVER, metric), (UNDER, metric));
        assert_eq!(quotients, [5.0, 3.0]);
        assert_eq!(median(quotients), Some(4.0));
        assert_eq!(results.median(OVER, metric), Some(10.0));
        assert_eq!(results.range(OVER, metric), Some((9.0, 40.0)));
        assert_eq!(median(Vec::new()), None);
    }
}
