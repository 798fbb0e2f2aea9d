//! The steps of the reader: permits, making keys clean, and local reads.

use super::{
    Commit, Path,
    state::{GRANTORS, KEYS, LOCAL_READS, READER, Record, State, WRITES, X, Y},
    step::Step,
};
use crate::{bug::Bug, search::Successors, set::Set};

impl Commit {
    pub(super) fn reader_steps(&self, state: &State, next: &mut Successors<Self>) {
        self.permit_steps(state, next);
        if !state.permits.is_empty() {
            (KEYS - state.clean)
                .iter()
                .for_each(|key| Self::make_clean(state, key, next));
        }
        let op = LOCAL_READS[0];
        if state.history[op].is_done {
            return;
        }
        for keys in self.readable_keys(state, op) {
            next.add(Step::LocalRead { keys }, |it| {
                it.read_locally(op, keys);
                it.history[op].is_done = true;
            });
            if self.bug == Bug::KeysReadInTurn {
                next.add(Step::PartialRead { keys }, |it| it.read_locally(op, keys));
            }
        }
    }

    /// The sets of keys that a local read can return now.
    pub(super) fn readable_keys(
        &self,
        state: &State,
        op: usize,
    ) -> impl Iterator<Item = Set> + use<> {
        let readable = Set::from_iter(state.clean.iter().filter(|key| {
            let is_locked = state.locked[*key].has(READER) && self.bug != Bug::LocalReadIgnoresLock;
            !is_locked && state.history[op].result[*key].is_none()
        }));
        [Set::of([X]), Set::of([Y]), KEYS]
            .into_iter()
            .filter(move |it| readable.has_all(*it))
    }

    fn permit_steps(&self, state: &State, next: &mut Successors<Self>) {
        for grantor in state.permits.iter() {
            next.add(Step::Expire { grantor }, |it| {
                it.permits.remove(grantor);
                if it.permits.is_empty() {
                    it.clean = Set::EMPTY;
                }
                it.write.naming.remove(grantor);
                if self.path == Path::Rounds || self.bug == Bug::ProposalRevokes {
                    it.first
                        .iter_mut()
                        .for_each(|round| round.naming.remove(grantor));
                }
            });
        }
        if state.permits.is_empty() && !state.has_new_term {
            for grantor in GRANTORS.iter() {
                let observed = KEYS
                    .iter()
                    .filter(|key| state.records[*key][grantor] >= Record::Resolved);
                next.add(Step::Grant { grantor }, |it| {
                    (it.permits, it.has_new_term) = (Set::of([grantor]), true);
                    it.below_stamp = it.below_stamp | observed.collect();
                });
            }
        }
    }

    /// Both steps ignore a lock at the reader, which may have arrived after the evidence.
    fn make_clean(state: &State, key: usize, next: &mut Successors<Self>) {
        let own = state.records[key][READER];
        let confirms =
            |grantor| state.records[key][grantor] == own && !state.locked[key].has(grantor);
        if own != Record::Intent && state.permits.iter().all(confirms) {
            next.add(Step::OwnRead { key }, |it| it.clean.insert(key));
        }
        let is_admitted = match own {
            // Each reset or invalidation has a stamp above the old version. Intents are never reported.
            Record::Old | Record::Intent => false,
            Record::Resolved => state.quorum_record(key) >= own && !state.below_stamp.has(key),
            Record::Written => state.history[WRITES[key]].is_done,
        };
        if is_admitted {
            next.add(Step::TakeReport { key }, |it| it.clean.insert(key));
        }
    }
}
