//! What the attempts of a plain write have shown, and which step follows. No I/O.

use crate::{
    coordinator::{
        CommandResult, RequestError, Unavailable,
        context::write_attempts::AttemptResult,
        quorum::{OwnerSet, QuorumRequirement, WriteOutcome},
        write::unacknowledged,
    },
    update::NotUpdated,
    version::Version,
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::coordinator) enum Step {
    Done,
    /// No owner has stored the proposal. The refusal is the answer of a read quorum, so any version above it is valid.
    Restamp(Version),
    /// Wait for the slot's next configuration, and try again.
    AwaitOwners,
    AwaitTransaction,
    AwaitTombstoneRoom,
    /// Continue as an update.
    Queue,
    /// Like `Queue`, with the longer deadline of a request that waits for a transaction.
    QueueBehindTransaction,
}

#[derive(Clone, Copy, Default, Debug)]
enum State {
    /// No owner has stored the write, and it needs a new version.
    #[default]
    Unsent,
    /// No owner has stored the write, and its version is valid.
    Restamped,
    /// Owners may have stored the write, and its version is valid.
    Valid,
    /// A peer may have accepted the proposal. These owners have not.
    Unanswered(OwnerSet),
}

#[derive(Clone, Copy, Default, Debug)]
pub(in crate::coordinator) struct Progress {
    state: State,
    /// The numbers of owners that have confirmed the last attempt, and that had to.
    stored: u8,
    needed: u8,
    /// Whether the write has replaced a live value on an owner.
    replaced: bool,
    /// Whether a repetition cannot decide an unknown outcome.
    pub(super) is_final: bool,
}

impl Progress {
    pub(super) const fn is_valid(self) -> bool {
        matches!(self.state, State::Restamped | State::Valid)
    }

    pub(in crate::coordinator) const fn may_be_stored(self) -> bool {
        matches!(self.state, State::Valid | State::Unanswered(_))
    }

    /// Set if only notes can tell whether the version is valid.
    pub(super) const fn witnesses(self) -> Option<OwnerSet> {
        match self.state {
            State::Unanswered(witnesses) => Some(witnesses),
            State::Unsent | State::Restamped | State::Valid => None,
        }
    }

    /// Records the result of an attempt, and returns the next step.
    #[inline]
    pub(in crate::coordinator) fn after(
        &mut self,
        result: &AttemptResult,
        requirement: QuorumRequirement,
        is_delete: bool,
    ) -> Result<Step, RequestError> {
        let (stored, needed) = (result.stored, requirement.required);
        let may_be_stored = self.may_be_stored() || result.may_be_applied;
        let state = match may_be_stored {
            true => result.witnesses.map_or(State::Valid, State::Unanswered),
            false => State::Unsent,
        };
        *self = Self {
            state,
            stored,
            needed,
            replaced: self.replaced || result.replaced,
            is_final: result.is_shed,
        };
        Ok(match result.outcome.unwrap_or(WriteOutcome::Open) {
            WriteOutcome::Acknowledged => Step::Done,
            WriteOutcome::Open => return Err(RequestError::WriteTimeout { stored, needed }),
            _ if result.is_leased && may_be_stored => Step::QueueBehindTransaction,
            _ if result.is_leased => Step::AwaitTransaction,
            _ if self.witnesses().is_some() && !result.is_shed => Step::Queue,
            WriteOutcome::Superseded { by } if result.witnesses.is_some() && !may_be_stored => {
                self.state = State::Restamped;
                Step::Restamp(by)
            }
            WriteOutcome::Superseded { .. } => Step::Queue,
            _ if self.witnesses().is_some() => {
                return Err(RequestError::Unknown { stored, needed });
            }
            WriteOutcome::Reconfigured => Step::AwaitOwners,
            WriteOutcome::Hopeless if result.is_out_of_memory && is_delete => {
                Step::AwaitTombstoneRoom
            }
            WriteOutcome::Hopeless if result.is_out_of_memory => {
                return Err(Unavailable::OutOfMemory.into());
            }
            WriteOutcome::Hopeless => {
                return Err(unacknowledged(may_be_stored, stored, requirement));
            }
        })
    }

    /// The error if the deadline passes during a step.
    pub(super) fn timeout_of(self, step: Step, requirement: QuorumRequirement) -> RequestError {
        match step {
            Step::AwaitTransaction => Unavailable::Update(NotUpdated::Leased).into(),
            Step::AwaitTombstoneRoom => Unavailable::Update(NotUpdated::TombstonesFull).into(),
            _ => unacknowledged(false, self.stored, requirement),
        }
    }

    /// Whether the outcome is unknown after this error, and an update may still decide it.
    pub(super) const fn may_resume(self, error: &RequestError) -> bool {
        let is_refused = matches!(
            error,
            RequestError::Unavailable(
                Unavailable::OutOfMemory | Unavailable::Update(NotUpdated::TombstonesFull)
            )
        );
        self.may_be_stored() && !self.is_final && !is_refused
    }

    /// The error for the client. It must not say that the write had no effect if an owner may have stored it.
    pub(in crate::coordinator) const fn error(self, error: RequestError) -> RequestError {
        match self.may_be_stored() && !error.is_unknown() {
            true => RequestError::Unknown {
                stored: self.stored,
                needed: self.needed,
            },
            false => error,
        }
    }

    pub(in crate::coordinator) fn result(self, version: Version) -> CommandResult {
        CommandResult {
            found: self.replaced,
            version: Some(version),
            stored: self.stored,
            ..CommandResult::default()
        }
    }
}
