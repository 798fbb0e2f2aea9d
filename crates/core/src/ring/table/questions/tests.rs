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
    let mut batch = table.round_questions(Slot(0), &[member(peer)]);
    batch.questions.remove(&member(peer)).unwrap_or_default()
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
fn many_slots_without_news_are_asked_about_less_often_unless_this_node_needs_answers() {
    const MANY: u16 = 16_384;
    let slots_per_round = |table: &mut SlotTable| {
        let mut slots = || -> usize {
            let batches = round(table, &[member(2), member(3)]);
            batches.iter().map(|it| it.slots.len()).sum()
        };
        Vec::from_iter((0..48).map(|_| slots()))[47]
    };
    let mut table = SlotTable::new(MANY, member(1), QUORUMS);
    table.form(&ring(MANY, &[1, 2]));
    assert_eq!(slots_per_round(&mut table), usize::from(MANY / 64));
    table.set_ring(ring(MANY, &[1, 3]));
    let moves = table.moves();
    table.apply_moves(moves);
    assert_eq!(slots_per_round(&mut table), usize::from(MANY / 8));
    (0..MANY).for_each(|slot| table.queue_copy(member(2), Slot(slot)));
    assert_eq!(slots_per_round(&mut table), usize::from(MANY / 64));
}

#[test]
fn only_rechecks_are_awaited_so_that_rounds_pause_for_requests() {
    let mut table = table(1);
    table.recheck(Slot(3));
    assert!(questions(&table, 2).iter().all(|it| !it.is_awaited));
    let batch = table.recheck_questions(&[member(2)]);
    let awaited = batch.questions.values().flatten().map(|it| it.is_awaited);
    assert_eq!(Vec::from_iter(awaited), [true]);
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
    let before = table.changes();
    table.recheck(Slot(3));
    table.recheck(Slot(3));
    assert!(table.is_awaited(Slot(3)));
    assert_eq!(table.changes(), before + 1);
    // A peer reports that one of its client requests waits for slot 4. This node then marks slot 4 as awaited too.
    let asked = Question {
        slot: Slot(4),
        status: None,
        is_pull: false,
        is_awaited: true,
    };
    table.reply(&asked);
    assert!(table.is_awaited(Slot(4)));
    // A request in another configuration is repeated, and may not need this node.
    let outdated = Question {
        slot: Slot(5),
        status: self::table(2).state(Slot(5)).map(status),
        ..asked
    };
    table.reply(&outdated);
    assert!(!table.is_awaited(Slot(5)));
    table.set_ring(ring(SLOTS, &[1, 4]));
    let moves = table.moves();
    table.apply_moves(moves);
    assert!(!table.is_awaited(Slot(3)) && !table.is_awaited(Slot(4)));
}

#[test]
fn a_waiting_request_of_a_peer_prompts_a_pull_until_the_copy_is_queued() {
    let (mut table, slot) = (table(1), Slot(4));
    table.set_ring(ring(SLOTS, &[1, 3]));
    let moves = table.moves();
    table.apply_moves(moves);
    let routine = table.pull(slot).unwrap();
    let [pull, question] = [true, false].map(|is_pull| Question {
        is_pull,
        is_awaited: true,
        ..routine.clone()
    });
    assert!(!table.must_pull_now(&routine) && table.must_pull_now(&pull));
    table.reply(&pull);
    assert!(!table.must_pull_now(&pull) && table.must_pull_now(&question));
    table.queue_copy(member(2), slot);
    assert!(!table.must_pull_now(&question));
}

#[test]
fn a_settled_slot_that_a_peer_has_in_a_higher_root_is_asked_about() {
    let mut table = table(1);
    for slot in (0..SLOTS).map(Slot) {
        table.note_full(slot, member(2));
    }
    table.begin_round();
    assert_eq!(questions(&table, 2), [], "all slots are settled");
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
    let open: Vec<Slot> = questions(&table, 2).iter().map(|it| it.slot).collect();
    assert_eq!(open, [Slot(5)]);
}

#[test]
fn a_recheck_asks_the_owners_first_and_all_peers_if_it_is_repeated() {
    let mut table = table(1);
    let peers = [member(2), member(3)];
    for expected in [&peers[..1], &peers] {
        table.recheck(Slot(3));
        let batch = table.recheck_questions(&peers);
        table.finish_rechecks(&batch.slots);
        assert_eq!(Vec::from_iter(batch.questions.into_keys()), expected);
    }
}

/// The table of a node that joins a ring of `nodes` members and knows no slot yet, and these members.
fn joiner(slots: u16, nodes: u64) -> (SlotTable, Vec<RingMember>) {
    let mut table = SlotTable::new(slots, member(0), QUORUMS);
    let ring = ring(slots, &Vec::from_iter(1..=nodes));
    let members = ring.members().to_vec();
    table.set_ring(ring);
    (table, members)
}

/// All batches of the next round.
fn round(table: &mut SlotTable, peers: &[RingMember]) -> Vec<QuestionBatch> {
    table.begin_round();
    let (mut batches, mut from) = (Vec::new(), Slot(0));
    loop {
        let batch = table.round_questions(from, peers);
        let Some(last) = batch.slots.iter().last() else {
            return batches;
        };
        from = Slot(last.0 + 1);
        batches.push(batch);
    }
}

/// For each slot with questions in the next round, the number of peers that get one.
fn peers_per_slot(table: &mut SlotTable, peers: &[RingMember]) -> Vec<usize> {
    let mut counts: BTreeMap<Slot, usize> = BTreeMap::new();
    for batch in round(table, peers) {
        for question in batch.questions.values().flatten() {
            *counts.entry(question.slot).or_default() += 1;
        }
    }
    counts.into_values().collect()
}

#[test]
fn a_joining_node_asks_the_owners_first_and_all_peers_later() {
    let (mut table, peers) = joiner(SLOTS, 10);
    assert_eq!(peers_per_slot(&mut table, &peers), [3; SLOTS as usize]);
    for _ in 0..16 {
        round(&mut table, &peers);
    }
    let late = (0..8).flat_map(|_| peers_per_slot(&mut table, &peers));
    assert_eq!(Vec::from_iter(late), [10; SLOTS as usize]);
}

#[test]
fn a_joining_node_asks_other_peers_at_once_if_no_owner_is_reachable() {
    let (mut table, _owners) = joiner(SLOTS, 10);
    let others = [member(11), member(12), member(13)];
    assert_eq!(peers_per_slot(&mut table, &others), [3; SLOTS as usize]);
}

#[test]
fn batches_are_bounded_and_fill_the_requests_to_many_peers() {
    for nodes in [3, 48] {
        let (mut table, peers) = joiner(16_384, nodes);
        let batches = round(&mut table, &peers);
        let sizes = |batch: &QuestionBatch| Vec::from_iter(batch.questions.values().map(Vec::len));
        let requests = Vec::from_iter(batches.iter().flat_map(sizes));
        assert_eq!(requests.iter().sum::<usize>(), 3 * 16_384);
        assert!(requests.iter().all(|it| *it <= EXCHANGE_SLOTS_MAX));
        assert!(requests.len() <= 12 * 48, "{} requests", requests.len());
        let total = |batch| sizes(batch).iter().sum::<usize>();
        assert!(batches.iter().all(|it| total(it) < BATCH_QUESTIONS_MAX + 3));
    }
}
