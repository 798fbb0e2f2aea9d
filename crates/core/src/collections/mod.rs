//! Hashes, sets, lists and sorted sets, each packed into one immutable value.
//!
//! Each type has a `read` function, which parses a value without copying it. The first change copies the entries into a
//! buffer, and `into_value` returns the new value. `layout.rs` describes the format.
//!
//! Clients can write any value over gRPC. If the entries of a value don't fit its format, `read` returns [`Malformed`].
//! If the index of offsets at the end of a large value is damaged, look-ups may miss entries, and entries at wrong
//! offsets read as empty. Even then, `iter` returns exactly `len` entries.
//!
//! Offsets have 32 bits. A change that would extend a collection beyond 4 GiB is ignored.

mod gaps;
mod hash;
mod json;
mod layout;
mod list;
mod set;
mod sorted_set;
mod table;
#[cfg(test)]
mod tests;

pub use hash::Hash;
pub use json::to_json;
pub use layout::Malformed;
pub use list::List;
pub use set::Set;
pub use sorted_set::SortedSet;

/// The type of a collection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Hash,
    Set,
    List,
    SortedSet,
}

/// The type of the collection that a value contains, or `None` for a plain string. Reads only the first bytes.
pub fn kind_of(value: &[u8]) -> Option<Kind> {
    let kinds = [
        (&hash::LAYOUT, Kind::Hash),
        (&set::LAYOUT, Kind::Set),
        (&list::LAYOUT, Kind::List),
        (&sorted_set::LAYOUT, Kind::SortedSet),
    ];
    let mut kinds = kinds.into_iter();
    kinds.find_map(|(layout, kind)| value.starts_with(layout.mark).then_some(kind))
}
