//! Decides whether a history is strictly serializable, by trying all orders of its operations.

use std::{collections::HashMap, hash::BuildHasherDefault};

use super::state::{History, KEYS, Record, State, TRANSACTION, WRITES, X, Y};
use crate::{hash::Mixer, set::Set};

/// The values of x and y.
type Values = [Record; 2];

pub(super) struct Judge {
    /// The keys that the transaction changes.
    changes: Set,
    /// The verdict for each history and its final values.
    verdicts: HashMap<(History, Values), bool, BuildHasherDefault<Mixer>>,
}

impl Judge {
    pub(super) fn new(changes: Set) -> Self {
        Self {
            changes,
            verdicts: HashMap::default(),
        }
    }

    /// Whether an order of the operations explains their results and the values on a quorum.
    pub(super) fn accepts(&mut self, state: &State) -> bool {
        let last = [X, Y].map(|key| state.value(state.quorum_record(key)));
        let mut history = state.history;
        history[TRANSACTION].is_begun &= state.is_committed;
        let verdict = self.verdicts.entry((history, last));
        *verdict.or_insert_with(|| {
            has_order(&history, self.changes, Set::EMPTY, [Record::Old; 2], last)
        })
    }
}

/// Whether an order that begins with the `placed` operations, which result in `values`, can end with the values `last`.
/// An operation that is not done may be left out.
fn has_order(history: &History, changes: Set, placed: Set, values: Values, last: Values) -> bool {
    let open = || (0..history.len()).filter(|it| !placed.has(*it));
    if values == last && open().all(|it| !history[it].is_done) {
        return true;
    }
    open().any(|op| {
        let operation = history[op];
        let after = [X, Y].map(|key| match op {
            TRANSACTION if changes.has(key) => Record::Resolved,
            _ if op == WRITES[key] => Record::Written,
            _ => values[key],
        });
        operation.is_begun
            && placed.has_all(operation.after)
            && KEYS
                .iter()
                .all(|key| operation.result[key].is_none_or(|it| it == values[key]))
            && has_order(history, changes, placed | Set::of([op]), after, last)
    })
}
