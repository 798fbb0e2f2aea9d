//! Events that can make an unexpected result legal: evictions, clocks out of bounds, and losses of memory. A clock is
//! *out of bounds* if it differs from real time by more than `Clocks::bound_ns` in the header of the history. A *mark*
//! is a recorded event with its time.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Promises,
    disruptions::{Disruptions, life_samples},
};
use crate::history::{Clocks, Event, Header, Mark, Operation, Request, TimeToLive, Version};

const NANOS_PER_MILLI: u64 = 1_000_000;
/// Nodes reject timestamps that are more than this far ahead of their own clock. A fast clock can therefore advance the
/// hybrid clocks of other nodes by at most this much.
const DRIFT_MAX_NS: u64 = 500 * NANOS_PER_MILLI;

/// Events in the cluster that the checks need in order to decide whether a result is legal.
pub(super) struct ClusterEvents {
    clocks: Clocks,
    /// How long nodes keep tombstones. Zero if unknown.
    tombstone_life_ns: u64,
    /// Twice the maximum error of recorded times. One operation precedes another only if it completes more than this
    /// long before the other starts.
    pub(super) apart_ns: u64,
    /// Earliest time at which any node may have evicted an entry. `None` if there was no eviction.
    pub(super) evicted_since_ns: Option<u64>,
    /// How far the hybrid clock of a node may be ahead of real time, if the node's wall clock is within bounds. This
    /// includes the lead that a hybrid clock gains by receiving a timestamp from a faster clock.
    ahead_ns: u64,
    /// Maximum difference between any two clocks during the run.
    apart_clocks_ns: u64,
    /// Intervals in which the clock of each node was out of bounds.
    astray: BTreeMap<u32, Vec<(u64, u64)>>,
    pub(super) disruptions: Disruptions,
    /// Intervals in which all nodes lost their memory together.
    wipes: Vec<(u64, u64)>,
}

impl ClusterEvents {
    /// Derives the events from marks, which are sorted by time.
    pub(super) fn of(header: &Header, promises: &Promises, marks: &[&Mark]) -> Self {
        let evicted_since_ns = if header.evictions_recorded {
            evicted_since(marks)
        } else {
            Some(0)
        };
        let bound_ns = header.clocks.bound_ns;
        let offsets = || offsets(marks).map(|(_, _, offset_ns)| offset_ns);
        let furthest = |offset_ns: Option<i64>| offset_ns.map_or(0, i64::unsigned_abs);
        let ahead_ns = furthest(offsets().filter(|offset_ns| *offset_ns > 0).max());
        let behind_ns = furthest(offsets().filter(|offset_ns| *offset_ns < 0).min());
        Self {
            clocks: header.clocks,
            tombstone_life_ns: header.tombstone_life_ns.unwrap_or_default(),
            apart_ns: header.clocks.uncertainty_ns.saturating_mul(2),
            evicted_since_ns,
            ahead_ns: ahead_ns.min(DRIFT_MAX_NS).max(bound_ns),
            apart_clocks_ns: ahead_ns
                .max(bound_ns)
                .saturating_add(behind_ns.max(bound_ns)),
            astray: astray(marks, bound_ns),
            disruptions: Disruptions::of(&header.cluster, promises, marks),
            wipes: wipes(header, marks),
        }
    }

    /// Time after which the operation has certainly completed.
    pub(super) const fn over_ns(&self, operation: &Operation) -> u64 {
        operation.completed_ns.saturating_add(self.apart_ns)
    }

    /// Whether any node may have evicted an entry by this time.
    pub(super) fn may_be_evicted(&self, by_ns: u64) -> bool {
        self.evicted_since_ns.is_some_and(|since| since <= by_ns)
    }

    /// Highest version that a write may have. For an acknowledged write, this is the version in the reply.
    ///
    /// For any other write, it is the highest timestamp that a clock within bounds can have assigned before the
    /// coordinator stopped retrying. Returns `Version::MAX` if the coordinator's clock was out of bounds, or if the
    /// header lacks `Clocks::epoch_millis` or `Clocks::stamps_within_ns`.
    pub(super) fn version_bound(&self, write: &Operation) -> Version {
        if let Some(version) = write.written_version() {
            return version;
        }
        let (Some(epoch), Some(within_ns)) =
            (self.clocks.epoch_millis, self.clocks.stamps_within_ns)
        else {
            return Version::MAX;
        };
        if self.is_astray(write) {
            return Version::MAX;
        }
        let last_ns = self.over_ns(write).saturating_add(within_ns);
        let millis = last_ns.saturating_add(self.ahead_ns) / NANOS_PER_MILLI;
        Version {
            millis: epoch.saturating_add(millis).saturating_add(1),
            ..Version::MAX
        }
    }

    /// Earliest time at which the value of a set may have expired. `None` if it never expires. As soon as any node's
    /// clock is out of bounds, the value may expire at once.
    pub(super) fn expires_earliest_ns(&self, set: &Operation) -> Option<u64> {
        let Request::Set { life, .. } = set.request else {
            return None;
        };
        let life_ns = match life {
            TimeToLive::Never => return None,
            TimeToLive::Unrecorded => 0,
            TimeToLive::AfterNs(life_ns) => life_ns,
        };
        // The value may expire early by twice `bound_ns`: the coordinator's clock may be behind by this bound, and the
        // owner's clock ahead by it. Truncating the clocks to milliseconds adds one more millisecond.
        let early = self.apart_ns + self.clocks.bound_ns.saturating_mul(2) + NANOS_PER_MILLI;
        let within = set
            .invoked_ns
            .saturating_add(life_ns)
            .saturating_sub(early)
            .max(set.invoked_ns.saturating_sub(self.apart_ns));
        let first_astray = self.astray.values().flatten().map(|(from, _)| *from).min();
        Some(first_astray.map_or(within, |astray| within.min(astray.max(set.invoked_ns))))
    }

    /// Latest time at which the value of a set expires, if a read returned it with `version`.
    ///
    /// Does not include the 500 ms for which guarantee G6 allows nodes to serve an expired value. `None` if the value
    /// never expires, or if the history does not determine its expiry.
    pub(super) fn expires_latest_ns(&self, set: &Operation, version: Version) -> Option<u64> {
        let Request::Set { life, .. } = set.request else {
            return None;
        };
        let life_ns = match life {
            TimeToLive::Never | TimeToLive::Unrecorded => return None,
            TimeToLive::AfterNs(life_ns) => life_ns,
        };
        let by_stamp = self.clocks.epoch_millis.map(|epoch| {
            let since = version.millis.saturating_add(1).saturating_sub(epoch);
            since.saturating_mul(NANOS_PER_MILLI)
        });
        let by_answer = set.answered().map(|_| {
            self.over_ns(set)
                .saturating_add(self.ahead_ns)
                .saturating_add(NANOS_PER_MILLI)
        });
        let stamped = [by_stamp, by_answer].into_iter().flatten().min()?;
        Some(stamped.saturating_add(life_ns))
    }

    /// Earliest time at which an owner may purge the tombstone of a delete.
    pub(super) fn forgotten_ns(&self, delete: &Operation) -> u64 {
        // The purging node's clock may be ahead of the coordinator's clock by up to `apart_clocks_ns`.
        let early = self.apart_ns + self.apart_clocks_ns + NANOS_PER_MILLI;
        let from = delete.invoked_ns.saturating_add(self.tombstone_life_ns);
        from.saturating_sub(early)
            .max(delete.invoked_ns.saturating_sub(self.apart_ns))
    }

    /// Whether all nodes lost their memory between the end of an operation and a later time.
    pub(super) fn is_wiped(&self, operation: &Operation, by_ns: u64) -> bool {
        let over_ns = self.over_ns(operation);
        let mut wipes = self.wipes.iter();
        wipes.any(|(from, to)| over_ns < *from && *to < by_ns)
    }

    /// Whether the coordinator's clock was out of bounds during the operation.
    pub(super) fn is_astray(&self, operation: &Operation) -> bool {
        let windows = self.astray.get(&operation.node);
        windows.is_some_and(|windows| {
            windows
                .iter()
                .any(|(from, to)| *from <= self.over_ns(operation) && operation.invoked_ns <= *to)
        })
    }
}

/// Earliest time at which any node may have evicted an entry. `None` if no node has evicted anything.
///
/// The history contains only samples of each node's eviction count. A node may have started to evict right after its
/// last sample with a count of 0, or at time 0 if there is no such sample.
fn evicted_since(marks: &[&Mark]) -> Option<u64> {
    let mut lives: BTreeMap<(u32, u64), (u64, u64)> = BTreeMap::new();
    let mut since: Option<u64> = None;
    for sample in life_samples(marks) {
        let last = lives.entry((sample.node, sample.boot_id)).or_default();
        let (seen_at, seen) = *last;
        if sample.evicted > seen {
            since = Some(since.map_or(seen_at, |since| since.min(seen_at)));
        }
        *last = (sample.at_ns, seen.max(sample.evicted));
    }
    since
}

/// Intervals in which all nodes lost their memory together. An interval starts at a time at which every node has a
/// crash mark, and ends with the next end of a fault. If no fault ends afterwards, the crashes are ignored.
fn wipes(header: &Header, marks: &[&Mark]) -> Vec<(u64, u64)> {
    let mut crashed: BTreeMap<u64, BTreeSet<u32>> = BTreeMap::new();
    for mark in marks {
        if let Event::Crash { node } = mark.event {
            crashed.entry(mark.at_ns).or_default().insert(node);
        }
    }
    crashed.retain(|_, nodes| nodes.len() == header.cluster.nodes.len());
    let end = |from| {
        let is_end =
            |mark: &&&Mark| mark.at_ns >= from && matches!(mark.event, Event::FaultEnd { .. });
        marks.iter().find(is_end).map(|mark| (from, mark.at_ns))
    };
    crashed.into_keys().filter_map(end).collect()
}

/// All clock changes: time, node, new offset.
fn offsets(marks: &[&Mark]) -> impl Iterator<Item = (u64, u32, i64)> {
    marks.iter().filter_map(|mark| match mark.event {
        Event::Clock { node, offset_ns } => Some((mark.at_ns, node, offset_ns)),
        _ => None,
    })
}

/// Intervals in which each node's clock was out of bounds.
///
/// If the clock was ahead, the interval continues after the clock was corrected, because the node's hybrid clock stays
/// ahead until real time has caught up.
fn astray(marks: &[&Mark], bound_ns: u64) -> BTreeMap<u32, Vec<(u64, u64)>> {
    let mut astray: BTreeMap<u32, Vec<(u64, u64)>> = BTreeMap::new();
    let mut before: BTreeMap<u32, i64> = BTreeMap::new();
    for (at_ns, node, offset_ns) in offsets(marks) {
        let before = before.insert(node, offset_ns).unwrap_or_default();
        let windows = astray.entry(node).or_default();
        if before.unsigned_abs() > bound_ns
            && let Some(open) = windows.last_mut()
        {
            let ahead = u64::try_from(before).unwrap_or_default();
            open.1 = at_ns.saturating_add(ahead);
        }
        if offset_ns.unsigned_abs() > bound_ns {
            windows.push((at_ns, u64::MAX));
        }
    }
    astray
}
