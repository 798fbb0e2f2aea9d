//! A node with a data directory keeps its data across restarts, and never serves data that is damaged or outdated.

mod aside;
mod backups;
mod members;
mod released;

use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
};

use futures_util::future::join_all;
use shard_cache_client::{CallOptions, Ttl, Value};

use crate::{
    harness::{
        Cluster, LaunchOptions, NodeProcess, PATIENCE, command, met, node::scratch_file, until,
    },
    resp::Connection,
};

const KEYS: Range<usize> = 0..100;

/// A directory that is removed with this value.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

impl Scratch {
    fn new() -> Self {
        Self(scratch_file("data"))
    }

    fn of(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    fn launch(&self, name: &str, directory: &str, min_members: usize) -> LaunchOptions {
        let launch = LaunchOptions::new(name, min_members).argument("--data-dir");
        let launch = launch.argument(self.of(directory).display());
        launch.setting("cluster.bootstrap_wait", "300ms")
    }

    async fn cluster(&self, names: &[&str]) -> Cluster {
        let launch = |name: &&str| self.launch(name, name, names.len());
        let cluster = Cluster::launch(names.iter().map(launch)).await;
        set(&cluster[0], KEYS, "old").await;
        cluster
    }

    async fn aside_reasons(&self, name: &str) -> Vec<String> {
        let logs = self.data(&["list", "-o", "json"], name).await.json();
        let logs = logs.as_array().expect("a list").iter();
        logs.map(|it| it["reason"].as_str().expect("a word").to_owned())
            .collect()
    }

    async fn data(&self, arguments: &[&str], name: &str) -> command::Ended {
        let directory = self.of(name);
        let directory = directory.to_str().expect("a name in UTF-8");
        command::run(&[&["data"], arguments, &[directory]].concat()).await
    }
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory");
    let mut files = Vec::from_iter(entries.map(|it| it.expect("an entry").path()));
    files.sort();
    files
}

fn copy(from: &Path, to: &Path) {
    drop(fs::remove_dir_all(to));
    fs::create_dir(to).expect("a new directory");
    for file in files(from) {
        fs::copy(&file, to.join(file.file_name().expect("a name"))).expect("a copy");
    }
}

async fn set(node: &NodeProcess, keys: Range<usize>, text: &str) {
    let (client, options) = (node.client().await, CallOptions::default());
    for key in keys.map(|it| format!("key {it}")) {
        until("a write", PATIENCE, async || {
            let set = client.set(&key, Value::Text(text.to_owned()), Ttl::Never, &options);
            set.await.map_err(|error| error.to_string())
        })
        .await;
    }
}

async fn assert_values(node: &NodeProcess, keys: Range<usize>, text: Option<&str>) {
    let (client, options) = (node.client().await, CallOptions::default());
    for key in keys.map(|it| format!("key {it}")) {
        let read = until("a read", PATIENCE, async || {
            (client.get(&key, &options).await).map_err(|error| error.to_string())
        });
        let expected = text.map(|it| Value::Text(it.to_owned()));
        assert_eq!(read.await.hit.map(|it| it.value), expected, "{key}");
    }
}

/// Writes other keys until each of the nodes has synced three times. The first sync may have begun before the call. The
/// second raises the durable mark, and with the third, the peers have it in their own logs.
async fn write_until_synced(writer: &NodeProcess, nodes: &[NodeProcess]) {
    let count = async |node: &NodeProcess| {
        let body = node.http("/metrics").await.expect("metrics").body;
        let text = String::from_utf8_lossy(&body);
        let name = "shardcache_persistence_sync_duration_seconds_count ";
        let count = text
            .lines()
            .find_map(|it| it.strip_prefix(name)?.parse::<u64>().ok());
        count.expect("the number of syncs")
    };
    let syncs = async || join_all(nodes.iter().map(count)).await;
    let before = syncs().await;
    until("three syncs", PATIENCE, async || {
        set(writer, KEYS.end..KEYS.end + 10, "later").await;
        let now = syncs().await;
        let is_synced = now
            .iter()
            .zip(&before)
            .all(|(now, before)| *now >= before + 3);
        met(is_synced, format!("{now:?}"))
    })
    .await;
}

async fn until_metric(node: &NodeProcess, name: &str, labels: &[(&str, &str)]) {
    let name = format!("shardcache_persistence_{name}");
    until(&format!("{name} {labels:?}"), PATIENCE, async || {
        met(node.metric(&name, labels).await? == 1, node.log())
    })
    .await;
}

async fn until_reason(node: &NodeProcess, words: &[&str]) {
    until(&format!("the reason has {words:?}"), PATIENCE, async || {
        let reason = node.health().await?["reason"].to_string();
        met(words.iter().all(|it| reason.contains(it)), reason)
    })
    .await;
}

async fn started(node: &NodeProcess, memory: &str, reason: &str) {
    until_metric(node, "start", &[("memory", memory), ("reason", reason)]).await;
}

#[tokio::test]
async fn a_killed_cluster_returns_with_its_writes_and_deletes() {
    let scratch = Scratch::new();
    let mut cluster = scratch.cluster(&["n1", "n2", "n3"]).await;
    let client = cluster.client(1).await;
    let deleted = client.delete("key 0", &CallOptions::default()).await;
    deleted.expect("all owners are up");
    set(&cluster[2], 1..50, "new").await;
    (0..3).for_each(|node| cluster[node].kill9());

    cluster[2].restart().await;
    until("n3 names the missing nodes", PATIENCE, async || {
        let reason = cluster[2].health().await?["reason"].to_string();
        met(reason.contains("n1") && reason.contains("n2"), reason)
    })
    .await;
    let ready = cluster[2].http("/readyz").await;
    assert_eq!(ready.expect("an answer").status, 503);
    // The seed n1 stays offline.
    cluster[1].restart().await;
    assert_values(&cluster[2], 0..1, None).await;
    assert_values(&cluster[2], 1..50, Some("new")).await;
    assert_values(&cluster[1], 50..100, Some("old")).await;

    cluster[0].restart().await;
    cluster.wait_until_safe().await;
    for node in cluster.nodes() {
        started(node, "same", "crashed").await;
    }
}

#[tokio::test]
async fn a_stopped_node_returns_and_a_drained_one_does_not() {
    let scratch = Scratch::new();
    let mut cluster = scratch.cluster(&["n1", "n2", "n3", "n4"]).await;
    cluster.wait_until_safe().await;
    cluster[1].terminate();
    assert!(cluster[1].ended(PATIENCE).await.success());
    let report = scratch.data(&["inspect", "-o", "json"], "n2").await.json();
    assert_eq!(report["ending"], "stopped");
    assert_eq!(report["ring"], serde_json::json!(["n1", "n2", "n3", "n4"]));
    set(&cluster[0], KEYS, "new").await;
    cluster[1].restart().await;
    started(&cluster[1], "same", "stopped").await;
    assert_values(&cluster[1], KEYS, Some("new")).await;

    cluster.wait_until_safe().await;
    let _progress = cluster.client(1).await.drain().await.expect("a drain");
    assert!(cluster[1].ended(PATIENCE).await.success());
    assert_eq!(files(&scratch.of("n2")), Vec::<PathBuf>::new());
}

#[tokio::test]
async fn a_node_with_a_damaged_log_starts_empty() {
    let scratch = Scratch::new();
    let mut cluster = scratch.cluster(&["n1"]).await;
    cluster[0].kill9();
    scratch.data(&["verify"], "n1").await.exits(0);
    let segment = &files(&scratch.of("n1"))[0];
    let mut bytes = fs::read(segment).expect("a segment");
    let at = bytes.windows(3).rposition(|it| it == b"old");
    bytes[at.expect("a value")] ^= 1;
    fs::write(segment, bytes).expect("a writable segment");
    let verified = scratch.data(&["verify"], "n1").await;
    assert!(verified.exits(1).stderr.contains("damaged at position"));
    cluster[0].restart().await;
    started(&cluster[0], "new", "damaged").await;
    assert_values(&cluster[0], KEYS, None).await;
    assert_eq!(scratch.aside_reasons("n1").await, ["damaged"]);
}

#[tokio::test]
async fn a_restored_backup_is_not_used() {
    let scratch = Scratch::new();
    let mut cluster = scratch.cluster(&["n1", "n2", "n3"]).await;
    cluster[1].kill9();
    copy(&scratch.of("n2"), &scratch.of("backup"));
    cluster[1].restart().await;
    cluster.wait_until_safe().await;
    // Each quorum includes n2, so n1 learns its durable mark.
    cluster[2].kill9();
    set(&cluster[0], KEYS, "new").await;
    write_until_synced(&cluster[0], &cluster.nodes()[..2]).await;
    cluster[1].kill9();
    copy(&scratch.of("backup"), &scratch.of("n2"));
    cluster[1].restart().await;
    started(&cluster[1], "new", "stale").await;
    until("the log is set aside", PATIENCE, async || {
        let reasons = scratch.aside_reasons("n2").await;
        met(reasons == ["stale"], reasons.join(" "))
    })
    .await;
    cluster[2].restart().await;
    assert_values(&cluster[1], KEYS, Some("new")).await;
}

#[tokio::test]
async fn a_directory_belongs_to_one_process_of_one_node() {
    let scratch = Scratch::new();
    let mut cluster = scratch.cluster(&["n1"]).await;
    let refused = async |launch: LaunchOptions, code, words: &[&str]| {
        let (status, log) = launch.refused().await.expect("the node exits");
        assert_eq!(status.code(), Some(code), "{log}");
        assert!(words.iter().all(|it| log.contains(it)), "{log}");
    };
    refused(scratch.launch("n1", "n1", 1), 1, &["another process"]).await;
    let discarded = scratch.data(&["discard", "--yes"], "n1").await;
    assert!(discarded.exits(1).stderr.contains("stop the node"));

    cluster[0].kill9();
    refused(scratch.launch("n2", "n1", 1), 7, &["node.name", "n1", "n2"]).await;
    for (field, value) in [
        ("cluster.id", "other"),
        ("cluster.slots", "64"),
        ("cluster.key_hash", "redis"),
    ] {
        let launch = scratch.launch("n1", "n1", 1).setting(field, value);
        refused(launch, 7, &[field, value, "data discard"]).await;
    }
    cluster[0].restart().await;
    assert_values(&cluster[0], KEYS, Some("old")).await;

    cluster[0].kill9();
    scratch.data(&["discard", "--yes"], "n1").await.exits(0);
    cluster[0].restart().await;
    started(&cluster[0], "new", "first").await;
}

#[tokio::test]
async fn the_data_stays_if_the_replication_factor_rises() {
    let (scratch, names) = (Scratch::new(), ["n1", "n2", "n3", "n4"]);
    let mut cluster = scratch.cluster(&names).await;
    (0..names.len()).for_each(|node| cluster[node].kill9());
    let cluster = Cluster::launch(names.map(|name| {
        (scratch.launch(name, name, names.len()))
            .setting("cluster.replication_factor", 4)
            .setting("client.quorum.write_quorum", 3)
            .setting("client.quorum.read_quorum", 3)
    }))
    .await;
    assert_values(&cluster[0], KEYS, Some("old")).await;
    for node in cluster.nodes() {
        until("each node has all keys", PATIENCE, async || {
            let entries = node.metric("shardcache_entries", &[]).await?;
            met(entries == KEYS.len() as u64, entries.to_string())
        })
        .await;
    }
}

#[tokio::test]
async fn a_node_with_a_copy_of_a_running_nodes_directory_exits() {
    let scratch = Scratch::new();
    let cluster = scratch.cluster(&["n1", "n2", "n3"]).await;
    copy(&scratch.of("n2"), &scratch.of("copy"));
    let twin = scratch.launch("n2", "copy", 3);
    let twin = twin.seed(cluster[0].addresses().peer);
    let (status, log) = twin.refused().await.expect("the node exits");
    assert!(!status.success() && log.contains("n2"), "{log}");
    assert_values(&cluster[1], KEYS, Some("old")).await;
}

#[tokio::test]
async fn a_node_refuses_writes_and_serves_reads_until_its_directory_works_again() {
    let scratch = Scratch::new();
    let mut cluster = scratch.cluster(&["n1"]).await;
    fs::rename(scratch.of("n1"), scratch.of("moved")).expect("a directory");
    // These values need a new segment.
    let (large, mut stored) = ("v".repeat(40_000), KEYS.end..KEYS.end);
    let mut redis = Connection::to(&cluster[0]).await;
    let (client, options) = (cluster[0].client().await, CallOptions::default());
    let write = async |key: usize| {
        let value = Value::Text(large.clone());
        client
            .set(&format!("key {key}"), value, Ttl::Never, &options)
            .await
    };
    while write(stored.end).await.is_ok() {
        stored.end += 1;
        assert!(stored.len() < 1000, "the log does not fail");
    }
    until_metric(&cluster[0], "failed", &[]).await;
    let refused = write(0).await.expect_err("a refusal").to_string();
    assert!(refused.contains("log_failed"), "{refused}");
    for command in ["SET a b", "INCR a", "DEL a", "MSET a b c d", "FLUSHALL"] {
        let refused = redis.text(command).await;
        assert!(
            refused.contains("log_failed, not applied"),
            "{command}: {refused}"
        );
    }
    assert_values(&cluster[0], KEYS, Some("old")).await;

    fs::rename(scratch.of("moved"), scratch.of("n1")).expect("a directory");
    set(&cluster[0], KEYS, "new").await;
    cluster[0].kill9();
    cluster[0].restart().await;
    assert_values(&cluster[0], KEYS, Some("new")).await;
    assert_values(&cluster[0], stored, Some(&large)).await;
}

#[tokio::test]
async fn the_tools_of_operators_report_a_failed_log() {
    let scratch = Scratch::new();
    let cluster = scratch.cluster(&["n1", "n2", "n3"]).await;
    cluster.wait_until_safe().await;
    // With a file in the place of its directory, the node cannot begin a new log either.
    fs::rename(scratch.of("n2"), scratch.of("moved")).expect("a directory");
    fs::write(scratch.of("n2"), "").expect("a new file");
    // These values need a new segment.
    set(&cluster[1], KEYS, &"v".repeat(40_000)).await;
    until_metric(&cluster[1], "failed", &[]).await;

    for (line, is_check) in [
        ("cluster health", true),
        ("node safe-to-stop", true),
        ("top", false),
    ] {
        until(line, PATIENCE, async || {
            let ended = cluster[0].run(line).await;
            let output = format!("{}{}", ended.stdout, ended.stderr);
            let is_named = output.contains("n2") && output.contains("cannot write its log");
            met(is_named && (ended.code != 0 || !is_check), output)
        })
        .await;
    }
    let mut connection = Connection::to(&cluster[1]).await;
    let info = connection.text("INFO persistence").await;
    assert!(info.contains("aof_last_write_status:err"), "{info}");
}
