//! Follows the rules of particular cluster clients: rueidis, Lettuce, Valkey GLIDE, Socket.IO's adapter and those for PHP.

use std::{collections::BTreeSet, time::Instant};

use serde_json::json;
use shard_cache_launcher::free_port;

use super::{
    discovery::Client,
    routes::{Primaries, moved},
};
use crate::harness::{Cluster, LaunchOptions, PATIENCE, met, until};

const KEY_HASHES: [&str; 2] = ["xxh3", "redis"];

fn launch(index: usize, key_hash: &str, cluster_port: u16) -> LaunchOptions {
    LaunchOptions::new(&format!("n{index}"), 3)
        .setting("cluster.key_hash", key_hash)
        .setting("server.resp.cluster_port", cluster_port)
        // On a busy machine, a node is otherwise left out now and then.
        .setting("server.peer.stall_timeout", "30s")
}

/// Returns the cluster ports too.
async fn three_nodes(key_hash: &str) -> (Cluster, [u16; 3]) {
    let ports = [(); 3].map(|()| free_port().expect("a free port"));
    let cluster = Cluster::launch((0..3).map(|it| launch(it, key_hash, ports[it]))).await;
    wait_until_usable(&ports).await;
    (cluster, ports)
}

/// Waits until CLUSTER SLOTS at each of these ports names exactly these ports.
async fn wait_until_usable(ports: &[u16]) {
    let expected = BTreeSet::from_iter(ports.iter().map(|it| u64::from(*it)));
    for port in ports {
        let mut client = Client::to(*port).await;
        until("the nodes name each other", PATIENCE, async || {
            let reply = client.ask("CLUSTER SLOTS").await;
            let ranges = reply.as_array().into_iter().flatten();
            let nodes = ranges.filter_map(|it| it.as_array()).flatten();
            let listed = BTreeSet::from_iter(nodes.filter_map(|it| it[1].as_u64()));
            met(listed == expected, format!("{listed:?}"))
        })
        .await;
    }
}

async fn epoch(port: u16) -> u64 {
    let info = Client::to(port).await.text("CLUSTER INFO").await;
    let mut lines = info.lines();
    let epoch = lines.find_map(|it| it.strip_prefix("cluster_my_epoch:")?.parse().ok());
    epoch.expect("an epoch")
}

/// The sum of the replies of these ports to a PUBSUB command. Each connection first sends `greeting`.
async fn sum(ports: &[u16], greeting: &str, command: &str) -> u64 {
    let mut sum = 0;
    for port in ports {
        let mut client = Client::to(*port).await;
        client.ask(greeting).await;
        let reply = client.ask(&format!("PUBSUB {command}")).await;
        let names = reply.as_array().map(|it| it.len() as u64);
        let count = reply.as_u64().or(reply[1].as_u64()).or(names);
        sum += count.expect("a count or a list");
    }
    sum
}

#[tokio::test]
async fn the_redis_port_describes_no_cluster() {
    for key_hash in KEY_HASHES {
        let [port, cluster_port] = [(); 2].map(|()| free_port().expect("a free port"));
        let launch = launch(0, key_hash, cluster_port).setting("server.resp.port", port);
        let _node = launch.start().await;
        let mut client = Client::to(port).await;
        for name in ["SLOTS", "SHARDS", "NODES", "INFO", "MYID"] {
            let reply = client.ask(&format!("CLUSTER {name}")).await;
            assert_eq!(reply, "-ERR This instance has cluster support disabled");
        }
        assert_eq!(client.ask("ROLE").await[0], "master");
        client.ask("ALLKEYS").await;
        assert_ne!(
            client.ask("CLUSTER SLOTS").await,
            "-ERR This instance has cluster support disabled"
        );
    }
}

#[tokio::test]
async fn the_replies_of_all_nodes_count_each_subscriber_once() {
    for key_hash in KEY_HASHES {
        let (cluster, ports) = three_nodes(key_hash).await;
        let client_ports = [0, 1, 2].map(|it| cluster[it].addresses().grpc.port());
        let mut subscribers = Vec::new();
        for (port, commands) in [
            (ports[0], &["SUBSCRIBE a", "PSUBSCRIBE b*"][..]),
            (
                client_ports[1],
                &["SUBSCRIBE a", "SUBSCRIBE c", "SSUBSCRIBE d"],
            ),
        ] {
            let mut client = Client::to(port).await;
            for command in commands {
                client.ask(command).await;
            }
            subscribers.push(client);
        }
        for (command, expected) in [
            ("NUMSUB a", 2),
            ("NUMPAT", 1),
            ("CHANNELS c*", 1),
            ("SHARDNUMSUB d", 1),
            ("SHARDCHANNELS", 1),
        ] {
            assert_eq!(sum(&ports, "PING", command).await, expected, "{command}");
            let standalone = sum(&client_ports[2..], "PING", command).await;
            assert_eq!(standalone, expected, "{command}");
        }
        let primaries = Vec::from_iter(Primaries::at(ports[0]).await.0.into_values());
        assert_eq!(sum(&primaries, "PING", "NUMSUB a").await, 2);
        let node_redis = "CLIENT SETINFO LIB-NAME node-redis";
        assert_eq!(sum(&primaries, node_redis, "NUMSUB a").await, 2);
        if key_hash == "xxh3" {
            assert_eq!(sum(&client_ports, "READONLY", "NUMSUB a").await, 2);
        }
    }
}

#[tokio::test]
async fn cluster_nodes_lists_a_peer_that_has_crashed_or_left() {
    for (key_hash, is_graceful) in [("xxh3", true), ("redis", false)] {
        let (mut cluster, ports) = three_nodes(key_hash).await;
        if is_graceful {
            cluster[2].terminate();
            cluster[2].ended(PATIENCE).await;
        } else {
            cluster[2].kill9();
        }
        wait_until_usable(&ports[..2]).await;
        let (mut client, address) = (Client::to(ports[0]).await, format!(":{}@0", ports[2]));
        let lines = client.text("CLUSTER NODES").await;
        assert!(
            lines.contains(&format!("{address} slave,fail - ")),
            "{lines}"
        );
        let info = client.text("CLUSTER INFO").await;
        assert!(info.contains("cluster_known_nodes:3\r\n"), "{info}");

        cluster[2].restart().await;
        wait_until_usable(&ports).await;
        let lines = client.text("CLUSTER NODES").await;
        assert!(
            lines.lines().count() == 3 && !lines.contains("fail"),
            "{lines}"
        );
    }
}

#[tokio::test]
async fn a_client_is_redirected_to_a_new_address_only_after_it_has_got_that_address() {
    let (cluster, ports) = three_nodes("redis").await;
    let mut client = Client::to(ports[0]).await;
    let new_port = free_port().expect("a free port");
    let launch = launch(3, "redis", new_port).seed(cluster[0].addresses().peer);
    let asked = Instant::now();
    client.ask("CLUSTER NODES").await;
    let _new = launch.start().await;
    wait_until_usable(&[&ports[..], &[new_port]].concat()).await;
    let key = Primaries::at(ports[0]).await.key_of(new_port);
    until("the node has given up the key", PATIENCE, async || {
        client.ask(&format!("SET {key} 1")).await;
        let keys = client.ask("KEYS *").await;
        met(keys == json!([]), keys)
    })
    .await;
    let reply = client.ask(&format!("GET {key}")).await;
    // On a very busy machine, the list may have expired.
    assert!(reply == "1" || asked.elapsed().as_secs() >= 30, "{reply}");
    client.ask("CLUSTER NODES").await;
    assert_eq!(
        client.ask(&format!("GET {key}")).await,
        moved(&key, new_port)
    );
}

#[tokio::test]
async fn three_nodes_have_three_ranges_and_a_new_epoch_for_other_ranges_or_another_process() {
    let (mut cluster, ports) = three_nodes("redis").await;
    let ends = Vec::from_iter(Primaries::at(ports[0]).await.0.into_keys());
    assert_eq!(ends.len(), 3, "{ends:?}");
    let before = [epoch(ports[0]).await, epoch(ports[2]).await];
    cluster[2].kill9();
    wait_until_usable(&ports[..2]).await;
    assert!(epoch(ports[0]).await > before[0]);
    cluster[2].restart().await;
    assert!(epoch(ports[2]).await > before[1]);
}
