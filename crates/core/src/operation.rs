//! The operations that a coordinator sends to the owners of a slot, and their answers.
//!
//! Plain values, shared by the coordinator, the transport and the replica. The glossary in
//! `docs/glossary.md` defines the project's terms, such as configuration, full owner, ballot and promise.
//!
//! An atomic update has two rounds, as in Paxos. In the *prepare round*, owners return their records and make promises.
//! In the *accept round*, they store the new record.

use std::sync::Arc;

use bytes::Bytes;
use shard_cache_membership::identity::NodeId;

pub use crate::patch::Substitute;
pub use crate::store::Origin;
use crate::{
    intent::TransactionId,
    key::{Key, Slot},
    permits::{PermitMessage, PermitReply},
    proposal::{ProposedKey, TransactionProposal},
    receipts::ReceiptList,
    ring::{SlotConfiguration, slot::Vote},
    store::{Absence, Base, Holder, MissCause, Record},
    time::Monotonic,
    trace::TraceParent,
    update::{Compute, Update, UpdateError, UpdateOutcome, ValueLimits},
    version::Version,
};

/// Maximum number of keys in a batch of requests, and in [`Kind::Reads`].
pub const BATCH_KEYS_MAX: usize = 32;

/// An operation for one owner of a slot.
#[derive(Clone, Debug)]
pub struct Operation {
    /// Identifies the operation. The answer repeats the token, so that the coordinator can find the waiting request.
    pub token: u64,
    pub slot: Slot,
    /// The configuration of the slot that the coordinator knows. An owner that is in another configuration answers
    /// [`Failure::WrongConfig`], which does not count towards a quorum.
    pub configuration: SlotConfiguration,
    /// Deadline of the request on the monotonic clock of this node. In messages to other nodes, it is sent as the
    /// remaining time.
    pub deadline: Monotonic,
    /// The parent span, if the request is sampled.
    pub trace: Option<Box<TraceParent>>,
    pub kind: Kind,
}

/// The kind of an operation.
#[derive(Clone, Debug)]
pub enum Kind {
    Write {
        key: Key,
        record: Record,
        origin: Origin,
        substitute: Option<Arc<Substitute>>,
        /// Only in an accept round.
        receipts: Option<Arc<ReceiptList>>,
        /// Set if the accept round is a proposal. The owner then stores the record only if its copy confirms this base.
        base: Option<Box<Base>>,
    },
    Read {
        key: Key,
        /// How much of the record to return.
        projection: Projection,
        /// Whether to return the cause of a miss.
        is_explained: bool,
        /// Whether the read leaves the order of eviction unchanged.
        is_peek: bool,
        /// Whether the owner answers [`Failure::Leased`] if a transaction may have changed the slot in the last 2 s.
        avoids_transactions: bool,
        /// Whether the owner reports in its vote that it could answer the read locally.
        accepts_local: bool,
        /// Set in the prepare round of an atomic update. A full owner returns the record and promises to store nothing
        /// below this version for the key. An owner that is not full rejects the operation.
        ballot: Option<Version>,
        /// Whether the owner returns the key's receipt list with its promise.
        wants_receipts: bool,
        /// An encoded read-only command, such as Redis's `HGET`. If the value is larger than the limit in
        /// `Projection::RecordUpTo`, the owner executes the command on it and returns the command's reply instead of
        /// the value.
        function: Option<Box<Bytes>>,
        /// Set if the read belongs to a transaction that leases its keys.
        lease: Option<Box<Lease>>,
    },
    /// Plain reads of several keys. The operation's own slot and configuration are not used.
    Reads {
        reads: Vec<KeyRead>,
        avoids_transactions: bool,
        accepts_local: bool,
    },
    /// Atomic updates that a coordinator forwards to another node, which then coordinates them.
    Updates(Box<ForwardedUpdates>),
    /// The results of forwarded updates, sent back to the coordinator that forwarded them.
    UpdateResults(Box<UpdateResults>),
    NoteQuery(Box<NoteQuery>),
    /// The operation's own slot and configuration are those of the first key. The owner answers as to a write.
    Transaction(Arc<TransactionProposal>),
    Sequence(Box<ForwardedTransactions>),
    /// The operation's own slot and configuration are not used.
    Permit(Box<PermitMessage>),
}

/// Asks an owner whether it has noted a plain write. It answers as if the note were a record with that version.
#[derive(Clone, Debug)]
pub struct NoteQuery {
    pub key: Key,
    pub version: Version,
    /// Without a note, the owner answers [`Failure::Unsettled`] until the key's receipt list has reached this ballot.
    pub after: Version,
}

/// One of the reads in [`Kind::Reads`]. The fields are those of a single read and its [`Operation`].
#[derive(Clone, Debug)]
pub struct KeyRead {
    pub key: Key,
    pub slot: Slot,
    pub configuration: SlotConfiguration,
    pub projection: Projection,
}

/// Transactions that a node forwards to the sequencer, which answers with [`UpdateResults`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardedTransactions {
    pub reply_to: NodeId,
    /// The reply record, and its next number.
    pub id: TransactionId,
    /// The encoded transactions.
    pub payload: Bytes,
}

/// A transaction's lease of a key. While the transaction holds the lease, owners refuse other updates of the key.
///
/// In a read with a ballot, this identifies the lease under which the update runs. In a read without a ballot, it asks
/// the owner to grant the lease, or to release it if `is_released` is set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lease {
    pub holder: Holder,
    pub is_released: bool,
    /// Whether the promise also locks the key. The owner then serves no read of it until the promise ends, or until the holder
    /// releases the lease.
    pub locks: bool,
}

/// An update that a node executes directly in its own store, because it is the only owner of the key.
pub struct OwnUpdate<'a> {
    pub key: &'a Key,
    pub compute: Compute<'a>,
    /// The version of the new record.
    pub version: Version,
    pub limits: ValueLimits,
}

/// Atomic updates of one key, forwarded to its first reachable owner.
///
/// If several nodes update the same key, they forward their updates. That owner executes them in order, so that they do
/// not conflict.
#[derive(Clone, Debug)]
pub struct ForwardedUpdates {
    pub key: Key,
    /// The node that waits for the results.
    pub reply_to: NodeId,
    pub updates: Vec<QueuedUpdate>,
    /// The id of the request, if it gets a receipt.
    pub id: Option<Version>,
    /// Whether the request needs an accept round even if it changes nothing, because it is a repetition or a fence.
    pub needs_accept: bool,
}

#[derive(Clone, Debug)]
pub struct QueuedUpdate {
    pub update: Update,
    pub deadline: Monotonic,
    /// Whether all owners must store the result, and not only a quorum.
    pub needs_all: bool,
    /// Whether the outcome may lack the previous value.
    pub omits_before: bool,
    /// The version of the plain write that this update continues. If that write or a higher one has taken effect, the update
    /// counts as one whose condition is not met.
    pub continues: Option<Version>,
}

/// Results of forwarded updates, in the same order.
#[derive(Clone, Debug)]
pub struct UpdateResults {
    /// The token of the operation that forwarded the updates.
    pub token: u64,
    pub results: Vec<Result<UpdateOutcome, UpdateError>>,
}

impl Kind {
    /// The key of a single read or write.
    #[must_use]
    pub const fn key(&self) -> Option<&Key> {
        match self {
            Self::Write { key, .. } | Self::Read { key, .. } => Some(key),
            Self::Reads { .. }
            | Self::Updates(_)
            | Self::UpdateResults(_)
            | Self::NoteQuery(_)
            | Self::Transaction(_)
            | Self::Sequence(_)
            | Self::Permit(_) => None,
        }
    }

    /// The number of requests that the operation counts as in metrics.
    #[must_use]
    pub const fn requests(&self) -> u64 {
        match self {
            Self::Reads { reads, .. } => reads.len() as u64,
            _ => 1,
        }
    }

    /// Whether this is the prepare or accept round of an atomic update. The slot's configuration must not change while
    /// an owner executes it.
    #[must_use]
    pub const fn is_round(&self) -> bool {
        match self {
            Self::Write {
                origin, receipts, ..
            } => matches!(origin, Origin::Update) || receipts.is_some(),
            Self::Read { ballot, .. } => ballot.is_some(),
            Self::Reads { .. }
            | Self::Updates(_)
            | Self::UpdateResults(_)
            | Self::NoteQuery(_)
            | Self::Sequence(_)
            | Self::Permit(_) => false,
            Self::Transaction(_) => true,
        }
    }

    /// Whether this operation is only correct if the sender keeps its own earlier answers as an owner, such as its promise.
    #[must_use]
    pub const fn relies_on_sender(&self) -> bool {
        self.is_round() || matches!(self, Self::UpdateResults(_))
    }

    /// Total size of the keys and values in this operation, in bytes. Counts towards `server.peer.queue_bytes_max`, the
    /// limit of the send queue for a peer.
    #[must_use]
    pub fn payload_bytes(&self) -> usize {
        match self {
            Self::Write {
                key,
                record,
                substitute,
                receipts,
                ..
            } => {
                let value = substitute
                    .as_ref()
                    .map_or(record.payload_bytes(), |it| it.payload_bytes());
                key.bytes().len() + value + receipts.as_ref().map_or(0, |it| it.memory_bytes())
            }
            Self::Read { key, function, .. } => {
                key.bytes().len() + function.as_ref().map_or(0, |it| it.len())
            }
            Self::Reads { reads, .. } => reads.iter().map(|it| it.key.bytes().len()).sum(),
            Self::Updates(updates) => {
                let queued = updates.updates.iter();
                let values = queued.map(|queued| queued.update.payload_bytes());
                updates.key.bytes().len() + values.sum::<usize>()
            }
            Self::NoteQuery(query) => query.key.bytes().len(),
            Self::Transaction(proposal) => {
                proposal.keys.iter().map(ProposedKey::payload_bytes).sum()
            }
            Self::Sequence(forwarded) => forwarded.payload.len(),
            Self::Permit(message) => message.payload_bytes(),
            Self::UpdateResults(updated) => {
                let resolved = updated.results.iter().flatten();
                resolved.map(UpdateOutcome::payload_bytes).sum()
            }
        }
    }
}

/// How much of a record a read requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Projection {
    Record,
    /// The whole record if its value has at most this many bytes, otherwise only its version. The limit is above 0.
    RecordUpTo(u32),
    Version,
}

impl Projection {
    /// Whether an owner returns this record, and not only its version.
    #[must_use]
    pub fn includes(self, record: &Record) -> bool {
        match self {
            Self::Record => true,
            Self::RecordUpTo(bytes) => record.payload_bytes() <= bytes as usize,
            Self::Version => false,
        }
    }

    /// The projection for a read from the coordinator's own store. It has no size limit, because the value is neither
    /// copied nor sent.
    #[must_use]
    pub const fn for_local_copy(self) -> Self {
        match self {
            Self::Record | Self::RecordUpTo(_) => Self::Record,
            Self::Version => Self::Version,
        }
    }
}

/// An answer to an operation.
#[derive(Clone, Debug)]
pub enum OperationReply {
    Write(WriteReply),
    Read(ReadReply),
    /// A promise, with the key's receipt list.
    Promised(Box<ReadReply>, Arc<ReceiptList>),
    /// The answers to [`Kind::Reads`], in the order of the keys.
    Reads(Vec<ReadReply>),
    /// The node has queued the forwarded updates. It sends their results later, as `Kind::UpdateResults`. This also answers a
    /// [`PermitMessage`] without a result.
    Accepted,
    Permit(Box<PermitReply>),
    UpdateResults(Vec<Result<UpdateOutcome, UpdateError>>),
    Failed(Failure),
}

impl OperationReply {
    /// An owner's answer to a single read. An answer of another type counts as a broken link.
    #[must_use]
    pub fn into_read(self) -> ReadReply {
        match self {
            Self::Read(reply) => reply,
            Self::Promised(reply, _) => *reply,
            Self::Failed(failure) => ReadReply::Failed(failure),
            // The request for a promise (the prepare round of an atomic update) is sent as a read. An owner rejects it
            // with the reply that it also uses for a rejected write.
            Self::Write(WriteReply::Newer { version, .. }) => ReadReply::Newer(version),
            Self::Write(_)
            | Self::Reads(_)
            | Self::Accepted
            | Self::Permit(_)
            | Self::UpdateResults(_) => ReadReply::Failed(Failure::Broken),
        }
    }
}

/// An owner's answer to a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteReply {
    /// The owner has stored the record, or already had it.
    Stored {
        /// Whether the write replaced a live value of the key.
        replaced: bool,
        vote: Vote,
    },
    /// Not stored. The owner holds a newer version of the key, or may have held and removed one.
    Newer {
        /// To succeed, the write needs a version above this one.
        version: Version,
        vote: Vote,
    },
    /// Not stored. The owner has promised a ballot for this key that is higher than the version of the write.
    ///
    /// A write-back (read repair) also gets this answer if the owner holds a newer record from an atomic update, and
    /// that update may not have read the record that is being written back.
    Promised {
        /// The promised version, or that of the newer record.
        version: Version,
        vote: Vote,
    },
    Failed(Failure),
}

/// Why an owner did not execute an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// The owner is not in the configuration that the operation names.
    WrongConfig,
    /// The version in the operation is too far ahead of the owner's clock.
    Drift,
    /// The owner answered with a version that is too far ahead of the coordinator's clock, so the coordinator does not
    /// use the answer. If the operation is a write, the owner has not stored the record. The coordinator keeps no hint
    /// for the owner, which normally holds a newer record.
    Ahead,
    /// The owner had no memory for the value of a write, or has reached its limit of promises. A write that fails in
    /// this way has still removed the older value of the key.
    Shed,
    /// The owner has no room for the value of a write, and `server.cache.eviction` lets it evict nothing more. The key
    /// keeps its older value.
    OutOfMemory,
    /// The owner is not full, so it cannot take part in the prepare round of an atomic update. For forwarded updates:
    /// the node does not take them, for example because it stops. For a permit: the node gives none.
    NotFull,
    /// The key is in doubt on this owner: an unfinished atomic update may have stored a newer value on other owners.
    Unsettled,
    /// The owner received the operation after its deadline and did not apply it.
    Expired,
    /// The owner cannot construct the value from the [`Substitute`] of a write yet. It has stored nothing.
    NoBase,
    /// A transaction holds the lease of the key, so the owner refuses other leases, updates and writes. For a read: the
    /// key has an intent.
    Leased,
    /// The owner's write-ahead log fails or is full, so it has changed nothing. For a read: its log lacks the key's record.
    LogFailed,
    /// The operation was not sent, so it was not applied.
    NotSent,
    /// The link broke before the owner answered. The operation may have been applied.
    Broken,
}

impl Failure {
    /// The name of the failure in trace spans. The owner's span and the coordinator's span use the same name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::WrongConfig => "wrong_config",
            Self::Drift | Self::Ahead => "drift",
            Self::Shed | Self::OutOfMemory => "shed",
            Self::NotFull => "not_full",
            Self::Unsettled => "unsettled",
            Self::Expired => "expired",
            Self::NoBase => "no_base",
            Self::Leased => "leased",
            Self::LogFailed => "log_failed",
            Self::NotSent | Self::Broken => "unreachable",
        }
    }
}

/// An owner's answer to a read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadReply {
    /// The owner has a value.
    Holds {
        held: RecordReply,
        vote: Vote,
    },
    /// The owner has no value.
    Miss {
        /// What the owner knows about a value that the key had before.
        absence: Absence,
        vote: Vote,
        /// Cause of the miss, if it was requested and is known.
        cause: Option<MissCause>,
    },
    /// The owner rejects the prepare round of an update, because it holds or has promised this version.
    ///
    /// The version is at least the update's ballot, or it is a ballot that the owner has just promised to another
    /// coordinator. In answer to a request for a lease, this means that the lease is granted, but an update with this
    /// ballot is still in progress.
    Newer(Version),
    Failed(Failure),
}

impl ReadReply {
    #[inline]
    pub const fn vote_mut(&mut self) -> Option<&mut Vote> {
        match self {
            Self::Holds { vote, .. } | Self::Miss { vote, .. } => Some(vote),
            Self::Newer(_) | Self::Failed(_) => None,
        }
    }

    /// The version that the answer names, if any.
    #[must_use]
    #[inline]
    pub const fn version(&self) -> Option<Version> {
        match self {
            Self::Holds { held, .. } => Some(held.version()),
            Self::Miss { absence, .. } => absence.version(),
            Self::Newer(version) => Some(*version),
            Self::Failed(_) => None,
        }
    }
}

/// A record in an owner's answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RecordReply {
    Whole(Record),
    Version(Version),
    /// The version of a hidden envelope.
    Hidden(Version),
    /// The version, and the encoded reply of the command in the field `function` of `Kind::Read`. For a transaction, the
    /// encoded [outline](crate::intent::Outline) of an intent or a large value.
    Evaluated(Version, Bytes),
}

impl RecordReply {
    /// The reply that omits the value of a record.
    #[inline]
    pub fn version_of(record: &Record) -> Self {
        match record.is_hidden() {
            true => Self::Hidden(record.version),
            false => Self::Version(record.version),
        }
    }

    /// The version of the record.
    #[must_use]
    pub const fn version(&self) -> Version {
        match self {
            Self::Whole(record) => record.version,
            Self::Version(version) | Self::Hidden(version) | Self::Evaluated(version, _) => {
                *version
            }
        }
    }
}
