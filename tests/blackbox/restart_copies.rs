//! A restarted node is empty. It counts as a full owner, which has every acknowledged write, only after it has copied
//! the data of enough other owners.

use std::time::Duration;

use shard_cache_client::{CallOptions, Ttl, Value};

use crate::harness::{Cluster, Options, PATIENCE, met, until};

const KEYS: usize = 200;
/// Number and timeout of reads that are expected to fail.
const READ_IN_VAIN: usize = 10;
const IN_VAIN: Duration = Duration::from_millis(100);

async fn set_keys(cluster: &Cluster) {
    let client = cluster.client(0).await;
    for index in 0..KEYS {
        let value = Value::Text(format!("value {index}"));
        client
            .set(
                &format!("key {index}"),
                value,
                Ttl::Never,
                &CallOptions::default(),
            )
            .await
            .expect("all owners are up");
    }
}

async fn assert_keys(cluster: &Cluster, nodes: &[usize]) {
    for &node in nodes {
        let client = cluster.client(node).await;
        for index in 0..KEYS {
            let key = format!("key {index}");
            let read = until(&format!("an answer about {key}"), PATIENCE, async || {
                let read = client.get(&key, &CallOptions::default()).await;
                read.map_err(|error| error.to_string())
            })
            .await;
            let hit = read
                .hit
                .unwrap_or_else(|| panic!("{key} is lost at node {node}"));
            assert_eq!(hit.value, Value::Text(format!("value {index}")));
        }
    }
}

/// The test uses few slots to provoke a race: a restarted node then receives the ring shortly before it knows the
/// members from which it must copy its data.
#[tokio::test]
async fn restarting_one_node_after_another_keeps_every_key() {
    let options = Options::default()
        .setting("cluster.slots", 64)
        .setting("server.threads", 2);
    let mut cluster = Cluster::start(3, options).await;
    set_keys(&cluster).await;
    for node in [1, 2, 0, 1, 2] {
        cluster[node].kill9();
        cluster[node].restart().await;
        cluster.wait_until_safe().await;
    }
    // n2 and n3 restarted last. Without n1, reads depend on the copies that these two have made.
    cluster[0].kill9();
    assert_keys(&cluster, &[1, 2]).await;
}

#[tokio::test]
async fn a_restarted_owner_without_a_full_copy_forms_no_quorum() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    set_keys(&cluster).await;
    cluster[2].freeze();
    let frozen = cluster[2].name().to_owned();
    cluster.wait_until_down(&[0, 1], &frozen).await;
    cluster[1].kill9();
    cluster[1].restart().await;
    until(
        "the restarted node is an owner, and has no full copy",
        PATIENCE,
        async || {
            let health = cluster[1].health().await?;
            let reason = health["reason"].as_str().unwrap_or_default();
            met(reason.contains("no full copy"), health)
        },
    )
    .await;
    let copied = cluster[1].http("/readyz?copied").await;
    assert_eq!(copied.expect("an answer").status, 503);
    let clients = [cluster.client(0).await, cluster.client(1).await];
    // The restarted n2 lacks earlier writes, so its answer does not count. n3 is frozen, and n1 alone is no quorum.
    let call = CallOptions {
        timeout: Some(IN_VAIN),
        ..CallOptions::default()
    };
    for client in &clients {
        for index in 0..READ_IN_VAIN {
            let read = client.get(&format!("key {index}"), &call).await;
            assert!(read.is_err(), "{read:?}");
        }
    }
    cluster[2].thaw();
    cluster.wait_until_safe().await;
    for node in 0..3 {
        until(
            "the node has its copies",
            PATIENCE,
            async || match cluster[node].http("/readyz?copied").await?.status {
                200 => Ok(()),
                status => Err(format!("HTTP {status}")),
            },
        )
        .await;
    }
    cluster[0].kill9();
    assert_keys(&cluster, &[1, 2]).await;
}

/// A node that coordinates a write while it joins can itself be an owner of the key, and fail to store the write. It
/// then keeps a hint for itself, which must not delay its graceful shutdown.
#[tokio::test]
async fn hints_of_a_joining_node_for_itself_do_not_delay_its_drain() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    set_keys(&cluster).await;
    cluster[1].kill9();
    cluster[1].restart().await;
    let client = cluster[1].client().await;
    until("a write through the joining node", PATIENCE, async || {
        let value = Value::Text("joining".to_owned());
        let written = client
            .set("key", value, Ttl::Never, &CallOptions::default())
            .await;
        written
            .map(|_written| ())
            .map_err(|error| error.to_string())
    })
    .await;
    cluster.wait_until_ready().await;
    cluster[1].terminate();
    let status = cluster[1].ended(PATIENCE).await;
    // A drain that times out ends with another exit code.
    assert_eq!(status.code(), Some(0), "the drain was clean");
}
