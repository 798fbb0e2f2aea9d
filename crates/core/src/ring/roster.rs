//! The roster decides which members are in the ring. It is a pure state machine: it takes views (the members as this
//! node sees them), and returns a ring and the actions that its caller has to take ([`RosterEffect`]).
//!
//! A node without a ring adopts the ring that another member announces. If no member has one, the member with the
//! lowest id forms the first ring. From then on, the roster adds and removes members as the views change. A member is
//! *present* if it is alive or suspect. A member that is down stays in the ring for a grace period
//! (`cluster.ring_down_grace`), so short outages move no data. Failures never shrink a ring below the replication
//! factor, because slots would then have fewer owners and smaller quorums.
//!
//! Invariants:
//! - The result depends only on the inputs.
//! - A ring never becomes empty.
//! - A ring admits only members that announce its *bootstrap*, which says when and by which node the first ring was
//!   formed.
//! - The roster never gives up its ring by itself. [`affiliation`](super::affiliation) decides between two rings.
//! - The zone and the replica set of a member are those that it announced under its present boot id, a random number that
//!   the member chooses when it starts. While a present member does not support replica sets, the ring has none.
//!
//! Two nodes have equal rings if their views are equal and they have exchanged their rosters' states
//! ([`Roster::adopt`]). Before the exchange, they may disagree about which of the members that are down stay in the
//! ring, because each node may have seen the failures in another order.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use shard_cache_membership::{
    identity::{BootId, NodeId},
    record::{NodeRecord, Phase},
    view::{Member, View},
};
use thiserror::Error;

use crate::{
    ring::{
        Bootstrap, Ring, RingMember, Shape,
        attachment::Attachment,
        zone::{ReplicaSetId, ZoneId, ZonedMember},
    },
    time::Monotonic,
};

mod following;
mod recovery;
mod seeking;
mod stale;
mod state;

pub use super::attachment::RECOVERING;
use following::Following;
pub use recovery::{DatedRoster, Decision, Obsolete, Recovery};
use seeking::{RingSearch, Seeking};
pub use stale::{GIVEN_UP_MARK_MULTIPLE, LogCheck, LogReport, StaleLog};
pub use state::{RosterState, STATE_BYTES_MAX, StateError};

/// How long a node without a ring waits for a member's ring before it asks the next member. It asks with a push-pull
/// (an exchange of the complete member lists).
pub const ADOPT_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
pub struct RosterConfig {
    pub shape: Shape,
    /// Number of members that must be present before one of them forms the first ring.
    pub min_members: usize,
    /// How long the set of present members must stay the same before one of them forms the first ring.
    pub formation_wait: Duration,
    /// How long a member that is down stays in the ring.
    pub ring_down_grace: Duration,
}

/// What the caller has to do after an update.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RosterEffect {
    /// Do a push-pull with this member, and call [`Roster::adopt`] with the state that it returns. Until this node has
    /// a ring, the roster repeats this effect at most once per [`ADOPT_INTERVAL`], and cycles through the members that
    /// have the ring.
    Adopt { from: NodeId },
    /// This node has formed the first ring. Announce its bootstrap.
    Formed { bootstrap: Bootstrap },
}

/// Why the ring of another node was not adopted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum AdoptError {
    /// This node already has a ring, and keeps it.
    #[error("this node already has a ring")]
    HaveRing,
    /// The two nodes are configured with different numbers of slots or replication factors. An operator has to correct
    /// one of them.
    #[error("the cluster uses {theirs:?}, but this node is configured with {ours:?}")]
    ShapeDiffers { theirs: Shape, ours: Shape },
}

/// Follows the views of the membership, and owns the ring.
#[derive(Debug)]
pub struct Roster {
    config: RosterConfig,
    own: RingMember,
    /// Members that operators have declared permanently lost. Bounded by
    /// [`FORGOTTEN_MAX`](super::operator_commands::FORGOTTEN_MAX).
    forgotten: BTreeSet<RingMember>,
    phase: RosterPhase,
}

#[derive(Debug)]
enum RosterPhase {
    Seeking(Seeking),
    Following(Following),
}

impl Roster {
    pub fn new(config: RosterConfig, own: RingMember) -> Self {
        Self {
            config,
            own,
            forgotten: BTreeSet::new(),
            phase: RosterPhase::Seeking(Seeking::default()),
        }
    }

    /// Declares members permanently lost. They leave the ring with the next update, unless it would become empty. They
    /// never enter it again under the same boot id.
    ///
    /// Unlike a failure, this can shrink the ring below the replication factor.
    pub fn forget(&mut self, members: impl Iterator<Item = RingMember>) {
        self.forgotten.extend(members);
    }

    /// Applies a view. Call this for every new view and at [`next_deadline`](Self::next_deadline). Also call it with
    /// the latest view after [`adopt`](Self::adopt) and [`reboot`](Self::reboot).
    ///
    /// `wall_millis` is the Unix time in milliseconds. If this node forms a ring, that time is stored as
    /// [`Bootstrap::formed_millis`].
    pub fn update(
        &mut self,
        view: &View,
        now: Monotonic,
        wall_millis: u64,
    ) -> Option<RosterEffect> {
        let (config, own) = (&self.config, self.own);
        match &mut self.phase {
            RosterPhase::Seeking(seeking) => match seeking.update(config, own, view, now)? {
                RingSearch::Holder(from) => Some(RosterEffect::Adopt { from }),
                RingSearch::FormFirst(members) => {
                    let bootstrap = Bootstrap {
                        formed_millis: wall_millis,
                        former: own.boot_id,
                    };
                    let formed = Following::form(config, bootstrap, members.into_iter());
                    self.phase = RosterPhase::Following(formed);
                    Some(RosterEffect::Formed { bootstrap })
                }
            },
            RosterPhase::Following(following) => {
                following.update(config, own, &self.forgotten, view, now);
                None
            }
        }
    }

    /// When the next update is due if no new view arrives before; `None` if only a new view can change anything.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        match &self.phase {
            RosterPhase::Seeking(seeking) => seeking.next_deadline(),
            RosterPhase::Following(following) => following.next_deadline(&self.config),
        }
    }

    /// Adopts the ring of another node. If this node already has a ring with the same bootstrap, it keeps that ring,
    /// and only learns of the other node's absent members.
    ///
    /// Call [`update`](Self::update) with `view` afterwards.
    ///
    /// # Errors
    /// [`AdoptError`]; the ring of this node is unchanged. [`AdoptError::HaveRing`] is the normal result for a node
    /// with a ring.
    pub fn adopt(
        &mut self,
        state: &RosterState,
        view: &View,
        now: Monotonic,
    ) -> Result<(), AdoptError> {
        if let RosterPhase::Following(following) = &mut self.phase {
            if following.bootstrap == state.bootstrap {
                following.reconcile(&self.config, &self.forgotten, view, state, now);
            }
            return Err(AdoptError::HaveRing);
        }
        if state.shape != self.config.shape {
            return Err(AdoptError::ShapeDiffers {
                theirs: state.shape,
                ours: self.config.shape,
            });
        }
        self.phase = RosterPhase::Following(Following::adopt(&self.config, state, now));
        Ok(())
    }

    /// Continues a ring after a restart. If the replication factor has changed, the configured one applies.
    pub fn resume(&mut self, state: &RosterState, now: Monotonic) {
        let mut following = Following::adopt(&self.config, state, now);
        following.is_first &= state.shape == self.config.shape;
        self.phase = RosterPhase::Following(following);
    }

    /// The state that another node can adopt; `None` without a ring.
    pub fn state(&self, now: Monotonic) -> Option<RosterState> {
        let following = self.following()?;
        Some(RosterState {
            shape: self.config.shape,
            bootstrap: following.bootstrap,
            is_first: following.is_first,
            members: following.state_members(now),
        })
    }

    /// The current ring. Returns the same `Arc` until the members change.
    pub fn ring(&self) -> Option<Arc<Ring>> {
        self.following()
            .map(|following| Arc::clone(&following.ring))
    }

    /// Whether the ring still has the members that it was formed with. The owners in this first ring form the first
    /// configuration of every slot.
    pub fn is_first_ring(&self) -> bool {
        self.following().is_some_and(|following| following.is_first)
    }

    /// The bootstrap of the ring, which this node announces by gossip in `NodeRecord::attachment`.
    pub fn bootstrap(&self) -> Option<Bootstrap> {
        self.following().map(|following| following.bootstrap)
    }

    /// Whether the ring includes this member under this boot id.
    pub fn is_member(&self, member: RingMember) -> bool {
        self.following()
            .is_some_and(|following| following.ring.members().contains(&member))
    }

    /// Whether the ring includes some absent members and excludes other absent members. Until the nodes have exchanged
    /// their states, other nodes may have kept different absent members.
    pub fn needs_agreement(&self) -> bool {
        self.following().is_some_and(Following::needs_agreement)
    }

    /// Whether all data of the ring is lost. This requires that each member of the ring, including this node, has
    /// restarted or was removed by `cluster forget`. It also requires that no other present member is in this ring.
    pub fn is_void(&self, view: &View) -> bool {
        let is_over = |member: &RingMember| {
            let is_replaced = |life: BootId| life != member.boot_id;
            self.forgotten.contains(member)
                || (member.node_id == self.own.node_id && is_replaced(self.own.boot_id))
                || view
                    .member(member.node_id)
                    .is_some_and(|seen| is_replaced(seen.boot_id))
        };
        let members = |following: &Following| following.ring.members().iter().all(is_over);
        self.following().is_some_and(members) && !self.has_active_peer(view)
    }

    /// Whether another present member has entered this ring.
    pub fn has_active_peer(&self, view: &View) -> bool {
        holders(view, self.own.node_id).any(|(ring, _)| Some(ring) == self.bootstrap())
    }

    /// The present members that have entered another ring than this one. Empty without a ring.
    pub fn peers_of_other_rings(&self, view: &View) -> impl Iterator<Item = NodeId> {
        let own = self.bootstrap();
        let others = holders(view, self.own.node_id)
            .filter(move |(ring, _)| own.is_some_and(|it| it != *ring));
        others.map(|(_, node_id)| node_id)
    }

    /// Gives up the ring and looks for another one, under the same boot id.
    pub fn abandon(&mut self) {
        self.phase = RosterPhase::Seeking(Seeking::default());
    }

    /// Starts again without a ring and with a new boot id, because the store was discarded.
    pub fn reboot(&mut self, boot_id: BootId) {
        let own = RingMember {
            boot_id,
            ..self.own
        };
        self.own = own;
        self.phase = RosterPhase::Seeking(Seeking::default());
    }

    fn following(&self) -> Option<&Following> {
        match &self.phase {
            RosterPhase::Seeking(_) => None,
            RosterPhase::Following(following) => Some(following),
        }
    }
}

/// The member's gossip record (its phase, zone and bootstrap), if the member announced it under its present boot id.
/// `None` after a restart, until the member announces a new one.
fn current_record(member: &Member) -> Option<&NodeRecord> {
    member
        .record
        .as_deref()
        .filter(|record| record.boot_id == member.boot_id)
}

/// The present members that have announced this phase under their present boot id.
pub fn members_in_phase(view: &View, phase: Phase) -> impl Iterator<Item = ZonedMember> {
    let is_in_it = move |it: &&Member| current_record(it).is_some_and(|it| it.phase == phase);
    view.present().filter(is_in_it).filter_map(zoned)
}

/// The member with its zone and its replica set; `None` until it has announced a record under its present boot id.
fn zoned(member: &Member) -> Option<ZonedMember> {
    let record = current_record(member)?;
    Some(ZonedMember {
        member: RingMember::of(member),
        zone: ZoneId::of_name(&record.zone),
        replica_set: ReplicaSetId::of_name(Attachment::decode(&record.attachment).replica_set),
    })
}

/// The other present members that are in a ring, each with the bootstrap of its ring, by ascending node id.
///
/// Excludes members that are still joining, because all members of the ring that they announce may have restarted.
fn holders(view: &View, own: NodeId) -> impl Iterator<Item = (Bootstrap, NodeId)> {
    view.present()
        .filter(move |member| member.node_id != own)
        .filter_map(|member| {
            let record = current_record(member).filter(|record| record.phase != Phase::Joining)?;
            Some((
                Attachment::decode(&record.attachment).bootstrap?,
                member.node_id,
            ))
        })
}

#[cfg(test)]
mod tests;
