//! Publish and subscribe across the cluster. A message goes to the peers that may have subscribers for it.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use shard_cache_proto::peer::{
    Receipt,
    notice::{Kind, Publication},
};
use tokio::sync::oneshot;

use super::{
    ClientId, Notifications, Topic, TopicKind,
    peer::{OnReceipt, Peer},
    state::State,
    topics::{Announcement, Subscriber},
    wire::{self, encode_topic},
};
use crate::telemetry::traces::{KeyValue, SpanKind, SpanScope};

impl Notifications {
    /// Adds subscriptions, which receive messages at once. The future completes when all responsive peers know of them.
    pub fn subscribe(
        &self,
        topics: &[Topic],
        id: ClientId,
        subscriber: &Arc<dyn Subscriber>,
    ) -> impl Future<Output = ()> + Send + use<'_> {
        let state = &mut *self.state();
        self.meet_members(state);
        for topic in topics {
            let announcement = state.subscriptions.add(topic, id, subscriber);
            self.announce(state, announcement, Kind::Subscribe(encode_topic(topic)));
        }
        // Notices arrive in order, so this receipt confirms all earlier ones, including those of other subscribers.
        let last = topics.last().map(|topic| Kind::Count(encode_topic(topic)));
        let awaited = last.map_or(Vec::new(), |it| self.ask_peers(state, &it, |_| true, None));
        async move {
            self.await_receipts(awaited).await;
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
        self.count(notice, |peer| peer.topics.wants(channel), trace)
    }

    /// The number of subscribers in the cluster that a message on this channel would reach.
    pub async fn reach(&self, channel: &Topic) -> u64 {
        self.count(Kind::Reach(encode_topic(channel)), |_| true, None)
            .await
    }

    /// The number of subscribers of a topic in the cluster.
    pub async fn subscribers(&self, topic: &Topic) -> u64 {
        self.count(Kind::Count(encode_topic(topic)), |_| true, None)
            .await
    }

    /// The topics in the cluster that have the kind of `filter`, and match its name as a pattern.
    pub async fn topic_names(&self, filter: &Topic) -> BTreeSet<Bytes> {
        let (own, awaited) = self.ask_all(Kind::List(encode_topic(filter)), |_| true, None);
        let receipts = self.await_receipts(awaited).await.into_iter();
        receipts.chain([own]).flat_map(|it| it.names).collect()
    }

    /// Number of topics of a kind that have subscribers on this node.
    pub fn count_own_topics(&self, kind: TopicKind) -> usize {
        self.state().subscriptions.count_of_kind(kind)
    }

    fn count<F: Fn(&Peer) -> bool>(
        &self,
        notice: Kind,
        is_wanted: F,
        trace: Option<&SpanScope>,
    ) -> impl Future<Output = u64> + Send + use<'_, F> {
        let (own, awaited) = self.ask_all(notice, is_wanted, trace);
        async move {
            let receipts = self.await_receipts(awaited).await;
            own.subscribers + receipts.iter().map(|it| it.subscribers).sum::<u64>()
        }
    }

    /// Sends a notice to this node and to the peers that want it. Returns this node's receipt, and those to wait for.
    pub(super) fn ask_all(
        &self,
        notice: Kind,
        is_wanted: impl Fn(&Peer) -> bool,
        trace: Option<&SpanScope>,
    ) -> (Receipt, Vec<oneshot::Receiver<Receipt>>) {
        let state = &mut *self.state();
        self.meet_members(state);
        let awaited = self.ask_peers(state, &notice, is_wanted, trace);
        (self.handle(state, self.context.own, notice), awaited)
    }

    fn ask_peers(
        &self,
        state: &mut State,
        notice: &Kind,
        is_wanted: impl Fn(&Peer) -> bool,
        trace: Option<&SpanScope>,
    ) -> Vec<oneshot::Receiver<Receipt>> {
        let mut awaited = Vec::new();
        for (node, peer) in state.peers.iter_mut().filter(|(_, peer)| is_wanted(peer)) {
            let on_receipt =
                if peer.is_responsive(self.context.clock.monotonic(), self.settings.peer_wait) {
                    let (sender, receiver) = oneshot::channel();
                    awaited.push(receiver);
                    let span = trace.filter(|it| it.admit_part()).map(|scope| {
                        let name = self
                            .context
                            .map
                            .names
                            .of(&self.context.view.borrow(), *node);
                        let mut span = scope.child("peer.publish", SpanKind::Client);
                        span.note([KeyValue::new("shard_cache.peer.name", name)]);
                        span
                    });
                    OnReceipt::Send(sender, span)
                } else {
                    OnReceipt::Ignore
                };
            peer.send(notice.clone(), on_receipt);
        }
        awaited
    }
}
