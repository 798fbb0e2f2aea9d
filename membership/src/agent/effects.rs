//! Applies the effects that the SWIM library foca requests (datagrams, timers, notifications), and counts errors.
//!
//! The *bump* of an identity is a generation number that begins as the start time of the process. If other members have
//! declared this node down, it renews its identity with a higher bump.

use std::{net::SocketAddr, time::Duration};

use foca::{Member, OwnedNotification};

use super::{
    Agent, BUMP_AHEAD_SOFT_MILLIS, Now, OUTBOX_DATAGRAMS_MAX, OutgoingDatagram, RECORD_INTERVAL,
    timer_key,
};
use crate::{
    envelope::{self, Rejection},
    identity::NodeIdentity,
};

impl Agent {
    /// Applies all effects that foca has requested. `outcome` is the result of the last call to foca. If it is an
    /// error, it is counted.
    pub(super) fn apply_effects(&mut self, now: Now, outcome: Result<(), foca::Error>) {
        if let Err(error) = outcome {
            self.count_error(now.monotonic, &error);
        }
        loop {
            while let Some((to, payload)) = self.effects.to_send() {
                self.send(to.addr, &payload);
            }
            while let Some((after, timer)) = self.effects.to_schedule() {
                let key = timer_key(&timer);
                self.timers.submit(now.monotonic + after, timer, key);
            }
            let Some(notification) = self.effects.to_notify() else {
                break;
            };
            self.react(now, notification);
        }
        let incarnation = self.context.incarnation();
        if incarnation > self.incarnation {
            self.counters.refutations.add(1);
            self.raise_health(now.monotonic);
        }
        self.incarnation = incarnation;
    }

    pub(super) fn send(&mut self, to: SocketAddr, payload: &[u8]) {
        // Do not send to this node itself. foca keeps this node's earlier identities as down members, and sends
        // requests to join to them.
        if to == self.swim.identity().addr {
            return;
        }
        if self.outbox.len() < OUTBOX_DATAGRAMS_MAX {
            let bytes = envelope::wrap(self.cluster, payload);
            self.outbox.push_back(OutgoingDatagram { to, bytes });
        }
    }

    pub(super) fn react(&mut self, now: Now, notification: OwnedNotification<NodeIdentity>) {
        let at = now.monotonic;
        match notification {
            OwnedNotification::MemberUp(member) => self.note_member_up(at, &member),
            OwnedNotification::MemberDown(_) => self.publication.touch(at),
            OwnedNotification::Rename(_, member) => {
                self.seeds.observe(member.addr, member.node_id, at);
                self.publication.touch(at);
            }
            OwnedNotification::Active => {}
            OwnedNotification::Idle => self.is_only_member = true,
            OwnedNotification::Defunct => self.publication.touch(at),
            OwnedNotification::Rejoin(_) => {
                self.counters.rejoins.add(1);
                self.raise_health(at);
                self.limit_bump(now);
                self.reconnect(now);
                self.follow_identity(at);
            }
        }
    }

    pub(super) fn note_member_up(&mut self, at: Duration, member: &NodeIdentity) {
        self.seeds.observe(member.addr, member.node_id, at);
        self.publication.touch(at);
        if std::mem::replace(&mut self.is_only_member, false) {
            self.push_pull.request(member.peer_addr());
            self.push_pull.follow_up(at, &mut self.rng);
        }
        let due = self.record_sent.map_or(at, |sent| sent + RECORD_INTERVAL);
        self.record_due.get_or_insert(due.max(at));
    }

    /// Changes the identity of this node. Members that know the old identity learn that it is down.
    pub(super) fn change_identity(&mut self, now: Now, identity: NodeIdentity) {
        let outcome = self.swim.change_identity(identity, &mut self.effects);
        self.reconnect(now);
        self.apply_effects(now, outcome);
        self.publication.touch(now.monotonic);
    }

    /// Restarts foca's timers after a change of the identity. By itself, foca restarts them only when a datagram for
    /// the new identity arrives, which may never happen. Applying an empty update makes foca notice at once that it has
    /// active members, and restart the timers.
    pub(super) fn reconnect(&mut self, now: Now) {
        let nothing = std::iter::empty::<Member<NodeIdentity>>();
        let outcome = self.swim.apply_many(nothing, false, &mut self.effects);
        if let Err(error) = outcome {
            self.count_error(now.monotonic, &error);
        }
        self.context.restart_incarnation();
        self.incarnation = 0;
    }

    /// Limits the growth of the bump. Each renewal doubles the step by which the bump rises. If the bump is more than
    /// `BUMP_AHEAD_SOFT_MILLIS` ahead of the clock, this method resets the step.
    pub(super) fn limit_bump(&mut self, now: Now) {
        let own = *self.swim.identity();
        let ahead = own.bump.saturating_sub(now.wall_millis);
        if ahead > BUMP_AHEAD_SOFT_MILLIS && own.renews > 1 {
            let limited = NodeIdentity {
                bump: own.bump.saturating_add(1),
                renews: 0,
                ..own
            };
            if let Err(error) = self.swim.change_identity(limited, &mut self.effects) {
                self.count_error(now.monotonic, &error);
            }
        }
    }

    pub(super) fn count_rejection(&self, rejection: Rejection) {
        let counter = match rejection {
            Rejection::Oversize => &self.counters.rejected_oversize,
            Rejection::Junk => &self.counters.rejected_junk,
            Rejection::Protocol => &self.counters.rejected_protocol,
            Rejection::ForeignCluster => &self.counters.rejected_foreign_cluster,
            Rejection::FutureBump => &self.counters.rejected_bump,
        };
        counter.add(1);
    }

    pub(super) fn count_error(&mut self, at: Duration, error: &foca::Error) {
        use foca::Error;
        let counter = match error {
            Error::MalformedPacket | Error::Decode(_) | Error::CustomBroadcast(_) => {
                &self.counters.rejected_junk
            }
            Error::DataTooBig => &self.counters.rejected_oversize,
            Error::DataFromOurselves => &self.counters.data_from_ourselves,
            // An indirect probe named this node both as the relay and as its origin or target. foca ignores it, so it
            // is not counted.
            Error::IndirectForOurselves => return,
            // foca started a probe before the previous one had completed. This shows that this node is slow, so its
            // health score rises, and it waits longer before it declares other members down.
            Error::IncompleteProbeCycle => return self.raise_health(at),
            Error::NotUndead
            | Error::SameIdentity
            | Error::NotConnected
            | Error::Encode(_)
            | Error::InvalidConfig => &self.counters.internal_errors,
        };
        counter.add(1);
    }
}
