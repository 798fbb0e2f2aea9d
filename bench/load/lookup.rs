//! Measures the lookup of a key's owners.

use std::{
    hint::black_box,
    time::{Duration, Instant},
};

use shard_cache_placement::{Candidate, Slot, SlotTable, key_hash};

const MEMBERS: u64 = 1000;
const SLOTS: u16 = 16384;
const OWNERS: u8 = 3;
/// Number of distinct keys, so that the lookups spread over many slots.
const KEYS: u32 = 1024;
/// Number of rounds, each of which looks up all keys. The result is the median, so that rounds which the scheduler
/// interrupts do not distort it.
const ROUNDS: u32 = 10_000;

/// Nanoseconds to find the owners of a key among 1000 nodes. Excludes the time to hash the key.
pub(crate) fn measure() -> f64 {
    let members: Vec<_> = (1..=MEMBERS)
        .map(|node_id| Candidate {
            node_id,
            zone: None,
            replica_set: None,
        })
        .collect();
    let table = SlotTable::place(SLOTS, &members, OWNERS);
    let hashes: Vec<u64> = (0..KEYS).map(|key| key_hash(&key.to_le_bytes())).collect();
    let rounds = (0..ROUNDS).map(|_| round(&table, &hashes));
    let mut rounds: Vec<Duration> = rounds.collect();
    rounds.sort_unstable();
    let median = rounds[rounds.len() / 2];
    median.as_secs_f64() * 1e9 / f64::from(KEYS)
}

fn round(table: &SlotTable, hashes: &[u64]) -> Duration {
    let start = Instant::now();
    for hash in hashes {
        black_box(table.owners(Slot::of_hash(*hash, black_box(SLOTS))));
    }
    start.elapsed()
}
