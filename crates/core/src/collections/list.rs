//! Lists of elements.

use std::ops::Range;

use bytes::Bytes;

use super::{
    layout::{Entry, Layout, Malformed, ValueFormat},
    table::Table,
};

pub(super) const LAYOUT: Layout = Layout {
    mark: b"\xffsclist\x01",
    value: ValueFormat::Nothing,
};

/// A list whose elements are stored together in one value.
#[derive(Clone, Debug)]
pub struct List(Table);

impl Default for List {
    fn default() -> Self {
        Self(Table::new(&LAYOUT))
    }
}

impl List {
    pub fn read(value: &Bytes) -> Result<Self, Malformed> {
        Table::read(value, &LAYOUT).map(Self)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn get(&self, position: usize) -> Option<Bytes> {
        let entry = self.0.nth(position)?;
        Some(self.0.part(entry.name))
    }

    pub fn push_front(&mut self, element: &[u8]) {
        self.insert(0, element);
    }

    pub fn push_back(&mut self, element: &[u8]) {
        self.insert(self.len(), element);
    }

    /// Inserts an element before `position`. Appends it if `position` is beyond the end.
    pub fn insert(&mut self, position: usize, element: &[u8]) {
        self.0.insert(position, entry(element));
    }

    /// Replaces the element at `position`. Changes nothing if `position` is beyond the end.
    pub fn set(&mut self, position: usize, element: &[u8]) {
        if position < self.len() {
            self.0.replace(position, entry(element));
        }
    }

    pub fn remove(&mut self, position: usize) -> Option<Bytes> {
        let element = self.get(position)?;
        self.0.remove(position..position + 1);
        Some(element)
    }

    /// Keeps only the elements at these positions.
    pub fn truncate_to(&mut self, positions: Range<usize>) {
        self.0
            .remove(positions.end.max(positions.start)..self.len());
        self.0.remove(0..positions.start);
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Bytes> + ExactSizeIterator {
        self.0.iter(|table, entry| table.part(entry.name))
    }

    pub fn into_value(self) -> Bytes {
        self.0.into_value()
    }

    /// The size of the value that [`List::into_value`] returns.
    pub fn value_bytes(&self) -> usize {
        self.0.value_bytes()
    }
}

const fn entry(element: &[u8]) -> Entry<'_> {
    Entry {
        name: element,
        value: b"",
    }
}
