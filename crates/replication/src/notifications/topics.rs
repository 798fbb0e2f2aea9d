//! The subscriptions of a node's clients, and what the node knows of the subscriptions at a peer. No I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;

use super::{ClientId, gaps::TopicSet};
use crate::subscription::{Topic, TopicKind};

/// A node with more topics than this, or with longer names in all, asks its peers for all messages instead of listing
/// the topics. It lists them again when both are below half of these limits.
const LISTED_TOPICS_MAX: usize = 1000;
const LISTED_BYTES_MAX: usize = 1 << 20;
/// Maximum size in bytes of the names that one node contributes to a list of topics.
const NAMES_BYTES_MAX: usize = 4 << 20;

/// A message on its way to the subscribers of one topic.
pub struct Delivery<'a> {
    /// The channel or pattern of the subscription.
    pub topic: &'a Topic,
    pub channel: &'a Bytes,
    pub message: &'a Bytes,
    /// The message in each of two client protocols. The first subscriber that needs an encoding stores it here for the
    /// later ones.
    pub encodings: [Option<Bytes>; 2],
}

pub trait Subscriber: Send + Sync + 'static {
    /// Queues a message for the client, without blocking.
    fn deliver(&self, delivery: &mut Delivery<'_>);

    /// The client may have missed a message for this topic. Delivers no further message, and closes its connection without
    /// blocking. Returns whether this call has closed it.
    fn close(&self, topic: &Topic) -> bool;
}

/// What peers have to learn after a change of the subscriptions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Announcement {
    Nothing,
    /// The topic was added or removed.
    Topic,
    /// The node has switched between listing its topics and asking for all messages.
    AllTopics,
}

type Subscribers = BTreeMap<ClientId, Arc<dyn Subscriber>>;

#[derive(Default)]
pub(super) struct Subscriptions {
    topics: BTreeMap<Topic, Subscribers>,
    /// Number of topics of each kind.
    kinds: [usize; 3],
    /// Total length of the topics' names.
    bytes: usize,
    /// Whether this node has too many topics to list them.
    wants_all: bool,
}

impl Subscriptions {
    pub(super) fn len(&self) -> usize {
        self.topics.len()
    }

    pub(super) const fn count_of_kind(&self, kind: TopicKind) -> usize {
        self.kinds[kind as usize]
    }

    pub(super) fn add(
        &mut self,
        topic: &Topic,
        id: ClientId,
        subscriber: &Arc<dyn Subscriber>,
    ) -> Announcement {
        let subscribers = self.topics.entry(topic.clone()).or_default();
        let is_new = subscribers.is_empty();
        subscribers.insert(id, Arc::clone(subscriber));
        if !is_new {
            return Announcement::Nothing;
        }
        self.kinds[topic.kind as usize] += 1;
        self.bytes += topic.name.len();
        self.announcement()
    }

    pub(super) fn remove(&mut self, topic: &Topic, id: ClientId) -> Announcement {
        let Some(subscribers) = self.topics.get_mut(topic) else {
            return Announcement::Nothing;
        };
        subscribers.remove(&id);
        if !subscribers.is_empty() {
            return Announcement::Nothing;
        }
        self.topics.remove(topic);
        self.kinds[topic.kind as usize] -= 1;
        self.bytes -= topic.name.len();
        self.announcement()
    }

    fn announcement(&mut self) -> Announcement {
        let divisor = if self.wants_all { 2 } else { 1 };
        let wants_all = self.topics.len() > LISTED_TOPICS_MAX / divisor
            || self.bytes > LISTED_BYTES_MAX / divisor;
        match (std::mem::replace(&mut self.wants_all, wants_all), wants_all) {
            (true, true) => Announcement::Nothing,
            (false, false) => Announcement::Topic,
            (true, false) | (false, true) => Announcement::AllTopics,
        }
    }

    /// The topics to announce to peers. `None` if this node wants all messages.
    pub(super) fn listed(&self) -> Option<impl Iterator<Item = &Topic>> {
        (!self.wants_all).then(|| self.topics.keys())
    }

    /// The topics that a message on `channel` reaches, with their subscribers.
    fn reached<'a>(
        &'a self,
        channel: &'a Topic,
    ) -> impl Iterator<Item = (&'a Topic, &'a Subscribers)> {
        let patterns = self.topics.range(Topic::patterns_for(channel));
        let matching = patterns.filter(|(pattern, _)| pattern.matches(&channel.name));
        self.topics
            .get_key_value(channel)
            .into_iter()
            .chain(matching)
    }

    /// Passes a message to the subscribers of its channel and of matching patterns. Returns their number.
    pub(super) fn deliver(&self, channel: &Topic, message: &Bytes) -> u64 {
        let mut count = 0;
        for (topic, subscribers) in self.reached(channel) {
            let mut delivery = Delivery {
                topic,
                channel: &channel.name,
                message,
                encodings: [None, None],
            };
            subscribers
                .values()
                .for_each(|it| it.deliver(&mut delivery));
            count += subscribers.len() as u64;
        }
        count
    }

    /// Closes the subscribers that a message on this channel would reach. Returns their number.
    pub(super) fn close_reached(&self, channel: &Topic) -> usize {
        self.reached(channel).map(close).sum()
    }

    /// Closes the subscribers of some topics. Returns their number.
    pub(super) fn close_where(&self, is_affected: impl Fn(&Topic) -> bool) -> usize {
        let affected = self.topics.iter().filter(|it| is_affected(it.0));
        affected.map(close).sum()
    }

    pub(super) fn topic_set(&self) -> TopicSet {
        let mut set = TopicSet::default();
        self.topics.keys().for_each(|it| set.insert(it));
        set
    }

    /// The number that [`Self::deliver`] would return.
    pub(super) fn reach(&self, channel: &Topic) -> u64 {
        self.reached(channel).map(|(_, it)| it.len() as u64).sum()
    }

    /// Number of subscribers of exactly this topic.
    pub(super) fn count(&self, topic: &Topic) -> u64 {
        self.topics.get(topic).map_or(0, |it| it.len() as u64)
    }

    /// The names of the topics that have the kind of `filter`, and match its name as a pattern. The list ends at
    /// [`NAMES_BYTES_MAX`].
    pub(super) fn names(&self, filter: &Topic) -> Vec<Bytes> {
        let topics = self.topics.keys();
        let topics =
            topics.filter(|topic| topic.kind == filter.kind && filter.matches(&topic.name));
        let mut bytes = 0;
        let names = topics.map(|topic| topic.name.clone()).take_while(|name| {
            bytes += name.len() + size_of::<u32>();
            bytes <= NAMES_BYTES_MAX
        });
        names.collect()
    }
}

fn close((topic, subscribers): (&Topic, &Subscribers)) -> usize {
    subscribers.values().filter(|it| it.close(topic)).count()
}

/// The topics that have subscribers at a peer. `None` if they are unknown or too many. The peer then gets all messages.
#[derive(Default)]
pub(super) struct PeerTopics(pub(super) Option<BTreeSet<Topic>>);

impl PeerTopics {
    /// Whether the peer may have a subscriber for a message on this channel.
    pub(super) fn wants(&self, channel: &Topic) -> bool {
        self.0.as_ref().is_none_or(|topics| {
            let mut patterns = topics.range(Topic::patterns_for(channel));
            topics.contains(channel) || patterns.any(|pattern| pattern.matches(&channel.name))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[derive(Default)]
    struct Inbox(Mutex<Vec<Bytes>>);

    impl Subscriber for Inbox {
        fn deliver(&self, delivery: &mut Delivery<'_>) {
            self.0.lock().unwrap().push(delivery.topic.name.clone());
        }

        fn close(&self, _: &Topic) -> bool {
            true
        }
    }

    fn topic(kind: TopicKind, name: impl Into<String>) -> Topic {
        let name = name.into().into();
        Topic { kind, name }
    }

    #[test]
    fn patterns_match_channels_but_not_shard_channels() {
        let (mut subscriptions, inbox) = (Subscriptions::default(), Arc::new(Inbox::default()));
        let topics = [
            topic(TopicKind::Channel, "news"),
            topic(TopicKind::Pattern, "n*"),
            topic(TopicKind::Pattern, "x*"),
        ];
        for topic in &topics {
            subscriptions.add(topic, 1, &(Arc::clone(&inbox) as _));
        }
        let shard_channel = topic(TopicKind::ShardChannel, "news");
        assert_eq!(subscriptions.deliver(&topics[0], &Bytes::new()), 2);
        assert_eq!(subscriptions.deliver(&shard_channel, &Bytes::new()), 0);
        assert_eq!(*inbox.0.lock().unwrap(), ["news", "n*"]);
        let at_peer = PeerTopics(Some(topics.into()));
        assert!(at_peer.wants(&topic(TopicKind::Channel, "xyz")));
        assert!(!at_peer.wants(&topic(TopicKind::Channel, "abc")));
        assert!(!at_peer.wants(&shard_channel));
        assert!(PeerTopics::default().wants(&shard_channel));
    }

    #[test]
    fn too_many_topics_are_not_listed_until_half_of_them_are_gone() {
        let (mut subscriptions, inbox) =
            (Subscriptions::default(), Arc::new(Inbox::default()) as _);
        let channel = |number: usize| topic(TopicKind::Channel, number.to_string());
        let added: Vec<_> = (0..1002)
            .map(|it| subscriptions.add(&channel(it), 1, &inbox))
            .collect();
        let expected = [
            Announcement::Topic,
            Announcement::AllTopics,
            Announcement::Nothing,
        ];
        assert_eq!(added[999..], expected);
        assert!(subscriptions.listed().is_none());
        let mut removed = (0..1002).map(|it| subscriptions.remove(&channel(it), 1));
        assert_eq!(
            removed.position(|it| it == Announcement::AllTopics),
            Some(501)
        );
        assert_eq!(subscriptions.listed().map(Iterator::count), Some(500));
    }
}
