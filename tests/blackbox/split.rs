//! Two nodes reconnect by themselves after a partition, even if each has declared the other down. `tests/timings`
//! measures how fast they reject requests and recover.

use std::{cell::Cell, time::Duration};

use shard_cache_client::{CallOptions, Client, ClientError, Outcome, Ttl, Value};

use crate::harness::relay::{SharedLink, relayed_pair};

/// Timeout of writes before the nodes have detected the partition. They cannot succeed.
const IN_VAIN: Duration = Duration::from_millis(500);

#[tokio::test]
async fn two_partitioned_nodes_acknowledge_no_write_and_reconnect_by_themselves() {
    let cable = SharedLink::new();
    let (cluster, _relays) = relayed_pair(&cable, &[]).await;
    let clients = cluster.clients().await;
    set(&clients[0], "before", "1", None)
        .await
        .expect("a healthy cluster accepts writes");

    cable.cut();
    let is_known = Cell::new(false);
    let down = async {
        cluster.wait_until_down(&[0], "n2").await;
        cluster.wait_until_down(&[1], "n1").await;
        is_known.set(true);
    };
    let refused = async {
        while !is_known.get() {
            refuse(&clients).await;
        }
    };
    tokio::join!(refused, down);
    // Requests also fail after each node has declared the other one down.
    for client in &clients {
        let refused = set(client, "during", "split", None).await;
        let refused = refused.expect_err("no quorum");
        assert_eq!(refused.outcome(), Outcome::NotApplied, "{refused}");
        let refused = client.get("before", &CallOptions::default()).await;
        refused.expect_err("a read without a quorum");
    }

    cable.heal();
    cluster.wait_until_ready().await;
    for (writer, reader) in [(0, 1), (1, 0)] {
        let written = set(&clients[writer], "after", "2", None)
            .await
            .expect("a quorum again");
        assert_eq!(written, 2);
        for (key, value) in [("before", "1"), ("after", "2")] {
            let read = clients[reader]
                .get(key, &CallOptions::default())
                .await
                .expect("an answer");
            assert_eq!(
                read.hit.map(|hit| hit.value),
                Some(Value::from(value)),
                "{key}"
            );
        }
    }
}

/// Checks that a write on each side fails for lack of a quorum.
async fn refuse(clients: &[Client]) {
    for client in clients {
        let failure = set(client, "during", "split", Some(IN_VAIN)).await;
        match failure.expect_err("no quorum") {
            ClientError::Unavailable { .. }
            | ClientError::Unknown { .. }
            | ClientError::DeadlineExceeded { .. } => {}
            other => panic!("unexpected error: {other}"),
        }
    }
}

async fn set(
    client: &Client,
    key: &str,
    value: &str,
    timeout: Option<Duration>,
) -> Result<u32, ClientError> {
    let call = CallOptions {
        timeout,
        ..CallOptions::default()
    };
    let value = Value::from(value);
    let written = client.set(key, value, Ttl::Default, &call).await;
    written.map(|written| written.stored)
}
