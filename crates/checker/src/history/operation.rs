//! A request and its outcome. `OperationLine` in `lines.rs` has the fields of an operation in a history file.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::version::{ValueId, Version};

/// One attempt of one request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation {
    pub id: u64,
    /// Number of the client that sent the request. A client may have several operations in flight.
    pub client: u32,
    /// The node that received the request, as an index into [`super::Cluster::nodes`].
    pub node: u32,
    pub key: String,
    pub request: Request,
    /// The effective consistency level. If the request named no level, this is the cluster's default level.
    pub consistency: Consistency,
    /// Whether the request or the node's setting `degrade` allows success with fewer owners than `consistency`
    /// requires.
    pub degrade: Degrade,
    pub invoked_ns: u64,
    /// Time of the reply, or of the client's timeout. If the request was still pending when the history ended, the time
    /// of that end.
    pub completed_ns: u64,
    pub outcome: Outcome,
    /// Why the request was sent. Only the chaos tool records the purpose and the attempt. The checks ignore both.
    pub purpose: Option<Purpose>,
    /// Number of the attempt, starting at 1. The retry of a write uses a new key. The retry of a read uses the same
    /// key.
    pub attempt: Option<u32>,
}

/// Why the chaos tool (`chaos/check`, which injects faults into real clusters) sent a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    Load,
    /// Final read of all keys at every node.
    Audit,
    /// A request during faults that tests a single slot, or data that a node has just copied.
    Probe,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Request {
    Set {
        value: ValueId,
        life: TimeToLive,
    },
    Get,
    Delete,
    /// An atomic update, which is applied if its condition is met. The value that it stores never expires.
    Update {
        condition: Option<Condition>,
        change: Change,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// The key has no value.
    Absent,
    /// The value has this version.
    Version(Version),
    /// The key has not changed since this time, at which the client received the reply to the Redis command WATCH.
    UnchangedSinceNs(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    Set(ValueId),
    Delete,
    /// Adds a number to a counter. For counters, a `ValueId` is the number itself. A key without a value counts as 0.
    Add(ValueId),
    /// Appends an id to the value, which is a list of ids.
    Append(ValueId),
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absent => f.write_str("absent"),
            Self::Version(version) => write!(f, "version {version}"),
            Self::UnchangedSinceNs(since_ns) => write!(f, "unchanged since {since_ns} ns"),
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Set(value) => write!(f, "set {value}"),
            Self::Delete => f.write_str("delete"),
            Self::Add(number) => write!(f, "add {number}"),
            Self::Append(value) => write!(f, "append {value}"),
        }
    }
}

impl Request {
    /// The value that the request writes.
    pub const fn value(self) -> Option<ValueId> {
        match self {
            Self::Set { value, .. } => Some(value),
            Self::Get | Self::Delete | Self::Update { .. } => None,
        }
    }

    pub const fn is_plain_write(self) -> bool {
        matches!(self, Self::Set { .. } | Self::Delete)
    }

    pub const fn is_write(self) -> bool {
        match self {
            Self::Set { .. } | Self::Delete | Self::Update { .. } => true,
            Self::Get => false,
        }
    }
}

/// Time to live of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename = "Life", rename_all = "snake_case")]
pub enum TimeToLive {
    /// The value stays until it is deleted or evicted.
    Never,
    /// The cluster's default, which the recorder does not know. The value may expire at any time.
    Unrecorded,
    /// Nanoseconds, counted from the time at which the coordinator assigns the version.
    AfterNs(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    One,
    /// A read or write quorum.
    Quorum,
    All,
}

/// Whether fewer owners may take part than the consistency level requires.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Degrade {
    /// If too few owners take part, the request fails.
    #[default]
    Refuse,
    /// One owner suffices, and the reply says that it is degraded.
    Accept,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    Ok(RecordedResponse),
    /// The request was certainly not applied. This includes reads without a reply, because reads change nothing.
    Failed(NoResponse),
    /// May have been applied, or may be applied later.
    Unknown(NoResponse),
}

/// Why there was no reply.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NoResponse {
    /// Explanation as text. May be empty.
    pub reason: String,
}

/// A reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordedResponse {
    pub answer: Response,
    /// For keys with atomic updates: the ids in the value, in the order in which they were appended. For a read, this
    /// is the returned value. For an update, it is the value before the update. Empty if the reply does not include the
    /// ids.
    pub ids: Vec<ValueId>,
    /// Whether the reply is marked as degraded: fewer owners took part than the consistency level requires.
    pub degraded: bool,
    /// Number of owners that stored a write or answered a read. `None` if not recorded.
    pub took_part: Option<u8>,
    /// Number of owners in the configuration that served the request. `None` if not recorded.
    pub owners: Option<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Response {
    /// Reply to a set or a delete.
    Written {
        version: Version,
        /// Whether an owner held a live value before. `None` if not recorded.
        replaced: Option<bool>,
    },
    /// Reply to a read that found a value.
    Hit {
        value: ValueId,
        version: Version,
        /// Remaining time to live. `None` if the value never expires, or if this was not recorded.
        expires_in_ns: Option<u64>,
    },
    /// Reply to a read that found no value.
    Miss {
        /// The newest version that the answering owners know, if any.
        version: Option<Version>,
    },
    /// Reply to an atomic update.
    Updated {
        /// Whether the condition was met and the change was made.
        is_applied: bool,
        /// Number of ids in the previous value. 0 without a previous value.
        length: u32,
        /// Version of the resulting value. `None` if there is no value, or if the reply does not include the version.
        version: Option<Version>,
    },
}

/// A reply that is not degraded, without the optional details.
impl From<Response> for Outcome {
    fn from(answer: Response) -> Self {
        Self::Ok(RecordedResponse {
            answer,
            ids: Vec::new(),
            degraded: false,
            took_part: None,
            owners: None,
        })
    }
}

impl Operation {
    /// Start, in whole microseconds.
    pub const fn begun_us(&self) -> u64 {
        self.invoked_ns / 1_000
    }

    /// End, in whole microseconds.
    pub const fn ended_us(&self) -> u64 {
        self.completed_ns / 1_000
    }

    /// The value that a read returned.
    pub fn found(&self) -> Option<ValueId> {
        match self.answered()?.answer {
            Response::Hit { value, .. } => Some(value),
            Response::Written { .. } | Response::Miss { .. } | Response::Updated { .. } => None,
        }
    }

    pub const fn answered(&self) -> Option<&RecordedResponse> {
        match &self.outcome {
            Outcome::Ok(answered) => Some(answered),
            Outcome::Failed(_) | Outcome::Unknown(_) => None,
        }
    }

    /// Whether the guarantees G1, G3, G4 and G5 of `docs/consistency.md` apply to the operation: it succeeded at the
    /// level `Quorum` or `All`, and was not degraded.
    pub fn is_covered(&self) -> bool {
        let by_quorum = match self.consistency {
            Consistency::One => false,
            Consistency::Quorum | Consistency::All => true,
        };
        by_quorum && self.answered().is_some_and(|answered| !answered.degraded)
    }

    /// Whether the request has the level `Quorum` or `All`, and does not accept degradation.
    pub fn requires_quorum(&self) -> bool {
        self.consistency != Consistency::One && self.degrade == Degrade::Refuse
    }

    /// The version of an acknowledged write.
    pub fn written_version(&self) -> Option<Version> {
        match self.answered()?.answer {
            Response::Written { version, .. } => Some(version),
            Response::Updated {
                is_applied,
                version,
                ..
            } => version.filter(|_| is_applied),
            Response::Hit { .. } | Response::Miss { .. } => None,
        }
    }

    /// The newest version in the reply.
    pub fn seen_version(&self) -> Option<Version> {
        match self.answered()?.answer {
            Response::Written { version, .. } | Response::Hit { version, .. } => Some(version),
            Response::Miss { version } | Response::Updated { version, .. } => version,
        }
    }

    /// Whether the operation was certainly not applied.
    pub const fn surely_had_no_effect(&self) -> bool {
        matches!(self.outcome, Outcome::Failed(_))
    }
}
