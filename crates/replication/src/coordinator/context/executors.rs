//! Chooses the *executor* of a key: the node that executes its updates while it is contended. Nodes usually agree on it. If
//! they do not, their updates compete, and are still correct.

use std::time::Duration;

use shard_cache_membership::{identity::NodeId, record::Phase};

use crate::{
    coordinator::Coordinator,
    key::Key,
    ring::RingMember,
    transport::{LinkState, PeerHealth},
};

/// An owner executes no forwards if its answers take longer, for example because they wait for a slow disk.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);
/// An executor has failed if it has not answered for this long, and for twice its usual time.
const SILENCE_MAX: Duration = Duration::from_millis(100);
/// A node is *slow* if its round-trip time exceeds twice the best one by this much.
const SLOW_MARGIN: Duration = Duration::from_millis(5);

impl Coordinator {
    /// Returns the first reachable owner that is not `excluded`, is not slow, and neither joins nor leaves. `None` if that is
    /// this node, or if there is none.
    pub(in crate::coordinator) fn executor_of(
        &self,
        key: &Key,
        excluded: &[NodeId],
    ) -> Option<NodeId> {
        let (placement, now) = (self.placement(key).ok()?, self.clock.monotonic());
        let can_execute = |owner: &&RingMember| {
            let health = self.transport.peer_health(owner.node_id, now);
            owner.node_id == self.own
                || is_responsive(health)
                    && health.round_trip <= ROUND_TRIP_MAX
                    && !excluded.contains(&owner.node_id)
                    && !self.joins_or_leaves(owner)
        };
        let owners = placement.configuration.owners().iter().filter(can_execute);
        let candidates =
            Vec::from_iter(owners.map(|it| (it.node_id, self.transport.round_trip_of(it.node_id))));
        let best = candidates.iter().filter_map(|it| it.1).min();
        let (first, _) = candidates.into_iter().find(|it| !is_slow(it.1, best))?;
        Some(first).filter(|it| *it != self.own)
    }

    fn joins_or_leaves(&self, owner: &RingMember) -> bool {
        self.view
            .borrow()
            .member(owner.node_id)
            .is_some_and(|member| {
                member.boot_id != owner.boot_id
                    || member
                        .record
                        .as_ref()
                        .is_some_and(|it| it.phase != Phase::Active)
            })
    }

    /// The lower median of this node's round-trip times to its peers, which it publishes. `None` until it is measured.
    #[must_use]
    pub fn round_trip(&self) -> Option<Duration> {
        self.transport.round_trip_of(self.own)
    }

    /// Whether this node's round-trip time is far above that of the best member.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        self.round_trip().is_some_and(|own| {
            own > SLOW_MARGIN && {
                let members = Vec::from_iter(self.view.borrow().present().map(|it| it.node_id));
                is_slow(
                    Some(own),
                    members
                        .into_iter()
                        .filter_map(|it| self.transport.round_trip_of(it))
                        .min(),
                )
            }
        })
    }
}

pub(super) fn is_slow(round_trip: Option<Duration>, best: Option<Duration>) -> bool {
    round_trip
        .zip(best)
        .is_some_and(|(own, best)| own > 2 * best + SLOW_MARGIN)
}

pub(in crate::coordinator) fn is_responsive(health: PeerHealth) -> bool {
    let usual = health.late_after.unwrap_or_default();
    health.reach == LinkState::Up && health.round_trip <= SILENCE_MAX.max(2 * usual)
}
