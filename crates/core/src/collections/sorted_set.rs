//! Sorted sets: members with scores, ordered by score and then by the members' bytes.
//!
//! In a tree, the payload of a member is its *sort key*: eight bytes that compare like its score. The second sequence has
//! each sort key followed by its member.

use std::{cmp::Ordering, ops::Range};

use bytes::Bytes;

use super::{
    layout::{Entry, INDEXED_FROM, Layout, ValueFormat},
    named::{self, Page, Probe},
    packed::Packed,
    table::{Rows, Storage, Table, Target, collection},
};
use crate::tree::{
    Tree, TreeKind,
    format::{put_sized, sized, split_sized},
    prefix_of,
};

pub(super) const LAYOUT: Layout = Layout {
    mark: b"\xffsczset\x01",
    value: ValueFormat::Score,
};
/// The index of the sequence that is ordered by score.
const BY_SCORE: usize = 1;
const SIGN: u64 = 1 << 63;

type SortKey = [u8; 8];

#[derive(Clone, Debug)]
pub struct SortedSet(Table);

collection!(SortedSet);

impl SortedSet {
    /// Creates a sorted set. Members must be unique, and scores must not be NaN.
    pub fn of(members: &[(Bytes, f64)]) -> Self {
        let members = members.iter().map(|(member, score)| (&member[..], *score));
        if members.len() >= INDEXED_FROM {
            return Self(Table::of(Storage::Tree(tree_of(members))));
        }
        let mut set = Self::default();
        for (member, score) in members {
            set.insert(member, score);
        }
        set
    }

    pub fn score(&self, member: &[u8]) -> Option<f64> {
        match &self.0.storage {
            Storage::Packed(packed) => packed.named(member).map(packed_score),
            Storage::Tree(tree) => Probe::new(member).find(tree).1.map(score_of),
        }
    }

    /// Sets the score of a member. Returns the previous score. If `score` is NaN, the set is not changed.
    pub fn insert(&mut self, member: &[u8], score: f64) -> Option<f64> {
        let is_kept = |old: Option<f64>| score.is_nan() || old == Some(score);
        let (name, value) = (member, &score.to_be_bytes()[..]);
        let new = Some(Entry { name, value });
        let previous = match self.0.target(new, grow) {
            Target::Packed(packed) => {
                let previous = packed.named(member).map(packed_score);
                if is_kept(previous) {
                    return previous;
                }
                remove_packed(packed, member);
                let (Ok(position) | Err(position)) = search(packed, member, score);
                packed.splice(position..position, new);
                previous
            }
            Target::Tree(tree) => {
                let (probe, key) = (Probe::new(member), sort_key(score));
                let (rank, previous) = probe.find(tree);
                let previous = previous.map(score_of);
                if is_kept(previous) {
                    return previous;
                }
                let replaced = rank..rank + usize::from(previous.is_some());
                probe.put(tree, replaced, [&key, &[]]);
                previous.inspect(|previous| remove_by_score(tree, member, *previous));
                let (rank, _) = find_by_score(tree, member, score);
                tree.splice(BY_SCORE, rank..rank, &sized(&[&key, member]));
                previous
            }
        };
        self.0.note_change(new);
        previous
    }

    /// Removes a member. Returns its score.
    pub fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let score = self.score(member)?;
        match self.0.target(None, grow) {
            Target::Packed(packed) => remove_packed(packed, member),
            Target::Tree(tree) => {
                named::remove(tree, member);
                remove_by_score(tree, member, score);
            }
        }
        self.0.note_change(None);
        Some(score)
    }

    /// The position of a member, counted from the lowest score.
    pub fn rank(&self, member: &[u8]) -> Option<usize> {
        let score = self.score(member)?;
        match &self.0.storage {
            Storage::Packed(packed) => search(packed, member, score).ok(),
            Storage::Tree(tree) => Some(find_by_score(tree, member, score).0),
        }
    }

    /// The member at a position in the order of [`SortedSet::iter`], with its score.
    pub fn nth(&self, position: usize) -> Option<(Bytes, f64)> {
        self.iter().nth(position)
    }

    /// The number of members at the start for which `is_before` holds. These members must precede all members for which
    /// it does not hold.
    pub fn partition_point(&self, mut is_before: impl FnMut(&[u8], f64) -> bool) -> usize {
        match &self.0.storage {
            Storage::Packed(packed) => {
                packed.partition_point(|entry| is_before(entry.name, packed_score(entry)))
            }
            Storage::Tree(tree) => {
                let is_before = |entry: &[u8]| is_before(decode(entry).name, score_of(entry));
                tree.sequences()[BY_SCORE].seek(None, is_before).0
            }
        }
    }

    /// Members with their scores, ordered by score and then by the members' bytes.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (Bytes, f64)> + ExactSizeIterator {
        let rows = |tree| Rows::of(&Tree::sequences(tree)[BY_SCORE], decode);
        self.0.iter(rows, scored)
    }

    /// The page of about `count` members that begins at `cursor`.
    pub fn scan(&self, cursor: u64, count: usize) -> Page<(Bytes, f64)> {
        let item = |entry: Entry<'_>| scored(&self.0, entry);
        named::scan(&self.0, cursor, count, || self.iter().collect(), item)
    }

    /// Removes the members at these positions.
    pub fn remove_range(&mut self, positions: Range<usize>) {
        let positions = positions.start..positions.end.min(self.0.len());
        if positions.is_empty() {
            return;
        }
        match self.0.target(None, grow) {
            Target::Packed(packed) => packed.splice(positions, None),
            Target::Tree(tree) => {
                let by_score = tree.sequences()[BY_SCORE].clone();
                for entry in by_score.iter().skip(positions.start).take(positions.len()) {
                    named::remove(tree, decode(entry).name);
                }
                tree.splice(BY_SCORE, positions, &[]);
            }
        }
        self.0.note_change(None);
    }
}

fn scored(table: &Table, entry: Entry<'_>) -> (Bytes, f64) {
    let score = match table.storage {
        Storage::Packed(_) => packed_score(entry),
        Storage::Tree(_) => score_of(entry.value),
    };
    (table.part(entry.name), score)
}

/// Adding 0 turns -0 into 0, so that the two compare as equal.
fn sort_key(score: f64) -> SortKey {
    let bits = (score + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }.to_be_bytes()
}

/// The score of the sort key at the start of `bytes`.
fn score_of(bytes: &[u8]) -> f64 {
    let key = prefix_of(bytes);
    f64::from_bits(if key & SIGN == 0 { !key } else { key & !SIGN })
}

/// The member of an entry of the second sequence, and its sort key as the value.
fn decode(entry: &[u8]) -> Entry<'_> {
    let parts = entry.split_at_checked(size_of::<SortKey>());
    let (value, name) = parts.unwrap_or_default();
    Entry { name, value }
}

/// The rank of a member with this score, and whether the tree has it.
fn find_by_score(tree: &Tree, member: &[u8], score: f64) -> (usize, bool) {
    let packed = sized(&[&sort_key(score), member]);
    let (probe, _) = split_sized(&packed).unwrap_or_default();
    let (rank, entry) = tree.sequences()[BY_SCORE].lower_bound(probe);
    (rank, entry == Some(probe))
}

fn remove_by_score(tree: &mut Tree, member: &[u8], score: f64) {
    if let (rank, true) = find_by_score(tree, member, score) {
        tree.splice(BY_SCORE, rank..rank + 1, &[]);
    }
}

/// The score of a packed entry. Returns 0 if the stored score is missing or NaN, which happens only in a damaged value.
fn packed_score(entry: Entry<'_>) -> f64 {
    let score = entry.value.first_chunk().copied().map(f64::from_be_bytes);
    score.filter(|score| !score.is_nan()).unwrap_or_default()
}

/// Returns `Ok` with the position of a member that has this score, or `Err` with the position at which to insert it.
fn search(packed: &Packed, member: &[u8], score: f64) -> Result<usize, usize> {
    packed.search(|entry| {
        let scores = packed_score(entry).partial_cmp(&score);
        (scores.unwrap_or(Ordering::Equal)).then_with(|| entry.name.cmp(member))
    })
}

fn remove_packed(packed: &mut Packed, member: &[u8]) {
    if let Some(position) = packed.position_of(member) {
        packed.splice(position..position + 1, None);
    }
}

fn tree_of<'a>(members: impl Iterator<Item = (&'a [u8], f64)>) -> Tree {
    let (mut tree, mut packed) = (Tree::new(TreeKind::SortedSet), Vec::new());
    let members = members.map(|(member, score)| (member, sort_key(score).to_vec()));
    named::fill(&mut tree, members);
    let mut entries = Vec::from_iter(tree.sequences()[0].iter().map(named::decode));
    entries.sort_unstable_by_key(|entry| (entry.value, entry.name));
    for entry in entries {
        put_sized(&[entry.value, entry.name].concat(), &mut packed);
    }
    tree.append(BY_SCORE, &packed);
    tree
}

fn grow(packed: &Packed) -> Tree {
    tree_of(packed.entries().map(|it| (it.name, packed_score(it))))
}

pub(super) fn pack(tree: &Tree) -> Bytes {
    let entries = tree.sequences()[BY_SCORE].iter();
    let scores = Vec::from_iter(entries.clone().map(|it| score_of(it).to_be_bytes()));
    LAYOUT.pack(entries.zip(&scores).map(|(entry, value)| Entry {
        value,
        ..decode(entry)
    }))
}
