//! Load on nodes that export every span, and drop spans when the collector is too slow.

use std::time::{Duration, Instant};

use shard_cache_client::{CallOptions, Ttl, Value};

use super::{Cluster, NodeProcess, Options, PATIENCE, collector::Collector, met, until};

/// Writes per call of `load`. Each is followed by a read.
const WRITES: usize = 100;

/// Options for nodes that export all spans to this collector, with a small queue and a short timeout.
pub(crate) fn exporting_all(collector: &Collector) -> Options {
    Options::default()
        .setting("telemetry.traces.endpoint", collector.endpoint())
        .setting("telemetry.traces.flush_interval", "50ms")
        .setting("telemetry.traces.ratio", 1)
        .setting("telemetry.traces.queue_spans_max", 64)
        .setting("telemetry.traces.batch_spans_max", 64)
        .setting("telemetry.traces.export_timeout", "300ms")
}

async fn dropped(node: &NodeProcess) -> u64 {
    node.figure("shardcache_otel_spans_dropped_total", &[])
        .await
}

/// Results of requests.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct LoadResult {
    pub(crate) p99: Duration,
    /// Number of retries. On a busy machine, owners can be unreachable for a moment.
    pub(crate) repeated: usize,
}

/// Sends requests until the first node's count of dropped spans rises. Returns the results of the requests.
pub(crate) async fn load_until_dropped(cluster: &Cluster) -> LoadResult {
    let before = dropped(&cluster[0]).await;
    let mut all = LoadResult::default();
    until("spans are dropped", PATIENCE, async || {
        let served = load(cluster).await;
        all.p99 = all.p99.max(served.p99);
        all.repeated += served.repeated;
        met(dropped(&cluster[0]).await > before, "none was".to_owned())
    })
    .await;
    all
}

/// Writes and reads `WRITES` keys, one after another. Retries the write and the read of a key until both succeed.
pub(crate) async fn load(cluster: &Cluster) -> LoadResult {
    let client = cluster.client(0).await;
    let call = CallOptions::default();
    let (mut times, mut attempts) = (Vec::new(), 0);
    for number in 0..WRITES {
        let key = format!("key {number}");
        let begun = Instant::now();
        until("a value is stored and read", PATIENCE, async || {
            attempts += 1;
            let set = client.set(&key, Value::from("v"), Ttl::Default, &call);
            set.await.map_err(|error| error.to_string())?;
            let read = client.get(&key, &call).await;
            let read = read.map_err(|error| error.to_string())?;
            assert!(read.hit.is_some(), "{key}");
            Ok(())
        })
        .await;
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    LoadResult {
        p99: times[times.len() * 99 / 100],
        repeated: attempts - WRITES,
    }
}
