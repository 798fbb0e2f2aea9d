//! Clusters with data directories whose members are removed or missing.

use super::*;

/// Starts nodes with the default `cluster.on_loss`, which is `manual`, and writes the value "old".
async fn manual_cluster(scratch: &Scratch, names: &[&str], min_members: usize) -> Cluster {
    let launch = |name: &&str| scratch.launch(name, name, min_members);
    let cluster = Cluster::launch(names.iter().map(launch)).await;
    cluster.wait_until_safe().await;
    set(&cluster[0], KEYS, "old").await;
    cluster
}

async fn forget(node: &NodeProcess, name: &str) {
    let endpoint = format!("--endpoint={}", node.addresses().grpc);
    until("the member is forgotten", PATIENCE, async || {
        let ended = command::run(&["cluster", "forget", name, &endpoint]).await;
        met(ended.stderr.is_empty(), ended.stderr)
    })
    .await;
}

#[tokio::test]
async fn three_nodes_scale_down_to_one_without_a_loss() {
    let (scratch, names) = (Scratch::new(), ["n1", "n2", "n3"]);
    let mut cluster = manual_cluster(&scratch, &names, 3).await;
    for node in [2, 1] {
        let endpoint = format!("--endpoint={}", cluster[node].addresses().grpc);
        command::run(&["node", "safe-to-stop", "--wait=60s", &endpoint])
            .await
            .exits(0);
        cluster[node].terminate();
        assert!(cluster[node].ended(PATIENCE).await.success());
        forget(&cluster[0], names[node]).await;
    }
    assert_values(&cluster[0], KEYS, Some("old")).await;
    let lost = cluster[0].metric("shardcache_slots_lost_total", &[]).await;
    assert_eq!(lost, Ok(0));
    set(&cluster[0], KEYS, "new").await;
    cluster[0].kill9();
    cluster[0].restart().await;
    assert_values(&cluster[0], KEYS, Some("new")).await;
}

#[tokio::test]
async fn a_node_that_waits_for_its_ring_refuses_to_forget_the_logs_that_it_needs() {
    let (scratch, names) = (Scratch::new(), ["n1", "n2", "n3"]);
    let mut cluster = manual_cluster(&scratch, &names, 3).await;
    (0..3).for_each(|node| cluster[node].kill9());
    cluster[0].restart().await;
    until_reason(&cluster[0], &["missing: n2, n3"]).await;
    let refused = cluster[0].run("cluster forget n2 n3").await.exits(1);
    assert!(
        refused
            .stderr
            .contains("512 of 512 slots would lose their keys"),
        "{refused:?}"
    );
    cluster[1].restart().await;
    assert_values(&cluster[0], KEYS, Some("old")).await;
}

/// Restarts all nodes, and the `late` ones first on empty directories. Returns when those have got their volumes back.
async fn mount_late(names: &[&str], late: &[usize], while_late: &[&str]) {
    let scratch = Scratch::new();
    let mut cluster = manual_cluster(&scratch, names, 2).await;
    (0..names.len()).for_each(|node| cluster[node].kill9());
    let volume = |node: usize| scratch.of(&format!("volume{node}"));
    for node in late {
        fs::rename(scratch.of(names[*node]), volume(*node)).expect("a directory");
    }
    for node in 0..names.len() {
        cluster[node].restart().await;
    }
    if late.len() == names.len() {
        cluster.wait_until_ready().await;
    }
    for (turn, node) in late.iter().copied().enumerate() {
        if turn == 0 && late.len() < names.len() {
            until_reason(&cluster[node], while_late).await;
        }
        cluster[node].kill9();
        copy(&volume(node), &scratch.of(names[node]));
        cluster[node].restart().await;
        if turn == 0 && late.len() == names.len() {
            until_reason(&cluster[node], while_late).await;
        }
    }
    cluster.wait_until_safe().await;
    assert_values(&cluster[0], KEYS, Some("old")).await;
}

#[tokio::test]
async fn volumes_that_are_mounted_late_lose_nothing() {
    let words = ["without its log", "accept-losses"];
    mount_late(&["n1", "n2", "n3"], &[1, 2], &words).await;
    mount_late(&["n1", "n2", "n3", "n4", "n5"], &[3, 4], &words).await;
    mount_late(
        &["n1", "n2", "n3"],
        &[0, 1, 2],
        &["new ring", "accept-losses"],
    )
    .await;
}

#[tokio::test]
async fn nodes_without_their_logs_enter_when_the_loss_is_accepted() {
    let (scratch, names) = (Scratch::new(), ["n1", "n2", "n3"]);
    let mut cluster = manual_cluster(&scratch, &names, 3).await;
    for node in [1, 2] {
        cluster[node].kill9();
        fs::remove_dir_all(scratch.of(names[node])).expect("a directory");
    }
    for node in [1, 2] {
        cluster[node].restart().await;
        until_reason(&cluster[node], &["without its log"]).await;
    }
    let endpoint = format!("--endpoint={}", cluster[0].addresses().grpc);
    command::run(&["cluster", "accept-losses", &endpoint])
        .await
        .exits(0);
    assert_values(&cluster[1], KEYS, None).await;
}

#[tokio::test]
async fn a_member_that_gossip_does_not_list_appears_by_name() {
    let scratch = Scratch::new();
    let mut cluster = scratch.cluster(&["n1", "n2", "n3"]).await;
    (0..3).for_each(|node| cluster[node].kill9());
    for node in 0..2 {
        cluster[node].restart().await;
    }
    until_reason(&cluster[0], &["absent: n3"]).await;
    // This node has no log with the name.
    let newcomer = scratch
        .launch("n4", "n4", 3)
        .seed(cluster[0].addresses().peer);
    let newcomer = newcomer.start().await;
    until_reason(&newcomer, &["absent: n3"]).await;
}

#[tokio::test]
async fn a_restarted_node_reports_no_healthy_member_as_unreachable() {
    let scratch = Scratch::new();
    let mut cluster = scratch.cluster(&["n1", "n2", "n3"]).await;
    set(&cluster[0], KEYS, &"v".repeat(100_000)).await;
    for _ in 0..3 {
        cluster[2].kill9();
        cluster[2].restart().await;
        cluster.wait_until_safe().await;
        let history = cluster[2].http("/api/v1/history?from=0").await;
        let history = history.expect("a history").json();
        let events = history["events"].as_array().expect("events").iter();
        let mut false_alarms =
            events.filter(|it| it["kind"] == "unreachable" && it["node"] != "n3");
        assert_eq!(false_alarms.next(), None);
    }
}
