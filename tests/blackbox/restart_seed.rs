//! Kills and restarts the seed node under load. The restarted node is empty. `tests/timings` measures the effect on
//! clients.

use std::time::Duration;

use shard_cache_client::{CallOptions, Ttl};

use crate::harness::{
    Cluster, Options,
    bootstrap_wait::{BOOTSTRAP, wait_until_one_is_alone},
    load::{Load, LoadOptions, read_back, some},
};

const ACKED_PER_PHASE: usize = 150;
const LOAD: LoadOptions = LoadOptions {
    writers: 6,
    pause: Duration::from_millis(5),
};
const SEED: usize = 0;

#[tokio::test]
async fn acknowledged_writes_have_two_copies_after_the_seed_restarts() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    let load = Load::start(&cluster.clients().await, LOAD);
    load.wait_for_more(ACKED_PER_PHASE).await;
    cluster[SEED].kill9();
    load.wait_for_more(ACKED_PER_PHASE).await;
    cluster[SEED].restart().await;
    load.wait_for_more(ACKED_PER_PHASE).await;
    cluster.wait_until_ready().await;
    load.wait_for_more(ACKED_PER_PHASE).await;
    let report = load.finish().await;
    cluster.wait_until_nothing_is_owed(&[0, 1, 2]).await;
    let replayed = cluster
        .sum(&[1, 2], "shardcache_hints_replayed_total", &[])
        .await;
    let written = cluster
        .sum(&[1, 2], "shardcache_hints_written_total", &[])
        .await;
    cluster.wait_until_safe().await;

    // Every write has at least two copies again, so the cluster must tolerate the loss of another node. Kill that node
    // before any read, because reads would repair missing copies.
    cluster[1].kill9();
    let living = [cluster.client(0).await, cluster.client(2).await];
    let lost = read_back(&living, &report.acked).await;
    assert!(lost.is_empty(), "with another node lost: {}", some(&lost));
    cluster[1].restart().await;
    cluster.wait_until_ready().await;
    let lost = read_back(&cluster.clients().await, &report.acked).await;
    assert!(lost.is_empty(), "{}", some(&lost));

    assert!(report.wrong().is_empty(), "{}", some(&report.wrong()));
    let few = report.acked_with_fewer_than(2);
    assert!(
        few.is_empty(),
        "acknowledged with fewer than two copies: {}",
        some(&few)
    );
    assert!(
        written > 0 && replayed > 0,
        "{written} hints written, {replayed} delivered"
    );
    for node in cluster.nodes() {
        assert_eq!(node.figure("shardcache_evictions_total", &[]).await, 0);
    }
}

#[tokio::test]
async fn a_restarted_seed_does_not_acknowledge_alone() {
    let options = Options::default().setting(BOOTSTRAP.0, BOOTSTRAP.1);
    let mut cluster = Cluster::start(2, options).await;
    cluster[1].kill9();
    cluster[SEED].kill9();
    cluster[SEED].restart().await;
    let client = cluster.client(SEED).await;
    let call = CallOptions::default();
    let refused = async || {
        let set = client.set("k", "v".into(), Ttl::Default, &call).await;
        assert!(set.is_err(), "{set:?}");
    };
    refused().await;
    wait_until_one_is_alone().await;
    refused().await;
    cluster[1].restart().await;
    cluster.wait_until_ready().await;
    let written = client.set("k", "v".into(), Ttl::Default, &call).await;
    assert_eq!(written.expect("two nodes are a quorum").stored, 2);
}
