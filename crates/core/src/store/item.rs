//! The changes of a store, as *items* of the write-ahead log (WAL).
//!
//! The store appends an item under the lock under which it makes the change, so the items of a slot have the order of its
//! changes. Two removals have no item, because a restore repeats them: dropping the oldest ghost, and sweeping records
//! below a floor or a flush.

use super::{Class, Form, MissCause, Value};
use crate::{
    key::{Database, Slot},
    tree::Tree,
    version::Version,
};

/// One change of a store. Keys are in their stored form.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Item<'a> {
    Value(ValueItem<'a>),
    Tombstone(&'a [u8], Version),
    /// Replaces the records of a position up to a version.
    Ghost(GhostItem),
    Promise(&'a [u8], Version),
    /// The key's record was removed without a ghost.
    Discard(&'a [u8]),
    Bound(Bound, Slot, Version),
    DropSlot(Slot),
    Flush(Database, Version),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ValueItem<'a> {
    pub key: &'a [u8],
    pub version: Version,
    /// In hybrid milliseconds.
    pub expires_at: Option<u64>,
    pub form: Form,
    pub class: Class,
    /// Empty for a tree.
    pub bytes: &'a [u8],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GhostItem {
    /// The slot and the upper bits of the key's hash.
    pub position: u64,
    pub version: Version,
    pub cause: MissCause,
    /// Whether the value was removed on this node.
    pub is_own: bool,
}

/// A version that applies to a whole slot, and only rises.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bound {
    Floor,
    Mark,
    /// The highest version that was ever promised for a key.
    Promised,
    Cutoff,
}

impl Item<'_> {
    pub const fn version(&self) -> Option<Version> {
        match *self {
            Self::Value(ValueItem { version, .. })
            | Self::Ghost(GhostItem { version, .. })
            | Self::Tombstone(_, version)
            | Self::Promise(_, version)
            | Self::Bound(_, _, version)
            | Self::Flush(_, version) => Some(version),
            Self::Discard(_) | Self::DropSlot(_) => None,
        }
    }
}

/// A change of a transaction.
pub enum LoggedChange<'a> {
    Small(Item<'a>),
    /// The arguments of [`ItemSink::append_large`].
    Large(ValueItem<'a>, &'a Value, Option<(Version, Value)>),
}

/// Receives the items of a store. The store holds a shard's lock during most calls, so the methods must not use the store.
pub trait ItemSink: Send + Sync + 'static {
    fn append(&self, item: Item<'_>);

    /// Appends a large value or a tree, which replaces `base`. The sink may keep only their difference.
    fn append_large(&self, item: ValueItem<'_>, value: &Value, base: Option<(Version, Value)>);

    /// Appends changes in one frame, so that a restore finds all of them or none.
    fn append_together(&self, changes: Vec<LoggedChange<'_>>);

    /// Appends a tree that was changed in place. The bytes of the item are the changes since the version `base`.
    fn append_changes(&self, item: ValueItem<'_>, base: Version);

    /// Appends items that repeat what the store holds.
    fn append_checkpoint(&self, items: &[Item<'_>]);

    /// As [`Self::append_checkpoint`], for a tree. The sink may write it later, and then calls
    /// [`Store::checkpoint_tree`](super::Store::checkpoint_tree).
    fn append_checkpoint_tree(&self, item: ValueItem<'_>, tree: &Tree);
}
