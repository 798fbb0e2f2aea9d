//! Background steps: late copies, forgetting, and changes of owners.

use super::{World, require};
use crate::owner::{Owner, peers};
use crate::record::Record;
use crate::version::{Lag, Version};

impl World<'_> {
    /// Delivers a hint or repair, which may come from an earlier configuration.
    fn copy(&mut self, record: Record, owner: usize) -> Option<()> {
        let owner = &mut self.owners[owner];
        (record.version > owner.version()).then(|| owner.repair(record, self.bug))
    }

    pub(super) fn copy_write(&mut self, op: usize, owner: usize) -> Option<()> {
        require(
            self.ops[op]
                .proposal
                .is_none_or(|it| !it.accepted.is_empty()),
        )?;
        self.copy(self.ops[op].record, owner)
    }

    pub(super) fn copy_update(&mut self, attempt: usize, owner: usize) -> Option<()> {
        self.copy(self.attempts[attempt]?.registers.record, owner)
    }

    pub(super) fn restore_list(&mut self, attempt: usize, owner: usize) -> Option<()> {
        self.owners[owner].restore_list(&self.attempts[attempt]?.registers.list);
        Some(())
    }

    pub(super) fn forget_list(&mut self, owner: usize, lag: Lag) -> Option<()> {
        self.faults.forget_list -= 1;
        let at_least = Version::plain(self.versions.checked_sub(lag)?);
        self.owners[owner].forget_list(at_least, self.bug);
        Some(())
    }

    pub(super) fn forget_notes(&mut self, owner: usize) -> Option<()> {
        self.faults.forget_notes -= 1;
        self.owners[owner].forget_notes(self.bug)
    }

    pub(super) fn replace(
        &mut self,
        owner: usize,
        omitted: usize,
        peers_copy: [bool; 2],
    ) -> Option<()> {
        self.faults.replace -= 1;
        let cover = peers(omitted).map(|it| self.owners[it]);
        self.owners[owner] = Owner::default();
        for source in &cover {
            self.owners[owner].receive_handoff(source, self.bug);
            for (peer, copies) in peers(owner).into_iter().zip(peers_copy) {
                if copies {
                    self.owners[peer].receive_handoff(source, self.bug);
                }
            }
        }
        for op in &mut self.ops {
            op.is_outdated = op.is_started;
            if let Some(proposal) = &mut op.proposal {
                proposal.replaced.insert(owner);
            }
        }
        for attempt in self.attempts.iter_mut().flatten() {
            attempt.is_outdated = true;
        }
        Some(())
    }
}
