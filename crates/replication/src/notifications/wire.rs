//! Converts topics and revisions to their protobuf messages, and back.

use std::time::Duration;

use bytes::Bytes;
use shard_cache_proto::peer::{
    self,
    notice::{Kind, Topics},
    topic::Kind as WireKind,
};

use super::{Topic, TopicKind, gaps::TopicSet, topics::Subscriptions};
use crate::{
    store::Revision,
    version::{Stamp, Version},
};

pub(super) fn encode_topic(topic: &Topic) -> peer::Topic {
    let kind = match topic.kind {
        TopicKind::Channel => WireKind::Channel,
        TopicKind::Pattern => WireKind::Pattern,
        TopicKind::ShardChannel => WireKind::ShardChannel,
    };
    peer::Topic {
        kind: kind.into(),
        name: topic.name.clone(),
    }
}

/// Copies the name, so that it does not keep the whole request in memory.
pub(super) fn decode_topic(topic: peer::Topic) -> Topic {
    Topic {
        kind: kind_of(&topic),
        name: Bytes::copy_from_slice(&topic.name),
    }
}

fn kind_of(topic: &peer::Topic) -> TopicKind {
    match topic.kind() {
        WireKind::Channel => TopicKind::Channel,
        WireKind::Pattern => TopicKind::Pattern,
        WireKind::ShardChannel => TopicKind::ShardChannel,
    }
}

/// The channel, if the notice is a message.
pub(super) fn channel_of(notice: &Kind) -> Option<Topic> {
    let Kind::Publish(publication) = notice else {
        return None;
    };
    publication.channel.as_ref().map(|it| Topic {
        kind: kind_of(it),
        name: it.name.clone(),
    })
}

pub(super) fn encode_topics(set: &TopicSet) -> Topics {
    Topics {
        all: set.is_all,
        topics: set.topics.iter().map(encode_topic).collect(),
    }
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn encode_revision(revision: Revision) -> peer::Revision {
    peer::Revision {
        stamp: revision.version.stamp.raw(),
        writer: revision.version.writer,
        ended: revision.has_ended,
    }
}

pub(super) fn decode_revision(revision: peer::Revision) -> Revision {
    Revision {
        version: Version::new(Stamp::from_raw(revision.stamp), revision.writer),
        has_ended: revision.ended,
    }
}

/// The notice that announces all topics of this node.
pub(super) fn all_topics(subscriptions: &Subscriptions) -> Kind {
    let listed = subscriptions.listed();
    Kind::Topics(Topics {
        all: listed.is_none(),
        topics: listed.into_iter().flatten().map(encode_topic).collect(),
    })
}
