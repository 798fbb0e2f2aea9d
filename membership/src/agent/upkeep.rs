//! Maintains this node's record (the description of itself that it gossips), its health score and the view.
//!
//! The health score is 0 on a healthy node, and rises while the node is slow. A higher score makes the node wait longer
//! before it declares other members down.
//!
//! The *bump* is a generation number of a node's record and of its identity in foca. It begins as the start time of the
//! process, and rises when the node must supersede an earlier identity or record.

use std::time::Duration;

use super::{Agent, Departure, foca_config, liveness_of};
use crate::{
    codec,
    publication::members_of,
    record::NodeRecord,
    view::{Liveness, Member},
};

impl Agent {
    pub(super) fn change_record(&mut self, at: Duration, change: impl FnOnce(&mut NodeRecord)) {
        self.context.records().change_own(change);
        self.broadcast_record(at);
        // Gossip at once, so that the change spreads quickly.
        if let Err(error) = self.swim.gossip(&mut self.effects) {
            self.count_error(at, &error);
        }
        self.publication.touch(at);
    }

    /// Copies the bump of this node's identity to its record. After the identity was renewed with a higher bump, peers
    /// therefore also replace their older copy of the record.
    pub(super) fn follow_identity(&mut self, at: Duration) {
        let bump = self.swim.identity().bump;
        self.context
            .records()
            .change_own(|record| record.bump = record.bump.max(bump));
        self.record_due.get_or_insert(at);
        self.publication.touch(at);
    }

    /// Raises the bump of this node's record if a peer still has a record from an earlier run of this node, and that
    /// old record supersedes the current record.
    pub(super) fn outbid_former_record(&mut self, at: Duration) {
        let Some(bump) = self.context.records().take_outbid() else {
            return;
        };
        let bump = bump.saturating_add(1);
        if self.context.check_bump(bump).is_ok() {
            self.change_record(at, |record| record.bump = record.bump.max(bump));
        }
    }

    pub(super) fn broadcast_record(&mut self, at: Duration) {
        self.record_due = None;
        self.record_sent = Some(at);
        let bytes = codec::encode_record(self.context.records().own());
        if let Err(error) = self.swim.add_broadcast(&bytes) {
            self.count_error(at, &error);
        }
    }

    pub(super) fn raise_health(&mut self, at: Duration) {
        self.health.raise(at);
        self.apply_health();
    }

    pub(super) fn apply_health(&mut self) {
        let score = self.health.score();
        self.counters.health_score.set(u64::from(score));
        if score == self.applied_score {
            return;
        }
        match self.swim.set_config(foca_config(&self.config, score)) {
            Ok(()) => self.applied_score = score,
            Err(_) => self.counters.internal_errors.add(1),
        }
    }

    pub(super) fn publish(&mut self, at: Duration) {
        let own = (*self.swim.identity(), self.own_liveness());
        let others = (self.swim.iter_membership_state())
            .map(|known| (*known.id(), liveness_of(known.state())));
        let members = members_of(own, others, &self.context.records());
        self.count_changes(&members);
        self.publication.publish(at, members);
    }

    /// Counts the members whose liveness differs between the last published view and `members`.
    fn count_changes(&self, members: &[Member]) {
        let known = self.publication.current();
        for member in members.iter().filter(|member| member.node_id != known.own) {
            let before = known.member(member.node_id).map(|member| member.liveness);
            if before != Some(member.liveness) {
                let counter = match member.liveness {
                    Liveness::Alive => &self.counters.members_alive,
                    Liveness::Suspect => &self.counters.members_suspect,
                    Liveness::Down => &self.counters.members_down,
                };
                counter.add(1);
            }
        }
    }

    pub(super) const fn own_liveness(&self) -> Liveness {
        match self.departure {
            Departure::Staying | Departure::Announced { .. } => Liveness::Alive,
            Departure::Gone { .. } => Liveness::Down,
        }
    }
}
