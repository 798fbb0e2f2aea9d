use proptest::prelude::*;

use super::*;
use crate::ring::test_rings::{member, members, ring};

const SLOTS: u16 = 32;
const QUORUMS: Quorums = Quorums {
    replication_factor: 3,
    write_quorum: 2,
};

fn steps(from: &[u64], to: &[u64], present: &[u64]) -> Vec<Vec<u64>> {
    let present = members(present);
    let (mut at, to): (Vec<_>, Vec<_>) = (members(from), members(to));
    let mut steps = Vec::new();
    while at != to && steps.len() < 10 {
        at = next_owners(&at, &to, QUORUMS, &present).into_vec();
        steps.push(at.iter().map(|owner| owner.node_id.0).collect());
    }
    steps
}

#[test]
fn owners_change_one_at_a_time_and_a_cover_stays() {
    let all = [1, 2, 3, 4, 5, 6];
    assert_eq!(steps(&[1, 2, 3], &[2, 3, 4], &all), [vec![2, 3, 4]]);
    assert_eq!(
        steps(&[1, 2, 3], &[4, 5, 6], &all),
        [vec![4, 1, 2], vec![4, 5, 1], vec![4, 5, 6]]
    );
    assert_eq!(
        steps(&[1, 2, 3], &[4], &all),
        [vec![4, 1, 2], vec![4, 1], vec![4]]
    );
    assert_eq!(steps(&[1], &[2, 3], &all), [vec![2, 3, 1], vec![2, 3]]);
}

#[test]
fn offline_owners_do_not_stay_as_carriers() {
    assert_eq!(
        steps(&[1, 2, 3], &[3, 4, 5], &[2, 3, 4, 5]),
        [vec![3, 4, 2], vec![3, 4, 5]]
    );
    // Only one of the current owners is online. It is not a cover, so the slot moves directly to the wanted owners.
    assert_eq!(steps(&[1, 2, 3], &[3, 4, 5], &[3, 4, 5]), [vec![3, 4, 5]]);
}

proptest! {
    #[test]
    fn gradual_changes_end_and_a_cover_carries_each_step(
        from in prop::sample::subsequence((1..=8).collect::<Vec<u64>>(), 1..=5),
        to in prop::sample::subsequence((1..=8).collect::<Vec<u64>>(), 1..=5),
        write_quorum in 3u8..=5,
    ) {
        let quorums = Quorums { replication_factor: 5, write_quorum };
        let present = members(&[1, 2, 3, 4, 5, 6, 7, 8]);
        let (mut at, to): (Vec<_>, Vec<_>) = (members(&from), members(&to));
        for _ in 0..20 {
            if at == to {
                break;
            }
            let next = next_owners(&at, &to, quorums, &present).into_vec();
            prop_assert!(next.len() <= 5);
            let stay = next.iter().filter(|owner| at.contains(owner)).count();
            // Exception: if the wanted owners are fewer than a cover, the last step cannot keep a cover.
            let cover = quorums.cover(at.len());
            prop_assert!(stay >= cover.min(4) || (next == to && to.len() < cover), "{at:?} {next:?}");
            at = next;
        }
        prop_assert_eq!(at, to);
    }
}

/// A table of the first ring of three nodes, in which all slots are settled.
fn settled() -> SlotTable {
    let mut table = SlotTable::new(SLOTS, member(1), QUORUMS);
    table.set_present_members(members(&[1, 2, 3, 4, 5]));
    let ring = ring(SLOTS, &[1, 2, 3]);
    table.form(&ring);
    table.set_ring(ring);
    settle(&mut table);
    table
}

fn settle(table: &mut SlotTable) {
    for slot in (0..SLOTS).map(Slot) {
        let at = table.state(slot).map(|state| state.configuration().clone());
        for owner in at.iter().flat_map(|at| at.owners()) {
            table.note_full(slot, *owner);
        }
    }
}

#[test]
fn the_next_step_follows_when_owners_are_full_or_one_is_offline() {
    let mut table = settled();
    table.set_ring(ring(SLOTS, &[2, 3, 4]));
    let moves = table.moves();
    assert_eq!(moves.len(), usize::from(SLOTS));
    table.apply_moves(moves);
    table.set_ring(ring(SLOTS, &[3, 4, 5]));
    assert_eq!(table.moves(), vec![], "the owners are still copying");
    // Node 2, an owner of all slots, goes offline.
    table.set_present_members(members(&[1, 3, 4, 5]));
    assert_eq!(table.moves().len(), usize::from(SLOTS));
}

#[test]
fn higher_configurations_of_peers_are_adopted() {
    let mut table = settled();
    table.set_ring(ring(SLOTS, &[2, 4, 5]));
    let ahead = Configuration::new(
        table
            .state(Slot(0))
            .expect("it has one")
            .configuration()
            .root(),
        9,
        members::<Vec<_>>(&[4, 2, 3]),
    );
    let status = super::super::SlotStatus {
        configuration: ahead.clone(),
        is_full: false,
    };
    table.observe(member(2), Slot(0), &status);
    let moves = table.moves();
    assert_eq!(moves[0].to, ahead);
    // The peer's configuration is ignored if this node's configuration already has the wanted owners.
    let mut table = settled();
    table.observe(member(2), Slot(0), &status);
    assert_eq!(table.moves(), vec![]);
}

#[test]
fn postponed_moves_skip_the_rings_in_between_and_count_as_unsettled() {
    let mut table = settled();
    table.postpone_moves(true);
    for nodes in [&[1, 2, 4][..], &[1, 2, 5]] {
        table.set_ring(ring(SLOTS, nodes));
        assert_eq!(table.moves(), []);
    }
    assert!(!table.is_settled());
    assert_eq!(table.counts().unsettled, usize::from(SLOTS));
    table.postpone_moves(false);
    let moves = table.moves();
    assert_eq!(moves.len(), usize::from(SLOTS));
    assert!(moves.iter().all(|it| it.to.names(member(5))));
}

#[test]
fn many_slots_move_in_batches_and_count_as_unsettled_meanwhile() {
    let slots = 2 * BATCH_SLOTS + 5;
    for is_postponed in [false, true] {
        let (mut table, first) = (SlotTable::new(slots, member(1), QUORUMS), ring(slots, &[1]));
        table.form(&first);
        table.set_ring(first);
        assert!(table.moves().is_empty() && table.is_settled());

        table.postpone_moves(is_postponed);
        table.set_ring(ring(slots, &[1, 2]));
        if is_postponed {
            assert_eq!(table.moves(), []);
            table.postpone_moves(false);
        }
        for (expected, has_more) in [(BATCH_SLOTS, true), (BATCH_SLOTS, true), (5, false)] {
            let moves = table.moves();
            assert_eq!(moves.len(), usize::from(expected));
            table.apply_moves(moves);
            assert_eq!(table.has_move_batches(), has_more);
            assert_eq!(table.counts().unsettled, usize::from(slots));
            table.begin_move_batch();
        }
    }
}

#[test]
fn a_node_that_postpones_its_moves_follows_its_peers() {
    let [mut waiting, mut peer] = [settled(), settled()];
    waiting.postpone_moves(true);
    for table in [&mut waiting, &mut peer] {
        table.set_ring(ring(SLOTS, &[1, 2, 4]));
    }
    let first = peer.moves().remove(0);
    let status = crate::ring::table::SlotStatus {
        configuration: first.to.clone(),
        is_full: false,
    };
    waiting.observe(member(2), first.slot, &status);
    assert_eq!(waiting.moves(), [first]);
}

#[test]
fn a_new_owner_is_a_newcomer_until_the_slot_is_settled() {
    let mut table = settled();
    let newcomers = |table: &SlotTable| {
        let snapshot = table.snapshot();
        let owners = snapshot.configuration(Slot(0)).map(Configuration::owners);
        let owners = (0..).zip(owners.unwrap_or_default());
        let new = owners.filter(|(position, _)| snapshot.newcomers(Slot(0)).contains(*position));
        Vec::from_iter(new.map(|(_, owner)| *owner))
    };
    assert_eq!(newcomers(&table), []);
    table.set_ring(ring(SLOTS, &[1, 2, 4]));
    let moves = table.moves();
    table.apply_moves(moves);
    assert_eq!(newcomers(&table), [member(4)]);
    settle(&mut table);
    assert_eq!(newcomers(&table), []);
}
