//! The contents of an accept round.

use std::sync::Arc;

use crate::{
    coordinator::placement::Placement,
    key::Key,
    operation::Substitute,
    receipts::ReceiptList,
    store::{Base, Record},
};

/// What an accept round stores for a key.
pub(in crate::coordinator) struct Accept {
    pub(in crate::coordinator) key: Key,
    pub(in crate::coordinator) placement: Placement,
    pub(in crate::coordinator) record: Record,
    /// What the peers get instead of the value.
    pub(in crate::coordinator) substitute: Option<Arc<Substitute>>,
    pub(in crate::coordinator) receipts: Option<Arc<ReceiptList>>,
    /// Set if the round is a proposal.
    pub(in crate::coordinator) base: Option<Base>,
}
