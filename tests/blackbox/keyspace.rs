//! Scans and flushes of all keys, over all protocols.

use std::collections::BTreeSet;

use shard_cache_client::{CallOptions, Client, Ttl, Value};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufStream},
    net::TcpStream,
};

use crate::harness::{Cluster, Options, PATIENCE, http};

const KEYS: usize = 1500;

async fn set_keys(client: &Client, prefix: &str, count: usize) {
    let item = |index| {
        let (key, value) = (format!("{prefix}{index}"), Value::from("v"));
        (key, value, Ttl::Never)
    };
    for first in (0..count).step_by(500) {
        let items = (first..count.min(first + 500)).map(item).collect();
        let results = client.set_many(items, &CallOptions::default()).await;
        for result in results.expect("the cluster answers") {
            result.expect("it is stored");
        }
    }
}

async fn listed(client: &Client, prefix: &str) -> BTreeSet<String> {
    let mut scan = client.scan(prefix, &CallOptions::default());
    let mut keys = BTreeSet::new();
    while let Some(page) = scan.next_page().await.expect("a page") {
        keys.extend(page);
    }
    keys
}

#[tokio::test]
async fn keys_are_listed_and_flushed_over_every_protocol() {
    let cluster = Cluster::start(3, Options::default()).await;
    let client = cluster.client(0).await;
    set_keys(&client, "a:", KEYS).await;
    set_keys(&client, "b:", 3).await;
    let expected: BTreeSet<_> = (0..KEYS).map(|index| format!("a:{index}")).collect();
    assert_eq!(listed(&cluster.client(1).await, "a:").await, expected);
    let lines = cluster[2].run("keys b:").await.exits(0);
    let lines: BTreeSet<_> = lines.stdout.lines().collect();
    assert_eq!(lines, BTreeSet::from(["b:0", "b:1", "b:2"]));

    let ask = async |cluster: &Cluster, node: usize, method: &str, target: &str| {
        let at = cluster[node].addresses().http;
        let response = http::request(at, method, target, &[], b"").await;
        response.expect("an answer")
    };
    let page = ask(&cluster, 0, "GET", "/v1/keys?prefix=a%3A&limit=10")
        .await
        .json();
    let next = page["next_cursor"].as_str().expect("there are more");
    assert_eq!(page["keys"].as_array().map(Vec::len), Some(10), "{page}");
    let target = format!("/v1/keys?prefix=a%3A&limit=1000&cursor={next}");
    let rest = ask(&cluster, 1, "GET", &target).await.json();
    assert!(
        rest["keys"].as_array().is_some_and(|keys| keys.len() > 500),
        "{rest}"
    );
    let refused = ask(&cluster, 0, "GET", "/v1/keys?limit=1001").await;
    assert!(
        refused.text().contains("server.limits.max_batch_items"),
        "{}",
        refused.text()
    );

    // A node that misses the flush must not bring the keys back.
    cluster[2].freeze();
    assert_eq!(
        ask(&cluster, 1, "POST", "/v1/flush?timeout=10s")
            .await
            .status,
        204
    );
    client
        .set("new", Value::from("v"), Ttl::Never, &CallOptions::default())
        .await
        .expect("it is stored");
    cluster[2].thaw();
    cluster.wait_until_ready().await;
    for node in 0..3 {
        let client = cluster.client(node).await;
        assert_eq!(
            listed(&client, "").await,
            BTreeSet::from(["new".to_owned()])
        );
        let read = client.get("a:7", &CallOptions::default()).await;
        assert_eq!(read.expect("an answer").hit, None);
    }
    cluster[0]
        .run("flush")
        .await
        .exits(2)
        .complains(&["database 0"]);
    assert_eq!(listed(&client, "n").await.len(), 1);
    cluster[0]
        .run("flush --yes")
        .await
        .exits(0)
        .says(&["database 0", "FLUSHALL"]);
    client
        .flush(&CallOptions::default())
        .await
        .expect("nothing is there");
    assert_eq!(listed(&client, "").await, BTreeSet::new());
}

/// Sends a Redis command. Returns its response, which must be a single line, without the line end.
pub(crate) async fn ask_redis(connection: &mut BufStream<TcpStream>, command: &str) -> String {
    let line = format!("{command}\r\n");
    let sent = connection.write_all(line.as_bytes()).await;
    sent.expect("it is sent");
    connection.flush().await.expect("it is sent");
    let mut response = String::new();
    let read = tokio::time::timeout(PATIENCE, connection.read_line(&mut response));
    read.await.expect("an answer").expect("an answer");
    response.trim_end().to_owned()
}

#[tokio::test]
async fn every_node_counts_keys_written_through_another_one() {
    const KEYS: usize = 150;
    let cluster = Cluster::shared().await;
    let mut nodes = Vec::new();
    for node in 0..3 {
        let connected = TcpStream::connect(cluster[node].addresses().grpc).await;
        let mut connection = BufStream::new(connected.expect("the port accepts connections"));
        // No other test uses this database.
        assert_eq!(ask_redis(&mut connection, "SELECT 9").await, "+OK");
        nodes.push(connection);
    }
    for key in 0..KEYS {
        let set = format!("SET k{key} v");
        assert_eq!(ask_redis(&mut nodes[key % 3], &set).await, "+OK");
        let count = ask_redis(&mut nodes[(key + 1) % 3], "DBSIZE").await;
        assert_eq!(count, format!(":{}", key + 1));
    }
    for key in 1..KEYS {
        let delete = format!("DEL k{key}");
        assert_eq!(ask_redis(&mut nodes[key % 3], &delete).await, ":1");
        let count = ask_redis(&mut nodes[(key + 1) % 3], "DBSIZE").await;
        assert_eq!(count, format!(":{}", KEYS - key));
    }
    assert_eq!(ask_redis(&mut nodes[0], "FLUSHDB").await, "+OK");
    for connection in &mut nodes {
        assert_eq!(ask_redis(connection, "DBSIZE").await, ":0");
    }
}
