//! The first mistakes of a new user get an error with the remedy.

use crate::harness::{Cluster, LaunchOptions, PATIENCE, command::run, http, until};

#[tokio::test]
async fn another_port_as_the_endpoint_names_the_client_port() {
    let cluster = Cluster::shared().await;
    let addresses = cluster[0].addresses();
    for (name, address) in [
        ("HTTP port", addresses.http),
        ("gossip port", addresses.peer),
    ] {
        for command in [["get", "k"], ["cluster", "status"]] {
            let arguments = [command[0], command[1], "--endpoint", &address.to_string()];
            run(&arguments)
                .await
                .exits(1)
                .complains(&[name, "--grpc-port"]);
        }
    }
}

#[tokio::test]
async fn a_seed_without_a_port_gets_the_gossip_port() {
    for (seed, remedy) in [("localhost", "localhost:7946"), ("::1", "[::1]:7946")] {
        run(&["serve", "--seed", seed])
            .await
            .exits(7)
            .complains(&[remedy]);
    }
}

#[tokio::test]
async fn another_port_as_the_seed_names_the_gossip_port() {
    let cluster = Cluster::shared().await;
    for seed in [cluster[0].addresses().grpc, cluster[0].addresses().http] {
        let node = LaunchOptions::new("lost", 2).seed(seed).start().await;
        until("the node logs the remedy", PATIENCE, async || {
            let log = node.log();
            log.contains("--gossip-port").then_some(()).ok_or(log)
        })
        .await;
    }
}

#[tokio::test]
async fn a_second_node_on_the_same_ports_gets_the_flags_for_others() {
    let cluster = Cluster::shared().await;
    let port = cluster[0].addresses().grpc.port().to_string();
    let second = run(&["serve", "--grpc-port", &port]).await;
    second
        .exits(1)
        .complains(&["--grpc-port", "--http-port", "--gossip-port", "--seed"]);
}

#[tokio::test]
async fn curl_at_the_root_of_either_port_learns_where_to_go() {
    let cluster = Cluster::shared().await;
    let addresses = cluster[0].addresses();
    for (address, remedy) in [
        (addresses.http, "/v1/keys/KEY"),
        (addresses.grpc, "by default 8081).\n"),
    ] {
        let mut connection = http::PersistentConnection::open(address).await;
        connection
            .send("GET / HTTP/1.1\r\nHost: localhost\r\nUser-Agent: curl\r\n\r\n")
            .await;
        let body = connection.response().await.body;
        assert!(String::from_utf8_lossy(&body).contains(remedy), "{body:?}");
    }
}
