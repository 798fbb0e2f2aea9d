//! Reads the state of nodes from `/health` and `/metrics`.

use std::{collections::BTreeMap, net::SocketAddr};

use anyhow::{Context as _, ensure};
use futures_util::future::join_all;
use serde::Deserialize;
use shard_cache_launcher::health::{Health, agree};

use super::{RESPONSE_TIME, get};

#[derive(Clone, Debug)]
pub(crate) struct NodeSample {
    pub(crate) health: Health,
    metrics: BTreeMap<String, Vec<Series>>,
}

#[derive(Clone, Debug, Deserialize)]
struct Series {
    #[serde(default)]
    labels: BTreeMap<String, String>,
    value: f64,
}

impl NodeSample {
    /// The sum of a metric's series.
    ///
    /// # Errors
    /// Returns an error if the node does not have this metric, so that a missing metric does not count as 0.
    pub(crate) fn sum(&self, metric: &str) -> anyhow::Result<f64> {
        Ok(self.series(metric)?.iter().map(|one| one.value).sum())
    }

    /// The sum of the metric's series in which `label` has the given `value`. 0 if no series matches.
    pub(crate) fn sum_of(&self, metric: &str, label: &str, value: &str) -> anyhow::Result<f64> {
        let series = self.series(metric)?.iter();
        let matching = series.filter(|one| one.labels.get(label).is_some_and(|held| held == value));
        Ok(matching.map(|one| one.value).sum())
    }

    fn series(&self, metric: &str) -> anyhow::Result<&[Series]> {
        let series = self.metrics.get(metric);
        let series = series.with_context(|| format!("{} has no {metric}", self.health.node))?;
        Ok(series)
    }
}

/// Polls nodes once, concurrently.
pub(crate) async fn samples(
    addresses: impl Iterator<Item = SocketAddr>,
) -> anyhow::Result<Vec<NodeSample>> {
    join_all(addresses.map(sample)).await.into_iter().collect()
}

pub(crate) async fn sample(address: SocketAddr) -> anyhow::Result<NodeSample> {
    let health = Health::of(address, RESPONSE_TIME).await;
    let health = health.map_err(anyhow::Error::msg)?;
    let metrics = get(address, "/metrics?format=json").await;
    let metrics = read_metrics(&metrics.map_err(anyhow::Error::msg)?.body);
    let metrics = metrics.with_context(|| address.to_string())?;
    Ok(NodeSample { health, metrics })
}

/// Parses the counters and gauges in a JSON response from `/metrics`, and ignores histograms.
fn read_metrics(body: &[u8]) -> Result<BTreeMap<String, Vec<Series>>, serde_json::Error> {
    let all: BTreeMap<String, serde_json::Value> = serde_json::from_slice(body)?;
    let plain = |(name, value)| Some((name, serde_json::from_value(value).ok()?));
    Ok(all.into_iter().filter_map(plain).collect())
}

/// Returns an error unless `nodes` nodes are healthy, agree on members and ring, and have neither unsettled slots nor
/// pending hints.
pub(crate) fn all_at_rest(samples: &[NodeSample], nodes: usize) -> anyhow::Result<()> {
    agree(samples.iter().map(|sample| &sample.health), nodes).map_err(anyhow::Error::msg)?;
    for sample in samples {
        for metric in ["shardcache_slots_unsettled", "shardcache_hints_pending"] {
            let left = sample.sum(metric)?;
            let node = &sample.health.node;
            ensure!(left == 0.0, "{metric} is {left} at {node}");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_node(status: &str, alive: usize, ring: &str, unsettled: f64) -> NodeSample {
        let metrics = format!(
            r#"{{"shardcache_slots_unsettled":[{{"labels":{{}},"value":{unsettled}}}],
                "shardcache_hints_pending":[{{"labels":{{"peer":"a"}},"value":0}}],
                "shardcache_request_duration_seconds":[{{"labels":{{}},"buckets":{{}}}}]}}"#
        );
        NodeSample {
            health: Health {
                status: status.to_owned(),
                reason: String::new(),
                node: "n1".to_owned(),
                members_alive: alive,
                ring_hash: ring.to_owned(),
            },
            metrics: read_metrics(metrics.as_bytes()).unwrap(),
        }
    }

    #[test]
    fn nodes_have_settled_when_all_are_healthy_and_agree() {
        let well = sample_node("ok", 2, "a", 0.0);
        all_at_rest(&[well.clone(), well.clone()], 2).unwrap();
        for unwell in [
            sample_node("joining", 2, "a", 0.0),
            sample_node("ok", 1, "a", 0.0),
            sample_node("ok", 2, "b", 0.0),
            sample_node("ok", 2, "a", 3.0),
        ] {
            all_at_rest(&[well.clone(), unwell], 2).unwrap_err();
        }
        let mut silent = well.clone();
        silent.metrics.clear();
        all_at_rest(&[well, silent], 2).unwrap_err();
    }
}
