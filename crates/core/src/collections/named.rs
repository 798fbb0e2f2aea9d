//! The first sequence of a hash, a set or a sorted set, which finds entries by their names:
//!
//! ```text
//! XXH3-64 of the name (big endian) | length of the name (varint) | name | payload
//! ```
//!
//! The entries are sorted by their bytes. A scan's *cursor* is the upper 53 bits of the next hash. It stays valid on every
//! node and across changes, and JavaScript clients can represent it.

use std::ops::Range;

use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    layout::Entry,
    table::{Storage, Table},
};
use crate::tree::{
    Tree,
    format::{put_sized, sized, split_sized},
    prefix_of,
};

/// Up to this number of entries, a hash keeps the order of insertion, and a set is returned in the order of its bytes.
pub(super) const ORDERED_MAX: usize = 512;
/// A collection with at most this many entries is scanned in one page, as in Redis.
const ONE_PAGE_MAX: usize = 128;
const CURSOR_SHIFT: u32 = u64::BITS - 53;
const HASH_BYTES: usize = size_of::<u64>();

/// One page of a scan.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page<T> {
    pub elements: Vec<T>,
    /// Where the next page begins. 0 after the last page.
    pub cursor: u64,
}

/// The beginning of the entry with a name, up to its payload.
pub(super) struct Probe(SmallVec<u8, 96>);

impl Probe {
    #[inline]
    pub(super) fn new(name: &[u8]) -> Self {
        let mut probe = SmallVec::inline(xxh3_64(name).to_be_bytes());
        probe.extend_from_slice_copy(&sized(&[name]));
        Self(probe)
    }

    /// The rank of the entry with its payload, or else the rank at which to insert it.
    #[inline]
    pub(super) fn find<'a>(&self, tree: &'a Tree) -> (usize, Option<&'a [u8]>) {
        let (rank, entry) = tree.sequences()[0].lower_bound(&self.0);
        (rank, entry.and_then(|it| it.strip_prefix(&self.0[..])))
    }

    /// Replaces the entries at `ranks` by the entry with this payload.
    #[inline]
    pub(super) fn put(&self, tree: &mut Tree, ranks: Range<usize>, payload: [&[u8]; 2]) {
        tree.splice(0, ranks, &sized(&[&self.0, payload[0], payload[1]]));
    }
}

/// The name of an entry, and its payload as the value.
#[inline]
pub(super) fn decode(entry: &[u8]) -> Entry<'_> {
    let parts = entry.get(HASH_BYTES..).and_then(split_sized);
    let (name, value) = parts.unwrap_or_default();
    Entry { name, value }
}

/// Removes the entry with a name. Returns whether it existed.
pub(super) fn remove(tree: &mut Tree, name: &[u8]) -> bool {
    let (rank, payload) = Probe::new(name).find(tree);
    payload.is_some() && tree.splice(0, rank..rank + 1, &[]).is_some()
}

/// Fills the first sequence of an empty tree with names and their payloads. Keeps one entry for each name.
pub(super) fn fill<'a>(tree: &mut Tree, entries: impl Iterator<Item = (&'a [u8], Vec<u8>)>) {
    let mut entries = Vec::from_iter(entries.map(|(name, payload)| (Probe::new(name).0, payload)));
    entries.sort_unstable();
    entries.dedup_by(|one, other| one.0 == other.0);
    let mut packed = Vec::new();
    for (probe, payload) in entries {
        put_sized(&[&probe[..], &payload].concat(), &mut packed);
    }
    tree.append(0, &packed);
}

/// The page of a scan that begins at `cursor`, with about `count` entries. `item` gets their names and payloads. `all`
/// returns the elements of a collection that needs only one page.
pub(super) fn scan<T>(
    table: &Table,
    cursor: u64,
    count: usize,
    all: impl FnOnce() -> Vec<T>,
    item: impl Fn(Entry<'_>) -> T,
) -> Page<T> {
    let is_one_page = table.len() <= ONE_PAGE_MAX || (cursor == 0 && table.len() <= count);
    let sequence = match &table.storage {
        Storage::Tree(tree) if !is_one_page => &tree.sequences()[0],
        Storage::Tree(_) | Storage::Packed(_) => {
            let elements = all();
            return Page {
                elements,
                cursor: 0,
            };
        }
    };
    let cursor_of = |entry: &[u8]| prefix_of(entry) >> CURSOR_SHIFT;
    let (rank, _) = sequence.seek(None, |entry| cursor_of(entry) < cursor);
    let (mut elements, mut last) = (Vec::new(), None);
    for entry in sequence.iter().skip(rank) {
        let cursor = cursor_of(entry);
        // A page never ends between entries with the same cursor.
        if last.replace(cursor).is_some_and(|it| it != cursor) && elements.len() >= count {
            return Page { elements, cursor };
        }
        elements.push(item(decode(entry)));
    }
    Page {
        elements,
        cursor: 0,
    }
}
