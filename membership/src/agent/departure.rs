//! Graceful departure: announces it, collects confirmations, and leaves.
//!
//! If a member does not learn of a departure, it treats the node as down, and keeps the node as an owner until
//! `cluster.ring_down_grace` has passed. The leaving node must therefore know that its announcement has arrived, but
//! gossip has no acknowledgements.
//!
//! The announcement is the node's *leaving record*: its gossiped description with the phase `Leaving`. The node
//! requests push-pulls (exchanges of the complete member state). If the state of a peer includes the leaving record,
//! that peer has *confirmed*. The node waits for confirmations from all members that are *present* (alive or suspect)
//! and not leaving themselves. After `CONFIRMATION_WAIT`, one confirmation is enough. At the *deadline*, which the
//! `within` of `Input::Leave` sets, the node leaves even without a confirmation.

use std::{collections::BTreeMap, time::Duration};

use super::{Agent, Now};
use crate::{
    identity::{BootId, NodeId},
    record::Phase,
    state::State as FullState,
    view::{Member, View},
};

/// Minimum number of gossip rounds between the first broadcast of the leaving record and the departure.
const LEAVE_ROUNDS: u32 = 2;
/// Number of gossip rounds in which a node that has left repeats that it is down.
const REPEATS_MAX: u32 = 10;
/// How long to wait for confirmations from all members. After this time, one confirmation is enough, because a member
/// that has confirmed informs the members that this node cannot reach.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(5);

/// Progress of the departure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Departure {
    Staying,
    /// The leaving record is spreading. The node leaves when other members have confirmed the record, or at the
    /// deadline.
    Announced {
        /// Earliest time to leave.
        depart_from: Duration,
        /// Latest time to leave.
        deadline: Duration,
        /// When to check again whether the node may leave, unless a confirmation triggers a check earlier.
        next_check: Duration,
    },
    /// The node has left. It only gossips its departure, `repeats_left` more times.
    Gone {
        outcome: LeaveOutcome,
        repeats_left: u32,
        next: Duration,
    },
}

/// Whether other members know that this node has left.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaveOutcome {
    /// At least one member has confirmed the departure and informs the others, or there is no other member to inform.
    Confirmed,
    /// No member has confirmed.
    Unconfirmed {
        /// Number of members, present or down, that may not know of the departure.
        members: usize,
    },
}

/// The announced departure, and the members that have confirmed it.
#[derive(Debug)]
pub(super) struct LeaveAnnouncement {
    since: Duration,
    /// Members whose state includes the leaving record, with their boot ids.
    confirmed: BTreeMap<NodeId, BootId>,
}

/// Numbers of other members, by whether they know of the departure.
#[derive(Default)]
struct Confirmations {
    /// Members that have confirmed, and are present or have left gracefully.
    confirmed: usize,
    /// Members that are present and not leaving, but have not confirmed.
    pending: usize,
    /// Members that are leaving themselves and have not confirmed, and members that are down without having left
    /// gracefully.
    others: usize,
}

impl LeaveAnnouncement {
    const fn new(since: Duration) -> Self {
        Self {
            since,
            confirmed: BTreeMap::new(),
        }
    }

    fn is_confirmed_by(&self, member: &Member) -> bool {
        self.confirmed.get(&member.node_id) == Some(&member.boot_id)
    }

    fn confirmations(&self, view: &View) -> Confirmations {
        let mut confirmations = Confirmations::default();
        for member in view.members.iter().filter(|it| it.node_id != view.own) {
            let (is_present, leaves) = (member.liveness.is_present(), leaves(member));
            match (self.is_confirmed_by(member), is_present, leaves) {
                (true, true, _) | (true, _, true) => confirmations.confirmed += 1,
                (false, true, false) => confirmations.pending += 1,
                (false, false, true) => {}
                (false, true, true) | (_, false, false) => confirmations.others += 1,
            }
        }
        confirmations
    }

    /// The outcome if this node left now; `None` if it should wait.
    fn outcome(&self, view: &View, at: Duration, deadline: Duration) -> Option<LeaveOutcome> {
        let Confirmations {
            confirmed,
            pending,
            others,
        } = self.confirmations(view);
        let is_over = at >= deadline;
        let is_enough = pending == 0 || is_over || at >= self.since + CONFIRMATION_WAIT;
        match (confirmed, pending + others) {
            (0, 0) => Some(LeaveOutcome::Confirmed),
            (0, members) => is_over.then_some(LeaveOutcome::Unconfirmed { members }),
            _ => is_enough.then_some(LeaveOutcome::Confirmed),
        }
    }
}

fn leaves(member: &Member) -> bool {
    let record = member.record.as_ref();
    record.is_some_and(|record| record.phase == Phase::Leaving)
}

impl Agent {
    /// The outcome of the departure; `None` if this node has not left.
    #[must_use]
    pub const fn leave_outcome(&self) -> Option<LeaveOutcome> {
        match self.departure {
            Departure::Gone { outcome, .. } => Some(outcome),
            Departure::Staying | Departure::Announced { .. } => None,
        }
    }

    /// Starts to collect confirmations if the phase is `Leaving`, and stops if it is not.
    pub(super) fn note_phase(&mut self, at: Duration, phase: Phase) {
        match phase {
            Phase::Leaving if self.announcement.is_none() => {
                self.announcement = Some(LeaveAnnouncement::new(at));
                self.request_confirmations();
            }
            Phase::Leaving => {}
            Phase::Joining | Phase::Active => self.announcement = None,
        }
    }

    /// Discards all confirmations after a change of the boot id, because they confirm a leaving record with the old
    /// boot id.
    pub(super) fn reset_confirmations(&mut self) {
        if let Some(announcement) = &mut self.announcement {
            announcement.confirmed.clear();
        }
    }

    /// Records a confirmation if the state of a peer includes this node's leaving record.
    pub(super) fn note_confirmation(&mut self, state: &FullState) {
        let Some(peer) = state.exporter() else {
            return;
        };
        let own = *self.swim.identity();
        let is_confirmed = state.records.iter().any(|record| {
            record.node_id == own.node_id
                && record.boot_id == own.boot_id
                && record.phase == Phase::Leaving
        });
        // Only confirmations from members of the view are stored, which bounds the size of `confirmed`.
        // `request_confirmations` asks any other peer again once that peer is in the view.
        let is_known = self.publication.current().member(peer.node_id).is_some();
        if let Some(announcement) = &mut self.announcement
            && is_confirmed
            && is_known
        {
            announcement.confirmed.insert(peer.node_id, peer.boot_id);
        }
    }

    /// Requests a push-pull with every present member that has not confirmed.
    pub(super) fn request_confirmations(&mut self) {
        let Some(announcement) = &self.announcement else {
            return;
        };
        let view = self.publication.current();
        let unconfirmed = view
            .present()
            .filter(|member| member.node_id != view.own && !announcement.is_confirmed_by(member));
        for member in unconfirmed {
            self.push_pull.request(member.peer_addr);
        }
    }

    /// Starts the departure. Sets the phase in this node's record to `Leaving`, unless it is set already. The node
    /// leaves when members have confirmed or `within` has passed, but not before its leaving record has spread for
    /// [`LEAVE_ROUNDS`] rounds of gossip.
    pub(super) fn announce_departure(&mut self, at: Duration, within: Duration) {
        if self.departure != Departure::Staying {
            return;
        }
        if self.announcement.is_none() {
            self.change_record(at, |record| record.phase = Phase::Leaving);
            self.note_phase(at, Phase::Leaving);
        }
        let since = self
            .announcement
            .as_ref()
            .map_or(at, |announcement| announcement.since);
        let depart_from = since + self.config.gossip.every * LEAVE_ROUNDS;
        self.departure = Departure::Announced {
            depart_from,
            deadline: at.saturating_add(within).max(depart_from),
            next_check: depart_from.max(at),
        };
    }

    /// Leaves if enough members have confirmed or the deadline has passed.
    pub(super) fn depart_if_confirmed(
        &mut self,
        now: Now,
        depart_from: Duration,
        deadline: Duration,
    ) {
        let at = now.monotonic;
        let Some(announcement) = self.announcement.as_ref().filter(|_| at >= depart_from) else {
            return;
        };
        if let Some(outcome) = announcement.outcome(self.publication.current(), at, deadline) {
            return self.depart(now, outcome);
        }
        // Only these two times need a timer. Changes of the view and new confirmations trigger their own checks.
        let times = [announcement.since + CONFIRMATION_WAIT, deadline];
        let next = times.into_iter().filter(|time| *time > at).min();
        self.departure = Departure::Announced {
            depart_from,
            deadline,
            next_check: next.unwrap_or(deadline),
        };
    }

    /// Leaves the cluster. foca declares this node down and then stays silent.
    fn depart(&mut self, now: Now, outcome: LeaveOutcome) {
        let result = self.swim.leave_cluster(&mut self.effects);
        self.departure = Departure::Gone {
            outcome,
            repeats_left: REPEATS_MAX,
            next: now.monotonic,
        };
        self.apply_effects(now, result);
        self.repeat_departure(now, REPEATS_MAX);
        self.publication.touch(now.monotonic);
    }

    /// Gossips again that this node is down. Otherwise, if a datagram is lost, other members would see this node as
    /// down only after failed probes and the suspicion timeout.
    pub(super) fn repeat_departure(&mut self, now: Now, repeats_left: u32) {
        let next = now.monotonic + self.config.gossip.every;
        if let Departure::Gone { outcome, .. } = self.departure {
            self.departure = Departure::Gone {
                outcome,
                repeats_left,
                next,
            };
        }
        let result = self.swim.gossip(&mut self.effects);
        self.apply_effects(now, result);
    }
}
