//! The messages that a peer has not got: those that this node has dropped, and those that it has withheld. No I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;

use crate::subscription::{Topic, TopicKind};

/// A [`TopicSet`] with more topics, or with longer names in all, stands for all topics.
const TOPICS_MAX: usize = 1000;
const NAMES_BYTES_MAX: usize = 256 << 10;
/// Maximum number of channels for which [`Withheld`] keeps separate times.
const WITHHELD_MAX: usize = 256;

/// A copy that does not keep the buffer of a request in memory.
fn detached(topic: &Topic) -> Topic {
    Topic {
        kind: topic.kind,
        name: Bytes::copy_from_slice(&topic.name),
    }
}

/// A bounded set of topics.
#[derive(Clone, Default)]
pub(super) struct TopicSet {
    /// Empty if `is_all` is set.
    pub(super) topics: BTreeSet<Topic>,
    pub(super) is_all: bool,
    bytes: usize,
}

impl TopicSet {
    pub(super) fn all() -> Self {
        Self {
            is_all: true,
            ..Self::default()
        }
    }

    pub(super) fn contains(&self, topic: &Topic) -> bool {
        self.is_all || self.topics.contains(topic)
    }

    pub(super) fn insert(&mut self, topic: &Topic) {
        if !self.contains(topic) {
            self.bytes += topic.name.len();
            self.topics.insert(detached(topic));
        }
        if self.topics.len() > TOPICS_MAX || self.bytes > NAMES_BYTES_MAX {
            *self = Self::all();
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        if other.is_all {
            *self = other;
        } else {
            other.topics.iter().for_each(|it| self.insert(it));
        }
    }
}

/// When this node has last withheld a message on each channel from a peer, because it knew of no subscriber there.
pub(super) struct Withheld {
    channels: BTreeMap<Topic, Duration>,
    /// The time for all channels that are not listed.
    others: Option<Duration>,
}

impl Withheld {
    /// `last_published` is the time of the last message before this node knew the peer.
    pub(super) const fn new(last_published: Option<Duration>) -> Self {
        Self {
            channels: BTreeMap::new(),
            others: last_published,
        }
    }

    pub(super) fn record(&mut self, channel: &Topic, now: Duration) {
        if let Some(time) = self.channels.get_mut(channel) {
            *time = now;
        } else if self.channels.len() < WITHHELD_MAX {
            self.channels.insert(detached(channel), now);
        } else {
            self.others = Some(now);
        }
    }

    /// Makes room for other channels if none is left.
    pub(super) fn prune(&mut self) {
        if self.channels.len() >= WITHHELD_MAX {
            self.others = self.last(None);
            self.channels.clear();
        }
    }

    /// The time of the last message that may have been for this topic. `None` stands for all topics.
    pub(super) fn last(&self, topic: Option<&Topic>) -> Option<Duration> {
        let listed = match topic {
            None => self.channels.values().max(),
            Some(pattern) if pattern.kind == TopicKind::Pattern => {
                let channels = self.channels.iter();
                channels
                    .filter(|(it, _)| it.kind == TopicKind::Channel && pattern.matches(&it.name))
                    .map(|it| it.1)
                    .max()
            }
            Some(channel) => self.channels.get(channel),
        };
        listed.copied().max(self.others)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(kind: TopicKind, name: impl ToString) -> Topic {
        let name = name.to_string().into();
        Topic { kind, name }
    }

    #[test]
    fn a_full_set_stands_for_all_topics() {
        let (mut set, other) = (TopicSet::default(), topic(TopicKind::Channel, "other"));
        (0..TOPICS_MAX).for_each(|it| set.insert(&topic(TopicKind::Channel, it)));
        assert!(!set.contains(&other));
        set.insert(&topic(TopicKind::ShardChannel, 0));
        assert!(set.contains(&other) && set.topics.is_empty());
    }

    #[test]
    fn withheld_messages_count_for_their_topics_until_there_are_too_many_channels() {
        let (mut withheld, second) = (Withheld::new(None), Duration::from_secs(1));
        withheld.record(&topic(TopicKind::Channel, "news"), second);
        let topics = [
            topic(TopicKind::Channel, "news"),
            topic(TopicKind::Pattern, "n*"),
            topic(TopicKind::Pattern, "x*"),
            topic(TopicKind::ShardChannel, "news"),
        ];
        let times = topics.each_ref().map(|it| withheld.last(Some(it)));
        assert_eq!(times, [Some(second), Some(second), None, None]);
        (0..WITHHELD_MAX)
            .for_each(|it| withheld.record(&topic(TopicKind::Channel, it), second * 2));
        withheld.prune();
        assert_eq!(withheld.last(Some(&topics[2])), Some(second * 2));
    }
}
