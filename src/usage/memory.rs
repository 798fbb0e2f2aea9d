//! The values of this node by database and prefix, and the largest ones.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use shard_cache_proto::cluster as pb;

use super::NODE_ROWS;
use crate::{
    key::Database,
    store::{SizedKey, Store},
    workers::yield_to_sockets,
};

/// A prefix ends with one of these bytes, and has at most `PREFIX_BYTES_MAX` bytes.
const SEPARATORS: &[u8] = b":/|_.-";
const PREFIX_BYTES_MAX: usize = 128;
/// A prefix gets a row if it has this share of the keys or of the memory. Other keys count for a shorter prefix.
const SHARE_MIN: f64 = 0.02;
/// A prefix with several parts also needs this many sampled keys, so that ids do not become prefixes.
const SAMPLES_MIN: usize = 10;

/// The longest prefix that is shorter than `name`. Empty if there is none.
fn parent(name: &[u8]) -> &[u8] {
    let start = &name[..name.len().saturating_sub(1).min(PREFIX_BYTES_MAX)];
    &name[..start
        .iter()
        .rposition(|it| SEPARATORS.contains(it))
        .map_or(0, |at| at + 1)]
}

#[derive(Clone, Copy, Default)]
struct Sum {
    keys: f64,
    bytes: f64,
    samples: usize,
}

impl Sum {
    fn add(&mut self, other: Self) {
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.samples += other.samples;
    }
}

#[derive(Default)]
struct Sizes {
    total: Sum,
    /// By the length of the prefix, the database and the prefix.
    prefixes: BTreeMap<(usize, Database, Vec<u8>), Sum>,
    /// The sizes and the stored keys.
    largest: BTreeSet<(usize, Vec<u8>)>,
}

impl Sizes {
    fn add(
        &mut self,
        SizedKey {
            key,
            memory_bytes,
            weight,
        }: SizedKey<'_>,
    ) {
        if weight > 0.0 {
            let sum = Sum {
                keys: weight,
                bytes: weight * memory_bytes as f64,
                samples: 1,
            };
            let (database, name) = Database::of_stored(key);
            self.total.add(sum);
            self.add_to_parent(database, name, sum);
        }
        if self.largest.len() < NODE_ROWS
            || self.largest.first().is_some_and(|it| it.0 < memory_bytes)
        {
            self.largest.insert((memory_bytes, key.to_vec()));
            if self.largest.len() > NODE_ROWS {
                self.largest.pop_first();
            }
        }
    }

    fn add_to_parent(&mut self, database: Database, name: &[u8], sum: Sum) {
        let prefix = parent(name);
        self.prefixes
            .entry((prefix.len(), database, prefix.to_vec()))
            .or_default()
            .add(sum);
    }

    /// Each key counts in one row: that of its longest prefix that stands out.
    fn prefix_rows(&mut self) -> Vec<pb::KeyGroup> {
        let mut rows = Vec::new();
        while let Some(((_, database, prefix), sum)) = self.prefixes.pop_last() {
            let is_large = sum.keys >= SHARE_MIN * self.total.keys
                || sum.bytes >= SHARE_MIN * self.total.bytes;
            if prefix.is_empty()
                || is_large && (sum.samples >= SAMPLES_MIN || parent(&prefix).is_empty())
            {
                rows.push(row(
                    database,
                    &prefix,
                    sum.keys.round() as usize,
                    sum.bytes.round() as usize,
                ));
            } else {
                self.add_to_parent(database, &prefix, sum);
            }
        }
        rows
    }
}

fn row(database: Database, name: &[u8], keys: usize, memory_bytes: usize) -> pb::KeyGroup {
    pb::KeyGroup {
        database: database.number().into(),
        name: Bytes::copy_from_slice(name),
        keys: keys as u64,
        memory_bytes: memory_bytes as u64,
    }
}

/// A report with the tables of memory. Requests run between its steps.
pub(crate) async fn report(store: &Store, now_millis: u64) -> pb::UsageResponse {
    let (mut sample, mut sizes) = (store.sample_sizes(), Sizes::default());
    while sample.step(now_millis, &mut |it| sizes.add(it)) {
        yield_to_sockets().await;
    }
    let databases = (0..)
        .map_while(Database::new)
        .zip(store.databases())
        .filter(|(_, it)| it.keys > 0);
    let largest = sizes.largest.iter().map(|(bytes, key)| {
        let (database, name) = Database::of_stored(key);
        row(database, name, 1, *bytes)
    });
    pb::UsageResponse {
        databases: databases
            .map(|(database, it)| row(database, &[], it.keys, it.memory_bytes))
            .collect(),
        largest_keys: largest.collect(),
        prefixes: sizes.prefix_rows(),
        is_sampled: !sample.is_complete(),
        ..pb::UsageResponse::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_end_before_ids_and_each_key_counts_once() {
        let mut sizes = Sizes::default();
        let mut add = |key: String, memory_bytes| {
            sizes.add(SizedKey {
                key: key.as_bytes(),
                memory_bytes,
                weight: 1.0,
            })
        };
        for id in 0..100 {
            [
                format!("shop:cart:{id}:items"),
                format!("shop:user:name{id}"),
                format!("{id}"),
            ]
            .into_iter()
            .for_each(|it| add(it, 10));
        }
        add("report/2027/large".to_owned(), 5000);
        let rows = Vec::from_iter(
            sizes
                .prefix_rows()
                .into_iter()
                .map(|it| (it.name, it.keys, it.memory_bytes)),
        );
        let expected = [
            ("shop:user:", 100, 1000),
            ("shop:cart:", 100, 1000),
            ("report/", 1, 5000),
            ("", 100, 1000),
        ];
        assert_eq!(
            rows,
            expected.map(|(name, keys, bytes)| (Bytes::from(name), keys, bytes))
        );
        assert_eq!(
            (sizes.largest.len(), sizes.largest.last().unwrap().0),
            (NODE_ROWS, 5000)
        );
    }
}
