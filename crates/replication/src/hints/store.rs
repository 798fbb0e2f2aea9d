//! Stores hints: records for owners that missed a write. Such an owner is the hint's *target*. The store does no I/O,
//! and callers pass the current time.
//!
//! For each target and key, only the newest record is kept, so delivery takes one write per key. Hints that a target
//! has refused are in a separate queue, so that they do not delay others. If a size limit is exceeded, the oldest hints
//! are dropped, in the order in which their keys first became pending. Writes never fail because of hints. Dropped
//! hints are returned with their keys, so that the caller can ask the target to copy the missing records of these slots
//! from the other owners.
//!
//! A record that expires while it waits is delivered as a ghost, which is its version without the value, so that the
//! target removes older records.
//!
//! Invariants:
//! - The size limits are never exceeded.
//! - A target has at most one hint per key.
//! - A hint is removed only if the target confirms its version or a newer one, or if the caller is informed that it was
//!   dropped or moved to other targets.
//! - The age of a hint counts from the first undelivered write of its key. A hint is dropped when it is older than the
//!   window, [`HintLimits::window_millis`]. The window is shorter than the time for which owners keep tombstones
//!   (records of deletes), so a hint cannot restore a value that was deleted later.
//! - Iteration order is deterministic.

use std::collections::BTreeMap;

use shard_cache_membership::identity::NodeId;

use crate::{
    key::Key,
    store::Record,
    version::{DRIFT_MAX_MILLIS, Version},
};

mod outcome;
mod queue;

pub use outcome::{AddOutcome, AddStatus, DroppedHint, MovedHint, TargetHints};
pub use queue::HintQueue;
use queue::{AgeKey, TargetQueues, cost, payload};

/// Memory overhead of a hint in bytes, besides its key and value. An upper estimate.
pub const HINT_OVERHEAD_BYTES: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HintLimits {
    /// Maximum size of the hints for one target in bytes: keys, values, and [`HINT_OVERHEAD_BYTES`] for each.
    pub target_bytes_max: usize,
    /// Maximum size of all hints in bytes.
    pub total_bytes_max: usize,
    /// How long a hint is kept, in milliseconds since the first undelivered write of its key.
    pub window_millis: u64,
}

#[derive(Debug)]
pub struct HintStore {
    limits: HintLimits,
    /// Contains only targets with pending hints.
    targets: BTreeMap<NodeId, TargetQueues>,
    bytes: usize,
    /// The limit for all hints that the node's free memory allows now. At most [`HintLimits::total_bytes_max`].
    budget_bytes: usize,
    sequence: u64,
    /// Time of the last change, in milliseconds. No hint has a later timestamp.
    latest_millis: u64,
}

impl HintStore {
    pub fn new(limits: HintLimits) -> Self {
        Self {
            limits,
            targets: BTreeMap::new(),
            bytes: 0,
            budget_bytes: limits.total_bytes_max,
            sequence: 0,
            latest_millis: 0,
        }
    }

    /// Adds a hint. Key and value are kept without a copy, and should not reference a larger buffer.
    pub fn add(&mut self, target: NodeId, key: Key, record: Record, now_millis: u64) -> AddOutcome {
        self.add_since(
            target,
            MovedHint {
                key,
                record,
                since_millis: now_millis,
            },
            now_millis,
        )
    }

    /// Adds a hint that was moved from another target. The hint keeps its age.
    pub fn add_since(&mut self, target: NodeId, hint: MovedHint, now_millis: u64) -> AddOutcome {
        self.update_clock(now_millis);
        let MovedHint {
            key,
            record,
            since_millis,
        } = hint;
        let pending = self
            .targets
            .get(&target)
            .and_then(|queue| queue.version(&key));
        if pending.is_some_and(|pending| pending >= record.version) {
            return AddOutcome {
                status: AddStatus::Superseded,
                dropped: Vec::new(),
            };
        }
        if cost(&key, &record) > self.limits.target_bytes_max.min(self.budget_bytes) {
            let dropped = vec![DroppedHint { target, key }];
            return AddOutcome {
                status: AddStatus::Overflowed,
                dropped,
            };
        }
        self.sequence += 1;
        let age_key = (since_millis.min(now_millis), self.sequence);
        let queue = self.targets.entry(target).or_default();
        let before = queue.bytes;
        queue.insert(key.clone(), record, age_key, (now_millis, self.sequence));
        self.bytes = self.bytes - before + queue.bytes;
        let dropped = self.make_room(target);
        let status = if dropped
            .iter()
            .any(|lost| lost.target == target && lost.key == key)
        {
            AddStatus::Overflowed
        } else {
            AddStatus::Added
        };
        AddOutcome { status, dropped }
    }

    /// Returns hints of one queue for a target, with at most `bytes_max` bytes of keys and values, but at least one
    /// hint if there are any. Hints older than the window are skipped, and expired values are returned as ghosts.
    ///
    /// Fresh hints, which the target has not refused, are returned oldest first. Refused hints are returned in
    /// rotation: a batch starts after the hint that the target has most recently refused again.
    ///
    /// The hints remain pending, and later calls return them again, until [`delivered`](Self::delivered) confirms them.
    #[must_use]
    pub fn take_batch(
        &self,
        target: NodeId,
        which: HintQueue,
        bytes_max: usize,
        now_millis: u64,
    ) -> Vec<(Key, Record)> {
        let Some(queue) = self.targets.get(&target) else {
            return Vec::new();
        };
        let mut bytes = 0_usize;
        queue
            .in_order(which)
            .filter(|(age_key, _)| !self.is_past(age_key.0, now_millis))
            .map(|(_, hint)| (hint.key.clone(), alive_or_ghost(&hint.record, now_millis)))
            .take_while(|(key, record)| {
                let first = bytes == 0;
                // An empty record counts as one byte, so that `first` is true only for the first record.
                bytes = bytes.saturating_add(payload(key, record).max(1));
                first || bytes <= bytes_max
            })
            .collect()
    }

    /// Records that the target has these versions or newer ones. If a newer record has replaced a hint's record since
    /// it was sent, the hint remains pending. Its age then counts from the time when the newer record was added.
    pub fn delivered(&mut self, target: NodeId, confirmed: &[(Key, Version)]) {
        let Some(queue) = self.targets.get_mut(&target) else {
            return;
        };
        let before = queue.bytes;
        for (key, version) in confirmed {
            match queue.version(key) {
                Some(pending) if pending <= *version => {
                    queue.remove(key);
                }
                Some(_) => queue.renew(key),
                None => {}
            }
        }
        self.bytes = self.bytes - before + queue.bytes;
        self.remove_if_empty(target);
    }

    /// Records that the target has refused these hints. They remain pending in [`HintQueue::Refused`].
    pub fn refused(&mut self, target: NodeId, keys: &[Key]) {
        if let Some(queue) = self.targets.get_mut(&target) {
            keys.iter().for_each(|key| queue.refuse(key));
        }
    }

    pub fn expire(&mut self, now_millis: u64) -> Vec<DroppedHint> {
        self.update_clock(now_millis);
        let mut dropped = Vec::new();
        for target in self.targets() {
            while self
                .oldest(target)
                .is_some_and(|(since, _)| self.is_past(since, now_millis))
            {
                dropped.extend(self.drop_oldest(target));
            }
        }
        dropped
    }

    /// Drops all hints of a target at an operator's request, although the target lacks the records.
    pub fn discard(&mut self, target: NodeId) -> Vec<DroppedHint> {
        let mut dropped = Vec::new();
        while let Some(lost) = self.drop_oldest(target) {
            dropped.push(lost);
        }
        dropped
    }

    /// Drops the hints of all keys for which `is_void` returns true. Returns their number.
    pub fn forget(&mut self, is_void: impl Fn(&Key) -> bool) -> usize {
        let mut count = 0;
        for target in self.targets() {
            let Some(queue) = self.targets.get_mut(&target) else {
                continue;
            };
            let before = queue.bytes;
            let queues = [HintQueue::Fresh, HintQueue::Refused].into_iter();
            let void: Vec<Key> = queues
                .flat_map(|which| queue.in_order(which))
                .map(|(_, hint)| hint.key.clone())
                .filter(|key| is_void(key))
                .collect();
            count += void.iter().filter_map(|key| queue.remove(key)).count();
            self.bytes = self.bytes - before + queue.bytes;
            self.remove_if_empty(target);
        }
        count
    }

    /// Takes up to `count_max` hints of a target that has left the cluster, oldest first. The caller adds them for the
    /// present owners.
    pub fn drain_target(&mut self, target: NodeId, count_max: usize) -> Vec<MovedHint> {
        let mut moved = Vec::new();
        while moved.len() < count_max
            && let Some(hint) = self.take_oldest(target)
        {
            moved.push(hint);
        }
        moved
    }

    /// Targets with pending hints, sorted by node id.
    pub fn targets(&self) -> Vec<NodeId> {
        self.targets.keys().copied().collect()
    }

    /// One entry for each target with pending hints, sorted by node id.
    pub fn stats(&self, now_millis: u64) -> Vec<TargetHints> {
        let targets = self.targets.iter().map(|(&target, queue)| TargetHints {
            target,
            pending: queue.len(),
            refused: queue.refused(),
            bytes: queue.bytes,
            oldest_age_millis: queue
                .oldest()
                .map_or(0, |(since, _)| now_millis.saturating_sub(since)),
        });
        targets.collect()
    }

    fn is_past(&self, since_millis: u64, now_millis: u64) -> bool {
        now_millis.saturating_sub(since_millis) > self.limits.window_millis
    }

    /// Records the current time. If the wall clock was set back, timestamps of hints that now lie in the future are
    /// lowered to `now_millis`. Otherwise these hints would outlive the window.
    fn update_clock(&mut self, now_millis: u64) {
        if now_millis < self.latest_millis {
            for queue in self.targets.values_mut() {
                queue.date_back(now_millis);
            }
        }
        self.latest_millis = now_millis;
    }

    /// Drops the oldest hints of the target, then of all targets, until neither size limit is exceeded.
    fn make_room(&mut self, target: NodeId) -> Vec<DroppedHint> {
        let mut dropped = Vec::new();
        while self.target_bytes(target) > self.limits.target_bytes_max {
            dropped.extend(self.drop_oldest(target));
        }
        dropped.extend(self.set_budget(self.budget_bytes));
        dropped
    }

    /// The size of all hints, as their limits count it.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Limits the size of all hints below the configured limit, and drops the oldest ones above it.
    pub fn set_budget(&mut self, bytes: usize) -> Vec<DroppedHint> {
        self.budget_bytes = bytes.min(self.limits.total_bytes_max);
        let mut dropped = Vec::new();
        while self.bytes > self.budget_bytes {
            let oldest = self
                .targets
                .iter()
                .filter_map(|(&id, queue)| Some((queue.oldest()?, id)));
            let Some((_, id)) = oldest.min() else { break };
            dropped.extend(self.drop_oldest(id));
        }
        dropped
    }

    fn target_bytes(&self, target: NodeId) -> usize {
        self.targets.get(&target).map_or(0, |queue| queue.bytes)
    }

    fn oldest(&self, target: NodeId) -> Option<AgeKey> {
        self.targets.get(&target)?.oldest()
    }

    fn drop_oldest(&mut self, target: NodeId) -> Option<DroppedHint> {
        let MovedHint { key, .. } = self.take_oldest(target)?;
        Some(DroppedHint { target, key })
    }

    fn take_oldest(&mut self, target: NodeId) -> Option<MovedHint> {
        let queue = self.targets.get_mut(&target)?;
        let before = queue.bytes;
        let ((since_millis, _), hint) = queue.pop_oldest()?;
        self.bytes = self.bytes - before + queue.bytes;
        self.remove_if_empty(target);
        Some(MovedHint {
            key: hint.key,
            record: hint.record,
            since_millis,
        })
    }

    fn remove_if_empty(&mut self, target: NodeId) {
        if self
            .targets
            .get(&target)
            .is_some_and(|queue| queue.len() == 0)
        {
            self.targets.remove(&target);
        }
    }
}

/// Returns the record, or its ghost if the record has certainly expired on the target. The target's clock may be up to
/// `DRIFT_MAX_MILLIS` behind.
fn alive_or_ghost(record: &Record, now_millis: u64) -> Record {
    if record.is_expired(now_millis.saturating_sub(DRIFT_MAX_MILLIS)) {
        Record::ghost(record.version)
    } else {
        record.clone()
    }
}

#[cfg(test)]
mod tests;
