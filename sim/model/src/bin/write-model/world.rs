//! The state of the owners, origins and executors. The submodules have one method for each step.
//!
//! Such a method returns `None` if the step is impossible, and the caller then discards the world.
//! An operation completes with its last confirmation, which gives the strictest history.

mod executor;
mod faults;
mod plain;
mod read;
mod request;
pub(crate) mod step;

use crate::bug::Bug;
use crate::owner::{OWNERS, Owner, OwnerSet};
use crate::record::{Record, Value};
use crate::scenario::{FaultBudget, Kind, MAX_ATTEMPTS, MAX_OPERATIONS, Scenario};
use crate::version::{Lag, Version, VersionSet};
use executor::Attempt;
use plain::Proposal;
use request::{Request, Stage};

/// The origin's state of an operation.
#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(crate) struct Operation {
    pub(crate) is_started: bool,
    /// One bit for each operation that was complete when this one started.
    pub(crate) after: u8,
    /// The reply to the client. It stays `None` if the outcome is unknown.
    pub(crate) result: Option<Value>,
    /// The highest version that the origin has issued.
    clock: Version,
    /// The record that a Set writes, or that a Get has read.
    record: Record,
    /// The owners that have answered a Get.
    answered: OwnerSet,
    /// The owners that have confirmed `record`.
    confirmed: OwnerSet,
    /// Whether the messages with `record` name an earlier configuration.
    is_outdated: bool,
    /// Present until the origin knows that its Set is valid.
    proposal: Option<Proposal>,
    stage: Stage,
    pub(crate) request: Option<Request>,
    /// A finished continuation, which may still reach an executor.
    stale_request: Option<Request>,
}

impl Operation {
    fn shift(&mut self, rank: u8) {
        self.clock.shift(rank);
        self.record.version.shift(rank);
        if let Some(proposal) = &mut self.proposal {
            proposal.refusal.shift(rank);
        }
        if let Stage::Skipped { ballot, .. } = &mut self.stage {
            ballot.shift(rank);
        }
        for request in self.request.iter_mut().chain(&mut self.stale_request) {
            request.id.shift(rank);
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct World<'a> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) bug: Bug,
    pub(crate) owners: [Owner; OWNERS],
    pub(crate) ops: [Operation; MAX_OPERATIONS],
    attempts: [Option<Attempt>; MAX_ATTEMPTS],
    faults: FaultBudget,
    /// The number of versions so far.
    pub(crate) versions: u8,
}

impl<'a> World<'a> {
    pub(crate) fn new(scenario: &'a Scenario, bug: Bug) -> Self {
        Self {
            scenario,
            bug,
            owners: Default::default(),
            ops: Default::default(),
            attempts: Default::default(),
            faults: scenario.faults,
            versions: 0,
        }
    }

    /// The parts that steps change, for comparing and hashing.
    pub(crate) fn state(&self) -> (&[Owner], &[Operation], &[Option<Attempt>], FaultBudget) {
        let ops = &self.ops[..self.scenario.commands.len()];
        let attempts = &self.attempts[..self.scenario.attempts.len()];
        (&self.owners, ops, attempts, self.faults)
    }

    /// Whether the origin has moved on to its next operation.
    pub(crate) fn is_abandoned(&self, op: usize) -> bool {
        self.scenario.commands[op]
            .next
            .is_some_and(|next| self.ops[next].is_started)
    }

    /// Starts an operation. Only a request can follow a write with an unknown outcome.
    fn start(&mut self, op: usize) -> Option<()> {
        let command = &self.scenario.commands[op];
        if let Some(previous) = command.previous {
            let is_request = matches!(command.kind, Kind::Update | Kind::Fence);
            let previous = &self.ops[previous];
            require(previous.is_started)?;
            require(previous.result.is_some() || is_request || self.bug == Bug::FenceNotAwaited)?;
            self.ops[op].clock = previous.clock;
        }
        self.ops[op].is_started = true;
        self.ops[op].after = (0..MAX_OPERATIONS)
            .map(|it| u8::from(self.ops[it].result.is_some()) << it)
            .sum();
        Some(())
    }

    /// Replies to the client. A further reply replaces the result, because the first one may have been lost.
    fn complete(&mut self, op: usize, result: Value) {
        if !self.is_abandoned(op) {
            self.ops[op].result = Some(result);
        }
    }

    /// Makes room for a new version above `floor`, and returns its rank. This renumbers all higher versions.
    fn new_rank(&mut self, floor: Version, lag: Lag) -> Option<u8> {
        self.versions += 1;
        let rank = self
            .versions
            .checked_sub(lag)
            .filter(|it| *it > floor.rank())?;
        if lag > 0 {
            self.owners.iter_mut().for_each(|it| it.shift(rank));
            self.ops.iter_mut().for_each(|it| it.shift(rank));
            self.attempts
                .iter_mut()
                .flatten()
                .for_each(|it| it.shift(rank));
        }
        Some(rank)
    }

    /// Removes the notes that no origin can ask for, so that equivalent states are equal.
    fn prune_notes(&mut self) {
        let mut needed = VersionSet::default();
        for (op, command) in self.ops.iter().zip(&self.scenario.commands) {
            if op.proposal.is_some() && command.attempts > 0 {
                needed.insert(op.record.version);
            }
        }
        for owner in &mut self.owners {
            owner.notes.intersect(needed);
        }
    }
}

/// A precondition of a step.
fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}
