//! The driver that `bench/store-cpu` compiles with one version of the store. Its argument is the number of entries.
//!
//! Each line of stdin names an operation. The driver runs one round of it, and prints the thread's CPU time per
//! operation in nanoseconds. The feature `released` or `current` selects the version.

// The driver includes the whole source of the released store, and uses only a part of it.
#![allow(dead_code, unused_imports, unexpected_cfgs)]

#[cfg(feature = "released")]
mod key;
#[cfg(feature = "released")]
mod slot_set;
#[cfg(feature = "released")]
mod store;
#[cfg(feature = "released")]
mod sync;
#[cfg(feature = "released")]
mod version;

use std::{env, hint::black_box, io, ops::Range};

use bytes::Bytes;
use rustix::time::{ClockId, clock_gettime};
#[cfg(feature = "current")]
use shard_cache_core::{key, store, version};

#[cfg(feature = "released")]
use crate::store::Value as Flat;
#[cfg(feature = "current")]
use crate::store::Value::Flat;
use crate::{
    key::Key,
    store::{Applied, Body, Form, Limits, Lookup, Record, Store},
    version::{Stamp, Version},
};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const KEY_BYTES: usize = 32;
const VALUE_BYTES: usize = 100;
const BATCH_KEYS: usize = 32;
const ROUND_OPERATIONS: usize = 160_000;
const REPLY_BYTES_MAX: usize = 64 << 10;
const EXPIRY_MILLIS: u64 = 1 << 40;

struct Driver {
    store: Store,
    value: Bytes,
    reply: Vec<u8>,
    /// The number of writes so far, which is also the stamp of the latest one.
    writes: u64,
}

impl Driver {
    /// A store with room for `capacity_entries`, to which the keys with these numbers have been written.
    fn filled(capacity_entries: usize, ghosts: usize, numbers: Range<usize>) -> Self {
        let mut driver = Self {
            store: Store::new(Limits {
                capacity_entries,
                memory_bytes: usize::MAX >> 8,
                #[cfg(feature = "current")]
                eviction: store::Eviction::All,
                #[cfg(feature = "current")]
                policy: store::Policy::S3Fifo,
                tombstone_bytes: usize::MAX,
                tombstone_life_millis: u64::MAX,
                ghosts,
                promises: 0,
                slots: 16384,
                key_hash: Default::default(),
            }),
            value: Bytes::from(vec![7; VALUE_BYTES]),
            reply: Vec::with_capacity(REPLY_BYTES_MAX),
            writes: 0,
        };
        for number in numbers {
            driver.set(&Key::new(Bytes::from(key_text(number))));
        }
        driver
    }

    fn get(&mut self, key: &Key) {
        let Lookup::Hit(Record {
            body: Body::Value(Flat { bytes, .. }),
            ..
        }) = self.store.read(key, 0)
        else {
            panic!("the store has lost a value");
        };
        if self.reply.len() + VALUE_BYTES > REPLY_BYTES_MAX {
            black_box(&mut self.reply).clear();
        }
        self.reply.extend_from_slice(&bytes);
    }

    fn set(&mut self, key: &Key) {
        self.writes += 1;
        let record = Record {
            version: Version::new(Stamp::from_raw(self.writes), 1),
            expires_at: Some(EXPIRY_MILLIS + self.writes),
            body: Body::Value(Flat {
                bytes: self.value.clone(),
                form: Form::Bytes,
            }),
        };
        let applied = self.store.write(key, record, 0);
        assert!(matches!(applied, Applied::Stored { .. }), "{applied:?}");
    }

    /// CPU time per key in nanoseconds. If `is_batched`, each batch of keys is prefetched first.
    fn time(&mut self, keys: &[Key], is_batched: bool, operation: impl Fn(&mut Self, &Key)) -> f64 {
        let began = cpu_nanos();
        for batch in keys.chunks(BATCH_KEYS) {
            if is_batched {
                self.store.prefetch(batch.iter());
            }
            for key in batch {
                operation(self, key);
            }
        }
        (cpu_nanos() - began) / keys.len() as f64
    }
}

fn main() {
    let entries = env::args().nth(1).and_then(|text| text.parse().ok());
    let entries: usize = entries.expect("the argument is the number of entries");
    let mut unlimited = Driver::filled(usize::MAX, 1 << 16, 0..entries);
    // The evictions of this fill also bring the ghosts to their limit.
    let mut next_new = entries * 3 / 2;
    let mut full = Driver::filled(entries, entries / 4, 0..next_new);
    let mut random = 7_u64;
    let mut existing_keys = || {
        keys((0..ROUND_OPERATIONS).map(|_| {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (random >> 33) as usize % entries
        }))
    };
    println!("ready");
    for line in io::stdin().lines() {
        let nanos = match line.expect("stdin is text").as_str() {
            "get" => unlimited.time(&existing_keys(), false, Driver::get),
            "set" => unlimited.time(&existing_keys(), false, Driver::set),
            "batched get" => unlimited.time(&existing_keys(), true, Driver::get),
            "batched set" => unlimited.time(&existing_keys(), true, Driver::set),
            "insert into a full store" => {
                let numbers = next_new..next_new + ROUND_OPERATIONS;
                next_new = numbers.end;
                full.time(&keys(numbers), false, Driver::set)
            }
            unknown => panic!("unknown operation: {unknown}"),
        };
        println!("{nanos}");
    }
}

fn key_text(number: usize) -> String {
    format!("key-{number:028}")
}

/// Keys that share one buffer, like those of received requests.
fn keys(numbers: impl Iterator<Item = usize>) -> Vec<Key> {
    let buffer = Bytes::from(numbers.map(key_text).collect::<String>());
    let starts = (0..buffer.len()).step_by(KEY_BYTES);
    starts
        .map(|start| Key::new(buffer.slice(start..start + KEY_BYTES)))
        .collect()
}

fn cpu_nanos() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 * 1e9 + time.tv_nsec as f64
}
