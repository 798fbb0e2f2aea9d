//! Sets of members. Up to 512 members are returned in the order of their bytes.

use bytes::Bytes;

use super::{
    layout::{Entry, Layout, ValueFormat},
    named::{self, ORDERED_MAX, Page, Probe},
    packed::Packed,
    table::{Rows, Storage, Table, Target, collection},
};
use crate::tree::{Tree, TreeKind};

pub(super) const LAYOUT: Layout = Layout {
    mark: b"\xffsc-set\x01",
    value: ValueFormat::Nothing,
};

#[derive(Clone, Debug)]
pub struct Set(Table);

collection!(Set);

impl Set {
    pub fn contains(&self, member: &[u8]) -> bool {
        match &self.0.storage {
            Storage::Packed(packed) => search(packed, member).is_ok(),
            Storage::Tree(tree) => Probe::new(member).find(tree).1.is_some(),
        }
    }

    /// Adds a member. Returns whether it is new.
    pub fn insert(&mut self, member: &[u8]) -> bool {
        let new = Some(Entry::of_name(member));
        match self.0.target(new, grow) {
            Target::Packed(packed) => match search(packed, member) {
                Ok(_) => return false,
                Err(position) => packed.splice(position..position, new),
            },
            Target::Tree(tree) => {
                let probe = Probe::new(member);
                match probe.find(tree) {
                    (_, Some(_)) => return false,
                    (rank, None) => probe.put(tree, rank..rank, [&[], &[]]),
                }
            }
        }
        self.0.note_change(new);
        true
    }

    /// Removes a member. Returns whether it existed.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        let existed = match self.0.target(None, grow) {
            Target::Packed(packed) => {
                let position = search(packed, member);
                position.map(|it| packed.splice(it..it + 1, None)).is_ok()
            }
            Target::Tree(tree) => named::remove(tree, member),
        };
        if existed {
            self.0.note_change(None);
        }
        existed
    }

    /// The member at a position in an arbitrary order.
    pub fn nth(&self, position: usize) -> Option<Bytes> {
        let unordered = |tree| Rows::of(&Tree::sequences(tree)[0], named::decode);
        self.0.iter(unordered, member).nth(position)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Bytes> + ExactSizeIterator {
        self.0.iter(rows, member)
    }

    /// The page of about `count` members that begins at `cursor`.
    pub fn scan(&self, cursor: u64, count: usize) -> Page<Bytes> {
        let item = |entry: Entry<'_>| member(&self.0, entry);
        named::scan(&self.0, cursor, count, || self.iter().collect(), item)
    }
}

fn member(table: &Table, entry: Entry<'_>) -> Bytes {
    table.part(entry.name)
}

/// Returns `Ok` with the position of a member, or `Err` with the position at which to insert it.
fn search(packed: &Packed, member: &[u8]) -> Result<usize, usize> {
    packed.search(|entry| entry.name.cmp(member))
}

/// The members in the order of their bytes.
fn ordered(tree: &Tree) -> Vec<Entry<'_>> {
    let mut entries = Vec::from_iter(tree.sequences()[0].iter().map(named::decode));
    entries.sort_unstable_by_key(|entry| entry.name);
    entries
}

fn rows(tree: &Tree) -> Rows<'_> {
    match &tree.sequences()[0] {
        sequence if sequence.len() > ORDERED_MAX => Rows::of(sequence, named::decode),
        _ => Rows::Collected(ordered(tree).into_iter()),
    }
}

fn grow(packed: &Packed) -> Tree {
    let mut tree = Tree::new(TreeKind::Set);
    named::fill(&mut tree, packed.entries().map(|it| (it.name, Vec::new())));
    tree
}

pub(super) fn pack(tree: &Tree) -> Bytes {
    LAYOUT.pack(ordered(tree).into_iter())
}
