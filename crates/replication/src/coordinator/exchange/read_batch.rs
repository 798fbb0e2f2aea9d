//! The state of a batch of reads in flight: the tally of each key, and the keys that each operation asks for.

use std::{iter::repeat, ops::Range};

use smallvec::SmallVec;

use crate::{
    coordinator::{
        exchange::readers::ReaderWait,
        quorum::{ReadOutcome, ReadTally},
    },
    operation::{BATCH_KEYS_MAX, Failure, OperationReply, ReadReply},
    ring::slot::Configuration,
};

/// The index of a key in its batch, and the position of an owner of the key.
pub(in crate::coordinator) type Place = (u8, u8);

/// One attempt to read several keys, each from its owners.
#[derive(Debug)]
pub(in crate::coordinator) struct ReadBatch {
    /// The tally of each read, with its current outcome.
    pub(in crate::coordinator) reads: Vec<(ReadTally, ReadOutcome)>,
    /// For each read, the key's position in the store, and the index of its configuration.
    pub(super) keys: SmallVec<(u64, u8), BATCH_KEYS_MAX>,
    pub(in crate::coordinator) configurations: SmallVec<Configuration, 6>,
    pub(super) reader_wait: ReaderWait,
    /// Number of reads that wait for answers.
    pub(in crate::coordinator) open: usize,
    /// Number of reads that must ask further owners.
    pub(in crate::coordinator) wanting: usize,
    /// Set when the hedging delay has passed. Late reads may then be sent to another owner as well.
    pub(in crate::coordinator) hedge_due: bool,
    /// Whether an owner has answered [`Failure::Leased`].
    pub(in crate::coordinator) has_leased: bool,
    /// Whether this node has read its own copies of all keys at one instant, before it asked any peer.
    pub(in crate::coordinator) has_own_copies: bool,
    /// The part of `places` that each operation asks for. The position byte of a token is an index into this list. It fits,
    /// because each owner is asked at most once for each key.
    operations: SmallVec<Range<u8>, 8>,
    places: SmallVec<Place, 64>,
}

impl ReadBatch {
    pub(in crate::coordinator) fn with_capacity(reads: usize) -> Self {
        Self {
            reads: Vec::with_capacity(reads),
            keys: SmallVec::new(),
            configurations: SmallVec::new(),
            reader_wait: ReaderWait::None,
            open: 0,
            wanting: 0,
            hedge_due: false,
            has_leased: false,
            has_own_copies: false,
            operations: SmallVec::new(),
            places: SmallVec::new(),
        }
    }

    /// Adds a read that has asked as many owners as it requires, and has no answer yet.
    #[inline]
    pub(in crate::coordinator) fn push(
        &mut self,
        tally: ReadTally,
        position: u64,
        configuration: u8,
    ) {
        self.keys.push((position, configuration));
        debug_assert_eq!(tally.outcome(), ReadOutcome::Open);
        self.open += 1;
        self.reads.push((tally, ReadOutcome::Open));
    }

    /// Registers an operation that asks for these places. Returns the position byte of its token.
    pub(in crate::coordinator) fn add_operation(&mut self, places: &[Place]) -> u8 {
        let start = self.places.len() as u8;
        self.places.extend_from_slice_copy(places);
        self.operations.push(start..self.places.len() as u8);
        (self.operations.len() - 1) as u8
    }

    /// Whether the batch has read this node's copies, and those of peers, each with one operation for all keys.
    pub(in crate::coordinator) fn has_one_operation_per_owner(&self) -> bool {
        let operations = self.operations.len();
        self.has_own_copies && self.places.len() == operations * self.reads.len()
    }

    /// Records the answer to an operation. If it has no answer for a key, the key's read counts the link as broken.
    pub(in crate::coordinator) fn record_reply(&mut self, operation: u8, reply: OperationReply) {
        match reply {
            OperationReply::Reads(replies) => self.record_all(operation, replies),
            OperationReply::Failed(failure) => {
                self.record_all(operation, repeat(ReadReply::Failed(failure)));
            }
            single if self.places_of(operation).len() == 1 => {
                self.record_all(operation, [single.into_read()]);
            }
            _ => self.record_all(operation, []),
        }
    }

    #[inline]
    fn record_all(&mut self, operation: u8, replies: impl IntoIterator<Item = ReadReply>) {
        let (mut replies, mut has_leased) = (replies.into_iter(), false);
        self.change_all(operation, |tally, position| {
            let reply = replies.next().unwrap_or(ReadReply::Failed(Failure::Broken));
            has_leased |= matches!(reply, ReadReply::Failed(Failure::Leased));
            tally.record_reply(position, reply);
        });
        self.has_leased |= has_leased;
    }

    pub(in crate::coordinator) fn stall(&mut self, operation: u8) {
        self.change_all(operation, ReadTally::stall);
    }

    fn places_of(&self, operation: u8) -> Range<u8> {
        let places = self.operations.get(usize::from(operation));
        places.cloned().unwrap_or_default()
    }

    /// Changes the tally of each read of an operation. `change` also gets the owner's position.
    #[inline]
    fn change_all(&mut self, operation: u8, mut change: impl FnMut(&mut ReadTally, u8)) {
        for place in self.places_of(operation) {
            let (read, position) = self.places[usize::from(place)];
            self.change(read.into(), |tally| change(tally, position));
        }
    }

    /// Changes the tally of the read with this index.
    #[inline]
    pub(in crate::coordinator) fn change(
        &mut self,
        read: usize,
        change: impl FnOnce(&mut ReadTally),
    ) {
        let Some((tally, outcome)) = self.reads.get_mut(read) else {
            return;
        };
        change(tally);
        let count = |it| {
            (
                usize::from(it == ReadOutcome::Open),
                usize::from(matches!(it, ReadOutcome::QueryMore { .. })),
            )
        };
        let before = count(std::mem::replace(outcome, tally.outcome()));
        let after = count(*outcome);
        self.reader_wait = self.reader_wait.max(ReaderWait::of_read(tally, *outcome));
        self.open = self.open + after.0 - before.0;
        self.wanting = self.wanting + after.1 - before.1;
    }
}
