//! Deletes remove no other keys, and deleted values do not return, however small the limits are.

use std::ops::Range;

use shard_cache_client::{CallOptions, Client, ClientError, Consistency, Ttl, Update, Value};

use crate::{
    harness::{Cluster, LaunchOptions, Options, PATIENCE, met, until},
    resp::Connection,
};

const KEYS: Range<usize> = 0..100;
/// About 300 tombstones fit into this limit.
const TOMBSTONE_BYTES: usize = 32 << 10;

fn names(prefix: &str, numbers: Range<usize>) -> Vec<String> {
    numbers.map(|it| format!("{prefix}-{it}")).collect()
}

/// Repeats a batch until all its items have succeeded.
async fn all<T>(
    batch: impl AsyncFn() -> Result<Vec<Result<T, ClientError>>, ClientError>,
) -> Vec<T> {
    until("a batch", PATIENCE, async || {
        let results = batch().await.and_then(|it| it.into_iter().collect());
        results.map_err(|error| error.to_string())
    })
    .await
}

async fn set(client: &Client, keys: &[String], options: &CallOptions) {
    let item = |key: &String| (key.clone(), Value::from("value"), Ttl::Never);
    all(async || {
        client
            .set_many(keys.iter().map(item).collect(), options)
            .await
    })
    .await;
}

async fn delete(client: &Client, keys: &[String]) {
    for some in keys.chunks(50) {
        let some = Vec::from_iter(some.iter().map(String::as_str));
        all(async || client.delete_many(&some, &CallOptions::default()).await).await;
    }
}

async fn hits(client: &Client, keys: &[String]) -> usize {
    let keys = Vec::from_iter(keys.iter().map(String::as_str));
    let reads = all(async || client.get_many(&keys, &CallOptions::default()).await).await;
    reads.iter().filter(|read| read.hit.is_some()).count()
}

async fn start_with_few_tombstones(nodes: usize) -> Cluster {
    let options = Options::default()
        .setting("cluster.slots", 64)
        .setting("server.cache.eviction", "none")
        .setting("tombstones.bytes_max", TOMBSTONE_BYTES)
        .setting("hints.target_bytes_max", 1024);
    let cluster = Cluster::start(nodes, options).await;
    if nodes > 1 {
        cluster.wait_until_safe().await;
    }
    cluster
}

#[tokio::test]
async fn deletes_far_beyond_the_limit_for_tombstones_remove_no_other_key() {
    for nodes in [1, 5] {
        let cluster = start_with_few_tombstones(nodes).await;
        let (client, untouched) = (cluster.client(0).await, names("untouched", KEYS));
        set(&client, &untouched, &CallOptions::default()).await;
        delete(&client, &names("other", 0..2000)).await;
        for node in cluster.nodes() {
            assert!(
                node.figure("shardcache_tombstones_dropped_total", &[])
                    .await
                    > 0
            );
            assert_eq!(hits(&node.client().await, &untouched).await, KEYS.end);
        }
    }
}

#[tokio::test]
async fn an_owner_that_has_missed_dropped_tombstones_revives_no_key() {
    let mut cluster = start_with_few_tombstones(3).await;
    let (untouched, deleted) = (names("untouched", KEYS), names("deleted", KEYS));
    let (client, options) = (cluster.client(0).await, CallOptions::default());
    set(&client, &[&*untouched, &*deleted].concat(), &options).await;
    let until_entries = async |cluster: &Cluster, count: usize| {
        until("the entries of n3", PATIENCE, async || {
            let entries = cluster[2].metric("shardcache_entries", &[]).await?;
            met(entries == count as u64, entries)
        })
        .await;
    };
    until_entries(&cluster, 2 * KEYS.end).await;
    cluster[2].freeze();
    let frozen = cluster[2].name().to_owned();
    cluster.wait_until_down(&[0, 1], &frozen).await;
    delete(&client, &deleted).await;
    delete(&client, &names("other", 0..1000)).await;
    cluster[2].thaw();
    let returned = cluster.client(2).await;
    assert_eq!(hits(&returned, &deleted[..50]).await, 0);
    // Repair removes the values that no client has read.
    until_entries(&cluster, KEYS.end).await;
    cluster[0].kill9();
    assert_eq!(hits(&returned, &deleted).await, 0);
    assert_eq!(hits(&returned, &untouched).await, KEYS.end);
}

#[tokio::test]
async fn a_value_that_an_update_has_not_found_does_not_return_from_the_third_owner() {
    let launch = |(name, capacity): (&str, usize)| {
        let launch = LaunchOptions::new(name, 3).setting("server.cache.policy", "lru");
        launch.setting("server.cache.capacity", capacity)
    };
    let nodes = [("n1", KEYS.end), ("n2", KEYS.end), ("n3", 100 * KEYS.end)];
    let mut cluster = Cluster::launch(nodes.map(launch)).await;
    cluster.wait_until_safe().await;
    let (client, keys) = (cluster.client(0).await, names("key", 0..20));
    let everywhere = CallOptions {
        consistency: Consistency::All,
        ..CallOptions::default()
    };
    set(&client, &keys, &everywhere).await;
    set(&client, &names("filler", 0..3 * KEYS.end), &everywhere).await;
    // Only n3 still has the values, and it takes no part in the updates.
    cluster[2].freeze();
    let frozen = cluster[2].name().to_owned();
    cluster.wait_until_down(&[0, 1], &frozen).await;
    for key in &keys {
        let updated = until("an update", PATIENCE, async || {
            let update = Update::set("new".into()).if_present();
            let updated = client.update(key, update, &CallOptions::default()).await;
            updated.map_err(|error| error.to_string())
        });
        assert!(!updated.await.applied, "{key} was evicted");
    }
    cluster[2].thaw();
    cluster[0].kill9();
    assert_eq!(hits(&cluster.client(2).await, &keys).await, 0);
}

#[tokio::test]
async fn exec_fails_if_a_watched_key_was_created_and_has_vanished() {
    let mut replies = Vec::new();
    for nodes in [1, 3, 5] {
        let cluster = start_with_few_tombstones(nodes).await;
        let mut other = Connection::to(&cluster[nodes - 1]).await;
        for is_flushed in [true, false] {
            let mut watcher = Connection::to(&cluster[0]).await;
            watcher.expect("WATCH job\r\n", "+OK\r\n").await;
            other.expect("SET job 1\r\n", "+OK\r\n").await;
            if is_flushed {
                other.expect("FLUSHDB\r\n", "+OK\r\n").await;
            } else {
                watcher.expect("GET job\r\n", "$1\r\n1\r\n").await;
                other.expect("DEL job\r\n", ":1\r\n").await;
                // Marks replace the key's tombstone.
                delete(&cluster.client(0).await, &names("other", 0..1000)).await;
            }
            watcher
                .expect("MULTI\r\nGET copy\r\n", "+OK\r\n+QUEUED\r\n")
                .await;
            replies.push(watcher.line("EXEC").await);
        }
    }
    assert_eq!(replies, ["*-1"; 6]);
}
