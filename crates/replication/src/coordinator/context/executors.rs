//! Chooses the *executor* of a key: the node that executes its updates while it is contended. Nodes usually agree on it. If
//! they do not, their updates compete, and are still correct.

use std::time::Duration;

use shard_cache_membership::{identity::NodeId, record::Phase};

use crate::{
    clock::Monotonic,
    coordinator::context::CoordinatorContext,
    key::{Database, Key, KeyHash, hash_tag},
    ring::RingMember,
    transport::{LinkState, PeerHealth},
};

/// An owner executes no forwards if its answers take longer, for example because they wait for a slow disk.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);
/// An executor has failed if it has not answered for this long, and for twice its usual time.
const SILENCE_MAX: Duration = Duration::from_millis(100);
/// A node is *slow* if its round-trip time exceeds twice the best one by this much.
const SLOW_MARGIN: Duration = Duration::from_millis(5);

/// How long a key is *sequenced* after a conflict, or after the sequencer has reported that other nodes use it.
pub const SEQUENCED_FOR: Duration = Duration::from_secs(1);

impl CoordinatorContext {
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

    /// The lower median of this node's round-trip times to its peers, which it publishes.
    pub(in crate::coordinator) fn round_trip(&self) -> Option<Duration> {
        self.transport.round_trip_of(self.own)
    }

    /// Whether this node's round-trip time is far above that of the best member.
    pub(in crate::coordinator) fn is_slow(&self) -> bool {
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

    /// The sequencer of a transaction on these keys, unless that is this node.
    pub(in crate::coordinator) fn sequencer<'a>(
        &self,
        mut keys: impl Iterator<Item = &'a Key>,
        failed: &[NodeId],
    ) -> Option<NodeId> {
        let tag_of = |key: &'a Key| hash_tag(Database::of_stored(key.bytes()).1);
        let first = keys
            .next()
            .filter(|_| self.map.partitioner.key_hash == KeyHash::Redis);
        let tagged = first.filter(|first| {
            tag_of(first).is_some_and(|tag| keys.all(|it| tag_of(it) == Some(tag)))
        });
        self.executor_of(tagged.unwrap_or(&self.sequencer_key), failed)
    }

    /// Marks the key with this hash as one for which the transactions of several nodes compete.
    pub(in crate::coordinator) fn note_sequenced(&self, hash: u64, now: Monotonic) {
        self.sequenced.insert(hash, now);
    }

    /// Whether the requests of the key with this hash go to the sequencer.
    #[inline]
    pub(in crate::coordinator) fn is_sequenced(&self, hash: u64, now: Monotonic) -> bool {
        self.sequenced.contains(hash, now)
    }

    /// Notes that a request keeps waiting for a transaction on a key. Later Redis commands then join the transactions.
    pub(in crate::coordinator) fn note_leased(&self, key: &Key) {
        self.note_sequenced(key.hash(), self.clock.monotonic());
    }
}

pub(in crate::coordinator) fn is_slow(
    round_trip: Option<Duration>,
    best: Option<Duration>,
) -> bool {
    round_trip
        .zip(best)
        .is_some_and(|(own, best)| own > 2 * best + SLOW_MARGIN)
}

pub(in crate::coordinator) fn is_responsive(health: PeerHealth) -> bool {
    let usual = health.late_after.unwrap_or_default();
    health.reach == LinkState::Up && health.round_trip <= SILENCE_MAX.max(2 * usual)
}
