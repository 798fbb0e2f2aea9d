//! What the values of a shard cost, by database and by key.

use std::ops::Range;

use super::{
    DATABASES, Database, DatabaseTotals, Position, Shard,
    head::{DECISION, GHOST, PREFIXED, SEPARATE, TOMBSTONE},
    pages::Queue,
    records::Stored,
};
use crate::{
    store::{ENTRY_OVERHEAD_BYTES, totals::Amount},
    tree::Tree,
};

impl Shard {
    /// Replaces `old` by `new` in the totals of their key's database. Both must be in the pages. Database 0 has no totals of its
    /// own.
    #[inline(always)]
    pub(super) fn account_database(&mut self, old: Option<&Stored>, new: Option<&Stored>) {
        self.account_key(old, new);
        let counts =
            |it: &&Stored| it.head.flags & (PREFIXED | TOMBSTONE | GHOST | DECISION) == PREFIXED;
        let (old, new) = (old.filter(counts), new.filter(counts));
        let Some(stored) = new.or(old) else {
            return;
        };
        let shape = |it: &Stored| (self.cost(it).bytes, it.head.expiry);
        if old.map(shape) == new.map(shape) {
            return;
        }
        let key = self.probe_of(stored).bytes;
        let index = usize::from(Database::of_stored(key).0.number());
        if index == 0 && !Database::is_internal(key) {
            return;
        }
        let (removed, added) = (self.totals_of(old), self.totals_of(new));
        let totals = &mut self.other_databases.get_or_insert_default()[index];
        *totals = totals.with(added).without(removed);
    }

    #[inline(always)]
    fn totals_of(&self, value: Option<&Stored>) -> DatabaseTotals {
        let Some(value) = value else {
            return DatabaseTotals::default();
        };
        let expiry = value.head.expires_at();
        DatabaseTotals {
            keys: 1,
            memory_bytes: self.cost(value).bytes,
            expiring: expiry.is_some().into(),
            expiry_sum: expiry.unwrap_or(0).into(),
        }
    }

    /// The totals of each database, without internal values.
    pub(in crate::store) fn databases(&self) -> [DatabaseTotals; DATABASES as usize] {
        let (mut totals, (values, _)) = (
            self.other_databases.as_deref().copied().unwrap_or_default(),
            self.held(),
        );
        let all = DatabaseTotals {
            keys: values.entries,
            memory_bytes: values.bytes,
            expiring: self.expiring.0,
            expiry_sum: self.expiring.1,
        };
        totals[0] = totals.into_iter().fold(all, DatabaseTotals::without);
        totals
    }

    /// What the values count that may not be evicted.
    pub(in crate::store) const fn pinned(&self) -> Amount {
        self.queued[Queue::Pinned as usize]
    }

    /// Passes the keys and costs of the live values in the pages to `found`. Returns where to continue if the budget ends.
    pub(in crate::store) fn small_sizes(
        &self,
        range: Range<Position>,
        now_millis: u64,
        budget: &mut usize,
        mut found: impl FnMut(&[u8], usize),
    ) -> Option<Position> {
        self.visit(range, budget, |stored| {
            let probe = self.probe_of(&stored);
            if !stored.head.has(SEPARATE | DECISION)
                && stored.gone_as_of(self.floor(&probe), now_millis).is_none()
            {
                found(probe.bytes, self.cost(&stored).bytes);
            }
        })
    }

    /// Like [`Self::small_sizes`], for the separate values with these numbers. Includes those that wait for their removal.
    /// Returns whether there are higher numbers.
    pub(in crate::store) fn separate_sizes(
        &self,
        numbers: Range<usize>,
        mut found: impl FnMut(&[u8], usize),
    ) -> bool {
        let all = self.pages.separate();
        for it in all.iter().take(numbers.end).skip(numbers.start) {
            let bytes = it.tree.as_ref().map_or(it.value.len(), Tree::memory_bytes);
            if bytes > 0 {
                found(&it.key, it.key.len() + bytes + ENTRY_OVERHEAD_BYTES);
            }
        }
        all.len() > numbers.end
    }
}
