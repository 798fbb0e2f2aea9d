//! Searches for an order of operations that explains all replies, with the algorithm of Wing and Gong, "Testing and
//! verifying concurrent objects" (J. Parallel Distrib. Comput. 17, 1993). Replies are processed one by one (Lowe,
//! "Testing for linearizability", 2017): an operation is linearized at its reply, together with the pending operations
//! that must precede it. The search therefore only keeps the states that are possible at the current moment.

use std::collections::{BTreeSet, HashSet};

use foldhash::fast::FixedState;

use super::register::Register;
use crate::history::{Operation, Request, Response};

/// A search starts with a budget of `STEPS` steps, and each reply adds `STEPS_PER_ANSWER`. A step examines one state.
/// When the budget is used up, the search stops without a result.
const STEPS: usize = 20_000;
const STEPS_PER_ANSWER: usize = 20;

#[derive(Clone, Copy)]
pub(super) struct Span<'a> {
    pub(super) operation: &'a Operation,
    /// End of the operation. `None` if it has no reply that the search must explain.
    pub(super) over_ns: Option<u64>,
    /// Time after which no other operation observes the effect of this operation.
    pub(super) gone_ns: u64,
    /// Whether the operation may take effect several times before its reply.
    pub(super) may_repeat: bool,
}

/// The kinds of events, in the order in which the search processes events with the same time. An operation that starts
/// exactly when another one ends therefore counts as concurrent with it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum EventKind {
    Begin,
    Response,
    Gone,
}

impl Span<'_> {
    /// Whether this is a plain write that takes effect once or never.
    const fn is_optional_write(self) -> bool {
        self.over_ns.is_none() && !self.may_repeat && self.operation.request.is_plain_write()
    }

    fn is_miss(self) -> bool {
        let answer = self.operation.answered().map(|it| it.answer);
        matches!(answer, Some(Response::Miss { .. }))
    }
}

pub(super) enum SearchResult {
    Order,
    /// No order explains the reply of the span with the index `answer`. `before` has the states of the key that were
    /// possible before this reply.
    NoOrder {
        answer: usize,
        before: Vec<Register>,
    },
    /// The search used up its budget of steps at this time of the history.
    TooMuch {
        at_ns: u64,
    },
}

/// One possible state of the key (the *register*), and the pending operations that led to it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct State {
    register: Register,
    /// Indexes of the operations that have taken effect but whose reply the search has not reached, sorted. An
    /// operation with an unknown outcome has no reply, so it stays until `Span::gone_ns`.
    done: Vec<usize>,
    /// Whether the last operation was an optional write. The search does not overwrite it at once, because omitting it has
    /// the same result. This avoids trying all subsets of such writes.
    is_unobserved: bool,
    /// Whether the last operation was a plain write with a version below the register's. A plain write must follow at once.
    is_overtaken: bool,
}

impl State {
    /// The next state, with this register. `done` is the index of the operation that caused the change, which then
    /// cannot take effect again. Pass `None` for an operation that may take effect again.
    fn then(&self, register: Register, done: Option<usize>) -> Self {
        let mut all = Vec::with_capacity(self.done.len() + 1);
        all.extend_from_slice(&self.done);
        if let Some(index) = done
            && let Err(position) = all.binary_search(&index)
        {
            all.insert(position, index);
        }
        Self {
            register,
            done: all,
            is_unobserved: false,
            is_overtaken: false,
        }
    }
}

/// Searches for an order, starting from the state `first`. `may_vanish` returns whether the key's value may have been
/// evicted or have expired by a given time.
pub(super) fn search(
    spans: &[Span<'_>],
    first: Register,
    may_vanish: impl Fn(u64) -> bool,
) -> SearchResult {
    let mut moments: Vec<(u64, EventKind, usize)> = Vec::new();
    for (index, span) in spans.iter().enumerate() {
        moments.push((span.operation.invoked_ns, EventKind::Begin, index));
        moments.push(match span.over_ns {
            Some(over_ns) => (over_ns, EventKind::Response, index),
            None => (span.gone_ns, EventKind::Gone, index),
        });
    }
    moments.sort_unstable();
    let mut search = Search {
        spans,
        under_way: BTreeSet::new(),
        steps_left: STEPS,
    };
    let mut states = vec![State {
        register: first,
        done: Vec::new(),
        is_unobserved: false,
        is_overtaken: false,
    }];
    for (at_ns, moment, index) in moments {
        match moment {
            EventKind::Begin => {
                search.under_way.insert(index);
                continue;
            }
            EventKind::Gone => {
                search.under_way.remove(&index);
                for state in &mut states {
                    state.done.retain(|it| *it != index);
                }
                continue;
            }
            EventKind::Response => {}
        }
        let Some(next) = search.answer(index, &states, may_vanish(at_ns)) else {
            return SearchResult::TooMuch { at_ns };
        };
        if next.is_empty() {
            let mut before: Vec<Register> =
                states.into_iter().map(|state| state.register).collect();
            before.dedup();
            return SearchResult::NoOrder {
                answer: index,
                before,
            };
        }
        states = next;
        search.under_way.remove(&index);
    }
    SearchResult::Order
}

struct Search<'a> {
    spans: &'a [Span<'a>],
    under_way: BTreeSet<usize>,
    steps_left: usize,
}

impl Search<'_> {
    /// All states that are possible after the reply to an operation. `None` if the budget of steps runs out.
    fn answer(&mut self, index: usize, states: &[State], may_vanish: bool) -> Option<Vec<State>> {
        self.steps_left += STEPS_PER_ANSWER;
        let mut open = states.to_vec();
        let mut seen: HashSet<State, FixedState> = HashSet::default();
        let mut found: BTreeSet<State> = BTreeSet::new();
        while let Some(mut state) = open.pop() {
            if !state.is_overtaken
                && let Ok(position) = state.done.binary_search(&index)
            {
                state.done.remove(position);
                found.insert(state);
                continue;
            }
            if !seen.insert(state.clone()) {
                continue;
            }
            self.steps_left = self.steps_left.checked_sub(1)?;
            let pending = self
                .under_way
                .iter()
                .copied()
                .filter(|it| state.done.binary_search(it).is_err());
            // Optional deletes are interchangeable, so it suffices to try the one whose time ends first.
            let is_delete = |it: &usize| {
                self.spans[*it].is_optional_write()
                    && self.spans[*it].operation.request == Request::Delete
            };
            let delete = pending
                .clone()
                .filter(is_delete)
                .min_by_key(|it| self.spans[*it].gone_ns);
            for next in pending.filter(|it| !is_delete(it)).chain(delete) {
                self.take(&state, next, &mut open);
            }
            if state.is_overtaken {
                continue;
            }
            if may_vanish && self.spans[index].is_miss() {
                // Also keeps the state with the value. The owners that answered may have evicted or expired it, while
                // another owner still holds it and a later read returns it. An update that finds no value must make
                // its absence final.
                found.insert(state.then(state.register.clone(), None));
            }
            if may_vanish && !state.is_unobserved {
                open.push(State {
                    register: Register {
                        version: state.register.version,
                        ..Register::EMPTY
                    },
                    ..state
                });
            }
        }
        Some(self.least(found))
    }

    /// Adds to `open` the states that result if the operation `next` takes effect in `state`.
    fn take(&self, state: &State, next: usize, open: &mut Vec<State>) {
        let span @ Span {
            operation,
            over_ns,
            may_repeat,
            ..
        } = self.spans[next];
        let is_plain = operation.request.is_plain_write();
        if state.is_unobserved && is_plain || state.is_overtaken && !is_plain {
            return;
        }
        if may_repeat || over_ns.is_none() {
            let after = state.register.after_unknown(operation);
            open.extend(
                after
                    .filter(|it| *it != state.register || state.is_overtaken)
                    .map(|register| State {
                        is_unobserved: span.is_optional_write() && !state.is_overtaken,
                        ..state.then(register, (!may_repeat).then_some(next))
                    }),
            );
        }
        if let (Some(_), Some(answered)) = (over_ns, operation.answered()) {
            let after = state.register.after(operation, answered);
            if after.is_none() && is_plain && !may_repeat {
                open.push(State {
                    is_overtaken: true,
                    ..state.then(state.register.clone(), Some(next))
                });
            }
            open.extend(after.map(|register| state.then(register, Some(next))));
        }
    }

    /// Removes redundant states. State B is redundant if a state A has the same register, and B differs from A only in
    /// having applied additional operations that have no reply. These operations can still take effect after A, so A
    /// allows every order that B allows.
    fn least(&self, found: BTreeSet<State>) -> Vec<State> {
        let is_open = |index: &usize| self.spans[*index].over_ns.is_none();
        let is_better = |one: &State, other: &State| {
            one != other
                && one.register.includes(&other.register)
                && one
                    .done
                    .iter()
                    .all(|index| other.done.binary_search(index).is_ok())
                && other
                    .done
                    .iter()
                    .all(|index| one.done.binary_search(index).is_ok() || is_open(index))
        };
        let mut least: Vec<State> = Vec::new();
        for state in found {
            if least.iter().any(|it| is_better(it, &state)) {
                continue;
            }
            least.retain(|it| !is_better(&state, it));
            least.push(state);
        }
        least
    }
}
