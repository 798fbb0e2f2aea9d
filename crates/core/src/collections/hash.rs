//! Hashes: fields with values. Up to 512 fields keep the order in which they were first set.
//!
//! In a tree, the payload of a field is its *insertion number* (a varint) and its value.

mod expiry;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use super::{
    Collection, encoded, has_expiring_fields,
    layout::{Entry, Layout, Malformed, ValueFormat},
    named::{self, ORDERED_MAX, Page, Probe},
    packed::Packed,
    table::{Rows, Storage, Table, Target},
};
use crate::{
    tree::{
        Tree, TreeKind,
        format::{number, take_number},
    },
    value::Value,
};

pub(super) const LAYOUT: Layout = Layout {
    mark: b"\xffshard-cache hash 1\n",
    value: ValueFormat::Bytes,
};

#[derive(Clone, Debug)]
pub struct Hash {
    table: Table,
    /// Fields whose expiry is at or before this hybrid time count as absent. See [`Hash::at`].
    now_millis: u64,
    /// Number of expiries that were set since `read`.
    new_expiries: usize,
    was_tree: bool,
}

impl Default for Hash {
    fn default() -> Self {
        Self::of(Table::new(&LAYOUT), false)
    }
}

impl Collection for Hash {
    const KIND: super::Kind = super::Kind::Hash;

    fn read(value: &Value) -> Result<Self, Malformed> {
        let table = match has_expiring_fields(value) {
            true => Table::of(Storage::Tree(encoded::read(value, TreeKind::ExpiringHash)?)),
            false => Table::read(value, &LAYOUT, TreeKind::Hash)?,
        };
        Ok(Self::of(table, value.tree().is_some()))
    }

    fn at(self, now_millis: u64) -> Self {
        Self { now_millis, ..self }
    }

    fn into_value(self) -> Value {
        match self.expiring_tree() {
            Some(_) => self.into_value_with_expiries(),
            None => self.table.into_value(),
        }
    }

    fn len(&self) -> usize {
        self.table.len().saturating_sub(self.expired())
    }

    fn largest_change(&self) -> Option<usize> {
        self.table.largest_change
    }
}

impl Hash {
    const fn of(table: Table, was_tree: bool) -> Self {
        Self {
            table,
            now_millis: 0,
            new_expiries: 0,
            was_tree,
        }
    }

    pub fn get(&self, name: &[u8]) -> Option<Bytes> {
        if self.is_expired(name) {
            return None;
        }
        let value = match &self.table.storage {
            Storage::Packed(packed) => packed.named(name)?.value,
            Storage::Tree(tree) => split_payload(Probe::new(name).find(tree).1?).1,
        };
        Some(self.table.part(value))
    }

    /// Sets a field, and removes its expiry. Returns whether it is new.
    pub fn insert(&mut self, name: &[u8], value: &[u8]) -> bool {
        self.remove_expiry(name);
        self.insert_keeping_expiry(name, value)
    }

    /// Sets a field. Returns whether it is new.
    pub fn insert_keeping_expiry(&mut self, name: &[u8], value: &[u8]) -> bool {
        if self.is_expired(name) {
            self.remove_expiry(name);
        }
        let new = Some(Entry { name, value });
        let is_new = match self.table.target(new, grow) {
            Target::Packed(packed) => {
                let position = packed.position_of(name);
                if position
                    .and_then(|it| packed.nth(it))
                    .is_some_and(|it| it.value == value)
                {
                    return false;
                }
                let end = packed.len();
                packed.splice(position.map_or(end..end, |it| it..it + 1), new);
                position.is_none()
            }
            Target::Tree(tree) => {
                let probe = Probe::new(name);
                let (rank, old) = probe.find(tree);
                let (insertion, removed) = match old.map(split_payload) {
                    Some((_, old)) if old == value => return false,
                    Some((insertion, _)) => (insertion, 1),
                    None => (next_insertion(tree), 0),
                };
                probe.put(tree, rank..rank + removed, [&number(insertion), value]);
                removed == 0
            }
        };
        self.table.note_change(new);
        is_new
    }

    /// Removes a field. Returns whether it existed.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        self.remove_expiry(name);
        self.remove_field(name)
    }

    fn remove_field(&mut self, name: &[u8]) -> bool {
        let existed = match self.table.target(None, grow) {
            Target::Packed(packed) => {
                let position = packed.position_of(name);
                position.map(|it| packed.splice(it..it + 1, None)).is_some()
            }
            Target::Tree(tree) => named::remove(tree, name),
        };
        if existed {
            self.table.note_change(None);
        }
        existed
    }

    /// The field at a position in an arbitrary order, with its value.
    pub fn nth(&self, position: usize) -> Option<(Bytes, Bytes)> {
        if self.expired() > 0 {
            return self.iter().nth(position);
        }
        let unordered = |tree| Rows::of(&Tree::sequences(tree)[0], decode);
        self.table.iter(unordered, field).nth(position)
    }

    /// Fields with their values.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (Bytes, Bytes)> + ExactSizeIterator {
        let live_rows = |tree| match self.expired() {
            0 => rows(tree),
            _ => {
                let mut entries = ordered(tree);
                entries.retain(|it| !self.is_expired(it.name));
                Rows::Collected(entries.into_iter())
            }
        };
        self.table.iter(live_rows, field)
    }

    /// Like [`Self::iter`], but needs no memory for a large hash with expired fields, and does not know its length.
    pub fn fields(&self) -> impl Iterator<Item = (Bytes, Bytes)> {
        let has_expired = self.expired() > 0;
        (self.table.iter(rows, field))
            .filter(move |(name, _)| !(has_expired && self.is_expired(name)))
    }

    /// The page of about `count` fields that begins at `cursor`.
    pub fn scan(&self, cursor: u64, count: usize) -> Page<(Bytes, Bytes)> {
        let item = |entry: Entry<'_>| field(&self.table, without_insertion(entry));
        let mut page = named::scan(&self.table, cursor, count, || self.iter().collect(), item);
        page.elements.retain(|(name, _)| !self.is_expired(name));
        page
    }
}

fn field(table: &Table, entry: Entry<'_>) -> (Bytes, Bytes) {
    (table.part(entry.name), table.part(entry.value))
}

/// The insertion number and the value.
fn split_payload(mut payload: &[u8]) -> (usize, &[u8]) {
    (take_number(&mut payload).unwrap_or(0), payload)
}

fn without_insertion(entry: Entry<'_>) -> Entry<'_> {
    let (_, value) = split_payload(entry.value);
    Entry { value, ..entry }
}

fn decode(entry: &[u8]) -> Entry<'_> {
    without_insertion(named::decode(entry))
}

fn insertion_of(entry: &[u8]) -> usize {
    split_payload(named::decode(entry).value).0
}

/// The insertion number of a new field. All fields beyond [`ORDERED_MAX`] have the number 0.
fn next_insertion(tree: &Tree) -> usize {
    let ordered = Some(&tree.sequences()[0]).filter(|it| it.len() < ORDERED_MAX);
    let last = ordered.and_then(|it| it.iter().map(insertion_of).max());
    last.map_or(0, |last| last.saturating_add(1))
}

/// The fields in the order of insertion.
fn ordered(tree: &Tree) -> Vec<Entry<'_>> {
    let mut entries = Vec::from_iter(tree.sequences()[0].iter());
    entries.sort_by_cached_key(|entry| insertion_of(entry));
    entries.into_iter().map(decode).collect()
}

fn rows(tree: &Tree) -> Rows<'_> {
    match &tree.sequences()[0] {
        sequence if sequence.len() > ORDERED_MAX => Rows::of(sequence, decode),
        _ => Rows::Collected(ordered(tree).into_iter()),
    }
}

fn grow(packed: &Packed) -> Tree {
    let (mut tree, is_ordered) = (Tree::new(TreeKind::Hash), packed.len() <= ORDERED_MAX);
    let fields = packed.entries().enumerate().map(|(position, entry)| {
        let insertion = number(if is_ordered { position } else { 0 });
        (entry.name, [&insertion, entry.value].concat())
    });
    named::fill(&mut tree, fields);
    tree
}

pub(super) fn pack(tree: &Tree) -> Bytes {
    LAYOUT.pack(ordered(tree).into_iter())
}
