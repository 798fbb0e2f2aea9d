//! Atomic updates: changes that depend on the existing value. This module computes the new record from the old one. The
//! coordinator ensures that no other write intervenes.
//!
//! *Hybrid time* is the time of the hybrid logical clock, in milliseconds since the Unix epoch.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use thiserror::Error;

use crate::{
    collections,
    envelope::{Envelope, FillChange, NotAllowed, Token},
    store::{Body, Form, Record, Value},
    tree::Tree,
    value::Class,
    version::{Stamp, Version},
};

/// A change with a condition.
#[derive(Clone, PartialEq, Debug)]
pub struct Update {
    pub condition: Condition,
    pub change: Change,
    pub expiry: Expiry,
}

/// The condition for a change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Condition {
    Always,
    Absent,
    Present,
    /// The value has this version.
    Version(Version),
    /// The value has these bytes.
    Value(Bytes),
    /// The key has not been written since this fill token was granted.
    Token(Token),
}

/// A change of a value.
#[derive(Clone, PartialEq, Debug)]
pub enum Change {
    Set(Value),
    Delete,
    /// As `Delete`, but the outcome lacks the previous value, which may be large.
    Remove,
    /// Adds to an integer in decimal text. A missing value counts as 0.
    Add(i64),
    /// Appends bytes to the existing value. If there is none, stores this value.
    Append(Value),
    /// Changes only the expiry of an existing value.
    Touch,
    /// Stores the existing value again. This *settles* the key: it completes an update that a failed coordinator left
    /// unfinished.
    Keep,
    /// Changes the key's envelope, and chooses its expiry. The outcome of a grant has the token as its number.
    Fill(FillChange),
    /// Computes the new value and a reply. The function also chooses the expiry, so `Update::expiry` is not used.
    /// Callers combine it with `Condition::Always`.
    Function(Arc<dyn Function>),
    /// A function from another node, before it is decoded.
    Encoded(Bytes),
}

/// A pure function of one value, such as a Redis command. The same input always has the same result.
pub trait Function: fmt::Debug + Send + Sync {
    fn apply(&self, input: &Input<'_>) -> Effect;

    /// The function as bytes, for the node that executes it.
    fn encode(&self) -> Bytes;

    /// Size of the arguments in bytes. If the update is sent to another node, this counts towards
    /// `server.peer.queue_bytes_max`.
    fn payload_bytes(&self) -> usize;

    /// An estimate of the bytes of a tree that the reply lists, without computing the reply.
    fn listed_bytes(&self, _tree: &Tree) -> usize {
        0
    }

    /// Whether a read may fetch a large value for the function. If it may not, its result has neither value nor reply.
    fn may_fetch(&self) -> bool {
        true
    }
}

impl PartialEq for dyn Function {
    fn eq(&self, other: &Self) -> bool {
        self.encode() == other.encode()
    }
}

/// A closure that computes the new value of a key, or returns `None` if the value stays the same.
///
/// It is used only if the node that received the client's request is the only owner of the key, so neither the closure
/// nor its reply has to be encoded. It is called again if another thread changes the key meanwhile.
pub type Compute<'a> = &'a mut dyn FnMut(&Input<'_>) -> Option<NewValue>;

/// Decodes a [`Function`] that another node has encoded. `None` if it is malformed or unknown.
pub type DecodeFunction = fn(&Bytes) -> Option<Arc<dyn Function>>;

/// The sizes that decide about a new value, in bytes.
#[derive(Clone, Copy, Default, Debug)]
pub struct ValueLimits {
    /// Maximum size of a value (`server.cache.max_value_size`). A function may have its own limit.
    pub bytes_max: usize,
    /// Values above this size count as large (`updates.large_value_size`), and are not sent between nodes where that can
    /// be avoided.
    ///
    /// A large string becomes a tree when a part of it changes. An update of a large value sends only a patch to the other
    /// owners. For a read-only function, an owner returns the reply instead of the value.
    pub large_bytes: usize,
}

/// The input of a [`Function`].
#[derive(Clone, Copy, Debug)]
pub struct Input<'a> {
    /// The value, or `None` if the key has none or it has expired.
    pub value: Option<&'a Value>,
    /// When the value expires, in milliseconds of hybrid time.
    pub expires_at: Option<u64>,
    /// The newest version that the owners know. It can belong to a deleted or expired value.
    pub newest: Option<Version>,
    /// The time of a mark that can have replaced a version of the key, or 0.
    pub mark_millis: u64,
    /// The present hybrid time in milliseconds.
    pub now_millis: u64,
    pub limits: ValueLimits,
}

/// The result of a [`Function`].
#[derive(Clone, Debug)]
pub struct Effect {
    /// `None` if the value and its expiry stay the same.
    pub new: Option<NewValue>,
    /// The encoded reply to the client.
    pub reply: Bytes,
}

/// What a key holds after a change.
#[derive(Clone, Debug)]
pub struct NewValue {
    /// `None` deletes the key.
    pub value: Option<Value>,
    /// When the value expires, in milliseconds of hybrid time. `None` if it never does.
    pub expires_at: Option<u64>,
}

impl NewValue {
    #[must_use]
    pub fn into_record(self, version: Version) -> Record {
        match self.value {
            None => tombstone(version),
            Some(value) => Record {
                version,
                expires_at: self.expires_at,
                body: Body::Value(value),
            },
        }
    }
}

/// The expiry of the new value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Expiry {
    /// The new value keeps the expiry of the existing value. If the key has no value, the field is the time to live of
    /// the new value, and `None` means no expiry.
    Keep(Option<Duration>),
    /// The new value expires after this time, or never if this is `None`.
    Replace(Option<Duration>),
}

/// Why an update was executed but changed nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum UnchangedReason {
    #[error("the condition is not met")]
    Condition,
    #[error("the value is not a 64-bit whole number in decimal text")]
    NotANumber,
    #[error("the sum does not fit into a 64-bit whole number")]
    Overflow,
    #[error("the value is a hash, list, set or sorted set, and not a string")]
    WrongType,
    #[error("the value would have more than {max} bytes (server.cache.max_value_size)")]
    TooLarge { max: usize },
}

impl UnchangedReason {
    /// The machine-readable reason in responses.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Condition => "condition",
            Self::NotANumber => "not_a_number",
            Self::Overflow => "overflow",
            Self::WrongType => "wrong_type",
            Self::TooLarge { .. } => "too_large",
        }
    }
}

/// The result of an executed update. If `unmet` is set, it changed nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UpdateOutcome {
    pub unmet: Option<UnchangedReason>,
    /// Whether the key had a value before.
    pub found: bool,
    /// The previous value as it was stored, so it can be an envelope. Set after `Set`, `Delete` and `Keep`, and if `unmet` is
    /// set. The updates of a fill omit it.
    pub before: Option<Value>,
    /// The new number after an addition, or the new length after an append.
    pub number: Option<i64>,
    /// The encoded reply of a function.
    pub reply: Option<Bytes>,
    /// The version of the key's record after the update.
    pub version: Version,
    /// When the key's value expires after the update, in milliseconds since the Unix epoch. `None` means never, or that
    /// there is no value.
    pub expires_at: Option<u64>,
    /// Number of owners that confirmed the write.
    pub stored: u8,
    /// Set between nodes if `before` or `reply` is left out because of its size.
    pub staged: Option<StagedPart>,
}

/// A part of an [`UpdateOutcome`] that the receiver fetches as the value with this version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StagedPart {
    Before(Version),
    Reply(Version),
}

impl UpdateOutcome {
    #[must_use]
    pub fn payload_bytes(&self) -> usize {
        let before = self.before.as_ref().map_or(0, Value::size);
        before + self.reply.as_ref().map_or(0, Bytes::len)
    }
}

/// Why an update failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UpdateError {
    /// The outcome is unknown. The update may still take effect.
    Unknown {
        /// Number of owners that are known to have stored the result.
        stored: u8,
        /// Number of owners that had to store it.
        needed: u8,
    },
    /// The update was forwarded to another node, which has not answered. That node may still execute it.
    Unanswered,
    /// Between nodes: this node has not applied the request, and another one must execute it.
    Declined,
    /// Between nodes: the origin has applied the request itself with this ballot, and has its results.
    AppliedBefore {
        ballot: Version,
        /// Number of owners that have accepted the receipt.
        stored: u8,
    },
    /// Not applied: too few owners were reachable.
    NoQuorum {
        reachable: u8,
        owners: u8,
        needed: u8,
    },
    NotApplied(NotUpdated),
}

/// Why an update was not applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum NotUpdated {
    #[error("old_member: a member of the cluster runs a release that does not know this command")]
    OldMember,
    #[error("queue_full: {max} updates of this key are already queued (limit: updates.queue_max)")]
    QueueFull { max: u32 },
    #[error(
        "promises_full: an owner has reached its limit of unfinished updates (updates.promises_max)"
    )]
    PromisesFull,
    #[error("contended: other writers came first {tries} times (limit: updates.tries_max)")]
    Contended { tries: u32 },
    #[error("late: the deadline passed before the update could be applied")]
    Late,
    #[error("late: a transaction has held the key for too long")]
    Leased,
    #[error(
        "overloaded: the node that executes this key's updates has too many pending requests to other nodes"
    )]
    Overloaded,
    #[error(
        "out_of_memory: an owner has reached server.cache.max_memory or server.cache.capacity, and \
         server.cache.eviction lets it evict nothing more"
    )]
    OutOfMemory,
    #[error(
        "tombstones_full: an owner has reached tombstones.bytes_max, and could not drop tombstones before the deadline"
    )]
    TombstonesFull,
    #[error(
        "log_failed: too few owners can write to their data directories, because disks are full or failing; \
         `shard-cache cluster health` names the nodes"
    )]
    LogFailed,
}

impl NotUpdated {
    /// The machine-readable reason in responses.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::OldMember => "old_member",
            Self::QueueFull { .. } => "queue_full",
            Self::PromisesFull => "promises_full",
            Self::Contended { .. } => "contended",
            Self::Late | Self::Leased => "late",
            Self::Overloaded => "overloaded",
            Self::OutOfMemory => "out_of_memory",
            Self::TombstonesFull => "tombstones_full",
            Self::LogFailed => "log_failed",
        }
    }
}

/// Applies `updates` to the current record in order. `newest` is the newest version that the owners know, and can
/// belong to a deleted or expired value. `versions` has one version for each update, and each must be above `newest`.
/// Returns the resulting record, which has the last of `versions`, and the outcome of each update.
///
/// Skips each change that `admit` rejects. `admit` gets the index of the update and its new record. The outcome of a
/// skipped update is a placeholder, which the caller must replace with an error. Functions get `mark_millis` in their
/// [`Input`].
#[must_use]
pub fn apply_admitted(
    updates: &[&Update],
    (mut current, mut newest, mark_millis): (Option<Record>, Option<Version>, u64),
    versions: &[Version],
    limits: ValueLimits,
    mut admit: impl FnMut(usize, &Record) -> bool,
) -> (Record, Vec<UpdateOutcome>) {
    let last = versions.last().copied().unwrap_or_default();
    let mut now = current.as_ref().map_or(last, |current| current.version);
    let mut outcomes = Vec::with_capacity(updates.len());
    // The index of the last update that changed the record.
    let mut changed = 0;
    for (update, version) in updates.iter().zip(versions) {
        let state = State {
            current: current.as_ref(),
            newest,
            mark_millis,
            now_millis: version.stamp.millis(),
            limits,
        };
        match update.apply(state, *version) {
            Ok(Applied {
                record: Some(record),
                number,
                reply,
            }) if admit(outcomes.len(), &record) => {
                now = *version;
                newest = Some(now);
                changed = outcomes.len();
                outcomes.push(UpdateOutcome {
                    unmet: None,
                    found: is_visible(current.as_ref()),
                    before: value_of(current.as_ref())
                        .filter(|_| update.returns_previous())
                        .cloned(),
                    number,
                    reply,
                    version: now,
                    expires_at: record.expires_at.filter(|_| !record.is_hidden()),
                    stored: 0,
                    staged: None,
                });
                current = Some(record).filter(|record| value_of(Some(record)).is_some());
            }
            Ok(Applied { reply, .. }) => {
                outcomes.push(UpdateOutcome::unchanged(reply, current.as_ref(), now));
            }
            Err(unmet) => outcomes.push(update.not_applied(unmet, current.as_ref(), now)),
        }
        current.take_if(|it| update.removes_envelope(it));
    }
    // The record is stored with the last version. The last update that changed the record, and all updates after it,
    // must therefore report that version.
    if let Some(outcomes) = outcomes.get_mut(changed..) {
        outcomes.iter_mut().for_each(|it| it.version = last);
    }
    let record = match current {
        Some(current) => Record {
            version: last,
            ..current
        },
        None => tombstone(last),
    };
    (record, outcomes)
}

/// The state of a key before an update.
#[derive(Clone, Copy, Debug)]
pub struct State<'a> {
    /// The current record, which can be an envelope. `None` if the key has no value or it has expired.
    pub current: Option<&'a Record>,
    /// The newest version that the owners know. It can belong to a deleted or expired value.
    pub newest: Option<Version>,
    /// The time of a mark that can have replaced a version of the key, or 0.
    pub mark_millis: u64,
    /// The present hybrid time in milliseconds.
    pub now_millis: u64,
    pub limits: ValueLimits,
}

impl<'a> State<'a> {
    /// The input of a function. The record must not be an envelope.
    #[must_use]
    pub fn input(self) -> Input<'a> {
        Input {
            value: value_of(self.current),
            expires_at: self.current.and_then(|current| current.expires_at),
            newest: self.newest,
            mark_millis: self.mark_millis,
            now_millis: self.now_millis,
            limits: self.limits,
        }
    }
}

/// The result of an update that was executed.
#[derive(Debug)]
pub struct Applied {
    /// The new record, or `None` if a function left the value as it is.
    pub record: Option<Record>,
    /// The new number after an addition, or the new length after an append.
    pub number: Option<i64>,
    /// The encoded reply of a function.
    pub reply: Option<Bytes>,
}

impl Applied {
    const fn of(record: Record, number: Option<i64>) -> Self {
        Self {
            record: Some(record),
            number,
            reply: None,
        }
    }
}

impl UpdateOutcome {
    /// The outcome of an update that changed nothing because of `unmet`.
    #[must_use]
    pub fn not_applied(unmet: UnchangedReason, current: Option<&Record>, version: Version) -> Self {
        Self {
            unmet: Some(unmet),
            before: value_of(current).cloned(),
            ..Self::unchanged(None, current, version)
        }
    }

    /// The outcome of a function that left the value as it is.
    fn unchanged(reply: Option<Bytes>, current: Option<&Record>, version: Version) -> Self {
        Self {
            unmet: None,
            found: is_visible(current),
            before: None,
            number: None,
            reply,
            version,
            expires_at: current
                .filter(|it| !it.is_hidden())
                .and_then(|it| it.expires_at),
            stored: 0,
            staged: None,
        }
    }
}

impl Update {
    /// An update that leaves the value as it is. Used to complete an update that a failed coordinator left unfinished.
    pub const KEEP: Self = Self {
        condition: Condition::Always,
        change: Change::Keep,
        expiry: Expiry::Keep(None),
    };

    /// Whether the update belongs to a fill, and so works on the envelope of its key.
    #[must_use]
    pub const fn is_fill(&self) -> bool {
        matches!(self.condition, Condition::Token(_)) || matches!(self.change, Change::Fill(_))
    }

    /// Whether the update replaces this record by a tombstone even if it changes nothing else. A client that writes a key
    /// without a value may have changed the source of that value, so its tokens must end.
    fn removes_envelope(&self, stored: &Record) -> bool {
        stored.is_hidden() && !self.is_fill() && !matches!(self.change, Change::Keep)
    }

    fn not_applied(
        &self,
        unmet: UnchangedReason,
        current: Option<&Record>,
        version: Version,
    ) -> UpdateOutcome {
        let mut outcome = UpdateOutcome::not_applied(unmet, current, version);
        outcome.before.take_if(|_| self.is_fill());
        outcome
    }

    /// Whether the condition is met by the current record. Callers pass `None` for expired values. `stored` is the same
    /// record with its envelope.
    fn is_met_by(&self, current: Option<&Record>, stored: Option<&Record>) -> bool {
        let is_met = match &self.condition {
            Condition::Always => true,
            Condition::Token(token) => envelope_of(stored).is_some_and(|it| it.accepts(*token)),
            Condition::Absent => current.is_none(),
            Condition::Present => current.is_some(),
            Condition::Version(version) => {
                current.is_some_and(|current| current.version == *version)
            }
            Condition::Value(bytes) => {
                let is_equal = |it: &Value| collections::flatten(it.clone()) == *bytes;
                value_of(current).is_some_and(|it| it.size() == bytes.len() && is_equal(it))
            }
        };
        is_met && (self.change != Change::Touch || current.is_some())
    }

    /// Applies the change. `version` must be above that of the current record.
    ///
    /// # Errors
    /// [`UnchangedReason`] if the condition is not met, or the value does not allow the change.
    pub fn apply(&self, state: State<'_>, version: Version) -> Result<Applied, UnchangedReason> {
        let (stored, limits) = (state.current, state.limits);
        let opened = stored.and_then(Record::opened);
        let current = opened.as_deref();
        if !self.is_met_by(current, stored) {
            return Err(UnchangedReason::Condition);
        }
        let value = value_of(current);
        let (value, number) = match &self.change {
            Change::Set(new) => {
                let class = match self.condition {
                    Condition::Always | Condition::Token(_) => Class::Ordinary,
                    Condition::Absent => Class::Lock,
                    Condition::Present | Condition::Version(_) | Condition::Value(_) => {
                        value.map(Value::class).unwrap_or_default().renewed()
                    }
                };
                (Some(new.clone().with_class(class)), None)
            }
            Change::Delete | Change::Remove => (None, None),
            Change::Add(number) => {
                let sum = sum(value, *number)?;
                let value = number_as_value(sum).with_class(Class::Protected);
                (Some(value), Some(sum))
            }
            Change::Append(more) => {
                let length = joined_length(value, more, limits.bytes_max)?;
                let value = value.map_or_else(|| more.clone(), |value| joined(value, more, limits));
                let value = value.with_class(Class::Protected);
                (Some(value), i64::try_from(length).ok())
            }
            Change::Touch => match envelope_of(stored) {
                None => (value.cloned(), None),
                Some(envelope) => (Some(envelope.without_tokens().seal()), None),
            },
            Change::Keep => {
                let content = stored.cloned().and_then(Record::into_content);
                return Ok(Applied::of(Record::of_content(version, content), None));
            }
            Change::Fill(change) => return fill(*change, state, version),
            Change::Function(function) => {
                let (record, reply) = call(&**function, State { current, ..state }, version);
                return Ok(Applied {
                    record,
                    number: None,
                    reply: Some(reply),
                });
            }
            // Not expected here, because the coordinator decodes functions when it receives them.
            Change::Encoded(_) => return Err(UnchangedReason::Condition),
        };
        let record = match value {
            None => tombstone(version),
            Some(value) => Record {
                version,
                expires_at: self.expires_at(current, version),
                body: Body::Value(value),
            },
        };
        Ok(Applied::of(record, number))
    }

    /// Returns the outcome if the update would change nothing, or `None` if it would change the record.
    #[must_use]
    pub fn outcome_if_unchanged(
        &self,
        state: State<'_>,
        version: Version,
    ) -> Option<UpdateOutcome> {
        let stored = state.current;
        let opened = stored.and_then(Record::opened);
        let current = opened.as_deref();
        let value = value_of(current);
        let unmet = match &self.change {
            _ if stored.is_some_and(|it| self.removes_envelope(it)) => None,
            _ if !self.is_met_by(current, stored) => Some(UnchangedReason::Condition),
            Change::Fill(change) => {
                let now = Version::new(Stamp::new(state.now_millis, 0), 0);
                fill(*change, state, now).err()
            }
            Change::Add(number) => sum(value, *number).err(),
            Change::Append(more) => joined_length(value, more, state.limits.bytes_max).err(),
            Change::Function(function) => {
                let (record, reply) = call(&**function, State { current, ..state }, version);
                return record
                    .is_none()
                    .then(|| UpdateOutcome::unchanged(Some(reply), current, version));
            }
            Change::Encoded(_) => Some(UnchangedReason::Condition),
            Change::Set(_) | Change::Delete | Change::Remove | Change::Touch | Change::Keep => None,
        };
        unmet.map(|unmet| self.not_applied(unmet, stored, version))
    }

    /// Whether the change is a function.
    #[must_use]
    pub const fn is_function(&self) -> bool {
        matches!(self.change, Change::Function(_) | Change::Encoded(_))
    }

    /// Whether the outcome includes the previous value, because the client may need it.
    const fn returns_previous(&self) -> bool {
        match self.change {
            Change::Set(_) | Change::Delete | Change::Keep => !self.is_fill(),
            Change::Remove
            | Change::Fill(_)
            | Change::Add(_)
            | Change::Append(_)
            | Change::Touch
            | Change::Function(_)
            | Change::Encoded(_) => false,
        }
    }

    fn expires_at(&self, current: Option<&Record>, version: Version) -> Option<u64> {
        match (self.expiry, current) {
            (Expiry::Keep(_), Some(current)) => current.expires_at,
            (Expiry::Keep(ttl), None) | (Expiry::Replace(ttl), _) => {
                ttl.map(|ttl| version.expiry(ttl))
            }
        }
    }

    /// Size of the values in the update, in bytes. If the update is sent to another node, this counts towards
    /// `server.peer.queue_bytes_max`.
    #[must_use]
    pub fn payload_bytes(&self) -> usize {
        let condition = match &self.condition {
            Condition::Value(bytes) => bytes.len(),
            Condition::Always
            | Condition::Absent
            | Condition::Present
            | Condition::Version(_)
            | Condition::Token(_) => 0,
        };
        let change = match &self.change {
            Change::Set(value) | Change::Append(value) => value.size(),
            Change::Function(function) => function.payload_bytes(),
            Change::Encoded(function) => function.len(),
            Change::Delete
            | Change::Remove
            | Change::Add(_)
            | Change::Touch
            | Change::Keep
            | Change::Fill(_) => 0,
        };
        condition + change
    }
}

/// Executes a function. Returns the new record with this version, and the encoded reply. The record is `None` if the
/// value stays the same.
fn call(function: &dyn Function, state: State<'_>, version: Version) -> (Option<Record>, Bytes) {
    let effect = function.apply(&state.input());
    (effect.new.map(|new| new.into_record(version)), effect.reply)
}

fn fill(
    change: FillChange,
    state: State<'_>,
    version: Version,
) -> Result<Applied, UnchangedReason> {
    let stored = (state.current).and_then(|it| Some((it.value()?, it.expires_at)));
    let content = change.apply(stored, version, state.limits.bytes_max);
    let content = content.map_err(|NotAllowed| UnchangedReason::Condition)?;
    let token = matches!(change, FillChange::Grant(_)).then(|| version.stamp.raw().cast_signed());
    Ok(Applied::of(Record::of_content(version, content), token))
}

fn envelope_of(stored: Option<&Record>) -> Option<Envelope> {
    Envelope::of(value_of(stored)?)
}

fn is_visible(stored: Option<&Record>) -> bool {
    stored.is_some_and(|it| !it.is_hidden())
}

const fn tombstone(version: Version) -> Record {
    Record {
        version,
        expires_at: None,
        body: Body::Tombstone,
    }
}

fn value_of(current: Option<&Record>) -> Option<&Value> {
    current?.value()
}

/// Parses an integer by the rules of Redis: no spaces, no plus sign, no leading zeros.
fn number_of(value: &Value) -> Result<i64, UnchangedReason> {
    // No number is this long, so the parser rejects the beginning of a longer value.
    let bytes = value.slice(0..32);
    let text = std::str::from_utf8(&bytes).map_err(|_no_text| UnchangedReason::NotANumber)?;
    let number: i64 = text
        .parse()
        .map_err(|_no_number| UnchangedReason::NotANumber)?;
    if number.to_string() == text {
        Ok(number)
    } else {
        Err(UnchangedReason::NotANumber)
    }
}

fn number_as_value(number: i64) -> Value {
    Value::of_flat(number.to_string().into(), Form::Text)
}

fn check_string(value: Option<&Value>) -> Result<(), UnchangedReason> {
    match value.and_then(collections::kind_of) {
        Some(_) => Err(UnchangedReason::WrongType),
        None => Ok(()),
    }
}

fn sum(value: Option<&Value>, number: i64) -> Result<i64, UnchangedReason> {
    check_string(value)?;
    let sum = value.map_or(Ok(0), number_of)?.checked_add(number);
    sum.ok_or(UnchangedReason::Overflow)
}

fn joined_length(
    value: Option<&Value>,
    more: &Value,
    max: usize,
) -> Result<usize, UnchangedReason> {
    check_string(value)?;
    let length = value.map_or(0, Value::size) + more.size();
    if length > max {
        return Err(UnchangedReason::TooLarge { max });
    }
    Ok(length)
}

/// Concatenates two values. The result is text only if both parts are text.
fn joined(value: &Value, more: &Value, limits: ValueLimits) -> Value {
    let part = more.slice(0..usize::MAX);
    value.overwritten(value.size(), &part, more.form(), limits.large_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::Stamp;

    const MAX: usize = 8;

    fn version(millis: u64) -> Version {
        Version::new(Stamp::new(millis, 0), 1)
    }

    fn text(text: &'static str) -> Value {
        Value::of_flat(Bytes::from_static(text.as_bytes()), Form::Text)
    }

    fn existing(value: &'static str) -> Record {
        Record {
            version: version(10),
            expires_at: Some(500),
            body: Body::Value(text(value)),
        }
    }

    fn state(current: Option<&Record>) -> State<'_> {
        State {
            current,
            newest: current.map(|current| current.version),
            mark_millis: 0,
            now_millis: 20,
            limits: ValueLimits {
                bytes_max: MAX,
                large_bytes: MAX,
            },
        }
    }

    fn update(condition: Condition, change: Change) -> Update {
        let expiry = Expiry::Keep(Some(Duration::from_millis(70)));
        Update {
            condition,
            change,
            expiry,
        }
    }

    /// The new value, its expiry, and the number in the outcome.
    type NewValue = (Option<Value>, Option<u64>, Option<i64>);

    fn outcome(update: &Update, current: Option<&Record>) -> Result<NewValue, UnchangedReason> {
        let Applied { record, number, .. } = update.apply(state(current), version(20))?;
        let record = record.expect("only functions leave a record as it is");
        assert_eq!(record.version, version(20));
        Ok((value_of(Some(&record)).cloned(), record.expires_at, number))
    }

    #[test]
    fn a_change_requires_its_condition() {
        let current = existing("x");
        for (condition, with_value, without) in [
            (Condition::Always, true, true),
            (Condition::Absent, false, true),
            (Condition::Present, true, false),
            (Condition::Version(version(10)), true, false),
            (Condition::Version(version(11)), false, false),
            (Condition::Value(Bytes::from_static(b"x")), true, false),
            (Condition::Value(Bytes::from_static(b"")), false, false),
        ] {
            let update = update(condition, Change::Delete);
            assert_eq!(
                update.is_met_by(Some(&current), None),
                with_value,
                "{update:?}"
            );
            assert_eq!(update.is_met_by(None, None), without, "{update:?}");
            let refused = |current| update.apply(state(current), version(20)).err();
            assert_eq!(
                refused(None),
                (!without).then_some(UnchangedReason::Condition)
            );
        }
        let touch = update(Condition::Always, Change::Touch);
        assert_eq!(outcome(&touch, None), Err(UnchangedReason::Condition));
    }

    #[test]
    fn additions_require_64_bit_whole_numbers() {
        let add = |number| update(Condition::Always, Change::Add(number));
        let sum = |held: &'static str, number| outcome(&add(number), Some(&existing(held)));
        assert_eq!(sum("40", 2), Ok((Some(text("42")), Some(500), Some(42))));
        assert_eq!(sum("-1", 1), Ok((Some(text("0")), Some(500), Some(0))));
        assert_eq!(
            outcome(&add(-3), None),
            Ok((Some(text("-3")), Some(90), Some(-3)))
        );
        for held in ["", " 1", "+1", "01", "1.5", "one", "9223372036854775808"] {
            assert_eq!(sum(held, 1), Err(UnchangedReason::NotANumber), "{held}");
        }
        assert_eq!(
            sum("9223372036854775807", 1),
            Err(UnchangedReason::Overflow)
        );
        assert_eq!(
            sum("-9223372036854775808", -1),
            Err(UnchangedReason::Overflow)
        );
    }

    #[test]
    fn text_remains_text_if_only_text_is_appended() {
        let append = |value| update(Condition::Always, Change::Append(value));
        let current = existing("ab");
        assert_eq!(
            outcome(&append(text("cd")), Some(&current)),
            Ok((Some(text("abcd")), Some(500), Some(4)))
        );
        let bytes = Value::string("cd".into(), Form::Bytes);
        let joined = outcome(&append(bytes), Some(&current)).map(|(value, ..)| value);
        assert_eq!(
            joined.map(|it| it.map(|it| it.form())),
            Ok(Some(Form::Bytes))
        );
        assert_eq!(
            outcome(&append(text("1234567")), Some(&current)),
            Err(UnchangedReason::TooLarge { max: MAX })
        );
    }

    #[test]
    fn a_value_keeps_its_expiry_by_default() {
        let set = update(Condition::Always, Change::Set(text("new")));
        assert_eq!(
            outcome(&set, Some(&existing("old"))),
            Ok((Some(text("new")), Some(500), None))
        );
        assert_eq!(outcome(&set, None), Ok((Some(text("new")), Some(90), None)));
        for (ttl, expires_at) in [(None, None), (Some(Duration::from_millis(5)), Some(25))] {
            let touch = Update {
                expiry: Expiry::Replace(ttl),
                ..update(Condition::Always, Change::Touch)
            };
            assert_eq!(
                outcome(&touch, Some(&existing("old"))),
                Ok((Some(text("old")), expires_at, None))
            );
        }
        let kept = outcome(&Update::KEEP, Some(&existing("old")));
        assert_eq!(kept, Ok((Some(text("old")), Some(500), None)));
        assert_eq!(outcome(&Update::KEEP, None), Ok((None, None, None)));
    }
}
