//! Tests single rules of `docs/internals/slots.md` with short examples. `sim/model` tests the rules together, under
//! many orders of messages and failures.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use shard_cache_membership::identity::{BootId, NodeId};

use super::{state::AfterLoss, *};
use crate::ring::{Bootstrap, RingMember};

const QUORUMS: Quorums = Quorums {
    replication_factor: 3,
    write_quorum: 2,
};
const BOOTSTRAP: Bootstrap = Bootstrap {
    formed_millis: 1_000,
    former: BootId(77),
};
const A: RingMember = member(1, 1);
const B: RingMember = member(2, 1);
const C: RingMember = member(3, 1);
const D: RingMember = member(4, 1);
const B_RESTARTED: RingMember = member(2, 2);

const fn member(node: u64, boot: u64) -> RingMember {
    RingMember {
        node_id: NodeId(node),
        boot_id: BootId(boot),
    }
}

fn config(number: u32, owners: &[RingMember]) -> Configuration {
    Configuration::new(Root::first(BOOTSTRAP), number, owners)
}

fn formed(owners: &[RingMember], own: RingMember) -> SlotState {
    SlotState::form(config(1, owners), own)
}

/// `puller` pulls from `source` and counts the answer.
fn pull(
    (puller, puller_own): (&mut SlotState, RingMember),
    (source, source_own): (&mut SlotState, RingMember),
) -> bool {
    let requested = puller.configuration().id();
    let Some(answer) = source.answer_pull(requested, source_own) else {
        return false;
    };
    puller.take_reply(requested, answer, puller_own, QUORUMS)
}

/// Whether these owners' answers make a quorum under `requested` (rule 5).
fn is_quorum(requested: &Configuration, voters: &[(&SlotState, RingMember)]) -> bool {
    let votes: Vec<_> = voters
        .iter()
        .filter_map(|(state, own)| state.vote(requested.id(), *own, QUORUMS))
        .collect();
    if votes.len() < QUORUMS.write(requested.owners().len()) {
        return false;
    }
    let carried_by_enough = |carry: Carry| {
        let same = votes
            .iter()
            .filter(|vote| vote.carry == Some(carry))
            .count();
        same >= usize::from(carry.cover)
    };
    votes.iter().any(|vote| vote.is_full)
        || votes
            .iter()
            .filter_map(|vote| vote.carry)
            .any(carried_by_enough)
}

#[test]
fn covers_intersect_write_quorums_and_each_other() {
    for replication_factor in 1..=7u8 {
        for write_quorum in 1..=replication_factor {
            let quorums = Quorums {
                replication_factor,
                write_quorum,
            };
            for owners in 1..=usize::from(replication_factor) {
                let (write, cover) = (quorums.write(owners), quorums.cover(owners));
                assert!(cover + write > owners, "{quorums:?} {owners}");
                assert!(2 * cover > owners, "{quorums:?} {owners}");
                assert!((1..=owners).contains(&cover), "{quorums:?} {owners}");
            }
        }
    }
    // With two owners, a cover needs both. Otherwise each owner could serve the slot without the other.
    assert_eq!(QUORUMS.cover(2), 2);
}

#[test]
fn configurations_are_ordered_by_root_number_and_owners() {
    let older = Root::first(Bootstrap {
        formed_millis: 999,
        ..BOOTSTRAP
    });
    let ordered = [
        config(1, &[A, B, C]),
        config(1, &[A, B, D]),
        config(2, &[A, B, C]),
        Configuration::new(
            Root::first(BOOTSTRAP).after_loss(&config(2, &[A, B, C])),
            2,
            [A],
        ),
        Configuration::new(older, 1, [A]),
    ];
    assert!(
        ordered.is_sorted_by(|lower, higher| lower < higher),
        "{ordered:?}"
    );
}

#[test]
fn a_node_never_moves_down_or_to_a_configuration_with_its_earlier_boot_id() {
    let mut state = formed(&[A, B, C], B_RESTARTED);
    assert!(
        !state.is_full(),
        "the configuration names an earlier boot id"
    );
    assert!(!state.adopt(config(2, &[A, B, D]), B_RESTARTED, QUORUMS));
    assert!(state.adopt(config(3, &[A, B_RESTARTED, C]), B_RESTARTED, QUORUMS));
    assert!(!state.adopt(config(2, &[A, C, D]), B_RESTARTED, QUORUMS));
    let elsewhere = Root::first(Bootstrap {
        formed_millis: 1,
        ..BOOTSTRAP
    });
    assert!(!state.adopt(Configuration::new(elsewhere, 9, [A]), B_RESTARTED, QUORUMS));
    assert_eq!(state.configuration().number(), 3);
}

#[test]
fn a_slot_is_served_while_a_new_owner_copies() {
    let mut nodes = [A, B, C, D].map(|own| (formed(&[A, B, C], own), own));
    let next = config(2, &[A, B, D]);
    for (state, own) in &mut nodes {
        assert!(state.adopt(next.clone(), *own, QUORUMS));
        assert!(!state.is_full());
    }
    let [(mut a, _), (mut b, _), (c, _), (mut d, _)] = nodes;
    assert!(is_quorum(&next, &[(&a, A), (&b, B)]), "both carry");
    assert!(
        !is_quorum(&next, &[(&a, A), (&d, D)]),
        "one carries, and one is empty"
    );
    assert!(
        c.vote(next.id(), C, QUORUMS).is_none(),
        "it is not an owner"
    );
    assert!(
        pull((&mut a, A), (&mut b, B)),
        "a cover of the first configuration has answered"
    );
    assert!(is_quorum(&next, &[(&a, A), (&d, D)]), "one is full");
    assert!(pull((&mut d, D), (&mut a, A)), "a copy of a full owner");
}

#[test]
fn only_former_owners_drop_their_copy_once_the_configuration_is_settled() {
    let next = config(2, &[A, B, D]);
    let mut c = formed(&[A, B, C], C);
    c.adopt(next.clone(), C, QUORUMS);
    assert_eq!(c.settle(&config(1, &[A, B, C]), C), OnSettled::Keep);
    assert_eq!(c.settle(&next, C), OnSettled::DropCopy);
    assert!(c.top().is_none() && c.predecessors().is_empty());
    let mut a = formed(&[A, B, C], A);
    a.adopt(next.clone(), A, QUORUMS);
    assert_eq!(a.settle(&next, A), OnSettled::Keep);
}

#[test]
fn joining_nodes_receive_covered_predecessors_until_the_configuration_is_settled() {
    let next = config(2, &[A, B, D]);
    let [mut a, mut b] = [A, B].map(|own| formed(&[A, B, C], own));
    for (state, own) in [(&mut a, A), (&mut b, B)] {
        state.adopt(next.clone(), own, QUORUMS);
    }
    assert!(pull((&mut a, A), (&mut b, B)));
    assert_eq!(a.grant().predecessors, [config(1, &[A, B, C])]);
    a.settle(&next, A);
    assert!(a.grant().predecessors.is_empty());
}

#[test]
fn a_restarted_owner_copies_and_the_others_serve_meanwhile() {
    let next = config(2, &[A, B_RESTARTED, C]);
    let [mut a, mut c] = [A, C].map(|own| formed(&[A, B, C], own));
    let mut b = SlotState::join(a.grant(), B_RESTARTED).unwrap();
    for (state, own) in [(&mut a, A), (&mut c, C), (&mut b, B_RESTARTED)] {
        assert!(state.adopt(next.clone(), own, QUORUMS));
    }
    assert!(is_quorum(&next, &[(&a, A), (&c, C)]));
    assert!(!is_quorum(&next, &[(&a, A), (&b, B_RESTARTED)]));
    assert!(
        !pull((&mut b, B_RESTARTED), (&mut a, A)),
        "one of two owners is not a cover"
    );
    assert!(pull((&mut b, B_RESTARTED), (&mut c, C)));
}

#[test]
fn one_of_two_restarts_and_the_other_keeps_its_data_in_a_new_root() {
    let next = config(2, &[A, B_RESTARTED]);
    let mut a = formed(&[A, B], A);
    let mut b = SlotState::join(a.grant(), B_RESTARTED).unwrap();
    for (state, own) in [(&mut a, A), (&mut b, B_RESTARTED)] {
        assert!(state.adopt(next.clone(), own, QUORUMS));
    }
    assert!(
        !pull((&mut a, A), (&mut b, B_RESTARTED)),
        "a cover of two owners is both"
    );
    let evidence = LossEvidence {
        replies_needed: 2,
        former_boots: &[],
        has_ended: &|member| member == B,
    };
    assert!(
        b.declare_lost(B_RESTARTED, QUORUMS, &evidence).is_none(),
        "only the first owner may"
    );
    let declared = a.declare_lost(A, QUORUMS, &evidence);
    assert_eq!(declared, Some(AfterLoss::Complete));
    assert!(a.is_full() && a.configuration().root().generation == 1);
    assert!(b.follow(a.grant(), B_RESTARTED), "a higher root");
    assert!(pull((&mut b, B_RESTARTED), (&mut a, A)));
}

/// A is down. C and then B hand the slot over, exit, and return empty. At last A returns empty.
#[test]
fn finished_handoffs_prove_all_writes_although_their_sources_have_ended() {
    let (a2, c2) = (member(1, 2), member(3, 2));
    let move_to = |number, owners: &[RingMember], nodes: [(&mut SlotState, RingMember); 2]| {
        for (state, own) in nodes {
            assert!(state.adopt(config(number, owners), own, QUORUMS));
        }
    };
    let (mut b, mut c) = (formed(&[A, B, C], B), formed(&[A, B, C], C));
    move_to(2, &[A, B], [(&mut b, B), (&mut c, C)]);
    assert!(pull((&mut b, B), (&mut c, C)));

    let mut c = SlotState::join(b.grant(), c2).unwrap();
    move_to(3, &[A, c2], [(&mut b, B), (&mut c, c2)]);
    let without_handoff = c.clone();
    assert!(!pull((&mut c, c2), (&mut b, B)), "a cover needs A");

    for (mut c, expected) in [
        (c, AfterLoss::Complete),
        (without_handoff, AfterLoss::DropCopy),
    ] {
        let mut a = SlotState::join(c.grant(), a2).unwrap();
        move_to(4, &[a2, c2], [(&mut a, a2), (&mut c, c2)]);
        assert!(!pull((&mut a, a2), (&mut c, c2)));
        let evidence = LossEvidence {
            replies_needed: 2,
            former_boots: &[],
            has_ended: &|member| member == A || member == C,
        };
        assert_eq!(a.declare_lost(a2, QUORUMS, &evidence), Some(expected));
    }
}

#[test]
fn a_loss_is_not_declared_while_owners_are_only_offline() {
    let next = config(2, &[A, B_RESTARTED]);
    let mut a = formed(&[A, B], A);
    a.adopt(next, A, QUORUMS);
    let evidence = LossEvidence {
        replies_needed: 1,
        former_boots: &[],
        has_ended: &|_| false,
    };
    assert!(
        a.declare_lost(A, QUORUMS, &evidence).is_none(),
        "the other owner has not answered"
    );
    let mut b = SlotState::join(a.grant(), B_RESTARTED).unwrap();
    pull((&mut a, A), (&mut b, B_RESTARTED));
    assert!(
        a.declare_lost(A, QUORUMS, &evidence).is_none(),
        "no evidence that its memory is lost"
    );
}

#[test]
fn a_slot_that_an_offline_owner_may_be_serving_is_not_lost() {
    // One owner per slot. A has the data and is partitioned. B replaces it, and restarts before it is full.
    let quorums = Quorums {
        replication_factor: 1,
        write_quorum: 1,
    };
    let held = config(5, &[A]);
    let a = SlotState::form(held.clone(), A);
    let [mut b, mut c] = [B, C].map(|own| SlotState::form(held.clone(), own));
    for (state, own) in [(&mut b, B), (&mut c, C)] {
        assert!(state.adopt(config(6, &[B]), own, quorums));
    }
    let requested = config(6, &[B]).id();
    let answer = c.answer_pull(requested, C).unwrap();
    assert!(!b.take_reply(requested, answer, B, quorums));
    let mut restarted = SlotState::join(c.grant(), B_RESTARTED).unwrap();
    let next = config(7, &[B_RESTARTED]);
    for (state, own) in [(&mut restarted, B_RESTARTED), (&mut c, C)] {
        assert!(state.adopt(next.clone(), own, quorums));
    }
    let answer = c.answer_pull(next.id(), C).unwrap();
    assert!(!restarted.take_reply(next.id(), answer, B_RESTARTED, quorums));
    let evidence = |gone: &'static [RingMember]| LossEvidence {
        replies_needed: 2,
        former_boots: &[],
        has_ended: if gone.len() == 1 {
            &|member| member == B
        } else {
            &|member| member == B || member == A
        },
    };
    let declared = |evidence| {
        restarted
            .clone()
            .declare_lost(B_RESTARTED, quorums, &evidence)
    };
    assert_eq!(declared(evidence(&[B])), None, "A has it");
    assert!(a.vote(held.id(), A, quorums).unwrap().is_full);
    assert!(
        declared(evidence(&[B, A])).is_some(),
        "A is permanently lost"
    );
}

#[test]
fn at_most_one_side_of_a_partition_serves_a_slot() {
    // The partition separates A and B from C and D. A and B keep serving the slot of A, B and C. C and D cannot serve
    // it, because C alone is not a cover.
    let left = config(1, &[A, B, C]);
    let [a, b] = [A, B].map(|own| formed(&[A, B, C], own));
    let [mut c, mut d] = [C, D].map(|own| formed(&[A, B, C], own));
    let right = config(2, &[C, D]);
    for (state, own) in [(&mut c, C), (&mut d, D)] {
        assert!(state.adopt(right.clone(), own, QUORUMS));
    }
    assert!(is_quorum(&left, &[(&a, A), (&b, B)]));
    assert!(
        !pull((&mut c, C), (&mut d, D)),
        "one of three owners is not a cover"
    );
    assert!(!is_quorum(&right, &[(&c, C), (&d, D)]));
}

#[test]
fn a_configuration_in_which_a_node_answered_nothing_leaves_no_trace() {
    let mut a = formed(&[A, B, C], A);
    a.adopt(config(2, &[A, B, D]), A, QUORUMS);
    a.adopt(config(3, &[A, C, D]), A, QUORUMS);
    assert_eq!(a.predecessors(), [config(1, &[A, B, C])]);
    assert_eq!(a.carried(), Some(&config(1, &[A, B, C])));
    a.saw();
    a.adopt(config(4, &[A, B, C]), A, QUORUMS);
    assert_eq!(a.predecessors().len(), 2);
    assert!(
        a.carried().is_none(),
        "other nodes may depend on its answer"
    );
}

#[test]
fn a_joining_owner_does_not_count_as_full() {
    let mut a = formed(&[A], A);
    a.adopt(config(2, &[A, D]), A, QUORUMS);
    assert!(a.is_full(), "it is a cover of the first configuration");
    a.settle(&config(2, &[A, D]), A);
    assert!(
        SlotState::join(a.grant(), D).is_none(),
        "it would be full without a copy"
    );
}

#[test]
fn a_successor_counts_only_if_the_other_owners_can_form_no_cover() {
    let next = config(2, &[A, B_RESTARTED, C]);
    let mut a = formed(&[A, B, C], A);
    let mut b = SlotState::restore(formed(&[A, B, C], B).saved().for_successor());
    for (state, own) in [(&mut a, A), (&mut b, B_RESTARTED)] {
        assert!(state.adopt(next.clone(), own, QUORUMS));
    }
    assert_eq!(
        b.carried(),
        None,
        "it may lack writes that B had acknowledged"
    );
    assert!(!pull((&mut b, B_RESTARTED), (&mut a, A)));
    let former = [B.boot_id];
    assert!(
        !b.is_recoverable(B_RESTARTED, &former, QUORUMS, &|it| it == B),
        "C may return"
    );
    assert!(b.is_recoverable(B_RESTARTED, &former, QUORUMS, &|it| it != A));
    assert!(
        !b.is_recoverable(B_RESTARTED, &[], QUORUMS, &|it| it != A),
        "without the data of B"
    );
}
