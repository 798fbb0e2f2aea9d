//! An immutable snapshot of every slot's configuration and of this node's role in it. Each attempt of a request uses
//! one snapshot. When a slot changes, the node publishes a new snapshot.
//!
//! An owner is *full* if it has every write that was acknowledged in earlier configurations. A *root* identifies the
//! origin of a slot's data, and changes when the slot is declared lost. An owner that is not full *carries* the earlier
//! configuration that it left, if it was full there. Enough owners that carry the same configuration can serve requests
//! together. `docs/internals/slots.md` has the details and the numbered rules.

use std::sync::{
    Arc, PoisonError, RwLock, RwLockReadGuard,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use arc_swap::ArcSwap;
use shard_cache_membership::identity::NodeId;

use super::{
    RingMember,
    slot::{Carry, Configuration, SlotConfiguration, Vote},
};
use crate::{
    key::{Key, KeyHash, Partitioner, Slot},
    slot_set::SlotSet,
};

/// Number of consecutive slots in a chunk of a snapshot. When a slot changes, the new snapshot copies the chunk of this
/// slot and shares the others.
const CHUNK_SLOTS: usize = 64;

/// The slots of one node at one moment.
///
/// A new snapshot shares all unchanged chunks with the previous one.
#[derive(Clone, Default, Debug)]
pub struct SlotSnapshot {
    slots: u16,
    key_hash: KeyHash,
    chunks: Box<[Arc<Chunk>]>,
    /// Number of slots that this node [serves alone](Chunk::serves_alone).
    served_alone: u16,
}

/// The configuration of a slot, and the role of this node in it.
#[derive(Debug)]
pub(super) struct SlotAccess {
    pub(super) configuration: Configuration,
    pub(super) role: Role,
}

/// The role of this node in a slot.
#[derive(Clone, Debug)]
pub(super) struct Role {
    pub(super) is_owner: bool,
    pub(super) is_full: bool,
    /// The slot is about to change its configuration, or its data is about to be deleted. Meanwhile, this node does not
    /// answer operations on it.
    pub(super) is_closed: bool,
    pub(super) newcomers: Newcomers,
    /// The earlier configuration that this node carries. Boxed because few slots have one, and smaller entries cause
    /// fewer CPU cache misses when requests look up slots.
    pub(super) carry: Option<Box<Carry>>,
}

/// The owners of an unsettled slot that did not own it before, and may still lack its data. Requests prefer the others,
/// because a read from a newcomer often needs a write-back or a third answer. No guarantee depends on this set.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Newcomers(u8);

impl Newcomers {
    /// The owners in `configuration` that match.
    pub(super) fn among(
        configuration: &Configuration,
        matches: impl Fn(RingMember) -> bool,
    ) -> Self {
        let owners = (0..u8::BITS).zip(configuration.owners());
        let matching = owners.filter(|(_, owner)| matches(**owner));
        Self(matching.fold(0, |bits, (position, _)| bits | 1 << position))
    }

    pub(super) const fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    /// `position` is the index of an owner in the configuration.
    pub fn contains(self, position: u8) -> bool {
        self.0.checked_shr(position.into()).unwrap_or(0) & 1 == 1
    }
}

/// Consecutive slots. Slots with equal configurations share one copy of the configuration, so that the data that
/// requests access fits into the CPU cache.
#[derive(Clone, Debug)]
struct Chunk {
    slots: [Option<SlotEntry>; CHUNK_SLOTS],
    configurations: Vec<SharedConfiguration>,
}

#[derive(Clone, Debug)]
struct SlotEntry {
    /// Index into the configurations of the chunk.
    configuration: u8,
    role: Role,
}

#[derive(Clone, Debug)]
struct SharedConfiguration {
    id: SlotConfiguration,
    configuration: Configuration,
    /// The owner, if there is only one. Duplicated from `configuration` to save each request two cache misses.
    single_owner: Option<NodeId>,
    /// Number of slots that use it.
    slots: u8,
}

impl Default for Chunk {
    fn default() -> Self {
        Self {
            slots: [const { None }; CHUNK_SLOTS],
            configurations: Vec::new(),
        }
    }
}

impl Chunk {
    fn set(&mut self, position: usize, access: Option<SlotAccess>) {
        if let Some(before) = self.slots[position].take() {
            self.configurations[usize::from(before.configuration)].slots -= 1;
        }
        self.slots[position] = access.map(|access| {
            let SlotAccess {
                configuration,
                role,
            } = access;
            SlotEntry {
                configuration: self.share(configuration),
                role,
            }
        });
    }

    /// Returns the index of a configuration and counts one more slot for it.
    fn share(&mut self, configuration: Configuration) -> u8 {
        let id = configuration.id();
        let known = self.configurations.iter().position(|it| it.id == id);
        let free = || self.configurations.iter().position(|it| it.slots == 0);
        let position = known.or_else(free);
        let position = position.unwrap_or(self.configurations.len());
        if known.is_none() {
            let shared = SharedConfiguration {
                id,
                single_owner: configuration.single_owner(),
                configuration,
                slots: 0,
            };
            // Reuses an entry that no slot uses, if there is one.
            match self.configurations.get_mut(position) {
                Some(free) => *free = shared,
                None => self.configurations.push(shared),
            }
        }
        self.configurations[position].slots += 1;
        // The index always fits, because a chunk has at most `CHUNK_SLOTS` configurations.
        u8::try_from(position).unwrap_or(u8::MAX)
    }

    /// Whether this node is the slot's only owner, is full, and has not closed the slot.
    fn serves_alone(&self, position: usize) -> bool {
        self.get(position).is_some_and(|(role, shared)| {
            role.is_owner && role.is_full && !role.is_closed && shared.single_owner.is_some()
        })
    }

    fn get(&self, position: usize) -> Option<(&Role, &SharedConfiguration)> {
        let held = self.slots[position].as_ref()?;
        let shared = self.configurations.get(usize::from(held.configuration))?;
        Some((&held.role, shared))
    }
}

impl SlotSnapshot {
    pub(super) fn new(
        partitioner: impl Into<Partitioner>,
        access: impl Fn(Slot) -> Option<SlotAccess>,
    ) -> Self {
        let Partitioner { slots, key_hash } = partitioner.into();
        let chunks = usize::from(slots).div_ceil(CHUNK_SLOTS);
        let empty = Self {
            slots,
            key_hash,
            chunks: (0..chunks).map(|_| Arc::default()).collect(),
            served_alone: 0,
        };
        empty.with(&(0..slots).map(Slot).collect(), access)
    }

    pub(super) fn with(
        &self,
        changed: &SlotSet,
        access: impl Fn(Slot) -> Option<SlotAccess>,
    ) -> Self {
        let (mut chunks, mut served_alone) = (self.chunks.clone(), self.served_alone);
        for slot in changed.iter().filter(|slot| slot.0 < self.slots) {
            let (chunk, position) = position_of(slot);
            let chunk = Arc::make_mut(&mut chunks[chunk]);
            served_alone -= u16::from(chunk.serves_alone(position));
            chunk.set(position, access(slot));
            served_alone += u16::from(chunk.serves_alone(position));
        }
        Self {
            slots: self.slots,
            key_hash: self.key_hash,
            chunks,
            served_alone,
        }
    }

    pub fn slots(&self) -> impl Iterator<Item = Slot> + use<> {
        (0..self.slots).map(Slot)
    }

    #[inline]
    pub fn slot(&self, key: &Key) -> Slot {
        key.slot(Partitioner {
            slots: self.slots.max(1),
            key_hash: self.key_hash,
        })
    }

    /// The slot's configuration; `None` if this node has none yet.
    pub fn configuration(&self, slot: Slot) -> Option<&Configuration> {
        Some(&self.access(slot)?.1.configuration)
    }

    /// The slot's configuration with its [id](Configuration::id), which is read without following a pointer.
    #[inline]
    pub fn identified_configuration(
        &self,
        slot: Slot,
    ) -> Option<(SlotConfiguration, &Configuration)> {
        let (_, shared) = self.access(slot)?;
        Some((shared.id, &shared.configuration))
    }

    #[inline]
    pub fn newcomers(&self, slot: Slot) -> Newcomers {
        let access = self.access(slot);
        access.map_or_else(Newcomers::default, |(role, _)| role.newcomers)
    }

    /// Hash of the slot's root. Requests between nodes include this hash.
    pub fn root(&self, slot: Slot) -> Option<u64> {
        Some(self.access(slot)?.1.id.root)
    }

    /// How this node's answer counts towards a quorum of the configuration `requested`. `None` if this node must not
    /// answer (rule 4).
    pub fn vote(&self, slot: Slot, requested: SlotConfiguration) -> Option<Vote> {
        let (role, SharedConfiguration { id, .. }) = self.access(slot)?;
        let may = role.is_owner && !role.is_closed && *id == requested;
        may.then(|| Vote::of(role.is_full, role.carry.as_deref().copied()))
    }

    /// Whether this node is a full owner of the slot.
    pub fn is_full(&self, slot: Slot) -> bool {
        self.access(slot)
            .is_some_and(|(role, _)| role.is_owner && role.is_full)
    }

    pub fn has_single_owner(&self, slot: Slot) -> bool {
        self.access(slot)
            .is_some_and(|(_, shared)| shared.single_owner.is_some())
    }

    /// Whether [`PublishedSlots::of_single_owner`] has a result for every key. Requests then need not look up their slots.
    pub const fn is_single_owner_of_all(&self) -> bool {
        self.slots > 0 && self.served_alone == self.slots
    }

    /// Prefetches the entries of these slots into the CPU cache.
    pub fn prefetch(&self, slots: impl Iterator<Item = Slot>) {
        if self.is_single_owner_of_all() {
            return;
        }
        let roots = slots.filter_map(|slot| self.root(slot));
        std::hint::black_box(roots.fold(0, u64::wrapping_add));
    }

    /// Like [`prefetch`](Self::prefetch), and also prefetches the owners. In a large cluster, few slots share their list.
    pub fn prefetch_owners(&self, slots: impl Iterator<Item = Slot>) {
        let owners = slots.filter_map(|slot| self.configuration(slot)?.owners().first());
        std::hint::black_box(owners.fold(0, |sum, owner| sum ^ owner.node_id.0));
    }

    /// The slots in which this node has become a full owner since the snapshot `before`. Includes slots in which it was
    /// already full, but in a different configuration.
    pub fn newly_full<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = Slot> + 'a {
        let is_new = |slot: &Slot| {
            let was_full = before.is_full(*slot);
            self.is_full(*slot)
                && !(was_full && before.configuration(*slot) == self.configuration(*slot))
        };
        self.slots().filter(is_new)
    }

    fn access(&self, slot: Slot) -> Option<(&Role, &SharedConfiguration)> {
        let (chunk, position) = position_of(slot);
        self.chunks.get(chunk)?.get(position)
    }
}

const fn position_of(slot: Slot) -> (usize, usize) {
    (slot.index() / CHUNK_SLOTS, slot.index() % CHUNK_SLOTS)
}

/// The current snapshot of a node, shared by requests and by the component that changes it.
///
/// An operation calls [`vote`](Self::vote), accesses the store, and answers only if [`is_current`](Self::is_current)
/// still returns `true`. Before this node reads a slot's data for another node that copies the slot, it publishes the
/// slot's new configuration. A concurrent write is therefore either included in the copy, or not acknowledged because
/// `is_current` returns `false`.
#[derive(Default)]
pub struct PublishedSlots {
    snapshot: ArcSwap<SlotSnapshot>,
    /// Prevents configuration changes during a round of an atomic update. An update has two rounds: the owners first
    /// promise to reject other updates, and then store the new value. This node holds the read lock while it executes
    /// its part of a round, and [`publish`](Self::publish) takes the write lock. Without the lock, another node could
    /// copy the slot in the new configuration and miss the round's result, although the round counts in the old
    /// configuration.
    rounds: RwLock<()>,
    /// For each slot, whether this node has answered operations while it carried an earlier configuration, since the
    /// last [`take_carried`](Self::take_carried).
    carried: Box<[AtomicBool]>,
    generation: AtomicU64,
}

impl PublishedSlots {
    pub fn new(slots: u16) -> Self {
        Self {
            snapshot: ArcSwap::default(),
            rounds: RwLock::default(),
            carried: (0..slots).map(|_| AtomicBool::new(false)).collect(),
            generation: AtomicU64::new(0),
        }
    }

    /// The current snapshot, to be used for one attempt of a request.
    pub fn load(&self) -> Arc<SlotSnapshot> {
        self.snapshot.load_full()
    }

    /// Whether this is the current snapshot.
    #[inline]
    pub fn is_published(&self, snapshot: &Arc<SlotSnapshot>) -> bool {
        Arc::ptr_eq(&self.snapshot.load(), snapshot)
    }

    pub fn configuration(&self, slot: Slot) -> Option<Configuration> {
        self.snapshot.load().configuration(slot).cloned()
    }

    /// The slot of a key with its configuration; `None` if this node has none yet.
    pub fn of_key(&self, key: &Key) -> Option<(Slot, Configuration)> {
        let snapshot = self.snapshot.load();
        let slot = snapshot.slot(key);
        Some((slot, snapshot.configuration(slot)?.clone()))
    }

    /// Like [`of_key`](Self::of_key), and also returns the newcomers.
    pub fn with_newcomers(&self, key: &Key) -> Option<(Slot, Configuration, Newcomers)> {
        let snapshot = self.snapshot.load();
        let slot = snapshot.slot(key);
        let (role, shared) = snapshot.access(slot)?;
        Some((slot, shared.configuration.clone(), role.newcomers))
    }

    /// Returns the slot of a key and its configuration if this node is the only owner, is full, and has not closed the
    /// slot. `owner` must be the id of this node. Unlike [`of_key`](Self::of_key), this does not clone the
    /// configuration, because all threads would contend for its reference count.
    pub fn of_single_owner(&self, key: &Key, owner: NodeId) -> Option<(Slot, SlotConfiguration)> {
        let snapshot = self.snapshot.load();
        let slot = snapshot.slot(key);
        let (role, shared) = snapshot.access(slot)?;
        let can_answer = role.is_full && !role.is_closed;
        let is_single_owner = can_answer && shared.single_owner == Some(owner);
        is_single_owner.then_some((slot, shared.id))
    }

    /// See [`SlotSnapshot::is_single_owner_of_all`].
    pub fn is_single_owner_of_all(&self) -> bool {
        self.snapshot.load().is_single_owner_of_all()
    }

    /// Hash of the slot's root. Requests between nodes include this hash.
    pub fn root(&self, slot: Slot) -> Option<u64> {
        self.snapshot.load().root(slot)
    }

    /// How this node's answer counts towards a quorum of the configuration `requested`. `None` if this node must not
    /// answer.
    pub fn vote(&self, slot: Slot, requested: SlotConfiguration) -> Option<Vote> {
        self.vote_in(&self.snapshot.load(), slot, requested)
    }

    /// Like [`Self::vote`], with a snapshot that the caller has [loaded](Self::load) for several operations.
    #[inline]
    pub fn vote_in(
        &self,
        snapshot: &SlotSnapshot,
        slot: Slot,
        requested: SlotConfiguration,
    ) -> Option<Vote> {
        let vote = snapshot.vote(slot, requested)?;
        if !vote.is_full
            && vote.carry.is_some()
            && let Some(carried) = self.carried.get(slot.index())
        {
            carried.store(true, Ordering::Release);
        }
        Some(vote)
    }

    /// Prefetches the entries of these slots in the current snapshot; see [`SlotSnapshot::prefetch`].
    pub fn prefetch(&self, slots: impl Iterator<Item = Slot>) {
        self.snapshot.load().prefetch(slots);
    }

    /// Whether this node may still answer in the configuration `requested`. Call it after the store has been accessed.
    pub fn is_current(&self, slot: Slot, requested: SlotConfiguration) -> bool {
        self.snapshot.load().vote(slot, requested).is_some()
    }

    /// Blocks the publication of new snapshots until the guard is dropped. Do not hold the guard across an await. Do
    /// not call this while the thread already holds a guard: if another thread starts to publish between the two calls,
    /// both threads deadlock.
    pub fn block_changes(&self) -> RwLockReadGuard<'_, ()> {
        self.rounds.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a thread waits to publish a snapshot, or is doing so. For tests.
    pub fn is_publishing(&self) -> bool {
        self.rounds.try_read().is_err()
    }

    /// Publishes a snapshot. Calls `first` just before the snapshot becomes visible, while no round of an atomic update
    /// is in progress.
    pub fn publish(&self, snapshot: SlotSnapshot, first: impl FnOnce(&SlotSnapshot)) {
        let _no_rounds = self.rounds.write().unwrap_or_else(PoisonError::into_inner);
        first(&snapshot);
        self.generation.fetch_add(1, Ordering::SeqCst);
        self.snapshot.store(Arc::new(snapshot));
    }

    /// A number that rises just before each new snapshot becomes visible.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    /// Returns and clears the slot's flag in `carried`. The flag is set if this node has answered operations on the
    /// slot while it carried an earlier configuration.
    ///
    /// Close the slot first (`Role::is_closed`). Otherwise an operation can set the flag again after this call.
    #[must_use]
    pub fn take_carried(&self, slot: Slot) -> bool {
        let carried = self.carried.get(slot.index());
        carried.is_some_and(|carried| carried.swap(false, Ordering::Acquire))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::{
        slot::{Quorums, Root},
        table::SlotTable,
        test_rings::{BOOTSTRAP, member, ring},
    };

    const SLOTS: u16 = 200;

    fn access(number: u32) -> Option<SlotAccess> {
        Some(SlotAccess {
            configuration: Configuration::new(Root::first(BOOTSTRAP), number, Vec::new()),
            role: Role {
                is_owner: true,
                is_full: true,
                is_closed: false,
                newcomers: Newcomers::default(),
                carry: None,
            },
        })
    }

    fn set(slots: impl IntoIterator<Item = u16>) -> SlotSet {
        slots.into_iter().map(Slot).collect()
    }

    #[test]
    fn a_new_snapshot_shares_unchanged_chunks() {
        let before = SlotSnapshot::new(SLOTS, |slot| access(u32::from(slot.0)));
        let changed = set([3, 130, 131]);
        let after = before.with(&changed, |slot| access(u32::from(slot.0) + 1000));
        let numbers = |snapshot: &SlotSnapshot| -> Vec<Option<u32>> {
            let slots = (0..=SLOTS).map(Slot);
            slots
                .map(|slot| Some(snapshot.configuration(slot)?.number()))
                .collect()
        };
        let expected = |more: u32| -> Vec<Option<u32>> {
            let of = |slot: u16| {
                let more = if changed.contains(Slot(slot)) {
                    more
                } else {
                    0
                };
                (slot < SLOTS).then_some(u32::from(slot) + more)
            };
            (0..=SLOTS).map(of).collect()
        };
        assert_eq!(numbers(&before), expected(0));
        assert_eq!(numbers(&after), expected(1000));
        let is_shared = |chunk: usize| Arc::ptr_eq(&before.chunks[chunk], &after.chunks[chunk]);
        assert_eq!([0, 1, 2, 3].map(is_shared), [false, true, false, true]);
    }

    #[test]
    fn slots_share_equal_configurations_and_unused_entries_are_reused() {
        let kept = |snapshot: &SlotSnapshot| snapshot.chunks[0].configurations.len();
        let mut snapshot = SlotSnapshot::new(SLOTS, |slot| access(u32::from(slot.0 % 3)));
        assert_eq!(kept(&snapshot), 3);
        for number in 0..300 {
            let changed = set([number % 64]);
            snapshot = snapshot.with(&changed, |_| access(1000 + u32::from(number)));
            let last = snapshot.configuration(Slot(number % 64));
            assert_eq!(
                last.map(Configuration::number),
                Some(1000 + u32::from(number))
            );
        }
        assert_eq!(kept(&snapshot), CHUNK_SLOTS);
        let numbers = (0..64).filter_map(|slot| snapshot.configuration(Slot(slot)));
        let numbers: std::collections::BTreeSet<_> = numbers.map(Configuration::number).collect();
        assert_eq!(numbers, (1236..1300).collect());
    }

    #[test]
    fn a_change_of_a_slot_out_of_range_is_ignored() {
        let after = SlotSnapshot::new(3, |_| None).with(&set([3, 500]), |_| access(1));
        assert!((0..600).all(|slot| after.configuration(Slot(slot)).is_none()));
    }

    #[test]
    fn a_closed_slot_is_open_again_in_the_next_snapshot() {
        let quorums = Quorums {
            replication_factor: 1,
            write_quorum: 1,
        };
        let mut table = SlotTable::new(SLOTS, member(1), quorums);
        table.form(&ring(SLOTS, &[1]));
        let is_open = |snapshot: &SlotSnapshot, slot: u16| {
            let requested = snapshot.configuration(Slot(slot)).map(Configuration::id);
            requested.is_some_and(|requested| snapshot.vote(Slot(slot), requested).is_some())
        };
        let all = table.refresh(&table.snapshot(), &SlotSet::new());
        assert!(all.is_some_and(|snapshot| (0..SLOTS).all(|slot| is_open(&snapshot, slot))));
        let closed = table
            .refresh(&table.snapshot(), &set([7]))
            .unwrap_or_default();
        assert_eq!(
            [6, 7, 8].map(|slot| is_open(&closed, slot)),
            [true, false, true]
        );
        let opened = table.refresh(&closed, &SlotSet::new()).unwrap_or_default();
        assert!(is_open(&opened, 7));
        assert!(opened.is_single_owner_of_all() && !closed.is_single_owner_of_all());
        assert!(table.refresh(&opened, &SlotSet::new()).is_none());
    }
}
