//! The steps of the transaction, on both paths.

use super::{
    Commit, Path,
    state::{
        COORDINATOR, KEYS, OWNERS, QUORUM, Record, Round, State, TRANSACTION, X, Y, is_quorum,
    },
    step::Step,
};
use crate::{bug::Bug, search::Successors, set::Set};

impl Commit {
    pub(super) fn transaction_steps(&self, state: &State, next: &mut Successors<Self>) {
        match self.path {
            _ if !state.history[TRANSACTION].is_begun => self.begin(state, next),
            _ if state.is_committed => self.resolve(next),
            Path::Rounds => self.run_rounds(state, next),
            Path::Proposal => self.propose(state, next),
        }
    }

    fn begin(&self, state: &State, next: &mut Successors<Self>) {
        if self
            .changes
            .iter()
            .any(|key| state.records[key][COORDINATOR] != Record::Old)
        {
            return;
        }
        next.add(Step::Begin, |it| {
            it.begin(TRANSACTION);
            it.history[TRANSACTION].result =
                [X, Y].map(|key| Some(state.records[key][COORDINATOR]));
            if self.path == Path::Proposal {
                it.first[0].add(COORDINATOR, state.permits);
                self.changes
                    .iter()
                    .for_each(|key| it.locked[key].insert(COORDINATOR));
            }
        });
    }

    fn run_rounds(&self, state: &State, next: &mut Successors<Self>) {
        let has_first_round = |key| {
            let skips = if self.changes.has(key) {
                Bug::LockSkipsReaders
            } else {
                Bug::ConfirmSkipsReaders
            };
            let round = state.first[key];
            round.is_complete() || self.bug == skips && is_quorum(round.answered)
        };
        let is_serialized = KEYS.iter().all(has_first_round);
        for key in KEYS.iter() {
            for owner in OWNERS.iter().filter(|it| is_unchanged(state, key, *it)) {
                if is_serialized {
                    self.store_or_check(key, owner, next);
                    continue;
                }
                next.add(Step::Lock { key, owner }, |it| {
                    if self.changes.has(key) {
                        it.locked[key].insert(owner);
                    }
                    it.first[key].add(owner, state.permits);
                });
            }
            if state.first[key].awaits_reader() {
                next.add(
                    Step::Invalidate {
                        keys: Set::of([key]),
                    },
                    |it| {
                        it.clean.remove(key);
                        it.first[key].naming = Set::EMPTY;
                    },
                );
            }
        }
        // With the planted bugs, the coordinator still waits for the reader before the decision.
        if state.second.into_iter().all(is_quorum)
            && state.first.into_iter().all(Round::is_complete)
        {
            next.add(Step::Commit, |it| it.is_committed = true);
        }
    }

    fn propose(&self, state: &State, next: &mut Successors<Self>) {
        let round = state.first[0];
        for peer in (OWNERS - round.answered).iter() {
            if KEYS.iter().all(|key| is_unchanged(state, key, peer)) {
                next.add(Step::Accept { peer }, |it| {
                    self.changes
                        .iter()
                        .for_each(|key| it.store(key, peer, Record::Intent));
                    it.first[0].add(peer, state.permits);
                });
            }
        }
        let waits_with = |bug| self.bug == bug && round.awaits_reader();
        if waits_with(Bug::ProposalInvalidates) {
            next.add(Step::Invalidate { keys: KEYS }, |it| {
                (it.clean, it.first[0].naming) = (Set::EMPTY, Set::EMPTY)
            });
        }
        let is_accepted = round.is_complete() || waits_with(Bug::ProposalSkipsReader);
        if is_accepted || waits_with(Bug::OwnCheckBeforeReader) {
            for key in KEYS
                .iter()
                .filter(|it| is_unchanged(state, *it, COORDINATOR))
            {
                self.store_or_check(key, COORDINATOR, next);
            }
        }
        if is_accepted && state.second.iter().all(|it| it.has(COORDINATOR)) {
            next.add(Step::Commit, |it| it.is_committed = true);
        }
    }

    fn store_or_check(&self, key: usize, owner: usize, next: &mut Successors<Self>) {
        next.add(Step::StoreOrCheck { key, owner }, |it| {
            if self.changes.has(key) {
                it.store(key, owner, Record::Intent);
            }
            it.second[key].insert(owner);
        });
    }

    fn resolve(&self, next: &mut Successors<Self>) {
        next.add(Step::Complete, |it| it.history[TRANSACTION].is_done = true);
        for key in self.changes.iter() {
            for owners in OWNERS.subsets(QUORUM) {
                next.add(Step::Resolve { key, owners }, |it| {
                    owners
                        .iter()
                        .for_each(|owner| it.store(key, owner, Record::Resolved));
                });
            }
        }
    }
}

/// Whether an owner has the record that the transaction has read.
fn is_unchanged(state: &State, key: usize, owner: usize) -> bool {
    Some(state.records[key][owner]) == state.history[TRANSACTION].result[key]
}
