//! The data directories of releases open whole.

use super::*;

/// Written by the node of 21aaf0c5. It has patches of bytes, and packed collections with an index. Never change it.
const FORMAT_1: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/blackbox/data_directory/format-1"
);

/// Written by the node of 1.0.0 with `cluster.key_hash: redis`. It has the same keys as [`FORMAT_1`]. Never change it.
const FORMAT_5: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/blackbox/data_directory/format-5"
);

/// Reads with their replies.
const CONTENTS: [(&str, &str); 12] = [
    ("GET text", "$5\r\nhello"),
    ("GET deleted", "$-1"),
    ("GETRANGE long 4999 -1", "$2\r\nxy"),
    ("HGET small b", "$1\r\n2"),
    ("HLEN hash", ":199"),
    ("HGET hash element-007", "$7\r\nchanged"),
    ("SCARD set", ":199"),
    ("SISMEMBER set element-000", ":0"),
    ("LLEN list", ":199"),
    ("LINDEX list 0", "$11\r\nelement-001"),
    ("ZCARD zset", ":199"),
    ("ZRANK zset element-007", ":0"),
];

async fn assert_contents(node: &NodeProcess) -> Connection {
    let mut connection = Connection::to(node).await;
    for (command, reply) in CONTENTS {
        connection
            .expect(format!("{command}\r\n"), format!("{reply}\r\n"))
            .await;
    }
    connection
}

/// Opens a copy of a directory, changes its collections, and opens it again after a crash.
async fn assert_opens_whole(directory: &str, key_hash: &str) {
    let scratch = Scratch::new();
    fs::create_dir_all(&scratch.0).expect("a new directory");
    copy(Path::new(directory), &scratch.of("released"));
    let launch = || {
        scratch
            .launch("released", "released", 1)
            .setting("cluster.slots", 8)
            .setting("cluster.key_hash", key_hash)
    };
    let cluster = Cluster::launch([launch()]).await;
    let changes = "HSET hash new 1\r\nHDEL hash new\r\nSADD set new\r\nSREM set new\r\nZADD zset 5 new\r\nZREM zset new\r\n";
    let mut connection = assert_contents(&cluster[0]).await;
    connection.expect(changes, ":1\r\n".repeat(6)).await;
    connection
        .expect("RPUSH list new\r\nLREM list 1 new\r\n", ":200\r\n:1\r\n")
        .await;
    drop(cluster);
    assert_contents(&Cluster::launch([launch()]).await[0]).await;
}

#[tokio::test]
async fn format_version_1_opens_whole_and_its_collections_become_trees() {
    assert_opens_whole(FORMAT_1, "xxh3").await;
}

#[tokio::test]
async fn format_version_5_opens_whole() {
    assert_opens_whole(FORMAT_5, "redis").await;
}
