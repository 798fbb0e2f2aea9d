//! Decides which owners report an expiry, and recognises repeated reports. No I/O.
//!
//! Normally only the first owner of a key reports its expiry. A node that was stalled or unreachable was *absent*, and may lack
//! writes. The next owner then reports the expiry too. All times are milliseconds of hybrid time.

use std::collections::{BTreeMap, HashSet, VecDeque};

use foldhash::fast::FixedState;
use shard_cache_membership::identity::NodeId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{key::Key, store::End, version::Version};

/// After an absence or a change of owners, hints and repair complete the copies within this time.
const CATCH_UP_MILLIS: u64 = 60_000;
/// Maximum difference between the clocks of two nodes.
const SKEW_MILLIS: u64 = 500;
/// A node notices the absence of a peer within this time, even if their link is idle.
const DETECTION_MILLIS: u64 = 3_000;
/// Maximum size of [`SkippedEnds`] in bytes. Beyond it, only the first owner reports further expiries.
const SKIPPED_BYTES_MAX: usize = 32 << 20;
/// [`ReportedEnds`] remembers at least this many events, and at most twice as many.
const REPORTS_MIN: usize = 100_000;

#[derive(Clone, Copy)]
struct Period {
    from: u64,
    until: u64,
}

impl Period {
    /// Whether the period overlaps the life of a value with this version and expiry.
    const fn overlaps(self, version: Version, expiry: u64) -> bool {
        version.stamp.millis() <= self.until + SKEW_MILLIS && self.from <= expiry
    }
}

/// The recent periods in which owners may have missed writes.
#[derive(Default)]
pub(super) struct Absences {
    /// From the start of each node's first recent absence to the end of its last one.
    nodes: BTreeMap<NodeId, Period>,
    /// When the owners of a slot have last changed.
    reconfigured: Option<u64>,
}

impl Absences {
    pub(super) fn note(&mut self, node: NodeId, from: u64, until: u64) {
        let period = self.nodes.entry(node).or_insert(Period { from, until });
        (period.from, period.until) = (period.from.min(from), until);
    }

    pub(super) const fn note_reconfiguration(&mut self, now: u64) {
        self.reconfigured = Some(now);
    }

    pub(super) fn prune(&mut self, now: u64) {
        self.nodes.retain(|_, it| now < it.until + CATCH_UP_MILLIS);
        self.reconfigured.take_if(|it| now >= *it + CATCH_UP_MILLIS);
    }

    /// Whether a node may have missed a write of this value, or one that has replaced it before its expiry.
    pub(super) fn was_absent(&self, node: NodeId, version: Version, expiry: u64) -> bool {
        (self.nodes.get(&node)).is_some_and(|it| it.overlaps(version, expiry))
    }

    /// Whether this node reports an expiry because the `earlier` owners may not.
    pub(super) fn needs_report(
        &self,
        mut earlier: impl Iterator<Item = NodeId>,
        version: Version,
    ) -> bool {
        let has_moved = |until| Period { from: 0, until }.overlaps(version, u64::MAX);
        self.reconfigured.is_some_and(has_moved)
            || earlier.all(|it| self.was_absent(it, version, u64::MAX))
    }
}

/// The expiries that this node has left to an earlier owner, which may be absent already.
#[derive(Default)]
pub(super) struct SkippedEnds {
    ends: VecDeque<(u64, SkippedEnd)>,
    bytes: usize,
}

pub(super) type SkippedEnd = (Key, Version, End);

impl SkippedEnds {
    fn bytes_of(end: &SkippedEnd) -> usize {
        end.0.bytes().len() + size_of::<(u64, SkippedEnd)>()
    }

    pub(super) fn push(&mut self, end: SkippedEnd, now: u64) {
        if self.bytes < SKIPPED_BYTES_MAX {
            self.bytes += Self::bytes_of(&end);
            self.ends.push_back((now, end));
        }
    }

    /// Removes the expiries for which this node now knows whether their owners were absent.
    pub(super) fn take_due(&mut self, now: u64) -> Vec<SkippedEnd> {
        let is_due = |it: &&(u64, SkippedEnd)| now.abs_diff(it.0) >= DETECTION_MILLIS;
        let count = self.ends.iter().take_while(is_due).count();
        let due = Vec::from_iter(self.ends.drain(..count).map(|it| it.1));
        self.bytes -= due.iter().map(Self::bytes_of).sum::<usize>();
        if self.ends.is_empty() {
            self.ends.shrink_to_fit();
        }
        due
    }
}

/// Hashes of the latest events of ended values that this node's subscribers have got.
#[derive(Default)]
pub(super) struct ReportedEnds {
    present: HashSet<u64, FixedState>,
    previous: HashSet<u64, FixedState>,
}

impl ReportedEnds {
    /// Records an event. Returns whether it is new.
    pub(super) fn insert(&mut self, channel: &[u8], message: &[u8], version: Version) -> bool {
        let seed = xxh3_64_with_seed(channel, version.stamp.raw() ^ version.writer);
        let hash = xxh3_64_with_seed(message, seed);
        if self.present.len() >= REPORTS_MIN {
            self.previous = std::mem::take(&mut self.present);
        }
        !self.previous.contains(&hash) && self.present.insert(hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::Stamp;

    fn written_at(millis: u64) -> Version {
        Version::new(Stamp::new(millis, 0), 1)
    }

    #[test]
    fn a_later_owner_reports_only_the_values_that_all_earlier_ones_may_lack() {
        let (mut absences, [first, second]) = (Absences::default(), [1, 2].map(NodeId));
        let reports = |absences: &Absences| {
            [
                (vec![first], 9_000),
                (vec![first], 20_000),
                (vec![first, second], 9_000),
            ]
            .map(|(earlier, at)| absences.needs_report(earlier.into_iter(), written_at(at)))
        };
        absences.note(first, 5_000, 10_000);
        assert_eq!(reports(&absences), [true, false, false]);
        let expiries = [4_000, 6_000].map(|it| absences.was_absent(first, written_at(0), it));
        assert_eq!(expiries, [false, true]);
        absences.note_reconfiguration(15_000);
        assert_eq!(reports(&absences), [true, false, true]);
        absences.prune(15_000 + CATCH_UP_MILLIS);
        assert_eq!(reports(&absences), [false; 3]);
    }

    #[test]
    fn a_repeated_report_is_recognised_within_the_bound() {
        let mut ends = ReportedEnds::default();
        let mut insert = |it: usize| ends.insert(b"expired", b"key", written_at(it as u64));
        assert!((0..=REPORTS_MIN).all(&mut insert));
        assert!(!insert(0) && !insert(REPORTS_MIN));
        assert!((REPORTS_MIN + 1..=2 * REPORTS_MIN).all(&mut insert));
        assert!(insert(0));
    }
}
