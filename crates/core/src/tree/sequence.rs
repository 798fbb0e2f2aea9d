//! A *sequence* is a copy-on-write B+ tree of byte strings, its *entries*. The position of an entry is its *rank*.
//!
//! A clone takes constant time and shares all nodes. A change copies the shared nodes on the path to its leaf. The shape
//! of the tree is private to a node: no message and no file depends on it.

mod census;
mod garbage;
mod iter;
mod splice;

use std::{ops::Range, sync::Arc};

pub(super) use census::Census;
pub use garbage::free_garbage;
pub use iter::Iter;

use super::format::Format;

/// Largest leaf with several entries, in bytes. With the header of its `Arc`, it fills a size class of the allocator.
const LEAF_BYTES_MAX: usize = if cfg!(test) { 48 } else { 2048 - ARC_BYTES };
/// The leaves of a string are larger by this factor, because they need no search.
const STRING_LEAF_FACTOR: usize = 4;
const CHILDREN_MAX: usize = if cfg!(test) { 4 } else { 32 };
const ARC_BYTES: usize = 2 * size_of::<usize>();

#[derive(Clone)]
pub struct Sequence {
    /// `None` if there are no entries. All leaves have the same depth, and no node is empty.
    root: Option<Subtree>,
    format: Format,
}

/// A node with the totals of the entries below it.
#[derive(Clone)]
pub(super) struct Subtree {
    /// The [`prefix_of`] the first entry.
    prefix: u64,
    /// Number of entries.
    pub(super) len: usize,
    /// Size of the packed entries.
    pub(super) bytes: usize,
    node: Node,
}

#[derive(Clone)]
enum Node {
    /// Packed entries, followed by unused capacity.
    Leaf(Arc<[u8]>),
    Inner(Arc<Vec<Subtree>>),
}

/// The first eight bytes of an entry as a number. Entries with different prefixes compare like their prefixes.
#[inline]
pub fn prefix_of(entry: &[u8]) -> u64 {
    let padded = || std::array::from_fn(|at| entry.get(at).copied().unwrap_or(0));
    u64::from_be_bytes(entry.first_chunk().copied().unwrap_or_else(padded))
}

impl Subtree {
    /// The packed entries of a leaf. Empty for an inner node.
    #[inline]
    pub(super) fn packed(&self) -> &[u8] {
        match &self.node {
            Node::Leaf(packed) => &packed[..self.bytes],
            Node::Inner(_) => &[],
        }
    }

    /// Empty for a leaf.
    #[inline]
    pub(super) fn children(&self) -> &[Self] {
        match &self.node {
            Node::Leaf(_) => &[],
            Node::Inner(children) => children,
        }
    }

    /// The address of the node. Subtrees with the same address have the same entries.
    pub(super) fn address(&self) -> usize {
        match &self.node {
            Node::Leaf(packed) => packed.as_ptr().addr(),
            Node::Inner(children) => Arc::as_ptr(children).addr(),
        }
    }

    /// The number of levels below this node.
    pub(super) fn height(&self) -> usize {
        self.children().first().map_or(0, |it| it.height() + 1)
    }

    fn first(&self, format: Format) -> &[u8] {
        match self.children().first() {
            Some(child) => child.first(format),
            None => format.split(self.packed()).unwrap_or_default().0,
        }
    }
}

impl Sequence {
    pub const fn new(format: Format) -> Self {
        Self { root: None, format }
    }

    pub const fn format(&self) -> Format {
        self.format
    }

    pub(super) const fn root(&self) -> Option<&Subtree> {
        self.root.as_ref()
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.len)
    }

    pub const fn is_empty(&self) -> bool {
        self.root.is_none()
    }

    /// Size of the packed entries.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.bytes)
    }

    /// The leaf that has a rank, and the number of entries before that rank in the leaf.
    fn locate(&self, mut rank: usize) -> Option<(&Subtree, usize)> {
        let mut subtree = self.root.as_ref().filter(|root| rank < root.len)?;
        while let Node::Inner(children) = &subtree.node {
            let (index, rest) = child_at(children, rank);
            (subtree, rank) = (&children[index], rest);
        }
        Some((subtree, rank))
    }

    pub fn get(&self, rank: usize) -> Option<&[u8]> {
        self.iter().nth(rank)
    }

    pub fn iter(&self) -> Iter<'_> {
        Iter::new(self)
    }

    /// The packed entries at these ranks, in one piece for each leaf.
    pub fn pieces(&self, mut ranks: Range<usize>) -> impl Iterator<Item = &[u8]> {
        std::iter::from_fn(move || {
            let (leaf, skipped) = self.locate(ranks.start).filter(|_| !ranks.is_empty())?;
            let (packed, left) = (leaf.packed(), leaf.len - skipped);
            let rest = &packed[self.format.offset(packed, skipped)..];
            let count = left.min(ranks.len());
            ranks.start += count;
            Some(match count == left {
                true => rest,
                false => &rest[..self.format.offset(rest, count)],
            })
        })
    }

    /// Appends the packed entries at these ranks to `out`, until it has `bytes_max` bytes or more. Returns their number.
    pub fn read(&self, ranks: Range<usize>, bytes_max: usize, out: &mut Vec<u8>) -> usize {
        let mut count = 0;
        for piece in self.pieces(ranks) {
            let (entries, bytes) = self.format.fill(piece, bytes_max.saturating_sub(out.len()));
            out.extend_from_slice(&piece[..bytes]);
            count += entries;
            if out.len() >= bytes_max {
                break;
            }
        }
        count
    }

    /// The first entry for which `is_before` does not hold, and its rank. It must hold for all earlier entries.
    ///
    /// With a `prefix`, the search takes entries with a lower [`prefix_of`] to be before, and calls `is_before` only for
    /// entries with this prefix. It then reads only one leaf.
    #[inline]
    pub fn seek(
        &self,
        prefix: Option<u64>,
        mut is_before: impl FnMut(&[u8]) -> bool,
    ) -> (usize, Option<&[u8]>) {
        let by_prefix = |other: u64| prefix.filter(|it| *it != other).map(|it| other < it);
        let Some(mut subtree) = self.root.as_ref() else {
            return (0, None);
        };
        let mut rank = 0;
        while let Node::Inner(children) = &subtree.node {
            let index = children[1..].partition_point(|child| {
                by_prefix(child.prefix).unwrap_or_else(|| is_before(child.first(self.format)))
            });
            rank += children[..index].iter().map(|it| it.len).sum::<usize>();
            subtree = &children[index];
        }
        let mut rest = subtree.packed();
        // Loads the whole leaf at once. The scan would wait for one cache line after the other.
        std::hint::black_box(rest.chunks(64).fold(0, |sum, line| sum ^ line[0]));
        while let Some((entry, after)) = self.format.split(rest) {
            if !by_prefix(prefix_of(entry)).unwrap_or_else(|| is_before(entry)) {
                return (rank, Some(entry));
            }
            (rank, rest) = (rank + 1, after);
        }
        (rank, self.get(rank))
    }

    /// In a sorted sequence, the first entry that is not below `probe`, and its rank.
    #[inline]
    pub fn lower_bound(&self, probe: &[u8]) -> (usize, Option<&[u8]>) {
        self.seek(Some(prefix_of(probe)), |entry| entry < probe)
    }
}

/// The index of the child that has a rank, and the rank within that child. The end belongs to the last child.
#[inline]
fn child_at(children: &[Subtree], mut rank: usize) -> (usize, usize) {
    let last = children.len() - 1;
    for (index, child) in children[..last].iter().enumerate() {
        if rank < child.len {
            return (index, rank);
        }
        rank -= child.len;
    }
    (last, rank)
}

impl PartialEq for Sequence {
    fn eq(&self, other: &Self) -> bool {
        (self.format, self.len(), self.bytes()) == (other.format, other.len(), other.bytes())
            && self.iter().eq(other.iter())
    }
}

impl Eq for Sequence {}
