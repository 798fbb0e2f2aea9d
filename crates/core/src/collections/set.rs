//! Sets of members, sorted by their bytes.

use bytes::Bytes;

use super::{
    layout::{Entry, Layout, Malformed, ValueFormat},
    table::Table,
};

pub(super) const LAYOUT: Layout = Layout {
    mark: b"\xffsc-set\x01",
    value: ValueFormat::Nothing,
};

/// A set whose members are stored together in one value.
#[derive(Clone, Debug)]
pub struct Set(Table);

impl Default for Set {
    fn default() -> Self {
        Self(Table::new(&LAYOUT))
    }
}

impl Set {
    pub fn read(value: &Bytes) -> Result<Self, Malformed> {
        Table::read(value, &LAYOUT).map(Self)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns `Ok` with the position of a member, or `Err` with the position at which to insert it.
    fn search(&self, member: &[u8]) -> Result<usize, usize> {
        self.0.search(|entry| entry.name.cmp(member))
    }

    pub fn contains(&self, member: &[u8]) -> bool {
        self.search(member).is_ok()
    }

    /// Adds a member. Returns whether it is new.
    pub fn insert(&mut self, member: &[u8]) -> bool {
        let position = self.search(member);
        if let Err(position) = position {
            let entry = Entry {
                name: member,
                value: b"",
            };
            self.0.insert(position, entry);
        }
        position.is_err()
    }

    /// Removes a member. Returns whether it existed.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        let position = self.search(member);
        if let Ok(position) = position {
            self.0.remove(position..position + 1);
        }
        position.is_ok()
    }

    /// The member at a position in the order of [`Set::iter`].
    pub fn nth(&self, position: usize) -> Option<Bytes> {
        let entry = self.0.nth(position)?;
        Some(self.0.part(entry.name))
    }

    /// All members, sorted by their bytes.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Bytes> + ExactSizeIterator {
        self.0.iter(|table, entry| table.part(entry.name))
    }

    pub fn into_value(self) -> Bytes {
        self.0.into_value()
    }

    /// The size of the value that [`Set::into_value`] returns.
    pub fn value_bytes(&self) -> usize {
        self.0.value_bytes()
    }
}
