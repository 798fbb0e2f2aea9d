//! What an owner's answers say about local reads: the readers that it names, and whether it is a reader with a current copy.

use super::Replica;
use crate::{
    clock::Now,
    key::{Key, Slot},
    operation::{Kind, Operation, OperationReply, ReadReply, WriteReply},
    store::NotClean,
};

/// A write is probably complete after this many milliseconds.
const RECENT_MILLIS: u64 = 50;

impl Replica {
    /// Call this after the operation has accessed the store.
    #[inline]
    pub(super) fn complete_votes(
        &self,
        operation: &Operation,
        reply: &mut OperationReply,
        now: Now,
    ) {
        let slot = operation.slot;
        match (&operation.kind, reply) {
            (kind, OperationReply::Write(WriteReply::Stored { vote, .. })) => {
                if let Kind::Write { .. } = kind {
                    self.reader.note_write();
                }
                if self.grantor.has_readers() {
                    vote.readers = self.grantor.readers_of(slot);
                }
            }
            (kind, OperationReply::Write(WriteReply::Newer { vote, .. })) => {
                vote.readers = self.grantor.readers_of(slot);
                if let (Kind::Write { key, record, .. }, true) = (kind, self.reader.is_reading()) {
                    vote.is_overwritten = self.store.newest_version(key) > Some(record.version);
                }
            }
            (
                Kind::Read {
                    key, accepts_local, ..
                },
                OperationReply::Read(reply),
            ) => {
                self.complete_read(key, slot, *accepts_local, reply, now);
            }
            (Kind::Read { key, .. }, OperationReply::Promised(reply, _)) => {
                self.complete_read(key, slot, false, reply, now);
            }
            (
                Kind::Reads {
                    reads,
                    accepts_local,
                    ..
                },
                OperationReply::Reads(replies),
            ) if *accepts_local || self.grantor.has_readers() => {
                for (read, reply) in reads.iter().zip(replies) {
                    self.complete_read(&read.key, read.slot, *accepts_local, reply, now);
                }
            }
            _ => {}
        }
    }

    #[inline]
    fn complete_read(
        &self,
        key: &Key,
        slot: Slot,
        accepts_local: bool,
        reply: &mut ReadReply,
        now: Now,
    ) {
        let is_local = accepts_local && self.is_local(key, slot, reply, now);
        if let Some(vote) = reply.vote_mut() {
            (vote.readers, vote.is_local) = (self.grantor.readers_of(slot), is_local);
        }
    }

    /// Whether this node could give this answer to its own clients.
    fn is_local(&self, key: &Key, slot: Slot, reply: &ReadReply, now: Now) -> bool {
        let newest = match reply {
            ReadReply::Holds { held, .. } => Some(held.version()),
            ReadReply::Miss { absence, .. } => absence.known(),
            ReadReply::Newer(_) | ReadReply::Failed(_) => return false,
        };
        self.reader.note_reads(1);
        let readable = self.reader.readable();
        let (Some(readable), Some(timer)) = (
            readable.as_ref().filter(|it| !it.grantors(slot).is_empty()),
            &self.timer,
        ) else {
            return false;
        };
        match self
            .store
            .check_clean(std::iter::once((key, newest)), self.now_millis(now))
        {
            Ok(()) => {
                return self.snapshot.is_published(&readable.snapshot)
                    && readable.is_valid_at(timer.boottime());
            }
            Err(NotClean::Blocked) => return false,
            Err(NotClean::NoRecord) => {}
            // The coordinator of a recent write makes its record clean.
            Err(NotClean::Unconfirmed)
                if newest.is_some_and(|it| it.stamp.millis() + RECENT_MILLIS > now.wall_millis) => {
            }
            Err(NotClean::Unconfirmed) => self.reader.note_unconfirmed(key),
        }
        self.reader.note_lacking(slot);
        false
    }

    /// Keeps the key of a chained proposal pending if this node has stored it.
    pub(super) fn after_held_proposal(&self, chain: u64, reply: &OperationReply) {
        match reply {
            OperationReply::Write(WriteReply::Stored { .. }) => {
                self.grantor.has_timers.notify_one()
            }
            _ => self.chains.release_last(chain),
        }
    }
}
