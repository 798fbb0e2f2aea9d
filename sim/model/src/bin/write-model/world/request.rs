//! The origin's side of a request: its id, its reply, and the witnesses of a skipped continuation.

use super::{World, require};
use crate::bug::Bug;
use crate::owner::OwnerSet;
use crate::record::{Reply, Value};
use crate::scenario::Kind;
use crate::version::{Lag, Version};

#[derive(Clone, Copy, PartialEq, Hash)]
pub(crate) struct Request {
    pub(crate) id: Version,
    /// A continuation applies a plain write only if no client can have seen it.
    pub(super) is_continuation: bool,
}

/// The progress of a plain write that continues as a request.
#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(super) enum Stage {
    #[default]
    Initial,
    /// A quorum has accepted the skipped continuation with this ballot.
    Skipped {
        ballot: Version,
        without_note: OwnerSet,
    },
    /// No client can ever see the proposal, so the origin sends the write as a new request.
    Unconditional,
}

impl World<'_> {
    /// Gives the operation's next request its id.
    pub(super) fn open(&mut self, op: usize, lag: Lag) -> Option<()> {
        require(!self.is_abandoned(op))?;
        let is_set = self.scenario.commands[op].kind == Kind::Set;
        if !self.ops[op].is_started {
            require(!is_set)?;
            self.start(op)?;
        }
        let id = Version::ballot(self.new_rank(self.ops[op].clock, lag)?);
        let operation = &mut self.ops[op];
        let is_continuation = is_set && operation.stage != Stage::Unconditional;
        operation.clock = id;
        operation.request = Some(Request {
            id,
            is_continuation,
        });
        Some(())
    }

    /// Handles the reply of the attempt with this ballot.
    pub(super) fn receive_reply(
        &mut self,
        op: usize,
        request: Request,
        ballot: Version,
        reply: Reply,
    ) {
        let operation = &mut self.ops[op];
        if operation.request != Some(request) {
            return;
        }
        let is_valid = operation.proposal.is_none() || self.bug == Bug::ValidityAssumed;
        match reply {
            Reply::Applied(result) => self.complete(op, result),
            Reply::Skipped(_) if is_valid => self.complete(op, Value::default()),
            Reply::Skipped(original) => {
                // The attempt that created the receipt may have reached no quorum.
                let ballot = if self.bug == Bug::WitnessAwaitsReceiptBallot {
                    original
                } else {
                    ballot
                };
                operation.stage = Stage::Skipped {
                    ballot,
                    without_note: OwnerSet::default(),
                };
            }
            Reply::Declined => {
                let attempts = self
                    .attempts
                    .iter()
                    .flatten()
                    .filter(|it| it.request == request);
                if attempts.count() == 1 || self.bug == Bug::NewIdAfterOpenAttempt {
                    operation.request = None;
                }
            }
            Reply::Unknown => {}
        }
    }

    /// Asks a witness for a note. If the witness is unsure, the outcome stays unknown.
    pub(super) fn ask_witness(&mut self, op: usize, owner: usize) -> Option<()> {
        let (write, witness, bug) = (&mut self.ops[op], &self.owners[owner], self.bug);
        let proposal = write.proposal?;
        let Stage::Skipped {
            ballot,
            without_note,
        } = &mut write.stage
        else {
            return None;
        };
        require(proposal.witnesses.contains(owner) || bug == Bug::SilentPeerCounted)?;
        require(!proposal.replaced.contains(owner) || bug == Bug::ReplacedWitnessCounted)?;
        if witness.notes.contains(write.record.version) {
            self.complete(op, Value::default());
            return Some(());
        }
        require(witness.stored.list.ballot >= *ballot || bug == Bug::WitnessAnswersEarly)?;
        require(witness.horizon.max(witness.notes_since) < write.record.version)?;
        require(
            witness.stored.list.since < write.record.version || bug == Bug::WitnessIgnoresSince,
        )?;
        if without_note.completes_quorum(owner) {
            write.stage = Stage::Unconditional;
            write.stale_request = write.request.take();
        }
        Some(())
    }
}
