//! The lines of a history file. An operation is one flat JSON object, so that line-based tools can search it. Which
//! fields it has depends on `kind`, `outcome` and `found`.
//!
//! If clients update a key atomically, its value is a list of ids. Each set or append has its own id, so the list shows
//! the order of these operations. A set replaces the list by its own id, an append adds its id at the end, and a delete
//! empties the list. For a counter, the list has a single entry: the counter's value in hexadecimal.

use std::{
    borrow::Cow,
    io::{self, Write},
};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    error::ReadError,
    header::Header,
    mark::{Mark, OwnerCopy},
    operation::{
        Change, Condition, Consistency, Degrade, NoResponse, Operation, Outcome, Purpose,
        RecordedResponse, Request, Response, TimeToLive,
    },
    version::{ValueId, Version},
};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Line<'a> {
    History(Cow<'a, Header>),
    #[serde(borrow)]
    Operation(OperationLine<'a>),
    Mark(Cow<'a, Mark>),
    Copy(Cow<'a, OwnerCopy>),
    /// Data for the program that recorded the history. The checker reads only the note's field `updates`.
    Note(Cow<'a, Value>),
}

impl Line<'_> {
    /// Writes the line. Use a buffered writer.
    ///
    /// # Errors
    /// If writing fails.
    pub fn write(&self, mut sink: impl Write) -> io::Result<()> {
        serde_json::to_writer(&mut sink, self)?;
        sink.write_all(b"\n")
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Set,
    Get,
    Delete,
    Update,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum OutcomeName {
    Ok,
    Failed,
    Unknown,
}

/// The fields of an [`Operation`] in a history file. A *get* is a read.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OperationLine<'a> {
    /// Unique number. Either all operations of a history have an id, or none has. If it is missing, the line number is
    /// the id.
    id: Option<u64>,
    /// Number of the client.
    #[serde(default)]
    client: u32,
    /// The node that received the request, as an index into [`super::Cluster::nodes`].
    node: u32,
    #[serde(borrow)]
    key: Cow<'a, str>,
    kind: Kind,
    /// The value that a set stores or a get returns. For a get of a key with atomic updates, the first of its `ids`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<ValueId>,
    /// Required for a set: time to live of the value. `"never"`, `"unrecorded"` or `{"after_ns":N}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    life: Option<TimeToLive>,
    /// Condition of an update. `"absent"`, `{"version":W}` or `{"unchanged_since_ns":N}`, where W is a version and N a
    /// time. Omit it for an unconditional update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    condition: Option<Condition>,
    /// Required for an update: `"delete"`, `{"set":V}`, `{"append":V}` or `{"add":V}`, where V is a value id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    change: Option<Change>,
    /// `one`, `quorum` or `all`.
    consistency: Consistency,
    /// `accept` if the request or the node's setting `degrade` allows success with fewer owners than the consistency
    /// level requires.
    #[serde(default, skip_serializing_if = "is_refuse")]
    degrade: Degrade,
    /// Start of the operation.
    invoked_ns: u64,
    /// End of the operation. If it never ended, the end of the history.
    completed_ns: u64,
    /// `ok`; `failed` if the request was certainly not applied; `unknown` if it may have been applied, or may still be
    /// applied later.
    outcome: OutcomeName,
    /// Required for a successful get: whether the key had a value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    found: Option<bool>,
    /// Required for a successful update: whether its condition was met and the change was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    applied: Option<bool>,
    /// Required for a successful update: number of ids in the value before the update. 0 if there was no value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    length: Option<u32>,
    /// For a get of a key with atomic updates: all ids in the value, in order. For an update that returns the previous
    /// value: all ids in that value.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    ids: Cow<'a, [ValueId]>,
    /// For a set or delete: the version that it wrote. For a get that found a value: the version of this value. For a
    /// get that found none: the newest version of the key in the reply, if any. For an update: the version of the
    /// resulting value, which replies to Redis commands omit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    version: Option<Version>,
    /// For a get that found a value: its remaining time to live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expires_in_ns: Option<u64>,
    /// For a set or delete: whether the key had a value before, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replaced: Option<bool>,
    /// Whether the reply says that it is degraded: fewer owners took part than the consistency level requires.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    degraded: bool,
    /// Number of owners that stored the write or answered the read, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    took_part: Option<u8>,
    /// Number of all owners of the key, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    owners: Option<u8>,
    /// For the outcomes `failed` and `unknown`: the error, as text.
    #[serde(default, borrow, skip_serializing_if = "str::is_empty")]
    reason: Cow<'a, str>,
    /// Why `chaos/check`, which tests real clusters, sent the request: `load`, `audit` or `probe` (see `Purpose`). The
    /// checker ignores this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    purpose: Option<Purpose>,
    /// In histories of `chaos/check`: 1 for the first attempt of a request, 2 for the first retry. The checker ignores
    /// this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    attempt: Option<u32>,
}

#[allow(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes fields by reference"
)]
fn is_refuse(degrade: &Degrade) -> bool {
    *degrade == Degrade::Refuse
}

impl<'a> From<&'a Operation> for OperationLine<'a> {
    fn from(operation: &'a Operation) -> Self {
        let (kind, value, life) = match operation.request {
            Request::Set { value, life } => (Kind::Set, Some(value), Some(life)),
            Request::Get => (Kind::Get, None, None),
            Request::Delete => (Kind::Delete, None, None),
            Request::Update { .. } => (Kind::Update, None, None),
        };
        let (condition, change) = match operation.request {
            Request::Update { condition, change } => (condition, Some(change)),
            Request::Set { .. } | Request::Get | Request::Delete => (None, None),
        };
        let mut line = Self {
            id: Some(operation.id),
            client: operation.client,
            node: operation.node,
            key: Cow::Borrowed(&operation.key),
            kind,
            value,
            life,
            condition,
            change,
            consistency: operation.consistency,
            degrade: operation.degrade,
            invoked_ns: operation.invoked_ns,
            completed_ns: operation.completed_ns,
            outcome: OutcomeName::Ok,
            found: None,
            applied: None,
            length: None,
            ids: Cow::Borrowed(&[]),
            version: None,
            expires_in_ns: None,
            replaced: None,
            degraded: false,
            took_part: None,
            owners: None,
            reason: Cow::Borrowed(""),
            purpose: operation.purpose,
            attempt: operation.attempt,
        };
        match &operation.outcome {
            Outcome::Ok(answered) => line.answer(answered),
            Outcome::Failed(unanswered) => {
                line.outcome = OutcomeName::Failed;
                line.reason = Cow::Borrowed(&unanswered.reason);
            }
            Outcome::Unknown(unanswered) => {
                line.outcome = OutcomeName::Unknown;
                line.reason = Cow::Borrowed(&unanswered.reason);
            }
        }
        line
    }
}

impl<'a> OperationLine<'a> {
    fn answer(&mut self, answered: &'a RecordedResponse) {
        self.ids = Cow::Borrowed(&answered.ids);
        self.degraded = answered.degraded;
        self.took_part = answered.took_part;
        self.owners = answered.owners;
        match answered.answer {
            Response::Written { version, replaced } => {
                self.version = Some(version);
                self.replaced = replaced;
            }
            Response::Hit {
                value,
                version,
                expires_in_ns,
            } => {
                self.found = Some(true);
                self.value = Some(value);
                self.version = Some(version);
                self.expires_in_ns = expires_in_ns;
            }
            Response::Miss { version } => {
                self.found = Some(false);
                self.version = version;
            }
            Response::Updated {
                is_applied,
                length,
                version,
            } => {
                self.applied = Some(is_applied);
                self.length = Some(length);
                self.version = version;
            }
        }
    }

    /// Converts the line to an operation. `line` is its number.
    pub(super) fn into_operation(self, line: usize) -> Result<Operation, ReadError> {
        if self.completed_ns < self.invoked_ns {
            let field = "operation.completed_ns";
            return Err(ReadError::field(line, field, "before invoked_ns"));
        }
        let request = match self.kind {
            Kind::Set => Request::Set {
                value: required(self.value, line, "value", "set")?,
                life: required(self.life, line, "life", "set")?,
            },
            Kind::Get => Request::Get,
            Kind::Delete => Request::Delete,
            Kind::Update => Request::Update {
                condition: self.condition,
                change: required(self.change, line, "change", "update")?,
            },
        };
        let outcome = match self.outcome {
            OutcomeName::Ok => Outcome::Ok(RecordedResponse {
                answer: self.answer_to(request, line)?,
                ids: self.ids.into_owned(),
                degraded: self.degraded,
                took_part: self.took_part,
                owners: self.owners,
            }),
            OutcomeName::Failed => Outcome::Failed(NoResponse {
                reason: self.reason.into_owned(),
            }),
            OutcomeName::Unknown => Outcome::Unknown(NoResponse {
                reason: self.reason.into_owned(),
            }),
        };
        Ok(Operation {
            id: self.id.unwrap_or(line as u64),
            client: self.client,
            node: self.node,
            key: self.key.into_owned(),
            request,
            consistency: self.consistency,
            degrade: self.degrade,
            invoked_ns: self.invoked_ns,
            completed_ns: self.completed_ns,
            outcome,
            purpose: self.purpose,
            attempt: self.attempt,
        })
    }

    fn answer_to(&self, request: Request, line: usize) -> Result<Response, ReadError> {
        let version = self.version;
        Ok(match request {
            Request::Update { .. } => Response::Updated {
                is_applied: required(self.applied, line, "applied", "successful update")?,
                length: required(self.length, line, "length", "successful update")?,
                version,
            },
            Request::Set { .. } | Request::Delete => Response::Written {
                version: required(version, line, "version", "successful write")?,
                replaced: self.replaced,
            },
            Request::Get => {
                if !required(self.found, line, "found", "successful get")? {
                    return Ok(Response::Miss { version });
                }
                Response::Hit {
                    value: required(self.value, line, "value", "get that found a value")?,
                    version: required(version, line, "version", "get that found a value")?,
                    expires_in_ns: self.expires_in_ns,
                }
            }
        })
    }
}

/// Returns the value of a field, or an error if it is missing. `of` names the operations that must have the field.
fn required<T>(value: Option<T>, line: usize, field: &str, of: &str) -> Result<T, ReadError> {
    value.ok_or_else(|| {
        let message = format!("missing, but required for every {of}");
        ReadError::field(line, format!("operation.{field}"), message)
    })
}
