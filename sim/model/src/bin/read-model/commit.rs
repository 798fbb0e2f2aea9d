//! The keys x and y on three owners, of which owner 2 is a reader. The history, with the final values on a quorum, must
//! be strictly serializable.
//!
//! Owner 0 runs one transaction, which reads both keys and changes some. A plain write of y may replace a lock or an
//! intent at any time. If only x changes, so may a plain write of x, in one step. The reader answers two local reads of
//! one or both keys. Its permits can end, and one can begin again.

mod judge;
mod reader;
mod state;
mod step;
mod transaction;
mod writes;

pub(crate) use self::state::{X, Y};
use self::{
    judge::Judge,
    state::{GRANTORS, KEYS, LOCAL_READS, OWNERS, Round, State, WRITES, is_quorum},
    step::Step,
};
use crate::{
    bug::Bug,
    hash::hash,
    search::{Model, Successors},
    set::Set,
};

/// How the transaction commits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Path {
    /// One round locks or confirms the keys, and another one stores the intents.
    Rounds,
    /// Peers accept the intents, and the coordinator then checks its own copies.
    Proposal,
}

pub(crate) struct Commit {
    path: Path,
    /// The keys that the transaction changes.
    changes: Set,
    bug: Bug,
    judge: Judge,
}

impl Commit {
    pub(crate) fn new(path: Path, changes: Set, bug: Bug) -> Self {
        Self {
            path,
            changes,
            bug,
            judge: Judge::new(changes),
        }
    }
}

impl Model for Commit {
    type State = State;
    type Step = Step;

    fn initial(&self) -> State {
        State {
            permits: GRANTORS,
            clean: KEYS,
            ..State::default()
        }
    }

    fn steps(&self, state: &State, next: &mut Successors<Self>) {
        self.reader_steps(state, next);
        self.write_steps(state, next);
        self.transaction_steps(state, next);
    }

    fn normalize(&self, state: &mut State) {
        if state.is_committed {
            (state.first, state.second) = Default::default();
        }
        // All complete rounds are equivalent.
        if self.path == Path::Rounds {
            let rounds = state.first.iter_mut().chain([&mut state.write]);
            rounds
                .filter(|it| it.is_complete())
                .for_each(|it| it.answered = OWNERS);
        }
        state
            .second
            .iter_mut()
            .filter(|it| is_quorum(**it))
            .for_each(|it| *it = OWNERS);
        if state.history[WRITES[Y]].is_done {
            state.write = Round::default();
        }
    }

    fn fingerprint(&self, state: &State) -> u64 {
        hash(state)
    }

    fn check(&mut self, state: &State) -> Result<(), &'static str> {
        let [first, second] = LOCAL_READS;
        let mut is_serializable = self.judge.accepts(state);
        // The second local read is checked here, so that it adds no states.
        if state.history[first].is_done {
            for keys in self.readable_keys(state, second) {
                let mut after = *state;
                after.read_locally(second, keys);
                after.history[second].is_done = true;
                is_serializable &= self.judge.accepts(&after);
            }
        }
        is_serializable.ok_or("the history is not strictly serializable")
    }
}
