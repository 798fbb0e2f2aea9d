//! The order in which a request contacts the owners of a slot.

use std::time::Duration;

use shard_cache_membership::identity::NodeId;

use crate::{
    coordinator::{
        context::executors::is_slow,
        placement::Placement,
        quorum::{OWNERS_MAX, OwnerSet, QuorumRequirement, ReadTally},
    },
    transport::{LinkState, PeerHealth},
};

/// A slot's owners in order of preference. Each is given as its *position*: its index in the slot's configuration.
pub(in crate::coordinator) struct Preference {
    positions: [u8; OWNERS_MAX],
    owners: usize,
    /// Number of reachable owners, including this node.
    pub(in crate::coordinator) reachable: u8,
    /// The peers that probably read locally, and whose links work.
    pub(in crate::coordinator) readers: OwnerSet,
    /// Delay after which an owner's reply counts as late, so that a read may ask another owner, by position. `None` if
    /// too few replies have been measured.
    late_after: [Option<Duration>; OWNERS_MAX],
}

/// Minimum number of owners to which a write is sent without delay, at any consistency level. A busy link may delay the
/// copies for the other owners, to send them together with later operations.
const PROMPT_COPIES_MIN: u8 = 2;

/// The round-trip time of a peer counts this many times if an operation for it needs a message of its own.
const MESSAGE_PENALTY: u32 = 4;

/// The least time for which a round that one owner has refused waits for the others.
const PATIENCE_MIN: Duration = Duration::from_millis(30);

impl Preference {
    /// Ranks the owners: the node `own` first, then owners with a working link (shortest round-trip time first), then
    /// owners whose link has stalled, then unreachable ones. Peers that get a message anyway have an advantage.
    /// Newcomers, which may lack the slot's data, follow the other owners with the same state of their link. An owner in this node's
    /// zone comes before the other peers unless it is slow, so that values do not cross zones.
    ///
    /// A link has stalled if an operation is unanswered after `server.peer.stall_timeout`. `peer_health` returns the
    /// state of a peer.
    pub(in crate::coordinator) fn new(
        placement: &Placement,
        own: NodeId,
        mut peer_health: impl FnMut(NodeId) -> PeerHealth,
    ) -> Self {
        let mut ranked = [(LinkState::Down, true, Duration::MAX, u8::MAX); OWNERS_MAX];
        let (mut late_after, mut owners, mut reachable) = ([None; OWNERS_MAX], 0, 0);
        let mut readers = OwnerSet::NONE;
        // The round-trip times of the nearest peer, and of the nearest one in this zone with its position.
        let (mut nearest, mut in_zone) = (Duration::MAX, None::<(Duration, u8)>);
        for (position, owner) in (0u8..)
            .zip(placement.configuration.owners())
            .take(OWNERS_MAX)
        {
            let rank = if owner.node_id == own {
                late_after[usize::from(position)] = Some(Duration::ZERO);
                (LinkState::Up, Duration::ZERO)
            } else {
                let peer_health = peer_health(owner.node_id);
                late_after[usize::from(position)] = peer_health.late_after;
                if peer_health.is_reader && peer_health.reach == LinkState::Up {
                    readers.insert(position);
                }
                // A peer without measurements has a round-trip time of zero, but must still rank behind this node.
                let round_trip = peer_health.round_trip.max(Duration::from_micros(1));
                if peer_health.reach == LinkState::Up && !placement.newcomers.contains(position) {
                    nearest = nearest.min(round_trip);
                    if peer_health.is_in_own_zone && in_zone.is_none_or(|it| round_trip < it.0) {
                        in_zone = Some((round_trip, position));
                    }
                }
                let penalty = if peer_health.has_batch {
                    1
                } else {
                    MESSAGE_PENALTY
                };
                (peer_health.reach, round_trip.saturating_mul(penalty))
            };
            reachable += u8::from(rank.0 != LinkState::Down);
            let is_newcomer = placement.newcomers.contains(position);
            ranked[usize::from(position)] = (rank.0, is_newcomer, rank.1, position);
            owners += 1;
        }
        if let Some((_, position)) = in_zone.filter(|it| !is_slow(Some(it.0), Some(nearest))) {
            ranked[usize::from(position)].2 = Duration::from_nanos(1);
        }
        ranked[..owners].sort_unstable();
        let mut positions = [0; OWNERS_MAX];
        for (slot, (.., position)) in positions.iter_mut().zip(ranked) {
            *slot = position;
        }
        Self {
            positions,
            owners,
            reachable,
            readers,
            late_after,
        }
    }

    /// Returns the `count` most preferred owners.
    pub(in crate::coordinator) fn first(&self, count: u8) -> &[u8] {
        &self.positions[..usize::from(count).min(self.owners)]
    }

    /// All owners, the most preferred first.
    pub(in crate::coordinator) fn all(&self) -> &[u8] {
        &self.positions[..self.owners]
    }

    /// The owners that get a write without delay: a quorum, but at least `PROMPT_COPIES_MIN`, and the readers.
    pub(in crate::coordinator) fn prompt_copies(&self, requirement: QuorumRequirement) -> OwnerSet {
        let mut copies = self.readers;
        for position in self.first(requirement.required.max(PROMPT_COPIES_MIN)) {
            copies.insert(*position);
        }
        copies
    }

    /// Delay after which the reply of the owner at `position` is late. `None` if too few replies have been measured.
    pub(in crate::coordinator) fn late_after(&self, position: u8) -> Option<Duration> {
        *self.late_after.get(usize::from(position))?
    }

    /// How long a round that one owner has refused waits for the others before it is repeated.
    pub(in crate::coordinator) fn patience(&self) -> Duration {
        let slowest = self.late_after[..self.owners].iter().flatten().max();
        PATIENCE_MIN + 2 * slowest.copied().unwrap_or_default()
    }

    /// Returns the next `count` owners that have not been asked, and marks them as asked.
    pub(in crate::coordinator) fn next(&self, tally: &mut ReadTally, count: u8) -> Vec<u8> {
        let unasked = self.positions[..self.owners].iter().copied();
        let next: Vec<u8> = unasked
            .filter(|position| tally.is_unasked(*position))
            .take(usize::from(count))
            .collect();
        next.iter().for_each(|position| tally.ask(*position));
        next
    }
}
