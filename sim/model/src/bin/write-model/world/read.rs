//! Quorum reads and their write-backs.

use super::{World, require};
use crate::owner::OwnerSet;

impl World<'_> {
    pub(super) fn read(&mut self, op: usize, owner: usize) -> Option<()> {
        if !self.ops[op].is_started {
            self.start(op)?;
        }
        let read = &mut self.ops[op];
        require(!read.is_outdated && !self.owners[owner].in_doubt)?;
        let record = self.owners[owner].stored.record;
        read.answered.completes_quorum(owner);
        if record.version > read.record.version {
            read.record = record;
            read.confirmed = OwnerSet::default();
        }
        if record == read.record && read.confirmed.completes_quorum(owner) {
            self.complete(op, record.value);
        }
        Some(())
    }

    pub(super) fn write_back(&mut self, op: usize, owner: usize) -> Option<()> {
        let read = &mut self.ops[op];
        let record = read.record;
        require(!read.is_outdated && self.owners[owner].write_back(record, self.bug))?;
        if read.confirmed.completes_quorum(owner) {
            self.complete(op, record.value);
        }
        Some(())
    }
}
