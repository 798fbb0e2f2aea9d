//! Counts outcomes of requests and records their latencies.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;

use crate::{
    operation::{FailureCause, Kind, Outcome, ResponseKind},
    report::{FailureKind, Failures, IntervalStats, Latency, Operations},
};

/// Longest recorded latency, in nanoseconds. A longer latency is recorded as this value.
const NANOS_MAX: u64 = 600 * 1_000_000_000;
/// Significant digits of a recorded latency.
const DIGITS: u8 = 3;
/// Maximum number of distinct causes of failures. Further ones are counted under the code `OTHER`.
const CAUSES_MAX: usize = 64;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) kind: Kind,
    /// When the request should have been sent. Its latency counts from this time.
    pub(crate) due: Instant,
    pub(crate) sent: Instant,
    pub(crate) ended: Instant,
}

#[derive(Debug)]
pub(crate) struct Recorder {
    /// Start of the measurement. Requests that were due earlier are not counted.
    from: Instant,
    reads: Tally,
    writes: Tally,
    /// Time between sending a request and its end.
    service: Histogram<u64>,
    /// Time between a request's due time and sending it.
    lateness: Histogram<u64>,
    causes: BTreeMap<(FailureKind, FailureCause), u64>,
    /// Requests that ended in the current interval.
    interval_stats: Tally,
}

#[derive(Debug)]
struct Tally {
    /// Numbers of requests by outcome. The fields `ok`, `throughput` and `latency` stay 0 here, because
    /// [`Self::operations`] computes them.
    counts: Operations,
    latency: Histogram<u64>,
}

impl Recorder {
    pub(crate) fn new(from: Instant) -> Self {
        Self {
            from,
            reads: Tally::new(),
            writes: Tally::new(),
            service: histogram(),
            lateness: histogram(),
            causes: BTreeMap::new(),
            interval_stats: Tally::new(),
        }
    }

    pub(crate) fn record(&mut self, sample: &Sample, ended: &Outcome) {
        if sample.due < self.from {
            return;
        }
        let latency = nanos(sample.ended - sample.due);
        let tally = match sample.kind {
            Kind::Read => &mut self.reads,
            Kind::Write => &mut self.writes,
        };
        tally.count(ended, latency);
        self.interval_stats.count(ended, latency);
        if !matches!(ended, Outcome::Failed(_)) {
            self.service
                .saturating_record(nanos(sample.ended - sample.sent));
            self.lateness
                .saturating_record(nanos(sample.sent - sample.due));
        }
        let (verdict, cause) = match ended {
            Outcome::Ok(_) => return,
            Outcome::Failed(cause) => (FailureKind::Failed, cause),
            Outcome::Unknown(cause) => (FailureKind::Unknown, cause),
        };
        let mut key = (verdict, cause.clone());
        if self.causes.len() >= CAUSES_MAX && !self.causes.contains_key(&key) {
            key.1 = FailureCause::new("OTHER", "other");
        }
        *self.causes.entry(key).or_default() += 1;
    }

    /// Statistics of the requests that ended since the previous call. `from` is the start of this interval, relative to
    /// the start of the measurement. `time` is the length of the interval.
    pub(crate) fn interval_stats(&mut self, from: Duration, time: Duration) -> IntervalStats {
        let interval_stats = self.interval_stats.operations(time);
        self.interval_stats.counts = Operations::default();
        self.interval_stats.latency.reset();
        IntervalStats {
            at_seconds: from.as_secs_f64(),
            throughput: interval_stats.throughput,
            ok: interval_stats.ok,
            failed: interval_stats.failed,
            unknown: interval_stats.unknown,
            corrupt: interval_stats.corrupt,
            p50_us: interval_stats.latency.p50_us,
            p99_us: interval_stats.latency.p99_us,
            max_us: interval_stats.latency.max_us,
        }
    }

    pub(crate) fn reads(&self, time: Duration) -> Operations {
        self.reads.operations(time)
    }

    pub(crate) fn writes(&self, time: Duration) -> Operations {
        self.writes.operations(time)
    }

    pub(crate) fn all(&self, time: Duration) -> Operations {
        let mut all = Tally::new();
        all.add(&self.reads);
        all.add(&self.writes);
        all.operations(time)
    }

    pub(crate) fn service(&self) -> Latency {
        latency(&self.service)
    }

    pub(crate) fn lateness(&self) -> Latency {
        latency(&self.lateness)
    }

    pub(crate) fn failures(&self) -> Vec<Failures> {
        self.causes
            .iter()
            .map(|((verdict, cause), count)| Failures {
                outcome: *verdict,
                code: cause.code.to_owned(),
                reason: cause.reason.clone().into_owned(),
                count: *count,
            })
            .collect()
    }
}

impl Tally {
    fn new() -> Self {
        Self {
            counts: Operations::default(),
            latency: histogram(),
        }
    }

    fn count(&mut self, ended: &Outcome, nanos: u64) {
        let counts = &mut self.counts;
        counts.ended += 1;
        match ended {
            Outcome::Ok(ResponseKind::Hit) => counts.hits += 1,
            Outcome::Ok(ResponseKind::Miss) => counts.misses += 1,
            Outcome::Ok(ResponseKind::Stored) => counts.stored += 1,
            Outcome::Ok(ResponseKind::Corrupt) => counts.corrupt += 1,
            Outcome::Failed(cause) => {
                counts.failed += 1;
                counts.shed += u64::from(cause.reason == FailureCause::SHED);
                // Failed requests are excluded from the latencies, because fast rejections would make an overloaded
                // node look fast.
                return;
            }
            Outcome::Unknown(_) => counts.unknown += 1,
        }
        self.latency.saturating_record(nanos);
    }

    fn add(&mut self, other: &Self) {
        let (counts, more) = (&mut self.counts, &other.counts);
        counts.ended += more.ended;
        counts.hits += more.hits;
        counts.misses += more.misses;
        counts.stored += more.stored;
        counts.corrupt += more.corrupt;
        counts.shed += more.shed;
        counts.failed += more.failed;
        counts.unknown += more.unknown;
        // Cannot fail, because both histograms have the same range.
        let _ = self.latency.add(&other.latency);
    }

    const fn ok(&self) -> u64 {
        self.counts.hits + self.counts.misses + self.counts.stored
    }

    fn operations(&self, time: Duration) -> Operations {
        let ok = self.ok();
        Operations {
            ok,
            throughput: ok as f64 / time.as_secs_f64().max(f64::MIN_POSITIVE),
            latency: latency(&self.latency),
            ..self.counts
        }
    }
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_max(NANOS_MAX, DIGITS).expect("a histogram supports this range")
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

fn micros(nanos: u64) -> f64 {
    nanos as f64 / 1000.0
}

fn latency(histogram: &Histogram<u64>) -> Latency {
    let at = |quantile| micros(histogram.value_at_quantile(quantile));
    Latency {
        count: histogram.len(),
        mean_us: histogram.mean() / 1000.0,
        p50_us: at(0.5),
        p90_us: at(0.9),
        p95_us: at(0.95),
        p99_us: at(0.99),
        p999_us: at(0.999),
        max_us: micros(histogram.max()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_counts_from_the_due_time_and_excludes_rejected_requests() {
        let start = Instant::now();
        let mut recorder = Recorder::new(start);
        let ms = Duration::from_millis;
        let sample = |due: u64, sent: u64, ended: u64| Sample {
            kind: Kind::Write,
            due: start + ms(due),
            sent: start + ms(sent),
            ended: start + ms(ended),
        };
        recorder.record(&sample(0, 300, 301), &Outcome::Ok(ResponseKind::Stored));
        recorder.record(
            &sample(1, 301, 302),
            &Outcome::Failed(FailureCause::new("X", "shed")),
        );
        recorder.record(&sample(2, 302, 802), &Outcome::timed_out());
        let before = Sample {
            due: start - ms(1),
            ..sample(0, 0, 1)
        };
        recorder.record(&before, &Outcome::Ok(ResponseKind::Stored));
        let writes = recorder.writes(Duration::from_secs(1));
        assert_eq!(
            (
                writes.ended,
                writes.ok,
                writes.failed,
                writes.shed,
                writes.unknown
            ),
            (3, 1, 1, 1, 1)
        );
        assert_eq!(writes.latency.count, 2);
        assert!((writes.latency.max_us - 800_000.0).abs() < 1000.0);
        assert!((writes.latency.p50_us - 301_000.0).abs() < 500.0);
        assert!((recorder.service().p50_us - 1_000.0).abs() < 5.0);
        assert_eq!(recorder.reads(Duration::from_secs(1)).ended, 0);
        assert_eq!(recorder.failures().len(), 2);
    }

    #[test]
    fn an_interval_has_the_requests_that_ended_since_the_previous_one() {
        let start = Instant::now();
        let mut recorder = Recorder::new(start);
        let sample = Sample {
            kind: Kind::Read,
            due: start,
            sent: start,
            ended: start + Duration::from_millis(2),
        };
        recorder.record(&sample, &Outcome::Ok(ResponseKind::Hit));
        let second = Duration::from_secs(1);
        assert_eq!(recorder.interval_stats(Duration::ZERO, second).ok, 1);
        let empty = recorder.interval_stats(second, second);
        assert_eq!((empty.ok, empty.max_us), (0, 0.0));
        assert_eq!(recorder.all(second).hits, 1);
    }
}
