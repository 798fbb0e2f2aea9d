//! The steps of a schedule. Each delivery may happen late, repeatedly or never.

use super::World;
use super::request::Stage;
use crate::owner::{OWNERS, OwnerSet, peers};
use crate::scenario::Kind;
use crate::version::Lag;

type OpIndex = usize;
type AttemptIndex = usize;
type OwnerIndex = usize;

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
pub(crate) enum Step {
    /// An owner answers a Get.
    Read(OpIndex, OwnerIndex),
    /// An owner confirms a write-back.
    WriteBack(OpIndex, OwnerIndex),
    /// A Set reads the versions of all owners except this one.
    ReadVersions(OpIndex, OwnerIndex, Lag),
    /// An owner proposes a Set. The named peer will refuse it or never get it.
    Propose(OpIndex, Option<OwnerIndex>, Lag),
    /// An owner confirms a Set.
    Store(OpIndex, OwnerIndex),
    /// A peer's acceptance of a proposal reaches the origin.
    LearnValidity(OpIndex),
    /// The origin gives a refused proposal a new, valid version.
    Restamp(OpIndex, Lag),
    /// The origin sends a valid Set to the new owners.
    Resend(OpIndex),
    /// The origin chooses the id of a request.
    Open(OpIndex, Lag),
    /// A witness reports whether it has a note.
    AskWitness(OpIndex, OwnerIndex),
    /// An attempt gets its first promise.
    Prepare(AttemptIndex, OwnerIndex, Lag),
    /// An attempt at a finished continuation gets its first promise.
    PrepareStale(AttemptIndex, OwnerIndex, Lag),
    /// An attempt gets its second promise, and computes its accept.
    Execute(AttemptIndex, OwnerIndex),
    /// Like `Execute`, and drops the receipts up to that of this origin.
    ExecuteAndTrim(AttemptIndex, OwnerIndex, OpIndex),
    /// An owner gets an accept.
    Accept(AttemptIndex, OwnerIndex),
    /// An owner stores a Set from a hint or repair.
    CopyWrite(OpIndex, OwnerIndex),
    /// An owner stores an attempt's record from a hint or repair.
    CopyUpdate(AttemptIndex, OwnerIndex),
    /// A repair page replaces an empty list.
    RestoreList(AttemptIndex, OwnerIndex),
    /// An owner drops its list, and raises its horizon.
    ForgetList(OwnerIndex, Lag),
    /// An owner drops its notes.
    ForgetNotes(OwnerIndex),
    /// A new node replaces the first owner, and copies from all previous owners except the second.
    /// If these are the same, the owner has crashed. The flags say which of its peers copy as well.
    Replace(OwnerIndex, OwnerIndex, [bool; 2]),
}

impl World<'_> {
    /// The world after one of the `candidates`, or `None` if the step is impossible or changes nothing.
    pub(crate) fn after(&self, step: Step) -> Option<Self> {
        let mut next = *self;
        match step {
            Step::Read(op, owner) => next.read(op, owner),
            Step::WriteBack(op, owner) => next.write_back(op, owner),
            Step::ReadVersions(op, omitted, lag) => next.read_versions(op, omitted, lag),
            Step::Propose(op, refuser, lag) => next.propose(op, refuser, lag),
            Step::Store(op, owner) => next.store(op, owner),
            Step::LearnValidity(op) => next.learn_validity(op),
            Step::Restamp(op, lag) => next.restamp(op, lag),
            Step::Resend(op) => next.resend(op),
            Step::Open(op, lag) => next.open(op, lag),
            Step::AskWitness(op, owner) => next.ask_witness(op, owner),
            Step::Prepare(attempt, owner, lag) => next.prepare(attempt, owner, lag, false),
            Step::PrepareStale(attempt, owner, lag) => next.prepare(attempt, owner, lag, true),
            Step::Execute(attempt, owner) => next.execute(attempt, owner, None),
            Step::ExecuteAndTrim(attempt, owner, origin) => {
                next.execute(attempt, owner, Some(origin))
            }
            Step::Accept(attempt, owner) => next.accept(attempt, owner),
            Step::CopyWrite(op, owner) => next.copy_write(op, owner),
            Step::CopyUpdate(attempt, owner) => next.copy_update(attempt, owner),
            Step::RestoreList(attempt, owner) => next.restore_list(attempt, owner),
            Step::ForgetList(owner, lag) => next.forget_list(owner, lag),
            Step::ForgetNotes(owner) => next.forget_notes(owner),
            Step::Replace(owner, omitted, peers_copy) => next.replace(owner, omitted, peers_copy),
        }?;
        next.prune_notes();
        (next.state() != self.state()).then_some(next)
    }

    /// The number of sources of steps: the operations, the attempts, repair, forgetting and owner changes.
    pub(crate) fn actors(&self) -> usize {
        self.scenario.commands.len() + self.scenario.attempts.len() + 3
    }

    /// The steps that any actor can try next.
    pub(crate) fn candidates(&self) -> Vec<Step> {
        let lags: Vec<Lag> = (0..=self.versions).collect();
        let mut steps = Vec::with_capacity(32);
        for actor in 0..self.actors() {
            self.add_candidates(actor, &lags, &mut steps);
        }
        steps
    }

    /// Adds the steps that one actor can try next.
    pub(crate) fn add_candidates(&self, actor: usize, lags: &[Lag], steps: &mut Vec<Step>) {
        let ops = self.scenario.commands.len();
        match actor.checked_sub(ops + self.scenario.attempts.len()) {
            None if actor < ops => self.origin_steps(actor, lags, steps),
            None => self.attempt_steps(actor - ops, lags, steps),
            Some(0) => self.repair_steps(steps),
            Some(1) => self.forget_steps(lags, steps),
            Some(_) => self.replace_steps(steps),
        }
    }

    fn origin_steps(&self, op: usize, lags: &[Lag], steps: &mut Vec<Step>) {
        let (command, operation) = (&self.scenario.commands[op], &self.ops[op]);
        match (command.kind, command.proposer) {
            (Kind::Get, _) if operation.answered == OwnerSet::ALL => {
                steps.extend((0..OWNERS).map(|it| Step::WriteBack(op, it)))
            }
            (Kind::Get, _) => {
                let pending = (0..OWNERS).filter(|it| !operation.answered.contains(*it));
                steps.extend(pending.map(|it| Step::Read(op, it)));
            }
            (Kind::Set, _) if operation.is_started => self.write_steps(op, lags, steps),
            (Kind::Set, None) => {
                steps.extend(owners_with(lags).map(|(it, lag)| Step::ReadVersions(op, it, lag)))
            }
            (Kind::Set, Some(origin)) => {
                for &lag in lags {
                    if command.attempts > 0 || self.scenario.restamp {
                        steps.extend(peers(origin).map(|it| Step::Propose(op, Some(it), lag)));
                    }
                    steps.push(Step::Propose(op, None, lag));
                }
            }
            (Kind::Update | Kind::Fence, _) => {}
        }
    }

    fn write_steps(&self, op: usize, lags: &[Lag], steps: &mut Vec<Step>) {
        let write = &self.ops[op];
        steps.extend((0..OWNERS).map(|it| Step::Store(op, it)));
        if write.proposal.is_some() {
            steps.push(Step::LearnValidity(op));
            if self.scenario.restamp {
                steps.extend(lags.iter().map(|lag| Step::Restamp(op, *lag)));
            }
        }
        if write.is_outdated {
            steps.push(Step::Resend(op));
        }
        if matches!(write.stage, Stage::Skipped { .. }) {
            steps.extend((0..OWNERS).map(|it| Step::AskWitness(op, it)));
        }
    }

    fn attempt_steps(&self, index: usize, lags: &[Lag], steps: &mut Vec<Step>) {
        match &self.attempts[index] {
            None => self.prepare_steps(index, lags, steps),
            Some(attempt) if attempt.is_outdated => {}
            Some(attempt) if attempt.reply.is_some() => {
                steps.extend((0..OWNERS).map(|it| Step::Accept(index, it)))
            }
            Some(_) => {
                for owner in 0..OWNERS {
                    steps.push(Step::Execute(index, owner));
                    if self.scenario.trim {
                        let origins = 0..self.scenario.commands.len();
                        steps.extend(origins.map(|it| Step::ExecuteAndTrim(index, owner, it)));
                    }
                }
            }
        }
    }

    fn prepare_steps(&self, index: usize, lags: &[Lag], steps: &mut Vec<Step>) {
        let op = self.scenario.attempts[index];
        // The attempts of an operation are interchangeable, so they start in order.
        if index > 0
            && self.scenario.attempts[index - 1] == op
            && self.attempts[index - 1].is_none()
        {
            return;
        }
        if self.scenario.ids && self.ops[op].request.is_none() {
            steps.extend(lags.iter().map(|lag| Step::Open(op, *lag)));
        } else {
            steps.extend(owners_with(lags).map(|(it, lag)| Step::Prepare(index, it, lag)));
        }
        if self.ops[op].stale_request.is_some() {
            steps.extend(owners_with(lags).map(|(it, lag)| Step::PrepareStale(index, it, lag)));
        }
    }

    fn repair_steps(&self, steps: &mut Vec<Step>) {
        if !self.scenario.repair {
            return;
        }
        for (owner, state) in self.owners.iter().enumerate() {
            for (op, command) in self.scenario.commands.iter().enumerate() {
                if command.kind == Kind::Set && self.ops[op].record.version > state.version() {
                    steps.push(Step::CopyWrite(op, owner));
                }
            }
            for (index, attempt) in self.attempts.iter().enumerate() {
                let Some(attempt) = attempt.as_ref().filter(|it| it.reply.is_some()) else {
                    continue;
                };
                if attempt.registers.record.version > state.version() {
                    steps.push(Step::CopyUpdate(index, owner));
                }
                if !state.stored.list.is_real {
                    steps.push(Step::RestoreList(index, owner));
                }
            }
        }
    }

    fn forget_steps(&self, lags: &[Lag], steps: &mut Vec<Step>) {
        if self.faults.forget_list > 0 {
            steps.extend(owners_with(lags).map(|(it, lag)| Step::ForgetList(it, lag)));
        }
        if self.faults.forget_notes > 0 {
            steps.extend((0..OWNERS).map(Step::ForgetNotes));
        }
    }

    fn replace_steps(&self, steps: &mut Vec<Step>) {
        if self.faults.replace == 0 {
            return;
        }
        for owner in 0..OWNERS {
            for peers_copy in [[false, false], [false, true], [true, false], [true, true]] {
                steps.extend((0..OWNERS).map(|omitted| Step::Replace(owner, omitted, peers_copy)));
            }
        }
    }
}

fn owners_with(lags: &[Lag]) -> impl Iterator<Item = (OwnerIndex, Lag)> {
    lags.iter()
        .flat_map(|lag| (0..OWNERS).map(|owner| (owner, *lag)))
}
