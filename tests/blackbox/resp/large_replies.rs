//! Replies that are sent in pieces, and the limits that follow the size of a node.

use std::iter::once;

use super::{Connection, encoded};
use crate::harness::{Cluster, Options, PATIENCE, met, until};

async fn cluster(count: usize) -> Cluster {
    let options = Options::default()
        .setting("server.cache.max_memory", "512MiB")
        .setting("server.resp.script_timeout", "5s");
    Cluster::start(count, options).await
}

/// Sorted elements of 10 kB.
fn elements(count: usize) -> Vec<String> {
    (0..count)
        .map(|it| format!("{it:04},").repeat(2000))
        .collect()
}

fn array<'a>(start: &[&'a str], rest: impl IntoIterator<Item = &'a String>) -> String {
    encoded(
        '*',
        &Vec::from_iter(
            start
                .iter()
                .copied()
                .chain(rest.into_iter().map(String::as_str)),
        ),
    )
}

#[tokio::test]
async fn owners_and_other_nodes_stream_each_type_in_the_order_of_a_pipeline() {
    let (cluster, all, one) = (cluster(4).await, elements(120), "1".to_owned());
    let twice = || all.iter().flat_map(|it| [it, it]);
    let writes = [
        array(&["RPUSH", "list"], &all),
        array(&["SADD", "set"], &all),
        array(&["HSET", "hash"], twice()),
        array(&["ZADD", "scores"], all.iter().flat_map(|it| [&one, it])),
    ];
    let mut writer = Connection::to(&cluster[0]).await;
    writer.expect(writes.concat(), ":120\r\n".repeat(4)).await;
    writer
        .expect(array(&["XADD", "log", "1-1"], &all), "$3\r\n1-1\r\n")
        .await;
    let reads = [
        ("LRANGE list 1 -2", array(&[], &all[1..119])),
        ("SMEMBERS set", array(&[], &all)),
        ("HGETALL hash", array(&[], twice())),
        (
            "ZRANGE scores 1 -1 REV WITHSCORES",
            array(&[], all[..119].iter().rev().flat_map(|it| [it, &one])),
        ),
        (
            "XRANGE log - +",
            format!("*1\r\n*2\r\n$3\r\n1-1\r\n{}", array(&[], &all)),
        ),
        (
            "MULTI\r\nHKEYS hash\r\nEXEC",
            format!("+OK\r\n+QUEUED\r\n*1\r\n{}", array(&[], &all)),
        ),
        (
            "EVAL \"return redis.call('RESTORE', 'copy', 0, redis.call('DUMP', 'list'), 'REPLACE')\" 0",
            "+OK\r\n".to_owned(),
        ),
        ("LRANGE copy 0 -1", array(&[], &all)),
        ("DEL copy", ":1\r\n".to_owned()),
    ];
    let (commands, replies): (String, String) = reads
        .into_iter()
        .map(|(it, reply)| (format!("{it}\r\n"), reply))
        .unzip();
    for node in cluster.nodes() {
        Connection::to(node).await.expect(&commands, &replies).await;
    }
}

#[tokio::test]
async fn stalled_readers_keep_their_version_and_hold_up_no_other_client() {
    let (cluster, all) = (cluster(1).await, elements(3000));
    let mut writer = Connection::to(&cluster[0]).await;
    writer
        .expect(array(&["RPUSH", "list"], &all), ":3000\r\n")
        .await;
    let mut readers = Vec::new();
    for _ in 0..3 {
        let mut reader = Connection::to(&cluster[0]).await;
        reader.expect("LRANGE list 0 -1\r\n", "*3000\r\n").await;
        readers.push(reader);
    }
    writer
        .expect(
            "LRANGE list 0 9\r\nDEL list\r\n",
            array(&[], &all[..10]) + ":1\r\n",
        )
        .await;
    until("the readers share one counted copy", PATIENCE, async || {
        let bytes = cluster[0]
            .metric("shardcache_buffer_bytes", &[("part", "replies")])
            .await?;
        met((29_000_000..33_000_000).contains(&bytes), bytes)
    })
    .await;
    for mut reader in readers {
        reader
            .expect("", &array(&[], &all)["*3000\r\n".len()..])
            .await;
    }
}

#[tokio::test]
async fn a_stalled_reader_is_closed_if_entries_need_the_memory_of_its_version() {
    let cluster = Cluster::start(
        1,
        Options::default().setting("server.cache.max_memory", "128MiB"),
    )
    .await;
    let (mut writer, mut readers) = (Connection::to(&cluster[0]).await, Vec::new());
    for _ in 0..3 {
        writer
            .expect("SETRANGE page 29999999 x\r\n", ":30000000\r\n")
            .await;
        let mut reader = Connection::to(&cluster[0]).await;
        reader.expect("GET page\r\n", "$30000000\r\n").await;
        readers.push(reader);
        writer.expect("DEL page\r\n", ":1\r\n").await;
    }
    // The entries come last, because a full node may evict the page before a reader gets it.
    for number in 0..130 {
        writer
            .expect(
                format!("SETRANGE other{number} 999999 x\r\n"),
                ":1000000\r\n",
            )
            .await;
    }
    until("the oldest reader is closed", PATIENCE, async || {
        let closed = cluster[0]
            .metric(
                "shardcache_connections_ended_total",
                &[("reason", "unread")],
            )
            .await?;
        met(closed > 0, closed)
    })
    .await;
    readers[2]
        .expect("", "\0".repeat(29_999_999) + "x\r\n")
        .await;
}

#[tokio::test]
async fn a_large_command_does_not_wait_for_its_own_room() {
    let (cluster, key, value) = (cluster(2).await, "k".repeat(1000), "v".repeat(2000));
    let mut connection = Connection::to(&cluster[0]).await;
    connection
        .expect(encoded('*', &["SET", &key, &value]), "+OK\r\n")
        .await;
    connection
        .expect(array(&["MGET"], [&key; 3000]), array(&[], [&value; 3000]))
        .await;
}

#[tokio::test]
async fn an_element_can_be_larger_than_a_message_between_nodes() {
    let (cluster, task) = (cluster(2).await, elements(1800).concat());
    let all = ["first".to_owned(), task, "last".to_owned()];
    Connection::to(&cluster[0])
        .await
        .expect(array(&["RPUSH", "tasks"], &all), ":3\r\n")
        .await;
    let mut worker = Connection::to(&cluster[1]).await;
    for task in &all {
        worker
            .expect("BLPOP tasks 0\r\n", array(&["tasks"], once(task)))
            .await;
    }
}

#[tokio::test]
async fn a_script_has_as_much_memory_as_a_value_and_a_refusal_is_counted() {
    let cluster = cluster(1).await;
    let mut connection = Connection::to(&cluster[0]).await;
    let script = |megabytes| {
        format!(
            "local long, kept = string.rep('d', 1e6), {{}} for i = 1, {megabytes} do kept[i] = long .. i end return #kept"
        )
    };
    let caught = format!(
        "local _, result = pcall(function() {} end) return result",
        script(40)
    );
    for (script, keys) in [(script(40), "0"), (script(40), "1 a"), (caught, "1 a")] {
        assert_eq!(
            connection.line(&format!("EVAL \"{script}\" {keys}")).await,
            ":40"
        );
    }
    let refusal = connection
        .line(&format!("EVAL \"{}\" 0", script(140)))
        .await;
    assert!(
        refusal.contains("128 MiB (server.resp.max_value_size)"),
        "{refusal}"
    );
    super::until_metric(&cluster[0], "values_too_large_total", 1).await;
}
