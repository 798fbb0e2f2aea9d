//! Tests of the rules by which each write takes effect once: receipts, fences, proposals and notes.

use super::*;
use crate::{
    coordinator::update::{request::UpdateRequest, rounds::Tries},
    operation::Origin,
    store::Applied,
    update::{Expiry, Update, UpdateError, UpdateOutcome},
};

impl TestCluster {
    /// A cluster with a replication factor of 1, in which node 1 owns all keys.
    fn unreplicated() -> Self {
        let world = Self::build(Arc::default(), Tracer::off(), 1);
        world.set_only_owner(1);
        world
    }

    /// Makes a node the only owner of all keys.
    fn set_only_owner(&self, owner: usize) {
        let member = ZonedMember::without_zone(crate::test_nodes::member(NODES[owner]));
        let ring = Arc::new(Ring::build(SHAPE, BOOTSTRAP, vec![member]));
        (0..3).for_each(|node| self.use_ring(node, Arc::clone(&ring)));
    }

    /// A version of another node, `millis` after the present.
    fn foreign(&self, millis: u64) -> Version {
        Version::new(Stamp::new(self.clock.wall_millis() + millis, 0), 99)
    }

    fn version_on(&self, node: usize) -> Option<Version> {
        self.nodes[node].store.newest_version(&key())
    }

    /// Executes a request that another node has forwarded.
    async fn execute(&self, id: Version, change: Change) -> Result<UpdateOutcome, UpdateError> {
        let update = Update {
            condition: Condition::Always,
            change,
            expiry: Expiry::Keep(None),
        };
        let mut requests = [UpdateRequest {
            updates: vec![self.options(500).queued(update)],
            id: Some(id),
            is_forwarded: true,
            needs_accept: true,
            ..UpdateRequest::default()
        }];
        self.coordinator.context.version_above(id);
        self.run(self.coordinator.updates.execute_requests(
            &key(),
            &mut requests,
            Tries::UntilDeadline,
            None,
        ))
        .await;
        requests[0].results.take().expect("it has ended").remove(0)
    }

    /// Sets the key to "mine". Node 2 stores the proposal and fails, and node 1 never gets it. Before the origin continues,
    /// `meanwhile` gets the record.
    async fn set_unanswered(&self, meanwhile: impl FnOnce(Record)) {
        self.set_behaviour(1, Behaviour::Unreachable);
        self.set_behaviour(2, Behaviour::Late);
        let failure = async {
            let Lookup::Hit(record) = self.held(2) else {
                panic!("the peer has the proposal")
            };
            assert_eq!(self.version_on(0), None, "the origin withholds its copy");
            meanwhile(record);
            self.set_behaviour(1, Behaviour::Answers);
            self.set_behaviour(2, Behaviour::Unreachable);
            let (token, _) = crate::sync::lock(&self.peers.late).remove(0);
            self.in_flight
                .complete(token, OperationReply::Failed(Failure::Broken));
        };
        let set = self.ask(set_to("mine"), self.options(500));
        futures_util::future::join(set, failure)
            .await
            .0
            .result
            .expect("two owners suffice");
    }

    fn put_other(&self, node: usize) {
        self.put(
            node,
            Record::of_content(self.foreign(100), Some((text("other"), None))),
        );
    }
}

#[tokio::test]
async fn a_repeated_request_gets_its_first_reply_even_after_a_set() {
    let world = TestCluster::new();
    let id = world.foreign(0);
    for _ in 0..2 {
        assert_eq!(
            world.execute(id, Change::Add(1)).await.unwrap().number,
            Some(1)
        );
    }
    world.set("10").await.unwrap();
    assert_eq!(
        world.execute(id, Change::Add(1)).await.unwrap().number,
        Some(1)
    );
    assert_eq!(world.value().await, "10");
}

#[tokio::test]
async fn a_request_is_declined_after_a_later_one_of_its_origin() {
    let world = TestCluster::new();
    let (first, second) = (world.foreign(0), world.foreign(1));
    world
        .execute(second, Change::Set(text("paid")))
        .await
        .unwrap();
    assert_eq!(
        world.execute(first, Change::Set(text("pending"))).await,
        Err(UpdateError::Declined)
    );
    assert_eq!(world.value().await, "paid");
}

#[tokio::test]
async fn a_request_is_declined_after_the_owners_have_forgotten_it() {
    let world = TestCluster::new();
    let id = world.foreign(0);
    world.execute(id, Change::Add(1)).await.unwrap();
    world.set("10").await.unwrap();
    world.clock.sleep(Duration::from_secs(5)).await;
    for node in &world.nodes {
        node.store.expire(world.clock.wall_millis(), 100);
        assert_eq!(node.store.receipts_level(0).0, 0);
    }
    assert_eq!(
        world.execute(id, Change::Add(1)).await,
        Err(UpdateError::Declined)
    );
    assert_eq!(world.value().await, "10");
}

#[tokio::test]
async fn a_request_with_large_replies_is_declined_without_a_new_version() {
    let world = TestCluster::new();
    let (version, large) = (
        world.foreign(0),
        Value::string(vec![0; 70_000].into(), Form::Bytes),
    );
    (0..3).for_each(|node| {
        world.put(
            node,
            Record::of_content(version, Some((large.clone(), None))),
        )
    });
    assert_eq!(
        world.execute(world.foreign(1), Change::Delete).await,
        Err(UpdateError::Declined)
    );
    assert_eq!(world.version_on(0), Some(version));
}

#[tokio::test]
async fn a_proposal_below_an_acknowledged_write_is_restamped() {
    let world = TestCluster::new();
    (1..3).for_each(|node| world.put_other(node));
    world.set("mine").await.unwrap();
    assert_eq!(world.value().await, "mine");
    assert_eq!(world.nodes[0].metrics.writes_queued.get(), 0);
}

#[tokio::test]
async fn an_unanswered_proposal_is_applied_if_nothing_has_overwritten_it() {
    let world = TestCluster::new();
    world.set_unanswered(drop).await;
    assert_eq!(world.value().await, "mine");
}

/// The other write may have been acknowledged before the proposal began.
#[tokio::test]
async fn an_unanswered_proposal_without_a_note_is_applied_above_a_higher_write() {
    let world = TestCluster::new();
    world.set_unanswered(|_| world.put_other(1)).await;
    assert_eq!(world.value().await, "mine");
}

#[tokio::test]
async fn an_unanswered_proposal_that_a_reader_has_seen_is_not_applied_again() {
    let world = TestCluster::new();
    let read_and_overwrite = |record| {
        let write_back = (Origin::ValidRead, None);
        world.nodes[1]
            .store
            .receive(&key(), &record, write_back, world.clock.wall_millis());
        world.put_other(1);
    };
    world.set_unanswered(read_and_overwrite).await;
    assert_eq!(world.value().await, "other");
}

#[tokio::test]
async fn a_failed_set_does_not_appear_after_a_later_read_at_its_node() {
    let world = TestCluster::new();
    world.set_behaviour(1, Behaviour::Unreachable);
    world.set_behaviour(2, Behaviour::Late);
    assert!(world.set("late").await.unwrap_err().is_unknown());
    for (reachable, unreachable) in [(1, 2), (2, 1)] {
        world.set_behaviour(reachable, Behaviour::Answers);
        world.set_behaviour(unreachable, Behaviour::Unreachable);
        assert!(!world.get().await.unwrap().found);
    }
    assert_eq!(world.coordinator.fences(), 0);
}

#[tokio::test]
async fn a_failed_update_does_not_overtake_a_later_set_at_the_only_owner() {
    let world = TestCluster::unreplicated();
    world.set_behaviour(1, Behaviour::CrashesAfterForward);
    let (id, pending) = (
        world.coordinator.context.next_version(),
        Change::Set(text("pending")),
    );
    let update = Command::Update {
        what: Box::new((Condition::Absent, pending.clone())),
        ttl: Ttl::Never,
    };
    let failed = world.ask(update, world.options(100)).await;
    assert!(failed.result.unwrap_err().is_unknown());
    world.set_behaviour(1, Behaviour::Answers);
    world.set("paid").await.unwrap();
    assert_eq!(world.execute(id, pending).await, Err(UpdateError::Declined));
    assert_eq!(world.value().await, "paid");
}

#[tokio::test]
async fn the_only_owner_refuses_a_failed_set_after_a_later_read() {
    for later_owner in [1, 0] {
        let world = TestCluster::unreplicated();
        world.set_behaviour(1, Behaviour::Late);
        let error = world.set("late").await.unwrap_err();
        assert!(error.is_unknown(), "{error:?}");
        // Takes the record back, so that it can arrive after the read.
        let Lookup::Hit(late) = world.held(1) else {
            panic!("the owner has the record")
        };
        world.nodes[1].store.clear();
        world.set_behaviour(1, Behaviour::Answers);
        world.set_only_owner(later_owner);
        let unexplained = RequestOptions {
            detail: Detail::ResultOnly,
            ..world.options(100)
        };
        let read = world.ask(Command::Get, unexplained).await;
        assert!(!read.result.unwrap().found);
        world.put(later_owner, late);
        assert!(!world.get().await.unwrap().found, "owner {later_owner}");
    }
}

#[tokio::test]
async fn an_owner_confirms_an_overwritten_write_unless_an_update_may_have_skipped_it() {
    let world = TestCluster::new();
    let (store, now_millis) = (&world.nodes[1].store, world.clock.wall_millis());
    store
        .promise_to(
            None,
            &key(),
            (world.foreign(2).to_ballot(), true),
            now_millis,
        )
        .unwrap();
    world.put_other(1);
    let write = |millis| {
        store.receive(
            &key(),
            &Record::of_content(world.foreign(millis), None),
            (Origin::Valid, None),
            now_millis,
        )
    };
    assert!(matches!(write(1), Applied::Promised { .. }));
    assert!(matches!(write(3), Applied::Newer { .. }));
}

#[tokio::test]
async fn an_update_outlasts_a_lease_only_with_its_grace() {
    for (update_grace_millis, succeeds) in [(0, false), (1500, true)] {
        let world = TestCluster::new();
        let holder = crate::store::Holder {
            id: world.foreign(0),
            millis: 800,
            waiting_since: 0,
        };
        for node in &world.nodes {
            let leased = node.store.lease(&key(), holder, world.clock.wall_millis());
            assert!(leased.is_ok());
        }
        let update = Command::Update {
            what: Box::new((Condition::Always, Change::Set(text("new")))),
            ttl: Ttl::Never,
        };
        let options = RequestOptions {
            update_grace_millis,
            ..world.options(500)
        };
        assert_eq!(world.ask(update, options).await.result.is_ok(), succeeds);
    }
}

#[tokio::test]
async fn an_update_that_waits_for_a_lease_keeps_no_reservation() {
    let world = TestCluster::new();
    let holder = crate::store::Holder {
        id: world.foreign(0),
        millis: 800,
        waiting_since: 0,
    };
    let lease =
        |node: usize| (world.nodes[node].store).lease(&key(), holder, world.clock.wall_millis());
    assert!(lease(0).is_ok() && lease(2).is_ok());
    let update = Command::Update {
        what: Box::new((Condition::Always, Change::Add(1))),
        ttl: Ttl::Never,
    };
    let transaction = async {
        while world.nodes[1].store.promises() == 0 {
            world.clock.sleep(Duration::from_millis(1)).await;
        }
        let leased = lease(1);
        for node in &world.nodes {
            node.store
                .release(&key(), holder, world.clock.wall_millis());
        }
        leased
    };
    let (reply, leased) =
        futures_util::future::join(world.ask(update, world.options(500)), transaction).await;
    assert_eq!((reply.result.err(), leased.err()), (None, None));
}
