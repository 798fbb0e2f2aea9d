//! With `cluster.key_hash: redis`, each node is the primary of its own ranges of hash slots.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use shard_cache::key::hash_slot;
use shard_cache_launcher::free_port;
use tempfile::TempDir;

use super::discovery::Client;
use crate::harness::{Cluster, LaunchOptions, PATIENCE, met, until};

const KEYS: usize = 200;

/// The cluster port of the primary of each range, by the range's last hash slot.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Primaries(pub(super) BTreeMap<u64, u16>);

impl Primaries {
    pub(super) async fn at(port: u16) -> Self {
        let reply = Client::to(port).await.ask("CLUSTER SLOTS").await;
        let range = |it: &serde_json::Value| {
            Some((it[1].as_u64()?, u16::try_from(it[2][1].as_u64()?).ok()?))
        };
        Self(
            reply
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(range)
                .collect(),
        )
    }

    fn of(&self, key: &str) -> u16 {
        *self
            .0
            .range(u64::from(hash_slot(key.as_bytes()))..)
            .next()
            .expect("all slots are covered")
            .1
    }

    /// A key of this primary.
    pub(super) fn key_of(&self, port: u16) -> String {
        keys()
            .find(|it| self.of(it) == port)
            .expect("each primary has keys")
    }
}

fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("key:{number}"))
}

pub(super) fn moved(key: &str, port: u16) -> serde_json::Value {
    json!(format!(
        "-MOVED {} 127.0.0.1:{port}",
        hash_slot(key.as_bytes())
    ))
}

/// Returns the cluster ports too.
async fn four_nodes(directories: &TempDir) -> (Cluster, [u16; 4]) {
    let ports = [(); 4].map(|()| free_port().expect("a free port"));
    let launches = ports.iter().enumerate().map(|(index, port)| {
        LaunchOptions::new(&format!("n{index}"), 4)
            .setting("cluster.key_hash", "redis")
            .setting("server.resp.cluster_port", port)
            .setting("server.resp.keyspace_events", "KE$")
            .setting("server.gossip.profile", "wan")
            // On a busy machine, a node is otherwise left out now and then.
            .setting("server.peer.stall_timeout", "30s")
            .setting("node.drain_timeout", "10m")
            .setting("node.drain_notice", "5m")
            // With a data directory, a node stays in the ring when it stops.
            .setting(
                "persistence.dir",
                directories.path().join(index.to_string()).display(),
            )
    });
    let cluster = Cluster::launch(launches).await;
    let mut client = Client::to(cluster[0].addresses().grpc.port()).await;
    for key in keys() {
        assert_eq!(client.ask(&format!("SET {key} 1")).await, "+OK");
    }
    (cluster, ports)
}

/// Waits until these nodes name each other as the primaries, and each key is counted once.
async fn agreed_primaries(ports: &[u16]) -> Primaries {
    until("the nodes agree on the primaries", PATIENCE, async || {
        let (first, mut count) = (Primaries::at(ports[0]).await, 0);
        met(
            BTreeSet::from_iter(first.0.values()) == BTreeSet::from_iter(ports),
            format!("{:?}", first.0),
        )?;
        for port in ports {
            met(Primaries::at(*port).await == first, port)?;
            count += Client::to(*port)
                .await
                .ask("DBSIZE")
                .await
                .as_u64()
                .unwrap_or_default();
        }
        met(count == KEYS as u64, count).map(|()| first)
    })
    .await
}

async fn scan(port: u16) -> BTreeSet<String> {
    let (mut client, mut found, mut cursor) =
        (Client::to(port).await, BTreeSet::new(), "0".to_owned());
    loop {
        let page = client.ask(&format!("SCAN {cursor}")).await;
        found.extend(
            page[1]
                .as_array()
                .expect("keys")
                .iter()
                .filter_map(|it| it.as_str().map(str::to_owned)),
        );
        page[0].as_str().expect("a cursor").clone_into(&mut cursor);
        if cursor == "0" {
            return found;
        }
    }
}

#[tokio::test]
async fn each_node_serves_lists_and_announces_the_keys_of_its_ranges() {
    let directories = TempDir::new().expect("a directory");
    let (cluster, ports) = four_nodes(&directories).await;
    let (primaries, client_port) = (
        agreed_primaries(&ports).await,
        cluster[0].addresses().grpc.port(),
    );
    assert_eq!(Primaries::at(client_port).await, primaries);
    assert_eq!(scan(client_port).await, keys().collect());
    for port in ports {
        let own = BTreeSet::from_iter(keys().filter(|it| primaries.of(it) == port));
        assert_eq!(scan(port).await, own);
        let mut client = Client::to(port).await;
        assert_eq!(
            client.ask("KEYS *").await.as_array().map(Vec::len),
            Some(own.len())
        );
        assert_eq!(client.ask("ROLE").await[0], "master");
        assert_eq!(
            client
                .text("CLUSTER NODES")
                .await
                .matches("master - ")
                .count(),
            ports.len()
        );
    }

    let (mut client, own, foreign) = (
        Client::to(ports[0]).await,
        primaries.key_of(ports[0]),
        primaries.key_of(ports[1]),
    );
    assert_eq!(client.ask(&format!("GET {own}")).await, "1");
    for command in [
        format!("GET {foreign}"),
        format!("INCR {foreign}"),
        format!("EVAL return 1 {foreign}"),
    ] {
        assert_eq!(
            client.ask(&command).await,
            moved(&foreign, ports[1]),
            "{command}"
        );
    }
    assert_eq!(
        client.ask(&format!("MGET {foreign} {own}")).await,
        json!(["1", "1"])
    );

    client.ask("PSUBSCRIBE __key*").await;
    let mut writer = Client::to(client_port).await;
    for key in [&foreign, &own] {
        writer.ask(&format!("SET {key} 2")).await;
    }
    assert_eq!(client.next().await[2], format!("__keyspace@0__:{own}"));
    assert_eq!(client.next().await[3], own);
}

#[tokio::test]
async fn the_next_owner_becomes_the_primary_when_a_node_stops_or_fails() {
    let directories = TempDir::new().expect("a directory");
    let (mut cluster, ports) = four_nodes(&directories).await;
    let before = agreed_primaries(&ports).await;
    let (mut stale, key) = (Client::to(ports[3]).await, before.key_of(ports[3]));
    cluster[3].terminate();
    let after = agreed_primaries(&ports[..3]).await;
    assert!(keys().all(|it| before.of(&it) == ports[3] || before.of(&it) == after.of(&it)));
    until("the stopping node redirects", PATIENCE, async || {
        let reply = stale.ask(&format!("GET {key}")).await;
        met(reply == moved(&key, after.of(&key)), reply)
    })
    .await;
    assert_eq!(
        Client::to(after.of(&key))
            .await
            .ask(&format!("GET {key}"))
            .await,
        "1"
    );

    let (mut go_redis, own) = (Client::to(ports[0]).await, after.key_of(ports[0]));
    go_redis
        .ask("CLIENT SETINFO LIB-NAME go-redis(,go1.25)")
        .await;
    cluster[2].kill9();
    agreed_primaries(&ports[..2]).await;
    assert_eq!(
        go_redis.ask(&format!("GET {own}")).await,
        moved(&own, ports[0])
    );
    assert_eq!(go_redis.ask(&format!("GET {own}")).await, "1");
}
