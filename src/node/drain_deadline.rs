//! Decides how long a leaving node waits for its remaining work. No I/O.
//!
//! The deadline follows from `node.drain_timeout`. It is extended while slots need this node's copies and their handoff
//! makes progress. Only a new minimum of the backlog counts as progress, so a handoff that repeats its work ends too.

use std::time::Duration;

use crate::{clock::Monotonic, ring::table::Backlog};

/// A handoff has stalled after `node.drain_timeout` without progress, but not before this time.
const STALL_TIME_MIN: Duration = Duration::from_secs(30);
/// A link without answers is down after at most this time.
const LINK_FAILURE_TIME: Duration = Duration::from_secs(5);
/// The time for the rest of the work and for the members' confirmations, after an extended handoff.
const FINISH_TIME: Duration = Duration::from_secs(10);

/// The state of the handoff at one check.
#[derive(Clone, Copy, Debug)]
pub(super) struct Handoff {
    /// Whether slots still need this node's copies.
    pub(super) is_needed: bool,
    /// Whether this node has a link to a member that stays.
    pub(super) is_connected: bool,
    pub(super) backlog: Backlog,
}

pub(super) struct DrainDeadline {
    began: Monotonic,
    /// The deadline without an extension.
    regular: Monotonic,
    extended: Option<Monotonic>,
    stall_time: Duration,
    lowest: Backlog,
    last_progress: Monotonic,
    /// Whether a link has certainly worked during the shutdown. If not, the node is cut off.
    was_connected: bool,
}

impl DrainDeadline {
    /// `reserve` is the part of `timeout` that the node needs after the deadline.
    pub(super) fn new(now: Monotonic, timeout: Duration, reserve: Duration) -> Self {
        Self {
            began: now,
            regular: now + timeout.saturating_sub(reserve),
            extended: None,
            stall_time: timeout.max(STALL_TIME_MIN),
            lowest: Backlog::default(),
            last_progress: now,
            was_connected: false,
        }
    }

    pub(super) fn at(&self) -> Monotonic {
        self.extended.unwrap_or(self.regular)
    }

    pub(super) const fn is_extended(&self) -> bool {
        self.extended.is_some()
    }

    pub(super) fn observe(&mut self, handoff: Handoff, now: Monotonic) {
        if handoff.backlog.ring != self.lowest.ring {
            self.lowest = handoff.backlog;
        } else if handoff.backlog.steps < self.lowest.steps {
            (self.lowest, self.last_progress) = (handoff.backlog, now);
        }
        self.was_connected |= handoff.is_connected && now >= self.began + LINK_FAILURE_TIME;
        if !handoff.is_needed {
            self.extended = self.extended.map(|it| it.min(now + FINISH_TIME));
        } else if handoff.is_connected || self.was_connected {
            self.extended = (now >= self.regular).then(|| self.last_progress + self.stall_time);
        } else {
            self.extended = self.extended.map(|it| it.min(now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second in which a node stops waiting. `state` maps a second to the backlog and to whether a link is up.
    fn end(timeout: u64, state: impl Fn(u64) -> (u64, bool)) -> Option<u64> {
        let seconds = Duration::from_secs;
        let mut deadline = DrainDeadline::new(Duration::ZERO, seconds(timeout), seconds(3));
        (0..1000).find(|second| {
            let (steps, is_connected) = state(*second);
            let handoff = Handoff {
                is_needed: steps > 0,
                is_connected,
                backlog: Backlog {
                    ring: 1,
                    steps: steps as usize,
                },
            };
            deadline.observe(handoff, seconds(*second));
            seconds(*second) >= deadline.at()
        })
    }

    #[test]
    fn a_slow_handoff_completes_even_if_the_links_fail_briefly() {
        let state = |it: u64| (10_u64.saturating_sub(it / 20), !(50..60).contains(&it));
        assert_eq!(end(5, state), Some(210));
    }

    #[test]
    fn a_handoff_that_stalls_or_repeats_its_work_ends() {
        assert_eq!(end(5, |_| (9, true)), Some(30));
        assert_eq!(end(60, |it| (200 - it.min(100), true)), Some(160));
        assert_eq!(end(5, |it| (9 - it % 3, true)), Some(32));
    }

    #[test]
    fn a_node_that_is_cut_off_or_not_needed_gets_no_more_time() {
        assert_eq!(end(5, |_| (9, false)), Some(2));
        assert_eq!(end(5, |it| (9, it < 3)), Some(3));
        assert_eq!(end(60, |it| (9_u64.saturating_sub(it), true)), Some(57));
    }
}
