//! Lets an overloaded node regain the permits of local reads.
//!
//! A round trip to a peer passes through the run queues of both nodes several times. Behind thousands of calls, it outlasts a
//! permit. Reads then need quorums and more CPU time, so the backlog would never end. During a *recovery*, only a few calls run at
//! a time, and the others wait outside the run queue.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::clock::{Clock, Monotonic};

/// A recovery ends this long after the permits have last lapsed.
const RECOVERY_TIME: Duration = Duration::from_secs(5);
/// During a recovery, the limit on requests in flight is divided by this number.
const LIMIT_DIVISOR: usize = 4;
/// Maximum number of waiting calls for each one that may run.
const QUEUE_FACTOR: usize = 32;
/// A call waits at most this long, and at most for half of its timeout.
const WAIT_MAX: Duration = Duration::from_millis(250);
/// A call leaves the window after this time. It is then probably waiting, for example for another caller's fill.
const RUN_MAX: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Recovery(ArcSwapOption<CallWindow>);

impl Recovery {
    #[inline]
    pub(super) fn is_active(&self) -> bool {
        self.0.load().is_some()
    }

    /// Begins, continues or ends the recovery of an overloaded node. Returns the window for its calls, unless it has ended.
    pub(super) fn window(
        &self,
        lapsed_at: Option<Monotonic>,
        requests_max: usize,
        now: Monotonic,
    ) -> Option<Arc<CallWindow>> {
        let window = self.0.load_full();
        let is_active = lapsed_at.is_some_and(|it| now < it + RECOVERY_TIME);
        if window.is_some() == is_active {
            return window;
        }
        let size = requests_max.div_ceil(LIMIT_DIVISOR);
        let window = is_active.then(|| {
            Arc::new(CallWindow {
                size,
                running: Semaphore::new(size),
                waiting: Semaphore::new(size * QUEUE_FACTOR),
            })
        });
        self.0.store(window.clone());
        window
    }
}

/// Limits the calls that run at a time, and those that wait.
pub(super) struct CallWindow {
    pub(super) size: usize,
    running: Semaphore,
    waiting: Semaphore,
}

impl CallWindow {
    /// Waits until a call with this timeout may run, oldest call first. Returns `None` if the queue is full or too slow.
    pub(super) async fn enter(&self, clock: &dyn Clock, timeout: Duration) -> Option<Turn<'_>> {
        let _waiting = self.waiting.try_acquire().ok()?;
        tokio::select! {
            biased;
            permit = self.running.acquire() => permit.ok().map(Turn),
            // The block delays the creation of the timer until the call must wait.
            () = async { clock.sleep(WAIT_MAX.min(timeout / 2)).await } => None,
        }
    }
}

/// A call's share of the window.
pub(super) struct Turn<'a>(SemaphorePermit<'a>);

impl Turn<'_> {
    pub(super) async fn run<T>(
        self,
        clock: &dyn Clock,
        mut call: impl Future<Output = T> + Unpin,
    ) -> T {
        tokio::select! {
            biased;
            output = &mut call => return output,
            () = async { clock.sleep(RUN_MAX).await } => drop(self.0),
        }
        call.await
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt as _;

    use super::*;
    use crate::clock::LeapClock;

    const LAPSE: Monotonic = Duration::from_secs(10);

    #[test]
    fn a_recovery_lasts_only_while_the_last_lapse_is_recent() {
        let recovery = Recovery::default();
        for (lapsed_at, now, is_active) in [
            (None, LAPSE, false),
            (Some(LAPSE), LAPSE, true),
            (Some(LAPSE + RECOVERY_TIME), LAPSE + RECOVERY_TIME, true),
            (Some(LAPSE), LAPSE + RECOVERY_TIME, false),
        ] {
            assert_eq!(recovery.window(lapsed_at, 8, now).is_some(), is_active);
            assert_eq!(recovery.is_active(), is_active);
        }
    }

    #[tokio::test]
    async fn calls_beyond_a_quarter_of_the_limit_wait_until_another_ends() {
        let (recovery, clock) = (Recovery::default(), LeapClock::default());
        let window = recovery.window(Some(LAPSE), 8, LAPSE).unwrap();
        let enter = |timeout| window.enter(&clock, timeout);
        let [first, _second] = [(); 2].map(|()| enter(LAPSE).now_or_never().unwrap().unwrap());
        assert!(enter(LAPSE).await.is_none());
        assert_eq!(clock.monotonic(), WAIT_MAX);
        assert!(enter(WAIT_MAX).await.is_none());
        assert_eq!(clock.monotonic(), WAIT_MAX * 3 / 2);
        first.run(&clock, ready(())).await;
        assert!(enter(LAPSE).await.is_some());
    }

    #[tokio::test]
    async fn a_call_that_only_waits_leaves_the_window() {
        let (recovery, clock) = (Recovery::default(), LeapClock::default());
        let window = recovery.window(Some(LAPSE), 1, LAPSE).unwrap();
        let turn = window.enter(&clock, LAPSE).await.unwrap();
        tokio::select! {
            () = turn.run(&clock, pending()) => unreachable!("the call never ends"),
            next = window.running.acquire() => assert!(next.is_ok()),
        }
        assert_eq!(clock.monotonic(), RUN_MAX);
    }
}
