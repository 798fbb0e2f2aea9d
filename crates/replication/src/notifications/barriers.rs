//! Orders the keyspace events of a key, which different nodes publish.
//!
//! The node of a subscriber holds events back, and sends a *barrier* to all nodes. A node *passes* it after it has published
//! the events of all writes that it had begun. A write with a lower version than a held event began before that event was
//! published, so its events have then arrived.

use std::{collections::BTreeSet, time::Duration};

use shard_cache_proto::peer::{
    Notice,
    notice::{Kind, Publication},
};

use super::{
    Notifications,
    barrier_state::Barrier,
    held::Message,
    peer::OnReceipt,
    state::State,
    wire::{decode_revision, decode_topic},
};

/// A barrier waits for a write or a node this many times `server.limits.request_timeout`, like the deadline of an update. The
/// events of a slower one can arrive out of order.
const WAIT_FACTOR: u32 = 4;
/// If the held messages exceed this size in bytes, the node delivers them without waiting.
const HELD_BYTES_MAX: usize = 32 << 20;
/// Before it passes a barrier, a node examines this many records for expiry.
const EXPIRY_BUDGET: usize = 1024;

/// A write whose events are not published yet. Barriers wait until it is dropped.
pub struct OpenWrite<'a> {
    notifications: &'a Notifications,
    number: u64,
}

impl Drop for OpenWrite<'_> {
    fn drop(&mut self) {
        let state = &mut *self.notifications.state();
        state.barriers.writes.remove(&self.number);
        self.notifications.advance_barriers(state);
    }
}

impl Notifications {
    /// Call this before a write that may have events, and drop the result after they are published.
    #[cold]
    pub fn begin_write(&self) -> OpenWrite<'_> {
        let number = self
            .state()
            .barriers
            .begin_write(self.context.clock.monotonic());
        self.resume_write(number)
    }

    pub(super) const fn resume_write(&self, number: u64) -> OpenWrite<'_> {
        OpenWrite {
            notifications: self,
            number,
        }
    }

    /// Removes expired values if a peer's notices begin a barrier. Their events must precede those of later writes, which this
    /// owner may not have received yet. Call this without the lock.
    pub(super) fn expire_before(&self, notices: &[Notice]) {
        let begins_barrier = |notice: &Notice| match &notice.kind {
            Some(Kind::Publish(it)) => {
                it.revision.is_some() && self.event_flags().includes_writes()
            }
            kind => matches!(kind, Some(Kind::Barrier(_))),
        };
        let context = &self.context;
        if notices.iter().any(begins_barrier)
            && self.reports_expiries()
            && !context.wal.is_recovering()
        {
            let now_millis = context.hybrid.now(context.clock.wall_millis()).millis();
            context.store.expire(now_millis, EXPIRY_BUDGET);
        }
    }

    /// Delivers a message, or holds it back. Returns the number of its subscribers.
    pub(super) fn accept(&self, state: &mut State, publication: Publication) -> u64 {
        let revision = publication.revision.map(decode_revision);
        // Without the events of writes, those of ended values need no order.
        let ordered = revision.filter(|it| !it.has_ended || self.event_flags().includes_writes());
        let message = Message {
            channel: decode_topic(publication.channel.unwrap_or_default()),
            payload: publication.message,
            order: ordered.map(|it| (publication.key_hash, it)),
        };
        if let Some(ended) = revision.filter(|it| it.has_ended)
            && state.subscriptions.reach(&message.channel) > 0
            && !(state.reported_ends).insert(&message.channel.name, &message.payload, ended.version)
        {
            return 0;
        }
        // Other messages must not overtake the events of their publisher.
        if message.order.is_none() && state.barriers.held.len() == 0 {
            return self.deliver(state, &message);
        }
        let subscribers = state.subscriptions.reach(&message.channel);
        if subscribers > 0 {
            state.barriers.held.push(message);
        }
        if state.barriers.held.bytes() > HELD_BYTES_MAX {
            self.abandon_barrier(state, usize::MAX);
        }
        subscribers
    }

    fn deliver(&self, state: &State, message: &Message) -> u64 {
        let subscribers = state
            .subscriptions
            .deliver(&message.channel, &message.payload);
        self.context.metrics.messages_delivered.inc_by(subscribers);
        subscribers
    }

    /// Ends this node's barrier, and delivers the first `count` held messages.
    fn release(&self, state: &mut State, count: usize) {
        state.barriers.sent = None;
        for message in state.barriers.held.release(count) {
            self.deliver(state, &message);
        }
    }

    fn abandon_barrier(&self, state: &mut State, count: usize) {
        self.context.metrics.event_barriers_abandoned.inc();
        self.release(state, count);
    }

    /// Passes the barriers of all nodes, and delivers this node's held messages, as far as possible.
    pub(super) fn advance_barriers(&self, state: &mut State) {
        loop {
            self.pass_barriers(state);
            match &state.barriers.sent {
                Some(barrier) if barrier.awaited.is_empty() => self.release(state, barrier.covered),
                None if state.barriers.held.len() > 0 => self.send_barrier(state),
                _ => break,
            }
        }
        self.context
            .metrics
            .held_message_bytes
            .set(state.barriers.held.bytes() as i64);
    }

    fn pass_barriers(
        &self,
        State {
            barriers, peers, ..
        }: &mut State,
    ) {
        let oldest = barriers
            .writes
            .first_key_value()
            .map_or(u64::MAX, |it| *it.0);
        let passed = barriers
            .received
            .iter()
            .filter(|(_, (_, later))| *later <= oldest);
        for (node, number) in Vec::from_iter(passed.map(|(node, (number, _))| (*node, *number))) {
            barriers.received.remove(&node);
            match peers.get_mut(&node) {
                Some(peer) => peer.send(Kind::BarrierPassed(number), OnReceipt::Ignore),
                None => barriers.note_passed(node, number),
            }
        }
    }

    fn barrier_wait(&self) -> Duration {
        self.settings.peer_wait.saturating_mul(WAIT_FACTOR)
    }

    fn send_barrier(&self, state: &mut State) {
        self.meet_members(state);
        let (now, own, barriers) = (
            self.context.clock.monotonic(),
            self.context.own,
            &mut state.barriers,
        );
        barriers.next_barrier += 1;
        let (number, mut awaited) = (barriers.next_barrier, BTreeSet::from([own]));
        for (node, peer) in &mut state.peers {
            if peer.is_responsive(now, self.barrier_wait()) && !self.is_down(*node) {
                peer.send(Kind::Barrier(number), OnReceipt::Ignore);
                awaited.insert(*node);
            }
        }
        barriers.receive(own, number);
        barriers.sent = Some(Barrier {
            number,
            covered: barriers.held.len(),
            awaited,
            sent_at: now,
        });
    }

    /// Stops waiting for slow writes, and for slow or lost peers.
    pub(super) fn check_barriers(&self, state: &mut State) {
        let (now, barriers) = (self.context.clock.monotonic(), &mut state.barriers);
        barriers
            .writes
            .retain(|_, began| now < *began + self.barrier_wait());
        if let Some(barrier) = &mut barriers.sent {
            barrier
                .awaited
                .retain(|it| *it == self.context.own || !self.is_down(*it));
            if now >= barrier.sent_at + self.barrier_wait() {
                let covered = barrier.covered;
                self.abandon_barrier(state, covered);
            }
        }
        self.advance_barriers(state);
    }
}
