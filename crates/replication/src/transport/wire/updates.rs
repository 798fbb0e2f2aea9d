//! Encodes forwarded updates and their results as protobuf messages. A coordinator forwards an atomic update to the
//! first owner of the key that it can reach, which executes the update.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use shard_cache_membership::identity::NodeId;
use shard_cache_proto::peer::{
    self,
    update::{Change as WireChange, Condition as WireCondition},
    updated::{Outcome, Result as WireResult},
};

use super::{Malformed, budget_micros, decode_ballot, decode_record, encode_ballot, encode_record};
use crate::{
    clock::Monotonic,
    collections,
    envelope::{FillChange, Token},
    key::Key,
    operation::{ForwardedUpdates, QueuedUpdate, UpdateResults},
    store::{Body, Record, Value},
    update::{
        Change, Condition, Expiry, NotUpdated, StagedPart, UnchangedReason, Update, UpdateError,
        UpdateOutcome,
    },
    version::Version,
};

pub(super) fn encode(updates: ForwardedUpdates, now: Monotonic) -> peer::Updates {
    let queued = updates.updates.into_iter();
    peer::Updates {
        key: updates.key.bytes().clone(),
        asker: updates.reply_to.0,
        id: updates.id.map(encode_ballot),
        needs_accept: updates.needs_accept,
        updates: queued.map(|queued| encode_update(queued, now)).collect(),
    }
}

pub(super) fn decode(
    updates: peer::Updates,
    now: Monotonic,
) -> Result<ForwardedUpdates, Malformed> {
    let encoded = updates.updates.into_iter();
    Ok(ForwardedUpdates {
        key: Key::new(updates.key),
        reply_to: NodeId(updates.asker),
        id: updates.id.map(decode_ballot),
        needs_accept: updates.needs_accept,
        updates: encoded
            .map(|update| decode_update(update, now))
            .collect::<Result<_, _>>()?,
    })
}

fn encode_update(queued: QueuedUpdate, now: Monotonic) -> peer::Update {
    let Update {
        condition,
        change,
        expiry,
    } = queued.update;
    let (ttl, keeps_expiry) = match expiry {
        Expiry::Keep(ttl) => (ttl, true),
        Expiry::Replace(ttl) => (ttl, false),
    };
    peer::Update {
        budget_micros: budget_micros(queued.deadline, now),
        all: queued.needs_all,
        omits_before: queued.omits_before || change == Change::Remove,
        continues: queued.continues.map(encode_ballot),
        condition: match condition {
            Condition::Always => None,
            Condition::Absent => Some(WireCondition::Absent(true)),
            Condition::Present => Some(WireCondition::Present(true)),
            Condition::Version(version) => Some(WireCondition::Version(encode_ballot(version))),
            Condition::Value(bytes) => Some(WireCondition::Value(bytes)),
            Condition::Token(token) => Some(WireCondition::Token(token.get())),
        },
        change: Some(match change {
            Change::Set(value) => WireChange::Set(encode_value(value)),
            Change::Delete | Change::Remove => WireChange::Delete(true),
            Change::Add(number) => WireChange::Add(number),
            Change::Append(value) => WireChange::Append(encode_value(value)),
            Change::Touch => WireChange::Touch(true),
            Change::Keep => WireChange::Keep(true),
            Change::Fill(FillChange::Grant(time)) => WireChange::GrantMillis(millis(time)),
            Change::Fill(FillChange::Release(token)) => WireChange::ReleaseToken(token.get()),
            Change::Fill(FillChange::Invalidate(time)) => {
                WireChange::InvalidateMillis(millis(time))
            }
            Change::Function(function) => WireChange::Function(function.encode()),
            Change::Encoded(function) => WireChange::Function(function),
        }),
        ttl_millis: ttl.map_or(0, millis),
        keeps_expiry,
    }
}

/// A time below 1 ms becomes 1 ms, because 0 means that a value does not expire.
fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1)
}

fn decode_token(token: u64) -> Result<Token, Malformed> {
    Token::new(token).ok_or(Malformed::NoChange)
}

fn decode_update(update: peer::Update, now: Monotonic) -> Result<QueuedUpdate, Malformed> {
    let ttl = (update.ttl_millis > 0).then(|| Duration::from_millis(update.ttl_millis));
    let condition = match update.condition {
        None => Condition::Always,
        Some(WireCondition::Absent(_)) => Condition::Absent,
        Some(WireCondition::Present(_)) => Condition::Present,
        Some(WireCondition::Version(version)) => Condition::Version(decode_ballot(version)),
        Some(WireCondition::Value(bytes)) => Condition::Value(bytes),
        Some(WireCondition::Token(token)) => Condition::Token(decode_token(token)?),
    };
    let change = match update.change.ok_or(Malformed::NoChange)? {
        WireChange::Set(value) => Change::Set(decode_value(value)?),
        WireChange::Delete(_) if update.omits_before => Change::Remove,
        WireChange::Delete(_) => Change::Delete,
        WireChange::Add(number) => Change::Add(number),
        WireChange::Append(value) => Change::Append(decode_value(value)?),
        WireChange::Touch(_) => Change::Touch,
        WireChange::Keep(_) => Change::Keep,
        WireChange::GrantMillis(time) => {
            Change::Fill(FillChange::Grant(Duration::from_millis(time)))
        }
        WireChange::ReleaseToken(token) => Change::Fill(FillChange::Release(decode_token(token)?)),
        WireChange::InvalidateMillis(time) => {
            Change::Fill(FillChange::Invalidate(Duration::from_millis(time)))
        }
        WireChange::Function(function) => Change::Encoded(function),
    };
    Ok(QueuedUpdate {
        update: Update {
            condition,
            change,
            expiry: if update.keeps_expiry {
                Expiry::Keep(ttl)
            } else {
                Expiry::Replace(ttl)
            },
        },
        deadline: now.saturating_add(Duration::from_micros(update.budget_micros)),
        needs_all: update.all,
        omits_before: update.omits_before,
        continues: update.continues.map(decode_ballot),
    })
}

pub(super) fn encode_results(updated: UpdateResults) -> peer::Updated {
    peer::Updated {
        token: updated.token,
        results: updated.results.into_iter().map(encode_result).collect(),
    }
}

pub(super) fn decode_results(updated: peer::Updated) -> Result<UpdateResults, Malformed> {
    let results = updated.results.into_iter().map(decode_result);
    Ok(UpdateResults {
        token: updated.token,
        results: results.collect::<Result<_, _>>()?,
    })
}

/// Encodes the results of a request for its receipt.
pub(crate) fn encode_replies(results: Vec<Result<UpdateOutcome, UpdateError>>) -> Bytes {
    encode_results(UpdateResults { token: 0, results })
        .encode_to_vec()
        .into()
}

pub(crate) fn decode_replies(replies: Bytes) -> Option<Vec<Result<UpdateOutcome, UpdateError>>> {
    let decoded = decode_results(peer::Updated::decode(replies).ok()?);
    Some(decoded.ok()?.results)
}

fn encode_result(result: Result<UpdateOutcome, UpdateError>) -> WireResult {
    let mut encoded = WireResult::default();
    let outcome = match result {
        Ok(resolved) => {
            encoded.found = resolved.found;
            encoded.before = resolved.before.map(encode_value);
            encoded.version = Some(encode_ballot(resolved.version));
            encoded.expires_at = resolved.expires_at.unwrap_or(0);
            encoded.number = resolved.number;
            encoded.reply = resolved.reply;
            match resolved.staged {
                Some(StagedPart::Before(it)) => encoded.staged_before = Some(encode_ballot(it)),
                Some(StagedPart::Reply(it)) => encoded.staged_reply = Some(encode_ballot(it)),
                None => {}
            }
            encoded.stored = resolved.stored.into();
            match resolved.unmet {
                None => Outcome::Applied,
                Some(UnchangedReason::Condition) => Outcome::Unmet,
                Some(UnchangedReason::NotANumber) => Outcome::NotANumber,
                Some(UnchangedReason::Overflow) => Outcome::Overflow,
                Some(UnchangedReason::WrongType) => Outcome::WrongType,
                Some(UnchangedReason::TooLarge { max }) => {
                    encoded.number = i64::try_from(max).ok().or(resolved.number);
                    Outcome::TooLarge
                }
            }
        }
        Err(UpdateError::Unknown { stored, needed }) => {
            encoded.stored = stored.into();
            encoded.needed = needed.into();
            Outcome::Unknown
        }
        // No update is forwarded twice, so this result stays on its node.
        Err(UpdateError::Unanswered) => Outcome::Unknown,
        Err(UpdateError::Declined) => Outcome::Declined,
        Err(UpdateError::AppliedBefore { ballot, stored }) => {
            encoded.stored = stored.into();
            encoded.version = Some(encode_ballot(ballot));
            Outcome::AppliedBefore
        }
        Err(UpdateError::NoQuorum {
            reachable,
            owners,
            needed,
        }) => {
            encoded.stored = reachable.into();
            encoded.owners = owners.into();
            encoded.needed = needed.into();
            Outcome::NoQuorum
        }
        Err(UpdateError::NotApplied(not_updated)) => match not_updated {
            NotUpdated::OldMember => Outcome::OldMember,
            NotUpdated::QueueFull { max } => {
                encoded.number = Some(max.into());
                Outcome::QueueFull
            }
            NotUpdated::PromisesFull => Outcome::PromisesFull,
            NotUpdated::Contended { tries } => {
                encoded.number = Some(tries.into());
                Outcome::Contended
            }
            NotUpdated::Late => Outcome::Late,
            NotUpdated::Leased => Outcome::Leased,
            // Only the origin of an update reports `LogFailed`.
            NotUpdated::Overloaded | NotUpdated::LogFailed => Outcome::Overloaded,
            NotUpdated::OutOfMemory => Outcome::OutOfMemory,
            NotUpdated::TombstonesFull => Outcome::TombstonesFull,
        },
    };
    encoded.outcome = outcome.into();
    encoded
}

/// Decodes a result. Counts and limits that are out of range are clamped, because they only appear in error messages.
fn decode_result(result: WireResult) -> Result<Result<UpdateOutcome, UpdateError>, Malformed> {
    let small = |number: u32| u8::try_from(number).unwrap_or(u8::MAX);
    let (stored, needed) = (small(result.stored), small(result.needed));
    let number = result.number.unwrap_or_default();
    let limit = u32::try_from(number).unwrap_or(u32::MAX);
    let undone = |not_updated| Ok(Err(UpdateError::NotApplied(not_updated)));
    let unmet = match result.outcome() {
        Outcome::Applied => None,
        Outcome::Unmet => Some(UnchangedReason::Condition),
        Outcome::NotANumber => Some(UnchangedReason::NotANumber),
        Outcome::Overflow => Some(UnchangedReason::Overflow),
        Outcome::WrongType => Some(UnchangedReason::WrongType),
        Outcome::TooLarge => Some(UnchangedReason::TooLarge {
            max: usize::try_from(number).unwrap_or_default(),
        }),
        Outcome::Unknown => return Ok(Err(UpdateError::Unknown { stored, needed })),
        Outcome::Declined => return Ok(Err(UpdateError::Declined)),
        Outcome::AppliedBefore => {
            let ballot = result.version.map(decode_ballot).unwrap_or_default();
            return Ok(Err(UpdateError::AppliedBefore { ballot, stored }));
        }
        Outcome::NoQuorum => {
            return Ok(Err(UpdateError::NoQuorum {
                reachable: stored,
                owners: small(result.owners),
                needed,
            }));
        }
        Outcome::Overloaded => return undone(NotUpdated::Overloaded),
        Outcome::OutOfMemory => return undone(NotUpdated::OutOfMemory),
        Outcome::TombstonesFull => return undone(NotUpdated::TombstonesFull),
        Outcome::Late => return undone(NotUpdated::Late),
        Outcome::Leased => return undone(NotUpdated::Leased),
        Outcome::OldMember => return undone(NotUpdated::OldMember),
        Outcome::QueueFull => return undone(NotUpdated::QueueFull { max: limit }),
        Outcome::PromisesFull => return undone(NotUpdated::PromisesFull),
        Outcome::Contended => return undone(NotUpdated::Contended { tries: limit }),
    };
    Ok(Ok(UpdateOutcome {
        number: result.number.filter(|_| unmet.is_none()),
        reply: result.reply,
        staged: (result
            .staged_before
            .map(decode_ballot)
            .map(StagedPart::Before))
        .or(result
            .staged_reply
            .map(decode_ballot)
            .map(StagedPart::Reply)),
        unmet,
        found: result.found,
        before: result.before.map(decode_value).transpose()?,
        version: result.version.map(decode_ballot).unwrap_or_default(),
        expires_at: Some(result.expires_at).filter(|at| *at > 0),
        stored,
    }))
}

/// Encodes a value as a record without a version.
fn encode_value(value: Value) -> peer::Record {
    let (form, bytes) = (value.form(), collections::flatten(value));
    encode_record(Record {
        version: Version::default(),
        expires_at: None,
        body: Body::Value(Value::of_flat(bytes, form)),
    })
}

fn decode_value(record: peer::Record) -> Result<Value, Malformed> {
    let kind = record.kind;
    match decode_record(record)?.body {
        Body::Value(value) => Ok(value),
        Body::Tombstone => Err(Malformed::RecordKind { kind }),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{super::tests::sent_and_received, *};
    use crate::{operation::Kind, store::Form, version::Stamp};

    fn version() -> Version {
        Version::new(Stamp::new(12, 3), 4)
    }

    fn value(form: Form) -> Value {
        Value::of_flat(Bytes::from_static(b"value"), form)
    }

    #[test]
    fn updates_are_decoded_as_they_were_encoded() {
        let conditions = [
            Condition::Always,
            Condition::Absent,
            Condition::Present,
            Condition::Version(version()),
            Condition::Value(Bytes::new()),
        ];
        let changes = [
            Change::Set(value(Form::Text)),
            Change::Delete,
            Change::Add(i64::MIN),
            Change::Append(value(Form::Bytes)),
            Change::Touch,
            Change::Keep,
            Change::Encoded(Bytes::from_static(b"function")),
        ];
        let ttl = Some(Duration::from_secs(9));
        let expiries = [None, ttl]
            .into_iter()
            .flat_map(|ttl| [Expiry::Keep(ttl), Expiry::Replace(ttl)]);
        let updates = conditions
            .into_iter()
            .cycle()
            .zip(changes)
            .zip(expiries.cycle());
        let queued = updates.map(|((condition, change), expiry)| QueuedUpdate {
            update: Update {
                condition,
                change,
                expiry,
            },
            deadline: Duration::from_millis(40),
            needs_all: expiry == Expiry::Replace(None),
            continues: None,
            omits_before: false,
        });
        let updates = ForwardedUpdates {
            key: Key::new(Bytes::from_static(b"key")),
            reply_to: NodeId(5),
            updates: queued.collect(),
            id: None,
            needs_accept: false,
        };
        let kind = Kind::Updates(Box::new(updates));
        assert_eq!(
            format!("{:?}", sent_and_received(kind.clone())),
            format!("{kind:?}")
        );
    }

    #[test]
    fn results_are_decoded_as_they_were_encoded() {
        let resolved = |unmet, number| {
            Ok(UpdateOutcome {
                unmet,
                found: true,
                before: Some(value(Form::Text)),
                number,
                reply: number.map(|_| Bytes::from_static(b":1\r\n")),
                staged: number.map(|_| StagedPart::Reply(version())),
                version: version(),
                expires_at: Some(77),
                stored: 2,
            })
        };
        let undone = |not_updated| Err(UpdateError::NotApplied(not_updated));
        let results = vec![
            resolved(None, Some(-5)),
            resolved(None, None),
            resolved(Some(UnchangedReason::Condition), None),
            resolved(Some(UnchangedReason::NotANumber), None),
            resolved(Some(UnchangedReason::Overflow), None),
            resolved(Some(UnchangedReason::WrongType), None),
            resolved(Some(UnchangedReason::TooLarge { max: 1 << 20 }), None),
            Err(UpdateError::Unknown {
                stored: 1,
                needed: 2,
            }),
            Err(UpdateError::NoQuorum {
                reachable: 1,
                owners: 3,
                needed: 2,
            }),
            undone(NotUpdated::OldMember),
            undone(NotUpdated::QueueFull { max: 10 }),
            undone(NotUpdated::PromisesFull),
            undone(NotUpdated::TombstonesFull),
            undone(NotUpdated::Contended { tries: 8 }),
            undone(NotUpdated::Late),
            undone(NotUpdated::Overloaded),
            undone(NotUpdated::OutOfMemory),
        ];
        let updated = UpdateResults { token: 3, results };
        let kind = Kind::UpdateResults(Box::new(updated));
        assert_eq!(
            format!("{:?}", sent_and_received(kind.clone())),
            format!("{kind:?}")
        );
    }
}
