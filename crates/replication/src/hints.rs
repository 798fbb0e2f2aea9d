//! Hinted handoff: keeps records for owners that missed a write, and delivers them later. Such a record is a *hint*,
//! and the owner is its *target*.
//!
//! - `store`: the pending hints of each target, with their limits. No I/O and no clock.
//! - [`delivery`]: delivers hints when their target is reachable again, or to the present owners if the target has
//!   left.
//! - `origins`: links hints to the traces of the requests that caused them.

pub mod delivery;
mod origins;
mod store;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use shard_cache_membership::identity::NodeId;

pub use origins::HintOrigins;
pub use store::{
    AddOutcome, AddStatus, DroppedHint, HINT_OVERHEAD_BYTES, HintLimits, HintQueue, HintStore,
    MovedHint, TargetHints,
};

use crate::{
    clock::Clock,
    key::{Key, Partitioner},
    ring::Ring,
    slot_set::SlotSet,
    staging::StagingLimits,
    store::{Record, Value},
    sync::{Mutex, lock},
    telemetry::{HintDropReason, Metrics, RetryReason},
    version::Version,
};

/// The pending hints of one node, shared by coordinators and hint delivery. Locks are held for one map operation or one
/// batch of limited size.
///
/// If a hint is dropped before delivery, its slot is marked, and the target is later asked to *repair* the slot: to
/// compare it with the other owners and copy the missing records. These *marks* (unrelated to the glossary's *mark*)
/// take a fixed amount of memory per target, however many hints were dropped.
pub struct PendingHints {
    store: Mutex<HintStore>,
    /// The marked slots of each target. Contains only targets with marked slots. To hold both locks, lock `store`
    /// first.
    marks: Mutex<BTreeMap<NodeId, SlotSet>>,
    origins: HintOrigins,
    partitioner: Partitioner,
    /// A larger tree gets no hint. Its target repairs the slot instead, and fetches only what it lacks of the tree.
    tree_bytes_max: usize,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
}

impl PendingHints {
    pub fn new(
        limits: HintLimits,
        partitioner: Partitioner,
        clock: Arc<dyn Clock>,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            store: Mutex::new(HintStore::new(limits)),
            marks: Mutex::default(),
            origins: HintOrigins::default(),
            partitioner,
            tree_bytes_max: StagingLimits::default().inline_bytes_max,
            clock,
            metrics,
        }
    }

    #[must_use]
    pub fn with_staging_limits(self, limits: StagingLimits) -> Self {
        let tree_bytes_max = limits.inline_bytes_max;
        Self {
            tree_bytes_max,
            ..self
        }
    }

    pub const fn origins(&self) -> &HintOrigins {
        &self.origins
    }

    /// Adds a hint. If a size limit is exceeded, the oldest hints are dropped, so a client's write never fails because
    /// of hints. Returns whether this record, or a newer one of the key, is now pending for the target.
    pub fn add(&self, target: NodeId, key: &Key, record: &Record) -> bool {
        #[cfg(feature = "planted-bugs")]
        if crate::planted::drops_hints() {
            return false;
        }
        let tree = record.value().and_then(Value::tree);
        if tree.is_some_and(|tree| tree.bytes() > self.tree_bytes_max) {
            let key = key.clone();
            self.mark(&[DroppedHint { target, key }]);
            return false;
        }
        let (key, record) = unshared(key, record);
        let added = self.change(|store, now_millis| store.add(target, key, record, now_millis));
        self.count(&added);
        match added.status {
            AddStatus::Added | AddStatus::Superseded => true,
            AddStatus::Overflowed => false,
        }
    }

    /// Changes the store at the present time. The clock is read under the lock, because the store takes an earlier time
    /// than that of its last change for a clock that was set back, and then visits all hints.
    fn change<T>(&self, change: impl FnOnce(&mut HintStore, u64) -> T) -> T {
        let mut store = lock(&self.store);
        change(&mut store, self.clock.wall_millis())
    }

    fn count(&self, AddOutcome { status, dropped }: &AddOutcome) {
        self.metrics.hints_written.inc();
        self.count_dropped(HintDropReason::Overflow, dropped.len());
        if *status == AddStatus::Superseded {
            self.count_dropped(HintDropReason::Superseded, 1);
        }
        self.mark(dropped);
    }

    fn count_dropped(&self, reason: HintDropReason, count: usize) {
        let dropped = self.metrics.hints_dropped.get(reason);
        dropped.inc_by(count as u64);
    }

    fn mark(&self, dropped: &[DroppedHint]) {
        if dropped.is_empty() {
            return;
        }
        let mut marks = lock(&self.marks);
        for DroppedHint { target, key } in dropped {
            marks
                .entry(*target)
                .or_default()
                .insert(key.slot(self.partitioner));
        }
    }

    /// Targets with marked slots, sorted by node id.
    pub fn marked(&self) -> Vec<NodeId> {
        lock(&self.marks).keys().copied().collect()
    }

    /// The slots that a target has to repair because hints for them were dropped.
    pub fn marks(&self, target: NodeId) -> SlotSet {
        lock(&self.marks).get(&target).cloned().unwrap_or_default()
    }

    /// Takes the marks of a target, in order to send them. Call [`restore_marks`](Self::restore_marks) if that fails.
    pub fn take_marks(&self, target: NodeId) -> SlotSet {
        lock(&self.marks).remove(&target).unwrap_or_default()
    }

    /// Puts marks back after an attempt to send them to the target has failed.
    pub fn restore_marks(&self, target: NodeId, slots: &SlotSet) {
        if !slots.is_empty() {
            let mut marks = lock(&self.marks);
            marks.entry(target).or_default().extend(slots.iter());
        }
    }

    /// Targets with pending hints, sorted by node id.
    pub fn targets(&self) -> Vec<NodeId> {
        lock(&self.store).targets()
    }

    /// Targets with pending hints or marked slots, sorted by node id.
    pub fn targets_or_marked(&self) -> Vec<NodeId> {
        let all = self.targets().into_iter().chain(self.marked());
        Vec::from_iter(std::collections::BTreeSet::from_iter(all))
    }

    /// Returns hints for a target, with at most `bytes_max` bytes of keys and values. The first hint is returned even
    /// if it is larger.
    ///
    /// `which` selects the hints that the target has refused, or those that it has not refused. The hints remain
    /// pending until [`PendingHints::delivered`] confirms them.
    pub fn batch(&self, target: NodeId, which: HintQueue, bytes_max: usize) -> Vec<(Key, Record)> {
        let now_millis = self.clock.wall_millis();
        lock(&self.store).take_batch(target, which, bytes_max, now_millis)
    }

    /// Removes hints that the target has stored.
    pub fn delivered(&self, target: NodeId, stored: &[(Key, Version)]) {
        self.metrics.hints_replayed.inc_by(stored.len() as u64);
        lock(&self.store).delivered(target, stored);
    }

    /// Records that the target has refused these hints. They remain pending.
    pub fn refused(&self, target: NodeId, keys: &[Key]) {
        let retries = &self.metrics.hints_retried;
        retries.get(RetryReason::Refused).inc_by(keys.len() as u64);
        lock(&self.store).refused(target, keys);
    }

    /// See [`HintStore::set_budget`]. Returns the size of the remaining hints.
    pub fn set_budget(&self, bytes: usize) -> usize {
        let mut store = lock(&self.store);
        let dropped = store.set_budget(bytes);
        self.count_dropped(HintDropReason::Overflow, dropped.len());
        self.mark(&dropped);
        store.bytes()
    }

    /// Drops hints that are older than `hints.window`.
    pub fn expire(&self) {
        let dropped = self.change(HintStore::expire);
        self.count_dropped(HintDropReason::Expired, dropped.len());
        self.mark(&dropped);
    }

    /// Moves hints of a target that has left the cluster to the present owners of their keys, because some of these
    /// owners may lack the records. Moves at most `count_max` hints, oldest first, and returns their number.
    pub fn reassign(&self, target: NodeId, ring: &Ring, count_max: usize) -> usize {
        self.change(|store, now_millis| {
            let moved = store.drain_target(target, count_max);
            self.metrics.hints_moved.inc_by(moved.len() as u64);
            for hint in &moved {
                for owner in ring.owners(hint.key.slot(self.partitioner)).iter() {
                    self.count(&store.add_since(owner.node_id, hint.clone(), now_millis));
                }
            }
            moved.len()
        })
    }

    /// Drops all hints of a target at an operator's request. The target still lacks the records, so their slots are
    /// marked.
    pub fn discard(&self, target: NodeId) {
        let dropped = lock(&self.store).discard(target);
        self.count_dropped(HintDropReason::Operator, dropped.len());
        self.mark(&dropped);
    }

    /// Drops the hints of all keys for which `is_void` returns true. Use it if the old data of their slots was declared
    /// lost or discarded, so that the hints must not be delivered.
    pub fn forget(&self, is_void: impl Fn(&Key) -> bool) {
        let dropped = lock(&self.store).forget(is_void);
        self.count_dropped(HintDropReason::PeerGone, dropped);
    }

    /// Drops all hints and marks. Called when this node discards its ring and all data.
    pub fn clear(&self) {
        self.forget(|_key| true);
        lock(&self.marks).clear();
    }

    /// One entry for each target with pending hints, sorted by node id.
    pub fn stats(&self) -> Vec<TargetHints> {
        let now_millis = self.clock.wall_millis();
        lock(&self.store).stats(now_millis)
    }
}

/// Copies key and value. They may be slices of a larger network buffer, which the hint would otherwise keep allocated,
/// possibly for hours.
fn unshared(key: &Key, record: &Record) -> (Key, Record) {
    let record = match record.value() {
        Some(Value::Flat { bytes, form, .. }) => {
            record.with_contents(Value::of_flat(Bytes::copy_from_slice(bytes), *form))
        }
        Some(Value::Tree(_)) | None => record.clone(),
    };
    (Key::new(Bytes::copy_from_slice(key.bytes())), record)
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Weak,
            atomic::{AtomicUsize, Ordering::Relaxed},
        },
        time::Duration,
    };

    use super::*;
    use crate::{
        clock::{BoxFuture, Monotonic},
        sync::try_lock,
        test_nodes::{EPOCH, PEER, key, record},
    };

    /// Counts the readings of the wall clock during which the hint store is locked.
    struct ProbingClock {
        hints: Weak<PendingHints>,
        locked_readings: Arc<AtomicUsize>,
    }

    impl Clock for ProbingClock {
        fn monotonic(&self) -> Monotonic {
            Duration::ZERO
        }

        fn wall_millis(&self) -> u64 {
            if try_lock(&self.hints.upgrade().unwrap().store).is_none() {
                self.locked_readings.fetch_add(1, Relaxed);
            }
            EPOCH
        }

        fn sleep(&self, _: Duration) -> BoxFuture<()> {
            Box::pin(std::future::pending())
        }
    }

    #[test]
    fn a_thread_that_waits_for_the_lock_passes_no_earlier_time() {
        let limits = HintLimits {
            target_bytes_max: 1_000,
            total_bytes_max: 1_000,
            window_millis: 1_000,
        };
        let locked_readings = Arc::new(AtomicUsize::new(0));
        let hints = Arc::new_cyclic(|hints| {
            let clock = ProbingClock {
                hints: Weak::clone(hints),
                locked_readings: Arc::clone(&locked_readings),
            };
            PendingHints::new(limits, 16.into(), Arc::new(clock), Arc::new(Metrics::new()))
        });
        assert!(hints.add(PEER, &key("a"), &record(Duration::ZERO)));
        hints.expire();
        assert_eq!(locked_readings.load(Relaxed), 2);
    }
}
