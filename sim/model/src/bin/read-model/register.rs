//! One key on the owners 0, 1 and 2, with writes, quorum reads and any number of local reads. Node 3 can replace an
//! owner, which also stands for a restart without data.
//!
//! The history is linearizable if no operation has a lower version than one that completed before it began. Any step
//! may be delayed for ever, which covers lost messages, paused nodes and crashed coordinators.
//!
//! Only the order of stamps and versions matters, so a stamp is represented by the highest version below it. Each
//! hybrid clock has the lowest value that the rules allow. A higher one would only make fewer records clean.

mod operations;
mod owners;
mod readers;
mod scenario;
mod state;
mod step;

pub(crate) use self::scenario::Scenario;
use self::{
    scenario::{OLD_OWNERS, SPARE},
    state::{Operation, Phase, State},
    step::Step,
};
use crate::{
    bug::Bug,
    hash::hash,
    search::{Model, Successors},
    set::Set,
};

pub(crate) struct Register {
    scenario: Scenario,
    bug: Bug,
    /// Exchanges of two nodes. Applied in turn, they yield each numbering of the nodes that the scenario cannot tell
    /// apart.
    symmetries: &'static [(usize, usize)],
}

impl Register {
    pub(crate) fn new(scenario: Scenario, bug: Bug) -> Self {
        Self {
            scenario,
            bug,
            symmetries: scenario.symmetries(),
        }
    }

    fn normalize_reader(&self, state: &mut State, reader: usize) {
        // A reader with too few permits resets its slot before it reads again.
        if !self.has_enough_permits(state, reader) {
            state.clean.remove(reader);
            state.reports.remove(reader);
            state.end_own_reads(reader);
        }
        let node = &mut state.nodes[reader];
        // If a record loses its clean bit, the slot's stamp is above its version.
        if node.record <= node.stamp || state.clean.has(reader) {
            state.reports.remove(reader);
        }
        if node.stamp < node.record {
            node.stamp = 0;
        }
        if node.grant_clock <= node.clock() {
            node.grant_clock = 0;
        }
    }

    fn normalize_operation(&self, operation: &mut Operation) {
        let informed = operation.stored | operation.invalidated;
        operation.named = operation.named.map(|it| it - informed);
        operation.invalidated = operation.invalidated - operation.stored;
        if operation.version >= operation.floor {
            operation.floor = 0;
        }
        if operation.phase == Phase::Stable && operation.own.is_empty() {
            *operation = Operation::default();
        }
    }
}

impl Model for Register {
    type State = State;
    type Step = Step;

    /// At first, each reader has the permits of both other owners.
    fn initial(&self) -> State {
        let mut state = State {
            moved: Set::of([SPARE]),
            ..State::default()
        };
        for reader in self.scenario.readers.iter() {
            let grantors = OLD_OWNERS - Set::of([reader]);
            (state.nodes[reader].permits, state.nodes[reader].named_by) = (grantors, grantors);
        }
        state
    }

    fn steps(&self, state: &State, next: &mut Successors<Self>) {
        self.reader_steps(state, next);
        self.owner_steps(state, next);
        self.operation_steps(state, next);
    }

    fn normalize(&self, state: &mut State) {
        state.clean = state.clean & self.scenario.readers;
        // Planted bugs break the rules on which this reduction relies.
        if self.bug == Bug::None {
            self.scenario
                .readers
                .iter()
                .for_each(|it| self.normalize_reader(state, it));
        }
        for operation in &mut state.operations[..self.scenario.concurrent] {
            self.normalize_operation(operation);
        }
    }

    fn fingerprint(&self, state: &State) -> u64 {
        let sorted_hash = |mut state: State| {
            state.operations[..self.scenario.concurrent].sort_unstable();
            hash(&state)
        };
        let mut renamed = *state;
        self.symmetries
            .iter()
            .fold(sorted_hash(*state), |lowest, (a, b)| {
                renamed.swap_nodes(*a, *b);
                lowest.min(sorted_hash(renamed))
            })
    }

    fn check(&mut self, state: &State) -> Result<(), &'static str> {
        for reader in state
            .clean
            .iter()
            .filter(|it| self.may_read_locally(state, *it))
        {
            let version = state.nodes[reader].record;
            if version < state.completed && !self.scenario.has_bad_clocks {
                return Err("a local read returns a stale version");
            }
            if version > state.completed && self.scenario.has_bad_clocks {
                return Err("a local read returns a version that is not stable");
            }
        }
        if state
            .operations
            .iter()
            .any(|it| it.phase == Phase::Storing && it.version < it.floor)
        {
            return Err("a quorum read or a write is ordered before a completed operation");
        }
        Ok(())
    }
}
