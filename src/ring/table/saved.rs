//! Saves the states of slots for the write-ahead log, and restores them after a restart.

use super::{Cell, SlotTable};
use crate::{
    key::Slot,
    ring::slot::{Configuration, SlotState, state::SavedState},
    slot_set::SlotSet,
};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SavedSlot {
    pub state: SavedState,
    pub is_settled: bool,
    /// Whether the slot's data is about to be deleted. The data must not outlive the change to this state.
    pub is_dropped: bool,
}

impl SlotTable {
    /// Takes the slots whose saved state has changed since the last call.
    pub fn take_unsaved(&mut self) -> SlotSet {
        std::mem::take(&mut self.unsaved)
    }

    /// `None` if the slot has no configuration yet.
    pub fn saved(&self, slot: Slot) -> Option<SavedSlot> {
        Some(SavedSlot {
            state: self.state(slot)?.saved(),
            is_settled: !self.unsettled.contains(slot),
            is_dropped: self.drops.contains(slot),
        })
    }

    /// Continues the states that this node had under its present boot id. Slots without a state lose their data.
    pub fn restore(&mut self, slots: Vec<Option<SavedSlot>>) {
        for (slot, saved) in self.all_slots().zip(slots) {
            let Some(saved) = saved else {
                self.drops.insert(slot);
                continue;
            };
            self.cells[slot.index()] = Cell {
                number: saved.state.configuration.number(),
                state: Some(SlotState::restore(saved.state)),
                ..Cell::default()
            };
            self.dirty.insert(slot);
            self.stale.insert(slot);
            if saved.is_settled {
                self.unsettled.remove(slot);
            } else {
                self.note_self_full(slot);
            }
        }
        self.changes += 1;
    }

    /// Declares that the store has data from an earlier boot id of this node. `roots` has the hash of each slot's root
    /// at that time.
    pub fn inherit(&mut self, roots: Vec<Option<u64>>) {
        self.inherited = roots;
    }

    /// Schedules inherited data for deletion if the slot's first configuration under this boot id has another root.
    pub(super) fn check_inherited(&mut self, slot: Slot, first: &Configuration) {
        let root = self.inherited.get(slot.index());
        if root.is_some_and(|root| *root != Some(first.id().root)) {
            self.drops.insert(slot);
        }
    }

    /// Whether this node keeps inherited data of a slot that it does not own, because it is about to replace an owner.
    pub(super) fn keeps_inherited(&self, configuration: &Configuration) -> bool {
        !self.inherited.is_empty() && configuration.names_former_self_of(self.own)
    }
}
