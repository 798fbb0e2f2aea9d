//! Requests to the coordinator and their results, independent of the client protocol.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use thiserror::Error;

use crate::{
    clock::Monotonic,
    clock_skew::ClockOff,
    coordinator::explanation::Explanation,
    envelope::{self, Envelope},
    key::Key,
    operation::Projection,
    store::{Body, Value},
    telemetry::{Op, traces::SpanScope},
    update::{Change, Condition, Function, NotUpdated, UnchangedReason, UpdateError},
    version::Version,
};

pub(super) const UNKNOWN: UpdateError = UpdateError::Unknown {
    stored: 0,
    needed: 1,
};
pub(super) const OUT_OF_MEMORY: UpdateError = UpdateError::NotApplied(NotUpdated::OutOfMemory);

/// Largest value in bytes that an owner includes in its first reply to a read. For a larger value, the owner returns
/// only the version, and the coordinator fetches the record with a second request.
///
/// At most `LARGE_READS_MAX` of these fetches run at a time. The memory limit for large responses (`frontend::transit`)
/// counts a value only after its response has been built, so it does not bound the memory of values that are still
/// being fetched.
pub(super) const PROMPT_VALUE_BYTES_MAX: u32 = 64 * 1024;
/// Asks an owner for the record, or only for its version if the value is longer than `PROMPT_VALUE_BYTES_MAX`.
pub(crate) const PROMPT_RECORD: Projection = Projection::RecordUpTo(PROMPT_VALUE_BYTES_MAX);

/// How many owners must take part in a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Consistency {
    One,
    /// The configured read or write quorum.
    Quorum,
    All,
}

/// Consistency, deadline and other options of one request.
#[derive(Clone, Copy, Debug)]
pub struct RequestOptions {
    /// How many owners must take part.
    pub consistency: Consistency,
    /// Whether fewer owners are accepted if the consistency level cannot be met.
    pub degrade: Degrade,
    /// When the node received the request. Durations in metrics and explanations start here.
    pub arrived: Monotonic,
    /// The request fails if it has not succeeded by this time.
    pub deadline: Monotonic,
    /// Extends the deadline if the request needs the rounds of an update. 0 if the client has set the deadline.
    pub update_grace_millis: u32,
    /// Whether a write that was sent waits beyond the deadline for its outcome. False if the client has set the deadline.
    pub awaits_outcome: bool,
    /// Whether the response explains how the request was executed.
    pub detail: Detail,
    /// Whether an owner may answer a read at [`Consistency::Quorum`] from its own copy.
    pub accepts_local: bool,
}

impl RequestOptions {
    /// Whether the request needs at least a quorum, and accepts no degraded result.
    pub(super) fn is_strict(self) -> bool {
        self.consistency != Consistency::One && self.degrade == Degrade::Refuse
    }

    /// The options of a request that needs a quorum and no explanation.
    #[must_use]
    pub const fn quorum(arrived: Monotonic, deadline: Monotonic) -> Self {
        Self {
            consistency: Consistency::Quorum,
            degrade: Degrade::Refuse,
            arrived,
            deadline,
            update_grace_millis: 0,
            awaits_outcome: false,
            detail: Detail::ResultOnly,
            accepts_local: false,
        }
    }

    /// Whether the read should make this node's copy of its key clean.
    pub(super) fn wants_local(self) -> bool {
        self.accepts_local
            && self.consistency == Consistency::Quorum
            && self.detail != Detail::BeforeWrite
    }

    /// Whether one owner's local answer is the result of the read. Reads of several keys need more than that.
    pub(super) fn may_be_local(self) -> bool {
        self.wants_local() && self.detail != Detail::WithTransactions
    }

    /// These options with the deadline of an update.
    pub(super) fn for_update(self) -> Self {
        Self {
            deadline: self.deadline + Duration::from_millis(self.update_grace_millis.into()),
            update_grace_millis: 0,
            ..self
        }
    }
}

/// Whether the response explains how the request was executed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Detail {
    /// Only the result. No timings are recorded.
    ResultOnly,
    /// For one of several reads that must not see a part of a transaction: the result, with
    /// [`CommandResult::is_near_transaction`].
    WithTransactions,
    /// The result and an [`Explanation`].
    Explained,
    /// Like `Explained`, for a read by an operator. It does not count as an access for eviction.
    Inspected,
    /// Like `ResultOnly`, for a read by a backup, a scan or the node itself. It does not count as an access for eviction.
    WithoutAccess,
    /// Like `ResultOnly`, for a read that only chooses the version of a write. It informs no readers.
    BeforeWrite,
}

impl Detail {
    /// Whether a read leaves the order of eviction unchanged.
    #[must_use]
    pub const fn is_peek(self) -> bool {
        matches!(self, Self::Inspected | Self::WithoutAccess)
    }

    /// Returns whether an explanation was requested.
    #[must_use]
    pub const fn is_explained(self) -> bool {
        matches!(self, Self::Explained | Self::Inspected)
    }
}

/// Whether a request may succeed with fewer owners than its consistency level requires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Degrade {
    /// The request fails if too few owners take part.
    Refuse,
    /// One owner suffices. The response is then marked as degraded.
    Accept,
}

/// The time to live that a client requested.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ttl {
    /// Not specified. `server.cache.default_ttl` applies.
    Default,
    /// The client sent a time to live of zero. The value never expires.
    Never,
    /// Expires after this long.
    After(Duration),
    /// An update keeps the expiry of the existing value. If the key has no value, the new value expires after the given
    /// time. With `None`, it never expires.
    Keep(Option<Duration>),
}

/// A request for one key.
#[derive(Clone, Debug)]
pub struct Request {
    pub key: Key,
    pub command: Command,
    pub options: RequestOptions,
    /// The parent span, if the request is sampled for tracing.
    pub trace: Option<Arc<SpanScope>>,
}

/// An operation on a key.
#[derive(Clone, Debug)]
pub enum Command {
    Get,
    /// Reads a value in order to pass it to a read-only function, such as a Redis command.
    ///
    /// If the value is large and this node has no copy, an owner executes the function. The result then has the
    /// function's reply in `updated`, and no `hit`.
    Evaluate(Arc<dyn Function>),
    /// Returns whether the key has a value, without the value.
    Exists,
    Set {
        value: Value,
        ttl: Ttl,
    },
    Delete,
    /// An atomic update: a change that has a condition or depends on the existing value.
    ///
    /// If no time to live is given, the existing expiry is kept, except that `Change::Touch` applies the default time
    /// to live.
    Update {
        what: Box<(Condition, Change)>,
        ttl: Ttl,
    },
}

/// What a command requires from the owners.
pub(super) enum Execution {
    /// A read. One owner returns what the `Projection` selects, the others only the record's version. If there is a
    /// function, that owner may execute it instead of returning the record.
    Read(Projection, Option<Arc<dyn Function>>),
    /// A write with its time to live.
    Write(Body, Ttl),
    /// An atomic update, which goes through the queue of the key's updates.
    Update(Box<(Condition, Change)>, Ttl),
}

impl Command {
    pub(super) fn into_work(self) -> Execution {
        match self {
            Self::Get => Execution::Read(PROMPT_RECORD, None),
            Self::Evaluate(function) => Execution::Read(PROMPT_RECORD, Some(function)),
            Self::Exists => Execution::Read(Projection::Version, None),
            Self::Set { value, ttl } => Execution::Write(Body::Value(value), ttl),
            Self::Delete => Execution::Write(Body::Tombstone, Ttl::Never),
            Self::Update { what, ttl } => Execution::Update(what, ttl),
        }
    }

    /// The operation's label in metrics.
    #[must_use]
    pub const fn op(&self) -> Op {
        match self {
            Self::Get | Self::Evaluate(_) => Op::Get,
            Self::Exists => Op::Exists,
            Self::Set { .. } => Op::Set,
            Self::Delete => Op::Delete,
            Self::Update { .. } => Op::Update,
        }
    }
}

/// The result of a request.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub result: Result<CommandResult, RequestError>,
    /// How the request was executed, if the client asked for an explanation. A failed request also has one, unless it
    /// failed before its owners were known.
    pub explain: Option<Box<Explanation>>,
}

/// The result of a successful request.
#[derive(Clone, Default, Debug)]
pub struct CommandResult {
    /// The value that a Get found, or the value before an update.
    pub hit: Option<Hit>,
    /// Whether the key has a value. For writes: whether it had one before, according to the owners that replied.
    pub found: bool,
    /// The version of the write, or the newest version that a read found. It can belong to a deleted or expired value.
    pub version: Option<Version>,
    /// Number of owners that confirmed the write. 0 for reads.
    pub stored: u8,
    /// Whether fewer owners took part than the consistency level requires, or those that did may lack writes of earlier
    /// configurations of the slot.
    pub degraded: bool,
    /// For a read without a value: whether a write that relies on the absence must store a tombstone. Either the owners
    /// that answered may only have evicted the value, or the key has a hidden envelope, whose tokens the write must end.
    pub needs_tombstone: bool,
    /// For a read without a value: the hybrid time up to which the key may have had versions above `version`, because marks
    /// have replaced them. 0 without such a mark.
    pub mark_millis: u64,
    /// For a read with [`Detail::WithTransactions`]: whether a transaction may have changed the key in the last 2 s.
    pub is_near_transaction: bool,
    /// For a read with [`Detail::WithTransactions`]: whether all results of its batch were current at one instant. The
    /// coordinator only checks this if one of them [is recent](Self::is_recent).
    pub is_simultaneous: bool,
    /// For a read: whether one owner has answered it from its own copy.
    pub is_local: bool,
    /// Set for atomic updates, and if an owner has executed the function of a [`Command::Evaluate`].
    pub updated: Option<Box<UpdateReply>>,
    /// The envelope that was stored instead of the value in `hit`.
    pub envelope: Option<Box<Envelope>>,
}

impl CommandResult {
    /// Replaces a stored value in `hit` by what clients see.
    #[inline]
    pub(super) fn open_envelope(&mut self) {
        if let Some(envelope) = self.hit.as_ref().and_then(|it| Envelope::of(&it.value)) {
            self.hit = self.hit.take().and_then(|hit| {
                let value = envelope.visible()?.clone();
                Some(Hit { value, ..hit })
            });
            self.needs_tombstone |= self.hit.is_none();
            self.found &= self.hit.is_some();
            self.envelope = Some(Box::new(envelope));
        }
    }

    /// Whether the key of a read may have been written in the last 1.5 s, if clocks differ by at most 500 ms.
    #[must_use]
    #[inline]
    pub fn is_recent(&self, now_millis: u64) -> bool {
        const RECENT_MILLIS: u64 = 2_000;
        let written_millis = self.version.map_or(0, |it| it.stamp.millis());
        let mark_millis = if self.found { 0 } else { self.mark_millis };
        written_millis.max(mark_millis) + RECENT_MILLIS > now_millis
    }
}

/// The part of a response that only atomic updates have. If `unmet` is set, the update changed nothing.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct UpdateReply {
    /// Why the update was not applied.
    pub unmet: Option<UnchangedReason>,
    /// The new number after an addition, or the new length after an append.
    pub number: Option<i64>,
    /// Remaining time to live of the key's value after the update. `None` if it never expires.
    pub expires_in: Option<Duration>,
    /// The encoded reply of a [function](crate::update::Function).
    pub reply: Option<Bytes>,
}

/// A value and its time to live.
#[derive(Clone, Debug)]
pub struct Hit {
    pub value: Value,
    /// Remaining time to live. `None` if the value never expires.
    pub expires_in: Option<Duration>,
    /// The hybrid time from which `expires_in` counts, in milliseconds.
    pub as_of_millis: u64,
}

impl Hit {
    /// What clients see of a stored value.
    #[inline]
    pub(super) fn opened(self) -> Option<Self> {
        let value = envelope::visible(self.value)?;
        Some(Self { value, ..self })
    }

    /// The expiry in milliseconds of hybrid time.
    #[must_use]
    pub fn expires_at(&self) -> Option<u64> {
        let left = u64::try_from(self.expires_in?.as_millis()).unwrap_or(u64::MAX);
        Some(self.as_of_millis.saturating_add(left))
    }
}

/// Why a request failed without an effect. If it is sent to another node, or again later, it may succeed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Unavailable {
    /// Too few owners are reachable.
    #[error(
        "no_quorum: {reachable} of {owners} owners can be reached, {needed} are needed; this node may be the one that is cut off"
    )]
    NoQuorum {
        reachable: u8,
        owners: u8,
        /// Owners that the consistency level requires.
        needed: u8,
    },
    /// The table of requests that wait for owners' replies is full.
    #[error("overloaded: this node has too many pending requests to other nodes")]
    Overloaded,
    /// The node has not joined a ring yet.
    #[error("joining: this node has no ring yet")]
    Joining,
    /// The node is leaving.
    #[error("draining: this node is leaving the cluster")]
    Draining,
    /// The node's clock is wrong, so its versions and expiries would be wrong too.
    #[error("clock: {0}")]
    Clock(ClockOff),
    /// An owner has no room for the value and may not evict, and no owner has stored the value.
    #[error("{}", NotUpdated::OutOfMemory)]
    OutOfMemory,
    /// An atomic update was not applied.
    #[error(transparent)]
    Update(#[from] NotUpdated),
}

impl Unavailable {
    /// The machine-readable reason in the response.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::NoQuorum { .. } => "no_quorum",
            Self::Overloaded => "overloaded",
            Self::Joining => "joining",
            Self::Draining => "draining",
            Self::Clock(_) => "clock",
            Self::OutOfMemory => NotUpdated::OutOfMemory.reason(),
            Self::Update(not_updated) => not_updated.reason(),
        }
    }
}

/// Why a request failed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum RequestError {
    /// The request had no effect: it was not sent to owners, or none of them applied it.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// Too few owners can answer a read. A read changes no value, so it can always be retried.
    #[error("no_quorum: {}", tally(*answered, *needed, "answered", false))]
    NoQuorum {
        answered: u8,
        /// Owners that the consistency level requires.
        needed: u8,
    },
    /// The deadline passed before enough owners answered a read.
    #[error("deadline exceeded: {}", tally(*answered, *needed, "answered", true))]
    ReadTimeout { answered: u8, needed: u8 },
    /// A write was sent, but too few owners have confirmed it, and waiting longer would not help. The outcome is
    /// unknown: it may still take effect.
    #[error("{}; the write may still take effect", tally(*stored, *needed, "stored it", false))]
    Unknown { stored: u8, needed: u8 },
    /// A write was forwarded to another node, which has not answered. That node may still execute it, with a version above
    /// all others. The write must not be repeated, because it could then take effect again after its acknowledgement.
    #[error("the node that executes this write has not answered; the write may still take effect")]
    Unanswered,
    /// A write was sent, but the deadline passed before enough owners confirmed it. The outcome is unknown: it may
    /// still take effect.
    #[error(
        "deadline exceeded: {}; the write may still take effect", tally(*stored, *needed, "stored it", true)
    )]
    WriteTimeout { stored: u8, needed: u8 },
}

impl RequestError {
    /// Whether a write may have taken effect.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        matches!(
            self,
            Self::Unknown { .. } | Self::Unanswered | Self::WriteTimeout { .. }
        )
    }

    /// Whether the request has had no effect, because too few owners have answered in time.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::NoQuorum { .. }
                | Self::ReadTimeout { .. }
                | Self::Unavailable(
                    Unavailable::NoQuorum { .. } | Unavailable::Update(NotUpdated::Late)
                )
        )
    }

    /// The machine-readable reason in the response.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        match self {
            Self::Unavailable(unavailable) => unavailable.reason(),
            Self::NoQuorum { .. } => "no_quorum",
            Self::Unknown { .. } | Self::Unanswered => "outcome_unknown",
            Self::ReadTimeout { .. } | Self::WriteTimeout { .. } => "deadline_exceeded",
        }
    }
}

/// Returns text such as "1 of 2 owners answered". A request can also fail although enough owners have answered, because
/// they may all lack writes that were acknowledged before the slot changed owners. The text then gives this reason.
fn tally(done: u8, needed: u8, what: &str, is_late: bool) -> String {
    let had = if is_late { "had " } else { "" };
    if done >= needed {
        return format!(
            "{done} owners {had}{what}, but none of them is known to hold all earlier writes"
        );
    }
    let rest = if is_late {
        ""
    } else {
        ", and the other owners refused or did not answer"
    };
    format!("{done} of {needed} owners {had}{what}{rest}")
}
