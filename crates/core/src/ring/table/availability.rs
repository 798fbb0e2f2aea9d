//! Which slots have a quorum, as far as this node knows.
//!
//! If this node owns a slot, it polls all other owners, and so learns with a short delay which of them are full. For a
//! slot that it does not own, it only knows whether enough owners are reachable.
//!
//! A *full* owner has every write that was acknowledged in earlier configurations of the slot. The section "Terms" of
//! `docs/internals/slots.md` defines *cover*, *carry* and *predecessors*.

use std::collections::{BTreeSet, HashMap};

use shard_cache_membership::identity::NodeId;

use super::{Cell, SlotTable};
use crate::{
    ring::{RingMember, slot::Quorums, slot::SlotState},
    slot_set::SlotSet,
};

/// Number of slots without a quorum, and what they wait for.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Availability {
    /// Slots whose configuration this node knows.
    pub known: usize,
    /// Slots that will have a quorum when their reachable owners have copied the data. Includes slots without a quorum
    /// that wait for their batch of moves.
    pub copying: usize,
    /// Slots without a quorum because members in `absent` are unreachable.
    pub waiting: usize,
    /// Members that the slots in `waiting` need.
    pub absent: BTreeSet<RingMember>,
}

impl Availability {
    /// Slots without a quorum.
    pub const fn unavailable(&self) -> usize {
        self.copying + self.waiting
    }
}

/// What a slot needs before it has a quorum.
#[derive(Clone)]
enum Missing {
    /// The slot has a quorum.
    Nothing,
    Copies,
    Members(Vec<RingMember>),
}

impl SlotTable {
    /// Counts the slots that lack a quorum if only the members in `reached` are reachable. `reached` must include this
    /// node.
    pub fn availability(&self, reached: &BTreeSet<RingMember>) -> Availability {
        let members = self.ring.as_ref().map_or(&[][..], |ring| ring.members());
        let mut availability = Availability::default();
        // Unless its move is postponed, a settled slot has the owners that the ring wants, and all of them are full.
        let are_reached = members.iter().all(|member| reached.contains(member));
        let doubtful = if are_reached && !self.has_postponed_moves() {
            availability.known = self.cells.len() - self.unsettled.len();
            &self.unsettled
        } else {
            &SlotSet::all(self.slots())
        };
        // The result is the same for all settled slots with equal owners.
        let mut settled: HashMap<u64, Missing> = HashMap::new();
        for slot in doubtful.iter() {
            let cell = &self.cells[slot.index()];
            let Some(state) = &cell.state else { continue };
            availability.known += 1;
            let missing = if self.unsettled.contains(slot) {
                self.missing_for(cell, state, reached)
            } else {
                let owners = state.configuration();
                let judge = || missing_for_owners(owners.owners(), self.quorums, reached);
                settled
                    .entry(owners.id().owners)
                    .or_insert_with(judge)
                    .clone()
            };
            match missing {
                Missing::Nothing => {}
                Missing::Copies => availability.copying += 1,
                // The move may replace the absent owners, for example by their successors after a power loss.
                Missing::Members(_) if self.unchecked.contains(slot) => availability.copying += 1,
                Missing::Members(absent) => {
                    availability.waiting += 1;
                    availability.absent.extend(absent);
                }
            }
        }
        availability
    }

    /// Counts the slots that have a cover only with the data of an earlier boot id of this node, if the other nodes with
    /// data are those in `active`.
    pub fn slots_needing_former_self(&self, active: &BTreeSet<NodeId>) -> usize {
        let is_former_self = |it: &RingMember| {
            it.node_id == self.own.node_id && *it != self.own && !self.forgotten.contains(it)
        };
        let needs_it = |owners: &[RingMember]| {
            let others = owners.iter().filter(|it| active.contains(&it.node_id));
            owners.iter().any(is_former_self) && others.count() < self.quorums.cover(owners.len())
        };
        let states = self.cells.iter().filter_map(|cell| cell.state.as_ref());
        let needing = states.filter(|state| {
            let mut configurations = state.predecessors().iter().chain([state.configuration()]);
            configurations.any(|it| needs_it(it.owners()))
        });
        needing.count()
    }

    fn missing_for(
        &self,
        cell: &Cell,
        state: &SlotState,
        reached: &BTreeSet<RingMember>,
    ) -> Missing {
        let owners = state.configuration().owners();
        let missing = missing_for_owners(owners, self.quorums, reached);
        if !matches!(missing, Missing::Nothing) {
            return missing;
        }
        let is_full = |owner: &RingMember| cell.full.contains(owner) && reached.contains(owner);
        let below = if state.is_full() {
            state.covered()
        } else {
            state.predecessors()
        };
        // A quorum needs no full owner if a cover of the previous configuration is among the reachable owners, because
        // these owners carry that configuration.
        let is_carried = match below {
            [left] => {
                let carrying = owners
                    .iter()
                    .filter(|owner| left.names(**owner) && reached.contains(owner));
                carrying.count() >= self.quorums.cover(left.owners().len())
            }
            _ => false,
        };
        if is_carried || !owners.contains(&self.own) || owners.iter().any(is_full) {
            return Missing::Nothing;
        }
        let lacks_cover = below.iter().find(|left| {
            let there = left.owners().iter().filter(|owner| reached.contains(owner));
            there.count() < self.quorums.cover(left.owners().len())
        });
        lacks_cover.map_or(Missing::Copies, |left| {
            Missing::Members(absent_of(left.owners(), reached))
        })
    }
}

/// What a slot needs before it has a quorum, assuming that all of its owners are full.
fn missing_for_owners(
    owners: &[RingMember],
    quorums: Quorums,
    reached: &BTreeSet<RingMember>,
) -> Missing {
    let absent = absent_of(owners, reached);
    if owners.len() - absent.len() >= quorums.write(owners.len()) {
        Missing::Nothing
    } else {
        Missing::Members(absent)
    }
}

fn absent_of(owners: &[RingMember], reached: &BTreeSet<RingMember>) -> Vec<RingMember> {
    let absent = owners.iter().filter(|owner| !reached.contains(owner));
    absent.copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::{
        table::moves::BATCH_SLOTS,
        test_rings::{member, members, ring},
    };

    const SLOTS: u16 = 32;
    const QUORUMS: Quorums = Quorums {
        replication_factor: 3,
        write_quorum: 2,
    };

    fn table() -> SlotTable {
        let mut table = SlotTable::new(SLOTS, member(1), QUORUMS);
        let ring = ring(SLOTS, &[1, 2, 3]);
        table.form(&ring);
        table.set_ring(ring);
        table
    }

    fn move_to(table: &mut SlotTable, nodes: &[u64]) {
        table.set_ring(ring(SLOTS, nodes));
        let moves = table.moves();
        assert_eq!(moves.len(), usize::from(SLOTS));
        table.apply_moves(moves);
    }

    #[test]
    fn two_of_three_owners_are_a_quorum_and_one_is_not() {
        let table = table();
        let slots = usize::from(SLOTS);
        let availability = table.availability(&members(&[1, 3]));
        assert_eq!((availability.known, availability.unavailable()), (slots, 0));
        let availability = table.availability(&members(&[1]));
        assert_eq!((availability.copying, availability.waiting), (0, slots));
        assert_eq!(availability.absent, members(&[2, 3]));
    }

    /// A node does not become ready while many slots are copying, but it does while they wait for members.
    #[test]
    fn a_slot_without_a_quorum_counts_as_copying_until_its_batch_of_moves() {
        let slots = 2 * BATCH_SLOTS;
        let mut table = SlotTable::new(slots, member(1), QUORUMS);
        table.form(&ring(slots, &[1, 2, 3]));
        table.set_ring(ring(slots, &[1, 2, 3]));
        table.set_ring(ring(slots, &[1, 2, 4]));
        for copying in [BATCH_SLOTS, 0] {
            let availability = table.availability(&members(&[1]));
            assert_eq!(availability.unavailable(), usize::from(slots));
            assert_eq!(availability.copying, usize::from(copying));
            table.begin_move_batch();
        }
    }

    #[test]
    fn a_restarted_owner_is_needed_while_the_others_form_no_cover() {
        let restarted = RingMember {
            boot_id: shard_cache_membership::identity::BootId(99),
            ..member(1)
        };
        let mut table = SlotTable::new(SLOTS, restarted, QUORUMS);
        table.form(&ring(SLOTS, &[1, 2, 3]));
        let one = BTreeSet::from([member(2).node_id]);
        let both = BTreeSet::from([member(2).node_id, member(3).node_id]);
        assert_eq!(table.slots_needing_former_self(&one), usize::from(SLOTS));
        assert_eq!(table.slots_needing_former_self(&both), 0);
        table.forget([member(1)].into_iter());
        assert_eq!(table.slots_needing_former_self(&one), 0);
    }

    #[test]
    fn carrying_owners_serve_a_slot_and_new_owners_without_data_do_not() {
        let mut table = table();
        move_to(&mut table, &[1, 3, 4]);
        let all = members(&[1, 2, 3, 4, 5, 6]);
        assert_eq!(table.availability(&all).unavailable(), 0);
        move_to(&mut table, &[1, 5, 6]);
        let availability = table.availability(&all);
        assert_eq!(
            (availability.copying, availability.waiting),
            (usize::from(SLOTS), 0),
            "a cover is reachable, but no owner has copied from it"
        );
        let availability = table.availability(&members(&[1, 5, 6]));
        assert_eq!(availability.waiting, usize::from(SLOTS));
        assert!(availability.absent.is_superset(&members(&[2, 3])));
    }
}
