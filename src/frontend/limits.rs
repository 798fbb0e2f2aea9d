//! Limits on the size and duration of client requests.
//!
//! [`MessageLimit`] is the size limit for the request messages of one gRPC method. It is the configured limit of the
//! largest field, such as the value of a Set, plus an allowance for the other fields. The node rejects a longer message
//! before it reads it. The error names the setting that limits the field.

use std::{fmt, time::Duration};

use crate::config::{Isolation, Reads};
use crate::coordinator::Degrade;

/// Allowance for all fields of a request message except key and value, in bytes.
pub(crate) const MESSAGE_SLACK: usize = 64 * 1024;

/// Limits for client requests, from the configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Longest key, in bytes.
    pub max_key_size: usize,
    /// Largest value, in bytes.
    pub max_value_size: usize,
    /// Largest value of a Redis client, in bytes. `None` if `max_value_size` applies.
    pub max_resp_value_size: Option<usize>,
    /// Time budget of requests without a timeout.
    pub request_timeout: Duration,
    /// Longest time budget. Longer timeouts are reduced to it.
    pub max_request_timeout: Duration,
    /// Default for requests that do not set `degrade`: whether fewer owners may serve them than their consistency level
    /// requires.
    pub degrade: Degrade,
    /// Maximum number of items in a batch.
    pub max_batch_items: usize,
    /// Largest batch request, and largest response to a batch of reads, in bytes.
    pub max_batch_bytes: usize,
    /// CPU time after which a Lua script is stopped.
    pub script_timeout: Duration,
    pub isolation: Isolation,
    /// How gRPC and HTTP clients read.
    pub reads: Reads,
    /// How Redis clients read, unless their user has another setting.
    pub resp_reads: Reads,
    /// Duration from which SLOWLOG lists a Redis command.
    pub slowlog_threshold: Duration,
}

impl Limits {
    /// Whether an owner may answer the reads of gRPC and HTTP clients from its own copy.
    pub(crate) fn accepts_local(&self) -> bool {
        self.reads == Reads::Local
    }

    /// Maximum number of bytes that the node reads of an HTTP body. The limit exceeds the largest valid value, so that
    /// the node can read a moderately oversized value to its end and name its size in the error.
    #[must_use]
    pub fn message_size_max(&self) -> usize {
        self.max_value_size
            .saturating_mul(2)
            .saturating_add(self.max_key_size + MESSAGE_SLACK)
    }

    /// A value of this size is allowed for all clients.
    #[must_use]
    pub fn smallest_value_limit(&self) -> usize {
        self.max_value_size
            .min(self.max_resp_value_size.unwrap_or(usize::MAX))
    }

    #[cfg(test)]
    pub(crate) fn for_tests() -> Self {
        Self {
            max_key_size: 1024,
            max_value_size: 1024 * 1024,
            max_resp_value_size: None,
            request_timeout: Duration::from_millis(500),
            max_request_timeout: Duration::from_secs(30),
            degrade: Degrade::Refuse,
            script_timeout: Duration::from_millis(100),
            isolation: Isolation::Atomic,
            reads: Reads::Quorum,
            resp_reads: Reads::Quorum,
            slowlog_threshold: Duration::from_millis(10),
            max_batch_items: 100,
            max_batch_bytes: 64 * 1024,
        }
    }
}

pub(crate) const MAX_KEY_SIZE: &str = "server.cache.max_key_size";
pub(crate) const MAX_VALUE_SIZE: &str = "server.cache.max_value_size";
pub(crate) const MAX_RESP_VALUE_SIZE: &str = "server.resp.max_value_size";
pub(crate) const MAX_BATCH_ITEMS: &str = "server.limits.max_batch_items";
pub(crate) const MAX_BATCH_BYTES: &str = "server.limits.max_batch_bytes";

/// The size limit for the request messages of a gRPC method.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MessageLimit {
    largest: MainField,
    /// Largest size of the main field, in bytes.
    max: usize,
    /// Allowance for the other fields, in bytes.
    rest: usize,
}

/// The field that makes up most of a long message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum MainField {
    Key,
    Value,
    Batch,
    /// The message has no long field.
    Message,
}

impl MessageLimit {
    /// For a message with a key.
    pub(crate) const fn of_key(limits: &Limits) -> Self {
        Self::new(MainField::Key, limits.max_key_size, MESSAGE_SLACK)
    }

    /// For a message with a key and a value.
    pub(crate) const fn of_value(limits: &Limits) -> Self {
        let rest = limits.max_key_size.saturating_add(MESSAGE_SLACK);
        Self::new(MainField::Value, limits.max_value_size, rest)
    }

    /// For a message with a key, a new value and an expected value.
    pub(crate) const fn of_update(limits: &Limits) -> Self {
        let one = Self::of_value(limits);
        Self::new(MainField::Value, limits.max_value_size, one.bytes_max())
    }

    /// For a message with many keys or values.
    pub(crate) const fn of_batch(limits: &Limits) -> Self {
        Self::new(MainField::Batch, limits.max_batch_bytes, MESSAGE_SLACK)
    }

    /// For a message with only names and numbers.
    pub(crate) const fn of_small() -> Self {
        Self::new(MainField::Message, MESSAGE_SLACK, 0)
    }

    const fn new(largest: MainField, max: usize, rest: usize) -> Self {
        Self { largest, max, rest }
    }

    /// Largest size of the message, in bytes.
    pub(crate) const fn bytes_max(&self) -> usize {
        self.max.saturating_add(self.rest)
    }

    /// The field that errors name if the message is too long.
    pub(crate) const fn field(&self) -> &'static str {
        match self.largest {
            MainField::Key => "key",
            MainField::Value => "value",
            MainField::Batch => "batch",
            MainField::Message => "message",
        }
    }
}

impl fmt::Display for MessageLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { largest, max, .. } = self;
        match largest {
            MainField::Key => write!(f, "a key may have at most {max} ({MAX_KEY_SIZE})"),
            MainField::Value => write!(f, "a value may have at most {max} ({MAX_VALUE_SIZE})"),
            MainField::Batch => write!(f, "a batch may have at most {max} ({MAX_BATCH_BYTES})"),
            MainField::Message => write!(f, "it may have at most {max}"),
        }
    }
}
