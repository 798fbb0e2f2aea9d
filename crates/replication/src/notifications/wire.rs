//! Converts topics and revisions to their protobuf messages, and back.

use bytes::Bytes;
use shard_cache_proto::peer::{
    self,
    notice::{Kind, Topics},
    topic::Kind as WireKind,
};

use super::{Topic, TopicKind, topics::Subscriptions};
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
    let kind = match topic.kind() {
        WireKind::Channel => TopicKind::Channel,
        WireKind::Pattern => TopicKind::Pattern,
        WireKind::ShardChannel => TopicKind::ShardChannel,
    };
    let name = Bytes::copy_from_slice(&topic.name);
    Topic { kind, name }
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
