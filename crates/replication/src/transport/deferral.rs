//! How long links let operations wait, so that more of them share a message. The more links a node has, the fewer operations
//! each gets, and the more it gains by waiting. Each timer can add a millisecond to the times below.
//!
//! **Deferral.** An operation whose answer no request is likely to need travels with the next batch of its link. It waits
//! for at most one and a half *periods*. The period grows with the number of links.
//!
//! **Hold.** If the round trips of most links take much longer than the network needs, the cluster is short of CPU time.
//! Links then hold all other operations as well, and send them at the same time. The hold equals the median queueing delay,
//! so it at most doubles a round trip. It stays below the period, so that three nodes never hold operations.

use std::{
    sync::atomic::{AtomicBool, AtomicU32, Ordering},
    time::Duration,
};

use tokio::sync::Notify;

/// The period with two peers. Each further peer adds this much.
const PERIOD_STEP: Duration = Duration::from_millis(1);
/// A write waits for its deferred copy if another owner fails, so the period limits its latency.
const PERIOD_MAX: Duration = Duration::from_millis(20);
/// The period is at most the stall timeout divided by this number, because waiting counts towards a stall.
const STALL_DIVISOR: u32 = 8;
/// Links hold operations only if at least this many arrive within the queueing delay. With fewer, the delay has another
/// cause, such as a slow disk, and no other operations would share the messages.
const HELD_OPERATIONS_MIN: f64 = 8.0;

/// When a link sends an operation. It sends all queued operations earlier if one of them is due, or if they are large.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Urgency {
    /// At once.
    Prompt,
    /// At the end of the hold.
    Held,
    /// With the next batch, if the link has sent one within `period`. Otherwise at once, because probably none follows.
    Deferrable { period: Duration },
}

/// Shared by all links of a node.
#[derive(Default)]
pub(super) struct Deferral {
    period_millis: AtomicU32,
    hold_millis: AtomicU32,
    /// Notified when a link begins to defer operations, or has a write to repeat.
    flush: Notify,
    /// Notified when the first link begins to hold operations. `is_holding` is set from then until their release.
    release: Notify,
    is_holding: AtomicBool,
}

impl Deferral {
    /// Sets the period for this number of peers.
    pub(super) fn set_peers(&self, peers: usize, stall_timeout: Duration) {
        let steps = u32::try_from(peers.saturating_sub(1)).unwrap_or(u32::MAX);
        let longest = PERIOD_MAX.min(stall_timeout / STALL_DIVISOR);
        let period = PERIOD_STEP.saturating_mul(steps).min(longest);
        (self.period_millis).store(period.subsec_millis(), Ordering::Relaxed);
    }

    /// Sets the hold from the queueing delays of all links, and the operations that they send per second.
    pub(super) fn set_load(&self, mut delays: Vec<Duration>, operations_per_second: f64) {
        delays.sort_unstable();
        let median = delays.get(delays.len().saturating_sub(1) / 2).copied();
        let hold = median
            .filter(|it| it.as_secs_f64() * operations_per_second >= HELD_OPERATIONS_MIN)
            .map_or(Duration::ZERO, |it| it.min(self.period() - PERIOD_STEP));
        (self.hold_millis).store(hold.subsec_millis(), Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn period(&self) -> Duration {
        Duration::from_millis(self.period_millis.load(Ordering::Relaxed).into()).max(PERIOD_STEP)
    }

    #[inline]
    pub(super) fn hold(&self) -> Duration {
        Duration::from_millis(self.hold_millis.load(Ordering::Relaxed).into())
    }

    /// `is_awaited` says whether a request probably needs the operation's answer.
    #[inline]
    pub(super) fn urgency(&self, is_awaited: bool) -> Urgency {
        match is_awaited {
            true if self.hold().is_zero() => Urgency::Prompt,
            true => Urgency::Held,
            false => Urgency::Deferrable {
                period: self.period(),
            },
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

    /// Asks for a release of the held operations of all links, unless one is scheduled.
    pub(super) fn want_release(&self) {
        if !self.is_holding.swap(true, Ordering::SeqCst) {
            self.release.notify_one();
        }
    }

    /// Waits for [`want_release`](Self::want_release), and returns the hold.
    pub(super) async fn release_wanted(&self) -> Duration {
        self.release.notified().await;
        self.hold()
    }

    /// Call this before the release, so that operations that it misses schedule the next one.
    pub(super) fn end_hold(&self) {
        self.is_holding.store(false, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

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

    #[test]
    fn links_hold_operations_only_if_most_are_slow_and_many_operations_arrive() {
        let hold_millis = |delays: &[u64], rate| {
            let deferral = Deferral::default();
            deferral.set_peers(delays.len(), Duration::from_secs(1));
            let delays = delays.iter().copied().map(Duration::from_millis);
            deferral.set_load(delays.collect(), rate);
            let is_held = deferral.urgency(true) == Urgency::Held;
            assert_eq!(is_held, !deferral.hold().is_zero());
            deferral.hold().as_millis()
        };
        assert_eq!(hold_millis(&[2, 90, 0, 2, 3], 1e4), 2);
        assert_eq!(hold_millis(&[90; 5], 1e4), 3, "below the period");
        assert_eq!(hold_millis(&[0, 0, 0, 90, 90], 1e4), 0, "slow peers");
        assert_eq!(hold_millis(&[5; 5], 600.0), 0, "one client");
        assert_eq!(hold_millis(&[90; 2], 1e4), 0, "three nodes");
        assert_eq!(hold_millis(&[], 1e4), 0);
    }

    #[test]
    fn one_release_serves_all_links_that_hold_operations() {
        let deferral = Deferral::default();
        let is_wanted = || deferral.release_wanted().now_or_never().is_some();
        for _ in 0..2 {
            deferral.want_release();
            assert!(is_wanted());
            deferral.want_release();
            assert!(!is_wanted());
            deferral.end_hold();
        }
    }
}
