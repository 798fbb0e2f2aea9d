//! Encodes operations and answers as protobuf messages.

mod operations;
mod permits;
mod proposals;
mod read_replies;
mod receipts;
mod references;
mod remnants;
mod updates;

pub use operations::{
    ReceivedBatch, decode_batch, put_confirmation, put_flags, put_operation, read_batch,
};
pub use references::{decode_references, encode_references, sendable_reply};
pub(super) use remnants::{decode_counts, decode_database, encode_counts};
pub use remnants::{decode_flushed, decode_remnants, encode_flushed, encode_remnants};
pub(crate) use updates::{decode_replies, encode_replies};

use bytes::Bytes;
use prost::Message as _;
use shard_cache_proto::peer;

use super::CallError;
use crate::{
    clock::Monotonic,
    operation::{BATCH_KEYS_MAX, Failure, OperationReply, ReadReply, RecordReply, WriteReply},
    quorum::OwnerSet,
    ring::{
        SlotConfiguration,
        slot::{Carry, Vote},
    },
    store::{Absence, Body, Form, MissCause, Record, Value},
    tree::Tree,
    version::{Stamp, Version},
};

/// Maximum number of owners in a received configuration.
pub(super) const OWNERS_MAX: usize = 16;
/// Maximum number of slots in a received request or response of `ExchangeSlots`.
pub(super) const SLOTS_MAX: usize = u16::MAX as usize + 1;

/// Why a message of a peer could not be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Malformed {
    #[error("an operation has no configuration")]
    NoConfiguration,
    #[error("an operation has no kind")]
    NoKind,
    #[error("a write has no record")]
    NoRecord,
    #[error("slot number {slot} is out of range")]
    SlotRange { slot: u32 },
    #[error("record kind {kind} is unknown or not allowed here")]
    RecordKind { kind: i32 },
    #[error("a patch has no base, or a write that is no patch has one")]
    Base,
    #[error("a tree is incomplete")]
    Tree,
    #[error("an operation reads more than {BATCH_KEYS_MAX} keys")]
    TooManyReads,
    #[error("the replies to the reads of an operation are not in order")]
    ReadReplies,
    #[error("an update has no change")]
    NoChange,
    #[error("the fields of an operation are truncated, unknown or not in order")]
    Fields,
    #[error("the peer answered token {answered:016x}, but {expected:016x?} was next")]
    OutOfOrder {
        answered: u64,
        expected: Option<u64>,
    },
    #[error("the message has no sender")]
    NoSender,
    #[error("a slot refers to configuration {place}, but the message has only {count}")]
    UnknownConfiguration { place: u32, count: usize },
    #[error("a configuration has {count} owners, expected 1 to {OWNERS_MAX}")]
    OwnerCount { count: usize },
    #[error("the message has {count} slots, the limit is {SLOTS_MAX}")]
    TooMany { count: usize },
    #[error("the message refers to configurations or votes for {places} slots, expected {slots}")]
    Places { places: usize, slots: usize },
    #[error("a slot refers to entry {place} of a list with {count} entries")]
    NoPlace { place: u32, count: usize },
    #[error("database {number} does not exist")]
    NoDatabase { number: u32 },
}

impl From<Malformed> for CallError {
    fn from(error: Malformed) -> Self {
        Self::Malformed {
            reason: error.to_string(),
        }
    }
}

/// The time left until a deadline, in microseconds.
fn budget_micros(deadline: Monotonic, now: Monotonic) -> u64 {
    u64::try_from(deadline.saturating_sub(now).as_micros()).unwrap_or(u64::MAX)
}

/// Encodes the answer to the operation with this token.
pub fn encode_reply(token: u64, answer: OperationReply) -> peer::Reply {
    use peer::reply::Outcome;
    let mut reply = peer::Reply {
        token,
        ..Default::default()
    };
    let outcome = match answer {
        OperationReply::Write(WriteReply::Stored { replaced, vote }) => {
            reply.replaced = replaced;
            encode_vote(&mut reply, vote);
            Outcome::Ok
        }
        OperationReply::Write(WriteReply::Newer { version, vote }) => {
            reply.record = Some(encode_version(version));
            encode_vote(&mut reply, vote);
            Outcome::Newer
        }
        OperationReply::Write(WriteReply::Promised { version, vote }) => {
            reply.record = Some(encode_version(version));
            encode_vote(&mut reply, vote);
            Outcome::Promised
        }
        OperationReply::Read(ReadReply::Newer(version)) => {
            reply.record = Some(encode_version(version));
            Outcome::Newer
        }
        OperationReply::Promised(read, list) => {
            return peer::Reply {
                receipts: Some(Box::new(receipts::encode(&list))),
                ..encode_reply(token, OperationReply::Read(*read))
            };
        }
        OperationReply::Reads(replies) => {
            reply.reads = Some(Box::new(read_replies::encode(replies)));
            Outcome::Ok
        }
        OperationReply::Permit(result) => {
            reply.permit = Some(Box::new(permits::encode_reply(*result)));
            Outcome::Ok
        }
        // These answer an operation that brought this node forwarded atomic updates, or their results. The reply only
        // confirms receipt, because results always travel in an operation of their own.
        OperationReply::Accepted | OperationReply::UpdateResults(_) => Outcome::Taken,
        OperationReply::Read(ReadReply::Holds { held, vote }) => {
            encode_vote(&mut reply, vote);
            reply.record = Some(match held {
                RecordReply::Whole(record) => encode_record(record),
                RecordReply::Version(version) => encode_version(version),
                RecordReply::Hidden(version) => peer::Record {
                    kind: peer::record::Kind::Hidden.into(),
                    ..encode_version(version)
                },
                RecordReply::Evaluated(version, function_reply) => {
                    reply.function_reply = function_reply;
                    encode_version(version)
                }
            });
            Outcome::Ok
        }
        OperationReply::Read(ReadReply::Miss {
            absence,
            vote,
            cause,
        }) => {
            encode_vote(&mut reply, vote);
            reply.miss_cause = cause.map_or(peer::MissCause::Untold, encode_cause).into();
            reply.record = encode_absence(absence);
            Outcome::Miss
        }
        OperationReply::Write(WriteReply::Failed(failure))
        | OperationReply::Read(ReadReply::Failed(failure))
        | OperationReply::Failed(failure) => match failure {
            Failure::WrongConfig => Outcome::WrongConfig,
            // Owners never send `Ahead`. The coordinator sets it if the version in an answer is too far ahead of its
            // clock.
            Failure::Drift | Failure::Ahead => Outcome::Drift,
            Failure::Shed => Outcome::Shed,
            Failure::OutOfMemory => Outcome::OutOfMemory,
            Failure::Expired => Outcome::Expired,
            Failure::NotFull => Outcome::NotFull,
            Failure::NoBase => Outcome::NoBase,
            Failure::Leased => Outcome::Leased,
            Failure::LogFailed => Outcome::LogFailed,
            Failure::Unsettled => Outcome::Unsettled,
            Failure::NotSent | Failure::Broken => Outcome::Invalid,
        },
    };
    reply.outcome = outcome.into();
    reply
}

/// Size of the values in a reply, in bytes.
pub fn payload_bytes(reply: &peer::Reply) -> usize {
    let others = reply.reads.iter().flat_map(|reads| &reads.others);
    let value_bytes = reply.record.as_ref().map_or(0, |it| it.value.len());
    let list_bytes = reply.receipts.as_ref().map_or(0, |it| it.encoded_len());
    value_bytes + list_bytes + reply.function_reply.len() + others.map(payload_bytes).sum::<usize>()
}

/// Decodes a reply. `OK` without a record answers a write, and `OK` with a record answers a read.
pub fn decode_reply(mut reply: peer::Reply) -> Result<(u64, OperationReply), Malformed> {
    use peer::reply::Outcome;
    if let Some(list) = reply.receipts.take() {
        let (token, read) = decode_reply(reply)?;
        return Ok((
            token,
            OperationReply::Promised(Box::new(read.into_read()), receipts::decode(&list)),
        ));
    }
    if let Some(replies) = reply.reads {
        let replies = read_replies::decode(*replies)?;
        return Ok((reply.token, OperationReply::Reads(replies)));
    }
    if let Some(result) = reply.permit {
        return Ok((
            reply.token,
            OperationReply::Permit(Box::new(permits::decode_reply(*result)?)),
        ));
    }
    let vote = Vote {
        is_full: reply.full,
        carry: reply.carry.as_ref().and_then(decode_carry),
        readers: OwnerSet::from_bits(reply.readers as u8),
        is_local: reply.local,
        is_overwritten: reply.overwritten,
    };
    let answer = match reply.outcome() {
        Outcome::Ok => match reply.record {
            None => OperationReply::Write(WriteReply::Stored {
                replaced: reply.replaced,
                vote,
            }),
            Some(record) if record.kind() == peer::record::Kind::VersionOnly => {
                let held = match (decode_version(&record), reply.function_reply) {
                    (version, reply) if reply.is_empty() => RecordReply::Version(version),
                    (version, reply) => RecordReply::Evaluated(version, reply),
                };
                OperationReply::Read(ReadReply::Holds { held, vote })
            }
            Some(record) => {
                let held = match record.kind() {
                    peer::record::Kind::Hidden => RecordReply::Hidden(decode_version(&record)),
                    _ => RecordReply::Whole(decode_record(record)?),
                };
                OperationReply::Read(ReadReply::Holds { held, vote })
            }
        },
        outcome @ (Outcome::Newer | Outcome::Promised) => {
            let version = decode_version(&reply.record.ok_or(Malformed::NoRecord)?);
            OperationReply::Write(if outcome == Outcome::Newer {
                WriteReply::Newer { version, vote }
            } else {
                WriteReply::Promised { version, vote }
            })
        }
        Outcome::NotFull => OperationReply::Failed(Failure::NotFull),
        Outcome::Unsettled => OperationReply::Failed(Failure::Unsettled),
        Outcome::NoBase => OperationReply::Failed(Failure::NoBase),
        Outcome::Leased => OperationReply::Failed(Failure::Leased),
        Outcome::LogFailed => OperationReply::Failed(Failure::LogFailed),
        Outcome::Taken => OperationReply::Accepted,
        Outcome::Miss => OperationReply::Read(ReadReply::Miss {
            absence: reply
                .record
                .as_ref()
                .map(decode_absence)
                .transpose()?
                .unwrap_or_default(),
            vote,
            cause: decode_cause(reply.miss_cause()),
        }),
        Outcome::WrongConfig => OperationReply::Failed(Failure::WrongConfig),
        Outcome::Drift => OperationReply::Failed(Failure::Drift),
        Outcome::Shed => OperationReply::Failed(Failure::Shed),
        Outcome::OutOfMemory => OperationReply::Failed(Failure::OutOfMemory),
        Outcome::Expired => OperationReply::Failed(Failure::Expired),
        // The peer could not decode the operation, or its reply has an outcome that this release does not know. In both
        // cases, it is unknown whether the operation was applied.
        Outcome::Unknown | Outcome::Invalid => OperationReply::Failed(Failure::Broken),
    };
    Ok((reply.token, answer))
}

fn encode_vote(reply: &mut peer::Reply, vote: Vote) {
    reply.full = vote.is_full;
    reply.carry = vote.carry.map(encode_carry);
    reply.readers = vote.readers.bits().into();
    (reply.local, reply.overwritten) = (vote.is_local, vote.is_overwritten);
}

pub(super) fn encode_carry(carry: Carry) -> peer::Carry {
    peer::Carry {
        configuration: Some(encode_configuration(carry.of)),
        cover: u32::from(carry.cover),
    }
}

/// Decodes the earlier configuration that an owner carries (see "carry" in the glossary of
/// `docs/glossary.md`). Returns `None` if it is invalid.
///
/// Ignoring it is safe. A carried configuration can only help to complete a quorum, so at worst the request waits for
/// another owner or fails.
pub(super) fn decode_carry(carry: &peer::Carry) -> Option<Carry> {
    Some(Carry {
        of: decode_configuration(carry.configuration?),
        cover: u8::try_from(carry.cover).ok().filter(|cover| *cover > 0)?,
    })
}

const fn encode_cause(cause: MissCause) -> peer::MissCause {
    match cause {
        MissCause::NotSeen => peer::MissCause::NotSeen,
        MissCause::Expired => peer::MissCause::Expired,
        MissCause::Evicted => peer::MissCause::Evicted,
        MissCause::Deleted => peer::MissCause::Deleted,
        MissCause::GoneElsewhere => peer::MissCause::GoneElsewhere,
        MissCause::TraceLost => peer::MissCause::TraceLost,
    }
}

/// Decodes the cause of a miss. Unknown causes are ignored, because the cause only serves to explain the miss to a
/// user.
const fn decode_cause(cause: peer::MissCause) -> Option<MissCause> {
    match cause {
        peer::MissCause::Untold => None,
        peer::MissCause::NotSeen => Some(MissCause::NotSeen),
        peer::MissCause::Expired => Some(MissCause::Expired),
        peer::MissCause::Evicted => Some(MissCause::Evicted),
        peer::MissCause::Deleted => Some(MissCause::Deleted),
        peer::MissCause::GoneElsewhere => Some(MissCause::GoneElsewhere),
        peer::MissCause::TraceLost => Some(MissCause::TraceLost),
    }
}

pub(super) fn encode_configuration(configuration: SlotConfiguration) -> peer::Configuration {
    peer::Configuration {
        root: configuration.root,
        number: configuration.number,
        owners: configuration.owners,
    }
}

pub(super) fn decode_configuration(configuration: peer::Configuration) -> SlotConfiguration {
    SlotConfiguration {
        root: configuration.root,
        number: configuration.number,
        owners: configuration.owners,
    }
}

pub fn encode_record(record: Record) -> peer::Record {
    let retention = record.retention().bits().into();
    let (kind, value) = match record.body {
        Body::Tombstone => (peer::record::Kind::Tombstone, Bytes::new()),
        Body::Value(Value::Flat { bytes, form, .. }) => match form {
            Form::Text => (peer::record::Kind::Text, bytes),
            Form::Bytes => (peer::record::Kind::Bytes, bytes),
        },
        Body::Value(Value::Tree(tree)) => (peer::record::Kind::Tree, tree.encode().into()),
    };
    peer::Record {
        stamp: record.version.stamp.raw(),
        writer: record.version.writer,
        expires_at: record.expires_at.unwrap_or(0),
        kind: kind.into(),
        value,
        retention,
    }
}

pub fn decode_record(record: peer::Record) -> Result<Record, Malformed> {
    let retention = decode_retention(&record);
    let (version, kind, bytes) = (decode_version(&record), record.kind(), record.value);
    let value = match kind {
        peer::record::Kind::Tombstone => {
            return Ok(Record {
                version,
                expires_at: None,
                body: Body::Tombstone,
            });
        }
        peer::record::Kind::Text => Value::of_flat(bytes, Form::Text),
        peer::record::Kind::Bytes => Value::of_flat(bytes, Form::Bytes),
        peer::record::Kind::Tree => {
            Value::Tree(Tree::patched(None, &bytes).ok_or(Malformed::Tree)?)
        }
        peer::record::Kind::VersionOnly
        | peer::record::Kind::Hidden
        | peer::record::Kind::Ghost
        | peer::record::Kind::Unsure => {
            return Err(Malformed::RecordKind { kind: record.kind });
        }
    };
    Ok(Record {
        version,
        expires_at: Some(record.expires_at).filter(|at| *at > 0),
        body: Body::Value(value.with_retention(retention)),
    })
}

pub(crate) const fn decode_retention(record: &peer::Record) -> crate::store::Retention {
    crate::store::Retention::of_bits(record.retention as u8)
}

pub const fn encode_ballot(version: Version) -> peer::Ballot {
    peer::Ballot {
        stamp: version.stamp.raw(),
        writer: version.writer,
    }
}

pub const fn decode_ballot(ballot: peer::Ballot) -> Version {
    Version::new(Stamp::from_raw(ballot.stamp), ballot.writer)
}

pub(crate) fn encode_version(version: Version) -> peer::Record {
    peer::Record {
        stamp: version.stamp.raw(),
        writer: version.writer,
        kind: peer::record::Kind::VersionOnly.into(),
        ..Default::default()
    }
}

fn encode_absence(absence: Absence) -> Option<peer::Record> {
    let kind = match absence {
        Absence::Untraced => return None,
        Absence::Gone(_) => peer::record::Kind::Tombstone,
        Absence::Ghost(_) => peer::record::Kind::Ghost,
        Absence::Unsure(_) => peer::record::Kind::Unsure,
    };
    absence.version().map(|version| peer::Record {
        kind: kind.into(),
        ..encode_version(version)
    })
}

fn decode_absence(record: &peer::Record) -> Result<Absence, Malformed> {
    let version = decode_version(record);
    match record.kind() {
        peer::record::Kind::Tombstone => Ok(Absence::Gone(version)),
        peer::record::Kind::Ghost => Ok(Absence::Ghost(version)),
        peer::record::Kind::Unsure => Ok(Absence::Unsure(version)),
        peer::record::Kind::Text
        | peer::record::Kind::Bytes
        | peer::record::Kind::Tree
        | peer::record::Kind::Hidden
        | peer::record::Kind::VersionOnly => Err(Malformed::RecordKind { kind: record.kind }),
    }
}

fn decode_version(record: &peer::Record) -> Version {
    Version::new(Stamp::from_raw(record.stamp), record.writer)
}

/// Estimates how many operations or replies of `part_bytes` bytes each a frame contains, so that their vector is
/// allocated only once.
pub(super) fn expected(frame: &[u8], part_bytes: usize) -> usize {
    /// Maximum number of operations or replies to allocate memory for before they are decoded.
    const EXPECTED_MAX: usize = 64;
    (frame.len() / part_bytes + 1).min(EXPECTED_MAX)
}

#[cfg(test)]
pub(super) mod tests;
