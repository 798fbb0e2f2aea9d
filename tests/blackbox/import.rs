//! `shard-cache import` from another cluster. `tests/redis` has the tests with Redis and Valkey.

use crate::{
    harness::{Cluster, Options, PATIENCE, command::Running, met, until},
    resp::{Connection, encoded},
};

fn url(cluster: &Cluster) -> String {
    format!("redis://{}", cluster[0].addresses().grpc)
}

#[tokio::test]
async fn an_import_fails_if_the_keys_do_not_fit_or_are_evicted() {
    let source = Cluster::start(1, Options::default()).await;
    let target = Cluster::start(
        1,
        Options::default().setting("server.cache.max_memory", "16MiB"),
    )
    .await;
    let (mut writer, value) = (Connection::to(&source[0]).await, "v".repeat(100_000));
    for number in 0..250 {
        writer
            .expect(
                encoded('*', &["SET", &format!("key{number}"), &value]),
                "+OK\r\n",
            )
            .await;
    }
    let import = format!("import {}", url(&source));
    target[0]
        .run(&import)
        .await
        .exits(1)
        .complains(&["the keys need about 23.", "nothing was imported"]);
    assert_eq!(Connection::to(&target[0]).await.line("DBSIZE").await, ":0");
    target[0]
        .run(&format!("{import} --skip-room-check"))
        .await
        .exits(1)
        .complains(&["has evicted or deleted", "imported 250 keys before"]);
}

#[tokio::test]
async fn a_follower_applies_changes_through_the_loss_of_a_node_and_ends_in_sync() {
    let (source, mut target) = (
        Cluster::start(1, Options::default()).await,
        Cluster::start(3, Options::default()).await,
    );
    target.wait_until_safe().await;
    let mut writer = Connection::to(&source[0]).await;
    writer
        .expect("MSET a 1 b 1 c 1\r\nRPUSH jobs x\r\n", "+OK\r\n:1\r\n")
        .await;
    let endpoint = format!("--endpoint={}", target[0].addresses().grpc);
    let follower = Running::start(&[
        "import",
        &url(&source),
        "--follow",
        &endpoint,
        "--timeout=60s",
    ]);
    let (mut reader, mut count) = (Connection::to(&target[1]).await, 4);
    for change in ["DEL a", "DEL b"] {
        until("the cluster has the keys", PATIENCE, async || {
            let found = reader.line("EXISTS a b c jobs").await;
            met(found == format!(":{count}"), found)
        })
        .await;
        assert_eq!(writer.line(change).await, ":1");
        count -= 1;
    }
    target[0].kill9();
    writer
        .expect(
            "LPOP jobs\r\nEXPIRE c 9000\r\nSELECT 5\r\nSET d 2\r\n",
            "$1\r\nx\r\n:1\r\n+OK\r\n+OK\r\n",
        )
        .await;
    until("the cluster has the changes", PATIENCE, async || {
        let found = reader.line("EXISTS a b jobs").await;
        met(found == ":0", found)
    })
    .await;
    follower.interrupt();
    follower
        .finish()
        .await
        .exits(0)
        .says(&["Start your programs at the cluster"]);
    reader
        .expect(
            "PERSIST c\r\nSELECT 5\r\nGET d\r\n",
            ":1\r\n+OK\r\n$1\r\n2\r\n",
        )
        .await;
}
