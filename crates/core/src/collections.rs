//! Hashes, sets, lists, sorted sets and streams.
//!
//! A small collection is *packed* into one flat value, in the format of `layout.rs`. A change that makes it larger turns
//! it into a tree, in which changes and look-ups take logarithmic time. Each type has a `read` function, which copies
//! nothing, and `into_value`, which returns the changed value.
//!
//! Streams and hashes with expiring fields have no packed form. A small one is a flat value with an `encoded` tree.
//!
//! [`flatten`] packs a collection of any size, with an index. Old data directories also contain such values. They stay as they
//! are until their next change.
//!
//! Clients can write any flat value over gRPC. If the entries of a value don't fit its format, `read` returns
//! [`Malformed`]. If the index is damaged, look-ups may miss entries, and entries at wrong offsets read as empty. Even
//! then, `iter` returns exactly `len` entries.

mod encoded;
mod hash;
mod index;
mod json;
mod layout;
mod list;
mod named;
mod packed;
mod set;
mod sorted_set;
pub mod stream;
mod table;
#[cfg(test)]
mod tests;

use bytes::Bytes;

pub use self::{
    hash::Hash,
    json::{JsonPage, page_to_json, to_json},
    layout::Malformed,
    list::List,
    named::Page,
    set::Set,
    sorted_set::SortedSet,
    stream::Stream,
};
use crate::{tree::TreeKind, value::Value};

/// Largest element with its name and its value, in bytes, if the limit on values allows it. The log has an element in one frame.
pub const ELEMENT_BYTES_MAX: usize = 128 << 20;

/// The type of a collection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Hash,
    Set,
    List,
    SortedSet,
    Stream,
}

/// What the five types have in common. The default is an empty collection.
pub trait Collection: Default {
    const KIND: Kind;

    fn read(value: &Value) -> Result<Self, Malformed>;

    /// The collection at a hybrid time, without the elements that have expired by then.
    #[must_use]
    fn at(self, _now_millis: u64) -> Self {
        self
    }

    fn into_value(self) -> Value;

    fn len(&self) -> usize;

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// `None` if nothing has changed since `read`. Otherwise the size of the largest new element, in bytes.
    fn largest_change(&self) -> Option<usize>;
}

/// The type of the collection that a value contains, or `None` for a string. Reads only the first bytes.
#[inline]
pub fn kind_of(value: &Value) -> Option<Kind> {
    match value {
        Value::Flat { bytes, .. } if may_be_collection(bytes) => {
            let kinds = [
                (&hash::LAYOUT, Kind::Hash),
                (&set::LAYOUT, Kind::Set),
                (&list::LAYOUT, Kind::List),
                (&sorted_set::LAYOUT, Kind::SortedSet),
            ];
            let mut kinds = kinds.into_iter();
            let packed =
                kinds.find_map(|(layout, kind)| bytes.starts_with(layout.mark).then_some(kind));
            packed.or_else(|| kind_of_tree(encoded::tree_kind(value)?))
        }
        Value::Flat { .. } => None,
        Value::Tree(tree) => kind_of_tree(tree.kind()),
    }
}

/// Whether a flat value may be a collection. Otherwise it is a string.
#[inline]
#[must_use]
pub const fn may_be_collection(flat: &[u8]) -> bool {
    matches!(flat, [0xff, ..])
}

const fn kind_of_tree(kind: TreeKind) -> Option<Kind> {
    match kind {
        TreeKind::Text | TreeKind::Bytes => None,
        TreeKind::List => Some(Kind::List),
        TreeKind::Set => Some(Kind::Set),
        TreeKind::Hash | TreeKind::ExpiringHash => Some(Kind::Hash),
        TreeKind::SortedSet => Some(Kind::SortedSet),
        TreeKind::Stream => Some(Kind::Stream),
    }
}

/// Whether the value is a hash with a field that expires.
#[inline]
pub fn has_expiring_fields(value: &Value) -> bool {
    encoded::tree_kind(value) == Some(TreeKind::ExpiringHash)
}

/// The bytes of a value, with a collection in its packed form. Copies a tree. Equal trees have equal results.
#[inline]
pub fn flatten(value: Value) -> Bytes {
    match value {
        Value::Flat { bytes, .. } => bytes,
        Value::Tree(ref tree) => match tree.kind() {
            TreeKind::Text | TreeKind::Bytes => value.slice(0..usize::MAX),
            TreeKind::List => list::pack(tree),
            TreeKind::Set => set::pack(tree),
            TreeKind::Hash => hash::pack(tree),
            TreeKind::SortedSet => sorted_set::pack(tree),
            TreeKind::Stream | TreeKind::ExpiringHash => encoded::encode(tree),
        },
    }
}
