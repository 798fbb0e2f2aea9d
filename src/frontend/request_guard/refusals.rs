//! Pacing of rejections under overload.
//!
//! Rejecting a request costs almost as much as serving it, and clients retry. If rejections were immediate, a heavily
//! overloaded node would spend all its CPU time on rejecting retries, and serve no requests. A delayed rejection also
//! delays the retry.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use crate::{
    clock::{Clock, Monotonic},
    pacer::Pacer,
};

/// Rejections that are sent without delay, per second.
const IMMEDIATE_PER_SECOND: u32 = 1000;
/// Delayed rejections are sent at multiples of this interval, so that many of them share one write to the socket.
const INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default, Debug)]
pub struct Refusals {
    pacer: Pacer,
    /// Number of rejections that are being delayed.
    delayed: AtomicUsize,
}

/// Counts a rejection as delayed until this guard is dropped.
struct Delayed<'a>(&'a AtomicUsize);

impl Drop for Delayed<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Refusals {
    /// Whether at least one rejection is being delayed right now.
    pub(crate) fn is_delaying(&self) -> bool {
        self.delayed.load(Ordering::Relaxed) > 0
    }

    /// Delays a rejection to keep the rate of rejections within [`IMMEDIATE_PER_SECOND`]. The delay is at most three
    /// quarters of the time that remains until `deadline`.
    pub(crate) async fn delay(&self, clock: &dyn Clock, deadline: Monotonic) {
        let now = clock.monotonic();
        let left = deadline.saturating_sub(now) * 3 / 4;
        let wait = self
            .pacer
            .reserve(now, IMMEDIATE_PER_SECOND, left)
            .unwrap_or(left);
        let since = (now + wait).as_nanos() % INTERVAL.as_nanos();
        let since = Duration::from_nanos(u64::try_from(since).unwrap_or_default());
        if wait > since {
            self.delayed.fetch_add(1, Ordering::Relaxed);
            let _delayed = Delayed(&self.delayed);
            clock.sleep(wait - since).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::clock::BoxFuture;

    const NOW: Monotonic = Duration::from_secs(1);

    /// A clock that does not advance, and records the sleeps.
    #[derive(Default)]
    struct FrozenClock(Mutex<Vec<Duration>>);

    impl Clock for FrozenClock {
        fn monotonic(&self) -> Monotonic {
            NOW
        }

        fn wall_millis(&self) -> u64 {
            0
        }

        fn sleep(&self, duration: Duration) -> BoxFuture<()> {
            self.0
                .lock()
                .expect("no test panics with it")
                .push(duration);
            Box::pin(std::future::ready(()))
        }
    }

    #[tokio::test]
    async fn some_rejections_are_immediate_and_the_rest_batched_before_their_deadline() {
        let (clock, refusals) = (FrozenClock::default(), Refusals::default());
        for _ in 0..4000 {
            let deadline = NOW + Duration::from_secs(2);
            refusals.delay(&clock, deadline).await;
        }
        let waits = clock.0.into_inner().unwrap();
        let at_once = 4000 - waits.len();
        // The pacer allows a burst of 100 rejections (100 ms at its rate). Up to 50 more are not delayed, because their
        // send times are rounded down to a multiple of `INTERVAL`.
        assert!((100..=150).contains(&at_once), "{at_once}");
        let within = |time| at_once + waits.iter().filter(|wait| **wait < time).count();
        assert!(within(Duration::from_secs(1)) <= 1100);
        assert!(
            waits
                .iter()
                .all(|wait| wait.as_millis() % INTERVAL.as_millis() == 0)
        );
        assert_eq!(waits.iter().max(), Some(&Duration::from_millis(1500)));
    }
}
