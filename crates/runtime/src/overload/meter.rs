//! Converts the busy time of threads to utilisation. This module has no I/O and no clock. The *window* is
//! `server.limits.cpu_window`, the time over which the utilisation is averaged.

use std::{collections::VecDeque, time::Duration};

use crate::clock::Monotonic;

/// Utilisation of the node's threads, from 0 to 1.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Utilization {
    /// Utilisation between the last two readings.
    pub recent: f64,
    /// Mean over the window. The time before the first reading counts as idle, so that the work at startup does not
    /// count as overload.
    pub windowed: f64,
}

/// Computes utilisation over a sliding window.
#[derive(Debug)]
pub struct Meter {
    window: Duration,
    /// The readings within the window, preceded by the last reading before the window. The oldest comes first.
    readings: VecDeque<Reading>,
}

#[derive(Clone, Copy, Debug)]
struct Reading {
    at: Monotonic,
    busy: Duration,
}

impl Meter {
    pub const fn new(window: Duration) -> Self {
        Self {
            window,
            readings: VecDeque::new(),
        }
    }

    /// Adds a reading. `busy` is the total busy time of the threads. Returns the utilisation and the time since the
    /// previous reading. Returns `None` for the first reading, or if no time has passed.
    pub fn observe(&mut self, at: Monotonic, busy: Duration) -> Option<(Utilization, Duration)> {
        let last = self.readings.back().copied();
        let length = last.map(|last| at.saturating_sub(last.at));
        if length.is_some_and(|length| length.is_zero()) {
            return None;
        }
        self.readings.push_back(Reading { at, busy });
        let (last, length) = (last?, length?);
        while let Some(next) = self.readings.get(1)
            && at.saturating_sub(next.at) >= self.window
        {
            self.readings.pop_front();
        }
        let share = |since: Reading, length: Duration| {
            // The runtime adds busy time only after a thread has run its scheduled tasks. A reading can therefore
            // include work from before the previous reading, and the share has to be capped at 1.
            let busy = busy.saturating_sub(since.busy).as_secs_f64();
            (busy / length.as_secs_f64()).min(1.0)
        };
        let first = *self.readings.front()?;
        let windowed = share(first, at.saturating_sub(first.at).max(self.window));
        let recent = share(last, length);
        Some((Utilization { recent, windowed }, length))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const WINDOW: Duration = Duration::from_secs(1);

    fn millis(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn the_window_is_a_mean_over_time_and_starts_idle() {
        let mut meter = Meter::new(WINDOW);
        assert_eq!(meter.observe(millis(0), millis(5000)), None);
        let mut reading = |at: u64, busy: u64| {
            let (used, _length) = meter.observe(millis(at), millis(5000 + busy)).unwrap();
            (used.recent, used.windowed)
        };
        assert_eq!(reading(250, 250), (1.0, 0.25));
        assert_eq!(reading(1000, 1000), (1.0, 1.0));
        assert_eq!(reading(1500, 1000), (0.0, 0.6));
        assert_eq!(reading(9000, 1000), (0.0, 0.0));
    }

    #[test]
    fn two_readings_at_the_same_time_have_no_utilisation() {
        let mut meter = Meter::new(WINDOW);
        assert_eq!(meter.observe(millis(5), millis(7)), None);
        assert_eq!(meter.observe(millis(5), millis(9)), None);
        let (used, length) = meter.observe(millis(6), millis(7)).unwrap();
        assert_eq!((used.recent, length), (0.0, millis(1)));
    }

    proptest! {
        #[test]
        fn utilisation_is_a_share_and_few_readings_are_kept(
            readings in prop::collection::vec((0u64..3000, 0u64..100_000), 1..60),
        ) {
            let mut meter = Meter::new(WINDOW);
            let mut at = 0;
            for (step, busy) in readings {
                at += step;
                if let Some((used, _)) = meter.observe(millis(at), millis(busy)) {
                    prop_assert!((0.0..=1.0).contains(&used.recent), "{used:?}");
                    prop_assert!((0.0..=1.0).contains(&used.windowed), "{used:?}");
                    let kept = meter.readings.iter().filter(|one| millis(at) - one.at >= WINDOW);
                    prop_assert!(kept.count() <= 1);
                }
            }
        }
    }
}
