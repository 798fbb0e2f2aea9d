//! Seeds at which no node of the cluster is reachable. A node with such seeds names each of them, and why it fails, in
//! its log and in `/health`.

use tokio::net::TcpListener;

use crate::harness::{
    Cluster, LaunchOptions, NodeProcess, Options, PATIENCE, command::closed_port, met, until,
};

/// Waits until the node's health contains this reason.
async fn gives_reason(node: &NodeProcess, reason: &str) {
    until(&format!("the reason {reason:?}"), PATIENCE, async || {
        let health = node.health().await?;
        let given = health["reason"].as_str().unwrap_or_default();
        met(given.contains(reason), health)
    })
    .await;
}

/// Waits until the node has logged that this seed fails.
async fn logs(node: &NodeProcess, seed: &str) {
    until(&format!("{seed} is logged"), PATIENCE, async || {
        let log = node.log();
        let is_it = |line: &str| line.contains("at a seed") && line.contains(seed);
        met(log.lines().any(is_it), log)
    })
    .await;
}

#[tokio::test]
async fn a_waiting_node_names_the_seed_that_cannot_be_resolved() {
    let seed = "chache-1.invalid:7946";
    let node = LaunchOptions::new("n1", 2).seed(seed).start().await;
    gives_reason(&node, &format!("1 of 2 members; seed {seed}: ")).await;
    let ready = node.http("/readyz").await.expect("an answer");
    assert_eq!(ready.status, 503);
    assert!(ready.text().contains(seed), "{}", ready.text());
    let status = node.run("cluster status").await.exits(0);
    let told = format!(
        "n1: joining: waiting for enough members to form a ring, or for a ring to join: 1 of 2 members; seed {seed}: "
    );
    assert!(status.stdout.contains(&told), "{}", status.stdout);
    logs(&node, seed).await;
}

#[tokio::test]
async fn the_reason_is_reported_for_each_failing_seed() {
    let refusing = closed_port();
    // The system accepts connections to this address, but no process responds.
    let silent = TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a port is free");
    let silent = silent
        .local_addr()
        .map(|address| (address, silent))
        .expect("an address");
    let other = LaunchOptions::new("other", 1)
        .setting("cluster.id", "other")
        .setting("cluster.bootstrap_wait", "100ms")
        .start()
        .await;
    let foreign = other.addresses().peer;
    let node = LaunchOptions::new("n1", 2)
        .seed(refusing.address)
        .seed(silent.0)
        .seed(foreign)
        .start()
        .await;
    gives_reason(
        &node,
        &format!("seed {}: connection refused", refusing.address),
    )
    .await;
    gives_reason(&node, &format!("seed {}: no answer", silent.0)).await;
    gives_reason(
        &node,
        &format!("seed {foreign}: it refuses this node: cluster id"),
    )
    .await;
}

#[tokio::test]
async fn a_healthy_node_reports_a_failing_seed() {
    let cluster = Cluster::start(2, Options::default()).await;
    let refusing = closed_port();
    let good = cluster[0].addresses().peer;
    let node = LaunchOptions::new("n3", 2)
        .seed(refusing.address)
        .seed(good)
        .start()
        .await;
    gives_reason(
        &node,
        &format!("seed {}: connection refused", refusing.address),
    )
    .await;
    until("the node is healthy", PATIENCE, async || {
        let ready = node.http("/readyz").await?;
        let health = ready.json();
        let names = |seed: String| {
            health["reason"]
                .as_str()
                .is_some_and(|it| it.contains(&seed))
        };
        let is_right = names(refusing.address.to_string()) && !names(good.to_string());
        met(
            ready.status == 200 && health["status"] == "ok" && is_right,
            health,
        )
    })
    .await;
    node.run("cluster health --wait 1m").await.exits(0);
}

#[tokio::test]
async fn a_node_that_is_its_own_seed_does_not_report_it() {
    let refusing = closed_port();
    let mut node = LaunchOptions::new("n1", 1)
        .seed(refusing.address)
        .start()
        .await;
    let own = node.addresses().peer;
    node.kill9();
    let mut launch = LaunchOptions::new("n1", 1).seed(own).seed(refusing.address);
    launch.peer_port = own.port();
    let node = launch.start().await;
    // The node checks its seeds concurrently. When it logs the failing seed, it has tried its own address too.
    logs(&node, &refusing.address.to_string()).await;
    let reason = format!("seed {}: connection refused", refusing.address);
    until(
        "healthy, and only the other seed is reported",
        PATIENCE,
        async || {
            let health = node.health().await?;
            met(
                health["status"] == "ok" && health["reason"] == reason,
                health,
            )
        },
    )
    .await;
    let log = node.log();
    assert!(!log.contains(&format!("\"seed\":\"{own}\"")), "{log}");
}
