//! Breadth-first search of all states of a model. Visited states are kept as 64-bit hashes.

use std::{
    collections::{HashSet, VecDeque},
    fmt::Debug,
    hash::BuildHasherDefault,
};

use crate::hash::Mixer;

/// A state machine with an invariant.
pub(crate) trait Model {
    type State: Copy;
    type Step: Copy + Debug;

    fn initial(&self) -> Self::State;

    /// Adds each step that is possible in a state.
    fn steps(&self, state: &Self::State, next: &mut Successors<Self>);

    /// Erases what no later step reads, so that equivalent states become equal.
    fn normalize(&self, state: &mut Self::State);

    /// A hash that is equal for equivalent states.
    fn fingerprint(&self, state: &Self::State) -> u64;

    /// Returns the reason if a state violates the invariant.
    fn check(&mut self, state: &Self::State) -> Result<(), &'static str>;
}

/// The steps from one state, and their results.
pub(crate) struct Successors<M: Model + ?Sized> {
    from: M::State,
    list: Vec<(M::Step, M::State)>,
}

impl<M: Model> Successors<M> {
    /// Adds a step. `change` gets a copy of the state.
    pub(crate) fn add(&mut self, step: M::Step, change: impl FnOnce(&mut M::State)) {
        let mut state = self.from;
        change(&mut state);
        self.list.push((step, state));
    }

    /// Replaces the list by the steps from another state.
    fn expand(&mut self, model: &M, from: M::State) {
        self.from = from;
        self.list.clear();
        model.steps(&from, self);
        self.list
            .iter_mut()
            .for_each(|it| model.normalize(&mut it.1));
    }
}

pub(crate) struct Outcome {
    /// The number of distinct states that the search has found.
    pub(crate) states: usize,
    pub(crate) violation: Option<Violation>,
}

pub(crate) struct Violation {
    pub(crate) reason: &'static str,
    /// A shortest schedule that leads to the violation.
    pub(crate) trace: Vec<String>,
}

/// How the search first reached a state.
#[derive(Clone, Copy)]
struct Edge {
    /// The number of the previous state. The initial state has the number 0.
    parent: u32,
    /// The index of the step among the successors of the previous state.
    step: u16,
}

/// Visits all states, or stops at the first violation.
pub(crate) fn search<M: Model>(mut model: M) -> Outcome {
    let initial = model.initial();
    let mut seen = HashSet::<u64, BuildHasherDefault<Mixer>>::default();
    seen.insert(model.fingerprint(&initial));
    let mut edges = vec![Edge { parent: 0, step: 0 }];
    let mut queue = VecDeque::from([initial]);
    let mut next = Successors {
        from: initial,
        list: Vec::new(),
    };
    let (mut number, mut violation) = (0, None);
    while let Some(state) = queue.pop_front() {
        if let Err(reason) = model.check(&state) {
            violation = Some(Violation {
                reason,
                trace: trace(&model, &edges, number),
            });
            break;
        }
        next.expand(&model, state);
        for (step, (_, successor)) in (0..).zip(&next.list) {
            if seen.insert(model.fingerprint(successor)) {
                edges.push(Edge {
                    parent: number,
                    step,
                });
                queue.push_back(*successor);
            }
        }
        number += 1;
    }
    Outcome {
        states: edges.len(),
        violation,
    }
}

/// Replays the steps from the initial state to the state with this number.
fn trace<M: Model>(model: &M, edges: &[Edge], mut number: u32) -> Vec<String> {
    let mut path = Vec::new();
    while number != 0 {
        let edge = edges[number as usize];
        path.push(usize::from(edge.step));
        number = edge.parent;
    }
    let mut state = model.initial();
    let mut next = Successors {
        from: state,
        list: Vec::new(),
    };
    let replay = |index: usize| {
        next.expand(model, state);
        let (step, successor) = next.list[index];
        state = successor;
        format!("{step:?}")
    };
    path.into_iter().rev().map(replay).collect()
}
