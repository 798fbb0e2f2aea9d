//! Recovers slots after several machines have lost power (rules 18 and 19 in `docs/internals/slots.md`).
//!
//! A *successor* is a node with a new boot id that has the data of its former ones, except for what they had not synced.

use super::SlotTable;
use crate::ring::{RingMember, slot::SlotState};

impl SlotTable {
    /// Whether the node of a member has answered under another boot id, or an operator has forgotten the member.
    pub(super) fn has_ended(&self, state: &SlotState, member: RingMember) -> bool {
        self.forgotten.contains(&member) || state.has_restarted(member, self.own)
    }

    /// Makes this node full in the slots for which successors complete a cover. Returns their number.
    pub fn recover(&mut self) -> usize {
        let is_recoverable = |state: &SlotState| {
            state.is_recoverable(self.own, &self.former_boots, self.quorums, &|member| {
                self.has_ended(state, member)
            })
        };
        let unsettled = self.unsettled.iter();
        let slots =
            Vec::from_iter(unsettled.filter(|it| self.state(*it).is_some_and(is_recoverable)));
        for slot in &slots {
            if let Some(state) = &mut self.cells[slot.index()].state {
                state.become_full();
            }
            self.note_became_full(*slot);
        }
        slots.len()
    }
}
