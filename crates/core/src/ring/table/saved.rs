//! Saves the states of slots for the write-ahead log, and restores them after a restart.

use shard_cache_membership::identity::BootId;

use super::{Cell, DropReason, SlotTable};
use crate::{
    key::Slot,
    ring::slot::{SlotState, state::SavedState},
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
            is_dropped: self.drops.contains_key(&slot),
        })
    }

    /// Continues the states of the log. Slots without a state lose their data. `former_boots` are the boot ids whose
    /// successor this node is.
    pub fn restore(&mut self, slots: Vec<Option<SavedSlot>>, former_boots: Vec<BootId>) {
        self.former_boots = former_boots;
        for (slot, saved) in self.all_slots().zip(slots) {
            let Some(saved) = saved else {
                self.drops.insert(slot, DropReason::NotInLog);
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
}
