//! Marks bound the memory for tombstones and ghosts. `docs/internals/replication.md` has the rules.
//!
//! The *mark* of a slot stands for all its dropped tombstones and ghosts: a key without a record or ghost may have had a
//! value up to this version. The store accepts no such version for the key, and reads ask other owners about it. The store
//! must therefore have all values of the slot up to a version before the mark rises to it. `repair::marks` ensures this.
//!
//! The *seal* is a version up to which the store acknowledges no more writes. It keeps a write that is still in flight
//! from succeeding below a mark that another owner is about to raise.
//!
//! The *cutoff* of a slot does the same for copies. A value that reaches the store by a hint, repair or handoff, and is not
//! above the cutoff, puts its key in doubt. Otherwise a write that was never acknowledged could reach a quorum below the
//! mark of an owner that lacks it. One read would return it, and the next one a miss.

use super::{
    Remnants, SlotSet, Store, ValuesDigest, entry::Position, shard::Shard, source::Source,
    totals::Amount,
};
use crate::{
    key::Slot,
    sync::{atomic::Ordering::Relaxed, lock},
    version::{Stamp, Version},
};

/// What a ghost above [`Limits::ghosts`](super::Limits::ghosts) takes from the memory for values, in bytes.
pub(super) const GHOST_BYTES: usize = 40;
/// The store keeps all tombstones for their life while they need at most their limit divided by this.
const KEPT_TOMBSTONES_DIVISOR: usize = 4;

/// How urgently the store needs higher marks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Pressure {
    None,
    /// Tombstones need more than a quarter of their limit, or there are too many ghosts.
    Low,
    /// Tombstones need more than half of their limit.
    High,
    /// Tombstones have reached their limit. The store rejects deletes and atomic updates.
    AtLimit,
}

impl Remnants {
    /// Leaves out the ghosts and marks of some slots.
    pub fn remove_ghosts_and_marks(&mut self, is_removed: impl Fn(Slot) -> bool) {
        (self.ghosts).retain(|(position, _)| !is_removed(Position(*position).slot()));
        self.marks.retain(|(slot, _)| !is_removed(*slot));
    }
}

impl Store {
    pub fn pressure(&self) -> Pressure {
        if self.are_tombstones_full() {
            Pressure::AtLimit
        } else if self.totals.tombstones.get().bytes > self.limits.tombstone_bytes / 2 {
            Pressure::High
        } else if self.has_many_tombstones() || self.totals.excess_ghosts.load(Relaxed) > 0 {
            Pressure::Low
        } else {
            Pressure::None
        }
    }

    /// The limit for tombstones, in bytes.
    pub const fn tombstone_bytes_max(&self) -> usize {
        self.limits.tombstone_bytes
    }

    pub(super) fn are_tombstones_full(&self) -> bool {
        self.totals.tombstones.get().bytes > self.limits.tombstone_bytes
    }

    fn has_many_tombstones(&self) -> bool {
        self.totals.tombstones.get().bytes > self.limits.tombstone_bytes / KEPT_TOMBSTONES_DIVISOR
    }

    /// The limits for values.
    pub(super) fn capacity(&self) -> Amount {
        let ghosts = self.totals.excess_ghosts.load(Relaxed) * GHOST_BYTES;
        Amount {
            entries: self.limits.capacity_entries,
            bytes: self.allowed_bytes().saturating_sub(ghosts),
        }
    }

    /// The slots in which a higher mark lowers the pressure.
    pub fn slots_to_mark(&self) -> Vec<Slot> {
        let for_tombstones = self.has_many_tombstones();
        let is_wanted = |slot: &Slot| {
            let shard = lock(self.shard(*slot));
            (for_tombstones && shard.has_tombstones(*slot))
                || (shard.excess_ghosts > 0 && shard.fingerprint(*slot).ghosts != 0)
        };
        (0..self.limits.slots).map(Slot).filter(is_wanted).collect()
    }

    pub fn mark(&self, slot: Slot) -> Option<Version> {
        lock(self.shard(slot)).mark(slot)
    }

    pub fn values_digest(&self, slot: Slot) -> ValuesDigest {
        let shard = lock(self.shard(slot));
        ValuesDigest {
            digest: shard.values_digest(slot),
            has_mark: shard.mark(slot).is_some(),
        }
    }

    /// Raises the mark of a slot, and drops the tombstones up to it. The store must have all acknowledged values of the
    /// slot up to this version, except for those that it has evicted. Returns the number of records that it has visited.
    pub fn raise_mark(&self, slot: Slot, version: Version) -> usize {
        self.raise_mark_in(&mut lock(self.shard(slot)), slot, version)
    }

    pub(super) fn raise_mark_in(&self, shard: &mut Shard, slot: Slot, version: Version) -> usize {
        let (dropped, visited) = self.change(shard, |it| {
            it.raise_mark(slot, version);
            it.drop_covered_tombstones(slot)
        });
        (self.totals.tombstones_dropped).fetch_add(dropped as u64, Relaxed);
        visited
    }

    /// Drops excess ghosts that wait behind those of slots whose marks cannot rise.
    pub fn drop_covered_ghosts(&self) {
        for shard in &self.shards {
            let mut shard = lock(shard);
            for _ in 0..shard.ghosts() {
                if shard.excess_ghosts == 0 {
                    break;
                }
                shard.requeue_oldest_ghost();
                self.tidy(&mut shard);
            }
        }
    }

    /// Adopts the marks and cutoffs of an owner from which this store has copied these slots completely. The source has
    /// dropped the delete or the newer value of each key that its mark covers and that it has not listed, so this store's
    /// record of such a key is outdated. An unlisted value up to the cutoff is in doubt.
    pub(super) fn adopt_marks_and_cutoffs(
        &self,
        marks: &[(Slot, Version)],
        cutoffs: &[(Slot, Version)],
        remnants: &Remnants,
    ) {
        let mut listed = remnants.listed.clone();
        listed.iter_mut().for_each(|it| it.sort_unstable());
        for (slot, mark) in marks {
            let mut shard = lock(self.shard(*slot));
            if let Some(listed) = &listed {
                let outdated =
                    self.change(&mut shard, |it| it.retire_unlisted(*slot, *mark, listed));
                (self.totals.values_outdated).fetch_add(outdated as u64, Relaxed);
            }
            self.raise_mark_in(&mut shard, *slot, *mark);
        }
        for (slot, cutoff) in cutoffs {
            let mut shard = lock(self.shard(*slot));
            shard.doubt_unlisted(*slot, *cutoff, listed.as_deref().unwrap_or_default());
            shard.raise_cutoff(*slot, *cutoff);
        }
    }

    /// Removes the values of which the source of a slot handoff has ghosts. That source may be the only one in the cover that
    /// has taken part in a miss.
    pub fn adopt_evictions(&self, remnants: &Remnants, is_taken: impl Fn(Slot) -> bool) {
        for (position, version) in &remnants.ghosts {
            let position = Position(*position);
            if position.slot().0 < self.limits.slots && is_taken(position.slot()) {
                let mut shard = lock(self.shard(position.slot()));
                self.change(&mut shard, |it| it.adopt_eviction(position, *version));
            }
        }
    }

    /// Raises the cutoff of a slot. Call this only when the store lacks few values up to this version, because each of
    /// them must then be settled.
    pub fn raise_cutoff(&self, slot: Slot, version: Version) {
        lock(self.shard(slot)).raise_cutoff(slot, version);
    }

    /// The cutoff of a slot for other owners, and the digest of its values. A store that evicts has only a mark.
    pub fn cutoff_and_digest(&self, slot: Slot) -> (Stamp, u64) {
        let shard = lock(self.shard(slot));
        let cutoff = shard.cutoff(slot).max(shard.mark(slot));
        (cutoff.unwrap_or_default().stamp, shard.values_digest(slot))
    }

    /// Notes that another owner waits until the cutoffs of these slots reach the seal.
    pub fn request_cutoffs(&self, slots: impl Iterator<Item = Slot>) {
        lock(&self.requested_cutoffs).extend(slots);
    }

    /// The requested slots whose cutoffs are still below the seal. Ends the requests.
    pub fn take_requested_cutoffs(&self) -> SlotSet {
        let requested = std::mem::take(&mut *lock(&self.requested_cutoffs));
        let seal = self.seal().unwrap_or_default().stamp;
        let is_behind = |slot: &Slot| self.cutoff_and_digest(*slot).0 < seal;
        requested.iter().filter(is_behind).collect()
    }

    /// Whether a hint or repair must wait because its key would be in doubt, and half of the promises are in use.
    pub(super) fn has_no_room_for_doubt(&self, shard: &Shard, source: Source) -> bool {
        matches!(source, Source::Background(_)) && shard.promises() >= self.promises_per_shard() / 2
    }

    /// Raises the seal. When this returns, each client's write up to the version is either stored or will be rejected.
    pub fn raise_seal(&self, version: Version) {
        for shard in &self.shards {
            let mut shard = lock(shard);
            shard.seal = shard.seal.max(Some(version));
        }
    }

    /// The seal that all shards have.
    pub fn seal(&self) -> Option<Version> {
        lock(self.shards.last()?).seal
    }
}
