//! An operation whose answer no request is likely to need travels with the next batch of its link, so that more operations
//! share a message. It waits for at most one and a half *periods*, plus a millisecond for the timer.
//!
//! The more links a node has, the fewer operations each gets, so the period grows with their number.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use tokio::sync::Notify;

use crate::{
    operation::{Kind, Operation},
    permits::PermitMessage,
};

/// The period with two peers. Each further peer adds this much.
const PERIOD_STEP: Duration = Duration::from_millis(1);
/// A write waits for its deferred copy if another owner fails, so the period limits its latency.
const PERIOD_MAX: Duration = Duration::from_millis(20);
/// The period is at most the stall timeout divided by this number, because waiting counts towards a stall.
const STALL_DIVISOR: u32 = 8;

/// When a link sends an operation. It sends all queued operations earlier if one of them is due, or if they are large.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Urgency {
    /// At once.
    Prompt,
    /// With the next batch, if the link has sent one within `period`. Otherwise at once, because probably none follows.
    Deferrable { period: Duration },
}

/// Shared by all links of a node.
#[derive(Default)]
pub(super) struct Deferral {
    period_millis: AtomicU32,
    /// Notified when a link begins to defer operations, or has a write to repeat.
    flush: Notify,
}

impl Deferral {
    /// Sets the period for this number of peers.
    pub(super) fn set_peers(&self, peers: usize, stall_timeout: Duration) {
        let steps = u32::try_from(peers.saturating_sub(1)).unwrap_or(u32::MAX);
        let longest = PERIOD_MAX.min(stall_timeout / STALL_DIVISOR);
        let period = PERIOD_STEP.saturating_mul(steps).min(longest);
        (self.period_millis).store(period.subsec_millis(), Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn period(&self) -> Duration {
        Duration::from_millis(self.period_millis.load(Ordering::Relaxed).into()).max(PERIOD_STEP)
    }

    /// `is_awaited` says whether a request probably needs the operation's answer.
    #[inline]
    pub(super) fn urgency(&self, is_awaited: bool) -> Urgency {
        match is_awaited {
            true => Urgency::Prompt,
            false => Urgency::Deferrable {
                period: self.period(),
            },
        }
    }

    /// Like [`Self::urgency`]. Nothing waits for a report of stable records, so it waits for a batch even on a quiet link.
    #[inline]
    pub(super) fn urgency_of(&self, operation: &Operation, is_awaited: bool) -> Urgency {
        match &operation.kind {
            Kind::Permit(message)
                if matches!(**message, PermitMessage::Stable { chain: None, .. }) =>
            {
                Urgency::Deferrable {
                    period: Duration::MAX,
                }
            }
            _ => self.urgency(is_awaited),
        }
    }

    /// Asks for a flush of the links after one period.
    pub(super) fn want_flush(&self) {
        self.flush.notify_one();
    }

    /// Waits for [`want_flush`](Self::want_flush), and returns the period.
    pub(super) async fn flush_wanted(&self) -> Duration {
        self.flush.notified().await;
        self.period()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_period_grows_with_the_peers_up_to_its_limits() {
        let deferral = Deferral::default();
        let period_millis = |peers, stall_millis| {
            deferral.set_peers(peers, Duration::from_millis(stall_millis));
            deferral.period().as_millis()
        };
        let usual = [0, 2, 5, 11, 200].map(|peers| period_millis(peers, 250));
        assert_eq!(usual, [1, 1, 4, 10, 20]);
        assert_eq!(period_millis(200, 40), 5);
        assert_eq!(period_millis(200, 1), 1);
    }
}
