//! Invalid traffic: a node of another cluster, and random data on the peer port (the port for other nodes).

use std::net::SocketAddr;

use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use shard_cache_client::{CallOptions, Ttl, Value};
use tokio::{
    io::AsyncWriteExt as _,
    net::{TcpStream, UdpSocket},
};

use crate::harness::{Cluster, LaunchOptions, Options, PATIENCE, met, until};

#[tokio::test]
async fn a_node_of_another_cluster_is_rejected_and_counted() {
    let cluster = Cluster::start(2, Options::default()).await;
    let stranger = LaunchOptions::new("stranger", 1)
        .seed(cluster[0].addresses().peer)
        .setting("cluster.id", "another")
        .setting("cluster.bootstrap_wait", "100ms")
        .start()
        .await;
    until(
        "the stranger forms a cluster of its own",
        PATIENCE,
        async || {
            let health = stranger.health().await?;
            met(health["status"] == "ok", health)
        },
    )
    .await;
    until(
        "its datagrams are refused and counted",
        PATIENCE,
        async || {
            let labels = [("reason", "foreign_cluster")];
            let rejected = cluster[0].metric("shardcache_gossip_rejected_total", &labels);
            let rejected = rejected.await?;
            met(rejected > 1, rejected)
        },
    )
    .await;
    let call = CallOptions::default();
    let strangers = stranger.client().await;
    strangers
        .set("k", Value::from("theirs"), Ttl::Default, &call)
        .await
        .expect("it serves");
    for node in cluster.nodes() {
        let health = node.health().await.expect("an answer");
        assert_eq!(
            (&health["status"], &health["members_known"]),
            (&"ok".into(), &2.into())
        );
        let client = node.client().await;
        assert_eq!(client.get("k", &call).await.expect("an answer").hit, None);
        let own = client
            .set(node.name(), Value::from("ours"), Ttl::Default, &call)
            .await;
        assert_eq!(own.expect("a healthy cluster accepts writes").stored, 2);
    }
    let health = stranger.health().await.expect("an answer");
    assert_eq!(health["members_known"], 1, "{health}");
}

#[tokio::test]
async fn junk_on_the_peer_port_is_harmless() {
    let cluster = Cluster::start(2, Options::default()).await;
    let mut rng = StdRng::seed_from_u64(11);
    for number in 0..50 {
        let mut bytes = vec![0; 16 * 1024];
        rng.fill_bytes(&mut bytes);
        if number % 2 == 0 {
            // Begins with a valid HTTP/2 preface, so that the node treats the connection as one from a peer.
            bytes[..24].copy_from_slice(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        }
        send_junk(cluster[number % 2].addresses().peer, &bytes).await;
    }
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a UDP port");
    until("random datagrams are counted", PATIENCE, async || {
        let mut bytes = [0; 100];
        rng.fill_bytes(&mut bytes);
        let target = cluster[0].addresses().peer;
        socket.send_to(&bytes, target).await.expect("a datagram");
        let labels = [("reason", "junk")];
        let rejected = cluster[0].metric("shardcache_gossip_rejected_total", &labels);
        let rejected = rejected.await?;
        met(rejected > 10, rejected)
    })
    .await;
    // Idle connections to the peer port must be harmless too.
    let mut silent = Vec::new();
    for _ in 0..20 {
        silent.push(
            TcpStream::connect(cluster[0].addresses().peer)
                .await
                .expect("a connection"),
        );
    }
    cluster.wait_until_ready().await;
    for (number, client) in cluster.clients().await.iter().enumerate() {
        let (key, call) = (format!("k{number}"), CallOptions::default());
        let written = client
            .set(&key, Value::from("v"), Ttl::Default, &call)
            .await;
        assert_eq!(written.expect("a healthy cluster accepts writes").stored, 2);
    }
}

/// Sends bytes, and ignores errors, because the node may close the connection at any time.
async fn send_junk(target: SocketAddr, bytes: &[u8]) {
    let mut connection = TcpStream::connect(target).await.expect("a connection");
    let sending = connection.write_all(bytes);
    drop(tokio::time::timeout(PATIENCE, sending).await);
}
