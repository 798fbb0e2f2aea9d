//! `shard-cache backup` and `import`. `tests/redis/moving.py` tests them with Redis and Valkey.

use std::{cell::Cell, fs, net::SocketAddr};

use serde_json::json;
use shard_cache_client::{CallOptions, Ttl, Value};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::oneshot,
};

use crate::{
    harness::{
        Cluster, Options,
        command::run,
        node::{NodeProcess, scratch_file},
    },
    resp::Connection,
};

const JOBS: usize = 3000;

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

/// Forwards one connection to a node. Before the first DUMPEX, sends `reached` and waits for `resume`.
async fn relay(
    listener: TcpListener,
    node: SocketAddr,
    reached: oneshot::Sender<()>,
    resume: oneshot::Receiver<()>,
) -> std::io::Result<()> {
    let (mut client, mut server) = (listener.accept().await?.0, TcpStream::connect(node).await?);
    drop(listener);
    let ((mut commands, mut to_client), (mut replies, mut to_server)) =
        (client.split(), server.split());
    let forward = async {
        let mut part = Vec::with_capacity(1 << 16);
        while commands.read_buf(&mut part).await? > 0 && !part.windows(6).any(|it| it == b"DUMPEX")
        {
            to_server.write_all(&part).await?;
            part.clear();
        }
        let _ = (reached.send(()), resume.await);
        to_server.write_all(&part).await?;
        tokio::io::copy(&mut commands, &mut to_server).await
    };
    tokio::select! {
        biased;
        result = forward => result.map(drop),
        result = tokio::io::copy(&mut replies, &mut to_client) => result.map(drop),
    }
}

/// Checks that a backup at the first node keeps the previous file if `event` happens after its first scan.
async fn assert_backup_fails(name: &str, nodes: usize, event: impl AsyncFnOnce(&mut Cluster)) {
    let (mut cluster, file) = (
        Cluster::start(nodes, Options::default()).await,
        scratch_file(name),
    );
    Connection::to(&cluster[0])
        .await
        .expect("SET a 1\r\n", "+OK\r\n")
        .await;
    fs::write(&file, "previous").expect("it is written");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let endpoint = format!("--endpoint={}", listener.local_addr().expect("an address"));
    let ((reached, has_reached), (resume, resumed)) = (oneshot::channel(), oneshot::channel());
    tokio::spawn(relay(
        listener,
        cluster[0].addresses().grpc,
        reached,
        resumed,
    ));
    let arguments = [
        "backup",
        file.to_str().expect("text"),
        &endpoint,
        "--timeout=60s",
    ];
    let (ended, ()) = tokio::join!(run(&arguments), async {
        has_reached.await.expect("the backup reads a key");
        event(&mut cluster).await;
        drop(resume);
    });
    ended.exits(1).complains(&[
        "was flushed, has lost slots or has restarted",
        "is unchanged",
    ]);
    assert_eq!(
        fs::read_to_string(&file).expect("the file exists"),
        "previous"
    );
    fs::remove_file(&file).expect("it is removed");
}

#[tokio::test]
async fn a_backup_fails_if_another_node_flushes_the_cluster() {
    assert_backup_fails("flushed.rdb", 3, async |cluster| {
        Connection::to(&cluster[1])
            .await
            .expect("FLUSHDB\r\n", "+OK\r\n")
            .await;
    })
    .await;
}

#[tokio::test]
async fn a_backup_fails_if_the_cluster_restarts_empty() {
    assert_backup_fails("restarted.rdb", 1, async |cluster| {
        cluster[0].kill9();
        cluster[0].restart().await;
    })
    .await;
}

#[tokio::test]
async fn a_backup_fails_if_slots_are_lost() {
    assert_backup_fails("lost.rdb", 3, async |cluster| {
        cluster[1].kill9();
        cluster[2].kill9();
        cluster[1].restart().await;
        cluster[2].restart().await;
    })
    .await;
}

#[tokio::test]
async fn a_backup_does_not_change_the_order_of_eviction() {
    let sets = |numbers: std::ops::Range<usize>| {
        String::from_iter(numbers.map(|it| format!("SET key{it} v\r\n")))
    };
    for nodes in [1, 2] {
        let cluster = Cluster::start(
            nodes,
            Options::default().setting("server.cache.capacity", 40),
        )
        .await;
        let (mut connection, file) = (Connection::to(&cluster[0]).await, scratch_file("order.rdb"));
        for numbers in [0..20, 20..40] {
            connection.expect(sets(numbers), "+OK\r\n".repeat(20)).await;
        }
        cluster[0]
            .run(&format!("backup {}", file.display()))
            .await
            .exits(0);
        connection.expect(sets(40..60), "+OK\r\n".repeat(20)).await;
        let oldest = String::from_iter((0..20).map(|it| format!(" key{it}")));
        assert_eq!(
            connection.line(&format!("EXISTS{oldest}")).await,
            ":0",
            "{nodes} nodes"
        );
        fs::remove_file(&file).expect("it is removed");
    }
}

/// Moves jobs from database 0 to database 9 in order, and counts the moves.
async fn move_jobs(node: &NodeProcess, moves: &Cell<usize>) -> ! {
    let mut connection = Connection::to(node).await;
    while moves.get() < JOBS {
        let number = moves.get();
        let commands = format!(
            "MULTI\r\nSELECT 0\r\nDEL job{number}\r\nSELECT 9\r\nSET job{number} done\r\nEXEC\r\n"
        );
        let replies = format!(
            "+OK\r\n{}*4\r\n+OK\r\n:1\r\n+OK\r\n+OK\r\n",
            "+QUEUED\r\n".repeat(4)
        );
        connection.expect(commands, replies).await;
        moves.set(number + 1);
    }
    std::future::pending().await
}

#[tokio::test]
async fn a_backup_has_each_transaction_whole_or_not_at_all() {
    let (source, target) = (
        Cluster::start(3, Options::default()).await,
        Cluster::start(1, Options::default()).await,
    );
    let (file, moves) = (scratch_file("moment.rdb"), Cell::new(0));
    let sets = String::from_iter((0..JOBS).map(|it| format!("SET job{it} open\r\n")));
    Connection::to(&source[0])
        .await
        .expect(sets, "+OK\r\n".repeat(JOBS))
        .await;
    let backup = format!("backup {} -o json", file.display());
    let saved = tokio::select! {
        biased;
        never = move_jobs(&source[1], &moves) => match never {},
        ended = source[0].run(&backup) => ended.exits(0).json(),
    };
    assert!(saved["saved"] == JOBS && moves.get() > 0, "{saved}");
    target[0]
        .run(&format!("import {}", file.display()))
        .await
        .exits(0);
    let mut reader = Connection::to(&target[0]).await;
    let open: usize = reader.line("DBSIZE").await[1..].parse().expect("a number");
    let names = String::from_iter((JOBS - open..JOBS).map(|it| format!(" job{it}")));
    assert_eq!(
        reader.line(&format!("EXISTS none{names}")).await,
        format!(":{open}")
    );
    fs::remove_file(&file).expect("it is removed");
}
