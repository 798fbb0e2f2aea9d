//! The steps of readers: permits, resets, invalidations, `Stable` reports and local reads.

use super::{
    Register,
    state::{Stamp, State},
    step::Step,
};
use crate::{bug::Bug, search::Successors, set::Set};

impl Register {
    pub(super) fn reader_steps(&self, state: &State, next: &mut Successors<Self>) {
        for reader in self.scenario.readers.iter() {
            let node = state.nodes[reader];
            if state.clean.has(reader)
                && node.record > state.completed
                && self.may_read_locally(state, reader)
            {
                next.add(Step::LocalRead { reader }, |it| it.completed = node.record);
            }
            let is_admitted = node.record > node.stamp || self.bug == Bug::StampNotCompared;
            if (state.reports - state.clean).has(reader) && is_admitted {
                next.add(Step::TakeReport { reader }, |it| it.clean.insert(reader));
            }
            if !node.new_grantor.is_empty() {
                next.add(Step::Reset { reader }, |it| self.reset(it, reader));
            }
            if self
                .scenario
                .changes
                .is_none_or(|limit| state.changes < limit)
            {
                self.permit_steps(state, reader, next);
            }
        }
    }

    /// Whether the reader and its grantors intersect every write quorum and every cover.
    pub(super) fn has_enough_permits(&self, state: &State, reader: usize) -> bool {
        let needed = self.scenario.cover().max(self.scenario.write_quorum) - 1;
        state.nodes[reader].permits.len()
            >= match self.bug {
                Bug::ReadsWithoutPermit => 0,
                Bug::TooFewGrantors => needed - 1,
                _ => needed,
            }
    }

    /// Whether the reader would return its record if that were clean.
    pub(super) fn may_read_locally(&self, state: &State, reader: usize) -> bool {
        // A reader does not read between taking the stamp of a reset and the reset.
        let is_resetting =
            self.bug == Bug::ResetLowersStamp && !state.nodes[reader].new_grantor.is_empty();
        self.has_enough_permits(state, reader) && !is_resetting
    }

    /// Executes an `Invalidate` that carries this clock.
    pub(super) fn invalidate(&self, state: &mut State, reader: usize, clock: Stamp) {
        state.clean.remove(reader);
        let observed = if self.bug == Bug::SenderClockNotObserved {
            0
        } else {
            clock
        };
        if self.bug != Bug::InvalidationKeepsStamp {
            self.set_stamp(state, reader, state.nodes[reader].clock().max(observed));
        }
    }

    fn permit_steps(&self, state: &State, reader: usize, next: &mut Successors<Self>) {
        let mut add = |step, change: &dyn Fn(&mut State)| {
            next.add(step, |it| {
                change(it);
                it.changes += u8::from(self.scenario.changes.is_some());
            });
        };
        let node = state.nodes[reader];
        for grantor in (node.permits | node.named_by).iter() {
            add(Step::Expire { grantor, reader }, &|it| {
                it.nodes[reader].permits.remove(grantor);
                self.end_grant(it, grantor, reader);
            });
            if self.scenario.has_bad_clocks {
                add(Step::ExpireAtGrantor { grantor, reader }, &|it| {
                    self.end_grant(it, grantor, reader)
                });
            }
        }
        // Both nodes must be full owners in the same configuration.
        let owners = self.full_owners(state, state.moved.has(reader));
        if owners.has(reader) && node.new_grantor.is_empty() {
            for grantor in (owners - node.permits - Set::of([reader])).iter() {
                add(Step::Grant { grantor, reader }, &|it| {
                    self.grant(it, grantor, reader)
                });
            }
        }
        // The model `timing` shows that the restart of a grantor is an end of its permits.
        add(Step::Restart { reader }, &|it| {
            node.named_by
                .iter()
                .for_each(|grantor| self.end_grant(it, grantor, reader));
            (it.nodes[reader].permits, it.nodes[reader].stamp) = (Set::EMPTY, 0);
            it.clean.remove(reader);
            it.end_own_reads(reader);
        });
    }

    fn grant(&self, state: &mut State, grantor: usize, reader: usize) {
        let clock = state.nodes[grantor].clock();
        let node = &mut state.nodes[reader];
        node.named_by.insert(grantor);
        node.new_grantor = Set::of([grantor]);
        node.grant_clock = match self.bug {
            Bug::GrantorClockNotObserved => 0,
            // The reader receives the grant at once, and takes the stamp for its reset.
            Bug::ResetLowersStamp => clock.max(node.clock()),
            _ => clock,
        };
    }

    fn reset(&self, state: &mut State, reader: usize) {
        let node = &mut state.nodes[reader];
        let stamp = match self.bug {
            Bug::ResetLowersStamp => node.grant_clock,
            _ => node.grant_clock.max(node.clock()),
        };
        node.permits = node.permits | node.new_grantor;
        node.drop_grant();
        self.set_stamp(state, reader, stamp);
        if self.bug != Bug::NoResetAtNewTerm {
            state.clean.remove(reader);
        }
    }

    fn set_stamp(&self, state: &mut State, reader: usize, stamp: Stamp) {
        state.nodes[reader].stamp = stamp;
        if self.bug != Bug::ReadStampNotCompared {
            state.end_own_reads(reader);
        }
    }

    /// Ends a permit at its grantor. Coordinators that have revoked it no longer wait for the reader.
    fn end_grant(&self, state: &mut State, grantor: usize, reader: usize) {
        let node = &mut state.nodes[reader];
        node.named_by.remove(grantor);
        if node.new_grantor.has(grantor) {
            node.drop_grant();
        }
        for operation in &mut state.operations {
            match self.bug {
                Bug::OneGrantorRevoked => {
                    operation.named.iter_mut().for_each(|it| it.remove(reader))
                }
                _ => operation.named[grantor].remove(reader),
            }
        }
    }
}
