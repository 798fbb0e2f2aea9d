//! The commands that store one key.

use bytes::Bytes;

use super::link::command;
use crate::{
    collections::{Collection as _, Hash, flatten, has_expiring_fields, kind_of},
    rdb::{self, Contents, Settings},
    store::{ENTRY_OVERHEAD_BYTES, Form, Value},
};

/// A larger value is sent in parts, because nodes limit the size of a command.
pub(super) const WHOLE_BYTES_MAX: usize = 16 << 20;

pub(super) enum Body {
    /// The payload of DUMP.
    Payload(Bytes),
    Value(Value),
    /// The source no longer has the key.
    Absent,
}

impl Body {
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Payload(payload) => payload.len(),
            Self::Value(value) => value.size(),
            Self::Absent => 0,
        }
    }

    pub(super) fn is_stream(&self) -> bool {
        match self {
            Self::Payload(payload) => rdb::has_stream(payload),
            Self::Value(value) => kind_of(value) == Some(crate::collections::Kind::Stream),
            Self::Absent => false,
        }
    }
}

/// A key as a source has it.
pub(super) struct Found {
    pub(super) database: u64,
    pub(super) key: Bytes,
    pub(super) expires_at: Option<i64>,
    /// The error says why the key is skipped.
    pub(super) body: Result<Body, String>,
}

impl Found {
    /// The memory that a node needs for the key.
    pub(super) fn memory_bytes(&self) -> usize {
        let value_bytes = match &self.body {
            Ok(Body::Value(value)) => value.memory_bytes(),
            Ok(Body::Payload(payload)) => match rdb::restore(payload, Settings::VERBATIM) {
                Ok(Contents::Value(value)) => value.memory_bytes(),
                _ => return 0,
            },
            Ok(Body::Absent) | Err(_) => return 0,
        };
        self.key.len() + value_bytes + ENTRY_OVERHEAD_BYTES
    }
}

pub(super) fn body_of(contents: Contents) -> Result<Body, String> {
    match contents {
        Contents::Value(value) => Ok(Body::Value(value)),
        Contents::Empty => Ok(Body::Absent),
        Contents::Skipped(reason) => Err(reason.to_string()),
    }
}

/// A key to import.
pub(super) struct Import {
    pub(super) database: u8,
    pub(super) key: Bytes,
    /// In milliseconds since the Unix epoch.
    pub(super) expires_at: Option<i64>,
    pub(super) body: Body,
}

pub(super) fn text(value: impl ToString) -> Bytes {
    value.to_string().into()
}

impl Import {
    /// The earliest time at which the key may expire. A hash ends with its last field.
    pub(super) fn may_end_at(&self) -> Option<i64> {
        let of_fields = match &self.body {
            Body::Value(value) if has_expiring_fields(value) => {
                Hash::read(value).ok().and_then(|it| it.next_expiry())
            }
            _ => None,
        };
        self.expires_at
            .into_iter()
            .chain(of_fields.map(u64::cast_signed))
            .min()
    }

    /// The value, if SET stores it as it is. SET takes one round trip between nodes, and RESTORE two.
    pub(super) fn plain_string(&self) -> Option<Bytes> {
        let Body::Value(value) = &self.body else {
            return None;
        };
        kind_of(value)
            .is_none()
            .then(|| flatten(value.clone()))
            .filter(|bytes| Form::of(bytes) == value.form())
    }

    /// The command that stores the whole key. It is safe to repeat.
    pub(super) fn whole(&self) -> Vec<u8> {
        match (self.plain_string(), self.expires_at, &self.body) {
            (Some(value), None, _) => command(&[&b"SET"[..], &self.key, &value]),
            (Some(value), Some(at), _) => {
                command(&[&b"SET"[..], &self.key, &value, b"PXAT", &text(at)])
            }
            (None, _, Body::Absent) => command(&[&b"DEL"[..], &self.key]),
            (None, at, Body::Payload(payload)) => self.restore(payload, at),
            (None, at, Body::Value(value)) => {
                self.restore(&rdb::dump(value, Settings::VERBATIM), at)
            }
        }
    }

    fn restore(&self, payload: &[u8], expires_at: Option<i64>) -> Vec<u8> {
        command(&[
            &b"RESTORE"[..],
            &self.key,
            &text(expires_at.unwrap_or(0)),
            payload,
            b"REPLACE",
            b"ABSTTL",
        ])
    }
}
