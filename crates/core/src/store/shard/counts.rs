//! The number of keys of each database in each slot.

use super::{
    Database, Shard, Slot,
    head::{DECISION, GHOST, HIDDEN, PREFIXED, TOMBSTONE},
    records::Stored,
};

impl Shard {
    /// Replaces `old` by `new` in the count of their key's slot. Both must be in the pages.
    #[inline(always)]
    pub(super) fn account_key(&mut self, old: Option<&Stored>, new: Option<&Stored>) {
        let is_key = |it: &&Stored| !it.head.has(TOMBSTONE | GHOST | DECISION | HIDDEN);
        match (old.filter(is_key), new.filter(is_key)) {
            (None, Some(new)) => self.add_to_count(new, 1),
            (Some(old), None) => self.add_to_count(old, -1),
            (None, None) | (Some(_), Some(_)) => {}
        }
    }

    fn add_to_count(&mut self, value: &Stored, change: i32) {
        let key = (value.head.has(PREFIXED)).then(|| self.probe_of(value).bytes);
        if key.is_some_and(Database::is_internal) {
            return;
        }
        let database = key.map_or(0, |it| Database::of_stored(it).0.number());
        let span = self.span(value.position.slot());
        let counts = &mut self.key_counts[usize::from(database)];
        if counts.is_empty() {
            counts.resize(self.fingerprints.len(), 0);
        }
        counts[span] = counts[span].wrapping_add_signed(change);
    }

    /// The number of values of a database in a slot. `None` if it may include flushed values that wait for their removal.
    pub(in crate::store) fn key_count(&self, slot: Slot, database: Database) -> Option<u32> {
        let is_flushed = || !self.floors.is_empty() || self.flushed().any(|it| it.0 == database);
        match self.key_counts[usize::from(database.number())].get(self.span(slot)) {
            None | Some(0) => Some(0),
            Some(count) => (self.sweeps.is_empty() || !is_flushed()).then_some(*count),
        }
    }
}
