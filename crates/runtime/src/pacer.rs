//! Spaces out operations that a client can trigger cheaply but that cost the node CPU time: TLS handshakes, and
//! rejections under overload.
//!
//! Without a limit, one client could use all the CPU time that other requests need.
//!
//! A pacer limits operations per second, at a rate that the caller sets. In contrast, `background::RateLimiter` and
//! `background::Ramp` limit the bytes per second of slot copies and hint delivery, and adapt their rates to the load.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use crate::clock::Monotonic;

/// Burst allowance. After an idle period, the operations that the rate allows in this duration start without waiting.
const BURST: Duration = Duration::from_millis(100);

/// Spreads operations evenly over time, at a given rate.
#[derive(Default, Debug)]
pub struct Pacer {
    /// Earliest start of the next operation, in nanoseconds of the monotonic clock.
    next_nanos: AtomicU64,
}

impl Pacer {
    /// Reserves a start time for one operation, and returns how long the caller must wait until then. If the wait would
    /// exceed `wait_max`, returns `None` and reserves nothing.
    pub fn reserve(&self, now: Monotonic, per_second: u32, wait_max: Duration) -> Option<Duration> {
        let now = nanos(now);
        let interval = nanos(Duration::from_secs(1)) / u64::from(per_second.max(1));
        let earliest = |next: u64| next.max(now.saturating_sub(nanos(BURST)));
        let reserved = self.next_nanos.try_update(Relaxed, Relaxed, |next| {
            let start = earliest(next);
            (start <= now + nanos(wait_max)).then_some(start + interval)
        });
        let start = earliest(reserved.ok()?);
        Some(Duration::from_nanos(start.saturating_sub(now)))
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_are_spaced_by_the_rate_after_a_burst() {
        let pacer = Pacer::default();
        let wait_max = Duration::from_secs(2);
        let at = |millis| pacer.reserve(Duration::from_millis(millis), 10, wait_max);
        // The burst allows a second start at once.
        assert_eq!(at(10_000), Some(Duration::ZERO));
        assert_eq!(at(10_000), Some(Duration::ZERO));
        assert_eq!(at(10_000), Some(Duration::from_millis(100)));
        assert_eq!(at(10_100), Some(Duration::from_millis(100)));
        let waits: Vec<_> = (0..30).map_while(|_| at(10_100)).collect();
        assert_eq!(waits.last(), Some(&wait_max));
        assert_eq!(waits.len(), 19);
        assert_eq!(at(20_000), Some(Duration::ZERO));
    }
}
