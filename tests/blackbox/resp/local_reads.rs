//! Local reads on real connections. `sim/tests/nodes/local_reads.rs` tests their promises under faults.

use std::{convert::Infallible, time::Duration};

use shard_cache_client::{LoadOptions, Value};

use super::{Connection, encoded};
use crate::harness::{Cluster, Options, PATIENCE, met, until};

#[tokio::test]
async fn a_pipeline_reads_its_own_writes_and_other_keys_locally() {
    let cluster = Cluster::start(3, Options::default()).await;
    let mut client = Connection::to(&cluster[0]).await;
    client
        .expect(
            "SET a 1\r\nSET b 2\r\nRPUSH list x\r\n",
            "+OK\r\n+OK\r\n:1\r\n",
        )
        .await;
    let mut round = 0;
    until("all reads of unchanged keys are local", PATIENCE, async || {
        round = round % 9 + 1;
        let before = cluster[0].metric("shardcache_local_reads_total", &[]).await?;
        let commands = format!("MGET a b\r\nSET c {round}\r\nGET a\r\nLLEN list\r\nGET list\r\nEXISTS none\r\nGET c\r\n");
        let replies = format!(
            "*2\r\n$1\r\n1\r\n$1\r\n2\r\n+OK\r\n$1\r\n1\r\n:1\r\n\
             -WRONGTYPE Operation against a key holding the wrong kind of value\r\n:0\r\n$1\r\n{round}\r\n"
        );
        client.expect(commands, replies).await;
        let local = cluster[0].metric("shardcache_local_reads_total", &[]).await? - before;
        met(local >= 6, local)
    })
    .await;
}

#[tokio::test]
async fn reads_of_several_keys_are_local_with_large_values_collections_and_values_that_become_stale()
 {
    let cluster = Cluster::start(3, Options::default()).await;
    let options = LoadOptions {
        stale_after: Some(Duration::from_hours(1)),
        ..LoadOptions::default()
    };
    let load = async || Ok::<_, Infallible>(Value::from("loaded"));
    let writer = cluster.client(1).await;
    let Ok(loaded) = writer.get_or_load("filled", &options, load).await;
    assert!(loaded.cache_error.is_none(), "{loaded:?}");
    let (mut client, large) = (Connection::to(&cluster[0]).await, "x".repeat(100_000));
    client
        .expect(encoded('*', &["SET", "large", &large]), "+OK\r\n")
        .await;
    client.expect("RPUSH list x\r\n", ":1\r\n").await;
    let reply = format!("*4\r\n$100000\r\n{large}\r\n$6\r\nloaded\r\n$-1\r\n$-1\r\n");
    let commands = "MGET large filled list none\r\nEXISTS large filled\r\n";
    until("the reads are local", PATIENCE, async || {
        let before = cluster[0]
            .metric("shardcache_local_reads_total", &[])
            .await?;
        client.expect(commands, format!("{reply}:2\r\n")).await;
        let local = cluster[0]
            .metric("shardcache_local_reads_total", &[])
            .await?
            - before;
        met(local == 6, local)
    })
    .await;
}
