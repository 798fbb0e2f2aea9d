use super::*;
use crate::ring::{
    slot::Quorums,
    test_rings::{member, members, ring},
};

const SLOTS: u16 = 64;
const QUORUMS: Quorums = Quorums {
    replication_factor: 3,
    write_quorum: 2,
};

fn change_ring(table: &mut SlotTable, nodes: &[u64]) {
    table.set_ring(ring(SLOTS, nodes));
    let moves = table.moves();
    table.apply_moves(moves);
}

/// The table of node 1 after the ring has changed from `before` to `after`, with gradual moves.
fn moved(before: &[u64], after: &[u64]) -> SlotTable {
    let mut table = SlotTable::new(SLOTS, member(1), QUORUMS);
    let first = ring(SLOTS, before);
    table.form(&first);
    table.set_present_members(members(before));
    for slot in (0..SLOTS).map(Slot) {
        let owners = first.owners(slot);
        owners.iter().for_each(|it| table.note_full(slot, *it));
    }
    change_ring(&mut table, after);
    table
}

fn next(table: &mut SlotTable, urgency: Urgency, previous: u64) -> Option<(u64, Vec<u16>)> {
    let (source, slots) = table.next_copy(urgency, member(previous), 2)?;
    Some((source.node_id.0, slots.iter().map(|it| it.0).collect()))
}

#[test]
fn sources_take_turns_and_awaited_slots_are_copied_apart() {
    let mut table = moved(&[1, 2, 3, 4], &[1, 2, 3]);
    let wanting = (0..SLOTS).filter(|it| table.delays_leaving(Slot(*it)));
    let wanting = wanting.filter(|it| table.is_wanting(Slot(*it)));
    let slots = Vec::from_iter(wanting.take(3));
    for source in [2, 3] {
        for slot in &slots {
            table.queue_copy(member(source), Slot(*slot));
        }
    }
    assert_eq!(next(&mut table, Urgency::Awaited, 1), None);
    for (previous, source) in [(1, 2), (2, 3), (3, 2)] {
        let copy = next(&mut table, Urgency::Background, previous);
        assert_eq!(copy, Some((source, slots[..2].to_vec())));
    }

    table.recheck(Slot(slots[0]));
    let awaited = next(&mut table, Urgency::Awaited, 1);
    assert_eq!(awaited, Some((2, slots[..1].to_vec())));
    let others = next(&mut table, Urgency::Background, 1);
    assert_eq!(others, Some((2, slots[1..].to_vec())));

    table.end_copy(member(2), &[Slot(slots[0])]);
    table.abandon_source(member(3));
    assert_eq!(next(&mut table, Urgency::Awaited, 1), None);
}

#[test]
fn slots_with_several_leaving_owners_come_first_and_last_steps_last() {
    let mut table = moved(&[1, 2, 3, 4, 5, 6], &[1, 2, 3]);
    let first = ring(SLOTS, &[1, 2, 3, 4, 5, 6]);
    let owners = |slot: &Slot| first.owners(*slot).iter().map(|it| it.node_id.0);
    let is_at_risk = |slot: &Slot| owners(slot).filter(|it| *it > 3).count() > 1;
    let is_needed = |slot: &Slot| owners(slot).any(|it| it == 1);
    let wanting = Vec::from_iter((0..SLOTS).map(Slot).filter(|it| table.is_wanting(*it)));
    for slot in &wanting {
        table.queue_copy(member(2), *slot);
    }
    let (at_risk, rest): (Vec<_>, Vec<_>) = wanting.into_iter().partition(is_at_risk);
    let (needed, others): (Vec<_>, Vec<_>) = rest.into_iter().partition(is_needed);
    for expected in [at_risk, needed, others] {
        let copy = table.next_copy(Urgency::Background, member(1), SLOTS.into());
        assert_eq!(copy, Some((member(2), expected.clone())));
        table.end_copy(member(2), &expected);
    }
}

#[test]
fn a_move_cancels_the_copies_of_the_slot() {
    let mut table = moved(&[1, 2, 3], &[1, 2]);
    table.queue_copy(member(2), Slot(0));
    assert!(table.is_queued(Slot(0)));
    table.set_present_members(members(&[1, 4]));
    change_ring(&mut table, &[1, 4]);
    assert_eq!(next(&mut table, Urgency::Background, 1), None);
}

#[test]
fn each_copy_and_each_move_lowers_the_backlog() {
    for after in [&[2, 3, 4][..], &[2]] {
        let mut table = moved(&[1, 2, 3, 4, 5, 6], after);
        let mut steps = vec![table.backlog().steps];
        for slot in (0..SLOTS).map(Slot) {
            let owners = |table: &SlotTable| table.state(slot).unwrap().configuration().clone();
            // This node becomes full only by pulls.
            while table.unsettled.contains(slot) && !owners(&table).names(member(1)) {
                for owner in owners(&table).owners() {
                    table.note_full(slot, *owner);
                    steps.push(table.backlog().steps);
                }
                let moves = table.moves();
                if !moves.is_empty() {
                    table.apply_moves(moves);
                    steps.push(table.backlog().steps);
                }
            }
        }
        assert!(
            steps.len() > SLOTS.into() && steps.is_sorted_by(|a, b| a > b),
            "{steps:?}"
        );
    }
}
