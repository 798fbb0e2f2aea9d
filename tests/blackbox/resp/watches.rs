//! What WATCH counts as a change, also while marks replace the versions of removed values.

use shard_cache_client::CallOptions;

use super::Connection;
use crate::harness::{Cluster, Options, PATIENCE, met, until};

const DROPPED: &str = "shardcache_tombstones_dropped_total";

/// Starts nodes whose keys all share one mark. About 300 tombstones fit into their limit.
async fn start(nodes: usize, options: Options) -> Cluster {
    let options = options
        .setting("cluster.slots", 1)
        .setting("tombstones.bytes_max", "32KiB");
    let cluster = Cluster::start(nodes, options).await;
    if nodes > 1 {
        cluster.wait_until_safe().await;
    }
    cluster
}

/// Deletes other keys, and waits until each node has replaced its oldest tombstones by a mark.
async fn raise_marks(cluster: &Cluster) {
    let mut dropped = Vec::new();
    for node in cluster.nodes() {
        dropped.push(node.figure(DROPPED, &[]).await);
    }
    let client = cluster.client(0).await;
    for number in 0..110 {
        let deleted = client
            .delete(&format!("other-{number}"), &CallOptions::default())
            .await;
        deleted.expect("an answer");
    }
    for (node, before) in cluster.nodes().iter().zip(dropped) {
        until("a higher mark", PATIENCE, async || {
            let dropped = node.metric(DROPPED, &[]).await?;
            met(dropped > before, dropped)
        })
        .await;
    }
}

async fn watching(cluster: &Cluster, key: &str) -> Connection {
    let mut watcher = Connection::to(&cluster[0]).await;
    watcher.expect(format!("WATCH {key}\r\n"), "+OK\r\n").await;
    watcher
}

#[tokio::test]
async fn only_changes_abort_a_transaction() {
    let cluster = Cluster::shared().await;
    let mut other = Connection::to(&cluster[1]).await;
    other.expect("SET rewrite:lock a\r\n", "+OK\r\n").await;
    for (key, commands, is_change) in [
        ("lock", &["SET rewrite:lock b NX"][..], false),
        ("none", &["DEL rewrite:none", "LPOP rewrite:none"], false),
        ("lock", &["SET rewrite:lock a"], true),
        (
            "brief",
            &[
                "MULTI",
                "MSET rewrite:brief 1 rewrite:b 1",
                "DEL rewrite:brief",
                "EXEC",
            ],
            true,
        ),
    ] {
        let watcher = watching(&cluster, &format!("rewrite:{key}")).await;
        let mut other = Connection::to(&cluster[1]).await;
        for command in commands {
            other.line(command).await;
        }
        let is_executed = commits(watcher, "SET rewrite:result 1").await;
        assert_eq!(is_executed, !is_change, "{commands:?}");
    }
}

#[tokio::test]
async fn a_transaction_that_deletes_an_evicted_key_aborts_no_other() {
    let options = Options::default().setting("server.cache.capacity", 10);
    let cluster = Cluster::start(3, options).await;
    cluster.wait_until_safe().await;
    let mut other = Connection::to(&cluster[1]).await;
    for number in 0..100 {
        (other.expect(format!("SET page{number} v\r\n"), "+OK\r\n")).await;
    }
    let watcher = watching(&cluster, "page0").await;
    other.expect("DEL page0 page99\r\n", ":1\r\n").await;
    assert!(commits(watcher, "SET result 1").await);
}

/// Whether a transaction with this command is executed.
async fn commits(mut watcher: Connection, command: &str) -> bool {
    watcher
        .expect(
            format!("MULTI\r\n{command}\r\nEXEC\r\n"),
            "+OK\r\n+QUEUED\r\n",
        )
        .await;
    let reply = watcher.next_line().await;
    assert!(reply == "*1" || reply == "*-1", "{reply}");
    reply == "*1"
}

#[tokio::test]
async fn exec_fails_if_a_mark_hides_a_value_that_the_client_has_not_read() {
    for nodes in [1, 3] {
        let cluster = start(nodes, Options::default()).await;
        let mut other = Connection::to(&cluster[nodes - 1]).await;
        let (same_key, other_key) = (watching(&cluster, "a").await, watching(&cluster, "b").await);
        let mut flushing = watching(&cluster, "c").await;
        other
            .expect("MSET a 1 b 1 c 1\r\nDEL a b c\r\n", "+OK\r\n:3\r\n")
            .await;
        raise_marks(&cluster).await;
        let mut committed = vec![
            commits(same_key, "SET a 2").await,
            commits(other_key, "SET copy 2").await,
        ];
        flushing.expect("FLUSHDB\r\n", "+OK\r\n").await;
        committed.push(commits(flushing, "SET c 2").await);
        assert_eq!(committed, [false; 3], "{nodes} nodes");
    }
}

#[tokio::test]
async fn a_client_that_is_slower_than_the_marks_does_not_starve() {
    let cluster = start(3, Options::default()).await;
    until("a commit", PATIENCE, async || {
        let watcher = watching(&cluster, "job").await;
        raise_marks(&cluster).await;
        met(commits(watcher, "SET copy 1").await, "aborted")
    })
    .await;
}

#[tokio::test]
async fn a_client_of_a_full_cache_does_not_starve() {
    let options = Options::default()
        .setting("server.cache.capacity", 200)
        .setting("server.cache.ghosts_max", 200);
    let cluster = start(3, options).await;
    let (mut writer, mut written) = (Connection::to(&cluster[1]).await, 0);
    let forgotten = async || {
        cluster[0]
            .figure("shardcache_ghosts_forgotten_total", &[])
            .await
    };
    until("a commit", PATIENCE, async || {
        let (watcher, before) = (watching(&cluster, "job").await, forgotten().await);
        while forgotten().await == before {
            for _ in 0..10 {
                written += 1;
                writer
                    .expect(format!("SET {written} 1\r\n"), "+OK\r\n")
                    .await;
            }
        }
        met(commits(watcher, "SET copy 1").await, "aborted")
    })
    .await;
}
