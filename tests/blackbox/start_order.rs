//! Nodes can start in any order.

mod seeds;

use std::net::SocketAddr;

use shard_cache_client::{CallOptions, Ttl, Value};
use shard_cache_launcher::free_port;

use crate::harness::{
    Cluster, LaunchOptions, NodeProcess,
    bootstrap_wait::{BOOTSTRAP, wait_until_one_is_alone},
};

#[tokio::test]
async fn nodes_that_start_before_their_seed_wait_for_it() {
    let port = free_port().expect("a port is free");
    let seed = SocketAddr::from(([127, 0, 0, 1], port));
    let waiting = |name| {
        let launch = LaunchOptions::new(name, 2).seed(seed);
        launch.setting(BOOTSTRAP.0, BOOTSTRAP.1).start()
    };
    let (second, third) = tokio::join!(waiting("n2"), waiting("n3"));
    wait_until_one_is_alone().await;
    for node in [&second, &third] {
        assert_still_joining(node).await;
    }
    let mut launch = LaunchOptions::new("n1", 2).seed(seed);
    launch.peer_port = seed.port();
    let first = launch.start().await;
    let cluster = Cluster::of(vec![first, second, third]);
    cluster.wait_until_ready().await;
    let clients = cluster.clients().await;
    let call = CallOptions::default();
    let written = clients[1]
        .set("k", Value::from("v"), Ttl::Default, &call)
        .await;
    assert!(written.expect("a healthy cluster accepts writes").stored >= 2);
    for client in &clients {
        assert!(
            client
                .get("k", &call)
                .await
                .expect("an answer")
                .hit
                .is_some()
        );
    }
}

async fn assert_still_joining(node: &NodeProcess) {
    let health = node.health().await.expect("an answer");
    let is_waiting = health["status"] == "joining" && health["ring_hash"] == "";
    assert!(is_waiting, "{}: {health}", node.name());
}
