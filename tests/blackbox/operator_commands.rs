//! Operator commands that change the cluster.

use shard_cache_client::{CallOptions, Ttl, Value};

use crate::harness::{Cluster, Options, PATIENCE, until};

#[tokio::test]
async fn a_forgotten_node_leaves_the_ring_at_once_and_returns_empty() {
    // A member that is down stays in the ring for `ring_down_grace`. With 1 h, only `cluster forget` removes it.
    let options = Options::default()
        .setting("cluster.ring_down_grace", "1h")
        .setting("cluster.slots", 256);
    let mut cluster = Cluster::start(4, options).await;
    let client = cluster.client(0).await;
    for number in 0..100 {
        let (key, value) = (format!("key-{number}"), Value::from("v"));
        let written = client
            .set(&key, value, Ttl::Never, &CallOptions::default())
            .await;
        written.expect("all nodes are up");
    }
    let early = cluster[0].run("cluster forget n4").await.exits(1);
    assert!(early.stderr.contains("n4 is alive, not down"), "{early:?}");
    let unknown = cluster[0].run("cluster forget n9").await.exits(1);
    assert!(unknown.stderr.contains("n9"), "{unknown:?}");

    cluster[3].kill9();
    cluster.wait_until_down(&[0, 1, 2], "n4").await;
    cluster[1].run("node safe-to-stop").await.exits(3);
    let forgotten = cluster[0].run("cluster forget n4").await.exits(0);
    forgotten.says(&["n1", "n2", "n3"]);
    cluster[1]
        .run("node safe-to-stop --wait 100s")
        .await
        .exits(0);
    for node in &cluster.nodes()[..3] {
        let members = node.members().await.expect("an answer");
        assert!(
            members.iter().all(|member| member.name != "n4"),
            "{members:?}"
        );
    }
    // The new owners have copied the slots of n4 from the two other owners, so the loss of n3 loses no key.
    cluster[2].kill9();
    for number in 0..100 {
        let key = format!("key-{number}");
        let read = until("a read", PATIENCE, async || {
            let read = client.get(&key, &CallOptions::default()).await;
            read.map_err(|error| error.to_string())
        })
        .await;
        assert!(read.hit.is_some(), "{key} is lost");
    }
    cluster[2].restart().await;
    cluster[3].restart().await;
    cluster.wait_until_safe().await;
}

#[tokio::test]
async fn hints_for_a_stopped_node_are_listed_and_dropped() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    cluster[0]
        .run("node hints list")
        .await
        .prints(0, "n1 has no hints\n");
    cluster[2].kill9();
    cluster.wait_until_down(&[0], "n3").await;
    let client = cluster.client(0).await;
    for number in 0..20 {
        let key = format!("key-{number}");
        let written = client
            .set(&key, "v".into(), Ttl::Never, &CallOptions::default())
            .await;
        written.expect("two of three nodes are up");
    }
    let owed = until("the hints are pending", PATIENCE, async || {
        let listed = cluster[0].run("node hints list -o json").await.exits(0);
        let listed = listed.json();
        // On a slow machine, there can be hints for other nodes for a moment.
        let owed_to = listed.as_array().map(Vec::len);
        match (owed_to, listed[0]["pending"].as_u64()) {
            (Some(1), Some(20)) => Ok(listed),
            _ => Err(listed.to_string()),
        }
    })
    .await;
    assert_eq!(
        (&owed[0]["node"], &owed[0]["refused"]),
        (&"n3".into(), &0.into())
    );
    assert!(owed[0]["bytes"].as_u64() >= Some(20 * 256), "{owed}");
    let table = cluster[0].run("node hints list").await;
    table.says(&["TARGET", "n3", "20"]);

    for (target, code) in [("", 2), (" n3 --all", 2), (" n9", 1)] {
        let refused = cluster[0].run(&format!("node hints drop{target}")).await;
        refused.exits(code);
    }
    // Dropping the hints for n2, of which there are none, does not affect the hints for n3.
    cluster[0].run("node hints drop n2").await.exits(0);
    let dropped = cluster[0].run("node hints drop n3 -o jsonl").await;
    assert_eq!(
        (dropped.code, &dropped.json()["pending"]),
        (0, &20.into()),
        "{dropped:?}"
    );
    let by_operators = [("reason", "operator")];
    let dropped = cluster[0].figure("shardcache_hints_dropped_total", &by_operators);
    assert_eq!(dropped.await, 20);
    cluster[0]
        .run("node hints drop --all")
        .await
        .prints(0, "there were no hints to drop\n");
    cluster[0]
        .run("node hints list -o jsonl")
        .await
        .prints(0, "");
}

#[tokio::test]
async fn lost_slots_wait_for_an_operator_if_configured() {
    let options = Options::default()
        .setting("cluster.on_loss", "manual")
        .setting("cluster.slots", 64);
    let mut cluster = Cluster::start(3, options).await;
    let client = cluster.client(0).await;
    let written = client
        .set("k", "v".into(), Ttl::Never, &CallOptions::default())
        .await;
    written.expect("all nodes are up");
    cluster.wait_until_safe().await;
    // One of three owners cannot know whether it has missed a write.
    [1, 2].into_iter().for_each(|node| cluster[node].kill9());
    for node in [1, 2] {
        cluster[node].restart().await;
    }
    until("lost slots wait", PATIENCE, async || {
        let mut waiting = 0;
        for node in cluster.nodes() {
            waiting += node.metric("shardcache_slots_lost_waiting", &[]).await?;
        }
        match waiting {
            64 => Ok(()),
            some => Err(format!("{some} wait")),
        }
    })
    .await;
    let read = client.get("k", &CallOptions::default()).await;
    assert!(read.is_err(), "{read:?}");
    let lost = cluster
        .sum(&[0, 1, 2], "shardcache_slots_lost_total", &[])
        .await;
    assert_eq!(lost, 0);

    let health = cluster[0].run("cluster health").await;
    health.exits(6).says(&[
        "lost slots that wait for an operator",
        "delete the keys of the unavailable slots with `shard-cache cluster accept-losses`",
    ]);
    cluster[1].run("cluster accept-losses").await.exits(0);
    cluster.wait_until_safe().await;
    let lost = cluster
        .sum(&[0, 1, 2], "shardcache_slots_lost_total", &[])
        .await;
    assert_eq!(lost, 64);
    let read = client.get("k", &CallOptions::default()).await;
    assert!(read.expect("served again").hit.is_none());
}
