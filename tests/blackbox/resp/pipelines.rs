//! Pipelines: commands that overtake each other, and responses that are read late or never.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::Connection;
use crate::harness::{Cluster, Options, PATIENCE, met, until};

const TIMED_OUT: &str = "no progress for a long time";

fn command(words: &[&str]) -> String {
    let words = words
        .iter()
        .map(|word| format!("${}\r\n{word}\r\n", word.len()));
    format!("*{}\r\n{}", words.len(), words.collect::<String>())
}

fn bulk(value: &str) -> String {
    format!("${}\r\n{value}\r\n", value.len())
}

/// Sends commands repeatedly without reading the responses.
async fn send(connection: &mut Connection, commands: &str, times: usize) -> std::io::Result<()> {
    for _ in 0..times {
        let sent = connection.0.write_all(commands.as_bytes());
        tokio::time::timeout(PATIENCE, sent)
            .await
            .expect(TIMED_OUT)?;
    }
    Ok(())
}

#[tokio::test]
async fn a_long_pipeline_may_be_sent_before_any_response_is_read() {
    let options = Options::default().setting("server.cache.max_memory", "512MiB");
    let cluster = Cluster::start(1, options).await;
    let mut connection = Connection::to(&cluster[0]).await;
    // Neither the commands nor the responses fit into the socket buffers. The test uses two value sizes, because the
    // node handles them differently: only a response above 4 KiB must first reserve memory in the budget for large
    // transfers (`src/frontend/transit.rs`).
    let key = "k".repeat(900);
    for (value_bytes, times) in [(2_000, 20_000), (5_000, 13_000)] {
        let value = "v".repeat(value_bytes);
        connection
            .expect(command(&["SET", &key, &value]), "+OK\r\n")
            .await;
        send(&mut connection, &command(&["GET", &key]), times)
            .await
            .expect("it is sent");
        let expected = bulk(&value);
        for _ in 0..times {
            connection.expect("", &expected).await;
        }
    }
    connection.expect("PING\r\n", "+PONG\r\n").await;
    let unread = async || {
        let bytes = cluster[0].metric("shardcache_unread_bytes", &[]).await?;
        met(bytes == 0, bytes)
    };
    until("all memory is released", PATIENCE, unread).await;
}

#[tokio::test]
async fn a_client_that_reads_while_it_sends_gets_all_responses_in_order() {
    const ROUNDS: usize = 6_000;
    const GETS: usize = 4;
    // All responses together are more than ten times the limit for unread responses of a connection.
    let options = Options::default().setting("server.cache.max_memory", "64MiB");
    let cluster = Cluster::start(1, options).await;
    let (mut reader, mut writer) = Connection::to(&cluster[0]).await.0.into_split();
    // Each value contains the number of its round, so that the test detects responses that are mixed up or out of
    // order.
    let value = |round: usize| format!("{round:08}").repeat(500);
    let sent = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&sent);
    let sending = tokio::spawn(async move {
        for round in 0..ROUNDS {
            let commands =
                command(&["SET", "k", &value(round)]) + &command(&["GET", "k"]).repeat(GETS);
            writer.write_all(commands.as_bytes()).await?;
            count.fetch_add(1, Ordering::Relaxed);
        }
        Ok::<_, std::io::Error>(writer)
    });
    let mut before = usize::MAX;
    while sent.load(Ordering::Relaxed) != before {
        before = sent.load(Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    assert!(before < ROUNDS, "the node accepted all commands");
    for round in 0..ROUNDS {
        let expected = "+OK\r\n".to_owned() + &bulk(&value(round)).repeat(GETS);
        let mut responses = vec![0; expected.len()];
        let read = tokio::time::timeout(PATIENCE, reader.read_exact(&mut responses));
        read.await
            .expect(TIMED_OUT)
            .expect("the connection stays open");
        assert!(
            responses == expected.as_bytes(),
            "wrong answers in round {round}"
        );
    }
    sending.await.expect("it ends").expect("all is sent");
}

#[tokio::test]
async fn only_clients_that_never_read_are_disconnected() {
    let options = Options::default().setting("server.cache.max_memory", "64MiB");
    let cluster = Cluster::start(1, options).await;
    let (key, value) = ("k".repeat(900), "v".repeat(2_000));
    let mut other = Connection::to(&cluster[0]).await;
    other
        .expect(command(&["SET", &key, &value]), "+OK\r\n")
        .await;
    let mut connection = Connection::to(&cluster[0]).await;
    let get = command(&["GET", &key]);
    let endless = send(&mut connection, &get, usize::MAX);
    assert!(endless.await.is_err(), "the node accepted all commands");
    other.expect(get, bulk(&value)).await;
    let ended = [("reason", "unread")];
    let ended = cluster.sum(&[0], "shardcache_connections_ended_total", &ended);
    assert_eq!(ended.await, 1);
    let log = cluster[0].log();
    assert!(log.contains("without reading the replies"), "{log}");
    let unread = async || {
        let bytes = cluster[0].metric("shardcache_unread_bytes", &[]).await?;
        met(bytes == 0, bytes)
    };
    until("its memory is released", PATIENCE, unread).await;
}

#[tokio::test]
async fn the_timeout_of_a_command_starts_when_it_is_executed() {
    const TIMEOUT: Duration = Duration::from_secs(4);
    let options = Options::default().setting("server.limits.request_timeout", "4s");
    let cluster = Cluster::start(1, options).await;
    let mut connection = Connection::to(&cluster[0]).await;
    let value = "v".repeat(1_000_000);
    connection
        .expect(command(&["SET", "large", &value]), "+OK\r\n")
        .await;
    // The responses to these reads exceed the socket buffers, so the later commands wait until the client reads.
    let reads = command(&["GET", "large"]).repeat(40);
    let sent = reads + &command(&["INCR", "n"]).repeat(5) + &command(&["DEL", "n", "large"]);
    send(&mut connection, &sent, 1).await.expect("it is sent");
    let begun = Instant::now();
    let mut first = [0];
    let read = connection.0.read_exact(&mut first);
    read.await.expect("the first command was executed");
    while begun.elapsed() <= TIMEOUT {
        tokio::time::sleep(TIMEOUT / 8).await;
    }
    let responses = bulk(&value).repeat(40) + ":1\r\n:2\r\n:3\r\n:4\r\n:5\r\n:2\r\n";
    connection.expect("", &responses[1..]).await;
}

#[tokio::test]
async fn a_command_that_waits_for_its_key_does_not_hold_up_other_keys() {
    const KEYS: usize = 500;
    let cluster = Cluster::start(3, Options::default()).await;
    let mut connection = Connection::to(&cluster[0]).await;
    let (mut sent, mut expected) = (String::new(), String::new());
    for key in 0..KEYS {
        sent += &format!("GET {key}\r\nEXISTS {key}\r\n");
        expected += "$-1\r\n:0\r\n";
    }
    for key in 0..KEYS {
        sent += &format!("SET {key} {key}\r\nGET {key}\r\nEXISTS {key}\r\n");
        expected += &format!("+OK\r\n{}:1\r\n", bulk(&key.to_string()));
    }
    let messages = async || {
        cluster[0]
            .figure("shardcache_link_batches_total", &[("direction", "sent")])
            .await
    };
    let before = messages().await;
    connection.expect(sent, expected).await;
    // One round trip for each key would take more messages than there are keys.
    let messages = messages().await - before;
    assert!(messages < KEYS as u64, "{messages} messages");
}

#[tokio::test]
async fn commands_on_one_key_keep_their_order_while_others_overtake_them() {
    let cluster = Cluster::start(5, Options::default()).await;
    let mut connection = Connection::to(&cluster[0]).await;
    // A value above 64 KiB leaves its batch if this node has no copy.
    let values = [
        "small".to_owned(),
        "medium".repeat(1_000),
        "large".repeat(14_000),
    ];
    let (mut sent, mut expected) = (String::new(), String::new());
    for round in 0..90 {
        let (key, value) = (format!("key-{}", round % 20), &values[round % 3]);
        sent += &command(&["SET", &key, value]);
        sent += &format!(
            "GET {key}\r\nSTRLEN {key}\r\nEXPIRE {key} 0\r\nGET {key}\r\nEXISTS {key}\r\n"
        );
        expected += &format!(
            "+OK\r\n{}:{}\r\n:1\r\n$-1\r\n:0\r\n",
            bulk(value),
            value.len()
        );
    }
    connection.expect(sent, expected).await;
}

#[tokio::test]
async fn each_write_of_a_run_has_its_own_reply() {
    for nodes in [3, 5] {
        let cluster = Cluster::start(nodes, Options::default()).await;
        let mut connection = Connection::to(&cluster[0]).await;
        let (mut sent, mut expected) = (String::new(), String::new());
        for key in 0..100 {
            // Commands that merge, one that changes nothing, and one that fails.
            sent += &format!("INCRBY n{key} {key}\r\nINCR n{key}\r\nEXPIRE n{key} 600\r\n");
            sent += &format!("DEL absent{key}\r\nHSET h{key} f v\r\nINCR h{key}\r\n");
            expected += &format!(":{key}\r\n:{}\r\n:1\r\n:0\r\n:1\r\n", key + 1);
            expected += "-WRONGTYPE Operation against a key holding the wrong kind of value\r\n";
        }
        for key in 0..100 {
            sent += &format!("DEL n{key}\r\n");
            expected += ":1\r\n";
        }
        connection.expect(sent, expected).await;
    }
}

#[tokio::test]
async fn writes_without_replies_or_with_tracking_share_runs() {
    let cluster = Cluster::start(3, Options::default()).await;
    let mut connection = Connection::to(&cluster[0]).await;
    let each = |command: &str| {
        String::from_iter((0..100).map(|it| command.replace('#', &it.to_string()) + "\r\n"))
    };
    for (round, setting) in (1..).zip(["CLIENT TRACKING OFF", "CLIENT TRACKING ON"]) {
        let sent = [
            format!("{setting}\r\nCLIENT REPLY OFF\r\n"),
            each("SET run:# 0"),
            each("INCR run:#"),
            "CLIENT REPLY ON\r\n".to_owned(),
            each("CLIENT REPLY SKIP\r\nINCR skipped:#\r\nINCR run:#"),
            each("INCRBY skipped:# 0"),
        ];
        let replies = [
            "+OK\r\n+OK\r\n".to_owned(),
            each(":2"),
            each(&format!(":{round}")),
        ];
        connection.expect(sent.concat(), replies.concat()).await;
    }
}
