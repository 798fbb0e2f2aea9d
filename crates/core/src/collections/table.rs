//! The storage of a collection of any type: packed, or a tree.

use std::vec;

use bytes::Bytes;

use super::{
    layout::{Entry, Layout, Malformed},
    packed::{Entries, Packed},
};
use crate::{
    tree::{self, Sequence, Tree, TreeKind},
    value::{Form, Value},
};

#[derive(Clone, Debug)]
pub(super) enum Storage {
    Packed(Packed),
    Tree(Tree),
}

#[derive(Clone, Debug)]
pub(super) struct Table {
    pub(super) storage: Storage,
    /// See [`super::Collection::largest_change`].
    pub(super) largest_change: Option<usize>,
}

/// The storage that a change applies to.
pub(super) enum Target<'a> {
    Packed(&'a mut Packed),
    Tree(&'a mut Tree),
}

/// Implements `Default` and `Collection` for a type that wraps a [`Table`].
macro_rules! collection {
    ($type:ident) => {
        impl Default for $type {
            fn default() -> Self {
                Self(Table::new(&LAYOUT))
            }
        }

        impl super::Collection for $type {
            const KIND: super::Kind = super::Kind::$type;

            fn read(value: &crate::value::Value) -> Result<Self, super::Malformed> {
                Table::read(value, &LAYOUT, TreeKind::$type).map(Self)
            }

            fn into_value(self) -> crate::value::Value {
                self.0.into_value()
            }

            fn len(&self) -> usize {
                self.0.len()
            }

            fn largest_change(&self) -> Option<usize> {
                self.0.largest_change
            }
        }
    };
}
pub(super) use collection;

impl Table {
    pub(super) fn new(layout: &'static Layout) -> Self {
        Self::of(Storage::Packed(Packed::new(layout)))
    }

    pub(super) const fn of(storage: Storage) -> Self {
        Self {
            storage,
            largest_change: None,
        }
    }

    pub(super) fn read(
        value: &Value,
        layout: &'static Layout,
        kind: TreeKind,
    ) -> Result<Self, Malformed> {
        Ok(Self::of(match value {
            Value::Flat { bytes, .. } => Storage::Packed(Packed::read(bytes, layout)?),
            Value::Tree(tree) if tree.kind() == kind => Storage::Tree(tree.clone()),
            Value::Tree(_) => return Err(Malformed),
        }))
    }

    pub(super) fn len(&self) -> usize {
        match &self.storage {
            Storage::Packed(packed) => packed.len(),
            Storage::Tree(tree) => tree.sequences()[0].len(),
        }
    }

    /// Converts the name or value of an entry to `Bytes`.
    pub(super) fn part(&self, part: &[u8]) -> Bytes {
        match &self.storage {
            Storage::Packed(packed) => packed.part(part),
            Storage::Tree(_) => Bytes::copy_from_slice(part),
        }
    }

    /// Prepares a change that adds the entry `new`, or only removes entries. If a packed collection has no room,
    /// `grow` converts it.
    pub(super) fn target(
        &mut self,
        new: Option<Entry<'_>>,
        grow: fn(&Packed) -> Tree,
    ) -> Target<'_> {
        if let Storage::Packed(packed) = &self.storage
            && !packed.has_room(new)
        {
            self.storage = Storage::Tree(grow(packed));
        }
        match &mut self.storage {
            Storage::Packed(packed) => Target::Packed(packed),
            Storage::Tree(tree) => Target::Tree(tree),
        }
    }

    pub(super) fn note_change(&mut self, new: Option<Entry<'_>>) {
        let bytes = new.map_or(0, |entry| entry.name.len() + entry.value.len());
        self.largest_change = self.largest_change.max(Some(bytes));
    }

    pub(super) fn into_value(self) -> Value {
        match self.storage {
            Storage::Packed(packed) => Value::of_flat(packed.into_bytes(), Form::Bytes),
            Storage::Tree(tree) => Value::Tree(tree),
        }
    }

    /// The entries in order, converted by `item`. `of_tree` selects those of a tree.
    pub(super) fn iter<'a, T>(
        &'a self,
        of_tree: impl FnOnce(&'a Tree) -> Rows<'a>,
        item: fn(&'a Self, Entry<'a>) -> T,
    ) -> Items<'a, T> {
        let rows = match &self.storage {
            Storage::Packed(packed) => Rows::Packed(packed.entries()),
            Storage::Tree(tree) => of_tree(tree),
        };
        Items {
            table: self,
            rows,
            item,
        }
    }
}

/// The source of an iterator's entries.
pub(super) enum Rows<'a> {
    Packed(Entries<'a>),
    /// The entries of a sequence, and the function that decodes them.
    Sequence(tree::Iter<'a>, fn(&'a [u8]) -> Entry<'a>),
    Collected(vec::IntoIter<Entry<'a>>),
}

impl<'a> Rows<'a> {
    pub(super) fn of(sequence: &'a Sequence, decode: fn(&'a [u8]) -> Entry<'a>) -> Self {
        Self::Sequence(sequence.iter(), decode)
    }
}

/// An iterator over the elements of a collection. `nth` does not decode the entries that it skips.
pub(super) struct Items<'a, T> {
    table: &'a Table,
    rows: Rows<'a>,
    item: fn(&'a Table, Entry<'a>) -> T,
}

impl<T> Iterator for Items<'_, T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.nth(0)
    }

    fn nth(&mut self, skipped: usize) -> Option<T> {
        let entry = match &mut self.rows {
            Rows::Packed(entries) => entries.nth(skipped),
            Rows::Sequence(entries, decode) => entries.nth(skipped).map(*decode),
            Rows::Collected(entries) => entries.nth(skipped),
        };
        Some((self.item)(self.table, entry?))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match &self.rows {
            Rows::Packed(entries) => entries.size_hint(),
            Rows::Sequence(entries, _) => entries.size_hint(),
            Rows::Collected(entries) => entries.size_hint(),
        }
    }
}

impl<T> DoubleEndedIterator for Items<'_, T> {
    fn next_back(&mut self) -> Option<T> {
        self.nth_back(0)
    }

    fn nth_back(&mut self, skipped: usize) -> Option<T> {
        let entry = match &mut self.rows {
            Rows::Packed(entries) => entries.nth_back(skipped),
            Rows::Sequence(entries, decode) => entries.nth_back(skipped).map(*decode),
            Rows::Collected(entries) => entries.nth_back(skipped),
        };
        Some((self.item)(self.table, entry?))
    }
}

impl<T> ExactSizeIterator for Items<'_, T> {}
