//! Client requests, and the names of keys, values and versions in a history (the record of a run that the checker
//! reads).
//!
//! A value contains a number, its *id*, by which the checker finds the write that stored it.

use std::time::Duration;

use bytes::Bytes;
use shard_cache_node::store::Value;

use crate::history::{Consistency, Degrade, Request, ValueId, Version};

/// Longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 1024;
/// Size in bytes of the smallest value that is not empty. It consists of an id.
pub const VALUE_BYTES_MIN: usize = 8;
/// The id that identifies all empty values, because they have no room for an id.
pub const EMPTY_ID: ValueId = ValueId(u64::MAX);

/// Keys are numbered, and those from this number on receive atomic updates. Among them, even keys hold a list of value
/// ids, and odd keys hold a decimal counter.
pub const UPDATED: u32 = 1 << 24;

const SHORT_KEY: u32 = 1;
const LONG_KEY: u32 = 2;

#[derive(Clone, Copy, Debug)]
pub struct ClientRequest {
    pub node: u16,
    pub key: u32,
    pub request: Request,
    pub consistency: Consistency,
    pub degrade: Degrade,
    /// Time from the start of the request to the deadline that the client sends with it, if any.
    pub budget: Option<Duration>,
    pub value_bytes: usize,
    /// Whether the value gets the node's default time to live.
    pub by_default: bool,
    /// How long the client waits for the reply.
    pub patience: Duration,
    /// Network latency from the client to the node.
    pub there: Duration,
    /// Network latency from the node to the client.
    pub back: Duration,
}

impl ClientRequest {
    /// A read with a deadline of one second.
    pub const fn read(node: u16, key: u32, consistency: Consistency) -> Self {
        Self {
            node,
            key,
            request: Request::Get,
            consistency,
            degrade: Degrade::Refuse,
            budget: Some(Duration::from_secs(1)),
            value_bytes: VALUE_BYTES_MIN,
            by_default: false,
            patience: Duration::from_millis(1_100),
            there: Duration::from_micros(100),
            back: Duration::from_micros(100),
        }
    }

    /// Whether a read is part of a batch. The workload draws `there` at random, so this holds for half of its reads.
    pub(crate) const fn is_batched(&self) -> bool {
        self.there.subsec_micros() % 2 == 1
    }
}

/// Format of a key's values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Content {
    /// An id, padded with zeros.
    Padded,
    /// A list of ids, to which updates append.
    Ids,
    /// A decimal number, to which updates add. The history uses this number as the id of the value.
    Number,
}

impl Content {
    pub(crate) const fn of(key: u32) -> Self {
        match key {
            0..UPDATED => Self::Padded,
            UPDATED.. if key.is_multiple_of(2) => Self::Ids,
            UPDATED.. => Self::Number,
        }
    }

    /// Encodes a value. `padded` is the length in bytes of a padded value.
    pub(crate) fn bytes(self, value: ValueId, padded: usize) -> Bytes {
        match self {
            Self::Padded => {
                let mut bytes = value.0.to_be_bytes().to_vec();
                bytes.resize(padded, 0);
                bytes.into()
            }
            Self::Ids => value.0.to_be_bytes().to_vec().into(),
            Self::Number => value.0.cast_signed().to_string().into(),
        }
    }

    /// Identifies a value by its first id. Appends do not change that id, so the checker can still match the value to
    /// the write that created it.
    pub(crate) fn first_id(self, value: &Value) -> ValueId {
        let ids = self.ids(&value.slice(0..usize::MAX)).unwrap_or_default();
        ids.first()
            .copied()
            .unwrap_or_else(|| id_of(&value.slice(0..usize::MAX)))
    }

    /// All ids in the value of a key with atomic updates. Empty for other keys. `None` if the value is malformed.
    pub(crate) fn ids(self, bytes: &[u8]) -> Option<Vec<ValueId>> {
        match self {
            Self::Padded => Some(Vec::new()),
            Self::Ids => {
                let (ids, rest) = bytes.as_chunks::<8>();
                let ids = ids.iter().map(|id| ValueId(u64::from_be_bytes(*id)));
                (rest.is_empty() && !bytes.is_empty()).then(|| ids.collect())
            }
            Self::Number => {
                let number: i64 = std::str::from_utf8(bytes).ok()?.parse().ok()?;
                Some(vec![ValueId(number.cast_unsigned())])
            }
        }
    }
}

/// Name of a key. One key has the minimum length, and one the maximum length.
pub fn key_name(key: u32) -> String {
    match key {
        SHORT_KEY => "k".to_owned(),
        LONG_KEY => format!("{:-<KEY_BYTES_MAX$}", format!("key-{key}")),
        UPDATED.. => match Content::of(key) {
            Content::Padded | Content::Ids => format!("ids-{}", key - UPDATED),
            Content::Number => format!("number-{}", key - UPDATED),
        },
        _ => format!("key-{key}"),
    }
}

/// The first 8 bytes of a value, as its id.
pub(crate) fn id_of(bytes: &[u8]) -> ValueId {
    let id = bytes.first_chunk::<8>();
    id.map_or(EMPTY_ID, |id| ValueId(u64::from_be_bytes(*id)))
}

/// Converts a version to the history's format.
pub fn version_of(version: shard_cache_node::version::Version) -> Version {
    let stamp = version.stamp;
    Version::new(stamp.millis(), u32::from(stamp.counter()), version.writer)
}
