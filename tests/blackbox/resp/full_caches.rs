//! What a nearly full cache keeps and frees. `tests/nearly_full.py` checks its resident memory.

use std::ops::Range;

use super::Connection;
use crate::harness::{Cluster, Options, PATIENCE, met, until};

async fn set_all(connection: &mut Connection, numbers: Range<usize>) {
    let commands = String::from_iter(numbers.clone().map(|it| format!("SET key{it} v\r\n")));
    connection
        .expect(commands, "+OK\r\n".repeat(numbers.len()))
        .await;
}

#[tokio::test]
async fn popular_keys_survive_the_loss_of_the_node_that_has_served_them() {
    let options = Options::default()
        .setting("server.cache.capacity", 600)
        .setting("server.cache.ghosts_max", 100);
    let mut cluster = Cluster::start(3, options).await;
    cluster.wait_until_safe().await;
    let mut connection = Connection::to(&cluster[0]).await;
    set_all(&mut connection, 0..500).await;
    let reads = String::from_iter((300..400).map(|it| format!("GET key{it}\r\n")));
    let hits = "$1\r\nv\r\n".repeat(100);
    // The counts 1, 3 and 7 of each key are reported to both other owners, but only after the node has noticed that it is
    // half full. The key 499 shows when that has happened.
    for (reads, hits, reports) in [("GET key499\r\n", "$1\r\nv\r\n", 1), (&reads, &hits, 600)] {
        until("the reports", PATIENCE, async || {
            connection.expect(reads, hits).await;
            let reported = cluster[0]
                .metric("shardcache_popular_reported_total", &[])
                .await?;
            met(reported >= reports, reported)
        })
        .await;
    }
    for first in (500..2000).step_by(100) {
        set_all(&mut connection, first..first + 100).await;
        connection.expect(&reads, &hits).await;
    }
    cluster[0].kill9();
    Connection::to(&cluster[1])
        .await
        .expect(&reads, &hits)
        .await;
}

#[tokio::test]
async fn hints_give_way_to_entries_that_may_not_be_evicted() {
    let options = Options::default()
        .setting("server.cache.max_memory", "64MiB")
        .setting("server.cache.eviction", "none");
    let mut cluster = Cluster::start(3, options).await;
    cluster.wait_until_safe().await;
    cluster[2].kill9();
    let mut connection = Connection::to(&cluster[0]).await;
    let value = "v".repeat(65_000);
    for number in 0..900 {
        connection
            .expect(
                super::encoded('*', &["SET", &format!("page{number}"), &value]),
                "+OK\r\n",
            )
            .await;
    }
    until(
        "the hints are within the spare memory",
        PATIENCE,
        async || {
            let bytes = cluster[0]
                .metric("shardcache_buffer_bytes", &[("part", "hints")])
                .await?;
            met((1..12 << 20).contains(&bytes), bytes)
        },
    )
    .await;
}

#[tokio::test]
async fn all_owners_free_expired_fields_without_a_write() {
    let cluster = Cluster::start(3, Options::default()).await;
    cluster.wait_until_safe().await;
    let mut connection = Connection::to(&cluster[0]).await;
    let fields = String::from_iter((0..1000).map(|it| format!(" token{it} {it:040}")));
    let commands = format!(
        "HSET tokens version 1\r\nEXPIRE tokens 9000\r\nHSETEX tokens PX 500 FIELDS 1000{fields}\r\n"
    );
    connection.expect(commands, ":1\r\n".repeat(3)).await;
    until("the fields are freed", PATIENCE, async || {
        let bytes = cluster
            .sum(&[0, 1, 2], "shardcache_memory_used_bytes", &[])
            .await;
        met(bytes < 3000, bytes)
    })
    .await;
    connection
        .expect(
            "HVALS tokens\r\nPERSIST tokens\r\n",
            "*1\r\n$1\r\n1\r\n:1\r\n",
        )
        .await;
}
