//! Reports the changes and the contents of a shard to the write-ahead log.

use super::{
    Entry, MissCause, Position, Probe, Shard,
    head::{GHOST, Head, OWN, SEPARATE, TOMBSTONE},
    records::{Found, Stored, prefetch},
};
use crate::{
    key::Slot,
    store::item::{Bound, GhostItem, Item, ItemSink, LoggedChange, ValueItem},
    tree::Tree,
    version::Version,
};

/// A page of a checkpoint ends with the record that reaches this size, in bytes.
const PAGE_BYTES: usize = 256 << 10;

fn ghost_item(position: Position, head: &Head) -> Item<'static> {
    Item::Ghost(GhostItem {
        position: position.0,
        version: head.version,
        cause: MissCause::ALL[usize::from(head.count())],
        is_own: head.has(OWN),
    })
}

impl Shard {
    #[inline]
    pub(in crate::store) fn log(&self, item: Item<'_>) {
        if let Some(wal) = &self.wal {
            wal.append(item);
        }
    }

    #[inline]
    pub(super) fn log_ghost(&self, position: Position, head: &Head) {
        if let Some(wal) = &self.wal {
            wal.append(ghost_item(position, head));
        }
    }

    pub(super) fn log_floor(&self, slot: Slot, version: Version) {
        self.log(Item::Bound(Bound::Floor, slot, version));
    }

    pub(super) fn log_tombstone(&self, probe: &Probe, version: Version) {
        self.log(Item::Tombstone(probe.bytes, version));
    }

    /// Reports a value before it replaces what was `found`.
    #[inline]
    pub(super) fn log_value(&self, probe: &Probe, entry: &Entry<'_>, found: &Found) {
        if let Some(wal) = &self.wal {
            self.append_value(&**wal, probe, entry, found);
        }
    }

    #[inline(never)]
    fn append_value(&self, wal: &dyn ItemSink, probe: &Probe, entry: &Entry<'_>, found: &Found) {
        match self.describe(probe, entry, found) {
            LoggedChange::Small(item) => wal.append(item),
            LoggedChange::Large(item, value, base) => wal.append_large(item, value, base),
        }
    }

    /// What the log gets for a value that is about to be stored.
    pub(in crate::store) fn logged_change<'a>(
        &self,
        probe: &Probe<'a>,
        entry: &Entry<'a>,
    ) -> LoggedChange<'a> {
        self.describe(probe, entry, &self.find(probe))
    }

    #[inline]
    fn describe<'a>(
        &self,
        probe: &Probe<'a>,
        entry: &Entry<'a>,
        found: &Found,
    ) -> LoggedChange<'a> {
        let value = ValueItem {
            key: probe.bytes,
            version: entry.version,
            expires_at: entry.expires_at,
            form: entry.value.form(),
            class: entry.value.class(),
            bytes: entry.value.flat().map_or(&[], |it| it),
        };
        // Checkpoints omit values below the floor, so these cannot be a base.
        let is_base = |it: &Stored| {
            it.head.has(SEPARATE) && it.head.is_value() && Some(it.head.version) > self.floor(probe)
        };
        if entry.separate.is_none() {
            return LoggedChange::Small(Item::Value(value));
        }
        let base = found.record.filter(is_base);
        let base = base.map(|it| (it.head.version, self.pages.value(it.location, &it.head)));
        LoggedChange::Large(value, entry.value, base)
    }

    /// See [`Store::checkpoint_tree`](crate::store::Store::checkpoint_tree).
    pub(in crate::store) fn checkpoint_tree(
        &self,
        probe: &Probe,
        log: impl FnOnce(ValueItem<'_>, &Tree),
    ) {
        if let Some(stored) = self.find(probe).record
            && let Some(tree) = self.pages.tree(stored.location, &stored.head)
            && let Some(Item::Value(item)) = self.item_of(&stored)
        {
            log(item, tree);
        }
    }

    /// Appends one page of a slot's contents, beginning at `from`. Returns where the next page begins.
    pub(in crate::store) fn checkpoint(&self, from: Position) -> Option<Position> {
        let (slot, mut items, mut trees) = (from.slot(), Vec::new(), Vec::new());
        if from == Position::first(slot) {
            let bounds = [
                (Bound::Floor, self.floor_of(slot)),
                (Bound::Mark, self.mark(slot)),
                (Bound::Cutoff, self.cutoff(slot)),
                (Bound::Promised, self.promised(slot)),
            ];
            let bound = |(kind, it): (Bound, Option<Version>)| Some(Item::Bound(kind, slot, it?));
            items.extend(bounds.into_iter().filter_map(bound));
            let promises = self.promises_of(slot);
            items.extend(promises.map(|(key, version)| Item::Promise(key.bytes(), version)));
        }
        self.prefetch_slot(from);
        let (mut bytes, mut last, mut next) = (0, None, None);
        for stored in self.walk(from..Position::end(slot)) {
            if last.replace(stored.position) != Some(stored.position) && bytes >= PAGE_BYTES {
                next = last;
                break;
            }
            bytes += self.cost(&stored).bytes.max(stored.head.size());
            match (
                self.item_of(&stored),
                self.pages.tree(stored.location, &stored.head),
            ) {
                (Some(Item::Value(item)), Some(tree)) => trees.push((item, tree)),
                (item, _) => items.extend(item),
            }
        }
        let wal = self.wal.as_ref()?;
        wal.append_checkpoint(&items);
        for (item, tree) in trees {
            wal.append_checkpoint_tree(item, tree);
        }
        next
    }

    /// Loads the first records from a position on into the CPU cache, so that these loads overlap.
    fn prefetch_slot(&self, from: Position) {
        let locations = self.index.walk(from..Position::end(from.slot()));
        let records = locations.take(1024).map(|it| self.pages.bytes(it));
        std::hint::black_box(records.fold(0, |sum, it| sum ^ prefetch(it)));
    }

    /// `None` for a record that a floor or a flush has deleted.
    fn item_of(&self, stored: &Stored) -> Option<Item<'_>> {
        let head = &stored.head;
        if head.has(GHOST) {
            return Some(ghost_item(stored.position, head));
        }
        let (key, bytes) = self.pages.contents(stored.location, head);
        if Some(head.version) <= self.floor(&self.probe_of(stored)) {
            return None;
        }
        if head.has(TOMBSTONE) {
            return Some(Item::Tombstone(key, head.version));
        }
        Some(Item::Value(ValueItem {
            key,
            version: head.version,
            expires_at: head.expires_at(),
            form: head.form(),
            class: head.class(),
            bytes,
        }))
    }
}
