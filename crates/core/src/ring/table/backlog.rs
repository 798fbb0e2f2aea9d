//! Measures how far the slots are from being settled with the owners that the ring assigns.

use super::SlotTable;
use crate::{key::Slot, ring::Ring};

/// The handoff work that is left in the whole cluster, as far as this node knows.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Backlog {
    /// The hash of the ring. Only backlogs of the same ring are comparable.
    pub ring: u64,
    /// Falls when an owner becomes full, and when a slot moves towards the owners of the ring.
    pub steps: usize,
}

impl SlotTable {
    pub fn backlog(&self) -> Backlog {
        self.ring
            .as_ref()
            .map_or_else(Backlog::default, |ring| Backlog {
                ring: ring.hash(),
                steps: self.all_slots().map(|it| self.steps_left(ring, it)).sum(),
            })
    }

    fn steps_left(&self, ring: &Ring, slot: Slot) -> usize {
        let Some(state) = self.state(slot) else {
            return 0;
        };
        let (owners, wanted) = (state.configuration().owners(), ring.owners(slot));
        let kept = wanted.iter().filter(|it| owners.contains(it)).count();
        let changes = owners.len() + wanted.len() - 2 * kept;
        let copies = match self.unsettled.contains(slot) {
            true => owners
                .len()
                .saturating_sub(self.cells[slot.index()].full.len()),
            false => 0,
        };
        // Each change of an owner takes at most one move, after which all owners have to become full again.
        changes * (1 + usize::from(self.quorums.replication_factor)) + copies
    }
}
