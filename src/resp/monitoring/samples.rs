//! Figures that need periodic samples: the current rates of commands and traffic, and the peak of the used memory.

use std::{sync::Arc, time::Duration};

use crate::{clock::Monotonic, resp::Port, store::Store, sync::lock, telemetry::Api};

/// Time between two samples. A rate is the mean since the second newest sample, so it covers one to two intervals.
const INTERVAL: Duration = Duration::from_secs(1);

/// The counters of Redis clients at one time.
#[derive(Clone, Copy, Default)]
pub(super) struct Totals {
    at: Monotonic,
    pub(super) commands: u64,
    pub(super) received_bytes: u64,
    pub(super) sent_bytes: u64,
}

impl Totals {
    pub(super) fn read(port: &Port) -> Self {
        let metrics = &port.guard.metrics;
        Self {
            at: port.guard.clock.monotonic(),
            commands: port.monitoring.commands.calls(),
            received_bytes: metrics.request_bytes.get(Api::Resp).get(),
            sent_bytes: metrics.response_bytes.get(Api::Resp).get(),
        }
    }
}

pub(super) struct Samples {
    older: Totals,
    newer: Totals,
    peak_bytes: u64,
}

impl Samples {
    pub(super) fn new(at: Monotonic) -> Self {
        let first = Totals {
            at,
            ..Totals::default()
        };
        Self {
            older: first,
            newer: first,
            peak_bytes: 0,
        }
    }

    fn add(&mut self, totals: Totals) {
        self.older = std::mem::replace(&mut self.newer, totals);
    }

    /// The current increase of a counter per second.
    pub(super) fn rate(&self, now: &Totals, counter: fn(&Totals) -> u64) -> f64 {
        let time = now.at.saturating_sub(self.older.at).max(INTERVAL);
        counter(now).saturating_sub(counter(&self.older)) as f64 / time.as_secs_f64()
    }

    /// Records the memory that the entries use now. Returns the highest recorded value.
    pub(super) fn note_memory(&mut self, used_bytes: u64) -> u64 {
        self.peak_bytes = self.peak_bytes.max(used_bytes);
        self.peak_bytes
    }
}

impl Port {
    /// Takes the samples for the rates and the memory peak of INFO, until the task is cancelled.
    pub async fn sample(self: Arc<Self>, store: Arc<Store>) {
        loop {
            self.guard.clock.sleep(INTERVAL).await;
            let totals = Totals::read(&self);
            let mut samples = lock(&self.monitoring.samples);
            samples.add(totals);
            samples.note_memory(store.stats().memory_bytes as u64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_covers_only_the_latest_samples() {
        let totals = |millis, commands| Totals {
            at: Duration::from_millis(millis),
            commands,
            ..Totals::default()
        };
        let mut samples = Samples::new(Duration::ZERO);
        samples.add(totals(1000, 9000));
        samples.add(totals(2000, 9100));
        assert_eq!(samples.rate(&totals(2500, 9150), |it| it.commands), 100.0);
        samples.add(totals(3000, 9150));
        samples.add(totals(4000, 9150));
        assert_eq!(samples.rate(&totals(4000, 9150), |it| it.commands), 0.0);
    }
}
