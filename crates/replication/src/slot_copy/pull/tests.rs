use std::sync::Arc;

use rand::SeedableRng as _;
use shard_cache_membership::identity::NodeId;

use super::*;
use crate::{
    clock::Clock as _,
    test_nodes::{FORMER, OTHER, OWN, PEER, SLOTS, TestCluster, key, member, record, ring_of},
};

const HALF_A_MINUTE: Duration = Duration::from_secs(30);

/// Runs a bulk pull in which the node under test (`OWN`) copies its slots from `PEER` and `OTHER`. Returns the number
/// of records received.
async fn pull(world: &TestCluster) -> u64 {
    let ring = world.context.map.ring.load_full().expect("there is a ring");
    let pull = Pull::new(world.context.clone(), 1 << 30, StdRng::seed_from_u64(1));
    pull.run(
        PullPlan::new(&ring, ZonedMember::without_zone(member(OWN)), &[]),
        ring.root(),
    )
    .await
}

fn retries(world: &TestCluster, reason: RetryReason) -> u64 {
    world.context.metrics.pull_retries.get(reason).get()
}

#[tokio::test]
async fn refused_records_of_a_page_are_merged_when_the_clock_has_caught_up() {
    let world = TestCluster::default();
    for (name, ahead) in [("old", Duration::ZERO), ("ahead", HALF_A_MINUTE)] {
        let store = world.peers.store(PEER);
        store.merge(&key(name), record(ahead), 0);
    }
    assert_eq!(pull(&world).await, 2);
    assert!(world.peers.holds(OWN, "old") && world.peers.holds(OWN, "ahead"));
    assert_eq!(world.peers.pages_of(PEER).len(), 1);
    let took = world.clock.monotonic();
    assert!(
        took > Duration::from_secs(29) && took < HALF_A_MINUTE + RETRY_PAUSE_MAX,
        "{took:?}"
    );
    let refused = retries(&world, RetryReason::Refused);
    assert!(
        (5..=Backoff::attempts_within(HALF_A_MINUTE, RETRY_PAUSE_MAX)).contains(&refused),
        "{refused}"
    );
    assert_eq!(world.context.metrics.hlc_rejected.get(), 1);
    assert_eq!(retries(&world, RetryReason::Failed), 0);
}

#[tokio::test]
async fn a_failed_page_is_requested_again_after_growing_pauses() {
    let world = TestCluster::default();
    world
        .peers
        .store(OTHER)
        .merge(&key("a"), record(Duration::ZERO), 0);
    world.peers.set_broken(&[OTHER]);
    let peers = Arc::clone(&world.peers);
    let clock = Arc::clone(&world.clock);
    // The clock is simulated, and advances whenever the pull sleeps before a retry. The second future waits until half
    // a minute has passed on this clock, and then restores the link to `OTHER`.
    let (pulled, ()) = tokio::join!(pull(&world), async move {
        while clock.monotonic() < HALF_A_MINUTE {
            tokio::task::yield_now().await;
        }
        peers.set_broken(&[]);
    });
    assert_eq!(pulled, 1);
    let asked = world.peers.pages_of(OTHER);
    let failed = retries(&world, RetryReason::Failed);
    assert_eq!(asked.len() as u64, failed + 1);
    assert!(
        (10..=Backoff::attempts_within(HALF_A_MINUTE, RETRY_PAUSE_MAX)).contains(&failed),
        "{failed}"
    );
    let pauses: Vec<_> = asked
        .array_windows()
        .map(|[last, next]| *next - *last)
        .collect();
    assert!(
        pauses.iter().all(|pause| *pause <= RETRY_PAUSE_MAX),
        "{pauses:?}"
    );
    assert!(world.peers.holds(OWN, "a"));
}

#[tokio::test]
async fn a_record_is_sent_once_although_both_sources_have_many() {
    const RECORDS: u64 = 70_000;
    let world = TestCluster::default();
    let value = record(Duration::ZERO);
    for number in 0..RECORDS {
        for source in [PEER, OTHER] {
            let store = world.peers.store(source);
            store.merge(&key(&number.to_string()), value.clone(), 0);
        }
    }
    assert_eq!(pull(&world).await, RECORDS);
}

#[test]
fn the_plan_leaves_out_the_slots_that_other_joining_nodes_will_own() {
    let ring = ring_of(&[PEER, OTHER, FORMER]);
    let joining = [OWN, NodeId(5), NodeId(6), NodeId(7)];
    let others = joining.map(|it| ZonedMember::without_zone(member(it)));
    let plan = PullPlan::new(&ring, others[0], &others);
    let future = ring_of(&[&[PEER, OTHER, FORMER][..], &joining].concat());
    let is_owned = |slot: &Slot| future.owners(*slot).position(OWN).is_some();
    let owned = SlotSet::from_iter((0..SLOTS).map(Slot).filter(is_owned));
    assert_eq!(Vec::from_iter(plan.sources.values()), [&owned; 3]);
    assert_ne!(plan, PullPlan::new(&ring, others[0], &[]));
}
