//! Reads and changes a collection of any type that is packed into one flat value. Each type decides on the order of its
//! entries. The *name* of an entry is a hash field, a list element, or a member of a set or sorted set.
//!
//! A client can store arbitrary bytes that begin with the prefix of a collection. Such a *forged* value may have an
//! invalid index, and must not cause a panic.

use std::{cmp::Ordering, ops::Range};

use bytes::Bytes;

use super::layout::{Entry, INDEXED_FROM, Layout, Malformed, Offset, Offsets, offset, position};

/// A collection with more bytes, or with [`INDEXED_FROM`] entries, becomes a tree when it changes.
const PACKED_BYTES_MAX: usize = 4096;

/// A packed collection: the value that was read, or a buffer with changes.
#[derive(Clone, Debug)]
pub(super) struct Packed {
    layout: &'static Layout,
    /// The value that was read. Outdated after a change.
    value: Bytes,
    /// Where the entries of `value` end.
    end: usize,
    /// The modified copy of `value`: the prefix that identifies the type, then the entries. Empty before the first
    /// change.
    buffer: Vec<u8>,
    /// The offsets of the entries, in the order of the collection.
    order: Offsets,
    /// The offsets of the entries, sorted by name. If the index lacks them, a lookup by name is a linear search.
    names: Option<Offsets>,
}

impl Packed {
    pub(super) fn new(layout: &'static Layout) -> Self {
        Self {
            layout,
            value: Bytes::from_static(layout.mark),
            end: layout.mark.len(),
            buffer: Vec::new(),
            order: Offsets::default(),
            names: None,
        }
    }

    pub(super) fn read(value: &Bytes, layout: &'static Layout) -> Result<Self, Malformed> {
        let contents = layout.read(value)?;
        Ok(Self {
            value: value.clone(),
            end: contents.end,
            order: contents.order,
            names: contents.names,
            ..Self::new(layout)
        })
    }

    pub(super) fn len(&self) -> usize {
        self.order.as_slice().len()
    }

    fn bytes(&self) -> &[u8] {
        match self.buffer.as_slice() {
            [] => &self.value,
            buffer => buffer,
        }
    }

    /// Converts the name or value of an entry to `Bytes`. Shares the memory of the value that was read, or copies the
    /// bytes if the collection has changed.
    pub(super) fn part(&self, part: &[u8]) -> Bytes {
        if self.buffer.is_empty() {
            return self.value.slice_ref(part);
        }
        Bytes::copy_from_slice(part)
    }

    fn entry(&self, offset: Offset) -> Entry<'_> {
        self.layout.entry(self.bytes(), offset)
    }

    /// The entry at a position in the order of the collection.
    pub(super) fn nth(&self, position: usize) -> Option<Entry<'_>> {
        let offset = self.order.as_slice().get(position)?;
        Some(self.entry(*offset))
    }

    /// Binary search over the entries, which must be sorted according to `compare`. Returns `Ok` with the position of
    /// the match, or `Err` with the position at which to insert it.
    pub(super) fn search(
        &self,
        mut compare: impl FnMut(Entry<'_>) -> Ordering,
    ) -> Result<usize, usize> {
        let order = self.order.as_slice();
        order.binary_search_by(|offset| compare(self.entry(*offset)))
    }

    /// The number of entries at the start for which `is_before` holds.
    pub(super) fn partition_point(&self, mut is_before: impl FnMut(Entry<'_>) -> bool) -> usize {
        let order = self.order.as_slice();
        order.partition_point(|offset| is_before(self.entry(*offset)))
    }

    /// The entry with a name. Only for hashes and sorted sets.
    pub(super) fn named(&self, name: &[u8]) -> Option<Entry<'_>> {
        let Some(names) = self.names.as_ref().map(Offsets::as_slice) else {
            return self.nth(self.position_of(name)?);
        };
        let found = names.binary_search_by(|offset| self.entry(*offset).name.cmp(name));
        Some(self.entry(names[found.ok()?]))
    }

    /// The position of the entry with this name, found by a linear search.
    pub(super) fn position_of(&self, name: &[u8]) -> Option<usize> {
        let mut order = self.order.as_slice().iter();
        order.position(|offset| self.entry(*offset).name == name)
    }

    /// Whether the collection stays packed if it gets a new entry, or only loses entries.
    pub(super) fn has_room(&self, new: Option<Entry<'_>>) -> bool {
        let added_bytes = new.map_or(0, |entry| self.layout.entry_bytes(entry));
        self.len() + usize::from(new.is_some()) < INDEXED_FROM
            && self.bytes().len() + added_bytes <= PACKED_BYTES_MAX
    }

    /// Replaces the entries at these positions. Requires [`Self::has_room`], so the entries are stored in their order.
    pub(super) fn splice(&mut self, positions: Range<usize>, new: Option<Entry<'_>>) {
        let added_bytes = new.map_or(0, |entry| self.layout.entry_bytes(entry));
        let (order, buffer) = (self.order.to_mut(), &mut self.buffer);
        let length = if buffer.is_empty() {
            self.end
        } else {
            buffer.len()
        };
        let start_of = |at: usize| order.get(at).map_or(length, |it| position(*it));
        let (start, end) = (start_of(positions.start), start_of(positions.end));
        if buffer.is_empty() {
            // With the exact size, `into_bytes` needs no second allocation.
            buffer.reserve_exact(length - (end - start) + added_bytes);
            buffer.extend_from_slice(&self.value[..start]);
            new.and_then(|entry| self.layout.append(buffer, entry));
            buffer.extend_from_slice(&self.value[end..length]);
        } else {
            buffer.drain(start..end);
            new.and_then(|entry| self.layout.append(buffer, entry));
            buffer[start..].rotate_right(added_bytes);
        }
        for later in &mut order[positions.end..] {
            *later = offset(position(*later) + added_bytes - (end - start)).unwrap_or_default();
        }
        order.splice(positions, new.and(offset(start)));
    }

    pub(super) fn into_bytes(mut self) -> Bytes {
        if self.buffer.is_empty() {
            return self.value;
        }
        self.buffer.shrink_to_fit();
        self.buffer.into()
    }

    /// All entries in order.
    pub(super) fn entries(&self) -> Entries<'_> {
        Entries {
            packed: self,
            positions: 0..self.len(),
            bytes_left: self.bytes().len(),
        }
    }
}

/// An iterator over entries. `nth` does not decode the entries that it skips.
pub(super) struct Entries<'a> {
    packed: &'a Packed,
    positions: Range<usize>,
    /// How many more bytes of entries the iterator may return. Entries beyond this limit read as empty. Without the
    /// limit, a forged index could repeat a large entry, and make a reply far larger than the value.
    bytes_left: usize,
}

impl<'a> Entries<'a> {
    fn entry(&mut self, position: usize) -> Entry<'a> {
        let entry = self.packed.nth(position).unwrap_or_default();
        let bytes = entry.name.len() + entry.value.len();
        let left = self.bytes_left.checked_sub(bytes);
        self.bytes_left = left.unwrap_or(0);
        left.map_or_else(Entry::default, |_| entry)
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        self.nth(0)
    }

    fn nth(&mut self, skipped: usize) -> Option<Entry<'a>> {
        let position = self.positions.nth(skipped)?;
        Some(self.entry(position))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.positions.size_hint()
    }
}

impl<'a> DoubleEndedIterator for Entries<'a> {
    fn next_back(&mut self) -> Option<Entry<'a>> {
        self.nth_back(0)
    }

    fn nth_back(&mut self, skipped: usize) -> Option<Entry<'a>> {
        let position = self.positions.nth_back(skipped)?;
        Some(self.entry(position))
    }
}
