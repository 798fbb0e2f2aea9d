//! The owners of a key during one attempt.

use shard_cache_membership::identity::NodeId;

use crate::{
    key::Slot,
    ring::{slot::Configuration, slot_snapshot::Newcomers},
};

/// The slot and owners that an attempt uses. This is a snapshot: it stays the same if the slot changes its owners
/// during the attempt.
#[derive(Clone, Debug)]
pub(super) struct Placement {
    pub(super) slot: Slot,
    pub(super) configuration: Configuration,
    pub(super) newcomers: Newcomers,
}

impl Placement {
    pub(super) fn position_of(&self, node: NodeId) -> Option<u8> {
        let mut owners = (0..).zip(self.configuration.owners());
        owners.find(|it| it.1.node_id == node).map(|it| it.0)
    }

    /// Number of owners, at most [`OWNERS_MAX`](crate::quorum::OWNERS_MAX).
    pub(super) fn owner_count(&self) -> u8 {
        u8::try_from(self.configuration.owners().len()).unwrap_or(u8::MAX)
    }
}

pub(super) fn count_owners(placement: &Placement, can: impl Fn(NodeId) -> bool) -> u8 {
    let owners = placement.configuration.owners().iter();
    let count = owners.filter(|owner| can(owner.node_id)).count();
    // At most OWNERS_MAX.
    u8::try_from(count).unwrap_or(u8::MAX)
}
