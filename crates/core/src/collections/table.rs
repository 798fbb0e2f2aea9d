//! Reads and changes a collection of any type that is packed into one value. Each type (hash, list, set, sorted set)
//! decides on the order of its entries. The *name* of an entry is a hash field, a list element, or a member of a set or
//! sorted set.
//!
//! A client can store arbitrary bytes that begin with the prefix of a collection. Such a *forged* value may have an
//! invalid index, and must not cause a panic.

use std::{cmp::Ordering, mem, ops::Range};

use bytes::Bytes;

use super::{
    gaps::Gaps,
    layout::{Entry, INDEXED_FROM, Layout, Malformed, Offset, Offsets},
};

/// A packed collection: the value that was read, or a buffer with changes.
#[derive(Clone, Debug)]
pub(super) struct Table {
    layout: &'static Layout,
    /// The value that was read. Outdated after a change.
    value: Bytes,
    /// Where the entries of `value` end.
    end: usize,
    /// The modified copy of `value`: the prefix that identifies the type, then the entries. Empty before the first
    /// change.
    buffer: Vec<u8>,
    /// Removed entries in `buffer`.
    gaps: Gaps,
    /// The offsets of the entries, in the order of the collection.
    order: Offsets,
    /// The same offsets, sorted by name. Only hashes and sorted sets of at least `INDEXED_FROM` entries need them. If
    /// `None`, a look-up by name is a linear search.
    names: Option<Offsets>,
}

impl Table {
    pub(super) fn new(layout: &'static Layout) -> Self {
        Self {
            layout,
            value: Bytes::from_static(layout.mark),
            end: layout.mark.len(),
            buffer: Vec::new(),
            gaps: Gaps::default(),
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

    /// Binary search over the offsets sorted by name. Returns `Ok` with the position of the name, or `Err` with the
    /// position at which to insert it.
    fn search_names(&self, name: &[u8]) -> Result<usize, usize> {
        let names = self.names.as_ref().map_or(&[][..], Offsets::as_slice);
        names.binary_search_by(|offset| self.entry(*offset).name.cmp(name))
    }

    fn offset_of(&self, name: &[u8]) -> Option<Offset> {
        let Some(names) = &self.names else {
            let mut offsets = self.order.as_slice().iter().copied();
            return offsets.find(|offset| self.entry(*offset).name == name);
        };
        let at = self.search_names(name).ok()?;
        names.as_slice().get(at).copied()
    }

    /// The entry with a name. Only for hashes and sorted sets.
    pub(super) fn named(&self, name: &[u8]) -> Option<Entry<'_>> {
        self.offset_of(name).map(|offset| self.entry(offset))
    }

    /// The position of the entry with this name in the order of the collection, found by a linear search. Only for
    /// hashes and sorted sets.
    pub(super) fn position_of(&self, name: &[u8]) -> Option<usize> {
        let offset = self.offset_of(name)?;
        let mut order = self.order.as_slice().iter();
        order.position(|other| *other == offset)
    }

    /// Before the first change, copies the entries into the buffer, with room for a new entry of `entry_bytes`.
    fn start_change(&mut self, entry_bytes: usize) {
        if self.buffer.is_empty() {
            let index_bytes = self.layout.index_bytes(self.len() + 1);
            let entries = self.value.get(..self.end).unwrap_or_default();
            self.buffer
                .reserve_exact(entries.len() + entry_bytes + index_bytes);
            self.buffer.extend_from_slice(entries);
            self.index_names();
        }
    }

    /// Builds the offsets sorted by name, if the collection needs them and does not have them yet.
    fn index_names(&mut self) {
        if self.names.is_none() && self.layout.has_names() && self.len() >= INDEXED_FROM {
            let mut names = self.order.as_slice().to_vec();
            names.sort_by_cached_key(|offset| self.entry(*offset).name);
            self.names = Some(names.into());
        }
    }

    /// Inserts an entry before `position`. Does nothing if the value would exceed 4 GiB.
    pub(super) fn insert(&mut self, position: usize, entry: Entry<'_>) {
        self.start_change(self.layout.entry_bytes(entry));
        let Some(offset) = self.layout.append(&mut self.buffer, entry) else {
            return;
        };
        let (Ok(at) | Err(at)) = self.search_names(entry.name);
        if let Some(names) = &mut self.names {
            names.to_mut().insert(at, offset);
        }
        let order = self.order.to_mut();
        order.insert(position.min(order.len()), offset);
        self.index_names();
    }

    /// Appends entries whose names are not in the collection yet. Sorts the offsets by name once, instead of updating
    /// them for each entry.
    pub(super) fn extend<'a>(&mut self, entries: impl Iterator<Item = Entry<'a>>) {
        self.start_change(0);
        self.names = None;
        for entry in entries {
            let offset = self.layout.append(&mut self.buffer, entry);
            self.order.to_mut().extend(offset);
        }
        self.index_names();
    }

    /// Replaces the entry at a position. In a hash or sorted set, the new entry must have the same name.
    pub(super) fn replace(&mut self, position: usize, entry: Entry<'_>) {
        self.start_change(self.layout.entry_bytes(entry));
        let Some(old) = self.order.as_slice().get(position) else {
            return;
        };
        let extent = self.layout.extent(&self.buffer, *old);
        let start = self.buffer.len();
        let Some(offset) = self.layout.append(&mut self.buffer, entry) else {
            return;
        };
        if self.buffer.len() - start == extent.len() {
            self.buffer.copy_within(start.., extent.start);
            self.buffer.truncate(start);
            return;
        }
        let at = self.search_names(entry.name);
        if let (Some(names), Ok(at)) = (&mut self.names, at) {
            names.to_mut()[at] = offset;
        }
        self.order.to_mut()[position] = offset;
        self.gaps.push(extent);
    }

    /// Removes the entries at these positions.
    pub(super) fn remove(&mut self, positions: Range<usize>) {
        let end = positions.end.min(self.len());
        let start = positions.start.min(end);
        if start == end {
            return;
        }
        self.start_change(0);
        let mut removed: Vec<Offset> = self.order.to_mut().drain(start..end).collect();
        for offset in &removed {
            self.gaps.push(self.layout.extent(&self.buffer, *offset));
        }
        let at = match removed[..] {
            [offset] => self.search_names(self.entry(offset).name).ok(),
            _ => None,
        };
        match (&mut self.names, at) {
            (Some(names), Some(at)) => drop(names.to_mut().remove(at)),
            (Some(names), None) => {
                removed.sort_unstable();
                let is_removed = |offset: &Offset| removed.binary_search(offset).is_ok();
                names.to_mut().retain(|offset| !is_removed(offset));
            }
            (None, _) => {}
        }
    }

    /// The size of the value that [`Table::into_value`] returns.
    pub(super) fn value_bytes(&self) -> usize {
        if self.buffer.is_empty() {
            return self.value.len();
        }
        // Entries of a forged value may overlap, so the gaps can add up to more than the buffer.
        let entries = self.buffer.len().saturating_sub(self.gaps.bytes());
        entries + self.layout.index_bytes(self.len())
    }

    pub(super) fn into_value(mut self) -> Bytes {
        if self.buffer.is_empty() {
            return self.value;
        }
        if self.len() < INDEXED_FROM {
            self.sort_entries();
        }
        self.close_gaps();
        if self.len() >= INDEXED_FROM {
            // In a forged value, `names` may have the wrong length. It is then rebuilt.
            self.names
                .take_if(|names| names.as_slice().len() != self.order.as_slice().len());
            self.index_names();
            let names = self.names.as_ref().map_or(&[][..], Offsets::as_slice);
            Layout::append_index(&mut self.buffer, self.order.as_slice(), names);
        }
        self.buffer.shrink_to_fit();
        self.buffer.into()
    }

    /// Rewrites the buffer so that its entries are in the order of the collection, unless they already are.
    fn sort_entries(&mut self) {
        if self.order.as_slice().is_sorted() {
            return;
        }
        let mut sorted = Vec::with_capacity(self.value_bytes());
        sorted.extend_from_slice(self.layout.mark);
        for entry in self.iter(|_, entry| entry) {
            self.layout.append(&mut sorted, entry);
        }
        self.buffer = sorted;
        self.gaps = Gaps::default();
    }

    /// Closes the gaps that removed entries have left in the buffer, and adjusts the offsets.
    fn close_gaps(&mut self) {
        let shifts = mem::take(&mut self.gaps).close(&mut self.buffer);
        shifts.apply(self.order.to_mut());
        if let Some(names) = &mut self.names {
            shifts.apply(names.to_mut());
        }
    }

    /// All entries in order, converted by `item`.
    pub(super) fn iter<'a, T>(&'a self, item: fn(&'a Self, Entry<'a>) -> T) -> Entries<'a, T> {
        Entries {
            table: self,
            positions: 0..self.len(),
            bytes_left: self.bytes().len(),
            item,
        }
    }
}

/// An iterator over entries. `nth` does not decode the entries that it skips.
pub(super) struct Entries<'a, T> {
    table: &'a Table,
    positions: Range<usize>,
    /// How many more bytes of entries the iterator may return. Entries beyond this limit read as empty. Without the
    /// limit, a forged index could repeat a large entry, and make a reply far larger than the value.
    bytes_left: usize,
    item: fn(&'a Table, Entry<'a>) -> T,
}

impl<T> Entries<'_, T> {
    fn item(&mut self, position: usize) -> T {
        let entry = self.table.nth(position).unwrap_or_default();
        let bytes = entry.name.len() + entry.value.len();
        let left = self.bytes_left.checked_sub(bytes);
        self.bytes_left = left.unwrap_or(0);
        let entry = left.map_or_else(Entry::default, |_| entry);
        (self.item)(self.table, entry)
    }
}

impl<T> Iterator for Entries<'_, T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.nth(0)
    }

    fn nth(&mut self, skipped: usize) -> Option<T> {
        let position = self.positions.nth(skipped)?;
        Some(self.item(position))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.positions.size_hint()
    }
}

impl<T> DoubleEndedIterator for Entries<'_, T> {
    fn next_back(&mut self) -> Option<T> {
        self.nth_back(0)
    }

    fn nth_back(&mut self, skipped: usize) -> Option<T> {
        let position = self.positions.nth_back(skipped)?;
        Some(self.item(position))
    }
}

impl<T> ExactSizeIterator for Entries<'_, T> {}
