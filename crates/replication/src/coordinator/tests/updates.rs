//! Tests of atomic updates: single updates, concurrent updates, and updates whose coordinator has failed.

use futures_util::future::join_all;

use super::*;
use crate::{
    coordinator::update::{request::UpdateRequest, rounds::Tries},
    operation::{Kind, Origin},
    update::{Change, Condition, Expiry, NotUpdated, UnchangedReason, Update, UpdateError},
};

impl TestCluster {
    async fn update(
        &self,
        condition: Condition,
        change: Change,
    ) -> Result<CommandResult, RequestError> {
        let command = update(condition, change);
        self.ask(command, self.options(100)).await.result
    }

    /// Sends `count` concurrent requests that each add 1.
    async fn add_at_once(&self, count: usize) -> Vec<Result<CommandResult, RequestError>> {
        let add = |_| async {
            let request = Request {
                key: key(),
                command: update(Condition::Always, Change::Add(1)),
                options: self.options(100),
                trace: None,
            };
            self.coordinator.execute(request).await.result
        };
        self.run(join_all((0..count).map(add))).await
    }

    /// Adds 1 to the key in a prepare round and an accept round, as after a refused proposal. Returns the sum.
    async fn add_in_rounds(&self) -> Result<Option<i64>, UpdateError> {
        let update = Update {
            condition: Condition::Always,
            change: Change::Add(1),
            expiry: Expiry::Keep(None),
        };
        let mut requests = [UpdateRequest {
            updates: vec![self.options(5_000).queued(update)],
            id: Some(self.coordinator.context.next_version()),
            is_proposed: true,
            ..UpdateRequest::default()
        }];
        self.run(self.coordinator.updates.execute_requests(
            &key(),
            &mut requests,
            Tries::UntilDeadline,
            None,
        ))
        .await;
        let result = requests[0].results.take().expect("it has ended").remove(0);
        result.map(|outcome| outcome.number)
    }

    /// Adds 1 to the key. Between the two rounds of this update, calls `other` with the store of each of the two peers.
    /// At that time the peers have given their promises, but have not been asked to store the sum.
    async fn add_while(&self, other: impl Fn(&Store)) -> Result<Option<i64>, UpdateError> {
        let peers = &self.nodes[1..];
        (1..3).for_each(|node| self.set_behaviour(node, Behaviour::Late));
        let between = async {
            while peers.iter().any(|node| node.store.promises() == 0) {
                self.clock.sleep(Duration::from_millis(1)).await;
                tokio::task::yield_now().await;
            }
            peers.iter().for_each(|node| other(&node.store));
            (1..3).for_each(|node| self.set_behaviour(node, Behaviour::Answers));
            let late = std::mem::take(&mut *crate::sync::lock(&self.peers.late));
            for (token, reply) in late {
                self.in_flight.complete(token, reply);
            }
        };
        futures_util::future::join(self.add_in_rounds(), between)
            .await
            .0
    }
}

fn update(condition: Condition, change: Change) -> Command {
    Command::Update {
        what: Box::new((condition, change)),
        ttl: Ttl::Default,
    }
}

fn updated(done: &CommandResult) -> UpdateReply {
    done.updated.as_deref().cloned().unwrap_or_default()
}

#[tokio::test]
async fn only_one_of_two_conditional_sets_succeeds() {
    let world = TestCluster::new();
    let take = |client| world.update(Condition::Absent, Change::Set(text(client)));
    let first = take("first").await.unwrap();
    assert_eq!((updated(&first).unmet, first.found), (None, false));
    let second = take("second").await.unwrap();
    assert_eq!(updated(&second).unmet, Some(UnchangedReason::Condition));
    assert_eq!(value_of(&second), Some(&b"first"[..]));
    assert_eq!(second.version, first.version);
    let version = first.version.unwrap();
    let released = world.update(Condition::Version(version), Change::Delete);
    assert_eq!(updated(&released.await.unwrap()).unmet, None);
    assert!(!world.get().await.unwrap().found);
}

#[tokio::test]
async fn concurrent_additions_all_count_and_have_increasing_versions() {
    let world = TestCluster::new();
    let added = world.add_at_once(8).await;
    let added: Vec<CommandResult> = added.into_iter().map(Result::unwrap).collect();
    let sums: Vec<_> = added.iter().map(|done| updated(done).number).collect();
    assert_eq!(sums, (1..=8).map(Some).collect::<Vec<_>>());
    assert!(added.is_sorted_by(|one, next| one.version < next.version));
    let read = world.get().await.unwrap();
    assert_eq!(value_of(&read), Some(&b"8"[..]));
    assert_eq!(read.version, added.last().and_then(|done| done.version));
    assert_eq!(world.nodes[0].store.promises(), 0);
}

#[tokio::test]
async fn adding_to_a_value_that_is_no_number_changes_nothing() {
    let world = TestCluster::new();
    let set = world.update(Condition::Always, Change::Set(text("word")));
    let version = set.await.unwrap().version;
    let added = world.update(Condition::Always, Change::Add(1)).await;
    let added = added.unwrap();
    assert_eq!(updated(&added).unmet, Some(UnchangedReason::NotANumber));
    assert_eq!(added.version, version);
    assert_eq!(world.get().await.unwrap().version, version);
    assert_eq!(world.nodes[0].store.promises(), 0);
}

#[tokio::test]
async fn a_set_gets_a_version_above_existing_promises() {
    let world = TestCluster::new();
    let ballot = record(&world.clock, 400, "").version;
    for node in &world.nodes {
        let promised = node
            .store
            .promise(&key(), ballot, world.clock.wall_millis());
        assert!(promised.is_ok());
    }
    let written = world.set("new").await.unwrap();
    assert!(written.version > Some(ballot), "{written:?}");
    assert!(world.nodes.iter().all(|node| node.store.promises() == 0));
}

/// Simulates an update whose coordinator failed after one of three owners had stored the new value.
#[tokio::test]
async fn a_read_settles_an_unfinished_update() {
    let world = TestCluster::new();
    world.set("before").await.unwrap();
    let after = record(&world.clock, 300, "after");
    for node in &world.nodes {
        let long_ago = world.clock.wall_millis() - 1_000;
        assert!(node.store.promise(&key(), after.version, long_ago).is_ok());
    }
    world.put(0, after.clone());
    assert_eq!(world.value().await, "after");
    let holds =
        |node: &usize| matches!(world.held(*node), Lookup::Hit(held) if held.body == after.body);
    assert!((0..3).filter(holds).count() >= 2);
}

/// Only one owner holds the value, and the coordinator is an owner without it.
#[tokio::test]
async fn a_failed_condition_is_reported_after_a_quorum_holds_the_value() {
    let world = TestCluster::new();
    world.put(1, record(&world.clock, 0, "first"));
    world.set_behaviour(2, Behaviour::Unreachable);
    let taken = world.update(Condition::Absent, Change::Set(text("second")));
    let taken = taken.await.unwrap();
    assert_eq!(updated(&taken).unmet, Some(UnchangedReason::Condition));
    assert_eq!(value_of(&taken), Some(&b"first"[..]));
    assert!(matches!(world.held(0), Lookup::Hit(held) if held.body == Body::Value(text("first"))));
}

/// The owner must reject the update. In the owner's configuration, another coordinator may already have settled the key
/// without seeing this update.
#[tokio::test]
async fn an_owner_in_another_configuration_stores_writes_but_no_update() {
    let world = TestCluster::new();
    let node = &world.nodes[1];
    let snapshot = node.map.snapshot.load();
    let slot = snapshot.slot(&key());
    let mut configuration = snapshot.configuration(slot).unwrap().id();
    configuration.number += 1;
    for (origin, is_stored) in [(Origin::Update, false), (Origin::Client, true)] {
        let operation = Operation {
            token: 1,
            slot,
            configuration,
            deadline: world.options(100).deadline,
            trace: None,
            kind: Kind::Write {
                key: key(),
                record: record(&world.clock, 0, "value"),
                origin,
                substitute: None,
                receipts: None,
                base: None,
            },
        };
        let reply = node.replica.handle(&operation, world.clock.now());
        assert!(matches!(
            reply,
            OperationReply::Failed(Failure::WrongConfig)
        ));
        assert_eq!(matches!(world.held(1), Lookup::Hit(_)), is_stored);
    }
}

#[tokio::test]
async fn a_key_in_doubt_is_settled_before_it_is_read() {
    let world = TestCluster::new();
    world.set("value").await.unwrap();
    let ballot = record(&world.clock, 300, "").version;
    for node in &world.nodes[..2] {
        let long_ago = world.clock.wall_millis() - 1_000;
        assert!(node.store.promise(&key(), ballot, long_ago).is_ok());
        node.store.doubt((0..SHAPE.slots).map(Slot));
    }
    let read = world.get().await.unwrap();
    assert_eq!(value_of(&read), Some(&b"value"[..]));
    assert!(
        read.version > Some(ballot),
        "settling stored it again: {read:?}"
    );
}

#[tokio::test]
async fn an_update_superseded_by_plain_writes_took_effect_before_them() {
    let world = TestCluster::new();
    world.set("40").await.unwrap();
    let newer = record(&world.clock, 300, "7");
    let added = world.add_while(|store| {
        store.write(&key(), newer.clone(), world.clock.wall_millis());
    });
    assert_eq!(added.await, Ok(Some(41)));
    assert_eq!(world.value().await, "7");
}

/// The coordinator has stored the sum. Its receipt tells the next attempt so.
#[tokio::test]
async fn an_update_that_another_update_preempts_takes_effect_once() {
    let world = TestCluster::new();
    world.set("40").await.unwrap();
    let ballot = record(&world.clock, 300, "").version.to_ballot();
    let added = world.add_while(|store| {
        let later = world.clock.wall_millis() + 1_000;
        assert!(
            store
                .promise_to(None, &key(), (ballot, true), later)
                .is_ok()
        );
    });
    assert_eq!(added.await, Ok(Some(41)));
    assert_eq!(world.value().await, "41");
}

#[tokio::test]
async fn a_forwarded_update_whose_link_breaks_is_executed_by_its_origin() {
    let done = forward(Behaviour::BreaksForwards, 100).await.unwrap();
    assert_eq!(updated(&done).unmet, Some(UnchangedReason::Condition));
}

/// Further updates of the key wait behind the forwarded one.
#[tokio::test]
async fn a_forwarded_update_ends_when_the_owner_that_accepted_it_crashes() {
    let failed = forward(Behaviour::CrashesAfterForward, 1_000).await;
    assert_eq!(failed.unwrap_err(), RequestError::Unanswered);
}

/// Forwards an update to a peer with this behaviour, and checks that it ends before its deadline.
async fn forward(behaviour: Behaviour, timeout_millis: u64) -> Result<CommandResult, RequestError> {
    let world = TestCluster::new();
    (1..3).for_each(|node| world.set_behaviour(node, behaviour));
    let mut keys = (0..).map(|number| crate::test_nodes::key(&format!("key-{number}")));
    let key = keys.find(|it| world.coordinator.context.executor_of(it, &[]).is_some());
    let key = key.expect("a peer is the first owner of some key");
    world.clock.sleep(Duration::from_millis(1)).await;
    world.coordinator.updates.note_contended(&key);
    let options = world.options(timeout_millis);
    let request = Request {
        key,
        command: update(Condition::Present, Change::Remove),
        options,
        trace: None,
    };
    let result = world.run(world.coordinator.execute(request)).await.result;
    assert!(world.clock.monotonic() < options.deadline);
    result
}

#[tokio::test]
async fn an_update_without_a_quorum_changes_nothing() {
    let world = TestCluster::new();
    (1..3).for_each(|node| world.set_behaviour(node, Behaviour::Unreachable));
    let refused = world.update(Condition::Always, Change::Add(1)).await;
    assert!(
        matches!(refused, Err(RequestError::Unavailable(_))),
        "{refused:?}"
    );
    (1..3).for_each(|node| world.set_behaviour(node, Behaviour::Answers));
    assert!(!world.get().await.unwrap().found);
}

#[tokio::test]
async fn an_update_is_executed_if_the_other_clients_send_no_more() {
    let world = TestCluster::new();
    world.add_at_once(3).await;
    let added = world.update(Condition::Always, Change::Add(1)).await;
    assert_eq!(updated(&added.unwrap()).number, Some(4));
}

#[tokio::test]
async fn a_full_queue_rejects_updates() {
    let world = TestCluster::new();
    (1..3).for_each(|node| world.set_behaviour(node, Behaviour::Silent));
    let outcomes = world.add_at_once(20).await;
    let full = RequestError::from(Unavailable::Update(NotUpdated::QueueFull { max: 10 }));
    let refused = outcomes
        .iter()
        .filter(|it| it.as_ref().err() == Some(&full));
    assert_eq!(refused.count(), 9, "one is proposed, and ten are queued");
    assert!(outcomes.iter().all(Result::is_err));
}

#[tokio::test]
async fn proposals_and_both_rounds_are_deferrable_for_the_owner_beyond_the_quorum() {
    let world = TestCluster::new();
    world.set_behaviour(2, Behaviour::Unreachable);
    let added = world.update(Condition::Always, Change::Add(1)).await;
    added.unwrap();
    let deferrable = || std::mem::take(&mut *crate::sync::lock(&world.peers.deferrable));
    assert_eq!(deferrable(), [NODES[2]]);
    world.add_in_rounds().await.unwrap();
    assert_eq!(deferrable(), [NODES[2], NODES[2]]);
}

#[tokio::test]
async fn a_repeated_update_completes_on_an_outdated_owner_while_a_peer_is_silent() {
    let world = TestCluster::new();
    let version = world.coordinator.context.next_version();
    world.put(1, Record::of_content(version, Some((text("missed"), None))));
    world.set_behaviour(2, Behaviour::Silent);
    let update = Update {
        change: Change::Set(text("new")),
        ..Update::KEEP
    };
    let (key, updates) = (key(), &world.coordinator.updates);
    let repeated = updates.repeat_update(&key, update, world.options(5_000), None);
    assert!(world.run(repeated).await.unwrap().found);
    assert_eq!(world.value().await, "new");
}
