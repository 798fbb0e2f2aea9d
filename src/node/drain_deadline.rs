//! Decides how long a leaving node waits for its remaining work. No I/O.
//!
//! The deadline follows from `node.drain_timeout`. It is extended while slots need this node's copies and their handoff
//! makes progress. Progress is a new minimum of the backlog, or bytes that members copy, because one large slot can take
//! minutes. Both are bounded, so a handoff that repeats its work ends too.

use std::{collections::BTreeMap, time::Duration};

use shard_cache_proto::cluster::NodeStatus;

use crate::{clock::Monotonic, ring::table::Backlog};

/// A handoff has stalled after `node.drain_timeout` without progress, but not before this time.
const STALL_TIME_MIN: Duration = Duration::from_secs(30);
/// A link without answers is down after at most this time.
const LINK_FAILURE_TIME: Duration = Duration::from_secs(5);
/// The time for the rest of the work and for the members' confirmations, after an extended handoff.
const FINISH_TIME: Duration = Duration::from_secs(10);
/// Copied bytes count as progress up to this multiple of the memory that all members use.
const COPIES_MAX: u64 = 2;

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
    /// The last `handoff_bytes_total` of each member, by its boot id.
    copied: BTreeMap<u64, u64>,
    /// The bytes that members have copied during the shutdown.
    copied_bytes: u64,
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
            copied: BTreeMap::new(),
            copied_bytes: 0,
        }
    }

    pub(super) fn at(&self) -> Monotonic {
        self.extended.unwrap_or(self.regular)
    }

    /// The latest deadline that is possible without further progress.
    pub(super) fn latest(&self) -> Monotonic {
        self.regular.max(self.last_progress + self.stall_time)
    }

    pub(super) const fn is_extended(&self) -> bool {
        self.extended.is_some()
    }

    /// Counts the bytes that these members have copied since their last reports.
    pub(super) fn observe_copies(&mut self, nodes: &[NodeStatus], now: Monotonic) {
        let (before, mut memory_bytes) = (self.copied_bytes, 0);
        for node in nodes {
            if let (Some(member), Some(report)) = (&node.member, &node.report) {
                let total = report.handoff_bytes_total;
                let last = self.copied.insert(member.boot_id, total);
                self.copied_bytes += total.saturating_sub(last.unwrap_or(total));
                memory_bytes += report.memory_bytes;
            }
        }
        if self.copied_bytes > before && self.copied_bytes <= COPIES_MAX * memory_bytes {
            self.last_progress = now;
        }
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
    use shard_cache_proto::cluster::{Member, NodeReport};

    use super::*;

    /// The second in which a node stops waiting. `state` maps a second to the backlog and to whether a link is up.
    fn end(timeout: u64, state: impl Fn(u64) -> (u64, bool)) -> Option<u64> {
        end_with_copies(timeout, state, |_| 7)
    }

    /// Like [`end`]. `copied` maps a second to the bytes that a member with 100 bytes of memory has copied.
    fn end_with_copies(
        timeout: u64,
        state: impl Fn(u64) -> (u64, bool),
        copied: impl Fn(u64) -> u64,
    ) -> Option<u64> {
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
            let node = NodeStatus {
                member: Some(Member::default()),
                report: Some(NodeReport {
                    memory_bytes: 100,
                    handoff_bytes_total: copied(*second),
                    ..NodeReport::default()
                }),
                error: String::new(),
            };
            deadline.observe_copies(&[node], seconds(*second));
            deadline.observe(handoff, seconds(*second));
            assert!(deadline.at() <= deadline.latest());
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
    fn the_copy_of_a_large_slot_is_progress_until_it_stalls_or_repeats() {
        assert_eq!(
            end_with_copies(5, |_| (9, true), |it| it.min(90)),
            Some(120)
        );
        assert_eq!(end_with_copies(5, |_| (9, true), |it| it), Some(230));
    }

    #[test]
    fn a_node_that_is_cut_off_or_not_needed_gets_no_more_time() {
        assert_eq!(end(5, |_| (9, false)), Some(2));
        assert_eq!(end(5, |it| (9, it < 3)), Some(3));
        assert_eq!(end(60, |it| (9_u64.saturating_sub(it), true)), Some(57));
    }
}
