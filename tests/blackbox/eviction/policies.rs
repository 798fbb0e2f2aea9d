//! `server.cache.eviction`: nodes that may evict only entries with an expiry, or no entries.

use futures_util::future::join_all;
use shard_cache_client::{CallOptions, ClientError, Ttl};
use tonic::Code;

use super::{evicted, is_hit, set};
use crate::{
    harness::{Cluster, LaunchOptions, NodeProcess, Options, PATIENCE, http, met, until},
    resp::Connection,
};

const OOM: &str =
    "-OOM command not allowed when used memory > 'maxmemory'. See server.cache.eviction.";
const CAPACITY: usize = 20;

fn launch(name: &str, members: usize, eviction: &str, capacity: usize) -> LaunchOptions {
    LaunchOptions::new(name, members)
        .setting("server.cache.eviction", eviction)
        .setting("server.cache.capacity", capacity)
}

async fn until_figure(node: &NodeProcess, name: &str, expected: usize) {
    until(name, PATIENCE, async || {
        let figure = node.metric(name, &[]).await?;
        met(figure == expected as u64, figure)
    })
    .await;
}

/// Waits until every node has `count` entries.
async fn until_entries(cluster: &Cluster, count: usize) {
    for node in cluster.nodes() {
        until_figure(node, "shardcache_entries", count).await;
    }
}

/// Starts a cluster, and waits until no slot is changing its owners.
async fn start_settled(nodes: usize, options: Options) -> Cluster {
    let cluster = Cluster::start(nodes, options).await;
    if nodes > 1 {
        cluster.wait_until_safe().await;
    }
    cluster
}

/// Starts nodes that may not evict, and uses up their memory to the last byte.
async fn without_free_memory(nodes: usize) -> Cluster {
    let options = Options::default()
        .setting("server.cache.eviction", "noeviction")
        .setting("server.cache.max_value_size", "64KiB")
        .setting("server.cache.max_memory", "1MiB");
    let cluster = start_settled(nodes, options).await;
    let (client, mut redis) = (cluster.client(0).await, Connection::to(&cluster[0]).await);
    let sent = "SET text old\r\nRPUSH list a b c d\r\nSADD set a b\r\n";
    redis.expect(sent, "+OK\r\n:4\r\n:2\r\n").await;
    for number in 10..26 {
        set(&client, number, vec![7; 63 << 10].into()).await;
    }
    set(&client, 0, "".into()).await;
    let used = cluster[0].figure("shardcache_memory_used_bytes", &[]).await;
    let free = (1 << 20) - usize::try_from(used).expect("it is small");
    set(&client, 0, vec![7; free].into()).await;
    for node in cluster.nodes() {
        until_figure(node, "shardcache_memory_used_bytes", 1 << 20).await;
    }
    cluster
}

/// Checks the errors of all protocols at one node.
async fn expect_rejections(node: &NodeProcess) {
    let mut redis = Connection::to(node).await;
    let commands = [
        "SET new v",
        "SET text longer",
        "APPEND text x",
        "RPUSH list e",
        "HSET hash field v",
        "MSET one 1 two 2",
        "EVAL \"return redis.call('INCR', KEYS[1])\" 1 counter",
    ];
    for command in commands {
        assert_eq!(redis.line(command).await, OOM, "{command}");
    }
    let sent = "SET a 1\r\nSET b 1\r\nSET text old\r\nSET c 1\r\nGET text\r\nEXISTS a hash\r\n";
    let expected = format!("{OOM}\r\n{OOM}\r\n+OK\r\n{OOM}\r\n$3\r\nold\r\n:0\r\n");
    redis.expect(sent, expected).await;

    let (client, options) = (node.client().await, CallOptions::default());
    let written = client.set("new", "v".into(), Ttl::Never, &options).await;
    let Err(ClientError::Rejected { code, message }) = written else {
        panic!("{written:?}");
    };
    assert_eq!(code, Code::ResourceExhausted);
    assert!(message.contains("server.cache.eviction"), "{message}");

    let response = http::request(node.addresses().http, "PUT", "/v1/keys/new", &[], b"v").await;
    let response = response.expect("a response");
    assert_eq!(
        (response.status, response.header("retry-after")),
        (507, None)
    );
    assert!(String::from_utf8_lossy(&response.body).contains(r#""reason":"out_of_memory""#));
    let counted = node
        .figure("shardcache_writes_out_of_memory_total", &[])
        .await;
    assert!(counted >= 12, "{counted}");
}

async fn rejects_only_writes_that_grow(nodes: usize) {
    let cluster = without_free_memory(nodes).await;
    for node in cluster.nodes() {
        expect_rejections(node).await;
    }
    for node in cluster.nodes() {
        // An owner that is late for one of the first writes gets a hint.
        until("no hint is pending", PATIENCE, async || {
            let pending = node.metric("shardcache_hints_pending", &[]).await?;
            met(pending == 0, pending)
        })
        .await;
        assert_eq!(node.figure("shardcache_tombstones", &[]).await, 0);
        assert_eq!(
            node.figure("shardcache_memory_used_bytes", &[]).await,
            1 << 20
        );
    }
    let mut redis = Connection::to(&cluster[0]).await;
    let long = "x".repeat(1000);
    let sent = format!("EXPIRE text 1000\r\nSREM set a\r\nRPUSH list {long}\r\nLPOP list\r\n");
    redis
        .expect(sent, format!(":1\r\n:1\r\n{OOM}\r\n$1\r\na\r\n"))
        .await;
    assert_eq!(redis.line("DEL key-10").await, ":1");
    until_entries(&cluster, 19).await;
    assert_eq!(redis.line("SET new v").await, "+OK");
    for node in cluster.nodes() {
        assert_eq!(evicted(node, "memory").await, 0);
    }
}

#[tokio::test]
async fn one_node_without_eviction_rejects_only_writes_that_grow() {
    rejects_only_writes_that_grow(1).await;
}

#[tokio::test]
async fn three_nodes_without_eviction_reject_only_writes_that_grow() {
    rejects_only_writes_that_grow(3).await;
}

#[tokio::test]
async fn updates_that_do_not_grow_succeed_among_rejected_updates_of_the_same_key() {
    let cluster = without_free_memory(3).await;
    let cluster = &cluster;
    let clients = (0..12).map(|number| async move {
        let mut redis = Connection::to(&cluster[number % 3]).await;
        let (command, expected) = match number % 2 {
            0 => ("APPEND text x", OOM),
            _ => ("SETRANGE text 0 new", ":3"),
        };
        let mut exact = 0;
        while exact < 10 {
            // Competing coordinators can leave the outcome of any update unknown.
            let reply = redis.line(command).await;
            if !reply.contains("outcome not known") {
                assert_eq!(reply, expected, "{command}");
                exact += 1;
            }
        }
    });
    let finished = tokio::time::timeout(PATIENCE, join_all(clients)).await;
    finished.expect("all updates end");
    let mut redis = Connection::to(&cluster[0]).await;
    redis.expect("GET text\r\n", "$3\r\nnew\r\n").await;
}

#[tokio::test]
async fn rejected_updates_leave_no_promises_that_block_deletes() {
    let options = Options::default()
        .setting("server.cache.eviction", "none")
        .setting("server.cache.capacity", 1)
        .setting("updates.promises_max", 4);
    let cluster = Cluster::start(1, options).await;
    let mut redis = Connection::to(&cluster[0]).await;
    assert_eq!(redis.line("INCR kept").await, ":1");
    for number in 0..20 {
        assert_eq!(redis.line(&format!("INCR {number}")).await, OOM);
    }
    assert_eq!(cluster[0].figure("shardcache_promises", &[]).await, 0);
    assert_eq!(redis.line("DEL kept").await, ":1");
}

#[tokio::test]
async fn only_entries_with_an_expiry_are_evicted() {
    for nodes in [1, 3] {
        let options = Options::default()
            .setting("server.cache.eviction", "volatile-lru")
            .setting("server.cache.capacity", CAPACITY);
        let cluster = start_settled(nodes, options).await;
        let (client, mut redis) = (cluster.client(0).await, Connection::to(&cluster[0]).await);
        for number in 0..CAPACITY {
            for other in 0..3 {
                let command = format!("SET {number}-{other} v EX 1000");
                assert_eq!(redis.line(&command).await, "+OK");
            }
            set(&client, number, "v".into()).await;
        }
        for node in cluster.nodes() {
            until("the node has evicted", PATIENCE, async || {
                let evicted = evicted(node, "capacity").await;
                met(evicted >= 3 * CAPACITY as u64, evicted)
            })
            .await;
        }
        assert_eq!(redis.line("SET new v EX 1000").await, OOM);
        for number in 0..CAPACITY {
            assert!(is_hit(&client, number).await, "key {number}");
        }
    }
}

#[tokio::test]
async fn a_write_that_only_one_owner_stores_may_be_applied() {
    let nodes = [("n1", 1), ("n2", 1), ("n3", CAPACITY)];
    let cluster = Cluster::launch(nodes.map(|(name, max)| launch(name, 2, "none", max))).await;
    cluster.wait_until_safe().await;
    let mut redis = Connection::to(&cluster[0]).await;
    assert_eq!(redis.line("SET first v").await, "+OK");
    until_entries(&cluster, 1).await;
    let mut reply = redis.line("SET second v").await;
    assert!(reply.contains("may be applied"), "{reply}");
    // If n3 stalls until its link closes, the reply is true although no owner stores the value.
    until("n3 has stored the value", PATIENCE, async || {
        if reply == "+OK" || reply.contains("1 of 2 owners stored it") {
            return Ok(());
        }
        reply = redis.line("SET second v").await;
        Err(reply.clone())
    })
    .await;
    // Hints bring the value to the owners without room.
    until_entries(&cluster, 2).await;
    redis.expect("GET second\r\n", "$1\r\nv\r\n").await;
    // The coordinator completes an update that one owner has stored.
    assert_eq!(redis.line("INCR third").await, ":1");
    until_entries(&cluster, 3).await;
}

#[tokio::test]
async fn a_node_that_joins_copies_all_entries_even_above_its_limit() {
    let launches = ["n1", "n2"].map(|name| launch(name, 2, "none", CAPACITY));
    let mut old = Cluster::launch(launches).await;
    let client = old.client(0).await;
    for number in 0..CAPACITY {
        set(&client, number, "v".into()).await;
    }
    let new = launch("n3", 2, "none", CAPACITY / 4).seed(old[0].addresses().peer);
    let new = new.start().await;
    until_figure(&new, "shardcache_entries", CAPACITY).await;
    let client = new.client().await;
    until("n3 has joined", PATIENCE, async || {
        let response = client.safe_to_stop().await.map_err(|it| it.to_string())?;
        met(response.safe, format!("{:?}", response.reasons))
    })
    .await;
    assert_eq!(Connection::to(&new).await.line("SET new v").await, OOM);
    old[0].kill9();
    for number in 0..CAPACITY {
        assert!(is_hit(&client, number).await, "key {number}");
    }
    assert_eq!(evicted(&new, "capacity").await, 0);
}
