//! After a node has returned, clients behind a load balancer reconnect once, and no request fails.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use futures_util::future::try_join_all;
use shard_cache_client::{CallOptions, Client};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
};

use crate::harness::{
    Cluster, Options, PATIENCE,
    http::{self, PersistentConnection},
    node::client_options,
    until,
};

/// Sends requests that name a load balancer, until the node closes the connection.
async fn expect_reconnect(mut connection: PersistentConnection) {
    until("HTTP reconnects", PATIENCE, async || {
        connection
            .send("GET /livez HTTP/1.1\r\nHost: localhost:80\r\n\r\n")
            .await;
        let response = connection.response().await;
        response
            .header("connection")
            .map(drop)
            .ok_or("kept alive".to_owned())
    })
    .await;
    connection.ended().await;
}

#[tokio::test]
async fn only_clients_of_a_balancer_reconnect_after_a_node_has_returned() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    let addresses = cluster[0].addresses();
    let balancer = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let endpoint = balancer.local_addr().expect("an address").to_string();
    let connects = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&connects);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = balancer.accept().await {
            counted.fetch_add(1, Relaxed);
            tokio::spawn(async move {
                copy_bidirectional(&mut client, &mut TcpStream::connect(addresses.grpc).await?)
                    .await
            });
        }
    });
    let balanced = Client::connect(&endpoint, client_options(PATIENCE)).await;
    let clients = [balanced.expect("connected"), cluster.client(0).await];
    let http = PersistentConnection::open(addresses.http).await;
    cluster.wait_until_safe().await;
    cluster[2].kill9();
    cluster[2].restart().await;
    cluster.wait_until_safe().await;

    let call = CallOptions::default();
    until("gRPC reconnects", PATIENCE, async || {
        let reads = (0..40).map(|it| clients[it % 2].get("k", &call));
        try_join_all(reads).await.expect("no read fails");
        (connects.load(Relaxed) > 1)
            .then_some(())
            .ok_or("one connection".to_owned())
    })
    .await;
    expect_reconnect(http).await;
    let ended = cluster[0].figure(
        "shardcache_connections_ended_total",
        &[("reason", "rebalance")],
    );
    assert_eq!(ended.await as usize, connects.load(Relaxed));
}

#[tokio::test]
async fn clients_reconnect_after_a_returned_node_has_copied_its_slots() {
    let options = Options::default().setting("handoff.bytes_per_second_max", "1MiB");
    let mut cluster = Cluster::start(3, options).await;
    cluster.wait_until_safe().await;
    let address = cluster[0].addresses().http;
    // Copying them takes longer than the delay of the rebalancing.
    for number in 0..50 {
        let target = format!("/v1/keys/{number}?timeout=30s");
        let stored = http::request(address, "PUT", &target, &[], &[b'x'; 500_000]).await;
        assert_eq!(stored.expect("a response").status, 204);
    }
    cluster[2].kill9();
    cluster[2].restart().await;
    // The start of the cluster can cause an earlier reconnect.
    for _ in 0..2 {
        expect_reconnect(PersistentConnection::open(address).await).await;
        if cluster[2]
            .http("/readyz?copied")
            .await
            .expect("a response")
            .status
            == 200
        {
            return;
        }
    }
    panic!("the clients have reconnected too early");
}
