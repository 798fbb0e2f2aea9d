//! Large values as *trees*: a kind, and one or two [sequences](Sequence) of entries. `docs/internals/large-values.md`
//! describes them.
//!
//! The versions of a value share most of their memory, so [`Tree::difference`] finds what has changed without reading
//! the rest. `collections` gives the entries their meaning. The store, the transport and the log do not interpret them.
//!
//! Changes are encoded as the tree's kind (one byte), followed by *splices*, which apply in their order. Numbers are
//! varints:
//!
//! ```text
//! sequence | first rank | number of removed entries | size of the new entries | packed new entries
//! ```

mod chunks;
mod difference;
pub mod format;
mod sequence;
mod snapshot;
#[cfg(test)]
mod tests;

use std::{fmt, ops::Range, sync::Arc};

use self::format::{put_number, split_sized, take_number};
pub use self::{
    chunks::{Chunk, Chunker, Rebuild},
    format::Format,
    sequence::{Iter, Sequence, free_garbage, prefix_of},
    snapshot::{Snapshot, UnsharedBytes},
};
use crate::retention::Retention;

/// The number of sequences of a tree.
pub const SEQUENCES: usize = 3;
/// The index of the sequence that only an [intent](crate::intent) uses. It has the format of a string.
pub const INTENT_SEQUENCE: usize = 2;
/// What a tree allocates besides its entries, in bytes.
const TREE_OVERHEAD_BYTES: usize = 256;

/// The type of a tree. The discriminants are part of the protocol and of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum TreeKind {
    /// A string of valid UTF-8.
    Text = 0,
    Bytes = 1,
    List = 2,
    Set = 3,
    Hash = 4,
    SortedSet = 5,
    Stream = 6,
    /// A hash with at least one field that expires.
    ExpiringHash = 7,
}

impl TreeKind {
    const ALL: [Self; 8] = [
        Self::Text,
        Self::Bytes,
        Self::List,
        Self::Set,
        Self::Hash,
        Self::SortedSet,
        Self::Stream,
        Self::ExpiringHash,
    ];

    pub fn of_number(number: usize) -> Option<Self> {
        Self::ALL.get(number).copied()
    }

    pub const fn format(self) -> Format {
        match self {
            Self::Text | Self::Bytes => Format::Bytes,
            Self::List => Format::List,
            Self::Set | Self::Hash | Self::SortedSet | Self::Stream | Self::ExpiringHash => {
                Format::Sorted
            }
        }
    }
}

/// A value that consists of sequences. A clone takes constant time, and later changes do not affect it.
#[derive(Clone, Eq)]
pub struct Tree(Arc<Contents>, pub(crate) Retention);

/// Compares only the contents.
impl PartialEq for Tree {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

#[derive(Clone, PartialEq, Eq)]
struct Contents {
    kind: TreeKind,
    sequences: [Sequence; SEQUENCES],
    /// The encoded changes since [`Tree::begin_recording`].
    recording: Option<Vec<u8>>,
}

/// A place in a tree: the index of a sequence, and a rank in it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Cursor {
    sequence: usize,
    rank: usize,
}

fn put_splice(sequence: usize, ranks: Range<usize>, packed: &[u8], out: &mut Vec<u8>) {
    for number in [sequence, ranks.start, ranks.len(), packed.len()] {
        put_number(number, out);
    }
    out.extend_from_slice(packed);
}

/// The encoded changes that fill the empty [`INTENT_SEQUENCE`] of a tree of this kind.
pub fn changes_to_intent(kind: TreeKind, packed: &[u8]) -> Vec<u8> {
    let mut out = vec![kind as u8];
    put_splice(INTENT_SEQUENCE, 0..0, packed, &mut out);
    out
}

impl Tree {
    pub fn new(kind: TreeKind) -> Self {
        let contents = Contents {
            kind,
            sequences: [kind.format(), kind.format(), Format::Bytes].map(Sequence::new),
            recording: None,
        };
        Self(Arc::new(contents), Retention::ORDINARY)
    }

    #[inline]
    pub fn kind(&self) -> TreeKind {
        self.0.kind
    }

    /// Changes the kind. Returns `None` if the entries of the two kinds have different formats.
    pub fn set_kind(&mut self, kind: TreeKind) -> Option<()> {
        if kind != self.kind() {
            (kind.format() == self.kind().format())
                .then(|| Arc::make_mut(&mut self.0).kind = kind)?;
        }
        Some(())
    }

    #[inline]
    pub fn sequences(&self) -> &[Sequence; SEQUENCES] {
        &self.0.sequences
    }

    #[inline]
    pub fn is_intent(&self) -> bool {
        !self.0.sequences[INTENT_SEQUENCE].is_empty()
    }

    /// Whether one tree is a clone of the other, without a change since.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Size of the packed entries.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.sequences().iter().map(Sequence::bytes).sum()
    }

    /// An estimate of the allocated bytes. It depends only on the entries, so all owners of a value agree on it.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        let overhead_divisor = match self.kind().format() {
            Format::Bytes => 32,
            Format::List | Format::Sorted => 4,
        };
        self.bytes() + self.bytes() / overhead_divisor + TREE_OVERHEAD_BYTES
    }

    /// See [`Sequence::splice`].
    pub fn splice(&mut self, sequence: usize, ranks: Range<usize>, packed: &[u8]) -> Option<()> {
        let contents = Arc::make_mut(&mut self.0);
        (contents.sequences.get_mut(sequence)?).splice(ranks.clone(), packed)?;
        if let Some(recording) = &mut contents.recording {
            put_splice(sequence, ranks, packed, recording);
        }
        Some(())
    }

    /// Appends packed entries to a sequence.
    pub fn append(&mut self, sequence: usize, packed: &[u8]) -> Option<()> {
        let end = self.sequences().get(sequence)?.len();
        self.splice(sequence, end..end, packed)
    }

    /// Records the following splices. A change in place leaves no older version to compute a difference from.
    pub fn begin_recording(&mut self) {
        Arc::make_mut(&mut self.0).recording = Some(vec![self.kind() as u8]);
    }

    /// Returns the encoded changes since [`Tree::begin_recording`]. `None` if there was no splice.
    pub fn end_recording(&mut self) -> Option<Vec<u8>> {
        let recording = Arc::make_mut(&mut self.0).recording.take();
        recording.filter(|changes| changes.len() > 1)
    }

    /// The encoded changes that turn `base` into this tree. `None` if they would exceed `bytes_max`, or if the formats of
    /// the trees differ.
    pub fn difference(&self, base: &Self, bytes_max: usize) -> Option<Vec<u8>> {
        let mut out = vec![self.kind() as u8];
        for (index, (old, new)) in base.sequences().iter().zip(self.sequences()).enumerate() {
            difference::put_splices(index, old, new, bytes_max, &mut out)?;
        }
        Some(out)
    }

    /// Applies encoded changes to `base`, or to an empty tree. Returns `None` if they are malformed or do not fit.
    pub fn patched(base: Option<Self>, mut changes: &[u8]) -> Option<Self> {
        let kind = TreeKind::of_number(take_number(&mut changes)?)?;
        let mut tree = base.unwrap_or_else(|| Self::new(kind));
        tree.set_kind(kind)?;
        while !changes.is_empty() {
            let mut number = || take_number(&mut changes);
            let (sequence, start, removed) = (number()?, number()?, number()?);
            let (packed, rest) = split_sized(changes)?;
            tree.splice(sequence, start..start.checked_add(removed)?, packed)?;
            changes = rest;
        }
        Some(tree)
    }

    /// The encoded changes that turn an empty tree into this one.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_from(Cursor::default(), usize::MAX).0
    }

    /// The encoded changes that append about `bytes_max` bytes of entries to a tree that ends at `from`. Also returns
    /// where the remaining entries begin.
    pub fn encode_from(&self, from: Cursor, bytes_max: usize) -> (Vec<u8>, Option<Cursor>) {
        let (mut out, mut packed) = (vec![self.kind() as u8], Vec::new());
        let mut start = from.rank;
        for (index, sequence) in self.sequences().iter().enumerate().skip(from.sequence) {
            packed.clear();
            let rank = start + sequence.read(start..sequence.len(), bytes_max, &mut packed);
            if rank > start {
                put_splice(index, start..start, &packed, &mut out);
            }
            if rank < sequence.len() {
                let sequence = index;
                return (out, Some(Cursor { sequence, rank }));
            }
            start = 0;
        }
        (out, None)
    }
}

/// Shows only the size, because values may be personal data and must not appear in logs.
impl fmt::Debug for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} tree({} bytes)", self.kind(), self.bytes())
    }
}
