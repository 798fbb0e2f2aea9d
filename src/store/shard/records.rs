//! Adds, finds and removes the records of a shard. Keeps the pages, the index, the digests and the amounts in step.

use std::ops::Range;

use super::{
    Shard,
    head::{GHOST, Head, SEPARATE, TEXT, TOMBSTONE},
    pages::{Location, Pages, Queue},
};
use crate::{
    key::{Slot, key_hash},
    store::{
        Body, ENTRY_OVERHEAD_BYTES, Form, Record, TOMBSTONE_OVERHEAD_BYTES, Value, digest,
        entry::{Position, Probe, Separate},
        totals::Amount,
    },
};

/// A record in the shard. It is valid until the record is changed or the shard is compacted.
#[derive(Clone, Copy)]
pub(super) struct Stored {
    pub(super) position: Position,
    pub(super) location: Location,
    pub(super) head: Head,
}

impl Stored {
    fn at(location: Location, pages: &Pages, slots: u16) -> Self {
        let head = pages.head(location);
        let position = if head.has(GHOST) {
            Position(Position::first(Slot(head.key_bytes)).0 | head.expiry)
        } else {
            Position::of(key_hash(pages.contents(location, &head).0), slots)
        };
        Self {
            position,
            location,
            head,
        }
    }
}

/// What a shard has for a key.
#[derive(Clone, Copy, Default)]
pub(super) struct Found {
    /// The key's value or tombstone.
    pub(super) record: Option<Stored>,
    /// The ghost of the key's position.
    pub(super) ghost: Option<Stored>,
}

impl Shard {
    #[inline(always)]
    pub(super) fn find(&self, probe: &Probe<'_>) -> Found {
        let (mut found, position) = (Found::default(), probe.position);
        for location in self.index.candidates(self.span(position.slot()), position) {
            let head = self.pages.head(location);
            let stored = Some(Stored {
                position,
                location,
                head,
            });
            if !head.has(GHOST) && self.pages.contents(location, &head).0 == probe.bytes {
                found.record = stored;
            } else if head.has(GHOST)
                && Position::first(position.slot()).0 | head.expiry == position.0
            {
                found.ghost = stored;
            }
        }
        found
    }

    pub(super) fn stored_at(&self, location: Location) -> Stored {
        Stored::at(location, &self.pages, self.limits.slots)
    }

    /// The records in a range of positions, in order. The range must begin at 0 or in a slot of this shard.
    pub(super) fn walk(&self, range: Range<Position>) -> impl Iterator<Item = Stored> {
        self.walk_except(range, None)
    }

    /// Like [`Self::walk`], but skips the records of one queue. This is cheap, because they are not read.
    pub(super) fn walk_except(
        &self,
        Range { start, end }: Range<Position>,
        skipped: Option<Queue>,
    ) -> impl Iterator<Item = Stored> {
        let (first, last) = (
            self.span(start.slot()),
            self.span(Position(end.0.saturating_sub(1)).slot()),
        );
        let spans = first..self.slots.len().min(last + 1);
        let from = move |span| if span == first { start } else { Position(0) };
        let locations = spans.flat_map(move |span| self.index.walk(span, from(span)));
        let locations = locations.filter(move |it| Some(self.pages.queue(*it)) != skipped);
        let records = locations.map(|location| self.stored_at(location));
        records
            .skip_while(move |it| it.position < start)
            .take_while(move |it| it.position < end)
    }

    /// The key of a value or a tombstone.
    pub(super) fn probe_of(&self, stored: &Stored) -> Probe<'_> {
        let (position, bytes) = (
            stored.position,
            self.pages.contents(stored.location, &stored.head).0,
        );
        Probe { position, bytes }
    }

    /// Copies a value or a tombstone.
    #[inline]
    pub(super) fn to_record(&self, Stored { location, head, .. }: &Stored) -> Record {
        let form = if head.has(TEXT) {
            Form::Text
        } else {
            Form::Bytes
        };
        let value = head.is_value().then(|| Value {
            bytes: self.pages.value(*location, head),
            form,
        });
        Record {
            version: head.version,
            expires_at: head.expires_at(),
            body: value.map_or(Body::Tombstone, Body::Value),
        }
    }

    /// What a record counts towards the limits of the store.
    #[inline]
    pub(super) fn cost(&self, Stored { location, head, .. }: &Stored) -> Amount {
        if head.has(GHOST) {
            return Amount::one(0);
        }
        let mut bytes = usize::from(head.key_bytes + head.value_bytes);
        if head.has(SEPARATE) {
            let (key, value) = self.pages.contents(*location, head);
            bytes = key.len() + value.len();
        }
        let overhead = if head.is_value() {
            ENTRY_OVERHEAD_BYTES
        } else {
            TOMBSTONE_OVERHEAD_BYTES
        };
        Amount::one(bytes + overhead)
    }

    /// Adds a record to the digests, the amounts and the order of age, or takes it out of them.
    #[inline(always)]
    fn account(&mut self, stored: &Stored, is_added: bool) {
        let (Stored { position, head, .. }, cost) = (*stored, self.cost(stored));
        let fingerprint = &mut self.state_mut(position.slot()).fingerprint;
        let digest = if head.has(GHOST) {
            &mut fingerprint.ghosts
        } else {
            &mut fingerprint.digest
        };
        *digest ^= digest::term(position, head.version);
        let queued = &mut self.queued[self.pages.queue(stored.location) as usize];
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
        (queue, head): (Queue, Head),
        contents: (&[u8], &[u8]),
        separate: Option<Separate>,
    ) {
        let (span, slots) = (self.span(position.slot()), self.limits.slots);
        let location = self.pages.push(queue, head, contents, separate);
        if let Some(old) = old {
            self.index.replace(span, position, old.location, location);
            self.account(&old, false);
            self.pages.remove(old.location, old.head);
        } else {
            let is_later = |other| Stored::at(other, &self.pages, slots).position > position;
            self.index.insert(span, position, location, is_later);
        }
        let head = self.pages.head(location);
        self.account(
            &Stored {
                position,
                location,
                head,
            },
            true,
        );
    }

    /// Replaces a value in place by one of the same size. Neither may be separate.
    #[inline]
    pub(super) fn overwrite(&mut self, old: Stored, head: Head, value: &[u8]) {
        self.account(&old, false);
        self.pages.overwrite(old.location, head, value);
        self.account(&Stored { head, ..old }, true);
    }

    pub(super) fn remove(&mut self, stored: Stored) {
        self.account(&stored, false);
        self.index.remove(
            self.span(stored.position.slot()),
            stored.position,
            stored.location,
        );
        self.pages.remove(stored.location, stored.head);
    }

    /// Compacts one page if too much of the shard is dead. All [`Stored`] become invalid.
    #[inline]
    pub(in crate::store) fn compact(&mut self) -> bool {
        let is_needed = self.pages.needs_compaction();
        if is_needed {
            for (old, new) in self.pages.compact() {
                let position = self.stored_at(new).position;
                self.index
                    .replace(self.span(position.slot()), position, old, new);
            }
        }
        is_needed
    }

    /// Loads the state of a position's slot, and the cells near its home. Returns a byte that depends on the loads.
    #[inline]
    pub(in crate::store) fn prefetch_cells(&self, position: Position) -> u8 {
        let span = self.span(position.slot());
        let cells = self.index.cells_from(span, position);
        let near = cells.first().unwrap_or(&0) ^ cells.get(6).unwrap_or(&0);
        (near ^ self.slots[span].fingerprint.digest) as u8
    }

    /// The bytes from the record that probably belongs to a position to the end of its page.
    #[inline]
    pub(in crate::store) fn likely_record(&self, position: Position) -> &[u8] {
        let first = self
            .index
            .candidates(self.span(position.slot()), position)
            .next();
        first.map_or(&[], |location| self.pages.bytes(location))
    }
}
