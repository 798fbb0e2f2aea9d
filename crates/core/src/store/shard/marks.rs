//! The marks and cutoffs of a shard's slots. `store::marks` explains both.

use super::{
    Item, MissCause, Position, Probe, Revision, Shard,
    head::{DECISION, GHOST, Head},
    pages::Queue,
    records::Stored,
};
use crate::{
    key::{Database, Slot},
    store::Bound,
    version::Version,
};

impl Shard {
    /// The version up to which keys without a record or ghost may have had values.
    pub(in crate::store) fn mark(&self, slot: Slot) -> Option<Version> {
        self.marks[self.span(slot)]
    }

    /// The mark that applies to a key. A decision record has none, because it is never deleted or evicted. An owner that
    /// evicts raises marks without having all values, and must still accept the decision records that it lacks.
    #[inline]
    pub(super) fn mark_for(&self, probe: &Probe) -> Option<Version> {
        self.mark(probe.position.slot())
            .filter(|_| !Database::is_decision(probe.bytes))
    }

    /// Raises a mark without logging it.
    pub(super) fn note_mark(&mut self, slot: Slot, version: Version) {
        let span = self.span(slot);
        self.marks[span] = self.marks[span].max(Some(version));
    }

    pub(in crate::store) fn raise_mark(&mut self, slot: Slot, version: Version) {
        if self.mark(slot) < Some(version) {
            self.log(Item::Bound(Bound::Mark, slot, version));
            self.note_mark(slot, version);
        }
    }

    pub(in crate::store) fn cutoff(&self, slot: Slot) -> Option<Version> {
        self.cutoffs[self.span(slot)]
    }

    pub(in crate::store) fn raise_cutoff(&mut self, slot: Slot, version: Version) {
        if self.cutoff(slot) < Some(version) {
            self.log(Item::Bound(Bound::Cutoff, slot, version));
            let span = self.span(slot);
            self.cutoffs[span] = Some(version);
        }
    }

    /// Puts a slot's keys in doubt if their values are not above another owner's cutoff, and are not `listed`.
    pub(in crate::store) fn doubt_unlisted(&mut self, slot: Slot, cutoff: Version, listed: &[u64]) {
        let is_late = |it: &Stored| {
            it.head.is_value()
                && it.head.version <= cutoff
                && listed.binary_search(&it.position.0).is_err()
                && Some(it.head.version) > self.floor(&self.probe_of(it))
        };
        let records = self.walk_keys(Position::first(slot)..Position::end(slot));
        let late = records
            .filter(is_late)
            .map(|it| (it.position, self.probe_of(&it).to_key()));
        for (position, key) in Vec::from_iter(late) {
            let bytes = key.bytes();
            self.adopt_promise(&Probe { position, bytes }, cutoff);
        }
    }

    /// The digest of a slot's values.
    pub(in crate::store) fn values_digest(&self, slot: Slot) -> u64 {
        self.fingerprint(slot).digest ^ self.tombstone_digests[self.span(slot)]
    }

    pub(in crate::store) fn has_tombstones(&self, slot: Slot) -> bool {
        self.tombstone_digests[self.span(slot)] != 0
    }

    /// Drops the tombstones of a slot that its mark covers. Returns the numbers of dropped and of visited records.
    pub(in crate::store) fn drop_covered_tombstones(&mut self, slot: Slot) -> (usize, usize) {
        if !self.has_tombstones(slot) {
            return (0, 0);
        }
        let (mark, pages) = (self.mark(slot), &self.pages);
        let locations = self.index.walk(Position::first(slot)..Position::end(slot));
        let mut visited = 0;
        let locations = locations.inspect(|_| visited += 1);
        let tombstones = locations.filter(|it| pages.queue(*it) == Queue::Tombstones);
        let covered = tombstones.filter(|it| Some(pages.head(*it).version) <= mark);
        let covered = Vec::from_iter(covered.map(|it| self.stored_at(it)));
        let count = covered.len();
        self.remove_all(covered);
        (count, visited)
    }

    /// Replaces the records and ghosts of a slot that another owner's mark covers, and whose positions are not `listed`,
    /// by ghosts with the version of that mark. Keeps decision records. Returns the number of replaced values.
    pub(in crate::store) fn retire_unlisted(
        &mut self,
        slot: Slot,
        mark: Version,
        listed: &[u64],
    ) -> usize {
        let is_covered = |head: &Head| match head.has(GHOST) {
            true => head.version < mark,
            false => head.version <= mark && !head.has(DECISION),
        };
        let is_outdated =
            |it: &Stored| is_covered(&it.head) && listed.binary_search(&it.position.0).is_err();
        let all = self.walk(Position::first(slot)..Position::end(slot));
        let mut positions = Vec::from_iter(all.filter(is_outdated).map(|it| it.position));
        positions.dedup();
        let mut values = 0;
        for position in positions {
            let keys = self.walk_keys(position..position.next());
            for stored in Vec::from_iter(keys.filter(is_outdated)) {
                values += usize::from(stored.head.is_value());
                let key = self.probe_of(&stored).bytes;
                self.observer.changed(key, Revision::ended(mark));
                self.remove(stored);
            }
            self.promises.doubt(position..position.next());
            self.add_ghost(position, None, (mark, MissCause::GoneElsewhere, false));
        }
        values
    }
}
