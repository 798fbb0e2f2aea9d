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
    Cluster, Options, PATIENCE, http::PersistentConnection, node::client_options, until,
};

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
    let mut http = PersistentConnection::open(addresses.http).await;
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
    until("HTTP reconnects", PATIENCE, async || {
        http.send("GET /livez HTTP/1.1\r\nHost: localhost:80\r\n\r\n")
            .await;
        let response = http.response().await;
        response
            .header("connection")
            .map(drop)
            .ok_or("kept alive".to_owned())
    })
    .await;
    http.ended().await;
    let ended = cluster[0].figure(
        "shardcache_connections_ended_total",
        &[("reason", "rebalance")],
    );
    assert_eq!(ended.await as usize, connects.load(Relaxed));
}
