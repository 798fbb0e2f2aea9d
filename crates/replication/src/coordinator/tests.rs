//! Tests of the coordinator with three nodes in one process. A test chooses for each node whether it answers, stays
//! silent, loses its link or is unreachable. The clock is simulated, and advances only when a task sleeps. The speed of
//! the machine therefore does not matter.

use bytes::Bytes;
use shard_cache_membership::identity::{BootId, NodeId};

use super::*;
use crate::{
    clock::{Clock, LeapClock},
    clock_skew::Sample,
    coordinator::{
        explanation::{OwnerAnswer, Purpose},
        read::LARGE_READS_MAX,
        request::PROMPT_VALUE_BYTES_MAX,
    },
    hints::PendingHints,
    key::Slot,
    operation::{Failure, Operation, OperationReply},
    ring::{
        Bootstrap, Ring, RingMember, Shape, slot_snapshot::SlotSnapshot, table::SlotTable,
        zone::ZonedMember,
    },
    store::{Absence, Body, Form, Lookup, Record, Store, Value},
    telemetry::traces::Tracer,
    test_nodes::{Behaviour, Peers, QUORUMS, coordinator_with, hints_of},
    transport::{Completions, LinkState},
    update::{Change, Condition},
    version::{Stamp, Version},
    workers::TokioWorkers,
};

mod batch;
mod explained;
mod large_values;
mod once;
mod single_owner;
mod traced;
mod updates;

const SHAPE: Shape = Shape {
    slots: 64,
    replication_factor: 3,
};
const BOOTSTRAP: Bootstrap = Bootstrap {
    formed_millis: 1,
    former: BootId(1),
};

/// Three nodes. The first one is the coordinator.
struct TestCluster {
    coordinator: Arc<Coordinator>,
    peers: Arc<Peers>,
    nodes: Vec<NodeContext>,
    hints: Arc<PendingHints>,
    in_flight: Arc<InFlightRequests>,
    clock: Arc<LeapClock>,
}

/// The error of a request for which only one of three owners is reachable.
const NO_QUORUM: RequestError = RequestError::Unavailable(Unavailable::NoQuorum {
    reachable: 1,
    owners: 3,
    needed: 2,
});

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn ring(boots: [u64; 3]) -> Arc<Ring> {
    let members = NODES.iter().zip(boots);
    let members = members.map(|(node_id, boot)| RingMember {
        node_id: *node_id,
        boot_id: BootId(boot),
    });
    let members = members.map(ZonedMember::without_zone);
    Arc::new(Ring::build(SHAPE, BOOTSTRAP, members.collect()))
}

impl TestCluster {
    fn new() -> Self {
        Self::traced(Arc::new(LeapClock::default()), Tracer::off())
    }

    fn traced(clock: Arc<LeapClock>, tracer: Tracer) -> Self {
        Self::build(clock, tracer, SHAPE.replication_factor)
    }

    fn build(clock: Arc<LeapClock>, tracer: Tracer, replication_factor: u8) -> Self {
        let peers = Peers::new(SHAPE.slots, &NODES, Arc::clone(&clock), tracer);
        let nodes = Vec::from(NODES.map(|node| peers.context(node)));
        let workers =
            TokioWorkers::with_io_threads(Arc::clone(&clock) as Arc<dyn Clock>, Vec::new());
        let own = NodeContext {
            workers: Arc::new(workers),
            ..nodes[0].clone()
        };
        let hints = hints_of(&own, SHAPE.slots);
        let in_flight = Arc::new(InFlightRequests::new(
            Arc::clone(&hints),
            Arc::clone(&own.map.snapshot),
            Arc::clone(&own.clock),
            Arc::clone(&own.hybrid),
            Arc::clone(&own.metrics),
        ));
        let completions = Arc::clone(&in_flight) as Arc<dyn Completions>;
        assert!(peers.completions.set(completions).is_ok());
        let world = Self {
            coordinator: coordinator_with(own, Arc::clone(&in_flight), replication_factor),
            peers,
            nodes,
            hints,
            in_flight,
            clock,
        };
        (0..3).for_each(|node| world.use_ring(node, ring([11, 12, 13])));
        world
    }

    /// Makes a node start with this ring.
    fn use_ring(&self, node: usize, ring: Arc<Ring>) {
        self.peers.form(NODES[node], ring);
    }

    fn set_behaviour(&self, node: usize, behaviour: Behaviour) {
        self.peers.set_behaviour(NODES[node], behaviour);
    }

    fn options(&self, millis: u64) -> RequestOptions {
        let now = self.clock.monotonic();
        RequestOptions {
            detail: Detail::Explained,
            ..RequestOptions::quorum(now, now + Duration::from_millis(millis))
        }
    }

    async fn ask(&self, command: Command, options: RequestOptions) -> Outcome {
        let request = Request {
            key: key(),
            command,
            options,
            trace: None,
        };
        self.run(self.coordinator.execute(request)).await
    }

    async fn set(&self, value: &'static str) -> Result<CommandResult, RequestError> {
        self.ask(set_to(value), self.options(100)).await.result
    }

    async fn get(&self) -> Result<CommandResult, RequestError> {
        self.ask(Command::Get, self.options(100)).await.result
    }

    /// The value that a read returns. Empty if there is none.
    async fn value(&self) -> Bytes {
        let hit = self.get().await.expect("the read succeeds").hit;
        hit.map(|hit| hit.value.slice(0..usize::MAX))
            .unwrap_or_default()
    }

    /// Waits until no operation to an owner is in flight.
    async fn settle(&self) {
        let settled = async {
            while self.in_flight.count() > 0 {
                self.clock.sleep(Duration::from_millis(1)).await;
            }
        };
        self.run(settled).await;
    }

    /// Runs a request concurrently with the task that ends exchanges at their deadlines.
    async fn run<T>(&self, request: impl Future<Output = T>) -> T {
        // Short steps, because each sleep advances the clock by its whole length.
        let sweep = async {
            loop {
                self.clock.sleep(Duration::from_millis(2)).await;
                self.in_flight.sweep_once();
            }
        };
        tokio::select! {
            biased;
            reply = request => reply,
            () = sweep => unreachable!("the sweep never ends"),
        }
    }

    fn held(&self, node: usize) -> Lookup {
        self.nodes[node]
            .store
            .peek(&key(), self.clock.wall_millis())
    }

    fn put(&self, node: usize, record: Record) {
        self.nodes[node]
            .store
            .write(&key(), record, self.clock.wall_millis());
    }

    fn hint_count(&self) -> usize {
        self.hints.stats().iter().map(|target| target.pending).sum()
    }
}

fn key() -> Key {
    Key::new(Bytes::from_static(b"key"))
}

fn set_to(value: &'static str) -> Command {
    Command::Set {
        value: text(value),
        ttl: Ttl::Never,
    }
}

fn text(value: &'static str) -> Value {
    Value::of_flat(Bytes::from_static(value.as_bytes()), Form::Text)
}

fn record(clock: &LeapClock, ahead_millis: u64, value: &'static str) -> Record {
    let stamp = Stamp::new(clock.wall_millis() + ahead_millis, 0);
    Record {
        version: Version::new(stamp, 9),
        expires_at: None,
        body: crate::store::Body::Value(text(value)),
    }
}

fn value_of(read: &CommandResult) -> Option<&[u8]> {
    Some(read.hit.as_ref()?.value.flat()?)
}

#[tokio::test]
async fn a_write_is_on_all_owners_and_reads_back() {
    let world = TestCluster::new();
    let written = world.set("one").await.unwrap();
    assert!(written.stored >= 2);
    assert!(!written.found);
    for node in 0..3 {
        assert!(
            matches!(world.held(node), Lookup::Hit(record) if Some(record.version) == written.version)
        );
    }
    assert_eq!(world.value().await, "one");
    assert!(world.set("two").await.unwrap().found);
    assert_eq!(world.hint_count(), 0);
}

#[tokio::test]
async fn only_copies_beyond_the_quorum_are_deferrable() {
    let world = TestCluster::new();
    let deferrable = || std::mem::take(&mut *crate::sync::lock(&world.peers.deferrable));
    world.set("one").await.unwrap();
    assert_eq!(deferrable().len(), 1, "a quorum of two is sent at once");
    for offline in [1, 2] {
        world.set_behaviour(offline, Behaviour::Unreachable);
        world.set("two").await.unwrap();
        assert_eq!(
            deferrable(),
            [NODES[offline]],
            "the other owner completes the quorum"
        );
        world.set_behaviour(offline, Behaviour::Answers);
    }
    let options = RequestOptions {
        consistency: Consistency::All,
        ..world.options(100)
    };
    world.ask(set_to("three"), options).await.result.unwrap();
    assert_eq!(deferrable(), [], "all owners are required");
}

#[tokio::test]
async fn unreachable_owners_get_a_hint() {
    let world = TestCluster::new();
    world.set_behaviour(2, Behaviour::Unreachable);
    world.set("one").await.unwrap();
    assert_eq!(world.hints.targets(), [NODES[2]]);
    assert_eq!(world.value().await, "one");
}

#[tokio::test]
async fn a_silent_owner_does_not_delay_writes_and_gets_a_hint_at_the_deadline() {
    let world = TestCluster::new();
    world.set_behaviour(1, Behaviour::Silent);
    let before = world.clock.monotonic();
    world.set("one").await.unwrap();
    assert!(world.clock.monotonic() - before < Duration::from_millis(90));
    assert_eq!(world.hint_count(), 0, "it may still answer");
    let request = async {
        while world.hint_count() == 0 {
            world.clock.sleep(Duration::from_millis(1)).await;
        }
    };
    world.run(request).await;
    assert_eq!(world.hints.targets(), [NODES[1]]);
}

#[tokio::test]
async fn a_silent_owner_does_not_delay_reads() {
    let world = TestCluster::new();
    world.set("one").await.unwrap();
    world.set_behaviour(1, Behaviour::Silent);
    world.set_behaviour(2, Behaviour::Answers);
    for _ in 0..5 {
        let before = world.clock.monotonic();
        assert_eq!(world.value().await, "one");
        assert!(world.clock.monotonic() - before < Duration::from_millis(90));
    }
}

#[tokio::test]
async fn write_backs_leave_no_hints() {
    let world = TestCluster::new();
    let found = record(&world.clock, 0, "one");
    world.put(0, found.clone());
    world.set_behaviour(2, Behaviour::Unreachable);
    assert_eq!(world.value().await, "one");
    assert!(matches!(world.held(1), Lookup::Hit(record) if record.version == found.version));
    world.settle().await;
    assert_eq!(world.hint_count(), 0);
}

#[tokio::test]
async fn requests_without_a_reachable_quorum_are_rejected_before_anything_is_sent() {
    let world = TestCluster::new();
    world.set_behaviour(1, Behaviour::Unreachable);
    world.set_behaviour(2, Behaviour::Unreachable);
    assert_eq!(world.set("one").await.unwrap_err(), NO_QUORUM);
    assert_eq!(world.get().await.unwrap_err(), NO_QUORUM);
    assert_eq!(
        world.held(0),
        Lookup::Miss(Absence::Untraced),
        "nothing was applied"
    );
    assert_eq!(world.hint_count(), 0);
}

#[tokio::test]
async fn requests_wait_for_links_to_reconnect() {
    let world = TestCluster::new();
    let break_links = |returns| {
        let until = world.clock.monotonic() + Duration::from_millis(50);
        for peer in [1, 2] {
            world.set_behaviour(peer, Behaviour::Connecting { until, returns });
        }
    };
    break_links(true);
    world.set("one").await.unwrap();
    break_links(true);
    let read = world.get().await.unwrap();
    assert_eq!(value_of(&read), Some(b"one".as_slice()));
    break_links(false);
    assert_eq!(world.get().await.unwrap_err(), NO_QUORUM);
}

#[tokio::test]
async fn broken_links_leave_the_outcome_of_a_write_unknown() {
    let world = TestCluster::new();
    world.set_behaviour(1, Behaviour::Breaks);
    world.set_behaviour(2, Behaviour::Breaks);
    let error = world.set("one").await.unwrap_err();
    assert_eq!(
        error,
        RequestError::Unknown {
            stored: 0,
            needed: 2
        }
    );
    let world = TestCluster::new();
    world.set_behaviour(1, Behaviour::Silent);
    world.set_behaviour(2, Behaviour::Silent);
    let error = world.set("two").await.unwrap_err();
    assert_eq!(
        error,
        RequestError::WriteTimeout {
            stored: 0,
            needed: 2
        }
    );
}

#[tokio::test]
async fn owners_with_a_version_too_far_ahead_do_not_count_and_get_no_hint() {
    let world = TestCluster::new();
    let ahead = record(&world.clock, 60_000, "ahead");
    world.put(2, ahead.clone());
    let written = world.set("one").await.unwrap();
    assert_eq!(written.stored, 2);
    assert!(written.version < Some(ahead.version));
    world.settle().await;
    assert_eq!(world.hint_count(), 0, "it holds a newer version");
}

#[tokio::test]
async fn a_write_gets_a_version_above_those_of_all_owners() {
    let world = TestCluster::new();
    let ahead = record(&world.clock, 300, "ahead");
    world.put(1, ahead.clone());
    world.put(2, ahead.clone());
    let outcome = world.ask(set_to("later"), world.options(100)).await;
    assert!(outcome.result.unwrap().version > Some(ahead.version));
    assert_eq!(outcome.explain.unwrap().attempts, 2);
    assert_eq!(world.value().await, "later");
    assert_eq!(world.hint_count(), 0, "a replaced attempt leaves no hints");
}

#[tokio::test]
async fn a_read_writes_the_newest_version_back_before_it_returns() {
    let world = TestCluster::new();
    world.set("old").await.unwrap();
    let newest = record(&world.clock, 100, "new");
    world.put(0, newest.clone());
    assert_eq!(world.value().await, "new");
    let holders = (0..3).filter(
        |node| matches!(world.held(*node), Lookup::Hit(record) if record.version == newest.version),
    );
    assert!(holders.count() >= 2);
}

#[tokio::test]
async fn a_read_avoids_a_new_owner_that_has_not_copied_the_slot() {
    let world = TestCluster::new();
    // The coordinator has restarted without its data.
    let (before, after) = (ring([99, 12, 13]), ring([11, 12, 13]));
    for (node, member) in world.nodes.iter().zip(after.members()) {
        let mut table = SlotTable::new(SHAPE.slots, *member, QUORUMS);
        table.form(&before);
        table.set_ring(Arc::clone(&after));
        let moves = table.moves();
        table.apply_moves(moves);
        node.map.snapshot.publish(table.snapshot(), |_| {});
    }
    let value = record(&world.clock, 0, "one");
    (1..3).for_each(|node| world.put(node, value.clone()));
    let outcome = world.ask(Command::Get, world.options(100)).await;
    assert_eq!(value_of(&outcome.result.unwrap()), Some(&b"one"[..]));
    assert_eq!(outcome.explain.unwrap().requests.len(), 2);
}

#[tokio::test]
async fn a_read_writes_ghosts_back_before_it_returns() {
    let world = TestCluster::new();
    world.set("old").await.unwrap();
    let expired = Record {
        expires_at: Some(1),
        ..record(&world.clock, 100, "new")
    };
    world.put(0, expired.clone());
    let ghost = Lookup::Miss(Absence::Ghost(expired.version));
    assert_eq!(world.held(0), ghost);
    let read = world.get().await.unwrap();
    assert_eq!(value_of(&read), None);
    assert_eq!(read.version, Some(expired.version));
    let holders = (0..3).filter(|node| world.held(*node) == ghost);
    assert!(
        holders.count() >= 2,
        "later reads cannot return the old value"
    );
}

#[tokio::test]
async fn a_read_fetches_the_value_from_an_owner_that_returned_only_its_version() {
    let world = TestCluster::new();
    world.set("old").await.unwrap();
    // Both peers hold the newest record. The read asks one of them, and only for its version.
    let newest = record(&world.clock, 100, "new");
    world.put(1, newest.clone());
    world.put(2, newest);
    assert_eq!(world.value().await, "new");
}

#[tokio::test]
async fn concurrent_fetches_of_large_values_are_limited() {
    let world = TestCluster::new();
    let large = PROMPT_VALUE_BYTES_MAX as usize + 1;
    let newest = Record {
        body: crate::store::Body::Value(Value::of_flat(vec![b'x'; large].into(), Form::Bytes)),
        ..record(&world.clock, 100, "")
    };
    world.put(1, newest.clone());
    world.put(2, newest);
    let turns = world
        .coordinator
        .reads
        .large_reads()
        .acquire_many(LARGE_READS_MAX as u32);
    let turns = turns.await.unwrap();
    let late = world.get().await.unwrap_err();
    assert!(matches!(late, RequestError::ReadTimeout { .. }), "{late}");
    drop(turns);
    let read = world.get().await.unwrap();
    assert_eq!(value_of(&read).map(<[u8]>::len), Some(large));
    assert_eq!(
        world.coordinator.reads.large_reads().available_permits(),
        LARGE_READS_MAX
    );
}

#[tokio::test]
async fn a_conditional_delete_removes_a_value_that_two_owners_have_evicted() {
    let world = TestCluster::new();
    let evicted = record(&world.clock, 0, "one");
    (0..2).for_each(|node| world.put(node, Record::ghost(evicted.version)));
    world.put(2, evicted);
    world.set_behaviour(2, Behaviour::Unreachable);
    let what = Box::new((Condition::Present, Change::Delete));
    let delete = Command::Update {
        what,
        ttl: Ttl::Keep(None),
    };
    assert!(
        !world
            .ask(delete, world.options(100))
            .await
            .result
            .unwrap()
            .found
    );
    world.set_behaviour(2, Behaviour::Answers);
    world.set_behaviour(1, Behaviour::Unreachable);
    assert!(world.get().await.unwrap().hit.is_none());
}

#[tokio::test]
async fn a_miss_is_final_whichever_owners_answer_later() {
    for (evicting, unreachable) in [([0, 1], 2), ([0, 2], 2), ([0, 0], 2), ([1, 1], 2)] {
        let world = TestCluster::new();
        let evicted = record(&world.clock, 0, "one");
        for node in evicting {
            world.put(node, Record::ghost(evicted.version));
        }
        (0..3).for_each(|node| world.put(node, evicted.clone()));
        world.set_behaviour(unreachable, Behaviour::Unreachable);
        assert!(world.get().await.unwrap().hit.is_none());
        world.set_behaviour(unreachable, Behaviour::Answers);
        assert!(world.get().await.unwrap().hit.is_none(), "{evicting:?}");
        world.set_behaviour(1, Behaviour::Unreachable);
        assert!(world.get().await.unwrap().hit.is_none(), "{evicting:?}");
    }
}

#[tokio::test]
async fn a_deleted_key_is_a_miss_even_if_an_owner_missed_the_delete() {
    let world = TestCluster::new();
    world.set("one").await.unwrap();
    world.set_behaviour(2, Behaviour::Unreachable);
    let deleted = world.ask(Command::Delete, world.options(100)).await;
    let deleted = deleted.result.unwrap();
    assert!(deleted.found);
    world.set_behaviour(2, Behaviour::Answers);
    world.set_behaviour(1, Behaviour::Unreachable);
    let read = world.get().await.unwrap();
    assert!(read.hit.is_none());
    assert_eq!(read.version, deleted.version);
    assert!(
        matches!(world.held(2), Lookup::Miss(Absence::Gone(_))),
        "the read has written the tombstone back"
    );
}

#[tokio::test]
async fn exists_transfers_no_values() {
    let world = TestCluster::new();
    let exists = async || {
        let outcome = world.ask(Command::Exists, world.options(100)).await;
        outcome.result.unwrap()
    };
    assert!(!exists().await.found);
    let newest = record(&world.clock, 100, "one");
    world.put(0, newest.clone());
    let done = exists().await;
    assert!(done.found && done.hit.is_none());
    assert_eq!(done.version, Some(newest.version));
    let holds = |node: &usize| matches!(world.held(*node), Lookup::Hit(_));
    let holders = (0..3).filter(holds).count();
    assert!(holders >= 2, "the newest version is written back first");
    let fetched = world.ask(Command::Exists, world.options(100)).await.explain;
    let requests = fetched.unwrap().requests;
    assert!(
        requests
            .iter()
            .all(|request| request.purpose == Purpose::Read)
    );
    let deleted = world.ask(Command::Delete, world.options(100)).await;
    assert!(deleted.result.unwrap().found);
    assert!(!exists().await.found);
}

#[tokio::test]
async fn owners_in_another_configuration_do_not_count() {
    let world = TestCluster::new();
    // The third node has restarted. Its peers know its new boot id, but it still answers for the old configuration.
    world.use_ring(0, ring([11, 12, 99]));
    world.use_ring(1, ring([11, 12, 99]));
    let outcome = world.ask(set_to("one"), world.options(100)).await;
    let written = outcome.result.unwrap();
    let replies: Vec<_> = outcome
        .explain
        .unwrap()
        .owners
        .into_iter()
        .map(|owner| owner.answer)
        .collect();
    assert_eq!(written.stored, 2);
    assert_eq!(
        replies
            .iter()
            .filter(|reply| **reply == OwnerAnswer::WrongConfig)
            .count(),
        1
    );
}

#[tokio::test]
async fn a_restarted_node_does_not_answer_under_its_old_boot_id() {
    let world = TestCluster::new();
    // The second node has the boot id 12, but all rings list it with the boot id 77, as if it had restarted since they
    // were built.
    (0..3).for_each(|node| world.use_ring(node, ring([11, 77, 13])));
    world.set_behaviour(2, Behaviour::Unreachable);
    let error = world.set("one").await.unwrap_err();
    let no_quorum = Unavailable::NoQuorum {
        reachable: 0,
        owners: 3,
        needed: 2,
    };
    assert_eq!(error, no_quorum.into());
    assert_eq!(world.held(1), Lookup::Miss(Absence::Untraced));
}

#[tokio::test]
async fn admitted_requests_are_retried_after_a_new_ring_even_while_the_node_leaves() {
    let world = TestCluster::new();
    let new = ring([11, 12, 99]);
    world.use_ring(1, Arc::clone(&new));
    world.set_behaviour(2, Behaviour::Unreachable);
    let leave = async {
        world.clock.sleep(Duration::from_millis(20)).await;
        world.coordinator.stop_admitting();
        world.clock.sleep(Duration::from_millis(10)).await;
        world.use_ring(0, Arc::clone(&new));
    };
    let set = world.ask(set_to("one"), world.options(100));
    let (outcome, ()) = futures_util::future::join(set, leave).await;
    outcome.result.unwrap();
    assert!(outcome.explain.unwrap().attempts > 1);
    assert_eq!(
        world.coordinator.check_admitting(),
        Err(Unavailable::Draining)
    );
}

#[tokio::test]
async fn a_node_with_a_wrong_clock_rejects_requests() {
    let world = TestCluster::new();
    let mut now = world.clock.monotonic();
    let off = Sample {
        ahead_millis: -612,
        uncertainty_millis: 0,
    };
    for _ in 0..=5 {
        world.nodes[0].clocks.observe(NODES[1], off, now);
        world.nodes[0].clocks.assess(now);
        now += Duration::from_secs(1);
    }
    let refused = world.coordinator.check_admitting().unwrap_err();
    assert_eq!(
        (refused.reason(), refused.to_string().as_str()),
        (
            "clock",
            "clock: this node's clock is 612 ms behind most of its peers, more than the 400 ms allowed"
        )
    );
}

#[tokio::test]
async fn an_operation_whose_deadline_has_passed_is_not_applied() {
    let world = TestCluster::new();
    let now = world.clock.now();
    let placement = world.nodes[1].map.ring.load_full().unwrap();
    let slot = key().slot(SHAPE.slots);
    let write = |deadline| Operation {
        token: 1,
        slot,
        configuration: placement.configuration(slot),
        deadline,
        trace: None,
        kind: crate::operation::Kind::Write {
            key: key(),
            record: record(&world.clock, 0, "late"),
            origin: crate::operation::Origin::Client,
            substitute: None,
            receipts: None,
            base: None,
        },
    };
    let replica = &world.nodes[1].replica;
    let reply = replica.handle(&write(now.monotonic), now);
    assert!(matches!(reply, OperationReply::Failed(Failure::Expired)));
    assert_eq!(world.held(1), Lookup::Miss(Absence::Untraced));
    let in_time = now.monotonic + Duration::from_millis(1);
    replica.handle(&write(in_time), now);
    assert!(matches!(world.held(1), Lookup::Hit(_)));
}

#[tokio::test]
async fn degraded_results_are_opt_in_and_marked() {
    let world = TestCluster::new();
    world.set_behaviour(1, Behaviour::Unreachable);
    world.set_behaviour(2, Behaviour::Unreachable);
    let options = RequestOptions {
        degrade: Degrade::Accept,
        ..world.options(100)
    };
    let written = world.ask(set_to("one"), options).await.result.unwrap();
    assert!(written.degraded);
    assert_eq!(written.stored, 1);
    let read = world.ask(Command::Get, options).await.result.unwrap();
    assert!(read.degraded);
    assert_eq!(value_of(&read), Some(b"one".as_slice()));
}

#[tokio::test]
async fn a_dropped_write_still_leaves_hints_unless_it_is_an_unanswered_proposal() {
    for (degrade, targets) in [(Degrade::Accept, &NODES[1..]), (Degrade::Refuse, &[][..])] {
        let world = TestCluster::new();
        world.set_behaviour(1, Behaviour::Silent);
        world.set_behaviour(2, Behaviour::Silent);
        let options = RequestOptions {
            degrade,
            ..world.options(100)
        };
        {
            let mut request = Box::pin(world.ask(set_to("one"), options));
            let polled = futures_util::poll!(request.as_mut());
            assert!(polled.is_pending());
        }
        world.settle().await;
        assert_eq!(world.hints.targets(), targets);
    }
}

#[tokio::test]
async fn a_joining_node_rejects_requests_before_anything_is_sent() {
    let world = TestCluster::new();
    world.nodes[0]
        .map
        .snapshot
        .publish(SlotSnapshot::default(), |_| {});
    assert_eq!(
        world.set("one").await.unwrap_err(),
        RequestError::Unavailable(Unavailable::Joining)
    );
}
