//! DBSIZE, WAIT, and the other commands on all keys.

use super::Connection;
use crate::harness::{Cluster, Options};

#[tokio::test]
async fn dbsize_is_exact_for_each_database() {
    const KEYS: usize = 10_500;
    let cluster = Cluster::start(4, Options::default()).await;
    cluster.wait_until_safe().await;
    let mut connection = Connection::to(&cluster[0]).await;
    for first in (0..KEYS).step_by(100) {
        let sets = String::from_iter((first..first + 100).map(|it| format!("SET key{it} v\r\n")));
        connection.expect(sets, "+OK\r\n".repeat(100)).await;
    }
    let other = "SELECT 3\r\nMSET a 1 b 2\r\nDEL a\r\nDBSIZE\r\n";
    connection.expect(other, "+OK\r\n+OK\r\n:1\r\n:1\r\n").await;
    for node in cluster.nodes() {
        let mut connection = Connection::to(node).await;
        connection
            .expect("DBSIZE\r\n", format!(":{KEYS}\r\n"))
            .await;
    }
}

#[tokio::test]
async fn flushes_and_scans_succeed_after_a_stall_of_their_node() {
    const ROUNDS: usize = 30;
    let cluster = Cluster::start(3, Options::default()).await;
    cluster.wait_until_safe().await;
    let mut waiting = Vec::new();
    for (command, reply) in [
        ("FLUSHDB\r\n", "+OK\r\n"),
        ("DBSIZE\r\n", ":0\r\n"),
        ("KEYS *\r\n", "*0\r\n"),
    ] {
        let mut connection = Connection::to(&cluster[0]).await;
        connection.expect(command, reply).await;
        waiting.push((connection, command, reply));
    }
    for (connection, command, _) in &mut waiting {
        connection.expect(command.repeat(ROUNDS), "").await;
    }
    waiting[0].0.expect("", "+OK\r\n").await;
    waiting[0].0.expect("FLUSHDB\r\n", "").await;
    cluster[0].freeze();
    // The stall exceeds the timeout of these commands.
    tokio::time::sleep(std::time::Duration::from_secs(6)).await;
    cluster[0].thaw();
    for (connection, _, reply) in &mut waiting {
        connection.expect("", reply.repeat(ROUNDS)).await;
    }
}

#[tokio::test]
async fn wait_counts_the_owners_that_have_stored_the_writes() {
    let options = Options::default().setting("server.cache.capacity", 10);
    let cluster = Cluster::start(3, options).await;
    cluster.wait_until_safe().await;
    let mut connection = Connection::to(&cluster[0]).await;
    let sets = String::from_iter((0..50).map(|it| format!("SET key{it} v\r\n")));
    connection.expect(sets, "+OK\r\n".repeat(50)).await;
    connection.expect("WAIT 2 0\r\n", ":2\r\n").await;
    let queued = "MULTI\r\nWAIT 2 0\r\nEXEC\r\n";
    let with_key = "MULTI\r\nEXISTS none\r\nWAIT 2 0\r\nEXEC\r\n";
    let script = "EVAL \"return redis.call('WAIT', 2, 0)\" 0\r\n";
    let without_blocking = |count: u8| {
        let replies = [
            format!("+OK\r\n+QUEUED\r\n*1\r\n:{count}\r\n"),
            format!("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:0\r\n:{count}\r\n"),
            format!(":{count}\r\n"),
        ];
        [queued, with_key, script].into_iter().zip(replies)
    };
    for (commands, replies) in without_blocking(2) {
        connection.expect(commands, replies).await;
    }
    cluster[2].freeze();
    let late = "SET late v\r\nWAIT 2 100\r\n";
    connection.expect(late, "+OK\r\n:1\r\n").await;
    for (commands, replies) in without_blocking(1) {
        connection.expect(commands, replies).await;
    }
    connection.expect("WAIT 2 0\r\n", "").await;
    cluster[2].thaw();
    connection.expect("", ":2\r\n").await;
}
