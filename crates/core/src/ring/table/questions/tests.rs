//! Tests how often a node polls its peers for the state of unsettled slots, and what the peers reply. A *question* asks
//! one peer about one slot. A node sends its questions in periodic *rounds*. In test names, *news* is a change of a
//! slot's state.

use super::*;
use crate::ring::{
    slot::{Quorums, Root},
    test_rings::{member, ring},
};

const SLOTS: u16 = 64;
const QUORUMS: Quorums = Quorums {
    replication_factor: 2,
    write_quorum: 2,
};

/// The table of a node in the first ring of two nodes, before the other node has replied.
fn table(own: u64) -> SlotTable {
    let mut table = SlotTable::new(SLOTS, member(own), QUORUMS);
    let ring = ring(SLOTS, &[1, 2]);
    table.form(&ring);
    table.set_ring(ring);
    assert_eq!(table.moves(), vec![]);
    table
}

/// The questions that the node with this table sends to `peer` in the current round.
fn questions(table: &SlotTable, peer: u64) -> Vec<Question> {
    table.questions(member(peer), &table.open_slots(Slot(0)))
}

fn asked(table: &mut SlotTable) -> usize {
    table.begin_round();
    questions(table, 2).len()
}

#[test]
fn slots_without_news_are_asked_about_less_often_down_to_every_eighth_round() {
    let mut table = table(1);
    let all = usize::from(SLOTS);
    let first: Vec<usize> = (0..4).map(|_| asked(&mut table)).collect();
    assert_eq!(first[0], all);
    assert!(first.iter().sum::<usize>() < 4 * all);
    for _ in 0..32 {
        asked(&mut table);
    }
    let mut rounds = vec![0; all];
    for _ in 0..8 {
        table.begin_round();
        for question in questions(&table, 2) {
            rounds[question.slot.index()] += 1;
        }
    }
    assert_eq!(rounds, vec![1; all]);
}

#[test]
fn slots_are_asked_about_at_once_after_news_or_if_the_peers_change() {
    let mut table = table(1);
    for _ in 0..16 {
        asked(&mut table);
    }
    table.set_ring(ring(SLOTS, &[1, 3]));
    let moves = table.moves();
    let moved: Vec<Slot> = moves.iter().map(|to| to.slot).collect();
    table.apply_moves(moves);
    table.begin_round();
    let of_third = questions(&table, 3);
    assert_eq!(of_third.len(), usize::from(SLOTS));
    assert_eq!(moved.len(), usize::from(SLOTS));
    for _ in 0..16 {
        asked(&mut table);
    }
    table.query_all_next_round();
    assert_eq!(questions(&table, 3).len(), usize::from(SLOTS));
}

#[test]
fn predecessors_are_sent_only_to_nodes_that_pull_or_join() {
    let mut table = table(1);
    table.set_ring(ring(SLOTS, &[1, 3]));
    let moves = table.moves();
    let configuration = moves[0].to.clone();
    let slot = moves[0].slot;
    table.apply_moves(moves);
    let question = |is_pull: bool, is_joiner: bool| Question {
        slot,
        status: (!is_joiner).then(|| SlotStatus {
            configuration: configuration.clone(),
            is_full: false,
        }),
        is_pull,
        is_awaited: false,
    };
    let mut predecessors = |question: Question| {
        let reply = table.reply(&question);
        let grant = reply.and_then(|reply| reply.grant);
        grant.map_or(0, |grant| grant.predecessors.len())
    };
    assert_eq!(predecessors(question(false, false)), 0);
    assert_eq!(predecessors(question(true, false)), 1);
    assert_eq!(predecessors(question(false, true)), 1);
}

#[test]
fn a_slot_is_awaited_until_it_is_full_or_moves() {
    let mut table = table(1);
    table.recheck(Slot(3));
    assert!(!table.is_awaited(Slot(3)), "this node is full in it");
    table.set_ring(ring(SLOTS, &[1, 3]));
    let moves = table.moves();
    table.apply_moves(moves);
    assert_eq!(table.await_count(), 0);
    table.recheck(Slot(3));
    table.recheck(Slot(3));
    assert!(table.is_awaited(Slot(3)));
    assert_eq!(table.await_count(), 1);
    // A peer reports that one of its client requests waits for slot 4. This node then marks slot 4 as awaited too.
    let asked = Question {
        slot: Slot(4),
        status: None,
        is_pull: false,
        is_awaited: true,
    };
    table.reply(&asked);
    assert!(table.is_awaited(Slot(4)));
    table.set_ring(ring(SLOTS, &[1, 4]));
    let moves = table.moves();
    table.apply_moves(moves);
    assert!(!table.is_awaited(Slot(3)) && !table.is_awaited(Slot(4)));
}

#[test]
fn a_settled_slot_that_a_peer_has_in_a_higher_root_is_asked_about() {
    let mut table = table(1);
    for slot in (0..SLOTS).map(Slot) {
        table.note_full(slot, member(2));
    }
    table.begin_round();
    assert!(
        table.open_slots(Slot(0)).is_empty(),
        "all slots are settled"
    );
    let held = table.state(Slot(5)).expect("it has one").configuration();
    let root = Root {
        generation: 1,
        ..held.root()
    };
    let status = SlotStatus {
        configuration: Configuration::new(root, held.number(), held.owners()),
        is_full: true,
    };
    table.observe(member(2), Slot(5), &status);
    let open: Vec<Slot> = table.open_slots(Slot(0)).iter().collect();
    assert_eq!(open, [Slot(5)]);
}
