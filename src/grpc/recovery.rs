//! Lets an overloaded node regain the permits of local reads.
//!
//! A round trip to a peer passes through the run queues of both nodes several times. Behind thousands of calls, it outlasts a
//! permit. Reads then need quorums and more CPU time, so the backlog would never end. During a *recovery*, only a few calls run at
//! a time, and the others wait outside the run queue.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::clock::{Clock, Monotonic};

/// A recovery ends this long after the permits have last lapsed.
const RECOVERY_TIME: Duration = Duration::from_secs(5);
/// During a recovery, the limit on requests in flight is divided by this number.
const LIMIT_DIVISOR: usize = 4;
/// A call is shed after this wait, or after half of its timeout.
const WAIT_MAX: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Recovery(ArcSwapOption<Semaphore>);

impl Recovery {
    #[inline]
    pub(super) fn is_on(&self) -> bool {
        self.0.load().is_some()
    }

    /// How many calls run during a recovery, if the node's limit is `requests_max`.
    pub(super) const fn limit(requests_max: usize) -> usize {
        requests_max.div_ceil(LIMIT_DIVISOR)
    }

    /// Begins, continues or ends the recovery of an overloaded node. Returns the places for its calls, unless it has ended.
    pub(super) fn places(
        &self,
        lapsed_at: Option<Monotonic>,
        requests_max: usize,
        now: Monotonic,
    ) -> Option<Places> {
        let places = self.0.load_full();
        let needs_places = lapsed_at.is_some_and(|it| now < it + RECOVERY_TIME);
        if places.is_some() == needs_places {
            return places.map(Places);
        }
        let places = needs_places.then(|| Arc::new(Semaphore::new(Self::limit(requests_max))));
        self.0.store(places.clone());
        places.map(Places)
    }
}

pub(super) struct Places(Arc<Semaphore>);

impl Places {
    /// Waits for a place, oldest call first. Returns `None` if the call with this timeout must be shed.
    pub(super) async fn take(
        self,
        clock: &dyn Clock,
        timeout: Duration,
    ) -> Option<OwnedSemaphorePermit> {
        tokio::select! {
            biased;
            place = self.0.acquire_owned() => place.ok(),
            // The block delays the creation of the timer until the call must wait.
            () = async { clock.sleep(WAIT_MAX.min(timeout / 2)).await } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::clock::LeapClock;

    const LAPSE: Monotonic = Duration::from_secs(10);

    #[test]
    fn a_recovery_lasts_only_while_the_last_lapse_is_recent() {
        let recovery = Recovery::default();
        for (lapsed_at, now, is_on) in [
            (None, LAPSE, false),
            (Some(LAPSE), LAPSE, true),
            (Some(LAPSE + RECOVERY_TIME), LAPSE + RECOVERY_TIME, true),
            (Some(LAPSE), LAPSE + RECOVERY_TIME, false),
        ] {
            assert_eq!(recovery.places(lapsed_at, 8, now).is_some(), is_on);
            assert_eq!(recovery.is_on(), is_on);
        }
    }

    #[tokio::test]
    async fn calls_beyond_a_quarter_of_the_limit_wait_for_a_place_and_are_then_shed() {
        let (recovery, clock) = (Recovery::default(), LeapClock::default());
        let take =
            |timeout| (recovery.places(Some(LAPSE), 8, LAPSE).unwrap()).take(&clock, timeout);
        let [first, _second] = [(); 2].map(|()| take(LAPSE).now_or_never().unwrap().unwrap());
        assert!(take(LAPSE).await.is_none());
        assert_eq!(clock.monotonic(), WAIT_MAX);
        assert!(take(WAIT_MAX).await.is_none());
        assert_eq!(clock.monotonic(), WAIT_MAX * 3 / 2);
        drop(first);
        assert!(take(LAPSE).await.is_some());
    }
}
