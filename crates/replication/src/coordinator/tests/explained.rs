//! Tests of *explanations*, which report to a client how its request was executed. An explanation lists the requests to
//! owners with their outcomes. The durations of its stages add up to the duration of the request.

use super::*;
use crate::coordinator::explanation::{Choice, Explanation, Hint, Purpose, ReplicaRequest, Stage};

async fn explained(world: &TestCluster, command: Command) -> Explanation {
    let outcome = world.ask(command, world.options(100)).await;
    outcome.result.expect("answered");
    *outcome.explain.expect("asked for")
}

fn to(explanation: &Explanation, node: usize) -> Vec<&ReplicaRequest> {
    let requests = explanation.requests.iter();
    requests
        .filter(|request| request.node_id == NODES[node])
        .collect()
}

/// Returns the stages of a request, and checks that their durations add up to the duration of the request.
fn stages(world: &TestCluster, explanation: &Explanation) -> Vec<Stage> {
    let (stages, total) = explanation.micros(world.clock.monotonic());
    assert_eq!(stages.iter().map(|(_, taken)| taken).sum::<u64>(), total);
    stages.into_iter().map(|(stage, _)| stage).collect()
}

#[tokio::test]
async fn a_write_is_explained_with_every_owner_and_hint() {
    let world = TestCluster::new();
    world.set_behaviour(2, Behaviour::Unreachable);
    let explanation = explained(&world, set_to("one")).await;
    assert_eq!(
        stages(&world, &explanation),
        [Stage::Admission, Stage::Plan, Stage::Quorum, Stage::Answer]
    );
    assert_eq!((explanation.needed, explanation.attempts), (2, 1));
    assert_eq!(explanation.owners.len(), 3);
    let scores: Vec<u64> = explanation.owners.iter().map(|owner| owner.score).collect();
    assert!(scores.is_sorted_by(|a, b| a >= b), "{scores:?}");
    assert_eq!(explanation.requests.len(), 3);
    for request in &explanation.requests {
        assert_eq!((request.purpose, request.attempt), (Purpose::Write, 1));
        assert!(
            request
                .answered
                .is_some_and(|answered| answered >= request.sent)
        );
        let is_offline = request.node_id == NODES[2];
        let (answer, hint) = if is_offline {
            (OwnerAnswer::Unreachable, Hint::Kept)
        } else {
            (OwnerAnswer::Ok, Hint::None)
        };
        assert_eq!((request.reply.answer, request.hint), (answer, hint));
        assert_eq!(request.reply.version.is_some(), !is_offline);
        assert_eq!(request.is_local, request.node_id == NODES[0]);
    }
    assert_eq!(world.hints.targets(), [NODES[2]], "the hint exists");
    let offline = explanation
        .owners
        .iter()
        .find(|owner| owner.reach == Some(LinkState::Down));
    let offline = offline.expect("its link is down");
    assert_eq!(
        (offline.answer, offline.is_full),
        (OwnerAnswer::Unreachable, None)
    );
}

#[tokio::test]
async fn a_hint_for_a_silent_owner_is_due_but_not_kept_yet() {
    let world = TestCluster::new();
    world.set_behaviour(1, Behaviour::Silent);
    let explanation = explained(&world, set_to("one")).await;
    let silent = to(&explanation, 1)[0];
    assert_eq!(
        (silent.reply.answer, silent.hint, silent.answered),
        (OwnerAnswer::Pending, Hint::Due, None)
    );
    assert_eq!(world.hint_count(), 0);
}

#[tokio::test]
async fn a_write_with_a_second_version_is_explained_with_both_attempts() {
    let world = TestCluster::new();
    let ahead = record(&world.clock, 300, "ahead");
    world.put(1, ahead.clone());
    world.put(2, ahead.clone());
    let explanation = explained(&world, set_to("one")).await;
    assert_eq!((explanation.attempts, explanation.restamps), (2, 1));
    let answers: Vec<_> = to(&explanation, 1)
        .iter()
        .map(|request| (request.attempt, request.reply.answer, request.hint))
        .collect();
    assert_eq!(
        answers,
        [
            (1, OwnerAnswer::Newer, Hint::None),
            (2, OwnerAnswer::Ok, Hint::None)
        ]
    );
    assert_eq!(to(&explanation, 1)[0].reply.version, Some(ahead.version));
    stages(&world, &explanation);
}

#[tokio::test]
async fn a_read_is_explained_with_the_reason_for_asking_another_owner() {
    let world = TestCluster::new();
    world.set("one").await.unwrap();
    let mut choices = Vec::new();
    for (behaviour, expected) in [
        (Behaviour::Breaks, Choice::Next),
        (Behaviour::Silent, Choice::Hedge),
    ] {
        // The read asks only one of these two nodes at first.
        for node in [1, 2] {
            world.set_behaviour(node, behaviour);
            let explanation = explained(&world, Command::Get).await;
            world.set_behaviour(node, Behaviour::Answers);
            let Some(failed) = to(&explanation, node).first().copied() else {
                assert_eq!(explanation.requests.len(), 2);
                continue;
            };
            let later = to(&explanation, 3 - node)[0];
            assert_eq!(failed.choice, Choice::First);
            assert_eq!(
                (later.choice, later.reply.answer),
                (expected, OwnerAnswer::Ok)
            );
            assert!(later.sent >= failed.sent);
            choices.push(later.choice);
        }
    }
    assert_eq!(choices, [Choice::Next, Choice::Hedge]);
}

#[tokio::test]
async fn a_read_is_explained_with_its_write_back() {
    let world = TestCluster::new();
    world.set("old").await.unwrap();
    world.put(0, record(&world.clock, 100, "new"));
    let explanation = explained(&world, Command::Get).await;
    assert_eq!(
        stages(&world, &explanation),
        [
            Stage::Admission,
            Stage::Plan,
            Stage::Quorum,
            Stage::WriteBack,
            Stage::Answer
        ]
    );
    let written = explanation.requests.iter();
    let written = written.filter(|request| request.purpose == Purpose::WriteBack);
    assert_eq!(written.count(), 3);
}

#[tokio::test]
async fn a_miss_has_a_cause_at_every_owner_that_answered() {
    let world = TestCluster::new();
    let causes = |explanation: &Explanation| -> Vec<_> {
        let requests = explanation.requests.iter();
        let read = requests.filter(|request| request.purpose == Purpose::Read);
        read.map(|request| (request.reply.answer, request.reply.miss()))
            .collect()
    };
    let never = explained(&world, Command::Get).await;
    assert_eq!(causes(&never), [(OwnerAnswer::Miss, Some("not_seen")); 2]);
    world.set("one").await.unwrap();
    let deleted = world.ask(Command::Delete, world.options(100)).await;
    assert!(deleted.result.unwrap().found);
    let deleted = explained(&world, Command::Get).await;
    assert_eq!(causes(&deleted), [(OwnerAnswer::Miss, Some("deleted")); 2]);
    for node in 0..3 {
        let expired = Record {
            expires_at: Some(world.clock.wall_millis() + 300),
            ..record(&world.clock, 100, "short")
        };
        world.put(node, expired);
    }
    while matches!(world.held(0), Lookup::Hit(_)) {
        world.clock.sleep(Duration::from_millis(5)).await;
    }
    let expired = explained(&world, Command::Get).await;
    assert_eq!(causes(&expired), [(OwnerAnswer::Miss, Some("expired")); 2]);
}

#[tokio::test]
async fn failed_requests_are_explained() {
    let world = TestCluster::new();
    world.set_behaviour(1, Behaviour::Silent);
    world.set_behaviour(2, Behaviour::Breaks);
    let failed = world.ask(Command::Get, world.options(50)).await;
    assert!(matches!(
        failed.result,
        Err(RequestError::ReadTimeout { .. })
    ));
    let explanation = failed.explain.expect("it was asked for");
    assert_eq!(explanation.requests.len(), 3);
    let answers: Vec<_> = [0, 1, 2]
        .map(|node| to(&explanation, node)[0].reply.answer)
        .into();
    let expected = [
        OwnerAnswer::Miss,
        OwnerAnswer::Pending,
        OwnerAnswer::Unreachable,
    ];
    assert_eq!(answers, expected);
    stages(&world, &explanation);

    world.set_behaviour(1, Behaviour::Unreachable);
    world.set_behaviour(2, Behaviour::Unreachable);
    let refused = world.ask(Command::Delete, world.options(50)).await;
    assert!(matches!(refused.result, Err(RequestError::Unavailable(_))));
    let explanation = refused.explain.expect("it was asked for");
    assert!(explanation.requests.is_empty());
    let offline = explanation.owners.iter();
    let offline = offline.filter(|owner| owner.answer == OwnerAnswer::Unreachable);
    assert_eq!(offline.count(), 2);
}

#[tokio::test]
async fn requests_are_not_explained_by_default() {
    let world = TestCluster::new();
    let options = RequestOptions {
        detail: Detail::ResultOnly,
        ..world.options(100)
    };
    let read = world.ask(Command::Get, options).await;
    assert!(read.explain.is_none());
}
