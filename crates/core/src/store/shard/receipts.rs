//! The receipt lists and notes of a shard. They are not logged, and plain writes, expiry, eviction and flushes leave them
//! alone. A slot's *horizon* stands for its forgotten lists. Keys with the same position share a list.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque, btree_map::Entry},
    ops::Range,
    sync::Arc,
};

use super::{Position, Shard, digest};
use crate::{
    key::Slot,
    receipts::{Note, ReceiptList, ReceiptRetention},
    version::Version,
};

/// Lists and notes may take this fraction of the memory for values, but at least `BUDGET_BYTES_MIN`.
const BUDGET_DIVISOR: usize = 64;
const BUDGET_BYTES_MIN: usize = 4 << 20;
/// Notes may take this fraction of the budget.
const NOTES_DIVISOR: usize = 8;
/// Estimates of what the table needs for a list besides the list itself, and for a note, in bytes.
const LIST_OVERHEAD_BYTES: usize = 96;
const NOTE_BYTES: usize = 32;
/// To make room for one list, a shard spares at most this many older ones. For each, it examines `EXAMINED_MAX` of its slot.
const SPARED_MAX: usize = 16;
const EXAMINED_MAX: usize = 256;

#[derive(Default)]
pub(super) struct ReceiptTable {
    lists: BTreeMap<Position, Arc<ReceiptList>>,
    /// The position of each list, with the ballot that it had when it joined this queue.
    ages: VecDeque<(Position, Version)>,
    list_bytes: usize,
    notes: BTreeSet<Version>,
    /// Notes up to this version may be forgotten.
    notes_since: Version,
    /// For keys that have had an unknown list, its ballot. The notes of the plain writes in that list are missing.
    unnoted: BTreeMap<Position, Version>,
    /// The highest ballot of a list that was dropped for lack of memory.
    dropped_early: Version,
    budget_bytes: usize,
    retention: Arc<ReceiptRetention>,
}

impl ReceiptTable {
    pub(super) fn new(memory_bytes: usize, shards: usize) -> Self {
        Self {
            budget_bytes: (memory_bytes / BUDGET_DIVISOR).max(BUDGET_BYTES_MIN) / shards,
            ..Self::default()
        }
    }

    fn bytes(&self) -> usize {
        self.list_bytes
            + self.lists.len() * LIST_OVERHEAD_BYTES
            + (self.notes.len() + self.unnoted.len()) * NOTE_BYTES
    }

    fn note(&mut self, version: Version, now_millis: u64) {
        if !self.retention.keeps(version, now_millis) {
            self.notes_since = self.notes_since.max(version);
        } else if self.notes.insert(version) {
            self.forget_notes(now_millis);
        }
    }

    fn forget_notes(&mut self, now_millis: u64) {
        let most = self.budget_bytes / NOTES_DIVISOR / NOTE_BYTES;
        while let Some(&oldest) = self.notes.first()
            && (self.notes.len() > most || !self.retention.keeps(oldest, now_millis))
        {
            self.notes.pop_first();
            self.notes_since = self.notes_since.max(oldest);
        }
    }

    /// Moves the first list to the end of the queue if a late origin may need a receipt in its slot, which a higher horizon
    /// would hide. Returns whether it has.
    fn spare_oldest_list(&mut self) -> bool {
        let Some((position, _)) = self.retention.late_since().and(self.ages.front()) else {
            return false;
        };
        let slot = position.slot();
        let lists = self.lists.range(Position::first(slot)..Position::end(slot));
        let receipts = lists.take(EXAMINED_MAX).flat_map(|it| &it.1.receipts);
        let is_spared = self.retention.is_any_awaited(receipts);
        self.ages.rotate_left(usize::from(is_spared));
        is_spared
    }
}

impl Shard {
    pub(in crate::store) fn retention(&self) -> &Arc<ReceiptRetention> {
        &self.receipts.retention
    }

    pub(in crate::store) fn set_retention(&mut self, retention: Arc<ReceiptRetention>) {
        self.receipts.retention = retention;
    }

    pub(in crate::store) fn accept_list(
        &mut self,
        position: Position,
        list: &Arc<ReceiptList>,
        now_millis: u64,
    ) {
        (list.plain_writes()).for_each(|it| self.receipts.note(it, now_millis));
        self.keep_list(position, Arc::clone(list));
    }

    /// The copy of an update's record has no list, so the key's list becomes unknown up to its ballot.
    pub(in crate::store) fn remember_copy(
        &mut self,
        position: Position,
        version: Version,
        now_millis: u64,
    ) {
        if !version.is_ballot() {
            self.receipts.note(version, now_millis);
        } else if self.retention().keeps(version, now_millis) {
            self.keep_list(position, Arc::new(ReceiptList::unknown_up_to(version)));
        } else {
            self.raise_horizon(position.slot(), version);
        }
    }

    fn keep_list(&mut self, position: Position, list: Arc<ReceiptList>) {
        let (table, ballot) = (&mut self.receipts, list.ballot);
        if list.is_unknown()
            && table
                .lists
                .get(&position)
                .is_none_or(|it| it.ballot < ballot)
        {
            table.unnoted.insert(position, ballot);
        }
        let held = table.lists.entry(position).or_insert_with(|| {
            table.ages.push_back((position, ballot));
            table.list_bytes += list.memory_bytes();
            Arc::clone(&list)
        });
        if held.rank() < list.rank() {
            table.list_bytes = table.list_bytes + list.memory_bytes() - held.memory_bytes();
            *held = list;
        }
        let mut spared = 0;
        while self.receipts.bytes() > self.receipts.budget_bytes && self.receipts.ages.len() > 1 {
            if spared < SPARED_MAX && self.receipts.spare_oldest_list() {
                spared += 1;
                continue;
            }
            let dropped = self.forget_oldest_list().unwrap_or_default();
            self.receipts.dropped_early = self.receipts.dropped_early.max(dropped);
        }
    }

    /// Drops the first list of the queue, and returns its ballot. If the list has changed, it joins the queue again.
    fn forget_oldest_list(&mut self) -> Option<Version> {
        let table = &mut self.receipts;
        let (position, queued) = table.ages.pop_front()?;
        let Entry::Occupied(held) = table.lists.entry(position) else {
            return None;
        };
        let ballot = held.get().ballot;
        if ballot != queued {
            table.ages.push_back((position, ballot));
            return None;
        }
        table.unnoted.remove(&position);
        table.list_bytes -= held.remove().memory_bytes();
        self.raise_horizon(position.slot(), ballot);
        Some(ballot)
    }

    /// Drops old lists and notes. Each examined list takes one from `budget`.
    pub(super) fn expire_receipts(&mut self, now_millis: u64, budget: &mut usize) {
        self.receipts.forget_notes(now_millis);
        while *budget > 0
            && (self.receipts.ages.front())
                .is_some_and(|it| !self.retention().keeps(it.1, now_millis))
        {
            *budget -= 1;
            self.forget_oldest_list();
        }
        if self.receipts.ages.is_empty() {
            self.receipts.ages.shrink_to_fit();
        }
    }

    /// Makes the lists of a slot unknown, because its records are dropped.
    pub(super) fn forget_lists(&mut self, slot: Slot) {
        let table = &mut self.receipts;
        for (_, list) in (table.lists).range_mut(Position::first(slot)..Position::end(slot)) {
            table.list_bytes -= list.memory_bytes();
            *list = Arc::new(ReceiptList::unknown_up_to(list.ballot));
            table.list_bytes += list.memory_bytes();
        }
    }

    /// Takes over another owner's list. Without the list's record or a newer one, its receipts would be false.
    pub(in crate::store) fn adopt_list(&mut self, position: Position, list: &Arc<ReceiptList>) {
        let adopted = match self.newest_at(position) >= Some(list.ballot) {
            true => Arc::clone(list),
            false => Arc::new(ReceiptList::unknown_up_to(list.ballot)),
        };
        self.accept_list(position, &adopted, list.ballot.stamp.millis());
    }

    pub(super) fn newest_at(&self, position: Position) -> Option<Version> {
        let records = self.walk(position..position.next());
        records.map(|it| it.head.version).max()
    }

    /// The list for a prepare round. `mark` is set if the key may have had a record up to this version.
    pub(in crate::store) fn list(
        &self,
        position: Position,
        mark: Option<Version>,
    ) -> Option<Arc<ReceiptList>> {
        let unknown = self.horizon(position.slot()).max(mark);
        let held = self.receipts.lists.get(&position);
        let held = held.filter(|it| Some(it.ballot) >= unknown).cloned();
        held.or_else(|| unknown.map(|it| Arc::new(ReceiptList::unknown_up_to(it))))
    }

    /// The ballot of the key's list, or the horizon if that is higher.
    pub(in crate::store) fn list_ballot(&self, position: Position) -> Option<Version> {
        self.held_list_ballot(position)
            .max(self.horizon(position.slot()))
    }

    pub(in crate::store) fn held_list_ballot(&self, position: Position) -> Option<Version> {
        self.receipts.lists.get(&position).map(|it| it.ballot)
    }

    pub(in crate::store) fn lists(
        &self,
        positions: Range<Position>,
    ) -> impl Iterator<Item = (&Position, &Arc<ReceiptList>)> {
        self.receipts.lists.range(positions)
    }

    /// A digest of the lists that are unknown or whose records were replaced. The slot's own digest stands for the other lists.
    pub(super) fn lists_digest(&self, slot: Slot) -> u64 {
        self.lists(Position::first(slot)..Position::end(slot))
            .filter(|(at, list)| list.is_unknown() || self.newest_at(**at) != Some(list.ballot))
            .map(|(at, list)| digest::term(*at, list.ballot).rotate_left(list.is_unknown().into()))
            .fold(0, |sum, term| sum ^ term)
    }

    pub(in crate::store) fn note_of(
        &self,
        position: Position,
        version: Version,
        after: Version,
    ) -> Note {
        let table = &self.receipts;
        // A list that derives from another owner's unknown list can hide plain writes up to its `since`.
        let since = table.lists.get(&position).map(|it| it.since);
        let unnoted = table.unnoted.get(&position).copied().max(since);
        if table.notes.contains(&version) {
            Note::Present
        } else if version <= table.notes_since
            || Some(version) <= self.horizon(position.slot()).max(unnoted)
        {
            Note::Forgotten
        } else if self.list_ballot(position) < Some(after) {
            Note::Pending
        } else {
            Note::Absent
        }
    }

    /// The memory of the table in bytes, and the highest ballot that it has dropped for lack of memory.
    pub(in crate::store) fn receipts_level(&self) -> (usize, Version) {
        (self.receipts.bytes(), self.receipts.dropped_early)
    }
}
