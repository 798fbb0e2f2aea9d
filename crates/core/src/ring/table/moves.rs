//! Decides when and to which configuration slots move if the ring wants other owners (rules 1 and 2 in
//! `docs/internals/slots.md`).
//!
//! Owners change gradually. In each step, enough of the current owners stay to form a *cover*, which intersects every
//! write quorum. The next step follows when the new owners have copied the data. Nodes can therefore join and leave
//! faster than their data is copied. A leaving node remains an owner until other owners have copied the data. Moves do
//! not wait for owners that are offline.
//!
//! A member is *present* if it is online: alive or suspect. The *wanted* owners are those that the ring determines.
//!
//! A node that is not full in its configuration *carries* the earlier one that it left, if it was full there.

use std::collections::{BTreeSet, HashMap};

use super::{SlotTable, owners_of};
use crate::{
    key::Slot,
    ring::{
        Ring, RingMember,
        slot::{Configuration, Quorums, SlotConfiguration},
        slot_snapshot::Newcomers,
    },
    slot_set::SlotSet,
};

/// The number of consecutive slots in one batch of moves. A batch delays the requests of its thread by a few milliseconds.
pub(super) const BATCH_SLOTS: u16 = 1024;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Move {
    pub slot: Slot,
    pub to: Configuration,
}

/// Configurations that were created in one call of [`SlotTable::moves`], so that slots with equal owners share them.
///
/// The key is the slot's current configuration, the highest configuration number seen for it, the hash of the wanted
/// owners, and whether the slot moves to them directly.
type Created = HashMap<(SlotConfiguration, u32, u64, bool), Configuration>;

impl SlotTable {
    /// Whether `present` equals the set of online members that the table already has.
    pub fn are_present_members(&self, present: &BTreeSet<RingMember>) -> bool {
        self.present == *present
    }

    /// Sets the present members.
    pub fn set_present_members(&mut self, present: BTreeSet<RingMember>) {
        self.present = present;
        // Only unsettled slots depend on the presence of their owners.
        self.dirty.extend(self.unsettled.iter());
    }

    /// Begins or ends a time in which this node creates no configurations, because further changes of the ring are
    /// expected. It still adopts those of its peers.
    pub fn postpone_moves(&mut self, is_postponing: bool) {
        if is_postponing {
            self.postponed.get_or_insert_default();
        } else if let Some(slots) = self.postponed.take() {
            self.move_in_batches(&slots);
        }
    }

    /// Whether slots wait for the end of a postponement, or for a later batch.
    pub(super) fn has_postponed_moves(&self) -> bool {
        self.has_move_batches() || self.postponed.as_ref().is_some_and(|it| !it.is_empty())
    }

    /// Schedules the moves of these slots, and begins the first batch.
    pub(super) fn move_in_batches(&mut self, slots: &SlotSet) {
        self.unchecked.extend(slots.iter());
        self.begin_move_batch();
    }

    /// Lets [`moves`](Self::moves) check the next slots. All nodes take them in rising order, so that a slot moves at about
    /// the same time everywhere. A slot that a peer has moved does not wait for its batch.
    pub fn begin_move_batch(&mut self) {
        let batch_of = |slot: &Slot| slot.0 / BATCH_SLOTS;
        let batch = self.unchecked.iter().next().as_ref().map(batch_of);
        let slots = self.unchecked.iter();
        for slot in Vec::from_iter(slots.take_while(|it| Some(batch_of(it)) == batch)) {
            self.unchecked.remove(slot);
            self.dirty.insert(slot);
        }
    }

    /// Whether slots wait for [`begin_move_batch`](Self::begin_move_batch).
    pub const fn has_move_batches(&self) -> bool {
        !self.unchecked.is_empty()
    }

    /// Returns the moves that are due (rule 1).
    pub fn moves(&mut self) -> Vec<Move> {
        let Some(ring) = self.ring.clone() else {
            return Vec::new();
        };
        let dirty = std::mem::take(&mut self.dirty);
        let mut created = Created::new();
        let moves = dirty.iter().filter_map(|slot| {
            let to = self.next_configuration(&ring, slot, &mut created)?;
            Some(Move { slot, to })
        });
        moves.collect()
    }

    /// Like [`Self::moves`]. If moves are due and `may_move` returns `false`, returns none, and they stay due.
    pub fn moves_if(&mut self, may_move: impl FnOnce() -> bool) -> Vec<Move> {
        let higher = |slot: Slot| Some((slot, self.cells[slot.index()].higher.clone()?));
        let reported = Vec::from_iter(self.dirty.iter().filter_map(higher));
        let moves = self.moves();
        if moves.is_empty() || may_move() {
            return moves;
        }
        for (slot, higher) in reported {
            self.cells[slot.index()].higher = Some(higher);
        }
        self.dirty.extend(moves.iter().map(|it| it.slot));
        Vec::new()
    }

    fn next_configuration(
        &mut self,
        ring: &Ring,
        slot: Slot,
        created: &mut Created,
    ) -> Option<Configuration> {
        let (own, quorums) = (self.own, self.quorums);
        let may_leave = self.may_leave(slot);
        let present = &self.present;
        let cell = &mut self.cells[slot.index()];
        let state = cell.state.as_ref()?;
        let current = state.configuration();
        let wanted = ring.configuration(slot).owners;
        let is_wanted = current.id().owners == wanted;
        // Accepts a peer's higher configuration if it has the wanted owners. During a gradual change, also accepts it
        // if all of its owners are present.
        let is_acceptable = |higher: &Configuration| {
            let mut owners = higher.owners().iter();
            higher.id().owners == wanted || (!is_wanted && owners.all(|it| present.contains(it)))
        };
        let higher = cell
            .higher
            .take_if(|higher| state.may_adopt(higher, own) && is_acceptable(higher));
        if higher.is_some() {
            return higher;
        }
        let is_peer_staying_below = cell.is_peer_staying_below;
        if is_wanted || !(may_leave || is_peer_staying_below) {
            return None;
        }
        if let Some(slots) = &mut self.postponed {
            slots.insert(slot);
            return None;
        }
        let create = || {
            let wanted = owners_of(ring, slot);
            let owners = match is_peer_staying_below {
                true => wanted,
                false => next_owners(current.owners(), &wanted, quorums, present),
            };
            state.propose(owners, cell.number)
        };
        let to = created
            .entry((current.id(), cell.number, wanted, is_peer_staying_below))
            .or_insert_with(create);
        state.may_adopt(to, own).then(|| to.clone())
    }

    /// Whether the slot may leave its current configuration. It may if it is settled, or if one of its owners is offline.
    fn may_leave(&self, slot: Slot) -> bool {
        let is_absent = |owner: &RingMember| !self.present.contains(owner);
        let state = self.state(slot);
        !self.unsettled.contains(slot)
            || state.is_some_and(|state| state.configuration().owners().iter().any(is_absent))
    }

    /// The slots in `moves` for which this node carries an earlier configuration. This node may have answered
    /// operations on these slots although it is not full (rule 2).
    pub fn carrying(&self, moves: &[Move]) -> SlotSet {
        let slots = moves.iter().map(|to| to.slot);
        slots
            .filter(|slot| {
                let state = self.cells[slot.index()].state.as_ref();
                state.is_some_and(|state| state.carried().is_some())
            })
            .collect()
    }

    /// Records that this node has answered operations on the slot while it carried an earlier configuration.
    pub fn saw(&mut self, slot: Slot) {
        if let Some(state) = &mut self.cells[slot.index()].state {
            state.saw();
        }
    }

    /// Moves slots to their new configurations (rule 2).
    pub fn apply_moves(&mut self, moves: Vec<Move>) {
        for Move { slot, to } in moves {
            let (own, quorums) = (self.own, self.quorums);
            let cell = &mut self.cells[slot.index()];
            let Some(state) = &mut cell.state else {
                continue;
            };
            let number = to.number();
            let newcomers = Newcomers::among(&to, |it| !state.configuration().names(it));
            if state.adopt(to, own, quorums) {
                cell.number = cell.number.max(number);
                cell.newcomers = newcomers;
                self.configuration_changed(slot);
            }
        }
    }
}

/// Returns the owners for the next step of a gradual change from `current` to `wanted`.
///
/// Enough online owners stay to form a cover, and serve requests while the new owners copy. If a cover needs
/// `replication_factor` owners, one owner fewer stays, to leave room for a new owner. The wanted owners come first in
/// the result, in the order of `wanted`.
fn next_owners(
    current: &[RingMember],
    wanted: &[RingMember],
    quorums: Quorums,
    present: &BTreeSet<RingMember>,
) -> Box<[RingMember]> {
    let room = usize::from(quorums.replication_factor);
    let stay = quorums.cover(current.len()).min(room.saturating_sub(1));
    let (kept, new): (Vec<RingMember>, Vec<RingMember>) =
        wanted.iter().partition(|member| current.contains(member));
    let leaving = current
        .iter()
        .filter(|owner| !wanted.contains(owner) && present.contains(owner));
    let staying: Vec<RingMember> = leaving
        .take(stay.saturating_sub(kept.len()))
        .copied()
        .collect();
    let is_short = kept.len() + staying.len() < stay;
    let is_last_step = new.is_empty() && kept.len() + staying.len() == current.len();
    if staying.is_empty() || is_short || is_last_step {
        return wanted.into();
    }
    let joining = &new[..new.len().min(room - stay)];
    let next = wanted
        .iter()
        .filter(|member| kept.contains(member) || joining.contains(member));
    next.chain(&staying).copied().collect()
}

#[cfg(test)]
mod tests;
