//! Limits the CPU time of background work while client requests pile up.
//!
//! Background work consists of *steps*, such as reading a page or answering a batch of questions. Each peer sends its next
//! call when the last one is answered, so together they would take all CPU time that is left, and requests would queue
//! behind their steps until the node sheds them.

use std::{sync::Arc, time::Duration};

use prometheus_client::metrics::counter::Counter;
use tokio::sync::Mutex;

use crate::{
    clock::{Clock, Monotonic},
    overload::Admission,
};

/// While requests pile up, steps take one part in this many of the time. Their messages take about as much again.
const SHARE: u32 = 8;
/// No step waits longer, so that calls of peers do not time out.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Timers are too coarse for shorter pauses. These are added to the next one.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// A CPU quota below this share of a core does not lengthen intervals further.
const CORE_SHARE_MIN: f64 = 0.1;

/// Runs the steps of one node in the order of their arrival. Clones share the order.
#[derive(Clone)]
pub struct CpuShare {
    /// When the next step may begin.
    due: Arc<Mutex<Monotonic>>,
    clock: Arc<dyn Clock>,
    admission: crate::sync::Arc<Admission>,
    waits: Counter,
}

impl CpuShare {
    /// `waits` counts the steps that have paused.
    pub fn new(
        clock: Arc<dyn Clock>,
        admission: crate::sync::Arc<Admission>,
        waits: Counter,
    ) -> Self {
        Self {
            due: Arc::default(),
            clock,
            admission,
            waits,
        }
    }

    /// The share of a node without requests. For tests.
    pub fn idle(clock: Arc<dyn Clock>) -> Self {
        Self::new(clock, Admission::new(1, 1.0), Counter::default())
    }

    /// Runs a step after the pause for earlier ones, or at once if a request waits for it.
    pub async fn run<R>(&self, is_awaited: bool, step: impl FnOnce() -> R) -> R {
        if is_awaited || !self.admission.has_backlog() {
            return step();
        }
        let latest = self.clock.monotonic() + WAIT_MAX;
        let mut due = self.due.lock().await;
        let pause = latest.min(*due).saturating_sub(self.clock.monotonic());
        if pause >= PAUSE_MIN {
            self.waits.inc();
            self.clock.sleep(pause).await;
        }
        let began = self.clock.monotonic();
        let result = step();
        let took = self.clock.monotonic().saturating_sub(began);
        *due = (began.max(*due) + took * SHARE).min(began + WAIT_MAX);
        result
    }

    /// Lengthens an interval by the factor by which a CPU quota below one core slows this node down.
    pub fn scale_by_quota(&self, interval: Duration) -> Duration {
        interval.div_f64(self.admission.core_share().max(CORE_SHARE_MIN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{clock::LeapClock, overload::Class};

    const STEP: Duration = Duration::from_millis(2);

    /// Runs steps of this length, with or without a backlog. Returns when the last one began.
    async fn last_of(steps: u32, step: Duration, has_backlog: bool, is_awaited: bool) -> Monotonic {
        let (clock, admission) = (Arc::new(LeapClock::default()), Admission::new(1, 1.0));
        let share = CpuShare::new(clock.clone(), admission.clone(), Counter::default());
        let _request = has_backlog.then(|| admission.admit(Class::Read));
        // A sleep advances this clock at once.
        let work = || (clock.monotonic(), drop(clock.sleep(step))).0;
        for _ in 1..steps {
            share.run(is_awaited, work).await;
        }
        share.run(is_awaited, work).await
    }

    #[tokio::test]
    async fn steps_pause_only_for_a_backlog_that_does_not_wait_for_them() {
        assert_eq!(last_of(11, STEP, true, false).await, 10 * SHARE * STEP);
        assert_eq!(last_of(11, STEP, false, false).await, 10 * STEP);
        assert_eq!(last_of(11, STEP, true, true).await, 10 * STEP);
    }

    #[test]
    fn a_small_quota_lengthens_intervals_up_to_a_limit() {
        let share = CpuShare::idle(Arc::new(LeapClock::default()));
        assert_eq!(share.scale_by_quota(STEP), STEP);
        for (quota, factor) in [(0.25, 4), (0.0, 10)] {
            share.admission.set_core_share(quota);
            assert_eq!(share.scale_by_quota(STEP), factor * STEP);
        }
    }

    #[tokio::test]
    async fn the_pause_after_a_long_step_is_bounded() {
        assert_eq!(last_of(2, WAIT_MAX / 2, true, false).await, WAIT_MAX);
    }
}
