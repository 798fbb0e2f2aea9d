//! Publish and subscribe across the cluster. A message goes to the peers that may have subscribers for it.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use futures_util::future::join_all;
use shard_cache_proto::peer::{
    Receipt,
    notice::{Kind, Publication},
};
use tokio::sync::oneshot;

use super::{
    ClientId, Notifications, Topic, TopicKind,
    gaps::TopicSet,
    peer::{OnReceipt, Peer},
    state::State,
    topics::{Announcement, Subscriber},
    wire::{self, encode_topic},
};
use crate::{
    clock::Monotonic,
    telemetry::traces::{KeyValue, SpanKind, SpanScope},
};

impl Notifications {
    /// Adds subscriptions, which receive messages at once. The future completes when all responsive peers know of them.
    /// If another peer withholds a message after that, the subscribers are closed.
    pub fn subscribe(
        &self,
        topics: &[Topic],
        id: ClientId,
        subscriber: &Arc<dyn Subscriber>,
    ) -> impl Future<Output = ()> + Send + use<'_> {
        let state = &mut *self.state();
        self.meet_members(state);
        if state.subscriptions.len() == 0 {
            state.unsubscribed_at = self.context.clock.monotonic();
        }
        let mut added = TopicSet::default();
        for topic in topics {
            added.insert(topic);
            let announcement = state.subscriptions.add(topic, id, subscriber);
            self.announce(state, announcement, Kind::Subscribe(encode_topic(topic)));
        }
        // Notices arrive in order, so this receipt confirms all earlier ones, including those of other subscribers.
        let last = topics.last().map(|topic| Kind::Count(encode_topic(topic)));
        let mut confirmations = Vec::new();
        for peer in state.peers.values_mut() {
            if let Some(last) = &last {
                let (node, awaited) = (peer.node, Vec::from_iter(self.ask_peer(peer, last, None)));
                confirmations.push(async move {
                    let receipts = self.await_receipts(awaited).await;
                    receipts.is_empty().then_some(node)
                });
            }
        }
        async move {
            let unconfirmed = join_all(confirmations).await;
            let (state, now) = (&mut *self.state(), self.context.clock.monotonic());
            for node in unconfirmed.into_iter().flatten() {
                if let Some(peer) = state.peers.get_mut(&node) {
                    peer.note_unannounced(added.clone(), now);
                }
            }
        }
    }

    /// Removes subscriptions. They receive no message after this call.
    pub fn unsubscribe(&self, topics: &[Topic], id: ClientId) {
        let state = &mut *self.state();
        for topic in topics {
            let announcement = state.subscriptions.remove(topic, id);
            self.announce(state, announcement, Kind::Unsubscribe(encode_topic(topic)));
        }
    }

    /// Tells all peers of a changed subscription. `of_topic` is the notice for a single topic.
    fn announce(&self, state: &mut State, announcement: Announcement, of_topic: Kind) {
        let topics = state.subscriptions.len();
        self.context.metrics.subscribed_topics.set(topics as i64);
        let notice = match announcement {
            Announcement::Nothing => return,
            Announcement::Topic => of_topic,
            Announcement::AllTopics => wire::all_topics(&state.subscriptions),
        };
        for peer in state.peers.values_mut() {
            peer.send(notice.clone(), OnReceipt::Ignore);
        }
    }

    /// Publishes a message during this call, so that messages keep the order of the calls. The future returns the number
    /// of subscribers that have got it, on this node and on the peers that answer in time. If `trace` is set, each peer that gets the message
    /// has a span below it.
    pub fn publish<'a>(
        &'a self,
        channel: &'a Topic,
        message: Bytes,
        trace: Option<&SpanScope>,
    ) -> impl Future<Output = u64> + Send + use<'a> {
        self.context.metrics.messages_published.inc();
        let notice = Kind::Publish(Publication {
            channel: Some(encode_topic(channel)),
            message,
            ..Publication::default()
        });
        let state = &mut *self.state();
        let now = self.begin_message(state);
        let awaited = self.ask_peers(state, &notice, |peer| peer.wants(channel, now), trace);
        self.sum(self.handle(state, self.context.own, notice), awaited)
    }

    /// Call this before a message is offered to the peers. Returns the present time.
    pub(super) fn begin_message(&self, state: &mut State) -> Monotonic {
        self.meet_members(state);
        *state.last_published.insert(self.context.clock.monotonic())
    }

    /// The number of subscribers in the cluster that a message on this channel would reach.
    pub async fn reach(&self, channel: &Topic) -> u64 {
        let (own, awaited) = self.ask_all(Kind::Reach(encode_topic(channel)));
        self.sum(own, awaited).await
    }

    /// The number of subscribers of a topic in the cluster.
    pub async fn subscribers(&self, topic: &Topic) -> u64 {
        let (own, awaited) = self.ask_all(Kind::Count(encode_topic(topic)));
        self.sum(own, awaited).await
    }

    /// The topics in the cluster that have the kind of `filter`, and match its name as a pattern.
    pub async fn topic_names(&self, filter: &Topic) -> BTreeSet<Bytes> {
        let (own, awaited) = self.ask_all(Kind::List(encode_topic(filter)));
        let receipts = self.await_receipts(awaited).await.into_iter();
        receipts.chain([own]).flat_map(|it| it.names).collect()
    }

    /// Like [`Self::subscribers`], for this node only.
    pub fn count_own_subscribers(&self, topic: &Topic) -> u64 {
        self.state().subscriptions.count(topic)
    }

    /// Like [`Self::topic_names`], for this node only.
    pub fn own_topic_names(&self, filter: &Topic) -> Vec<Bytes> {
        self.state().subscriptions.names(filter)
    }

    /// Number of topics of a kind that have subscribers on this node.
    pub fn count_own_topics(&self, kind: TopicKind) -> usize {
        self.state().subscriptions.count_of_kind(kind)
    }

    /// The number of subscribers in this node's receipt, and in those of the peers that answer in time.
    async fn sum(&self, own: Receipt, awaited: Vec<oneshot::Receiver<Receipt>>) -> u64 {
        let receipts = self.await_receipts(awaited).await;
        own.subscribers + receipts.iter().map(|it| it.subscribers).sum::<u64>()
    }

    /// Sends a notice to all nodes. Returns this node's receipt, and those to wait for.
    pub(super) fn ask_all(&self, notice: Kind) -> (Receipt, Vec<oneshot::Receiver<Receipt>>) {
        let state = &mut *self.state();
        self.meet_members(state);
        let awaited = self.ask_peers(state, &notice, |_| true, None);
        (self.handle(state, self.context.own, notice), awaited)
    }

    /// Sends a notice to some peers. Returns the receipts to wait for.
    pub(super) fn ask_peers(
        &self,
        state: &mut State,
        notice: &Kind,
        is_wanted: impl Fn(&mut Peer) -> bool,
        trace: Option<&SpanScope>,
    ) -> Vec<oneshot::Receiver<Receipt>> {
        let mut awaited = Vec::new();
        for peer in state.peers.values_mut() {
            if is_wanted(peer) {
                awaited.extend(self.ask_peer(peer, notice, trace));
            }
        }
        awaited
    }

    /// Sends a notice. Returns the receipt to wait for, if the peer is responsive.
    fn ask_peer(
        &self,
        peer: &mut Peer,
        notice: &Kind,
        trace: Option<&SpanScope>,
    ) -> Option<oneshot::Receiver<Receipt>> {
        let context = &self.context;
        if !peer.is_responsive(context.clock.monotonic(), self.settings.peer_wait) {
            peer.send(notice.clone(), OnReceipt::Ignore);
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        let span = trace.filter(|it| it.admit_part()).map(|scope| {
            let name = context.map.names.of(&context.view.borrow(), peer.node);
            let mut span = scope.child("peer.publish", SpanKind::Client);
            span.extend_name(&name);
            span.note([KeyValue::new("shard_cache.peer.name", name)]);
            span
        });
        peer.send(notice.clone(), OnReceipt::Send(sender, span));
        Some(receiver)
    }
}
