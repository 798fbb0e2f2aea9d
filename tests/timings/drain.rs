//! How long a graceful shutdown takes.

use std::time::{Duration, Instant};

use crate::harness::{
    Cluster, Options, PATIENCE, met,
    relay::{SharedLink, relayed_pair},
    until,
};

/// Exit code of a node that stopped before its data was safe on other nodes.
const UNSAFE_DRAIN: i32 = 3;

#[tokio::test]
async fn a_drain_without_reachable_peers_ends_at_its_timeout() {
    let bound = Duration::from_secs(6);
    let cable = SharedLink::new();
    let settings = [("node.drain_timeout", "6s")];
    let (mut cluster, _relays) = relayed_pair(&cable, &settings).await;
    cable.cut();
    let begun = Instant::now();
    cluster[0].terminate();
    let status = cluster[0].ended(PATIENCE).await;
    let took = begun.elapsed();
    println!("partitioned at SIGTERM: ended after {took:.1?} with {status}");
    assert_eq!(status.code(), Some(UNSAFE_DRAIN));
    assert!(took < bound + Duration::from_secs(2), "{took:?}");
}

#[tokio::test]
async fn a_second_signal_ends_the_node_at_once() {
    let mut cluster = Cluster::start(2, Options::default()).await;
    cluster[0].terminate();
    until("it drains", PATIENCE, async || {
        let health = cluster[0].health().await?;
        met(health["status"] == "draining", health)
    })
    .await;
    let begun = Instant::now();
    cluster[0].terminate();
    let status = cluster[0].ended(PATIENCE).await;
    let took = begun.elapsed();
    println!("second signal: ended after {took:.1?} with {status}");
    assert_eq!(status.code(), Some(UNSAFE_DRAIN));
    // A graceful shutdown takes at least 3 s: 1 s for load balancers to notice it, and 2 s to leave gossip. This limit
    // therefore shows that the second signal has cut it short.
    assert!(took < Duration::from_secs(1), "{took:?}");
}
