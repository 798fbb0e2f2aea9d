//! Which writes can form a *chain*: a batch of proposals that become visible in their order. `docs/internals/order.md` has the
//! rules.

use crate::{
    coordinator::{context::CoordinatorContext, placement::Placement},
    key::Key,
    protocol::Feature,
    ring::slot::Configuration,
};

/// With more owners, a read quorum may include neither the proposer nor the peer that has accepted a proposal.
const OWNERS_MAX: usize = 3;

/// Whether keys with these configurations can be in one chain.
#[inline]
pub(in crate::coordinator) fn can_share_chain(first: &Configuration, next: &Configuration) -> bool {
    let (first, next) = (first.owners(), next.owners());
    first.len() <= OWNERS_MAX
        && first.len() == next.len()
        && (next.iter()).all(|owner| first.iter().any(|it| it.node_id == owner.node_id))
}

impl CoordinatorContext {
    /// Whether this node can probably propose writes of these keys as a chain.
    pub(in crate::coordinator) fn may_chain<'a>(
        &self,
        mut keys: impl Iterator<Item = &'a Key>,
    ) -> bool {
        let Some(Ok(first)) = keys.next().map(|key| self.placement(key)) else {
            return false;
        };
        let follows = |next: Placement| can_share_chain(&first.configuration, &next.configuration);
        self.may_propose(&self.map.snapshot.load(), &first)
            && keys.all(|key| self.placement(key).is_ok_and(follows))
            && Feature::Safeguards.is_supported_by_offline_members_too(&self.view.borrow())
    }
}
