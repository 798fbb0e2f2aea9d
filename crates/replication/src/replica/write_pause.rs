//! The pause of writes at the end of a backup. It delays new writes of this node's clients, and ends by itself. A backup
//! needs it only to finish: its consistency does not depend on the pause.

use std::{
    sync::atomic::{AtomicU64, Ordering::SeqCst},
    time::Duration,
};

use tokio::sync::Notify;

use crate::clock::{Clock, Monotonic};

/// A pause ends after this time at the latest. The rest of 0.2 s is a margin for timers.
pub const PAUSE_MAX: Duration = Duration::from_millis(180);

#[derive(Default)]
pub struct WritePause {
    /// The monotonic time at which the pause ends, in microseconds. 0 without a pause.
    end_micros: AtomicU64,
    resumed: Notify,
}

impl WritePause {
    /// Does not extend a pause in progress.
    pub(super) fn begin(&self, now: Monotonic) {
        let end =
            |old| (old <= now.as_micros() as u64).then_some((now + PAUSE_MAX).as_micros() as u64);
        _ = self.end_micros.try_update(SeqCst, SeqCst, end);
    }

    pub(super) fn end(&self) {
        self.end_micros.store(0, SeqCst);
        self.resumed.notify_waiters();
    }

    /// Whether a write that has arrived at this time may have to wait.
    #[inline]
    pub fn may_delay(&self, arrived: Monotonic) -> bool {
        let end = self.end_micros.load(SeqCst);
        end > 0 && arrived < Duration::from_micros(end)
    }

    /// Waits for the end of the present pause, if any.
    pub async fn await_end(&self, clock: &dyn Clock) {
        let resumed = self.resumed.notified();
        let left =
            Duration::from_micros(self.end_micros.load(SeqCst)).saturating_sub(clock.monotonic());
        if !left.is_zero() {
            tokio::select! {
                biased;
                () = resumed => {}
                () = clock.sleep(left) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_ends_by_itself_and_cannot_be_extended() {
        let (pause, start) = (WritePause::default(), Duration::from_secs(1));
        pause.begin(start);
        pause.begin(start + PAUSE_MAX / 2);
        assert!(pause.may_delay(start + PAUSE_MAX / 2) && !pause.may_delay(start + PAUSE_MAX));
        pause.end();
        assert!(!pause.may_delay(start));
    }
}
