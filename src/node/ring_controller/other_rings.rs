//! Tells the [gate](crate::node::ring_gate) about this node's ring, and gives the ring up for another one.

use std::{collections::BTreeSet, net::SocketAddr};

use shard_cache_membership::{record::Phase, view::View};

use super::RingController;
use crate::{
    node::ring_gate::RingAt,
    ring::{
        Bootstrap, MEMBERS_MAX,
        affiliation::{Affiliation, Cause, Peer, Stage},
        operator_commands::OperatorCommands,
        roster::ADOPT_INTERVAL,
    },
    telemetry::{RemovalReason, StartOutcome},
    wal::SavedPeer,
};

impl RingController {
    /// Publishes the affiliation. Call this after each change of the saved ring or the phase.
    pub(super) async fn publish_affiliation(&mut self, view: &View) {
        let affiliation = self.affiliation(view);
        let gate = &self.state_exchange.gate;
        gate.publish(affiliation);
        let is_newcomer = gate.is_newcomer();
        if self.is_newcomer.replace(is_newcomer) != Some(is_newcomer)
            && let Err(error) = self.parts.membership.set_newcomer(is_newcomer).await
        {
            tracing::error!(%error, "cannot update this node's affiliation in the membership");
        }
    }

    fn affiliation(&mut self, view: &View) -> Affiliation {
        let node = Peer {
            member: self.own,
            address: self.parts.address,
        };
        let Some(saved) = &self.saved else {
            self.known_members.clear();
            return Affiliation::new(node, Stage::Joining);
        };
        let roster = &saved.roster.state;
        let listed = BTreeSet::from_iter(roster.lives().map(|it| it.node_id));
        if self.known_members.len() > 2 * MEMBERS_MAX {
            self.known_members.retain(|it, _| listed.contains(it));
        }
        for member in roster.lives() {
            let peer = saved.peers.get(&member.node_id);
            let address = peer.map_or(SavedPeer::NO_ADDRESS, |it| it.address);
            self.known_members
                .insert(member.node_id, Peer { member, address });
        }
        let kept = BTreeSet::from_iter(roster.kept());
        let (members, former_members) = self
            .known_members
            .values()
            .partition(|it| kept.contains(&it.member));
        let stage = match self.phase() {
            Phase::Active | Phase::Leaving => Stage::Active,
            Phase::Joining if self.roster.has_active_peer(view) => Stage::Joining,
            Phase::Joining => Stage::Recovering,
        };
        let stats = self.context.store.stats();
        Affiliation {
            ring: Some(roster.bootstrap()),
            has_writes: stats.entries + stats.tombstones > 0,
            is_resumed: self.resumed_ring == Some(roster.bootstrap()),
            members,
            former_members,
            ..Affiliation::new(node, stage)
        }
    }

    /// Whether this node is alone and waits for an existing ring. If so, it asks that ring again.
    pub(super) fn awaits_chosen_ring(&mut self, view: &View) -> bool {
        let gate = self.state_exchange.gate.clone();
        let awaits =
            self.roster.ring().is_none() && view.present().count() == 1 && gate.is_waiting();
        if awaits {
            self.contact(gate.chosen().map(|it| it.address));
        }
        awaits
    }

    /// If gossip lists a member of another ring, runs a push-pull with it. That push-pull decides between the two rings.
    pub(super) fn contact_other_rings(&mut self, view: &View) {
        let member = self
            .roster
            .peers_of_other_rings(view)
            .find_map(|it| view.member(it));
        self.contact(member.map(|it| it.peer_addr));
    }

    /// Starts a push-pull, at most once per [`ADOPT_INTERVAL`].
    fn contact(&mut self, address: Option<SocketAddr>) {
        let now = self.context.clock.monotonic();
        if let Some(address) = address.filter(|_| now >= self.next_contact) {
            self.next_contact = now + ADOPT_INTERVAL;
            self.push_pulls.start(address);
        }
    }

    /// Discards `ring` with its keys and its members, and joins `other`. Returns false if this node no longer has `ring`, is
    /// leaving, or has stored a write although the ring seemed to be empty.
    pub(super) async fn give_way(&mut self, ring: Bootstrap, other: RingAt, cause: Cause) -> bool {
        let has_ring = (self.saved.as_ref()).is_some_and(|it| it.roster.state.bootstrap() == ring);
        if !has_ring
            || self.parts.stopping.is_cancelled()
            || (cause == Cause::Empty && !self.parts.slots.start_over_if_empty())
        {
            return false;
        }
        tracing::warn!(%ring, other = %other.ring, ?cause, "giving up this node's ring, and joining another one");
        let gate = self.state_exchange.gate.clone();
        gate.give_up(ring, cause);
        let reason = match cause {
            Cause::Discarded => RemovalReason::Operator,
            Cause::Restarted | Cause::Empty => RemovalReason::Rejoined,
        };
        let aside_reason = self.aside_reason(StartOutcome::OtherRing);
        self.take_new_boot_id();
        self.discard_data(reason, aside_reason);
        if let Err(error) = self.parts.membership.start_over(self.own.boot_id).await {
            tracing::error!(%error, "cannot reset the membership");
        }
        self.announce(Phase::Joining).await;
        // The commands of one ring's operator must not reach the other ring.
        self.commands = OperatorCommands::default();
        self.apply_commands().await;
        self.publish().await;
        let view = self.view.borrow().clone();
        gate.publish(self.affiliation(&view));
        gate.choose(other);
        self.is_newcomer = Some(false);
        self.push_pulls.start(other.address);
        true
    }
}
