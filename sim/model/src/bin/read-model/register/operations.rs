//! The steps of coordinators: quorum reads, writes, and informing the readers.

use super::{
    Register,
    state::{Operation, Phase, State},
    step::Step,
};
use crate::{bug::Bug, search::Successors, set::Set};

impl Register {
    pub(super) fn operation_steps(&self, state: &State, next: &mut Successors<Self>) {
        let operations = &state.operations[..self.scenario.concurrent];
        if let Some(op) = operations.iter().position(|it| it.phase == Phase::Idle) {
            self.begin(state, op, false, next);
            if !self.scenario.new_owners.is_empty() {
                self.begin(state, op, true, next);
            }
        }
        for (op, operation) in operations.iter().enumerate() {
            match operation.phase {
                Phase::Idle => continue,
                Phase::Asking => self.ask(state, op, next),
                Phase::Storing => {
                    self.store_and_inform(state, op, next);
                    self.complete(state, op, next);
                }
                Phase::Stable => self.make_clean(state, op, next),
            }
            next.add(Step::Abandon { op }, |it| {
                it.operations[op] = Operation::default()
            });
        }
    }

    fn begin(&self, state: &State, op: usize, is_new: bool, next: &mut Successors<Self>) {
        let owners = self.full_owners(state, is_new);
        let begun = Operation {
            is_new,
            floor: state.completed,
            ..Operation::default()
        };
        let mut read = |own| {
            let read = Operation {
                phase: Phase::Asking,
                own,
                ..begun
            };
            next.add(Step::BeginRead { op, is_new, own }, |it| {
                it.operations[op] = read
            });
        };
        read(Set::EMPTY);
        // At most one open read can make a record clean.
        if state.operations.iter().all(|it| it.own.is_empty()) {
            let readers = (self.scenario.readers & owners).iter();
            readers
                .filter(|it| self.may_read_locally(state, *it))
                .for_each(|it| read(Set::of([it])));
        }
        for version in (1..=self.scenario.writes).filter(|it| !state.written.has(usize::from(*it)))
        {
            // The version must be above those of a cover.
            if owners
                .iter()
                .filter(|it| state.nodes[*it].record < version)
                .count()
                >= self.scenario.cover()
            {
                next.add(
                    Step::BeginWrite {
                        op,
                        is_new,
                        version,
                    },
                    |it| {
                        it.operations[op] = Operation {
                            phase: Phase::Storing,
                            is_write: true,
                            version,
                            ..begun
                        };
                        it.written.insert(usize::from(version));
                    },
                );
            }
        }
    }

    fn ask(&self, state: &State, op: usize, next: &mut Successors<Self>) {
        let operation = state.operations[op];
        for owner in (self.full_owners(state, operation.is_new) - operation.answered).iter() {
            next.add(Step::Answer { op, owner }, |it| {
                let (read, record) = (&mut it.operations[op], state.nodes[owner].record);
                let keeps_result = self.bug == Bug::NewerAnswerCounts && self.has_quorum(read);
                if record > read.version && !keeps_result {
                    (read.version, read.stored, read.named) =
                        (record, Set::EMPTY, Default::default());
                }
                if record >= read.version {
                    read.stored.insert(owner);
                    read.named[owner] = state.readers_of(owner);
                }
                read.answered.insert(owner);
            });
        }
        if operation.answered.len() >= self.scenario.cover() {
            let is_confirmed = operation.own.iter().all(|reader| {
                let grantors = state.nodes[reader].permits;
                self.has_quorum(&operation)
                    && operation.stored.has(reader)
                    && (operation.stored.has_all(grantors) || self.bug == Bug::GrantorNotAsked)
            });
            next.add(
                Step::Decide {
                    op,
                    version: operation.version,
                },
                |it| {
                    let own = if is_confirmed {
                        operation.own
                    } else {
                        Set::EMPTY
                    };
                    it.operations[op] = Operation {
                        phase: Phase::Storing,
                        answered: Set::EMPTY,
                        own,
                        ..operation
                    };
                },
            );
        }
    }

    fn store_and_inform(&self, state: &State, op: usize, next: &mut Successors<Self>) {
        let operation = state.operations[op];
        let has_quorum = self.has_quorum(&operation);
        for owner in (self.full_owners(state, operation.is_new) - operation.stored).iter() {
            next.add(Step::Store { op, owner }, |it| {
                self.store(it, owner, operation.version);
                let changed = &mut it.operations[op];
                changed.stored.insert(owner);
                // The readers that one quorum names suffice.
                if !has_quorum {
                    changed.named[owner] = state.readers_of(owner);
                }
                // A read becomes a write-back, unless this is a late answer that has the result.
                if !has_quorum || state.nodes[owner].record < operation.version {
                    (changed.is_write, changed.own) = (true, Set::EMPTY);
                }
            });
        }
        let named = operation
            .named
            .into_iter()
            .fold(Set::EMPTY, |all, it| all | it);
        for reader in named.iter() {
            if has_quorum || self.bug == Bug::InvalidatesBeforeQuorum {
                // The coordinator's clock is at least the version, which it has assigned or observed.
                let is_behind = self.bug == Bug::ResultNotObserved && !operation.is_write;
                let clock = if is_behind { 0 } else { operation.version };
                next.add(Step::Invalidate { op, reader }, |it| {
                    self.invalidate(it, reader, clock);
                    it.operations[op].invalidated.insert(reader);
                });
            }
            if self.bug == Bug::RefusalClears {
                next.add(Step::Refuse { op, reader }, |it| {
                    it.operations[op].invalidated.insert(reader)
                });
            }
        }
    }

    fn complete(&self, state: &State, op: usize, next: &mut Successors<Self>) {
        let operation = state.operations[op];
        let Operation {
            version,
            own,
            is_write,
            ..
        } = operation;
        if !self.has_quorum(&operation) {
            return;
        }
        let holders = (operation.stored & self.scenario.readers).iter();
        let reports =
            Set::from_iter(holders.filter(|it| is_write && state.nodes[*it].record == version));
        if self.bug == Bug::CleanOnQuorum {
            next.add(Step::ReportEarly { op }, |it| {
                it.reports = it.reports | reports
            });
        }
        let is_informed = |owner: usize| operation.named[owner].is_empty();
        let is_stable = match self.bug {
            Bug::WriteSkipsReaders if is_write => true,
            Bug::ReadSkipsReaders if !is_write => true,
            Bug::OneAnswerNames => operation.stored.iter().any(is_informed),
            _ => operation.stored.iter().all(is_informed),
        };
        let step = Step::Complete { op, version };
        if is_stable {
            next.add(step, |it| {
                it.operations[op] = Operation {
                    phase: Phase::Stable,
                    version,
                    own,
                    ..Operation::default()
                };
                (it.completed, it.reports) = (it.completed.max(version), it.reports | reports);
            });
        } else if self.bug == Bug::OldCoordinator {
            next.add(step, |it| {
                (it.operations[op], it.completed) =
                    (Operation::default(), it.completed.max(version))
            });
        }
    }

    fn make_clean(&self, state: &State, op: usize, next: &mut Successors<Self>) {
        let operation = state.operations[op];
        for reader in operation.own.iter() {
            if state.nodes[reader].record == operation.version
                || self.bug == Bug::VersionNotCompared
            {
                next.add(Step::MakeClean { op, reader }, |it| {
                    it.clean.insert(reader);
                    it.operations[op] = Operation::default();
                });
            }
        }
    }

    fn has_quorum(&self, operation: &Operation) -> bool {
        operation.stored.len() >= self.scenario.write_quorum
    }
}
