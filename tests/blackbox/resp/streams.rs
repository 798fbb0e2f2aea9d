//! Streams, and hashes with expiring fields, across nodes.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::{Connection, blocking::blocked, encoded};
use crate::harness::{Cluster, Options, PATIENCE, met, until};

/// The reply to a read of one entry `n value` from the stream `log`.
fn delivered(id: &str, value: &str) -> String {
    format!(
        "*1\r\n*2\r\n$3\r\nlog\r\n*1\r\n*2\r\n${}\r\n{id}\r\n{}",
        id.len(),
        encoded('*', &["n", value])
    )
}

#[tokio::test]
async fn an_entry_wakes_all_readers_and_one_consumer_of_each_group() {
    let cluster = Cluster::start(3, Options::default()).await;
    let mut writer = Connection::to(&cluster[2]).await;
    writer
        .expect(
            "XADD log 1-1 n old\r\nXGROUP CREATE log a $\r\nXGROUP CREATE log b $\r\n",
            "$3\r\n1-1\r\n+OK\r\n+OK\r\n",
        )
        .await;
    let mut woken = Vec::new();
    for (before, read) in (0..).zip([
        "XREAD BLOCK 0 STREAMS other log $ $",
        "XREAD BLOCK 0 STREAMS log $",
        "XREADGROUP GROUP a first BLOCK 0 STREAMS log >",
        "XREADGROUP GROUP b first BLOCK 0 STREAMS log >",
    ]) {
        woken.push(blocked(&cluster[0], read, before).await);
    }
    let mut second = blocked(
        &cluster[0],
        "XREADGROUP GROUP a second BLOCK 0 STREAMS log >",
        4,
    )
    .await;
    writer
        .expect("XADD log 2-1 n new\r\n", "$3\r\n2-1\r\n")
        .await;
    for reader in &mut woken {
        reader.expect("", delivered("2-1", "new")).await;
    }
    writer
        .expect("XADD log 3-1 n next\r\n", "$3\r\n3-1\r\n")
        .await;
    second.expect("", delivered("3-1", "next")).await;
    let mut orphan = blocked(
        &cluster[1],
        "XREADGROUP GROUP a third BLOCK 0 STREAMS log >",
        0,
    )
    .await;
    writer.expect("XGROUP DESTROY log a\r\n", ":1\r\n").await;
    assert!(orphan.next_line().await.starts_with("-NOGROUP"));
}

#[tokio::test]
async fn consumers_at_five_nodes_receive_each_entry_of_a_large_stream_once() {
    const ENTRIES: usize = 200;
    let cluster = Cluster::start(5, Options::default()).await;
    let mut writer = Connection::to(&cluster[0]).await;
    let value = "v".repeat(500);
    let adds: String = (100..100 + ENTRIES)
        .map(|id| format!("XADD log {id}-0 n {value}\r\n"))
        .collect();
    let ids: String = (100..100 + ENTRIES)
        .map(|id| format!("$5\r\n{id}-0\r\n"))
        .collect();
    writer
        .expect(adds + "XGROUP CREATE log g 0\r\n", ids + "+OK\r\n")
        .await;
    let consume = async |node: usize| {
        let (mut consumer, mut ids) = (Connection::to(&cluster[node]).await, Vec::new());
        loop {
            consumer
                .expect(
                    format!("XREADGROUP GROUP g c{node} COUNT 1 STREAMS log >\r\n"),
                    "",
                )
                .await;
            match consumer.next_line().await.as_str() {
                "*-1" => return ids,
                "*1" => {
                    consumer
                        .expect("", "*2\r\n$3\r\nlog\r\n*1\r\n*2\r\n$5\r\n")
                        .await
                }
                // On a busy machine. The entry may be pending now.
                error => {
                    assert!(error.contains("shard-cache:"), "{error}");
                    continue;
                }
            }
            ids.push(consumer.next_line().await);
            consumer.expect("", encoded('*', &["n", &value])).await;
        }
    };
    let ids = join_all((0..5).map(consume)).await.concat();
    assert_eq!(BTreeSet::from_iter(&ids).len(), ids.len());
    writer
        .expect("XPENDING log g\r\n", format!("*4\r\n:{ENTRIES}\r\n"))
        .await;
}

#[tokio::test]
async fn a_hash_expires_with_its_last_field_and_keeps_the_expiry_of_its_key() {
    let cluster = Cluster::shared().await;
    let (mut first, mut second) = (
        Connection::to(&cluster[0]).await,
        Connection::to(&cluster[1]).await,
    );
    first
        .expect(
            "HSETEX fields EX 9000 FIELDS 2 a 1 b 2\r\nTTL fields\r\n",
            ":1\r\n:-1\r\n",
        )
        .await;
    first
        .expect(
            "PEXPIREAT fields 4102444800123\r\nRENAME fields fields:moved\r\n",
            ":1\r\n+OK\r\n",
        )
        .await;
    second
        .expect(
            "PEXPIRETIME fields:moved\r\nHPEXPIRE fields:moved 1 FIELDS 1 a\r\n",
            ":410244480",
        )
        .await;
    second.next_line().await;
    second.expect("", "*1\r\n:1\r\n").await;
    let has = async |command: &str, expected: &str| {
        let answers = async || {
            let reply = Connection::to(&cluster[2]).await.line(command).await;
            met(reply == expected, reply)
        };
        until(command, PATIENCE, answers).await;
    };
    has("HLEN fields:moved", ":1").await;
    let body = cluster[1]
        .http("/v1/keys/fields:moved")
        .await
        .expect("a response")
        .json();
    assert_eq!(body, serde_json::json!({ "b": "2" }));
    first
        .expect("HPEXPIRE fields:moved 1 FIELDS 1 b\r\n", "*1\r\n:1\r\n")
        .await;
    has("EXISTS fields:moved", ":0").await;
}
