//! The steps of all owners: storing records, and the change of the configuration.

use super::{
    Register,
    scenario::{OLD_OWNERS, SPARE},
    state::{State, Version},
    step::Step,
};
use crate::{bug::Bug, search::Successors, set::Set};

impl Register {
    pub(super) fn owner_steps(&self, state: &State, next: &mut Successors<Self>) {
        for node in (OLD_OWNERS | self.scenario.new_owners).iter() {
            let newer = state.nodes[node].record + 1..=self.scenario.writes;
            for version in newer.filter(|it| state.written.has(usize::from(*it))) {
                next.add(Step::Deliver { node, version }, |it| {
                    self.store(it, node, version)
                });
            }
        }
        if self.scenario.new_owners.is_empty() {
            return;
        }
        for node in (OLD_OWNERS - state.moved).iter() {
            if state.readers_of(node).is_empty() || self.bug == Bug::MovesWithPermits {
                next.add(Step::Move { node }, |it| {
                    self.enter_new_configuration(it, node)
                });
            }
        }
        if !state.is_spare_full {
            for cover in (OLD_OWNERS & state.moved).subsets(self.scenario.cover()) {
                next.add(Step::Fill { cover }, |it| {
                    cover
                        .iter()
                        .for_each(|source| self.store(it, SPARE, state.nodes[source].record));
                    it.is_spare_full = true;
                });
            }
        }
    }

    /// The owners that answer requests for the first or the second configuration.
    pub(super) fn full_owners(&self, state: &State, is_new: bool) -> Set {
        match (is_new, state.is_spare_full) {
            (false, _) => OLD_OWNERS - state.moved,
            (true, false) => self.scenario.new_owners & state.moved & OLD_OWNERS,
            (true, true) => self.scenario.new_owners & state.moved,
        }
    }

    pub(super) fn store(&self, state: &mut State, node: usize, version: Version) {
        if version <= state.nodes[node].record {
            return;
        }
        state.nodes[node].record = version;
        match self.bug {
            Bug::StoredIsClean => state.clean.insert(node),
            Bug::StoreKeepsBit => {}
            _ => state.clean.remove(node),
        }
        if self.bug != Bug::VersionNotCompared {
            state.reports.remove(node);
        }
    }

    /// The node forgets its permits. Its grantors name it until these have expired.
    fn enter_new_configuration(&self, state: &mut State, node: usize) {
        state.moved.insert(node);
        state.nodes[node].drop_grant();
        if self.bug != Bug::MoveKeepsBits {
            state.nodes[node].permits = Set::EMPTY;
        }
    }
}
