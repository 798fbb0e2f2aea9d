//! The steps of the plain writes that compete with the transaction.

use super::{
    Commit,
    state::{OWNERS, QUORUM, Record, State, WRITES, X, Y},
    step::Step,
};
use crate::{search::Successors, set::Set};

impl Commit {
    pub(super) fn write_steps(&self, state: &State, next: &mut Successors<Self>) {
        if self.changes == Set::of([X]) && !state.history[WRITES[X]].is_done {
            for owners in OWNERS.subsets(QUORUM) {
                next.add(Step::WriteX { owners }, |it| {
                    it.begin(WRITES[X]);
                    owners
                        .iter()
                        .for_each(|owner| it.store(X, owner, Record::Written));
                    invalidate(it, X);
                    it.history[WRITES[X]].is_done = true;
                });
            }
        }
        if state.history[WRITES[Y]].is_done {
            return;
        }
        for owner in (OWNERS - state.write.answered).iter() {
            next.add(Step::StoreY { owner }, |it| {
                it.begin(WRITES[Y]);
                it.store(Y, owner, Record::Written);
                it.write.add(owner, state.permits);
            });
        }
        if state.write.awaits_reader() {
            next.add(Step::InvalidateY, |it| {
                invalidate(it, Y);
                it.write.naming = Set::EMPTY;
            });
        }
        if state.write.is_complete() {
            next.add(Step::CompleteY, |it| it.history[WRITES[Y]].is_done = true);
        }
    }
}

/// Executes the `Invalidate` of a plain write, whose clock is above all other versions of the key.
fn invalidate(state: &mut State, key: usize) {
    state.clean.remove(key);
    state.below_stamp.insert(key);
}
