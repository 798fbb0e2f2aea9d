//! Clusters with data directories whose members are removed or missing.

use super::*;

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
    let launch = |name| {
        scratch
            .launch(name, name, 3)
            .setting("cluster.on_loss", "manual")
    };
    let mut cluster = Cluster::launch(names.map(launch)).await;
    set(&cluster[0], KEYS, "old").await;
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
