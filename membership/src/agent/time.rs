//! Periodic work: the timers of the SWIM library foca, requests to join that go to seed nodes, push-pulls (exchanges of
//! the complete member state) and maintenance.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use foca::{State, Timer};
use rand::{RngExt, seq::IndexedRandom};

use super::{
    Agent, Departure, LATE, LEFT_MEMORY, Now, PRUNE_INTERVAL, RECORD_INTERVAL, STALL, TICK,
    timer_key,
};
use crate::{identity::NodeIdentity, view::View};

impl Agent {
    /// Measures how long after `next_deadline` the caller has called `handle`. A delay above `STALL` is a stall, and
    /// postpones all pending timers by that delay.
    ///
    /// During the stall, this node could not process answers or refutations, so firing the timers at once would declare
    /// healthy members down.
    pub(super) fn note_lateness(&mut self, at: Duration) {
        let Some(late) = self
            .next_deadline()
            .and_then(|deadline| at.checked_sub(deadline))
        else {
            return;
        };
        if late > STALL {
            self.counters.stalls.add(1);
            self.timers.postpone(late);
        }
        if late > LATE && at >= self.next_late_count {
            self.counters.late_turns.add(1);
            self.next_late_count = at + self.config.probe_period;
            self.raise_health(at);
        }
    }

    pub(super) fn advance(&mut self, now: Now) {
        let at = now.monotonic;
        while let Some(timer) = self.timers.pop_due(at, timer_key) {
            if matches!(timer, Timer::RemoveDown(_)) {
                self.publication.touch(at);
            }
            if self.is_refuted(&timer) {
                continue;
            }
            let outcome = self.swim.handle_timer(timer, &mut self.effects);
            self.apply_effects(now, outcome);
        }
        match self.departure {
            Departure::Staying => self.advance_staying(now),
            Departure::Announced {
                depart_from,
                deadline,
                ..
            } => {
                self.advance_staying(now);
                self.depart_if_confirmed(now, depart_from, deadline);
            }
            Departure::Gone {
                repeats_left, next, ..
            } if repeats_left > 0 && at >= next => {
                self.repeat_departure(now, repeats_left - 1);
            }
            Departure::Gone { .. } => {}
        }
        self.apply_effects(now, Ok(()));
        if self.context.records().take_changed() {
            self.publication.touch(at);
        }
        if self.publication.is_due(at) {
            self.publish(at);
        }
    }

    /// Whether a timer belongs to a suspicion that the member has refuted. The agent skips these timers. If one fires,
    /// foca 2.0 keeps the member alive, but still sends it a message saying that it is down. The member would then
    /// rejoin with a new identity after each refuted suspicion.
    pub(super) fn is_refuted(&self, timer: &Timer<NodeIdentity>) -> bool {
        let Timer::ChangeSuspectToDown {
            member_id,
            incarnation,
            ..
        } = timer
        else {
            return false;
        };
        !self
            .swim
            .iter_membership_state()
            .any(|known| known.id() == member_id && known.incarnation() == *incarnation)
    }

    pub(super) fn advance_staying(&mut self, now: Now) {
        let at = now.monotonic;
        if at >= self.next_seed_round {
            self.run_seed_round(now);
        }
        if self.push_pull.take_periodic(at, &mut self.rng) {
            let present: Vec<_> = self.swim.iter_members().map(|known| *known.id()).collect();
            if let Some(target) = present.choose(&mut self.rng) {
                self.push_pull.request(target.peer_addr());
            }
        }
        if at >= self.next_tick {
            self.next_tick = at + TICK;
            self.tick(at);
        }
        if self.record_due.is_some_and(|due| at >= due) {
            self.broadcast_record(at);
        }
    }

    pub(super) fn staying_deadlines(&self, departure: Option<Duration>) -> [Option<Duration>; 5] {
        let push_pull = Some(self.push_pull.next_deadline());
        [
            Some(self.next_seed_round),
            push_pull,
            Some(self.next_tick),
            self.record_due,
            departure,
        ]
    }

    pub(super) fn run_seed_round(&mut self, now: Now) {
        let jitter = self.rng.random_range(0.9..1.1);
        self.next_seed_round = now.monotonic + self.config.seed_interval.mul_f64(jitter);
        let active: BTreeSet<_> = self
            .swim
            .iter_members()
            .map(|known| known.id().addr)
            .collect();
        for target in self.seeds.round(|addr| active.contains(&addr)) {
            let target = self.join_target(target);
            let outcome = self.swim.announce(target, &mut self.effects);
            self.apply_effects(now, outcome);
        }
    }

    pub(super) fn tick(&mut self, at: Duration) {
        self.health.decay(at);
        self.apply_health();
        self.outbid_former_record(at);
        let view = Arc::clone(self.publication.current());
        if at >= self.next_prune {
            self.next_prune = at + PRUNE_INTERVAL;
            self.prune(at, &view);
        }
        self.request_missing_record(at, &view);
        self.request_confirmations();
        self.poll_suspicions(at);
        self.check_duplicate_name(at);
    }

    /// Removes the records (gossiped descriptions) of nodes that are no longer members, and stops contacting members
    /// that have left gracefully.
    ///
    /// Members that have left are forgotten after [`LEFT_MEMORY`]. Otherwise, nodes that join and leave under ever new
    /// names would fill the tables of members and records.
    pub(super) fn prune(&mut self, at: Duration, view: &View) {
        self.context
            .records()
            .prune(at, |node_id| view.member(node_id).is_some());
        for member in view.members.iter().filter(|member| member.has_left()) {
            self.seeds.forget(member.node_id);
            self.timers.hasten(member.gossip_addr, at + LEFT_MEMORY);
        }
    }

    /// Schedules a new view if the set of suspect members has changed. The agent polls this set once per `TICK`,
    /// because foca does not report suspicions.
    pub(super) fn poll_suspicions(&mut self, at: Duration) {
        let suspects: Vec<_> = (self.swim.iter_membership_state())
            .filter(|known| known.state() == State::Suspect)
            .map(|known| known.id().node_id)
            .collect();
        if suspects != self.suspects {
            self.suspects = suspects;
            self.publication.touch(at);
        }
    }

    /// Requests a push-pull with a member whose record (its description of itself) has not arrived by gossip.
    pub(super) fn request_missing_record(&mut self, at: Duration, view: &View) {
        if at < self.next_record_request {
            return;
        }
        self.next_record_request = at + RECORD_INTERVAL;
        let missing: Vec<_> = view
            .present()
            .filter(|member| member.record.is_none())
            .collect();
        if let Some(target) = missing.choose(&mut self.rng) {
            self.push_pull.request(target.peer_addr);
        }
    }
}
