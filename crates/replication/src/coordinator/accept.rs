//! The contents of an accept round.

use std::sync::Arc;

use crate::{
    coordinator::Placement,
    key::Key,
    operation::Substitute,
    receipts::ReceiptList,
    store::{Base, Record},
};

/// What an accept round stores for a key.
pub(super) struct Accept {
    pub(super) key: Key,
    pub(super) placement: Placement,
    pub(super) record: Record,
    /// What the peers get instead of the value.
    pub(super) substitute: Option<Arc<Substitute>>,
    pub(super) receipts: Option<Arc<ReceiptList>>,
    /// Set if the round is a proposal.
    pub(super) base: Option<Base>,
}
