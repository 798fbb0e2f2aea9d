//! Tests scans, flushes and counts in a cluster of three nodes within one process. Each node owns all slots, and the
//! first node coordinates. The clock is simulated, and advances only when a task sleeps.

use std::{collections::BTreeSet, sync::atomic::Ordering, time::Duration};

use shard_cache_membership::identity::NodeId;

use super::*;
use crate::{
    clock::{BoxFuture, Clock, Now},
    coordinator::{
        Command, Consistency, Degrade, Detail, InFlightRequests, Request, RequestError,
        RequestOptions, Ttl,
    },
    key::Key,
    store::{Applied, Body, Form, Record, Value},
    telemetry::traces::Tracer,
    test_nodes::{
        Behaviour, EPOCH, OTHER, OWN, PEER, Peers, SLOTS, coordinator_with, hints_of, key, record,
        ring_of,
    },
    transport::Completions,
    version::{Stamp, Version},
};

const ALL: [NodeId; 3] = [OWN, PEER, OTHER];
const SOON: Duration = Duration::from_secs(60);

struct TestCluster {
    peers: Arc<Peers>,
    keyspace: Keyspace,
}

/// A clock that never advances, so that no timeout expires.
struct StillClock;

impl Clock for StillClock {
    fn monotonic(&self) -> Monotonic {
        Duration::ZERO
    }

    fn wall_millis(&self) -> u64 {
        EPOCH
    }

    fn sleep(&self, _: Duration) -> BoxFuture<()> {
        Box::pin(std::future::pending())
    }
}

impl TestCluster {
    fn new() -> Self {
        Self::with_clock(None)
    }

    /// Creates a cluster in which the coordinator uses `clock`, if given, instead of the simulated clock.
    fn with_clock(clock: Option<Arc<dyn Clock>>) -> Self {
        let peers = Peers::new(SLOTS, &ALL, Arc::default(), Tracer::off());
        for node in ALL {
            peers.form(node, ring_of(&ALL));
        }
        let mut context = peers.context(OWN);
        if let Some(clock) = clock {
            context.clock = clock;
        }
        let in_flight = Arc::new(InFlightRequests::new(
            hints_of(&context, SLOTS),
            Arc::clone(&context.map.snapshot),
            Arc::clone(&context.clock),
            Arc::clone(&context.hybrid),
            Arc::clone(&context.metrics),
        ));
        let completions = Arc::clone(&in_flight) as Arc<dyn Completions>;
        assert!(peers.completions.set(completions).is_ok());
        let coordinator = coordinator_with(context.clone(), in_flight, 3);
        Self {
            peers,
            keyspace: Keyspace::new(context, coordinator),
        }
    }

    fn deadline(&self) -> Monotonic {
        self.keyspace.context.clock.monotonic() + SOON
    }

    async fn execute(&self, key: Key, command: Command) -> Result<bool, RequestError> {
        let options = RequestOptions {
            consistency: Consistency::Quorum,
            degrade: Degrade::Refuse,
            arrived: Duration::ZERO,
            deadline: self.deadline(),
            update_grace_millis: 0,
            awaits_outcome: false,
            detail: Detail::ResultOnly,
            accepts_local: false,
        };
        let request = Request {
            key,
            command,
            options,
            trace: None,
        };
        let outcome = self.keyspace.coordinator.execute(request).await;
        Ok(outcome.result?.found)
    }

    async fn set(&self, key: Key) {
        let value = Value::of_flat(Bytes::from_static(b"value"), Form::Bytes);
        let command = Command::Set {
            value,
            ttl: Ttl::Never,
        };
        self.execute(key, command).await.expect("it is stored");
    }

    async fn is_read(&self, name: &str) -> bool {
        self.execute(key(name), Command::Get)
            .await
            .expect("it is read")
    }

    fn request(&self, cursor: u64, keys_max: usize) -> ScanRequest {
        ScanRequest {
            database: Database::DEFAULT,
            prefix: Bytes::new(),
            cursor,
            keys_max,
            deadline: self.deadline(),
        }
    }

    /// Lists all keys with a prefix, page by page.
    async fn scan(&self, database: Database, prefix: &str, keys_max: usize) -> Vec<Bytes> {
        let (mut keys, mut cursor) = (Vec::new(), Some(0));
        while let Some(from) = cursor {
            let request = ScanRequest {
                database,
                prefix: Bytes::copy_from_slice(prefix.as_bytes()),
                ..self.request(from, keys_max)
            };
            let page = self.keyspace.scan(request).await.expect("a page");
            assert!(page.keys.len() <= keys_max);
            assert!(page.next_cursor.is_none_or(|next| next > from));
            keys.extend(page.keys);
            cursor = page.next_cursor;
        }
        keys
    }

    async fn flush(&self) -> Result<(), RequestError> {
        let scope = Scope::Database(Database::DEFAULT);
        self.keyspace.flush(scope, self.deadline()).await
    }

    async fn count(&self) -> u64 {
        let count = self.keyspace.count(Database::DEFAULT, self.deadline());
        count.await.expect("a number")
    }
}

fn names(keys: impl IntoIterator<Item = Bytes>) -> BTreeSet<String> {
    let keys = keys.into_iter();
    keys.map(|key| String::from_utf8(key.to_vec()).expect("text"))
        .collect()
}

#[tokio::test]
async fn scans_return_every_key_that_a_quorum_has_stored() {
    let world = TestCluster::new();
    let other = Database::new(5).unwrap();
    let mut expected = BTreeSet::new();
    for number in 0..200 {
        let name = format!("{}-{number}", ["a", "b"][number % 2]);
        // Each key is missing on one of the owners.
        for node in ALL.iter().filter(|node| **node != ALL[number % 3]) {
            world
                .peers
                .store(*node)
                .merge(&key(&name), record(Duration::ZERO), 0);
        }
        world
            .set(Key::new(
                other.stored(Bytes::from(format!("other-{number}"))),
            ))
            .await;
        expected.insert(name);
    }
    for keys_max in [1, 7, 1000] {
        let keys = world.scan(Database::DEFAULT, "", keys_max).await;
        assert_eq!(keys.len(), expected.len());
        assert_eq!(names(keys), expected);
    }
    let only_b = expected.iter().filter(|name| name.starts_with('b'));
    let listed = names(world.scan(Database::DEFAULT, "b", 30).await);
    assert!(listed.iter().eq(only_b));
    assert_eq!(world.scan(other, "other-", 30).await.len(), 200);
    assert_eq!(world.scan(other, "a", 30).await, [""; 0]);
}

#[tokio::test]
async fn a_scan_finds_the_keys_of_a_chain_that_only_one_peer_has_stored() {
    let world = TestCluster::new();
    let chains = world.keyspace.context.replica.chains();
    let mut pending = chains.begin(Monotonic::ZERO);
    for (name, peer) in [("a", PEER), ("b", OTHER)] {
        let record = record(Duration::ZERO);
        assert!(pending.add(&key(name), record.version, &key("b")));
        world.peers.store(peer).merge(&key(name), record, 0);
    }
    let listed = names(world.scan(Database::DEFAULT, "", 10).await);
    assert!(listed.iter().eq(["a", "b"]), "{listed:?}");
}

#[tokio::test]
async fn a_scan_fails_at_a_key_that_it_cannot_read() {
    let world = TestCluster::new();
    let store = world.peers.store(PEER);
    store.merge(&key("a"), record(Duration::ZERO), 0);
    // The owners list their keys, but the deadline leaves no time for a read.
    let request = |cursor| ScanRequest {
        deadline: Monotonic::ZERO,
        ..world.request(cursor, 10)
    };
    let mut cursor = 0;
    while let Ok(page) = world.keyspace.scan(request(cursor)).await {
        assert!(page.next_cursor > Some(cursor), "{:?}", page.next_cursor);
        cursor = page.next_cursor.unwrap();
    }
    assert!(cursor > 0);
}

#[tokio::test]
async fn a_large_count_is_exact_although_owners_differ() {
    let world = TestCluster::new();
    let store = |name: String, nodes: &[_]| {
        for node in nodes {
            let store = world.peers.store(*node);
            store.merge(&key(&name), record(Duration::ZERO), 0);
        }
    };
    (0..12_000).for_each(|number| store(format!("key-{number}"), &[PEER, OTHER]));
    assert_eq!(world.count().await, 12_000);
    // All owners differ in the slot of this key, and only a listing finds it.
    store("late".into(), &[OWN, PEER]);
    assert_eq!(world.count().await, 12_001);
}

/// Stores `count` keys so that all owners differ in each slot. Each owner lacks 100 of them, until a read repairs it.
fn store_with_disputes(world: &TestCluster, prefix: &str, count: usize) {
    for number in 0..count {
        let lacking = (number < 300).then(|| ALL[number % 3]);
        for node in ALL.into_iter().filter(|it| Some(*it) != lacking) {
            let store = world.peers.store(node);
            store.merge(
                &key(&format!("{prefix}-{number}")),
                record(Duration::ZERO),
                0,
            );
        }
    }
}

#[tokio::test]
async fn a_large_count_is_exact_although_all_slots_are_disputed() {
    let world = TestCluster::new();
    store_with_disputes(&world, "key", 12_300);
    assert_eq!(world.count().await, 12_300);
}

#[tokio::test]
async fn requests_that_arrive_during_a_large_count_share_the_next_one() {
    let world = TestCluster::new();
    store_with_disputes(&world, "key", 12_300);
    let begun = || (world.keyspace.large_counts.begun).load(Ordering::SeqCst);
    let later = async {
        while begun() == 0 {
            tokio::task::yield_now().await;
        }
        store_with_disputes(&world, "late", 300);
        tokio::join!(world.count(), world.count(), world.count())
    };
    let (_, counts) = tokio::join!(world.count(), later);
    assert_eq!(counts, (12_600, 12_600, 12_600));
    assert_eq!(begun(), 2);
}

#[tokio::test]
async fn cursors_fit_into_floats() {
    let world = TestCluster::new();
    let expected: BTreeSet<String> = (0..200).map(|number| format!("key-{number}")).collect();
    for name in &expected {
        world.set(key(name)).await;
    }
    let (mut keys, mut cursor) = (Vec::new(), Some(0));
    while let Some(next) = cursor {
        let page = world.keyspace.scan(world.request(next, 10)).await.unwrap();
        keys.extend(page.keys);
        cursor = page.next_cursor;
        let is_exact = cursor.is_none_or(|cursor| cursor < 1 << f64::MANTISSA_DIGITS);
        assert!(is_exact, "{cursor:?}");
    }
    assert_eq!(keys.len(), expected.len());
    assert_eq!(names(keys), expected);
}

#[tokio::test]
async fn a_deleted_key_is_not_listed_even_if_an_owner_still_has_it() {
    let world = TestCluster::new();
    world.set(key("a")).await;
    world.set(key("b")).await;
    // The peer that the coordinator queries first misses the delete.
    world.peers.set_behaviour(PEER, Behaviour::Unreachable);
    world.execute(key("a"), Command::Delete).await.unwrap();
    world.peers.set_behaviour(PEER, Behaviour::Answers);
    assert!(world.peers.holds(PEER, "a"));
    assert_eq!(world.scan(Database::DEFAULT, "", 10).await, ["b"]);
}

#[tokio::test]
async fn scans_work_with_one_owner_offline_but_not_with_two() {
    let world = TestCluster::new();
    world.set(key("a")).await;
    for behaviour in [Behaviour::Unreachable, Behaviour::Breaks, Behaviour::Silent] {
        for offline in [PEER, OTHER] {
            world.peers.set_behaviour(offline, behaviour);
            assert_eq!(world.scan(Database::DEFAULT, "", 10).await, ["a"]);
            assert_eq!(world.count().await, 1);
            world.peers.set_behaviour(offline, Behaviour::Answers);
        }
    }
    for offline in [PEER, OTHER] {
        world.peers.set_behaviour(offline, Behaviour::Unreachable);
    }
    let refused = world.flush().await.unwrap_err();
    assert_eq!(refused.reason(), "no_quorum");
    assert!(
        matches!(refused, RequestError::Unavailable(_)),
        "the flush was not applied"
    );
    for node in ALL {
        assert!(world.peers.holds(node, "a"));
    }
    let request = world.request(0, 10);
    let refused = world.keyspace.scan(request).await.unwrap_err();
    assert_eq!(refused.reason(), "no_quorum");
    let count = world.keyspace.count(Database::DEFAULT, world.deadline());
    assert_eq!(count.await.unwrap_err().reason(), "no_quorum");
}

#[tokio::test]
async fn a_flush_holds_for_owners_that_were_offline() {
    let world = TestCluster::new();
    for name in ["a", "b", "c"] {
        world.set(key(name)).await;
    }
    assert_eq!(world.count().await, 3);
    world.peers.set_behaviour(PEER, Behaviour::Unreachable);
    world.flush().await.unwrap();
    world.peers.set_behaviour(PEER, Behaviour::Answers);
    assert!(world.peers.holds(PEER, "a"));
    world.set(key("new")).await;
    for offline in [OTHER, PEER] {
        world.peers.set_behaviour(offline, Behaviour::Unreachable);
        assert!(!world.is_read("a").await && world.is_read("new").await);
        assert_eq!(world.scan(Database::DEFAULT, "", 10).await, ["new"]);
        world.peers.set_behaviour(offline, Behaviour::Answers);
    }
    // The flush has scheduled a repair for the owner that was offline.
    let marked = world.keyspace.context.map.to_repair.take();
    assert_eq!(marked.len(), 1);
}

#[tokio::test]
async fn a_flush_with_an_unknown_outcome_is_an_error() {
    let world = TestCluster::new();
    world.set(key("a")).await;
    for offline in [PEER, OTHER] {
        world.peers.set_behaviour(offline, Behaviour::BreaksFlushes);
    }
    let unknown = world.flush().await.unwrap_err();
    let is_unknown = matches!(
        unknown,
        RequestError::Unknown { .. } | RequestError::WriteTimeout { .. }
    );
    assert!(is_unknown, "{unknown:?}");
}

#[tokio::test]
async fn a_flush_covers_versions_ahead_of_the_clock() {
    let world = TestCluster::with_clock(Some(Arc::new(StillClock)));
    let ahead = Duration::from_millis(400);
    world.peers.set_clocks(ahead.as_millis() as i64);
    // Stores a record as if the two peers, whose clocks are ahead, had acknowledged its write.
    for node in [PEER, OTHER] {
        let replica = &world.peers.context(node).replica;
        let root = world
            .peers
            .context(node)
            .map
            .snapshot
            .root(key("a").slot(SLOTS));
        let now = Now {
            monotonic: Duration::ZERO,
            wall_millis: EPOCH + 400,
        };
        let records = vec![(key("a"), record(ahead))];
        assert_eq!(replica.merge(|_| root, records, now).stored, 1);
    }
    assert!(world.is_read("a").await);
    world.flush().await.unwrap();
    assert!(!world.is_read("a").await);
}

#[tokio::test]
async fn an_update_that_read_before_a_flush_fails_after_it() {
    let world = TestCluster::with_clock(Some(Arc::new(StillClock)));
    world.set(key("a")).await;
    let ballot = Version::new(Stamp::new(EPOCH + 50, 0), 9);
    for node in ALL {
        let store = world.peers.store(node);
        store.promise(&key("a"), ballot, 0).unwrap();
    }
    world.flush().await.unwrap();
    let computed = Record {
        version: ballot,
        expires_at: None,
        body: Body::Value(Value::of_flat(Bytes::from_static(b"computed"), Form::Bytes)),
    };
    for node in ALL {
        let applied = world
            .peers
            .store(node)
            .update(&key("a"), computed.clone(), 0);
        assert!(matches!(applied, Applied::Newer { .. }), "{applied:?}");
    }
}

#[tokio::test]
async fn a_flush_is_repeated_without_waiting_for_a_silent_owner() {
    let world = TestCluster::with_clock(Some(Arc::new(StillClock)));
    world.peers.set_behaviour(PEER, Behaviour::Silent);
    let ballot = Version::new(Stamp::new(EPOCH + 50, 0), 9);
    let store = world.peers.store(OTHER);
    store.promise(&key("a"), ballot, 0).unwrap();
    let mut flush = std::pin::pin!(world.flush());
    for _ in 0..10 {
        // The last repetition waits for the silent owner, and this clock never ends that wait.
        assert!(futures_util::FutureExt::now_or_never(&mut flush).is_none());
        tokio::task::yield_now().await;
    }
    assert_eq!(world.keyspace.context.metrics.restamps.get(), 1);
}
