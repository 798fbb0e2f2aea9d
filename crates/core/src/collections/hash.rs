//! Hashes: fields with values, in the order in which the fields were first set.

use bytes::Bytes;

use super::{
    layout::{Entry, Layout, Malformed, ValueFormat},
    table::Table,
};

/// The format of a hash. Older releases of shard-cache read and write the same format, but without the index of offsets
/// that `layout.rs` describes.
pub(super) const LAYOUT: Layout = Layout {
    mark: b"\xffshard-cache hash 1\n",
    value: ValueFormat::Bytes,
};

/// A hash whose fields are stored together in one value.
#[derive(Clone, Debug)]
pub struct Hash(Table);

impl Default for Hash {
    fn default() -> Self {
        Self(Table::new(&LAYOUT))
    }
}

impl Hash {
    pub fn read(value: &Bytes) -> Result<Self, Malformed> {
        Table::read(value, &LAYOUT).map(Self)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn get(&self, name: &[u8]) -> Option<Bytes> {
        let entry = self.0.named(name)?;
        Some(self.0.part(entry.value))
    }

    /// Sets a field. Returns whether it is new.
    pub fn insert(&mut self, name: &[u8], value: &[u8]) -> bool {
        let entry = Entry { name, value };
        let position = self.0.position_of(name);
        match position {
            Some(position) => self.0.replace(position, entry),
            None => self.0.insert(self.len(), entry),
        }
        position.is_none()
    }

    /// Removes a field. Returns whether it existed.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        let position = self.0.position_of(name);
        if let Some(position) = position {
            self.0.remove(position..position + 1);
        }
        position.is_some()
    }

    /// The field at a position in the order of [`Hash::iter`], with its value.
    pub fn nth(&self, position: usize) -> Option<(Bytes, Bytes)> {
        let entry = self.0.nth(position)?;
        Some(field(&self.0, entry))
    }

    /// Fields with their values, in the order in which the fields were first set.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (Bytes, Bytes)> + ExactSizeIterator {
        self.0.iter(field)
    }

    pub fn into_value(self) -> Bytes {
        self.0.into_value()
    }

    /// The size of the value that [`Hash::into_value`] returns.
    pub fn value_bytes(&self) -> usize {
        self.0.value_bytes()
    }
}

fn field(table: &Table, entry: Entry<'_>) -> (Bytes, Bytes) {
    (table.part(entry.name), table.part(entry.value))
}
