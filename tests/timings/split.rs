//! Two nodes that cannot reach each other reject writes within the deadline, and recover after the partition.

use std::time::{Duration, Instant};

use shard_cache_client::{CallOptions, Client, ClientError, Ttl};

use crate::harness::relay::{SharedLink, relayed_pair};

/// How long after its deadline the failure of a write may reach the client.
const SLACK: Duration = Duration::from_millis(500);
const DEADLINE: Duration = Duration::from_secs(1);
/// How long the test writes during the partition.
const ASKED_FOR: Duration = Duration::from_secs(3);

#[tokio::test]
async fn partitioned_nodes_reject_writes_within_the_deadline() {
    let cable = SharedLink::new();
    let (cluster, _relays) = relayed_pair(&cable, &[]).await;
    let clients = cluster.clients().await;
    let before = set(&clients[0], "before").await;
    before.expect("a healthy cluster accepts writes");
    cable.cut();
    let cut_at = Instant::now();
    let down = async {
        cluster.wait_until_down(&[0], "n2").await;
        cluster.wait_until_down(&[1], "n1").await;
        cut_at.elapsed()
    };
    let (refused, known_after) = tokio::join!(refuse(&clients, cut_at), down);
    cable.heal();
    let healed_at = Instant::now();
    cluster.wait_until_ready().await;
    println!(
        "partition of two nodes: {refused} writes rejected, marked as down after {known_after:.1?}, ready {:.1?} after \
         the partition ended",
        healed_at.elapsed()
    );
}

/// Writes at both nodes for `ASKED_FOR`, and returns the number of writes. Panics unless each fails within its
/// deadline.
async fn refuse(clients: &[Client], cut_at: Instant) -> usize {
    let mut refused = 0;
    while cut_at.elapsed() < ASKED_FOR {
        for client in clients {
            let begun = Instant::now();
            let key = format!("during-{refused}");
            let failure = set(client, &key).await.expect_err("no quorum");
            let took = begun.elapsed();
            assert!(took < DEADLINE + SLACK, "{failure} after {took:?}");
            refused += 1;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    refused
}

async fn set(client: &Client, key: &str) -> Result<(), ClientError> {
    let call = CallOptions {
        timeout: Some(DEADLINE),
        ..CallOptions::default()
    };
    let written = client.set(key, "split".into(), Ttl::Default, &call).await;
    written.map(drop)
}
