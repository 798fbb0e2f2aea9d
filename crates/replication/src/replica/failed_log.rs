//! The answers of an owner whose write-ahead log cannot take changes. It changes nothing, and serves what its log has.

use super::Replica;
use crate::{
    clock::Now,
    key::Key,
    operation::{Failure, Kind, Operation, OperationReply, Origin, ReadReply, WriteReply},
    store::Lookup,
    version::Version,
};

const REFUSED: OperationReply = OperationReply::Failed(Failure::LogFailed);

impl Replica {
    #[cold]
    pub(super) fn execute_without_log(&self, operation: &Operation, now: Now) -> OperationReply {
        match &operation.kind {
            Kind::Write {
                key,
                record,
                origin: Origin::ValidRead,
                ..
            } => self
                .confirm_write_back(operation, key, record.version, now)
                .unwrap_or(REFUSED),
            Kind::Write { .. }
            | Kind::Transaction(_)
            | Kind::Read {
                ballot: Some(_), ..
            } => REFUSED,
            _ => {
                let mut reply = self.apply(operation, now);
                match &mut reply {
                    OperationReply::Read(read) => self.hide_unlogged(read),
                    OperationReply::Reads(reads) => {
                        reads.iter_mut().for_each(|it| self.hide_unlogged(it))
                    }
                    _ => {}
                }
                reply
            }
        }
    }

    /// Confirms the version of a read if this node would have returned it to that read.
    fn confirm_write_back(
        &self,
        operation: &Operation,
        key: &Key,
        version: Version,
        now: Now,
    ) -> Option<OperationReply> {
        let held = match self.store.read_without_access(key, self.now_millis(now)) {
            Lookup::Hit(record) => record.version,
            Lookup::Miss(absence) => absence.known()?,
            Lookup::Intent(_) | Lookup::InDoubt => return None,
        };
        let vote = self
            .snapshot
            .vote(operation.slot, operation.configuration)?;
        (held == version && !self.wal.lacks(version)).then_some(OperationReply::Write(
            WriteReply::Stored {
                replaced: false,
                vote,
            },
        ))
    }

    /// A restart would undo a record that is only in memory, so no read may rely on it.
    fn hide_unlogged(&self, reply: &mut ReadReply) {
        if reply.version().is_some_and(|it| self.wal.lacks(it)) {
            *reply = ReadReply::Failed(Failure::LogFailed);
        }
    }
}
