//! The slots that this node has to copy from each *source*: a peer whose answer to a pull showed other data. The queue
//! has at most one entry for each slot and peer.

use super::SlotTable;
use crate::{key::Slot, ring::RingMember};

/// The slots of the queue that one task copies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Urgency {
    /// Requests wait for them.
    Awaited,
    Background,
}

impl SlotTable {
    pub fn queue_copy(&mut self, source: RingMember, slot: Slot) {
        self.copy_queue.entry(source).or_default().insert(slot);
    }

    pub(super) fn is_queued(&self, slot: Slot) -> bool {
        self.is_wanting(slot) && self.copy_queue.values().any(|slots| slots.contains(slot))
    }

    /// The next slots to copy, at most `slots_max`. The sources take turns: `previous` is that of the last copy.
    ///
    /// Slots that would be lost without their leaving owners come first, then the others that a leaving owner may wait for.
    pub fn next_copy(
        &mut self,
        urgency: Urgency,
        previous: RingMember,
        slots_max: usize,
    ) -> Option<(RingMember, Vec<Slot>)> {
        self.copy_queue.retain(|_, slots| !slots.is_empty());
        let is_awaited = urgency == Urgency::Awaited;
        if is_awaited && self.awaited.is_empty() {
            return None;
        }
        let mut sources = Vec::from_iter(&self.copy_queue);
        let turn = sources.partition_point(|(source, _)| **source <= previous);
        sources.rotate_left(turn);
        let first_with = |is_eligible: &dyn Fn(Slot) -> bool| {
            sources.iter().find_map(|(source, slots)| {
                let eligible = slots
                    .iter()
                    .filter(|slot| self.is_awaited(*slot) == is_awaited && is_eligible(*slot));
                let slots = Vec::from_iter(eligible.take(slots_max));
                (!slots.is_empty()).then_some((**source, slots))
            })
        };
        first_with(&|slot| !is_awaited && self.needs_leaving_owner(slot))
            .or_else(|| first_with(&|slot| !is_awaited && self.delays_leaving(slot)))
            .or_else(|| first_with(&|_| true))
    }

    /// Whether the slot keeps an owner that has left the ring, because its other owners form no cover yet.
    fn needs_leaving_owner(&self, slot: Slot) -> bool {
        let (Some(ring), Some(state)) = (&self.ring, self.state(slot)) else {
            return false;
        };
        let mut owners = state.configuration().owners().iter();
        state.configuration().id().owners != ring.configuration(slot).owners
            && owners.any(|it| !ring.members().contains(it))
    }

    /// Whether this node has owned the slot before, or the slot has to move on after this copy. Otherwise the other owners
    /// form a cover without this node.
    fn delays_leaving(&self, slot: Slot) -> bool {
        let wanted = self.ring.as_ref().map(|it| it.configuration(slot).owners);
        self.state(slot).is_some_and(|state| {
            state.top().is_some() || Some(state.configuration().id().owners) != wanted
        })
    }

    /// Removes slots from the queue of a source after an attempt to copy them. If this node is not full yet, the next
    /// round pulls them again.
    pub fn end_copy(&mut self, source: RingMember, slots: &[Slot]) {
        let Some(queued) = self.copy_queue.get_mut(&source) else {
            return;
        };
        for slot in slots {
            if queued.remove(*slot) {
                self.cells[slot.index()].idle_rounds = 0;
            }
        }
    }

    /// Empties the queue of a source that has failed. Later answers to pulls fill it again.
    pub fn abandon_source(&mut self, source: RingMember) {
        self.copy_queue.remove(&source);
    }

    /// Call this when this node has become full in a slot, or has left its configuration.
    pub(super) fn cancel_copies(&mut self, slot: Slot) {
        self.awaited.remove(slot);
        for slots in self.copy_queue.values_mut() {
            slots.remove(slot);
        }
    }
}

#[cfg(test)]
mod tests;
