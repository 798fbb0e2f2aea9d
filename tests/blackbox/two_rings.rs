//! Two rings that meet stay apart, unless an operator discards one, or one consists of restarted members of the other.

use shard_cache_client::cluster::NextStep;

use crate::harness::{Cluster, LaunchOptions, NodeProcess, Options, PATIENCE, met, until};

/// Waits until the node reports another ring, and returns the step that discards its own.
async fn discard_step(node: &NodeProcess) -> NextStep {
    until("another ring is reported", PATIENCE, async || {
        let status = node.client().await.cluster_status().await;
        let steps = status.map_err(|error| error.to_string())?.next_steps;
        let step = steps.iter().find(|it| it.action == "discard_ring");
        step.cloned().ok_or_else(|| format!("{steps:?}"))
    })
    .await
}

async fn single_node(name: &str, peer_port: u16) -> NodeProcess {
    let launch = LaunchOptions {
        peer_port,
        ..LaunchOptions::new(name, 1)
    };
    let node = launch.setting("cluster.bootstrap_wait", "0s").start().await;
    node.write_keys(name).await;
    node
}

#[tokio::test]
async fn clusters_with_the_same_names_stay_apart_if_one_gets_an_address_of_the_other() {
    let mut staging = Cluster::start(3, Options::default()).await;
    let production = Cluster::start(2, Options::default()).await;
    staging[0].write_keys("staging").await;
    production[0].write_keys("production").await;
    staging.wait_until_safe().await;
    staging[2].kill9();
    let launch = LaunchOptions {
        peer_port: staging[2].addresses().peer.port(),
        ..LaunchOptions::new("n3", 2)
    };
    let third = launch.seed(production[0].addresses().peer).start().await;
    for node in [&third, &staging[0]] {
        assert!(discard_step(node).await.loses_data);
        node.run("cluster health")
            .await
            .exits(6)
            .says(&["another ring"]);
    }
    for (node, own, other) in [
        (&third, "production", "staging"),
        (&production[1], "production", "staging"),
        (&staging[1], "staging", "production"),
    ] {
        assert_eq!(
            (node.count_keys(own).await, node.count_keys(other).await),
            (100, 0)
        );
    }
}

#[tokio::test]
async fn a_node_that_enters_through_a_restarted_member_does_not_end_its_namesake() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    cluster[0].write_keys("old").await;
    cluster.wait_until_safe().await;
    cluster[0].kill9();
    let namesake = LaunchOptions::new("n2", 3).seed(cluster[0].addresses().peer);
    let mut namesake = namesake.start().await;
    namesake.freeze();
    cluster[0].restart().await;
    cluster.wait_until_safe().await;
    namesake.thaw();
    assert_eq!(namesake.ended(PATIENCE).await.code(), Some(1));
    assert!(namesake.log().contains("is in use by the node at"));
    cluster.wait_until_safe().await;
    assert_eq!(cluster[1].count_keys("old").await, 100);
}

#[tokio::test]
async fn all_nodes_of_a_discarded_ring_join_the_other_ring() {
    let mut discarded = Cluster::start(3, Options::default()).await;
    discarded[0].write_keys("discarded").await;
    discarded.wait_until_safe().await;
    discarded[2].kill9();
    let kept = single_node("kept", discarded[2].addresses().peer.port()).await;
    let ring = &discard_step(&discarded[0]).await.targets[0];
    discard_step(&kept).await;
    let command = format!("cluster discard-ring {ring}");
    let refused = kept.run(&command).await.exits(1);
    assert!(
        refused
            .stderr
            .contains("a node of the ring that gives up its keys"),
        "{refused:?}"
    );
    until("the ring is discarded", PATIENCE, async || {
        let ended = discarded[0].run(&command).await;
        met(ended.code == 0, ended.stderr)
    })
    .await;
    until("both nodes have joined", PATIENCE, async || {
        let members = kept.members().await?;
        met(
            members.iter().filter(|it| it.in_ring).count() == 3,
            format!("{members:?}"),
        )
    })
    .await;
    for node in [&discarded[0], &discarded[1]] {
        assert_eq!(
            (
                node.count_keys("kept").await,
                node.count_keys("discarded").await
            ),
            (100, 0)
        );
    }
    let removals = discarded.sum(
        &[0, 1],
        "shardcache_removals_total",
        &[("reason", "operator")],
    );
    assert_eq!(removals.await, 2);
}

#[tokio::test]
async fn a_restarted_member_gives_up_the_ring_that_it_has_formed_alone() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    cluster[0].write_keys("old").await;
    cluster.wait_until_safe().await;
    cluster[0].kill9();
    [1, 2].into_iter().for_each(|node| cluster[node].freeze());
    let restarted = single_node("n1", cluster[0].addresses().peer.port()).await;
    [1, 2].into_iter().for_each(|node| cluster[node].thaw());
    until("n1 has rejoined", PATIENCE, async || {
        let members = restarted.members().await?;
        met(
            members.iter().filter(|it| it.in_ring).count() == 3,
            format!("{members:?}"),
        )
    })
    .await;
    assert_eq!(
        (
            restarted.count_keys("old").await,
            restarted.count_keys("n1").await
        ),
        (100, 0)
    );
}
