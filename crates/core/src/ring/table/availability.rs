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
    key::Slot,
    ring::{
        RingMember,
        slot::{Configuration, Quorums, SlotState},
    },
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

/// An earlier configuration of a slot whose failed owners keep the present owners from becoming full.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stall {
    pub owners: u8,
    /// The owners that have not failed.
    pub remaining: u8,
    pub cover: u8,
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

    /// Why a slot cannot get a quorum until a failed member returns, or the slot is declared lost.
    pub fn stall(&self, slot: Slot, has_failed: impl Fn(RingMember) -> bool) -> Option<Stall> {
        let cell = self.cells.get(slot.index())?;
        let state = cell.state.as_ref()?;
        if cell.full.iter().any(|it| !has_failed(*it)) {
            return None;
        }
        let count = |number: usize| u8::try_from(number).unwrap_or(u8::MAX);
        let needed = state.predecessors().iter();
        let mut stalls = needed
            .filter(|it| Some(*it) >= state.top())
            .map(|it| Stall {
                owners: count(it.owners().len()),
                remaining: count(it.owners().iter().filter(|it| !has_failed(**it)).count()),
                cover: count(self.quorums.cover(it.owners().len())),
            });
        stalls.find(|it| it.remaining < it.cover)
    }

    /// The slots that are not settled.
    pub const fn unsettled(&self) -> &SlotSet {
        &self.unsettled
    }

    /// Counts the slots that one of `nodes` has owned, and whose acknowledged writes the reachable members cannot prove.
    /// Also returns the unreachable members that these slots need.
    pub fn slots_needing(
        &self,
        nodes: &BTreeSet<NodeId>,
        is_reached: impl Fn(RingMember) -> bool,
    ) -> (usize, BTreeSet<NodeId>) {
        let (mut slots, mut needed) = (0, BTreeSet::new());
        for (slot, cell) in self.all_slots().zip(&self.cells) {
            let wanted = self.ring.as_ref().map(|it| super::owners_of(it, slot));
            let lists = match &cell.state {
                Some(state) => {
                    let base = state.top().max(state.complete());
                    let has_full = cell.full.iter().any(|it| is_reached(*it));
                    let below = state.predecessors().iter();
                    let below = below.filter(|it| !has_full && Some(*it) >= base);
                    let all = below.chain([state.configuration()]);
                    all.map(Configuration::owners).collect()
                }
                None => Vec::from_iter(wanted.as_deref()),
            };
            let unproven = lists.into_iter().filter(|owners| {
                let reached = owners.iter().filter(|it| is_reached(**it));
                reached.count() < self.quorums.witnesses(owners.len())
            });
            let absent = unproven.flatten().filter(|it| !is_reached(**it));
            let absent = BTreeSet::from_iter(absent.map(|it| it.node_id));
            if !absent.is_disjoint(nodes) {
                slots += 1;
                needed.extend(absent);
            }
        }
        (slots, needed)
    }

    /// Counts the slots whose acknowledged writes may be only in the data of an earlier boot id of this node, if the other
    /// nodes with data are those in `active`.
    pub fn slots_needing_former_self(&self, active: &BTreeSet<NodeId>) -> usize {
        let is_former_self = |it: &RingMember| {
            it.node_id == self.own.node_id && *it != self.own && !self.forgotten.contains(it)
        };
        let needs_it = |owners: &[RingMember]| {
            let others = owners.iter().filter(|it| active.contains(&it.node_id));
            owners.iter().any(is_former_self)
                && others.count() < self.quorums.witnesses(owners.len())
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
    fn slots_need_a_member_only_if_the_reachable_owners_cannot_prove_their_writes() {
        let (table, ids) = (table(), |it: &[u64]| {
            BTreeSet::from_iter(it.iter().map(|it| member(*it).node_id))
        });
        let needing = |nodes: &[u64], reached: &[u64]| {
            table.slots_needing(&ids(nodes), |it| reached.iter().any(|id| member(*id) == it))
        };
        assert_eq!(needing(&[3], &[1, 2]), (0, ids(&[])));
        assert_eq!(needing(&[3], &[1]), (usize::from(SLOTS), ids(&[2, 3])));
        assert_eq!(needing(&[4], &[1]), (0, ids(&[])));
    }

    #[test]
    fn a_slot_stalls_if_failed_owners_leave_its_predecessor_without_a_cover() {
        let mut table = table();
        move_to(&mut table, &[1, 4, 5]);
        let stall =
            |failed: &[u64]| table.stall(Slot(0), |it| failed.iter().any(|id| member(*id) == it));
        assert_eq!(stall(&[2]), None);
        let (owners, remaining, cover) = (3, 1, 2);
        assert_eq!(
            stall(&[2, 3]),
            Some(Stall {
                owners,
                remaining,
                cover
            })
        );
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
