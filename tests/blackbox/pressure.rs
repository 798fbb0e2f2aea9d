//! A working set of twice the capacity, with frequent repair (anti-entropy between the owners).
//!
//! The hit rate must match that of a single LRU cache of the same capacity, and repair must not copy evicted values
//! back.

use std::num::NonZeroUsize;

use futures_util::future::join_all;
use lru::LruCache;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use shard_cache_client::{CallOptions, Client, Ttl, Value};

use crate::harness::{Cluster, Options, PATIENCE, until};

/// Entries per node. With three nodes and three owners, each node stores every key.
const CAPACITY: usize = 250;
const KEYS: usize = 2 * CAPACITY;
const VALUE_BYTES: usize = 200;
/// Number of operations that warm up the cache. The `OPERATIONS` after them are measured.
const WARM: usize = 1_000;
const OPERATIONS: usize = 3_000;
/// Number of concurrent operations. With so few, their order hardly affects the hit rate.
const TOGETHER: usize = 8;
/// How far the hit rate may be below that of a single LRU cache, as a share of all reads.
const WORSE_MAX: f64 = 0.02;
/// Largest amount of data that repair may copy, as a share of what clients read and write.
const REPAIR_SHARE_MAX: f64 = 0.05;

#[tokio::test]
async fn repair_does_not_restore_evicted_entries() {
    let options = Options::default()
        .setting("server.cache.capacity", CAPACITY)
        // 30 times as often as by default.
        .setting("repair.interval", "2s");
    let cluster = Cluster::start(3, options).await;
    let clients = cluster.clients().await;
    let mut twin = LruCache::new(NonZeroUsize::new(CAPACITY).expect("more than none"));
    let mut rng = StdRng::seed_from_u64(1);
    let (mut hits, mut twin_hits, mut bytes) = (0, 0, 0);
    for round in 0..(WARM + OPERATIONS) / TOGETHER {
        let (mut reads, mut twin_found) = (Vec::new(), 0);
        for _ in 0..TOGETHER {
            // Squaring the random number makes low keys far more popular than high keys.
            let place = rng.random_range(0.0..1.0_f64);
            let key = (place * place * KEYS as f64) as usize;
            twin_found += usize::from(twin.get(&key).is_some());
            twin.put(key, ());
            reads.push(read_or_write(
                &clients[round % clients.len()],
                format!("key-{key}"),
            ));
        }
        let (mut found, mut moved) = (0, 0);
        for (is_hit, its_bytes) in join_all(reads).await {
            found += usize::from(is_hit);
            moved += its_bytes;
        }
        bytes += moved;
        if round * TOGETHER >= WARM {
            hits += found;
            twin_hits += twin_found;
        }
    }
    let nodes = [0, 1, 2];
    let evicted = cluster.sum(&nodes, "shardcache_evictions_total", &[]).await;
    assert!(evicted > 1_000, "only {evicted} evictions");
    until("owners compare what they have", PATIENCE, async || {
        let compared = "shardcache_repair_slots_compared_total";
        match cluster.sum(&nodes, compared, &[]).await {
            0 => Err("none has".to_owned()),
            _ => Ok(()),
        }
    })
    .await;
    let share = |count: usize| count as f64 / OPERATIONS as f64;
    let repaired = cluster
        .sum(&nodes, "shardcache_repair_bytes_total", &[])
        .await;
    let repair_share = repaired as f64 / bytes as f64;
    println!(
        "hits {:.4}, one cache of {CAPACITY} entries {:.4}; {evicted} evictions; {repaired} bytes repaired, {:.4} of {bytes}",
        share(hits),
        share(twin_hits),
        repair_share
    );
    assert!(
        share(hits) >= share(twin_hits) - WORSE_MAX,
        "{} hits, {} in one cache",
        share(hits),
        share(twin_hits)
    );
    assert!(repair_share <= REPAIR_SHARE_MAX, "{repair_share}");
}

/// Reads a key, and writes it on a miss. Returns whether it was a hit, and the number of bytes transferred.
async fn read_or_write(client: &Client, key: String) -> (bool, usize) {
    let call = CallOptions::default();
    let bytes = key.len() + VALUE_BYTES;
    // On a busy machine, a read can fail because owners do not respond for a moment.
    let read = until("a read", PATIENCE, async || {
        let read = client.get(&key, &call).await;
        read.map_err(|error| error.to_string())
    })
    .await;
    if read.hit.is_some() {
        return (true, bytes);
    }
    let value = Value::from("v".repeat(VALUE_BYTES).as_str());
    until("a write", PATIENCE, async || {
        let set = client.set(&key, value.clone(), Ttl::Never, &call).await;
        set.map_err(|error| error.to_string())
    })
    .await;
    (false, 2 * bytes)
}
