//! What a reader knows to be current. `docs/internals/local-reads.md` has the rules.
//!
//! A value or a tombstone is *clean* if its version is stable, and no newer one is. Storing another record of the key ends this.
//! A slot is *whole* if a key without a record or ghost has no value on any owner. Both hold only while the node's permits run.
//!
//! Each slot has the stamp of its last *reset* or *invalidation*, after which the node may lack a stable version. Evidence that a
//! record is current counts only if it is from a later time.

use super::{Lookup, Store, entry::Position};
use crate::{
    key::{Key, Slot},
    sync::lock,
    version::{Stamp, Version},
};

/// Why the store's copy of a key may be outdated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NotClean {
    /// The key has a lock or an intent, or is in doubt.
    Blocked,
    /// The key has a value or a tombstone that is not clean.
    Unconfirmed,
    /// The key's value has expired, was evicted or was flushed, or it has no record and its slot is not whole.
    NoRecord,
}

impl Store {
    /// Makes no record of a slot clean, and admits evidence that is newer than `stamp`. That is called under the shard's lock,
    /// so that it is not older than a concurrent invalidation.
    pub fn reset(&self, slot: Slot, stamp: impl FnOnce() -> Stamp) {
        let mut shard = lock(self.shard(slot));
        shard.reset(slot, stamp());
    }

    /// Makes the record at a position not clean, ends that its slot is whole, and admits only evidence that is newer than `stamp`.
    pub fn invalidate(&self, position: u64, stamp: Stamp) {
        let slot = Position(position).slot();
        if slot.0 < self.limits.slots {
            lock(self.shard(slot)).invalidate(Position(position), stamp);
        }
    }

    /// Makes the record at a position clean if it has this stable version. Each newer version must have reached this node since
    /// the time `as_of`, or have invalidated it.
    #[inline]
    pub fn make_clean(&self, position: u64, version: Version, as_of: Stamp) {
        let slot = Position(position).slot();
        if slot.0 < self.limits.slots {
            lock(self.shard(slot)).make_clean(Position(position), version, as_of);
        }
    }

    /// The digest that all owners must have for [`Self::make_whole`]. `None` if a key is locked or in doubt.
    pub fn whole_digest(&self, slot: Slot) -> Option<u64> {
        (slot.0 < self.limits.slots).then(|| lock(self.shard(slot)).whole_digest(slot))?
    }

    pub fn is_whole(&self, slot: Slot) -> bool {
        lock(self.shard(slot)).is_whole(slot)
    }

    /// Makes a slot whole and its values clean, if it still has a digest that all owners had after the time `as_of`. Returns
    /// whether it has.
    pub fn make_whole(&self, slot: Slot, digest: u64, as_of: Stamp) -> bool {
        lock(self.shard(slot)).make_whole(slot, digest, as_of)
    }

    /// Like [`Self::read`], if the record is clean or the slot is whole.
    ///
    /// # Errors
    /// [`NotClean`]
    #[inline]
    pub fn read_clean(
        &self,
        key: &Key,
        now_millis: u64,
        is_access: bool,
    ) -> Result<Lookup, NotClean> {
        let probe = self.probe(key);
        lock(self.shard(probe.position.slot())).look_up_clean(&probe, now_millis, is_access)
    }

    /// Checks at one instant that keys have these newest versions, and that [`Self::read_clean`] would return them.
    ///
    /// # Errors
    /// [`NotClean`] for the first key that does not.
    pub fn check_clean<'a>(
        &self,
        mut keys: impl Iterator<Item = (&'a Key, Option<Version>)> + Clone,
        now_millis: u64,
    ) -> Result<(), NotClean> {
        let mut shards = self.lock_all(keys.clone().map(|it| self.probe(it.0)));
        keys.try_for_each(|(key, newest)| {
            let probe = self.probe(key);
            shards
                .of(self, &probe)
                .has_clean(&probe, newest, now_millis)
        })
    }
}
