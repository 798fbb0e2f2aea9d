//! Lists of elements. In a tree, they are the entries of the first sequence.

use std::ops::Range;

use bytes::Bytes;

use super::{
    layout::{Entry, Layout, ValueFormat},
    packed::Packed,
    table::{Rows, Table, Target, collection},
};
use crate::tree::{
    Tree, TreeKind,
    format::{put_sized, sized},
};

pub(super) const LAYOUT: Layout = Layout {
    mark: b"\xffsclist\x01",
    value: ValueFormat::Nothing,
};

#[derive(Clone, Debug)]
pub struct List(Table);

collection!(List);

impl List {
    pub fn get(&self, position: usize) -> Option<Bytes> {
        self.iter().nth(position)
    }

    pub fn push_front(&mut self, element: &[u8]) {
        self.insert(0, element);
    }

    pub fn push_back(&mut self, element: &[u8]) {
        self.insert(self.0.len(), element);
    }

    /// Inserts an element before `position`. Appends it if `position` is beyond the end.
    pub fn insert(&mut self, position: usize, element: &[u8]) {
        self.splice(position..position, Some(element));
    }

    /// Replaces the element at `position`. Changes nothing if `position` is beyond the end.
    pub fn set(&mut self, position: usize, element: &[u8]) {
        if position < self.0.len() {
            self.splice(position..position + 1, Some(element));
        }
    }

    pub fn remove(&mut self, position: usize) -> Option<Bytes> {
        let element = self.get(position)?;
        self.splice(position..position + 1, None);
        Some(element)
    }

    /// Keeps only the elements at these positions.
    pub fn truncate_to(&mut self, positions: Range<usize>) {
        self.splice(positions.end.max(positions.start)..usize::MAX, None);
        self.splice(0..positions.start, None);
    }

    fn splice(&mut self, positions: Range<usize>, element: Option<&[u8]>) {
        let end = positions.end.min(self.0.len());
        let (positions, new) = (positions.start.min(end)..end, element.map(Entry::of_name));
        if positions.is_empty() && new.is_none() {
            return;
        }
        match self.0.target(new, grow) {
            Target::Packed(packed) => packed.splice(positions, new),
            Target::Tree(tree) => {
                let packed = element.map(|element| sized(&[element]));
                tree.splice(0, positions, packed.as_deref().unwrap_or_default());
            }
        }
        self.0.note_change(new);
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Bytes> + ExactSizeIterator {
        let rows = |tree| Rows::of(&Tree::sequences(tree)[0], Entry::of_name);
        self.0.iter(rows, |table, entry| table.part(entry.name))
    }
}

fn grow(packed: &Packed) -> Tree {
    let (mut tree, mut entries) = (Tree::new(TreeKind::List), Vec::new());
    (packed.entries()).for_each(|entry| put_sized(entry.name, &mut entries));
    tree.append(0, &entries);
    tree
}

pub(super) fn pack(tree: &Tree) -> Bytes {
    LAYOUT.pack(tree.sequences()[0].iter().map(Entry::of_name))
}
