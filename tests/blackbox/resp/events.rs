//! Keyspace notifications.

use std::collections::BTreeSet;

use shard_cache_client::{CallOptions, Ttl, Value};

use super::{Connection, encoded};
use crate::harness::{Cluster, Options, PATIENCE, met, until};

async fn subscriber(cluster: &Cluster, channel: &str) -> Connection {
    let mut connection = Connection::to(&cluster[0]).await;
    let confirmed = format!(
        "*3\r\n$9\r\nsubscribe\r\n${}\r\n{channel}\r\n:1\r\n",
        channel.len()
    );
    connection
        .expect(format!("SUBSCRIBE {channel}\r\n"), confirmed)
        .await;
    connection
}

#[tokio::test]
async fn each_kind_of_write_publishes_its_events_once() {
    const CHANNEL: &str = "__keyspace@0__:k";
    for nodes in [1, 3] {
        let cluster = Cluster::start(
            nodes,
            Options::default().setting("server.resp.keyspace_events", "KAn"),
        )
        .await;
        let (mut events, mut writer) = (
            subscriber(&cluster, CHANNEL).await,
            Connection::to(&cluster[nodes - 1]).await,
        );
        let messages = |names: &str| {
            names
                .split(' ')
                .map(|it| encoded('*', &["message", CHANNEL, it]))
                .collect::<String>()
        };
        for (commands, replies, names) in [
            (
                "SET k 1 EX 900\nINCR k\nINCR k\nDEL k\nDEL k",
                "+OK :2 :3 :1 :0",
                "new set expire incrby incrby del",
            ),
            (
                "RPUSH k a\nLMOVE k l LEFT LEFT",
                ":1 $1 a",
                "new rpush lpop del",
            ),
            (
                "RPUSH k a b\nLMOVE k k LEFT RIGHT\nDEL k",
                ":2 $1 a :1",
                "new rpush rpush lpop del",
            ),
            (
                "MULTI\nSADD k a\nRENAME k m\nEXEC",
                "+OK +QUEUED +QUEUED *2 :1 +OK",
                "new sadd rename_from",
            ),
            (
                "MSET k 1 l 2\nEVAL redis.call([[del]],KEYS[1]) 1 k",
                "+OK $-1",
                "new set del",
            ),
            (
                "EVAL redis.call([[set]],KEYS[1],1)return(redis.pcall([[incr]],[[m]])and(1)) 1 k",
                ":1",
                "new set",
            ),
        ] {
            writer
                .expect(
                    format!("{commands}\n"),
                    replies.replace(' ', "\r\n") + "\r\n",
                )
                .await;
            events.expect("", messages(names)).await;
        }
        assert!(
            writer
                .line("EVAL redis.call([[del]],KEYS[1])error() 2 k l")
                .await
                .starts_with("-ERR")
        );
        let client = cluster.client(nodes - 1).await;
        client
            .set("k", Value::from("x"), Ttl::Default, &CallOptions::default())
            .await
            .expect("it is stored");
        events.expect("", messages("set")).await;
    }
}

#[tokio::test]
async fn the_setting_reaches_a_restarted_node_and_each_expiry_is_published_once() {
    const CHANNEL: &str = "__keyevent@0__:expired";
    let mut cluster = Cluster::start(3, Options::default()).await;
    let mut events = subscriber(&cluster, CHANNEL).await;
    Connection::to(&cluster[1])
        .await
        .expect("CONFIG SET notify-keyspace-events Ex\r\n", "+OK\r\n")
        .await;
    cluster[1].kill9();
    // The node may have had events that it has not published.
    events.expect_end().await;
    cluster[1].restart().await;
    cluster.wait_until_ready().await;
    cluster.wait_until_safe().await;
    let mut events = subscriber(&cluster, CHANNEL).await;
    let has_setting = async || {
        let mut connection = Connection::to(&cluster[1]).await;
        connection
            .expect(
                "CONFIG GET notify-keyspace-events\r\n",
                "*2\r\n$22\r\nnotify-keyspace-events\r\n",
            )
            .await;
        let length = connection.next_line().await;
        met(length == "$2", length)
    };
    until("the setting", PATIENCE, has_setting).await;
    let mut writer = Connection::to(&cluster[2]).await;
    writer
        .expect("SET kept x PX 2000\r\nSET kept y\r\n", "+OK\r\n+OK\r\n")
        .await;
    // A second event for a key would arrive among those of the next round.
    for round in ["a", "b"] {
        let mut waiting = BTreeSet::from_iter((10..40).map(|number| format!("{round}{number}")));
        for key in &waiting {
            writer
                .expect(format!("SET {key} x PX 2000\r\n"), "+OK\r\n")
                .await;
        }
        while !waiting.is_empty() {
            events
                .expect(
                    "",
                    format!("*3\r\n$7\r\nmessage\r\n$22\r\n{CHANNEL}\r\n$3\r\n"),
                )
                .await;
            let key = events.next_line().await;
            assert!(waiting.remove(&key), "{key}");
        }
    }
}

#[tokio::test]
async fn the_stall_of_an_owner_loses_repeats_and_invents_no_expiry() {
    const CHANNEL: &str = "__keyevent@0__:expired";
    let options = Options::default().setting("server.resp.keyspace_events", "Ex");
    let cluster = Cluster::start(3, options).await;
    cluster.wait_until_safe().await;
    let mut events = subscriber(&cluster, CHANNEL).await;
    let mut writer = Connection::to(&cluster[1]).await;
    let keys = |prefix: &str| BTreeSet::from_iter((0..30).map(|it| format!("{prefix}{it}")));
    let mut write = async |prefix: &str, expiry: &str| {
        let commands = keys(prefix).into_iter();
        let commands = commands.map(|key| format!("SET {key} x {expiry}\r\n"));
        (writer.expect(String::from_iter(commands), "+OK\r\n".repeat(30))).await;
    };
    let mut expect = async |prefixes: &[&str]| {
        let mut waiting = BTreeSet::from_iter(prefixes.iter().flat_map(|it| keys(it)));
        while !waiting.is_empty() {
            let key = next_event(&mut events, CHANNEL).await;
            assert!(waiting.remove(&key), "{key}");
        }
    };
    write("refreshed", "EX 12").await;
    write("before", "EX 12").await;
    cluster[2].freeze();
    write("missed", "PX 500").await;
    write("refreshed", "").await;
    expect(&["missed", "before"]).await;
    write("refreshed", "").await;
    cluster[2].thaw();
    cluster.wait_until_safe().await;
    write("after", "EX 2").await;
    expect(&["after"]).await;
}

#[tokio::test]
async fn a_value_that_expires_before_its_owners_store_it_has_an_event() {
    const CHANNEL: &str = "__keyevent@0__:expired";
    let options = Options::default().setting("server.resp.keyspace_events", "Ex");
    let cluster = Cluster::start(3, options).await;
    cluster.wait_until_safe().await;
    let mut events = subscriber(&cluster, CHANNEL).await;
    let mut waiting = BTreeSet::from_iter((0..200).map(|it| format!("k{it}")));
    let commands = String::from_iter(waiting.iter().map(|key| format!("SET {key} x PX 1\r\n")));
    let mut writer = Connection::to(&cluster[1]).await;
    writer.expect(commands, "+OK\r\n".repeat(200)).await;
    while !waiting.is_empty() {
        let key = next_event(&mut events, CHANNEL).await;
        assert!(waiting.remove(&key), "{key}");
    }
}

/// The payload of the next message.
async fn next_event(events: &mut Connection, channel: &str) -> String {
    let header = format!("*3\r\n$7\r\nmessage\r\n${}\r\n{channel}\r\n", channel.len());
    events.expect("", header).await;
    events.next_line().await;
    events.next_line().await
}

/// A write has an effect only if it creates or deletes the key, so these must alternate.
#[tokio::test]
async fn the_events_of_concurrent_writes_at_all_nodes_arrive_in_the_order_of_the_writes() {
    const CHANNEL: &str = "__keyspace@0__:k";
    const ROUNDS: usize = 100;
    let cluster = Cluster::start(
        3,
        Options::default().setting("server.resp.keyspace_events", "K$gn"),
    )
    .await;
    cluster.wait_until_safe().await;
    let mut events = subscriber(&cluster, CHANNEL).await;
    let write = async |node: usize, (create, delete): (&str, &str)| {
        let (mut connection, mut changes) = (Connection::to(&cluster[node]).await, 0);
        for command in [create, delete].repeat(ROUNDS) {
            changes += usize::from(connection.line(command).await == ":1");
        }
        changes
    };
    let changes = tokio::join!(
        write(0, ("SETNX k 1", "DEL k")),
        write(1, ("SETNX k 1", "DEL k")),
        write(
            2,
            (
                "MSETNX k 1 other 1",
                "EVAL redis.call([[del]],KEYS[2])return(redis.call([[del]],KEYS[1])) 2 k other"
            )
        ),
    );
    let mut received = Vec::new();
    for _ in 0..(changes.0 + changes.1 + changes.2) / 2 * 3 {
        received.push(next_event(&mut events, CHANNEL).await);
    }
    let is_ordered = received.chunks(3).all(|it| it == ["new", "set", "del"]);
    assert!(received.len() >= 3 * ROUNDS && is_ordered, "{received:?}");
}

#[tokio::test]
async fn expired_fields_publish_hexpired_and_the_last_one_also_del() {
    const CHANNEL: &str = "__keyspace@0__:h";
    let cluster = Cluster::start(
        3,
        Options::default().setting("server.resp.keyspace_events", "Kghx"),
    )
    .await;
    cluster.wait_until_safe().await;
    let (mut events, mut writer) = (
        subscriber(&cluster, CHANNEL).await,
        Connection::to(&cluster[1]).await,
    );
    for (commands, replies, expected) in [
        (
            "HSET h a 1 b 1\r\nHPEXPIRE h 50 FIELDS 1 a\r\n",
            ":2\r\n*1\r\n:1\r\n",
            "hset hexpire hexpired",
        ),
        (
            "HPEXPIRE h 2000 FIELDS 1 b\r\n",
            "*1\r\n:1\r\n",
            "hexpire hexpired del",
        ),
    ] {
        writer.expect(commands, replies).await;
        for name in expected.split(' ') {
            assert_eq!(next_event(&mut events, CHANNEL).await, name);
        }
    }
}
