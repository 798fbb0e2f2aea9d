//! Closes the subscribers that may have missed a message.

use std::time::Duration;

use shard_cache_membership::{identity::NodeId, record::Phase, view::Liveness};
use shard_cache_proto::peer::{PublisherStatus, notice::Topics};

use super::{
    Notifications, Topic,
    gaps::TopicSet,
    peer::Peer,
    publisher::Loss,
    state::State,
    wire::{decode_topic, millis},
};
use crate::{clock::Monotonic, protocol::Feature};

/// Longest time for which a node that stops waits until its peers have its messages.
const FLUSH_TIME: Duration = Duration::from_secs(5);
const FLUSH_INTERVAL: Duration = Duration::from_millis(20);

/// The longest that a duration can be on the clock of another node.
fn with_drift(duration: Duration) -> Duration {
    duration + duration / 64
}

impl Notifications {
    /// Waits until the reachable peers have all messages of this node, but at most `timeout`.
    pub async fn flush(&self, timeout: Duration) {
        let clock = &self.context.clock;
        let deadline = clock.monotonic() + timeout.min(FLUSH_TIME);
        let is_pending = || {
            let state = self.state();
            let mut peers = state.peers.values();
            peers.any(|it| it.oldest_message().is_some() && !self.is_down(it.node))
        };
        while is_pending() && clock.monotonic() < deadline {
            clock.sleep(FLUSH_INTERVAL).await;
        }
    }

    /// Whether a peer skips repeated messages, and knows the other notices of that protocol version.
    pub(super) fn repeats_messages(&self, node: NodeId) -> bool {
        let view = self.context.view.borrow();
        view.member(node)
            .is_none_or(|it| it.protocol_max >= Feature::Safeguards as u8)
    }

    pub(super) fn status_for(&self, started: Monotonic, peer: &Peer) -> PublisherStatus {
        let now = self.context.clock.monotonic();
        PublisherStatus {
            uptime_millis: millis(now.saturating_sub(started)),
            is_behind: peer.is_behind(now, self.settings.peer_wait / 2),
        }
    }

    /// Whether a message of this age was published before this process started, and thus before all subscriptions.
    pub(super) fn precedes_start(&self, state: &State, age_millis: u64) -> bool {
        let uptime = || self.context.clock.monotonic().saturating_sub(state.started);
        age_millis > 0 && Duration::from_millis(age_millis) > with_drift(uptime())
    }

    /// Looks for peers that have ended or stay silent.
    pub(super) fn check_publishers(&self, state: &mut State, has_stalled: bool) {
        let now = self.context.clock.monotonic();
        let mut losses = Vec::new();
        for (node, peer) in &mut state.peers {
            let (is_alive, has_left) = {
                let view = self.context.view.borrow();
                view.member(*node).map_or((false, false), |it| {
                    (it.liveness == Liveness::Alive, it.has_left())
                })
            };
            if state.subscriptions.len() == 0 {
                peer.publisher.note_no_subscribers(now);
            } else if has_stalled {
                peer.publisher.note_own_stall(now);
            }
            let has_ended = has_left || self.context.transport.has_ended(*node);
            let loss = if has_ended && peer.is_failing {
                peer.publisher.end(now)
            } else {
                peer.publisher.check_silence(is_alive, now)
            };
            losses.extend(loss.map(|it| (*node, Some(it))));
        }
        for (node, loss) in losses {
            self.close_after(state, node, loss);
        }
    }

    /// Closes the subscribers that the end or the silence of a peer affects.
    pub(super) fn close_after(&self, state: &State, node: NodeId, loss: Option<Loss>) {
        let is_leaving = || {
            let view = self.context.view.borrow();
            let record = view.member(node).and_then(|it| it.record.as_ref());
            record.is_some_and(|it| it.phase == Phase::Leaving)
        };
        let closed = match loss.filter(|_| self.repeats_messages(node)) {
            Some(Loss::All) => state.subscriptions.close_where(|_| true),
            Some(Loss::Events) if self.event_flags().has_channel() && !is_leaving() => {
                state.subscriptions.close_where(Topic::may_have_events)
            }
            Some(Loss::Events) | None => 0,
        };
        self.log_closed(closed, node, "the node has ended or stays unreachable");
    }

    /// Closes the subscribers of the channels on which a node has dropped messages.
    pub(super) fn close_lost(&self, state: &State, node: NodeId, lost: Topics) {
        let closed = if lost.all {
            state.subscriptions.close_where(|_| true)
        } else {
            let channels = lost.topics.into_iter().map(decode_topic);
            channels
                .map(|it| state.subscriptions.close_reached(&it))
                .sum()
        };
        self.log_closed(closed, node, "the node could not queue them");
    }

    /// The answer to a peer that asks for withheld messages.
    pub(super) fn withheld_millis(&self, state: &State, node: NodeId, asked: Topics) -> Vec<u64> {
        let now = self.context.clock.monotonic();
        let age = |topic: Option<&Topic>| {
            let last = state
                .peers
                .get(&node)
                .and_then(|it| it.withheld.last(topic));
            last.map_or(u64::MAX, |it| millis(now.saturating_sub(it)))
        };
        if asked.all {
            return vec![age(None)];
        }
        let topics = asked.topics.into_iter().map(decode_topic);
        topics.map(|it| age(Some(&it))).collect()
    }

    /// Closes the subscribers of the topics for which a peer has withheld a message after their subscription was confirmed.
    pub(super) fn close_withheld(
        &self,
        state: &State,
        node: NodeId,
        (asked, confirmed_at): (TopicSet, Monotonic),
        ages_millis: &[u64],
    ) {
        let elapsed = self.context.clock.monotonic().saturating_sub(confirmed_at);
        let is_missed = |age: &u64| Duration::from_millis(*age) <= with_drift(elapsed);
        let mut missed = TopicSet::default();
        if asked.is_all && ages_millis.iter().any(is_missed) {
            missed = TopicSet::all();
        }
        for (topic, _) in (asked.topics.iter().zip(ages_millis)).filter(|it| is_missed(it.1)) {
            missed.insert(topic);
        }
        if missed.is_all || !missed.topics.is_empty() {
            let closed = state.subscriptions.close_where(|it| missed.contains(it));
            self.log_closed(
                closed,
                node,
                "the node learned of the subscription too late",
            );
        }
    }

    fn log_closed(&self, subscribers: usize, node: NodeId, reason: &str) {
        if subscribers > 0 {
            let peer = self.context.view.borrow().name_of(node);
            tracing::warn!(
                subscribers,
                peer,
                "closing subscribers that may have missed messages of a node: {reason}"
            );
        }
    }
}
