//! Latency histograms without locks, and their exemplars.

use std::{
    fmt,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use prometheus_client::{
    encoding::{EncodeMetric, MetricEncoder, NoLabelSet},
    metrics::{MetricType, TypedMetric},
};

use super::striped::Striped;

/// Upper bounds of the latency buckets, in seconds. They include 1, 5 and 10 ms, so that the share of requests that
/// meet one of these latency targets needs no interpolation.
pub const LATENCY_BUCKETS: [f64; BOUNDS] = [
    0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5,
    1.0, 2.5,
];
const BOUNDS: usize = 15;
/// Number of buckets, including a last one for durations above the highest bound.
const BUCKETS: usize = BOUNDS + 1;

const BOUNDS_NANOS: [u64; BOUNDS] = {
    let (mut nanos, mut bound) = ([0; BOUNDS], 0);
    while bound < BOUNDS {
        nanos[bound] = (LATENCY_BUCKETS[bound] * 1e9 + 0.5) as u64;
        bound += 1;
    }
    nanos
};

fn bucket_of(nanos: u64) -> usize {
    BOUNDS_NANOS.partition_point(|bound| *bound < nanos)
}

fn nanos_of(taken: Duration) -> u64 {
    u64::try_from(taken.as_nanos()).unwrap_or(u64::MAX)
}

/// A histogram of durations with the buckets of [`LATENCY_BUCKETS`]. An observation updates its bucket and the sum in
/// two separate steps, so a concurrent scrape may see only one of the two updates.
#[derive(Clone, Default)]
pub struct Latencies(Arc<Striped<Sums>>);

#[derive(Default)]
struct Sums {
    counts: [AtomicU64; BUCKETS],
    /// Sum of all durations in nanoseconds. Overflows after more than 500 years.
    nanos: AtomicU64,
}

impl Latencies {
    pub fn observe(&self, taken: Duration) {
        self.observe_each(1, taken);
    }

    /// Adds `count` observations of the same duration.
    pub fn observe_each(&self, count: u64, taken: Duration) {
        let nanos = nanos_of(taken);
        let all = nanos.saturating_mul(count);
        self.0
            .add(|sums| [(&sums.counts[bucket_of(nanos)], count), (&sums.nanos, all)]);
    }

    pub fn count(&self) -> u64 {
        self.counts().sum()
    }

    /// The number of observations in each bucket.
    pub fn counts(&self) -> impl Iterator<Item = u64> {
        (0..BUCKETS).map(|bucket| self.within(bucket))
    }

    fn within(&self, bucket: usize) -> u64 {
        self.0.sum(|sums| sums.counts[bucket].load(Relaxed))
    }
}

impl fmt::Debug for Latencies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Latencies({})", self.count())
    }
}

impl EncodeMetric for Latencies {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        let bounds = LATENCY_BUCKETS.into_iter().chain([f64::INFINITY]);
        let buckets: Vec<(f64, u64)> = bounds.zip(self.counts()).collect();
        let count = buckets.iter().map(|(_, count)| count).sum();
        let seconds = self.0.sum(|sums| sums.nanos.load(Relaxed)) as f64 / 1e9;
        encoder.encode_histogram::<NoLabelSet>(seconds, count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

impl TypedMetric for Latencies {
    const TYPE: MetricType = MetricType::Histogram;
}

/// A sampled request as an example of the values in a histogram bucket.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Exemplar {
    pub trace_id: u128,
    pub taken: Duration,
    /// When the request ended, in milliseconds since the Unix epoch.
    pub at_millis: u64,
}

impl fmt::Display for Exemplar {
    /// The OpenMetrics syntax of an exemplar.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            trace_id,
            taken,
            at_millis,
        } = self;
        let (taken, at) = (taken.as_secs_f64(), *at_millis as f64 / 1000.0);
        write!(f, "{{trace_id=\"{trace_id:032x}\"}} {taken} {at:.3}")
    }
}

/// The latest sampled request of each bucket.
#[derive(Debug, Default)]
pub struct Exemplars(Mutex<[Option<Exemplar>; BUCKETS]>);

impl Exemplars {
    /// Replaces the exemplar of the request's bucket.
    pub fn note(&self, exemplar: Exemplar) {
        let bucket = bucket_of(nanos_of(exemplar.taken));
        // A panic cannot leave the list in an inconsistent state.
        let mut latest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        latest[bucket] = Some(exemplar);
    }

    /// The exemplar of the bucket with this upper bound, in seconds.
    pub(super) fn within(&self, bound: f64) -> Option<Exemplar> {
        let bounds = LATENCY_BUCKETS.into_iter().chain([f64::INFINITY]);
        let bucket = bounds.into_iter().position(|known| known == bound)?;
        self.0.lock().unwrap_or_else(PoisonError::into_inner)[bucket]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upper_bounds_are_inclusive() {
        let micros = BOUNDS_NANOS.map(|nanos| nanos / 1000);
        assert_eq!(
            micros,
            [
                50, 100, 250, 500, 1000, 2500, 5000, 10_000, 25_000, 50_000, 100_000, 250_000,
                500_000, 1_000_000, 2_500_000
            ]
        );
        for (nanos, bucket) in [(0, 0), (50_000, 0), (50_001, 1), (u64::MAX, BOUNDS)] {
            assert_eq!(bucket_of(nanos), bucket, "{nanos}");
        }
    }

    #[test]
    fn the_latest_sampled_request_is_the_exemplar_of_its_bucket() {
        let exemplars = Exemplars::default();
        for (trace_id, micros) in [(1, 700), (2, 900), (3, 3_000_000)] {
            exemplars.note(Exemplar {
                trace_id,
                taken: Duration::from_micros(micros),
                at_millis: 1_700_000_000_123,
            });
        }
        let shown = exemplars.within(0.001).map(|found| found.to_string());
        let expected = "{trace_id=\"00000000000000000000000000000002\"} 0.0009 1700000000.123";
        assert_eq!(shown.as_deref(), Some(expected));
        let slow = exemplars.within(f64::INFINITY);
        assert_eq!(slow.map(|found| found.trace_id), Some(3));
        assert_eq!(exemplars.within(0.000_5), None);
    }
}
