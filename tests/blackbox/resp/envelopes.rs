//! Redis clients beside fills: they see the value inside an envelope, and their writes end its tokens.

use super::Connection;
use crate::{
    fills::{put, token_of},
    harness::{Cluster, Options, http},
};

/// `K` stands for the key, and `O` for another one without a value.
const READS: [&str; 13] = [
    "GET K",
    "MGET O K",
    "EXISTS K O",
    "STRLEN K",
    "GETRANGE K 0 1",
    "TYPE K",
    "DUMP K",
    "HGETALL K",
    "OBJECT ENCODING K",
    "GET K; EXISTS K; GET O",
    "MULTI; GET K; EXISTS K; EXEC",
    "EVAL_RO return(redis.call([[GET]],KEYS[1])) 1 K",
    "SORT_RO K",
];
const WRITES: [&str; 17] = [
    "DEL K",
    "DEL O K",
    "UNLINK K; UNLINK O; DEL O",
    "GETDEL K",
    "EXPIRE K 0",
    "SET K 5 XX GET",
    "GETSET K 5",
    "INCR K",
    "APPEND K 5",
    "SETRANGE K 1 5",
    "MSET O 1 K 5",
    "MULTI; DEL K; EXEC",
    "MULTI; GET O; DEL K; EXEC",
    "WATCH K; MULTI; SET K 5; DEL K; EXEC",
    "EVAL return(redis.call([[DEL]],KEYS[1])) 1 K",
    "EVAL return(redis.call([[DEL]],ARGV[1])) 0 K",
    "MULTI; FLUSHDB; SET O 1; EXEC",
];

#[derive(Clone, Copy, Debug)]
enum State {
    /// A token, without a value.
    Missing,
    /// A token, and a value that was deleted with `keep_stale`. It is too large for the first reply of an owner.
    Invalidated,
    /// A token, and a value that is past its `stale_after`.
    Stale,
}

/// Runs commands on a key with a token, and on a key without an envelope. Returns whether the token is still valid.
async fn compare(cluster: &Cluster, number: usize, state: State, commands: &str) -> bool {
    let nodes = cluster.nodes();
    let (node, other) = (&nodes[number % nodes.len()], &nodes[0]);
    let address = other.addresses().http;
    let mut connection = Connection::to(node).await;
    let mut run = async |key: &str| {
        let commands = format!("{commands}; GET K");
        let words = commands.split(' ').map(|word| match word.split_at(1) {
            ("K", rest @ ("" | ";")) => format!("{key}{rest}"),
            ("O", rest @ ("" | ";")) => format!("{key}:other{rest}"),
            _ => word.to_owned(),
        });
        connection.replies(&Vec::from_iter(words).join(" ")).await
    };
    let (plain, filled) = (format!("plain:{number}"), format!("filled:{number}"));
    if let State::Stale = state {
        put(other, &plain, "", "41").await;
    }
    let expected = run(&plain).await;
    match state {
        State::Missing => {}
        State::Invalidated => {
            put(other, &filled, "", &"4".repeat(100_000)).await;
            let target = format!("/v1/keys/{filled}?keep_stale=1h&timeout=30s");
            let deleted = http::request(address, "DELETE", &target, &[], b"").await;
            assert_eq!(deleted.expect("a response").status, 204);
        }
        State::Stale => drop(put(other, &filled, "stale_after=1ms", "41").await),
    }
    let token = token_of(other, &filled).await;
    assert_eq!(run(&filled).await, expected, "{state:?}: {commands}");
    put(other, &filled, &format!("fill_token={token}"), "loaded").await == 204
}

async fn commands_ignore_envelopes(nodes: usize) {
    let options = Options::default().setting("server.limits.request_timeout", "20s");
    let cluster = Cluster::start(nodes, options).await;
    if nodes > 1 {
        cluster.wait_until_safe().await;
    }
    let mut numbers = 0..;
    for state in [State::Missing, State::Invalidated, State::Stale] {
        for (commands, number) in READS.into_iter().zip(&mut numbers) {
            assert!(
                compare(&cluster, number, state, commands).await,
                "{state:?}: {commands}"
            );
        }
        for (commands, number) in WRITES.into_iter().zip(&mut numbers) {
            assert!(
                !compare(&cluster, number, state, commands).await,
                "{state:?}: {commands}"
            );
        }
    }
    let (node, mut connection) = (
        &cluster.nodes()[0],
        Connection::to(&cluster.nodes()[0]).await,
    );
    let token = token_of(node, "flushed").await;
    assert_eq!(connection.line("FLUSHALL").await, "+OK");
    assert_eq!(
        put(node, "flushed", &format!("fill_token={token}"), "loaded").await,
        412
    );
    token_of(node, "unlisted").await;
    let listed = connection.replies("KEYS *; DBSIZE; RANDOMKEY").await;
    assert_eq!(listed, "*0\r\n:0\r\n$-1\r\n");
}

#[tokio::test]
async fn commands_ignore_envelopes_on_one_node() {
    commands_ignore_envelopes(1).await;
}

#[tokio::test]
async fn commands_ignore_envelopes_on_three_nodes() {
    commands_ignore_envelopes(3).await;
}

#[tokio::test]
async fn commands_ignore_envelopes_on_five_nodes() {
    commands_ignore_envelopes(5).await;
}
