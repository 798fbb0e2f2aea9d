use shard_cache_membership::identity::NodeId;

use super::*;
use crate::{
    clock::Clock as _,
    key::Key,
    store::{Applied, Body, Record},
    test_nodes::{Behaviour, OTHER, OWN, PEER, QUORUMS, SLOTS, TestCluster, key, record},
};

/// Three owners. The node under test has enough tombstones for low pressure, and its clock is past their lags.
async fn under_pressure() -> (TestCluster, Marks) {
    let world = TestCluster::default();
    let tombstone = Record {
        body: Body::Tombstone,
        ..record(Duration::from_millis(100))
    };
    let store = world.peers.store(OWN);
    for number in (0..).take_while(|_| store.pressure() == Pressure::None) {
        store.merge(&key(&format!("deleted-{number}")), tombstone.clone(), 0);
    }
    world.clock.sleep(Duration::from_secs(60)).await;
    let copier = Copier::new(world.context.clone(), 1 << 30, None);
    let marks = Marks::new(world.context.clone(), QUORUMS, copier);
    (world, marks)
}

fn has_mark(world: &TestCluster, key: &Key) -> bool {
    world.peers.store(OWN).mark(key.slot(SLOTS)).is_some()
}

/// Raises the cutoffs that a peer was asked for, as its own round would.
fn raise_cutoffs(world: &TestCluster, peer: NodeId) {
    let store = world.peers.store(peer);
    let seal = store.seal().expect("the peer was sealed");
    for slot in store.take_requested_cutoffs().iter() {
        store.raise_cutoff(slot, seal);
    }
}

fn disconnect(world: &TestCluster, peers: &[NodeId]) {
    for peer in peers {
        world.peers.set_behaviour(*peer, Behaviour::Unreachable);
    }
}

#[tokio::test]
async fn a_node_copies_the_values_that_it_lacks_before_it_raises_a_mark_above_them() {
    let (world, mut marks) = under_pressure().await;
    let missed = key("missed");
    (world.peers.store(PEER)).merge(&missed, record(Duration::ZERO), 0);
    disconnect(&world, &[OTHER]);
    marks.round(Pressure::Low).await;
    assert!(world.peers.holds(OWN, "missed"));
    raise_cutoffs(&world, PEER);
    marks.round(Pressure::Low).await;
    assert!(has_mark(&world, &missed));
    assert_eq!(world.peers.store(OWN).stats().tombstones, 0);
}

#[tokio::test]
async fn a_mark_waits_for_the_cutoffs_of_a_cover() {
    let (world, mut marks) = under_pressure().await;
    for _ in 0..2 {
        marks.round(Pressure::High).await;
        assert!(!has_mark(&world, &key("deleted-0")));
    }
    raise_cutoffs(&world, OTHER);
    marks.round(Pressure::High).await;
    assert!(has_mark(&world, &key("deleted-0")));
}

#[tokio::test]
async fn a_node_without_pressure_raises_a_requested_cutoff_to_the_seal_once() {
    let (world, mut marks) = under_pressure().await;
    let (store, slot) = (world.peers.store(OWN), Slot(1));
    let seal = marks.version_before(5_000);
    store.raise_seal(seal);
    for expects_round in [true, false] {
        store.request_cutoffs([slot].into_iter());
        assert_eq!(marks.round(Pressure::None).await, expects_round);
        assert_eq!(store.cutoff_and_digest(slot).0, seal.stamp);
    }
}

#[tokio::test]
async fn the_compared_owners_acknowledge_no_write_below_the_mark() {
    let (world, mut marks) = under_pressure().await;
    marks.round(Pressure::Low).await;
    for node in [OWN, PEER, OTHER] {
        let late = (world.peers.store(node)).write(&key("late"), record(Duration::ZERO), 0);
        assert!(matches!(late, Applied::Newer { .. }), "{node}: {late:?}");
    }
}

#[tokio::test]
async fn without_a_cover_the_tombstones_stay() {
    let (world, mut marks) = under_pressure().await;
    disconnect(&world, &[OTHER]);
    world.peers.set_broken(&[PEER]);
    marks.round(Pressure::High).await;
    assert!(!has_mark(&world, &key("deleted-0")));
    assert_eq!(world.peers.store(OWN).pressure(), Pressure::Low);
}
