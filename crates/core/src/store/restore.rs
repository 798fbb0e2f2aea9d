//! Rebuilds a store from the items of its write-ahead log.
//!
//! Items are applied in their order and without a comparison of versions, because memory had the same order. They are
//! not logged again. Values that no longer fit are evicted, and these evictions are logged.

use bytes::Bytes;
use smallvec::SmallVec;

use super::{
    PREFETCHED_KEYS, Store, Value,
    entry::{Entry, Position, Probe, Separate},
    item::{Bound, GhostItem, Item, ValueItem},
    shard::{KeyState, Shard, Warmth},
    totals::{Amount, Lack},
};
use crate::{store::MissCause, sync::lock, version::Version};

/// During a restore, the store may exceed its limits by this fraction of them, because the threads are at different
/// points of the log.
const EXCESS_DIVISOR: usize = 16;

/// Applies those items that belong to one of several threads. Each thread must see all items.
pub struct Restorer<'s, 'i> {
    store: &'s Store,
    thread: usize,
    threads: usize,
    /// Items whose records are prefetched together.
    batch: SmallVec<(Position, Item<'i>), PREFETCHED_KEYS>,
}

impl<'s, 'i> Restorer<'s, 'i> {
    pub fn new(store: &'s Store, thread: usize, threads: usize) -> Self {
        Self {
            store,
            thread,
            threads,
            batch: SmallVec::new(),
        }
    }

    /// Applies an item, at the latest in [`Self::apply_batch`].
    pub fn push(&mut self, item: Item<'i>) {
        let position = match item {
            Item::Value(ValueItem { key, .. })
            | Item::Tombstone(key, _)
            | Item::Promise(key, _)
            | Item::Discard(key) => self.position(key),
            Item::Ghost(ghost) => Position(ghost.position),
            Item::Bound(_, slot, _) | Item::DropSlot(slot) => Position::first(slot),
            Item::Flush(database, version) => {
                let shards = self.store.shards.iter().skip(self.thread);
                for shard in shards.step_by(self.threads) {
                    let mut shard = lock(shard);
                    shard.flush(&[(database, version)]);
                    shard.raise_horizons(version);
                }
                return;
            }
        };
        if self.is_own(position) {
            self.batch.push((position, item));
            if self.batch.len() == PREFETCHED_KEYS {
                self.apply_batch();
            }
        }
    }

    /// Whether this thread applies the items of a key.
    pub fn owns(&self, key: &[u8]) -> bool {
        self.is_own(self.position(key))
    }

    /// Applies the value that `compute` returns. It gets the key's value with the version `base`, if there is one.
    ///
    /// Without a result, leaves a ghost. This happens if the base did not fit, or if it precedes the beginning of the
    /// log. In the second case, a checkpoint with the whole value follows.
    pub fn push_computed(
        &mut self,
        item: ValueItem<'_>,
        base: Option<Version>,
        compute: impl FnOnce(Option<Value>) -> Option<Value>,
    ) {
        let (position, bytes) = (self.position(item.key), item.key);
        if !self.is_own(position) {
            return;
        }
        self.apply_batch();
        let (shard, probe) = (self.store.shard(position.slot()), Probe { position, bytes });
        let base = base.and_then(|_| lock(shard).held_value(&probe, base));
        match compute(base.and_then(|base| base.value().cloned())) {
            Some(value) => self
                .store
                .restore_with(position, Some(item.version), |shard| {
                    self.store.restore_value(shard, &probe, &item, value);
                }),
            None => self.store.restore(
                position,
                Item::Ghost(GhostItem {
                    position: position.0,
                    version: item.version,
                    cause: MissCause::Evicted,
                    is_own: true,
                }),
            ),
        }
    }

    pub fn apply_batch(&mut self) {
        let positions = self.batch.iter().map(|(position, _)| *position);
        self.store
            .prefetch_positions(positions, super::prefetch::Prefetch::Write);
        for (position, item) in self.batch.drain(..) {
            self.store.restore(position, item);
        }
    }

    fn position(&self, key: &[u8]) -> Position {
        Position::of_bytes(key, self.store.limits.partitioner())
    }

    fn is_own(&self, position: Position) -> bool {
        let slot = position.slot();
        slot.0 < self.store.limits.slots && self.store.home(slot) % self.threads == self.thread
    }
}

impl Store {
    fn restore(&self, position: Position, item: Item<'_>) {
        let probe = |bytes| Probe { position, bytes };
        self.restore_with(position, item.version(), |shard| match item {
            Item::Value(item) => {
                let value = Value::of_flat(Bytes::copy_from_slice(item.bytes), item.form);
                self.restore_value(shard, &probe(item.key), &item, value);
            }
            Item::Tombstone(key, version) => {
                if Some(version) > shard.floor_of(position.slot()) {
                    self.change(shard, |it| it.add_tombstone(&probe(key), version));
                }
            }
            Item::Ghost(ghost) => self.change(shard, |it| it.restore_ghost(ghost)),
            Item::Promise(key, version) => {
                shard.adopt_promise(&probe(key), version);
                shard.raise_promised(position.slot(), version);
            }
            Item::Discard(key) => self.change(shard, |it| it.drop_key(&probe(key))),
            Item::Bound(Bound::Floor, slot, version) => {
                self.change(shard, |it| it.raise_floor(slot, version));
            }
            Item::Bound(Bound::Mark, slot, version) => {
                self.raise_mark_in(shard, slot, version);
            }
            Item::Bound(Bound::Cutoff, slot, version) => shard.raise_cutoff(slot, version),
            Item::Bound(Bound::Promised, slot, version) => shard.raise_promised(slot, version),
            Item::DropSlot(slot) => self.change(shard, |it| it.drop_slot(slot)),
            Item::Flush(..) => {}
        });
    }

    /// Makes a change without logging it, and evicts values if the store then exceeds its limits by too much.
    #[inline]
    fn restore_with(
        &self,
        position: Position,
        version: Option<Version>,
        change: impl FnOnce(&mut Shard),
    ) {
        let shard = &mut *lock(self.shard(position.slot()));
        let wal = shard.wal.take();
        change(shard);
        shard.wal = wal;
        // The log has neither receipt lists nor notes.
        shard.raise_horizon(position.slot(), version.unwrap_or_default());
        let Amount { entries, bytes } = self.capacity();
        let tolerated = Amount {
            entries: entries.saturating_add(entries / EXCESS_DIVISOR),
            bytes: bytes.saturating_add(bytes / EXCESS_DIVISOR),
        };
        while self.evict_above(shard, tolerated) {}
    }

    fn restore_value(&self, shard: &mut Shard, probe: &Probe, item: &ValueItem<'_>, value: Value) {
        let value = &value.with_class(item.class);
        let entry = Entry {
            value,
            version: item.version,
            expires_at: item.expires_at,
            separate: Separate::of_value(probe.bytes, value),
        };
        let state = shard.key_state(probe, entry.version, 0);
        self.put_above_limits(shard, probe, &state, entry);
    }

    /// Stores a value without a check of its version or of the limits.
    pub(super) fn put_above_limits(
        &self,
        shard: &mut Shard,
        probe: &Probe,
        state: &KeyState,
        entry: Entry<'_>,
    ) {
        let after = entry.cost(probe);
        let tombstone = shard.put(probe, state, entry, Warmth::Hot);
        self.totals.values.add(after.without(state.held));
        self.totals.values.sub(state.held.without(after));
        self.totals.tombstones.sub(tombstone);
    }

    /// Evicts one value of a shard if the store exceeds `limit`. Returns whether it did.
    pub(super) fn evict_above(&self, shard: &mut Shard, limit: Amount) -> bool {
        let held = self.totals.values.get();
        let evict = |shard: &mut Shard| shard.evict(None, self.victims().tiers);
        if held.fits(limit) || self.change(shard, evict).is_none() {
            return false;
        }
        self.totals.evicted(match held.entries > limit.entries {
            true => Lack::Entries,
            false => Lack::Bytes,
        });
        true
    }

    /// Enforces the limits after all items have been applied.
    pub fn finish_restore(&self) {
        let evict = |shard| self.evict_above(&mut lock(shard), self.capacity());
        while self.shards.iter().filter(|shard| evict(shard)).count() > 0 {}
    }
}
