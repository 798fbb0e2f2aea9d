//! A key that a transaction changes, on its way through the commit.

use std::sync::Arc;

use super::{Dependency, KeyChange, Observed, key_rounds::Promise};
use crate::{
    coordinator::placement::Placement, intent::Content, key::Key, receipts::ReceiptList,
    store::Record, version::Version,
};

/// A key that the transaction changes.
pub(super) struct Changed {
    pub(super) key: Key,
    pub(super) observed: Observed,
    pub(super) dependency: Dependency,
    /// `None` if the key only has a promise. It then gets its old value again.
    pub(super) change: Option<KeyChange>,
    /// Set before the intent is sent: its version, and that of the record that it replaces.
    pub(super) intent: Option<(Version, Option<Version>)>,
    /// The intent, if the new value can be sent as a patch of it.
    pub(super) base: Option<Record>,
    /// The owners and the receipt list of the intent.
    pub(super) round: Option<(Placement, Option<Arc<ReceiptList>>)>,
}

impl Changed {
    pub(super) fn content(&self) -> Option<&Content> {
        self.change.as_ref()?.content.as_ref()
    }

    /// An estimate of the bytes that one round sends or copies for the key.
    pub(super) fn bytes(&self) -> usize {
        let old = self.observed.promise.as_ref().and_then(|it| it.record());
        old.map_or(0, Record::payload_bytes) + self.content().map_or(0, |it| it.0.size())
    }

    /// Whether the change is still right for what the prepare round has found.
    pub(super) fn fits(&self, found: &Promise) -> bool {
        let read = &self.observed;
        let is_same = found.newest.version() == read.version;
        match (read.has_value, found.has_value()) {
            _ if found.is_intent() => false,
            (true, true) => is_same || self.dependency < Dependency::Version,
            // The value has expired or was evicted. Other clients may have seen that, so it must not return.
            (true, false) => is_same && self.change.as_ref().is_some_and(|it| it.content.is_none()),
            // The value has expired by the clock of this node.
            (false, true) => is_same && !read.needs_tombstone,
            (false, false) => {
                found.newest.version() <= read.version || self.dependency < Dependency::Version
            }
        }
    }
}
