use rand::SeedableRng as _;
use shard_cache_membership::identity::NodeId;

use super::*;
use crate::{
    clock::Clock as _,
    key::Database,
    store::{Absence, Body, Lookup, Record},
    test_nodes::{EPOCH, OTHER, OWN, PEER, TestCluster, key, record},
};

const RATE: u64 = 1 << 30;

fn repair(world: &TestCluster) -> Repair {
    repair_with(world, &SlotSet::new())
}

/// Creates a repair task for which the slots in `unsettled` are not settled.
fn repair_with(world: &TestCluster, unsettled: &SlotSet) -> Repair {
    Repair::new(
        world.context.clone(),
        world.slots(unsettled),
        Agreements::default(),
        Duration::from_secs(60),
        Copier::new(world.context.clone(), RATE, None),
        StdRng::seed_from_u64(1),
    )
}

/// Runs repair for this time.
async fn run_for(world: &TestCluster, repair: &mut Repair, time: Duration) {
    let until = world.clock.monotonic() + time;
    while world.clock.monotonic() < until {
        world.clock.sleep(TICK).await;
        repair.run_once().await;
    }
}

#[tokio::test]
async fn differing_owners_agree_soon_after_they_reach_each_other() {
    let world = TestCluster::default();
    let (own, peer) = (world.peers.store(OWN), world.peers.store(PEER));
    peer.merge(&key("lacking"), record(Duration::ZERO), 0);
    own.merge(&key("deleted"), record(Duration::ZERO), 0);
    let tombstone = Record {
        body: Body::Tombstone,
        ..record(Duration::from_millis(100))
    };
    peer.merge(&key("deleted"), tombstone.clone(), 0);
    let mut repair = repair(&world);
    run_for(&world, &mut repair, SETTLE_DELAY + Duration::from_secs(3)).await;
    assert!(world.peers.holds(OWN, "lacking"));
    let gone = Lookup::Miss(Absence::Gone(tombstone.version));
    assert_eq!(own.peek(&key("deleted"), 0), gone);
    assert_eq!(world.context.metrics.repair_records.get(), 2);
}

#[tokio::test]
async fn removed_values_and_older_ones_are_not_copied_back_or_requested_again() {
    for age in [Duration::ZERO, Duration::from_millis(100)] {
        let world = TestCluster::default();
        let (own, peer) = (world.peers.store(OWN), world.peers.store(PEER));
        peer.merge(&key("a"), record(Duration::ZERO), 0);
        // The node had this value or a newer one, and it has expired.
        let mortal = Record {
            expires_at: Some(1),
            ..record(age)
        };
        own.merge(&key("a"), mortal.clone(), 0);
        assert_eq!(own.expire(1, usize::MAX), 1);
        let mut repair = repair(&world);
        run_for(&world, &mut repair, Duration::from_secs(300)).await;
        assert!(!world.peers.holds(OWN, "a"));
        if age.is_zero() {
            let ghost = Lookup::Miss(Absence::Ghost(mortal.version));
            assert_eq!(own.peek(&key("a"), 0), ghost);
            assert_eq!(world.context.metrics.repair_records.get(), 0);
        }
        let asked = world.peers.pages_of(PEER).len();
        assert_eq!(asked, 1, "nothing has changed since");
    }
}

#[tokio::test]
async fn an_owner_with_an_older_value_learns_of_a_newer_one_that_expired_at_once() {
    let world = TestCluster::default();
    let (own, peer) = (world.peers.store(OWN), world.peers.store(PEER));
    own.merge(&key("a"), record(Duration::ZERO), 0);
    let mortal = |record| Record {
        expires_at: Some(1),
        ..record
    };
    let give_up = |record| {
        peer.merge(&key("a"), record, 0);
        assert_eq!(peer.expire(1, usize::MAX), 1);
    };
    give_up(mortal(record(Duration::ZERO)));
    let mut repair = repair(&world);
    run_for(&world, &mut repair, Duration::from_secs(120)).await;
    assert!(world.peers.holds(OWN, "a"));
    let newer = mortal(record(Duration::from_millis(100)));
    give_up(newer.clone());
    run_for(&world, &mut repair, Duration::from_secs(120)).await;
    let ghost = Lookup::Miss(Absence::Ghost(newer.version));
    assert_eq!(own.peek(&key("a"), 0), ghost);
}

#[tokio::test]
async fn records_with_timestamps_too_far_ahead_are_merged_later() {
    let world = TestCluster::default();
    // Every sleep advances the test clock, even if the sleep is cancelled. The record must be far ahead, so that the
    // clock does not catch up with it too early.
    let ahead = Duration::from_secs(400);
    world
        .peers
        .store(PEER)
        .merge(&key("ahead"), record(ahead), 0);
    let mut repair = repair(&world);
    run_for(&world, &mut repair, Duration::from_secs(15)).await;
    assert!(!world.peers.holds(OWN, "ahead"));
    run_for(&world, &mut repair, ahead).await;
    assert!(world.peers.holds(OWN, "ahead"));
}

#[tokio::test]
async fn marked_slots_are_compared_at_once_and_failures_are_retried() {
    let world = TestCluster::default();
    let mut repair = repair(&world);
    run_for(&world, &mut repair, Duration::from_secs(10)).await;
    world
        .peers
        .store(OTHER)
        .merge(&key("late"), record(Duration::ZERO), 0);
    let slot = key("late").slot(16);
    repair.context.map.to_repair.mark([slot]);
    repair.run_once().await;
    assert!(world.peers.holds(OWN, "late"));
    // A failed comparison is retried before the interval has passed.
    world.peers.set_broken(&[PEER]);
    world
        .peers
        .store(PEER)
        .merge(&key("later"), record(Duration::ZERO), 0);
    run_for(&world, &mut repair, Duration::from_secs(60)).await;
    assert!(!world.peers.holds(OWN, "later"));
    world.peers.set_broken(&[]);
    run_for(&world, &mut repair, RETRY_DELAY + Duration::from_secs(2)).await;
    assert!(world.peers.holds(OWN, "later"));
}

#[tokio::test]
async fn marked_slots_are_pending_until_they_are_compared_with_all_peers() {
    let world = TestCluster::default();
    let mut repair = repair(&world);
    run_for(&world, &mut repair, Duration::from_secs(10)).await;
    let marked = &world.context.map.to_repair;
    assert!(!marked.is_pending());
    let missed = key("missed");
    (world.peers.store(PEER)).merge(&missed, record(Duration::ZERO), 0);
    world.peers.set_broken(&[PEER]);
    marked.mark([missed.slot(16)]);
    assert!(marked.is_pending());
    repair.run_once().await;
    assert!(marked.is_pending());
    world.peers.set_broken(&[]);
    run_for(&world, &mut repair, RETRY_DELAY + Duration::from_secs(2)).await;
    assert!(world.peers.holds(OWN, "missed"));
    assert!(!marked.is_pending());
}

#[tokio::test]
async fn a_completed_comparison_is_reported_to_the_peer() {
    let world = TestCluster::default();
    let peer = world.peers.store(PEER);
    peer.merge(&key("a"), record(Duration::ZERO), 0);
    world.peers.set_broken(&[OTHER]);
    let mut repair = repair(&world);
    run_for(&world, &mut repair, Duration::from_secs(10)).await;
    assert!(world.peers.holds(OWN, "a"));
    let reports = agreed_with(&world, PEER);
    let began = EPOCH + millis(SETTLE_DELAY);
    assert!(
        matches!(*reports, [at] if (began..began + 1000).contains(&at)),
        "expected the time before the comparison: {reports:?}"
    );
    assert!(
        agreed_with(&world, OTHER).is_empty(),
        "the peer is unreachable"
    );
    run_for(&world, &mut repair, Duration::from_secs(60)).await;
    assert_eq!(
        agreed_with(&world, PEER).len(),
        2,
        "one report per comparison"
    );
}

#[tokio::test]
async fn no_comparison_is_reported_with_unsettled_slots_or_refused_records() {
    let world = TestCluster::default();
    let mut moving = repair_with(&world, &[Slot(3)].into_iter().collect());
    run_for(&world, &mut moving, Duration::from_secs(70)).await;
    assert!(world.peers.agreed().is_empty());
    let ahead = Duration::from_secs(400);
    let peer = world.peers.store(PEER);
    peer.merge(&key("ahead"), record(ahead), 0);
    let mut repair = repair(&world);
    run_for(&world, &mut repair, Duration::from_secs(10)).await;
    assert!(
        agreed_with(&world, PEER).is_empty(),
        "one of its records was refused"
    );
    assert_eq!(agreed_with(&world, OTHER).len(), 1);
}

fn millis(time: Duration) -> u64 {
    time.as_millis() as u64
}

fn agreed_with(world: &TestCluster, peer: NodeId) -> Vec<u64> {
    let reports = world.peers.agreed().into_iter();
    reports
        .filter(|(to, _)| *to == peer)
        .map(|(_, at)| at)
        .collect()
}

#[tokio::test]
async fn a_node_that_missed_a_flush_learns_of_it() {
    let world = TestCluster::default();
    let (own, peer) = (world.peers.store(OWN), world.peers.store(PEER));
    peer.merge(&key("a"), record(Duration::ZERO), 0);
    let version = record(Duration::from_millis(100)).version;
    let flushed = vec![(Database::DEFAULT, version)];
    own.flush(&flushed);
    let mut repair = repair(&world);
    run_for(&world, &mut repair, SETTLE_DELAY + Duration::from_secs(3)).await;
    assert_eq!(peer.flushed(), flushed);
    assert!(!world.peers.holds(PEER, "a") && !world.peers.holds(OWN, "a"));
}
