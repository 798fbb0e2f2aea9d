//! What clients can subscribe to, and why a node refuses a subscription.

use std::ops::Range;

use bytes::Bytes;
use thiserror::Error;

use crate::pattern::Pattern;

/// Maximum number of different prefixes on a node. Owners compare each written key with all of them.
pub const PREFIXES_MAX: usize = 1000;

/// What a client can subscribe to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Topic {
    pub kind: TopicKind,
    pub name: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TopicKind {
    Channel,
    /// All channels whose names match a glob pattern. Shard channels never match.
    Pattern,
    /// A channel of SSUBSCRIBE and SPUBLISH. These channels have a namespace of their own.
    ShardChannel,
}

impl Topic {
    /// The range that contains all patterns, if they can match `channel`. Otherwise an empty range.
    pub fn patterns_for(channel: &Self) -> Range<Self> {
        let first = |kind| Self {
            kind,
            name: Bytes::new(),
        };
        let end = match channel.kind {
            TopicKind::Channel => TopicKind::ShardChannel,
            TopicKind::Pattern | TopicKind::ShardChannel => TopicKind::Pattern,
        };
        first(TopicKind::Pattern)..first(end)
    }

    pub fn matches(&self, name: &[u8]) -> bool {
        Pattern(self.name.clone()).matches(name)
    }

    /// Whether keyspace notifications may reach the topic's subscribers.
    pub fn may_have_events(&self) -> bool {
        const PREFIX: &[u8] = b"__key";
        match self.kind {
            TopicKind::Channel => self.name.starts_with(PREFIX),
            TopicKind::Pattern => {
                let literal = self.name.iter().take_while(|it| !b"*?[\\".contains(it));
                literal.zip(PREFIX).all(|(own, wanted)| own == wanted)
            }
            TopicKind::ShardChannel => false,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("the clients of this node would track {0} prefixes: at most {PREFIXES_MAX} are allowed")]
pub struct TooManyPrefixes(pub usize);

impl TooManyPrefixes {
    /// # Errors
    /// If a node cannot watch this number of prefixes.
    pub const fn check(count: usize) -> Result<(), Self> {
        if count > PREFIXES_MAX {
            Err(Self(count))
        } else {
            Ok(())
        }
    }
}

/// The notices of a peer belong to a session that has ended. Nothing has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("the notices belong to a session that has ended")]
pub struct EndedSession;
