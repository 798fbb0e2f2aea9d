//! Each Redis command is one trace, which is named after the command and has spans of the other nodes.

use std::collections::BTreeSet;

use opentelemetry_proto::tonic::trace::v1::span::SpanKind;

use super::{Connection, encoded};
use crate::harness::{
    Cluster, Options, PATIENCE,
    collector::{Collector, Span},
    met, until,
};

async fn traced_cluster(collector: &Collector) -> Cluster {
    let options = Options::default()
        .setting("telemetry.traces.endpoint", collector.endpoint())
        .setting("telemetry.traces.flush_interval", "50ms")
        .setting("telemetry.traces.ratio", 1);
    Cluster::start(3, options).await
}

/// The first spans of the traces of Redis commands.
fn commands(collector: &Collector) -> Vec<Span> {
    let spans = collector.spans().into_iter();
    spans
        .filter(|it| it.attribute("network.protocol.name").is_some())
        .collect()
}

/// Waits until the command has exactly one trace, for which `is_complete` holds.
async fn until_traced(collector: &Collector, command: &str, is_complete: impl Fn(&[Span]) -> bool) {
    let has_name = |it: &Span| it.attribute("db.operation.name").as_deref() == Some(command);
    let is_traced = async || {
        let roots = Vec::from_iter(commands(collector).into_iter().filter(has_name));
        let spans = Vec::from_iter(roots.iter().flat_map(|it| collector.trace(&it.trace_id())));
        met(
            roots.len() == 1 && is_complete(&spans),
            format!("{spans:?}"),
        )
    };
    until(command, PATIENCE, is_traced).await;
}

/// The nodes that have executed a read or a write (`verb`) as an owner.
fn owners<'a>(spans: &'a [Span], verb: &str) -> BTreeSet<&'a str> {
    let is_of_owner = |it: &&Span| {
        it.attribute("db.operation.name").as_deref() == Some(verb)
            && it.attribute("shard_cache.peer.name").is_none()
    };
    spans
        .iter()
        .filter(is_of_owner)
        .map(|it| it.node.as_str())
        .collect()
}

#[tokio::test]
async fn each_command_is_one_trace_with_spans_of_the_other_nodes() {
    let collector = Collector::start().await;
    let cluster = traced_cluster(&collector).await;
    let mut subscriber = Connection::to(&cluster[1]).await;
    let subscribed = "*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n";
    subscriber.expect("SUBSCRIBE news\r\n", subscribed).await;
    let mut client = Connection::to(&cluster[0]).await;
    let script = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])";
    let script = encoded('*', &["EVAL", script, "2", "a", "b"]);
    for (sent, reply) in [
        ("HSET h f v\r\n", ":1\r\n"),
        (&script, ":1\r\n"),
        (
            "MULTI\r\nINCR a\r\nINCR b\r\nEXEC\r\n",
            "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:2\r\n:2\r\n",
        ),
        ("MGET a b\r\n", "*2\r\n$1\r\n2\r\n$1\r\n2\r\n"),
        ("BLPOP list 0.01\r\n", "*-1\r\n"),
        ("PUBLISH news hello\r\n", ":1\r\n"),
    ] {
        client.expect(sent, reply).await;
    }
    assert!(client.line("GET h").await.starts_with("-WRONGTYPE"));

    until_traced(&collector, "HSET", |spans| {
        owners(spans, "write").len() >= 2
    })
    .await;
    for command in ["EVAL", "EXEC"] {
        let has_steps_and_outcome = |spans: &[Span]| {
            let is_committed = |it: &Span| {
                it.attribute("shard_cache.transaction.outcome").as_deref() == Some("committed")
            };
            let has_step = |name| spans.iter().any(|it| it.is(name, SpanKind::Internal));
            owners(spans, "write").len() >= 2
                && spans.iter().any(is_committed)
                && ["transaction.commit", "transaction.resolve"]
                    .into_iter()
                    .all(has_step)
        };
        until_traced(&collector, command, has_steps_and_outcome).await;
    }
    until_traced(&collector, "MGET", |spans| owners(spans, "read").len() >= 2).await;
    let has = |name: &'static str, value: &'static str| {
        move |spans: &[Span]| {
            spans
                .iter()
                .any(|it| it.attribute(name).as_deref() == Some(value))
        }
    };
    until_traced(&collector, "BLPOP", has("db.operation.name", "BLPOP")).await;
    until_traced(&collector, "PUBLISH", has("shard_cache.peer.name", "n2")).await;
    until_traced(
        &collector,
        "GET",
        has("db.response.status_code", "WRONGTYPE"),
    )
    .await;
    until_traced(
        &collector,
        "SUBSCRIBE",
        has("db.operation.name", "SUBSCRIBE"),
    )
    .await;
    let roots = commands(&collector);
    assert_eq!(roots.len(), 8, "{roots:?}");
    assert!(roots.iter().all(|it| it.failure().is_none()), "{roots:?}");
}

#[tokio::test]
async fn the_trace_of_a_command_on_many_keys_is_bounded() {
    let collector = Collector::start().await;
    let cluster = traced_cluster(&collector).await;
    let keys = Vec::from_iter((0..100).map(|it| format!("key-{it}")));
    let mut client = Connection::to(&cluster[0]).await;
    client
        .expect(format!("EXISTS {}\r\n", keys.join(" ")), ":0\r\n")
        .await;
    let is_bounded = |spans: &[Span]| {
        let count = |name| {
            spans
                .iter()
                .filter(|it| it.attribute(name).is_some())
                .count()
        };
        count("shard_cache.parts_omitted") == 1 && count("shard_cache.attempts") == 64
    };
    until_traced(&collector, "EXISTS", is_bounded).await;
}

#[tokio::test]
async fn the_trace_of_a_read_of_several_keys_says_whether_it_was_local() {
    let collector = Collector::start().await;
    let cluster = traced_cluster(&collector).await;
    let mut client = Connection::to(&cluster[0]).await;
    client.expect("SUNION a b\r\n", "*0\r\n").await;
    let path = |span: &Span| span.attribute("shard_cache.read_path");
    let has_cause = |spans: &[Span]| spans.iter().filter_map(path).eq(["several_keys"]);
    until_traced(&collector, "SUNION", has_cause).await;
    let counted = cluster[0].figure(
        "shardcache_nonlocal_reads_total",
        &[("cause", "several_keys")],
    );
    assert_eq!(counted.await, 2);

    until("MGET and SUNION are local", PATIENCE, async || {
        client
            .expect("MGET a b\r\nSUNION a b\r\n", "*2\r\n$-1\r\n$-1\r\n*0\r\n")
            .await;
        let local = commands(&collector)
            .into_iter()
            .filter(|it| path(it).as_deref() == Some("local"));
        let names = BTreeSet::from_iter(local.filter_map(|it| it.attribute("db.operation.name")));
        met(names.len() == 2, format!("{names:?}"))
    })
    .await;
}
