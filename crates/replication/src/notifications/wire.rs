//! Converts topics and revisions to their protobuf messages, and back.

use bytes::Bytes;
use shard_cache_proto::peer::{
    self,
    notice::{Kind, Topics},
    topic::Kind as WireKind,
};

use super::topics::{Subscriptions, Topic, TopicKind};
use crate::{
    store::Revision,
    version::{Stamp, Version},
};

impl From<&Topic> for peer::Topic {
    fn from(topic: &Topic) -> Self {
        let kind = match topic.kind {
            TopicKind::Channel => WireKind::Channel,
            TopicKind::Pattern => WireKind::Pattern,
            TopicKind::ShardChannel => WireKind::ShardChannel,
        };
        Self {
            kind: kind.into(),
            name: topic.name.clone(),
        }
    }
}

impl From<peer::Topic> for Topic {
    /// Copies the name, so that it does not keep the whole request in memory.
    fn from(topic: peer::Topic) -> Self {
        let kind = match topic.kind() {
            WireKind::Channel => TopicKind::Channel,
            WireKind::Pattern => TopicKind::Pattern,
            WireKind::ShardChannel => TopicKind::ShardChannel,
        };
        let name = Bytes::copy_from_slice(&topic.name);
        Self { kind, name }
    }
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
        topics: listed.into_iter().flatten().map(Into::into).collect(),
    })
}
