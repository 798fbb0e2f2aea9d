//! Publish and subscribe.

use super::{Connection, encoded, until_metric};
use crate::harness::{Cluster, NodeProcess, Options, PATIENCE, met, until};

fn confirmation(kind: &str, name: &str, count: usize) -> String {
    let (kind_bytes, name_bytes) = (kind.len(), name.len());
    format!("*3\r\n${kind_bytes}\r\n{kind}\r\n${name_bytes}\r\n{name}\r\n:{count}\r\n")
}

/// A new connection that has sent `subscribe`, `psubscribe` or `ssubscribe`.
async fn subscriber(node: &NodeProcess, kind: &str, name: &str) -> Connection {
    let mut connection = Connection::to(node).await;
    connection
        .expect(format!("{kind} {name}\r\n"), confirmation(kind, name, 1))
        .await;
    connection
}

#[tokio::test]
async fn messages_reach_the_subscribers_of_all_nodes_in_order() {
    const MESSAGES: usize = 300;
    let cluster = Cluster::shared().await;
    let mut own = subscriber(&cluster[0], "subscribe", "order:a").await;
    let mut other = subscriber(&cluster[1], "subscribe", "order:a").await;
    let mut by_pattern = subscriber(&cluster[2], "psubscribe", "order:*").await;
    let mut publisher = Connection::to(&cluster[0]).await;
    let each = |text: &dyn Fn(&str) -> String| -> String {
        (0..MESSAGES)
            .map(|number| text(&number.to_string()))
            .collect()
    };
    let commands = each(&|number| format!("PUBLISH order:a {number}\r\n"));
    publisher.expect(commands, ":3\r\n".repeat(MESSAGES)).await;
    let messages = each(&|number| encoded('*', &["message", "order:a", number]));
    own.expect("", &messages).await;
    other.expect("", &messages).await;
    let messages = each(&|number| encoded('*', &["pmessage", "order:*", "order:a", number]));
    by_pattern.expect("", messages).await;
    publisher
        .expect("PUBSUB NUMSUB order:a\r\n", "*2\r\n$7\r\norder:a\r\n:2\r\n")
        .await;
    publisher
        .expect("PUBSUB CHANNELS order:*\r\n", encoded('*', &["order:a"]))
        .await;
    other
        .expect("UNSUBSCRIBE\r\n", confirmation("unsubscribe", "order:a", 0))
        .await;
    publisher
        .expect(
            "PUBLISH order:a last\r\nSPUBLISH order:a none\r\n",
            ":2\r\n:0\r\n",
        )
        .await;
    other.expect("PING\r\n", "+PONG\r\n").await;
}

#[tokio::test]
async fn transactions_and_scripts_publish_only_if_they_store_their_changes() {
    let cluster = Cluster::shared().await;
    let mut listener = subscriber(&cluster[1], "subscribe", "stored").await;
    let (mut publisher, mut other) = (
        Connection::to(&cluster[0]).await,
        Connection::to(&cluster[2]).await,
    );
    publisher.expect("WATCH stored:k\r\n", "+OK\r\n").await;
    other.expect("SET stored:k 1\r\n", "+OK\r\n").await;
    let transaction = "MULTI\r\nPUBLISH stored exec\r\nINCR stored:k\r\nEXEC\r\n";
    let queued = "+OK\r\n+QUEUED\r\n+QUEUED\r\n";
    publisher
        .expect(transaction, format!("{queued}*-1\r\n"))
        .await;
    let failed = publisher
        .line("EVAL \"redis.call('publish', 'stored', 'no') error('x')\" 0")
        .await;
    assert!(failed.starts_with("-ERR"), "{failed}");
    publisher
        .expect(transaction, format!("{queued}*2\r\n:1\r\n:2\r\n"))
        .await;
    let script = "redis.call('incr', ARGV[1]) return redis.call('publish', 'stored', 'script')";
    publisher
        .expect(format!("EVAL \"{script}\" 0 stored:k\r\n"), ":1\r\n")
        .await;
    for message in ["exec", "script"] {
        listener
            .expect("", encoded('*', &["message", "stored", message]))
            .await;
    }
    listener
        .expect("PING\r\n", encoded('*', &["pong", ""]))
        .await;
}

#[tokio::test]
async fn a_node_with_too_many_channels_to_list_gets_all_messages() {
    let cluster = Cluster::shared().await;
    let names: Vec<String> = (0..1500).map(|number| format!("many:{number}")).collect();
    let confirmations = names
        .iter()
        .zip(1..)
        .map(|(name, count)| confirmation("subscribe", name, count));
    let mut listener = Connection::to(&cluster[2]).await;
    let command = format!("SUBSCRIBE {}\r\n", names.join(" "));
    listener
        .expect(command, confirmations.collect::<String>())
        .await;
    let mut publisher = Connection::to(&cluster[0]).await;
    publisher
        .expect(
            "PUBLISH many:x a\r\nPUBLISH many:1499 b\r\n",
            ":0\r\n:1\r\n",
        )
        .await;
    listener
        .expect("", encoded('*', &["message", "many:1499", "b"]))
        .await;
}

#[tokio::test]
async fn messages_continue_after_the_loss_of_a_node_and_from_its_successor() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    let mut listener = subscriber(&cluster[0], "subscribe", "news").await;
    let _lost = subscriber(&cluster[2], "subscribe", "news").await;
    cluster[2].kill9();
    Connection::to(&cluster[1])
        .await
        .expect("PUBLISH news a\r\n", ":1\r\n")
        .await;
    cluster[2].restart().await;
    cluster.wait_until_ready().await;
    let is_received = async || {
        let reply = Connection::to(&cluster[2])
            .await
            .line("PUBLISH news b")
            .await;
        met(reply == ":1", reply)
    };
    until(
        "the restarted node reaches the subscriber",
        PATIENCE,
        is_received,
    )
    .await;
    for message in ["a", "b"] {
        listener
            .expect("", encoded('*', &["message", "news", message]))
            .await;
    }
}

#[tokio::test]
async fn a_stalled_node_gets_its_messages_and_closes_only_the_subscribers_of_a_flood() {
    let cluster = Cluster::start(3, Options::default()).await;
    let mut listener = subscriber(&cluster[2], "psubscribe", "news:*").await;
    let _flooded = subscriber(&cluster[2], "ssubscribe", "flood").await;
    let mut publisher = Connection::to(&cluster[0]).await;
    cluster[2].freeze();
    publisher.line("PUBLISH news:a 0").await;
    cluster.wait_until_down(&[0], cluster[2].name()).await;
    publisher.line("PUBLISH news:a 1").await;
    let command = encoded('*', &["SPUBLISH", "flood", &"x".repeat(1 << 20)]);
    for _ in 0..40 {
        publisher.line(command.trim_end()).await;
    }
    publisher.line("PUBLISH news:a 2").await;
    cluster[2].thaw();
    publisher.line("PUBLISH news:a 3").await;
    for number in ["0", "1", "2", "3"] {
        let message = encoded('*', &["pmessage", "news:*", "news:a", number]);
        listener.expect("", message).await;
    }
    until_metric(&cluster[2], "subscribed_topics", 1).await;
}

#[tokio::test]
async fn a_subscriber_is_closed_if_a_node_crashes_with_its_messages() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    let _listener = subscriber(&cluster[2], "subscribe", "news").await;
    cluster[2].freeze();
    cluster.wait_until_down(&[0], cluster[2].name()).await;
    let mut publisher = Connection::to(&cluster[0]).await;
    publisher.line("PUBLISH news lost").await;
    cluster[0].kill9();
    cluster[2].thaw();
    until_metric(&cluster[2], "subscribed_topics", 0).await;
}

#[tokio::test]
async fn a_subscriber_that_does_not_read_is_disconnected() {
    let cluster = Cluster::start(1, Options::default()).await;
    let _stalled = subscriber(&cluster[0], "subscribe", "flood").await;
    let mut publisher = Connection::to(&cluster[0]).await;
    let command = encoded('*', &["PUBLISH", "flood", &"x".repeat(1 << 20)]);
    for _ in 0..64 {
        publisher.line(command.trim_end()).await;
    }
    until_metric(&cluster[0], "subscribed_topics", 0).await;
    until_metric(&cluster[0], "push_backlog_bytes", 0).await;
    let ended = cluster.sum(
        &[0],
        "shardcache_connections_ended_total",
        &[("reason", "backlog")],
    );
    assert_eq!(ended.await, 1);
}
