//! Adds, finds and removes the records of a shard. Keeps the pages, the index, the digests and the amounts in step.

use std::ops::Range;

use smallvec::SmallVec;

use super::{
    Amount, Position, Probe, Separate, Shard, digest,
    head::{DECISION, EXPIRING_FIELDS, GHOST, Head, INTENT, NEVER, SEPARATE, TOMBSTONE},
    pages::{Location, Pages, Queue},
};
use crate::{
    key::{Partitioner, Slot},
    store::{
        Body, ENTRY_OVERHEAD_BYTES, PREFETCHED_KEYS, Record, TOMBSTONE_OVERHEAD_BYTES,
        prefetch::Prefetch, tier::Tier,
    },
    tree::Tree,
};

/// A record in the shard. It is valid until the record is changed or the shard is compacted.
#[derive(Clone, Copy)]
pub(super) struct Stored {
    pub(super) position: Position,
    pub(super) location: Location,
    pub(super) head: Head,
}

impl Stored {
    const fn new(position: Position, location: Location, head: Head) -> Self {
        Self {
            position,
            location,
            head,
        }
    }

    fn at(location: Location, pages: &Pages, partitioner: Partitioner) -> Self {
        let head = pages.head(location);
        let position = if head.has(GHOST) {
            Position(Position::first(Slot(head.key_bytes)).0 | head.expiry)
        } else {
            Position::of_bytes(pages.contents(location, &head).0, partitioner)
        };
        Self::new(position, location, head)
    }
}

/// Loads the first 160 bytes of a record into the CPU cache. Returns a byte that depends on the loads.
#[inline(always)]
pub(super) fn prefetch(record: &[u8]) -> u8 {
    let lines = [0, 64, 128, 159].iter();
    lines.fold(0, |sum, at| sum ^ record.get(*at).unwrap_or(&0))
}

/// Like [`prefetch`], for the head and a short key.
#[inline(always)]
fn prefetch_head(record: &[u8]) -> u8 {
    record.first().unwrap_or(&0) ^ record.get(55).unwrap_or(&0)
}

/// Loads what the store has for these positions into the CPU cache.
#[inline]
pub(in crate::store) fn prefetch_all(places: &[(&Shard, Position)], purpose: Prefetch) {
    if purpose == Prefetch::Update {
        let promised = places
            .iter()
            .filter(|(shard, at)| shard.promised(at.slot()).is_some());
        std::hint::black_box(promised.count());
    }
    // The address of a record depends on its cell. Loads overlap only if no search with its branches is between them.
    let mut loaded = (places.iter()).fold(0, |sum, (shard, at)| {
        sum ^ shard.prefetch_cells(*at, purpose)
    });
    let records = places.iter().map(|(shard, at)| shard.likely_record(*at));
    for record in records.collect::<SmallVec<_, PREFETCHED_KEYS>>() {
        loaded ^= match purpose {
            Prefetch::Version => prefetch_head(record),
            Prefetch::Read | Prefetch::Write | Prefetch::Update => prefetch(record),
        };
    }
    std::hint::black_box(loaded);
}

/// What a shard has for a key.
#[derive(Clone, Copy, Default)]
pub(super) struct Found {
    /// The key's value or tombstone.
    pub(super) record: Option<Stored>,
    /// The ghost of the key's position.
    pub(super) ghost: Option<Stored>,
}

fn within(all: impl Iterator<Item = Stored>, of: Range<Position>) -> impl Iterator<Item = Stored> {
    let rest = all.skip_while(move |it| it.position < of.start);
    rest.take_while(move |it| it.position < of.end)
}

impl Shard {
    #[inline(always)]
    pub(super) fn find(&self, probe: &Probe) -> Found {
        self.find_after(prefetch, probe)
    }

    /// Like [`Self::find`], for a caller that does not read the value.
    #[inline(always)]
    pub(super) fn find_head(&self, probe: &Probe) -> Found {
        self.find_after(prefetch_head, probe)
    }

    #[inline(always)]
    fn find_after(&self, prefetch: impl Fn(&[u8]) -> u8, probe: &Probe) -> Found {
        let (mut found, position) = (Found::default(), probe.position);
        for location in self.index.candidates(position) {
            std::hint::black_box(prefetch(self.pages.bytes(location)));
            let head = self.pages.head(location);
            let stored = Some(Stored::new(position, location, head));
            if !head.has(GHOST) && self.pages.contents(location, &head).0 == probe.bytes {
                found.record = stored;
            } else if head.has(GHOST) && head.expiry == position.0 & NEVER {
                found.ghost = stored;
            }
        }
        found
    }

    pub(super) fn stored_at(&self, location: Location) -> Stored {
        Stored::at(location, &self.pages, self.limits.partitioner())
    }

    /// The records in a range of positions, in order. The range must begin at 0 or in a slot of this shard.
    pub(super) fn walk(&self, range: Range<Position>) -> impl Iterator<Item = Stored> {
        let locations = self.index.walk(range.clone());
        within(locations.map(|it| self.stored_at(it)), range)
    }

    /// Like [`Self::walk`], but skips ghosts. This is cheap, because they are not read.
    pub(super) fn walk_keys(&self, range: Range<Position>) -> impl Iterator<Item = Stored> {
        let locations = self.index.walk(range.clone());
        let keys = locations.filter(|it| self.pages.queue(*it) != Queue::Ghosts);
        within(keys.map(|it| self.stored_at(it)), range)
    }

    /// The key of a value or a tombstone.
    #[inline(always)]
    pub(super) fn probe_of(&self, stored: &Stored) -> Probe<'_> {
        let position = stored.position;
        let (bytes, _) = self.pages.contents(stored.location, &stored.head);
        Probe { position, bytes }
    }

    /// Copies a value or a tombstone.
    #[inline]
    pub(super) fn to_record(&self, Stored { location, head, .. }: &Stored) -> Record {
        let value = head.is_value().then(|| self.pages.value(*location, head));
        Record {
            version: head.version,
            expires_at: head.expires_at(),
            body: value.map_or(Body::Tombstone, Body::Value),
        }
    }

    /// What a record counts towards the limits of the store.
    #[inline(always)]
    pub(super) fn cost(&self, Stored { location, head, .. }: &Stored) -> Amount {
        if head.has(GHOST | DECISION) {
            return Amount {
                entries: head.has(GHOST).into(),
                bytes: 0,
            };
        }
        let mut bytes = usize::from(head.key_bytes + head.value_bytes);
        if head.has(SEPARATE) {
            let (key, value) = self.pages.contents(*location, head);
            let tree = self.pages.tree(*location, head);
            bytes = key.len() + tree.map_or(value.len(), Tree::memory_bytes);
        }
        match head.is_value() {
            true => Amount::one(bytes + ENTRY_OVERHEAD_BYTES),
            false => Amount::one(bytes + TOMBSTONE_OVERHEAD_BYTES),
        }
    }

    /// Adds a record to the digests, the amounts and the order of age, or takes it out of them.
    #[inline(always)]
    pub(super) fn account(&mut self, stored: &Stored, is_added: bool) {
        let (Stored { position, head, .. }, cost) = (*stored, self.cost(stored));
        let span = self.span(position.slot());
        let fingerprint = &mut self.fingerprints[span];
        match head.has(GHOST) {
            true => fingerprint.ghosts ^= digest::term(position, head.version),
            false => fingerprint.digest ^= digest::term(position, head.version),
        }
        if head.has(TOMBSTONE) {
            self.tombstone_digests[span] ^= digest::term(position, head.version);
        }
        if head.has(INTENT | DECISION | EXPIRING_FIELDS) {
            if head.has(INTENT) {
                self.intents
                    .account((head.version, position), span, is_added);
            } else if head.has(DECISION) {
                return;
            } else if head.has_expiring_fields() {
                self.account_fields(stored, is_added);
            }
        }
        let queue = self.pages.queue(stored.location);
        if let Some(tier) = queue.tier().filter(|it| *it != Tier::Ordinary) {
            self.shares.account(tier, cost, is_added);
        }
        let queued = &mut self.queued[queue as usize];
        let (count, sum) = self.expiring;
        let (expiring, expiry) = head.expires_at().map_or((0, 0), |at| (1, u128::from(at)));
        let age = head.has(TOMBSTONE).then_some((head.version, position));
        if is_added {
            *queued += cost;
            self.expiring = (count + expiring, sum + expiry);
            self.ages.extend(age);
        } else {
            *queued = queued.without(cost);
            self.expiring = (count - expiring, sum - expiry);
            age.map(|age| self.ages.remove(&age));
        }
    }

    /// Adds a record at the end of a queue. It replaces `old`, which must have the same position, and gets its cell.
    pub(super) fn insert(
        &mut self,
        (position, old): (Position, Option<Stored>),
        queue: Queue,
        head: Head,
        contents: (&[u8], &[u8]),
        separate: Option<Separate>,
    ) {
        let partitioner = self.limits.partitioner();
        let location = self.pages.push(queue, head, contents, separate);
        let new = Stored::new(position, location, self.pages.head(location));
        self.account_database(old.as_ref(), Some(&new));
        if let Some(old) = old {
            self.note_replaced(&old);
            self.index.replace(position, old.location, location);
            self.account(&old, false);
            self.pages.remove(old.location, old.head);
        } else {
            let is_later = |other| Stored::at(other, &self.pages, partitioner).position > position;
            self.index.add(position, location, is_later);
        }
        self.account(&new, true);
    }

    /// Replaces a value in place by one of the same size. Neither may be separate.
    #[inline]
    pub(super) fn overwrite(&mut self, old: Stored, head: Head, value: &[u8]) {
        let new = Stored { head, ..old };
        self.note_replaced(&old);
        self.account(&old, false);
        self.pages.overwrite(old.location, head, value);
        self.account(&new, true);
        self.account_database(Some(&old), Some(&new));
    }

    pub(super) fn remove(&mut self, stored: Stored) {
        self.note_removed(stored.position.slot());
        self.account(&stored, false);
        self.account_database(Some(&stored), None);
        self.index.remove(stored.position, stored.location);
        self.pages.remove(stored.location, stored.head);
    }

    pub(super) fn remove_all(&mut self, records: impl IntoIterator<Item = Stored>) {
        records.into_iter().for_each(|it| self.remove(it));
    }

    /// Compacts one page if too much of the shard is dead. All [`Stored`] become invalid.
    #[inline]
    pub(in crate::store) fn compact(&mut self) -> bool {
        let is_needed = self.pages.needs_compaction();
        if is_needed {
            for [old, new] in self.pages.compact() {
                self.index.replace(self.stored_at(new).position, old, new);
            }
        }
        is_needed
    }

    /// Loads the state of a position's slot, and the cells near its home. Returns a byte that depends on the loads.
    #[inline]
    fn prefetch_cells(&self, position: Position, purpose: Prefetch) -> u8 {
        let cells = self.index.cells_from(position);
        let near = cells.first().unwrap_or(&0)
            ^ cells.get(6).unwrap_or(&0)
            ^ u64::from(self.is_whole(position.slot()));
        match purpose {
            Prefetch::Version | Prefetch::Read => near as u8,
            Prefetch::Write | Prefetch::Update => {
                (near ^ self.fingerprint(position.slot()).digest) as u8
            }
        }
    }

    /// The bytes from the record that probably belongs to a position to the end of its page.
    #[inline]
    fn likely_record(&self, position: Position) -> &[u8] {
        let first = self.index.candidates(position).next();
        first.map_or(&[], |location| self.pages.bytes(location))
    }
}
