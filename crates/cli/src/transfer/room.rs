//! Checks whether the keys of a source fit into the cluster, before any is written.

use std::collections::BTreeMap;

use bytes::Bytes;
use bytesize::ByteSize;
use shard_cache_client::cluster::StatusResponse;

use super::{cluster::Cluster, importer::in_cluster};
use crate::exit::Failure;

/// A sample has this many keys of a database.
pub(super) const SAMPLE_KEYS: usize = 200;
/// In a full cache, new keys can take this share of the memory before they evict each other.
const NEW_KEYS_SHARE: f64 = 0.1;
/// The cluster would skip a longer key by default, so it is not in a sample.
const SAMPLED_KEY_BYTES_MAX: usize = 1024;

/// The memory for one copy of the keys. For each database, it has the bytes and a sample of the keys.
#[derive(Default)]
pub(super) struct Need(BTreeMap<u8, (f64, Vec<Bytes>)>);

impl Need {
    pub(super) fn add(&mut self, database: u64, key: &[u8], memory_bytes: f64) {
        if let Some(database) = in_cluster(database) {
            let (bytes, sample) = self.0.entry(database).or_default();
            *bytes += memory_bytes;
            sample.extend(
                (sample.len() < SAMPLE_KEYS && key.len() <= SAMPLED_KEY_BYTES_MAX)
                    .then(|| Bytes::copy_from_slice(key)),
            );
        }
    }

    /// Adds a database with `count` keys, of which `sample` has some with their memory. The estimate is three standard errors
    /// too low, so that a large value in the sample cannot prevent an import.
    pub(super) fn add_sample(&mut self, database: u64, count: u64, sample: &[(Bytes, f64)]) {
        let size = sample.len() as f64;
        let mean = sample.iter().map(|it| it.1).sum::<f64>() / size;
        let error = sample
            .iter()
            .map(|it| (it.1 - mean).powi(2))
            .sum::<f64>()
            .sqrt()
            / size;
        let others = (count as f64 - size).max(0.0) * (mean - 3.0 * error).max(0.0);
        for (key, bytes) in sample {
            self.add(database, key, bytes + others / size);
        }
    }

    pub(super) async fn check(
        &self,
        cluster: &Cluster,
        status: &StatusResponse,
    ) -> Result<(), Failure> {
        let (mut limit, mut free) = (f64::INFINITY, f64::INFINITY);
        for node in status.nodes.iter().filter_map(|it| it.report.as_ref()) {
            if node.owned_ratio > 0.0 && node.memory_limit_bytes > 0 {
                limit = limit.min(node.memory_limit_bytes as f64 / node.owned_ratio);
                free = free.min(
                    node.memory_limit_bytes.saturating_sub(node.memory_bytes) as f64
                        / node.owned_ratio,
                );
            }
        }
        let all: f64 = self.0.values().map(|it| it.0).sum();
        let mut new = all;
        if all > free {
            for (database, (bytes, sample)) in self.0.iter().filter(|it| !it.1.1.is_empty()) {
                let replaced = cluster
                    .count_existing(*database, [&sample[..]].into_iter())
                    .await?[0];
                new -= bytes * replaced as f64 / sample.len() as f64;
            }
        }
        if all <= limit && new <= free + NEW_KEYS_SHARE * limit {
            return Ok(());
        }
        let [all, limit, free] = [all, limit, free].map(|it| ByteSize(it as u64));
        Err(Failure::failed(format!("the keys need about {all}, but the cluster holds {limit} and has {free} free; nothing was imported"))
            .with_hint("raise server.cache.max_memory, or add nodes. To try it anyway, set --skip-room-check"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_extrapolated_unless_it_has_an_outlier() {
        let estimate = |first: f64| {
            let (mut need, mut sample) =
                (Need::default(), vec![(Bytes::new(), 100.0); SAMPLE_KEYS]);
            sample[0].1 = first;
            need.add_sample(0, 1_000_000, &sample);
            need.0[&0].0
        };
        assert_eq!(estimate(100.0), 1e8);
        assert!((1e7..1.1e8).contains(&estimate(1e7)));
    }
}
