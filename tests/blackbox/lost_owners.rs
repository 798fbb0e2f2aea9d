//! What remains, and what clients see, when the owners of a slot can no longer form a cover.

use shard_cache_client::CallOptions;

use crate::harness::{Cluster, LaunchOptions, Options, PATIENCE, met, until};

#[tokio::test]
async fn a_rollout_beside_a_node_that_is_down_loses_nothing() {
    let launch = |name| LaunchOptions::new(name, 2).setting("cluster.on_loss", "manual");
    let mut cluster = Cluster::launch(["n1", "n2", "n3"].map(launch)).await;
    cluster[0].write_keys("key").await;
    cluster.wait_until_safe().await;
    cluster[1].kill9();
    cluster.wait_until_down(&[0, 2], "n2").await;
    cluster[2].terminate();
    assert!(cluster[2].ended(PATIENCE).await.success());
    cluster[2].restart().await;
    until("n3 has entered the ring", PATIENCE, async || {
        let members = cluster[0].members().await?;
        met(
            members.iter().any(|it| it.name == "n3" && it.in_ring),
            format!("{members:?}"),
        )
    })
    .await;
    cluster[1].restart().await;
    cluster.wait_until_safe().await;
    assert_eq!(cluster[1].count_keys("key").await, 100);
    assert_eq!(
        cluster
            .sum(&[0, 1, 2], "shardcache_slots_lost_total", &[])
            .await,
        0
    );
}

#[tokio::test]
async fn keys_without_a_quorum_keep_failing_until_an_operator_accepts_their_loss() {
    let options = Options::default().setting("cluster.ring_down_grace", "1s");
    let mut cluster = Cluster::start(5, options).await;
    cluster[0].write_keys("key").await;
    cluster.wait_until_safe().await;
    [3, 4].into_iter().for_each(|node| cluster[node].freeze());
    [3, 4].into_iter().for_each(|node| cluster[node].kill9());
    until("the ring has dropped both nodes", PATIENCE, async || {
        let members = cluster[0].members().await?;
        met(
            members.iter().filter(|it| it.in_ring).count() == 3,
            format!("{members:?}"),
        )
    })
    .await;
    let (client, mut readable) = (cluster.client(0).await, 0);
    for key in (0..100).map(|it| format!("key{it}")) {
        match client.get(&key, &CallOptions::default()).await {
            Ok(read) => readable += usize::from(read.hit.is_some()),
            Err(error) => assert_eq!(error.code(), "UNAVAILABLE", "{error}"),
        }
    }
    assert!((1..100).contains(&readable), "{readable}");

    for nodes in ["n4", "n4 n5"] {
        let refused = cluster[0]
            .run(&format!("cluster forget {nodes}"))
            .await
            .exits(1);
        let words = ["slots would lose their keys", "n4, n5", "--accept-losses"];
        assert!(
            words.iter().all(|it| refused.stderr.contains(it)),
            "{refused:?}"
        );
    }
    let forgotten = cluster[0].run("cluster forget n4 n5 --accept-losses").await;
    forgotten
        .exits(0)
        .says(&["n4, n5 were removed", "slots lose their keys"]);
    assert!((readable..100).contains(&cluster[0].count_keys("key").await));
}

#[tokio::test]
async fn one_of_two_nodes_restarts_without_a_loss_or_an_operator() {
    let options = Options::default().setting("cluster.on_loss", "manual");
    let mut cluster = Cluster::start(2, options).await;
    cluster[0].write_keys("key").await;
    cluster.wait_until_safe().await;
    cluster[1].kill9();
    cluster[1].restart().await;
    cluster.wait_until_safe().await;
    assert_eq!(cluster[1].count_keys("key").await, 100);
    assert_eq!(
        cluster
            .sum(&[0, 1], "shardcache_slots_lost_total", &[])
            .await,
        0
    );
}
