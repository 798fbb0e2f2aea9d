//! The decision of a node that has recovered its roster.

use super::*;
use crate::ring::{operator_commands::OperatorCommands, roster::recovery::*};

/// What node 1 sees of another member of its ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Peer {
    Offline,
    Loading,
    /// It has recovered the same roster.
    Waiting,
    Empty,
    /// It is active in a ring that was formed later.
    Elsewhere,
}

fn dated(count: u64, admitted_millis: u64) -> DatedRoster {
    DatedRoster {
        state: formed(count).0.state(WAIT).expect("a ring"),
        admitted_millis,
    }
}

/// The decision of node 1. `peers` are the nodes from 2 on.
fn decide(peers: &[Peer], commands: &OperatorCommands, now: Monotonic) -> Decision {
    let roster = dated(peers.len() as u64 + 1, WALL);
    let mut recovery = Recovery::new(me(1), roster.clone(), Duration::ZERO);
    let mut members = vec![joining(1)];
    for (node, peer) in (2..).zip(peers) {
        match peer {
            Peer::Waiting => recovery.note_answer(NodeId(node), Some(&roster)),
            Peer::Empty => recovery.note_answer(NodeId(node), None),
            Peer::Offline | Peer::Loading | Peer::Elsewhere => {}
        }
        members.push(match peer {
            Peer::Offline => joining(node).is(Liveness::Down),
            Peer::Elsewhere => active(node, formed_at(WALL + 1, 99)),
            Peer::Loading | Peer::Waiting | Peer::Empty => joining(node),
        });
    }
    recovery.decide(&view(&members), commands, now)
}

#[test]
fn a_node_waits_for_a_majority_and_names_the_missing_members() {
    let (peers, mut commands) = ([Peer::Offline, Peer::Loading], OperatorCommands::default());
    let missing = Decision::Wait(vec![me(2), me(3)]);
    assert_eq!(decide(&peers, &commands, seconds(3600)), missing);
    commands.forget(me(2), WALL);
    commands.forget(me(3), WALL);
    let resumed = Decision::Resume(dated(3, WALL));
    assert_eq!(decide(&peers, &commands, seconds(0)), resumed);
}

#[test]
fn a_live_ring_decides_whether_the_node_is_a_member() {
    let view = view(&[active(1, formed_at(WALL, 1)), joining(3)]);
    let decide = |live: Option<DatedRoster>| {
        let mut recovery = Recovery::new(me(3), dated(3, WALL), Duration::ZERO);
        live.into_iter().for_each(|it| recovery.note_live(None, it));
        recovery.decide(&view, &OperatorCommands::default(), seconds(60))
    };
    assert_eq!(decide(None), Decision::Wait(Vec::new()));
    let grown = dated(4, WALL + 1);
    assert_eq!(decide(Some(grown.clone())), Decision::Resume(grown));
    let removed = Decision::StartEmpty(Obsolete::NotMember);
    assert_eq!(decide(Some(dated(2, WALL))), removed);
    // This roster precedes the admission of node 3.
    let resumed = Decision::Resume(dated(3, WALL));
    assert_eq!(decide(Some(dated(2, WALL - 1))), resumed);
}

#[test]
fn a_leaving_node_that_has_missed_an_admission_does_not_overrule_the_members() {
    let view = view(&[active(1, formed_at(WALL, 1)), joining(3)]);
    let (listing, lacking) = (dated(3, WALL), dated(2, WALL + 1));
    let decide = |answers: &[(u64, &DatedRoster)], now| {
        let mut recovery = Recovery::new(me(3), listing.clone(), Duration::ZERO);
        for &(node, roster) in answers {
            recovery.note_answer(NodeId(node), Some(roster));
            recovery.note_live(Some(NodeId(node)), roster.clone());
        }
        recovery.decide(&view, &OperatorCommands::default(), seconds(now))
    };
    let resumed = Decision::Resume(listing.clone());
    assert_eq!(decide(&[(1, &listing), (9, &lacking)], 1), resumed);
    assert_eq!(decide(&[(9, &lacking)], 1), Decision::Wait(Vec::new()));
    let removed = Decision::StartEmpty(Obsolete::NotMember);
    assert_eq!(decide(&[(9, &lacking)], 5), removed);
    assert_eq!(decide(&[(1, &lacking)], 1), removed);
}

#[test]
fn a_node_keeps_a_member_whose_admission_the_live_ring_has_missed() {
    let view = view(&[active(1, formed_at(WALL, 1)), joining(3)]);
    let decide = |live: DatedRoster| {
        let mut recovery = Recovery::new(me(3), dated(4, WALL), Duration::ZERO);
        recovery.note_answer(NodeId(1), Some(&live));
        recovery.note_live(None, live);
        recovery.decide(&view, &OperatorCommands::default(), seconds(60))
    };
    let kept = Decision::Resume(dated(4, WALL));
    assert_eq!(decide(dated(3, WALL - 2000)), kept);
    // In the first two rosters, node 4 has left. The third one lacks no member.
    for live in [
        dated(3, WALL - 20),
        dated(3, u64::MAX),
        dated(4, WALL - 2000),
    ] {
        assert_eq!(decide(live.clone()), Decision::Resume(live));
    }
}

#[test]
fn a_node_keeps_the_later_boot_id_of_a_member_even_if_the_dates_are_close() {
    let view = view(&[active(1, formed_at(WALL, 1)), joining(3)]);
    let saved = dated(4, WALL);
    let with_other_boot = |admitted_millis| {
        let mut roster = dated(4, admitted_millis);
        roster.state.members[3].member.boot_id = BootId(44);
        roster
    };
    let (earlier, later) = (with_other_boot(WALL - 20), with_other_boot(WALL + 20));
    for (live, resumed) in [(&earlier, &saved), (&later, &later)] {
        let mut recovery = Recovery::new(me(3), saved.clone(), Duration::ZERO);
        recovery.note_answer(NodeId(9), Some(live));
        recovery.note_live(Some(NodeId(9)), live.clone());
        let decision = recovery.decide(&view, &OperatorCommands::default(), seconds(1));
        assert_eq!(decision, Decision::Resume(resumed.clone()));
    }
}

#[test]
fn a_node_learns_of_a_crashed_member_whose_admission_it_has_missed() {
    let (mut informed, bootstrap) = formed(4);
    let down = active(4, bootstrap).is(Liveness::Down);
    informed.update(&all_but(3, bootstrap, &[down]), seconds(1), WALL);
    let state = informed.state(seconds(2)).expect("a ring");
    let left = down.announces(Phase::Leaving, Some(bootstrap));
    for (seen, is_member) in [
        (None, true),
        (Some(down), true),
        (Some(left), false),
        (Some(joining(4).booted(44)), false),
    ] {
        let (mut roster, view) = (formed(3).0, all_but(3, bootstrap, seen.as_slice()));
        let adopted = roster.adopt(&state, &view, seconds(2));
        assert_eq!(adopted, Err(AdoptError::HaveRing));
        roster.update(&view, seconds(2), WALL);
        assert_eq!(roster.is_member(me(4)), is_member, "{seen:?}");
    }
}

#[test]
fn rosters_agree_on_the_newer_boot_id_of_an_absent_member() {
    for boot in [0, 33] {
        let (mut informed, bootstrap) = formed(3);
        let mut cut_off = formed(3).0;
        let replaced = joining(3).booted(boot);
        let replaced = replaced.announces(Phase::Active, Some(bootstrap));
        informed.update(&all_but(3, bootstrap, &[replaced]), seconds(1), WALL);
        let seen = all_but(3, bootstrap, &[replaced.is(Liveness::Down)]);
        for roster in [&mut informed, &mut cut_off] {
            roster.update(&seen, seconds(2), WALL);
        }
        send_state(&cut_off, &mut informed, &seen, seconds(100));
        send_state(&informed, &mut cut_off, &seen, seconds(100));
        for roster in [&mut informed, &mut cut_off] {
            roster.update(&seen, seconds(100), WALL);
            assert_eq!(in_ring(roster), [(1, 1), (2, 2), (3, boot)]);
        }
    }
}

proptest! {
    #[test]
    fn an_old_ring_continues_exactly_if_a_majority_is_available(
        peers in prop::collection::vec(
            prop::sample::select(&[Peer::Offline, Peer::Loading, Peer::Waiting, Peer::Empty, Peer::Elsewhere][..]),
            0..7,
        ),
        waited in 0..10_u64,
    ) {
        let count = |kind| peers.iter().filter(|it| **it == kind).count();
        let (members, available) = (peers.len() + 1, 1 + count(Peer::Waiting) + count(Peer::Empty));
        let decision = decide(&peers, &OperatorCommands::default(), seconds(waited));
        prop_assert_eq!(matches!(decision, Decision::Resume(_)), 2 * available > members);
        // A node gives its data up only if its ring can never have a majority again.
        let is_replaced = 2 * count(Peer::Elsewhere) >= members;
        prop_assert_eq!(matches!(decision, Decision::StartEmpty(_)), is_replaced && waited >= 3);
    }
}
