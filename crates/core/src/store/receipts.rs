//! An owner's part of the rules by which each write takes effect once. `docs/internals/writes.md` explains them.

use std::{ops::Range, sync::Arc};

use super::{
    Applied, Origin, Record, Remnants, Store,
    entry::{Position, Probe},
    shard::{Shard, VersionOrder},
    source::{Source, rejection},
};
use crate::{
    key::{Key, Slot},
    receipts::{Note, RETENTION_MILLIS, ReceiptList, ReceiptRetention},
    sync::lock,
    version::Version,
};

/// Maximum size of one slot's lists in a page, in bytes. Further lists travel as unknown ones.
const PAGE_LIST_BYTES_MAX: usize = 4 << 20;

/// The kind of a write from a coordinator, and its list if it is an accept round that has one.
pub type Sender<'a> = (Origin, Option<&'a Arc<ReceiptList>>);

#[inline]
const fn source_of((origin, list): Sender<'_>) -> Source<'_> {
    match origin {
        Origin::Client | Origin::Proposal | Origin::Chained | Origin::Valid => Source::Client,
        Origin::ValidRead => Source::WriteBack(list),
        Origin::Update => Source::Update(list),
    }
}

impl Store {
    /// Sets the cluster's replication factor, which is above 1 by default. With 1, the owner's own updates leave the
    /// receipts of other nodes valid.
    #[must_use]
    pub fn with_replication_factor(self, replication_factor: usize) -> Self {
        for shard in &self.shards {
            lock(shard).is_replicated = replication_factor > 1;
        }
        self
    }

    /// Lets the store keep receipts until their origins have confirmed them.
    #[must_use]
    pub fn with_retention(self, retention: &Arc<ReceiptRetention>) -> Self {
        for shard in &self.shards {
            lock(shard).set_retention(Arc::clone(retention));
        }
        self
    }

    /// Applies a coordinator's write. For a valid write and for an accept round with a list, [`Applied::Newer`] confirms
    /// the write: it counts as stored and overwritten.
    #[inline]
    pub fn receive(
        &self,
        key: &Key,
        record: &Record,
        sender: Sender<'_>,
        now_millis: u64,
    ) -> Applied {
        let (probe, version) = (self.probe(key), record.version);
        if matches!(sender, (Origin::ValidRead, None))
            && self.lacks_recent_list(&probe, version, now_millis)
        {
            return Applied::Promised { version };
        }
        match self.apply(&probe, record, now_millis, source_of(sender)) {
            stored @ Applied::Stored { .. } => stored,
            other => {
                let mut shard = lock(self.shard(probe.position.slot()));
                confirm(&mut shard, &probe, version, other, sender, now_millis)
            }
        }
    }

    /// Like [`Self::receive`], for a write whose value this node lacks. `None` if the result depends on the value.
    pub fn receive_version(
        &self,
        key: &Key,
        version: Version,
        sender: Sender<'_>,
        now_millis: u64,
    ) -> Option<Applied> {
        let probe = self.probe(key);
        let mut shard = lock(self.shard(probe.position.slot()));
        let order = shard.key_state(&probe, version, 0).version_order;
        let rejected = rejection(order, &mut shard, &probe, source_of(sender), now_millis)?;
        Some(confirm(
            &mut shard, &probe, version, rejected, sender, now_millis,
        ))
    }

    /// Whether a write-back would make a list unknown that open requests may need. The reader then settles the key.
    fn lacks_recent_list(&self, probe: &Probe<'_>, version: Version, now_millis: u64) -> bool {
        version.is_ballot() && {
            let shard = lock(self.shard(probe.position.slot()));
            shard.retention().keeps(version, now_millis)
                && shard.list_ballot(probe.position) < Some(version)
        }
    }

    /// Whether this node has noted a plain write. The absence of a note is final once the key's list has reached `after`.
    pub fn note_of(&self, key: &Key, version: Version, after: Version) -> Note {
        let position = self.probe(key).position;
        lock(self.shard(position.slot())).note_of(position, version, after)
    }

    /// The version up to which this node may have forgotten lists of a slot.
    pub fn horizon(&self, slot: Slot) -> Option<Version> {
        (slot.0 < self.limits.slots).then(|| lock(self.shard(slot)).horizon(slot))?
    }

    pub fn raise_horizon(&self, slot: Slot, version: Version) {
        if slot.0 < self.limits.slots {
            lock(self.shard(slot)).raise_horizon(slot, version);
        }
    }

    /// A new owner takes over the lists and horizons of its source. A full owner only completes lists that are unknown.
    pub(super) fn adopt_receipts(
        &self,
        remnants: &Remnants,
        is_taken: impl Fn(Slot, Version) -> bool,
        is_new_owner: impl Fn(Slot) -> bool,
    ) {
        for &(slot, horizon) in remnants.horizons.iter().chain(&remnants.marks) {
            if is_taken(slot, horizon) && is_new_owner(slot) {
                self.raise_horizon(slot, horizon);
            }
        }
        for (place, list) in &remnants.receipts {
            let (position, slot) = (Position(*place), Position(*place).slot());
            if is_taken(slot, list.ballot) {
                let mut shard = lock(self.shard(slot));
                if is_new_owner(slot) || shard.list_ballot(position) == Some(list.ballot) {
                    shard.adopt_list(position, list);
                }
            }
        }
    }

    /// The memory of lists and notes in bytes, and the *window* in milliseconds: the age up to which all lists are kept.
    pub fn receipts_level(&self, now_millis: u64) -> (usize, u64) {
        let levels = self.shards.iter().map(|it| lock(it).receipts_level());
        levels.fold((0, RETENTION_MILLIS), |(sum, window), (bytes, dropped)| {
            let age = now_millis.saturating_sub(dropped.stamp.millis());
            (sum + bytes, window.min(age))
        })
    }
}

/// Decides whether an owner confirms a write that it has not stored. It must not if an update may have skipped the write.
fn confirm(
    shard: &mut Shard,
    probe: &Probe<'_>,
    version: Version,
    rejected: Applied,
    sender: Sender<'_>,
    now_millis: u64,
) -> Applied {
    let position = probe.position;
    match (rejected, sender) {
        (Applied::Same, (_, Some(_))) => {}
        (
            Applied::Newer { version: newer },
            (Origin::Valid | Origin::ValidRead, _) | (_, Some(_)),
        ) => {
            let is_overwritten = matches!(
                shard.version_order(probe, version),
                VersionOrder::Lower(_) | VersionOrder::Sunk(_)
            );
            let highest = (shard.promised(position.slot())).max(shard.list_ballot(position));
            if !is_overwritten || highest > Some(version) {
                return Applied::Promised { version: newer };
            }
        }
        _ => return rejected,
    }
    shard.remember(position, version, source_of(sender), now_millis);
    rejected
}

/// Adds the lists and the horizon of a part of a slot to a page. Returns their size in bytes.
pub(super) fn add_to_page(
    shard: &Shard,
    positions: Range<Position>,
    remnants: &mut Remnants,
) -> usize {
    let (slot, mut bytes) = (positions.start.slot(), 0);
    (remnants.horizons).extend(shard.horizon(slot).map(|it| (slot, it)));
    for (position, list) in shard.lists(positions) {
        bytes += list.memory_bytes();
        let list = match bytes {
            ..=PAGE_LIST_BYTES_MAX => Arc::clone(list),
            _ => Arc::new(ReceiptList::unknown_up_to(list.ballot)),
        };
        remnants.receipts.push((position.0, list));
    }
    bytes
}
