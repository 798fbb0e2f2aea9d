//! `shard-cache backup` and `import`. `tests/redis/moving.py` tests them with Redis and Valkey.

use std::fs;

use serde_json::json;
use shard_cache_client::{CallOptions, Ttl, Value};

use crate::{
    harness::{Cluster, Options, node::scratch_file},
    resp::Connection,
};

#[tokio::test]
async fn a_backup_without_one_node_restores_all_types_into_a_cluster_of_another_size() {
    let (mut source, target) = (
        Cluster::start(3, Options::default()).await,
        Cluster::start(1, Options::default()).await,
    );
    let (file, options) = (scratch_file("backup.rdb"), CallOptions::default());
    let (path, bytes) = (file.display(), Value::from(b"valid text".to_vec()));
    source
        .client(0)
        .await
        .set("bytes", bytes.clone(), Ttl::Default, &options)
        .await
        .expect("it is stored");
    let sets: String = (0..2500)
        .map(|number| format!("SET key{number} {number}\r\n"))
        .collect();
    let others = "SELECT 3\r\nHSETEX hash PXAT 4102444800000 FIELDS 1 a b\r\nXADD log 1-1 a b\r\nXGROUP CREATE log g 0\r\nEXPIRE log 9000\r\n";
    let mut writer = Connection::to(&source[0]).await;
    writer
        .expect(
            sets + others,
            "+OK\r\n".repeat(2501) + ":1\r\n$3\r\n1-1\r\n+OK\r\n:1\r\n",
        )
        .await;
    source[1].kill9();
    assert_eq!(
        source[0]
            .run(&format!("backup {path} -o json"))
            .await
            .exits(0)
            .json()["saved"],
        2503
    );
    for _ in 0..2 {
        let imported = target[0]
            .run(&format!("import {path} -o json"))
            .await
            .exits(0)
            .json();
        assert_eq!(
            imported,
            json!({ "imported": 2503, "expired": 0, "skipped": 0, "skipped_keys": [] })
        );
    }
    let read = target
        .client(0)
        .await
        .get("bytes", &options)
        .await
        .expect("an answer");
    assert_eq!(read.hit.map(|hit| hit.value), Some(bytes));
    let reads = "DBSIZE\r\nGET key7\r\nSELECT 3\r\nPERSIST log\r\nXGROUP DESTROY log g\r\nTTL hash\r\nHPERSIST hash FIELDS 1 a\r\n";
    Connection::to(&target[0])
        .await
        .expect(
            reads,
            ":2501\r\n$1\r\n7\r\n+OK\r\n:1\r\n:1\r\n:-1\r\n*1\r\n:1\r\n",
        )
        .await;

    let whole = fs::read(&file).expect("the backup exists");
    source[1]
        .run(&format!("backup {path}"))
        .await
        .exits(4)
        .complains(&["is unchanged"]);
    assert!(fs::read(&file).expect("the backup exists") == whole);
    fs::write(&file, &whole[..whole.len() / 2]).expect("it is written");
    target[0]
        .run(&format!("import {path}"))
        .await
        .exits(1)
        .complains(&["truncated", "nothing was imported"]);
    fs::remove_file(&file).expect("it is removed");
}
