//! The decision of node 1, whose log ends at position 100.

use super::*;
use crate::ring::{operator_commands::OperatorCommands, slot::Quorums};

const QUORUMS: Quorums = Quorums {
    replication_factor: 3,
    write_quorum: 2,
};

/// The report of a peer that has restarted, and whose log has this mark for all nodes.
fn restarted(mark: u64, log_end: Option<u64>) -> LogReport {
    let boots = (1..=5).map(BootId);
    LogReport {
        marks: boots.clone().map(|it| (it, mark)).collect(),
        unseen_boots: boots.collect(),
        log_end,
    }
}

/// `reports` are those of the nodes from 2 on.
fn check(reports: &[LogReport]) -> LogCheck {
    let mut check = LogCheck::new(vec![BootId(1)], 100, [].into());
    (2..)
        .zip(reports)
        .for_each(|(node, it)| check.note(NodeId(node), it));
    check
}

fn decide(check: &mut LogCheck, members: u64, commands: &OperatorCommands) -> Option<StaleLog> {
    let mut view = view(&Vec::from_iter((1..=members).map(joining)));
    view.own = NodeId(1);
    let roster = formed(members).0.state(WAIT).expect("a ring");
    check.decide(&roster, &view, commands, QUORUMS)
}

fn among(members: u64, reports: &[LogReport]) -> Option<StaleLog> {
    decide(&mut check(reports), members, &OperatorCommands::default())
}

#[test]
fn a_log_that_reaches_all_marks_is_not_stale() {
    assert_eq!(
        among(3, &[restarted(100, Some(0)), restarted(100, Some(0))]),
        None
    );
}

#[test]
fn a_peer_that_has_seen_the_later_writes_decides_at_once() {
    let witness = LogReport {
        unseen_boots: [].into(),
        ..restarted(101, None)
    };
    assert_eq!(
        among(3, std::slice::from_ref(&witness)),
        Some(StaleLog::StartEmpty)
    );
    assert_eq!(
        among(3, &[witness, restarted(0, Some(0))]),
        Some(StaleLog::StartEmpty)
    );
}

#[test]
fn a_stale_log_is_used_only_if_the_other_members_lack_writes() {
    let last = restarted(200, Some(200));
    for (third, expected) in [
        (None, StaleLog::StartEmpty),
        (Some(200), StaleLog::StartEmpty),
        // Node 3 does not know yet that its own log is stale.
        (Some(199), StaleLog::Succeed),
        (Some(0), StaleLog::Succeed),
    ] {
        let decision = among(3, &[last.clone(), restarted(50, third)]);
        assert_eq!(decision, Some(expected), "{third:?}");
    }
    assert_eq!(among(2, &[last]), Some(StaleLog::StartEmpty));
}

#[test]
fn a_log_that_has_failed_is_not_taken_for_a_backup() {
    let others = |mark| [restarted(mark, Some(0)), restarted(50, Some(0))];
    assert_eq!(among(3, &others(101)), Some(StaleLog::Succeed));
    assert_eq!(
        among(3, &others(GIVEN_UP_MARK_MULTIPLE)),
        Some(StaleLog::StartEmpty)
    );
    assert_eq!(
        among(3, &others(GIVEN_UP_MARK_MULTIPLE + 101)),
        Some(StaleLog::Succeed),
        "the node has begun a new log since, so the old one is a copy"
    );
}

#[test]
fn a_node_waits_for_all_members_and_counts_one_that_is_forgotten_meanwhile() {
    let (reports, mut commands) = ([restarted(200, None)], OperatorCommands::default());
    let mut waiting = check(&reports);
    assert_eq!(
        decide(&mut waiting, 3, &commands),
        Some(StaleLog::Wait(vec![me(3)]))
    );
    commands.forget(me(3), WALL);
    assert_eq!(decide(&mut waiting, 3, &commands), Some(StaleLog::Succeed));
    assert_eq!(
        decide(&mut check(&reports), 3, &commands),
        Some(StaleLog::StartEmpty)
    );
}
