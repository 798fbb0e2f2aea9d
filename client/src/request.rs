//! Types of requests and responses.

use std::time::Duration;

use bytes::Bytes;
use shard_cache_proto::cache;

use crate::error::ClientError;

/// Default limit for the length of keys, in bytes (the node setting `server.cache.max_key_size`).
pub const KEY_BYTES_MAX_DEFAULT: usize = 1024;
/// Default limit for the size of values, in bytes (the node setting `server.cache.max_value_size`).
pub const VALUE_BYTES_MAX_DEFAULT: usize = 1024 * 1024;

/// How many owners of a key must respond before a call succeeds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Consistency {
    /// The request names no level, and the node uses `QUORUM`.
    #[default]
    Default,
    /// One owner. The fastest level, but a read may return an outdated value.
    One,
    /// A read or write quorum, by default two of the three owners. A read at this level returns the newest write that
    /// was acknowledged at this level or at `ALL`.
    Quorum,
    /// All owners.
    All,
}

impl Consistency {
    pub(crate) fn to_wire(self) -> i32 {
        let wire = match self {
            Self::Default => cache::Consistency::Unspecified,
            Self::One => cache::Consistency::One,
            Self::Quorum => cache::Consistency::Quorum,
            Self::All => cache::Consistency::All,
        };
        i32::from(wire)
    }
}

/// Options of one call.
///
/// ```
/// use shard_cache_client::{CallOptions, Consistency};
///
/// let options = CallOptions { consistency: Consistency::One, ..CallOptions::default() };
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CallOptions {
    /// How many owners must respond.
    pub consistency: Consistency,
    /// Whether the call may succeed with fewer owners than `consistency` requires, but at least one. The response is
    /// then marked as `degraded`.
    pub degrade: bool,
    /// Time limit for this call. `None` uses [`ClientOptions::timeout`](crate::ClientOptions::timeout).
    pub timeout: Option<Duration>,
}

/// Time to live of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Ttl {
    /// The value of the node setting `server.cache.default_ttl`, 1 hour by default.
    #[default]
    Default,
    /// No expiry. The value stays until it is deleted or evicted.
    Never,
    /// The value expires after this time. Zero means no expiry.
    After(Duration),
}

impl Ttl {
    pub(crate) fn to_wire(self) -> Option<cache::Ttl> {
        match self {
            Self::Default => None,
            Self::Never => Some(wire_duration(Duration::ZERO)),
            Self::After(duration) => Some(wire_duration(duration)),
        }
    }
}

/// A value, as text or as bytes. Reads return it in the form in which it was written.
///
/// The form matters only to readers: `grpcurl`, for example, prints text as it is, and bytes as base64.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Value {
    /// UTF-8 text.
    Text(String),
    /// Arbitrary bytes.
    Bytes(Bytes),
}

impl Value {
    /// The value's bytes. Text is encoded as UTF-8.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Text(text) => text.as_bytes(),
            Self::Bytes(bytes) => bytes,
        }
    }

    pub(crate) fn into_wire(self) -> cache::set_request::Data {
        match self {
            Self::Text(text) => cache::set_request::Data::Value(text),
            Self::Bytes(bytes) => cache::set_request::Data::ValueBytes(bytes),
        }
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<Bytes> for Value {
    fn from(bytes: Bytes) -> Self {
        Self::Bytes(bytes)
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Bytes(bytes.into())
    }
}

/// Version of a stored value. All versions are totally ordered, and the newest one wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Version {
    /// Hybrid logical time, in milliseconds since the Unix epoch.
    pub millis: u64,
    /// Orders versions within one millisecond.
    pub counter: u32,
    /// Boot id of the node that assigned the version: a random number that changes when the node restarts or discards
    /// its data.
    pub writer: u64,
}

impl From<cache::Version> for Version {
    fn from(wire: cache::Version) -> Self {
        Self {
            millis: wire.millis,
            counter: wire.counter,
            writer: wire.writer,
        }
    }
}

impl From<Version> for cache::Version {
    fn from(version: Version) -> Self {
        Self {
            millis: version.millis,
            counter: version.counter,
            writer: version.writer,
        }
    }
}

/// An acknowledged write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Written {
    /// Version of the stored value.
    pub version: Version,
    /// Number of owners that had stored the value when the node responded.
    pub stored: u32,
    /// Whether fewer owners responded than the consistency level requires. Happens only with [`CallOptions::degrade`].
    pub degraded: bool,
}

impl TryFrom<cache::SetResponse> for Written {
    type Error = ClientError;

    fn try_from(wire: cache::SetResponse) -> Result<Self, ClientError> {
        let version = wire.version.ok_or(ClientError::bad_answer("no version"))?;
        Ok(Self {
            version: version.into(),
            stored: wire.stored,
            degraded: wire.degraded,
        })
    }
}

/// An acknowledged delete.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Deleted {
    /// Whether one of the owners that responded had a value.
    pub found: bool,
    /// Version of the tombstone, which records the delete.
    pub version: Version,
    /// Number of owners that had stored the tombstone when the node responded.
    pub stored: u32,
    /// Whether fewer owners responded than the consistency level requires. Happens only with [`CallOptions::degrade`].
    pub degraded: bool,
}

impl TryFrom<cache::DeleteResponse> for Deleted {
    type Error = ClientError;

    fn try_from(wire: cache::DeleteResponse) -> Result<Self, ClientError> {
        let version = wire.version.ok_or(ClientError::bad_answer("no version"))?;
        let found = wire
            .found
            .ok_or(ClientError::bad_answer("the field `found` is missing"))?;
        Ok(Self {
            found,
            version: version.into(),
            stored: wire.stored,
            degraded: wire.degraded,
        })
    }
}

/// The result of a read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Read {
    /// The value. `None` if the key has none (a miss).
    pub hit: Option<Hit>,
    /// Newest version of the key among the responses of its owners. Can be present on a miss, for example after a
    /// delete.
    pub version: Option<Version>,
    /// Whether fewer owners responded than the consistency level requires. Happens only with [`CallOptions::degrade`].
    pub degraded: bool,
}

/// A value that a read has found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hit {
    /// The value, in the form in which it was written.
    pub value: Value,
    /// Remaining time to live. `None` if the value does not expire.
    pub expires_in: Option<Duration>,
}

impl TryFrom<cache::GetResponse> for Read {
    type Error = ClientError;

    fn try_from(wire: cache::GetResponse) -> Result<Self, ClientError> {
        let found = wire
            .found
            .ok_or(ClientError::bad_answer("the field `found` is missing"))?;
        let hit = if found {
            let value = match wire.data {
                Some(cache::get_response::Data::Value(text)) => Value::Text(text),
                Some(cache::get_response::Data::ValueBytes(bytes)) => Value::Bytes(bytes),
                None => {
                    return Err(ClientError::bad_answer("found, but no value"));
                }
            };
            Some(Hit {
                value,
                expires_in: wire.ttl.map(expires_in),
            })
        } else {
            None
        };
        Ok(Self {
            hit,
            version: wire.version.map(Into::into),
            degraded: wire.degraded,
        })
    }
}

pub(crate) fn wire_duration(duration: Duration) -> cache::Ttl {
    cache::Ttl {
        // If the seconds do not fit into `i64`, send the maximum, which the node rejects as too long.
        seconds: i64::try_from(duration.as_secs()).unwrap_or(i64::MAX),
        nanos: i32::try_from(duration.subsec_nanos()).unwrap_or_default(),
    }
}

pub(crate) fn expires_in(wire: cache::Ttl) -> Duration {
    // Treat a negative time to live as expired.
    Duration::from_secs(u64::try_from(wire.seconds).unwrap_or_default())
        + Duration::from_nanos(u64::try_from(wire.nanos).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_ttl_has_its_own_encoding() {
        let wire = |ttl: Ttl| ttl.to_wire().map(|ttl| (ttl.seconds, ttl.nanos));
        assert_eq!(wire(Ttl::Default), None);
        assert_eq!(wire(Ttl::Never), Some((0, 0)));
        let after = Ttl::After(Duration::from_millis(1500));
        assert_eq!(wire(after), Some((1, 500_000_000)));
        let longest = wire(Ttl::After(Duration::MAX));
        assert_eq!(longest.map(|(seconds, _)| seconds), Some(i64::MAX));
    }

    #[test]
    fn a_hit_without_a_value_is_refused_and_a_miss_needs_none() {
        let read = |found| {
            let wire = cache::GetResponse {
                found: Some(found),
                ..Default::default()
            };
            Read::try_from(wire)
        };
        assert_eq!(read(false).unwrap().hit, None);
        assert_eq!(read(true).unwrap_err().code(), "BAD_ANSWER");
    }
}
