//! Plain writes. A version is *valid* if a read quorum had only lower versions after the write began.

use super::request::Stage;
use super::{World, require};
use crate::bug::Bug;
use crate::owner::{OwnerSet, peers};
use crate::record::{Record, Value};
use crate::version::{Lag, Version};

/// A write that an owner has sent to its peers without reading their versions.
#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(super) struct Proposal {
    /// The origin, and the peer that refuses the proposal or never gets it.
    pub(super) witnesses: OwnerSet,
    /// The lowest version that the refusal can report.
    pub(super) refusal: Version,
    /// The peers that have stored the write. Their answers have not reached the origin.
    pub(super) accepted: OwnerSet,
    /// The owners that have been replaced since the write began.
    pub(super) replaced: OwnerSet,
}

impl World<'_> {
    fn stamp(&mut self, op: usize, floor: Version, lag: Lag) -> Option<()> {
        let version = Version::plain(self.new_rank(floor.max(self.ops[op].clock), lag)?);
        self.ops[op].clock = version;
        self.ops[op].record = Record {
            version,
            value: Value::set_by(op),
        };
        Some(())
    }

    pub(super) fn read_versions(&mut self, op: usize, omitted: usize, lag: Lag) -> Option<()> {
        self.start(op)?;
        let [first, second] = peers(omitted).map(|it| self.owners[it].version());
        let floor = if self.bug == Bug::NoVersionRead {
            Version::ZERO
        } else {
            first.max(second)
        };
        self.stamp(op, floor, lag)
    }

    pub(super) fn propose(&mut self, op: usize, refuser: Option<usize>, lag: Lag) -> Option<()> {
        let origin = self.scenario.commands[op].proposer?;
        self.start(op)?;
        self.stamp(op, self.owners[origin].version(), lag)?;
        let proposal = self.ops[op].proposal.insert(Proposal::default());
        proposal.witnesses.insert(origin);
        if let Some(refuser) = refuser {
            proposal.witnesses.insert(refuser);
            if self.scenario.restamp && self.bug != Bug::RestampIgnoresRefusal {
                proposal.refusal = self.owners[refuser].version();
            }
        }
        if self.bug == Bug::OwnCopyStoredFirst {
            self.owners[origin].store(self.ops[op].record, self.bug);
        }
        Some(())
    }

    /// Delivers a proposal or a valid write.
    pub(super) fn store(&mut self, op: usize, owner: usize) -> Option<()> {
        let write = &mut self.ops[op];
        require(!write.is_outdated)?;
        if let Some(proposal) = &mut write.proposal {
            require(!proposal.witnesses.contains(owner))?;
            require(write.record.version > self.owners[owner].version())?;
            proposal.accepted.insert(owner);
        }
        require(self.owners[owner].store(write.record, self.bug))?;
        if write.confirmed.completes_quorum(owner) {
            self.complete(op, Value::default());
        }
        // Without a continuation, a late answer is equivalent to late deliveries of the valid write.
        if self.scenario.commands[op].attempts == 0 && !self.scenario.restamp {
            self.ops[op].proposal = None;
        }
        Some(())
    }

    pub(super) fn learn_validity(&mut self, op: usize) -> Option<()> {
        let write = &mut self.ops[op];
        require(!write.proposal.take()?.accepted.is_empty())?;
        match write.stage {
            Stage::Initial => {}
            Stage::Skipped { .. } => self.complete(op, Value::default()),
            Stage::Unconditional => return None,
        }
        Some(())
    }

    pub(super) fn restamp(&mut self, op: usize, lag: Lag) -> Option<()> {
        require(!self.is_abandoned(op))?;
        let origin = self.scenario.commands[op].proposer?;
        let write = &mut self.ops[op];
        let proposal = write.proposal.take()?;
        require(write.request.is_none() && write.stage == Stage::Initial)?;
        require(
            peers(origin)
                .iter()
                .any(|it| proposal.witnesses.contains(*it)),
        )?;
        require(proposal.accepted.is_empty() || self.bug == Bug::StoredWriteRestamped)?;
        self.stamp(op, proposal.refusal, lag)?;
        self.resend(op)
    }

    /// Sends a valid write in the current configuration. Earlier confirmations no longer count.
    pub(super) fn resend(&mut self, op: usize) -> Option<()> {
        let write = &mut self.ops[op];
        require(write.proposal.is_none())?;
        write.is_outdated = false;
        if self.bug != Bug::ResendKeepsConfirmations {
            write.confirmed = OwnerSet::default();
        }
        Some(())
    }
}
