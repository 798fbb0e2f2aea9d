//! The states of exchanges. An *exchange* consists of the operations of one attempt and the owners' replies to them. A
//! *hint* is a copy of a record that the coordinator keeps for an owner that missed it, and delivers later.
//!
//! - `pending`: the table of pending exchanges. No I/O.
//! - `in_flight`: matches replies to exchanges, and keeps hints for owners that missed a write.
//! - `read_batch`: the state of an exchange with several reads.
//! - `readers`: which exchanges wait for readers, and which readers the coordinator must inform.
//! - `recorder`: receives the events of a request, for metrics, spans and explanations. `replica_requests`: those of one
//!   exchange.

pub(super) mod in_flight;
pub mod pending;
pub(super) mod read_batch;
pub(super) mod readers;
pub(super) mod replica_requests;

use std::sync::Arc;

use self::{read_batch::ReadBatch, readers::ReaderWait, replica_requests::ReplicaRequests};
use super::{
    explanation::{Hint, ReplicaRequest},
    placement::Placement,
    quorum::{ReadOutcome, ReadTally, WriteOutcome, WriteTally},
};
use crate::{
    key::{Key, Slot},
    operation::{BATCH_KEYS_MAX, Failure, OperationReply, WriteReply},
    receipts::ReceiptList,
    replica::chains::POSITION_BITS,
    ring::slot::Configuration,
    store::{Record, Store},
    update::{UpdateError, UpdateOutcome},
};

// Each operation contains a token, which matches the reply to its exchange. The position byte is the token's lowest byte. It
// holds the owner's index in the configuration. In a batch of writes, its remaining bits hold the index of the key.
const _: () = assert!(BATCH_KEYS_MAX <= 1 << (u8::BITS - POSITION_BITS));

/// The operations of one attempt and the owners' replies to them.
#[derive(Debug)]
pub(super) enum Exchange {
    Write(WriteExchange),
    WriteBatch(WriteBatch),
    ReadBatch(Box<ReadBatch>),
    /// A read. Boxed, because it has space for the replies of all owners.
    Read(Box<ReadExchange>),
    /// Atomic updates that this node has queued, or forwarded to another node. Holds their results, or `None` until
    /// they have been executed.
    Updates(Option<UpdateReplies>),
    /// A message about local reads, and its answer.
    Permit(Option<OperationReply>),
}

/// State of a read in flight.
#[derive(Debug)]
pub(super) struct ReadExchange {
    pub(super) tally: ReadTally,
    /// The key's position in the store, and its owners.
    pub(super) position: u64,
    pub(super) configuration: Configuration,
    /// Set when the hedging delay (see `hedge::delay`) has passed. The read may then be sent to another owner as well.
    pub(super) hedge_due: bool,
    /// In a prepare round, the highest receipt list among the promises.
    pub(super) receipts: Option<Arc<ReceiptList>>,
    pub(super) requests: Option<Box<ReplicaRequests>>,
}

impl ReadExchange {
    pub(super) fn boxed(
        tally: ReadTally,
        key: &Key,
        placement: &Placement,
        requests: Option<Box<ReplicaRequests>>,
    ) -> Exchange {
        Exchange::Read(Box::new(Self {
            tally,
            position: Store::place_in(placement.slot, key),
            configuration: placement.configuration.clone(),
            hedge_due: false,
            receipts: None,
            requests,
        }))
    }
}

/// The results of updates, or why they were not executed.
pub(super) type UpdateReplies = Result<Vec<Result<UpdateOutcome, UpdateError>>, Failure>;

/// Extracts an owner's reply to a write. A reply of another type counts as a broken link, because the owner may or may
/// not have stored the record.
fn to_write(reply: OperationReply) -> WriteReply {
    match reply {
        OperationReply::Write(reply) => reply,
        OperationReply::Failed(failure) => WriteReply::Failed(failure),
        OperationReply::Read(_)
        | OperationReply::Promised(..)
        | OperationReply::Reads(_)
        | OperationReply::Accepted
        | OperationReply::Permit(_)
        | OperationReply::UpdateResults(_) => WriteReply::Failed(Failure::Broken),
    }
}

impl pending::Exchange for Exchange {
    type Reply = OperationReply;

    fn record_reply(&mut self, position: u8, reply: OperationReply) {
        match self {
            Self::Write(write) => {
                write.tally.record_reply(position, to_write(reply));
                if let Some(requests) = &mut write.requests {
                    requests
                        .record_reply(position, write.tally.reply(position, write.record.version));
                }
            }
            Self::WriteBatch(batch) => batch.record_reply(position, to_write(reply)),
            Self::ReadBatch(batch) => batch.record_reply(position, reply),
            Self::Read(read) => {
                if let OperationReply::Promised(_, list) = &reply
                    && read
                        .receipts
                        .as_ref()
                        .is_none_or(|it| it.rank() < list.rank())
                {
                    read.receipts = Some(Arc::clone(list));
                }
                read.tally.record_reply(position, reply.into_read());
                if let Some(requests) = &mut read.requests {
                    requests.record_reply(position, read.tally.reply(position));
                }
            }
            Self::Updates(results) => {
                *results = match reply {
                    // `Accepted` only says that the other node has queued the updates. The results may have arrived
                    // before it, and are kept.
                    OperationReply::Accepted => results.take(),
                    OperationReply::UpdateResults(results) => Some(Ok(results)),
                    OperationReply::Failed(failure) => Some(Err(failure)),
                    OperationReply::Write(_)
                    | OperationReply::Read(_)
                    | OperationReply::Promised(..)
                    | OperationReply::Permit(_)
                    | OperationReply::Reads(_) => Some(Err(Failure::Broken)),
                };
            }
            Self::Permit(answer) => *answer = Some(reply),
        }
    }

    fn stall(&mut self, position: u8) {
        match self {
            Self::Read(read) => read.tally.stall(position),
            Self::Write(write) => write.tally.stall(position),
            Self::WriteBatch(batch) => {
                batch.change(position, |it| it.stall(split_place(position).1))
            }
            Self::ReadBatch(batch) => batch.stall(position),
            Self::Updates(_) | Self::Permit(_) => {}
        }
    }

    fn hedge(&mut self) {
        match self {
            Self::Read(read) => read.hedge_due = true,
            Self::ReadBatch(batch) => batch.hedge_due = true,
            Self::Write(write) => write.tally.stall_all(),
            Self::WriteBatch(batch) => {
                batch.is_late = true;
                for index in 0..batch.writes.len() {
                    batch.change(batch_position(index, 0), WriteTally::stall_all);
                }
            }
            Self::Updates(_) | Self::Permit(_) => {}
        }
    }

    fn is_actionable(&self) -> bool {
        match self {
            Self::Write(write) => write.tally.outcome() != WriteOutcome::Open,
            Self::WriteBatch(batch) => {
                batch.open == 0 || batch.is_late && batch.has_accepted_proposal()
            }
            Self::ReadBatch(batch) => batch.hedge_due || batch.wanting > 0 || batch.open == 0,
            Self::Read(read) => read.hedge_due || read.tally.outcome() != ReadOutcome::Open,
            Self::Updates(results) => results.is_some(),
            Self::Permit(answer) => answer.is_some(),
        }
    }

    fn is_finished(&self) -> bool {
        match self {
            Self::Write(write) => write.tally.open() == 0 && !write.tally.awaits_readers(),
            Self::WriteBatch(batch) => {
                batch.unanswered == 0
                    && (batch.open == 0 || !batch.writes.iter().any(|it| it.tally.awaits_readers()))
            }
            Self::Read(_) | Self::ReadBatch(_) | Self::Updates(_) | Self::Permit(_) => false,
        }
    }

    fn outlives_caller(&self) -> bool {
        match self {
            Self::Write(_) | Self::WriteBatch(_) => true,
            Self::Read(_) | Self::ReadBatch(_) | Self::Updates(_) | Self::Permit(_) => false,
        }
    }

    fn needs_follow_up(&self) -> bool {
        match self {
            Self::Write(write) => write.requests.is_some() || write.has_hint_targets(),
            Self::WriteBatch(batch) => batch.writes.iter().any(WriteExchange::has_hint_targets),
            Self::Read(read) => read.requests.is_some(),
            Self::ReadBatch(_) | Self::Updates(_) | Self::Permit(_) => false,
        }
    }
}

impl Exchange {
    pub(super) fn requests(&self) -> Option<&ReplicaRequests> {
        match self {
            Self::Write(write) => write.requests.as_deref(),
            Self::Read(read) => read.requests.as_deref(),
            Self::WriteBatch(_) | Self::ReadBatch(_) | Self::Updates(_) | Self::Permit(_) => None,
        }
    }

    /// The requests to owners and their replies so far, for explanations.
    pub(super) fn explained(&self) -> Vec<ReplicaRequest> {
        let requests = self.requests().map(|requests| requests.requests.clone());
        let mut requests = requests.unwrap_or_default();
        if let Self::Write(write) = self
            && write.allows_hints()
        {
            for missing in write.tally.missing() {
                let to_missing = requests.iter_mut().filter(|it| it.position == missing);
                to_missing.for_each(|request| request.hint = Hint::Due);
            }
        }
        requests
    }
}

/// One attempt to store a record on its owners.
#[derive(Debug)]
pub(super) struct WriteExchange {
    pub(super) tally: WriteTally,
    pub(super) key: Key,
    pub(super) record: Record,
    pub(super) slot: Slot,
    pub(super) configuration: Configuration,
    pub(super) hinting: Hinting,
    pub(super) requests: Option<Box<ReplicaRequests>>,
}

/// Whether owners that missed the record get a hint when the exchange ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Hinting {
    /// Owners that missed the record get a hint if at least one owner has stored it.
    Enabled,
    /// No owner gets a hint.
    ///
    /// This applies to an attempt that is retried, and to a *write-back*, in which a read copies the newest record that
    /// it found to the other owners. If an owner misses a write-back, a later read or anti-entropy repairs its copy.
    Disabled,
}

impl WriteExchange {
    /// Whether owners that missed the record get a hint, judging by the replies so far.
    pub(super) fn allows_hints(&self) -> bool {
        self.hinting == Hinting::Enabled && self.tally.stored() > 0
    }

    pub(super) fn has_hint_targets(&self) -> bool {
        self.allows_hints() && self.tally.missing().next().is_some()
    }
}

/// One attempt to store several records, each on the owners of its key.
#[derive(Debug)]
pub(super) struct WriteBatch {
    pub(super) writes: Vec<WriteExchange>,
    /// Number of writes without an outcome.
    open: usize,
    /// Number of replies that have not arrived yet.
    unanswered: usize,
    /// Whether the batch has passed its hedging time. An accepted proposal then no longer waits for the other writes before
    /// this node stores it.
    is_late: bool,
    reader_wait: ReaderWait,
    pub(super) is_chain: bool,
}

impl WriteBatch {
    pub(super) fn new(writes: Vec<WriteExchange>, is_chain: bool) -> Self {
        let replies = writes.iter().map(|write| usize::from(write.tally.open()));
        Self {
            open: writes.len(),
            unanswered: replies.sum(),
            is_late: false,
            reader_wait: ReaderWait::None,
            is_chain: is_chain && writes.len() > 1,
            writes,
        }
    }

    pub(super) fn record_reply(&mut self, place: u8, reply: WriteReply) {
        let (_, position) = split_place(place);
        self.change(place, |tally| tally.record_reply(position, reply));
    }

    pub(super) fn names_readers(&self) -> bool {
        self.reader_wait != ReaderWait::None
    }

    /// Whether [`Self::release`] has a proposal to pass on.
    #[cold]
    fn has_accepted_proposal(&self) -> bool {
        let mut tallies = self.writes.iter().map(|it| &it.tally);
        tallies.any(|it| it.witnesses().is_some() && it.stored() > 0)
    }

    /// Passes each proposal that a peer has accepted to `send`, with its index and the position byte of this node's copy.
    #[inline]
    pub(super) fn release(&mut self, mut send: impl FnMut(usize, u8, &WriteExchange)) {
        for (index, write) in self.writes.iter_mut().enumerate() {
            if let Some(position) = write.tally.release() {
                self.open += usize::from(write.tally.outcome() == WriteOutcome::Open);
                self.unanswered += 1;
                send(index, batch_position(index, position), write);
            }
        }
    }

    /// Changes the tally of the write with this position byte.
    #[inline]
    fn change(&mut self, place: u8, change: impl FnOnce(&mut WriteTally)) {
        let Some(write) = self.writes.get_mut(split_place(place).0) else {
            return;
        };
        let count = |tally: &WriteTally| {
            let is_open = tally.outcome() == WriteOutcome::Open;
            (usize::from(is_open), usize::from(tally.open()))
        };
        let before = count(&write.tally);
        change(&mut write.tally);
        let after = count(&write.tally);
        self.reader_wait = self.reader_wait.max(ReaderWait::of_write(&write.tally));
        // `open` can also rise: a late reply can replace the failure that a broken link caused, so a write that had
        // failed can become undecided again.
        self.open = self.open + after.0 - before.0;
        self.unanswered = self.unanswered + after.1 - before.1;
    }
}

/// The position byte of a token in a batch. It combines the index of the key with the position of the owner.
pub(super) fn batch_position(key: usize, position: u8) -> u8 {
    // `key` is less than BATCH_KEYS_MAX, so the result fits into a byte.
    u8::try_from(key << POSITION_BITS).unwrap_or(u8::MAX) | position
}

/// The inverse of [`batch_position`].
fn split_place(place: u8) -> (usize, u8) {
    (
        usize::from(place >> POSITION_BITS),
        place & ((1 << POSITION_BITS) - 1),
    )
}
