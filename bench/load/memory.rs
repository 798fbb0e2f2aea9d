//! Resident memory of one node under churn: continuous writes of more keys than fit into memory.

use std::time::Duration;

use anyhow::Result;
use shard_cache_bench::{Mix, Plan};

use crate::systems::Testbed;

const MIB: f64 = 1024.0 * 1024.0;
/// Memory that a node may use in addition to `max_memory`, in bytes.
const ALLOWANCE: f64 = 64.0 * MIB;
/// `max_memory` of the node under churn, in MiB.
const MAX_MEMORY_MIB: u32 = 256;
/// Number of distinct keys that are written under churn. It is far more than fit into memory.
const CHURN_KEYS: u64 = 100_000_000;

/// Peak resident memory minus `ALLOWANCE`, divided by `max_memory`.
pub(crate) async fn under_churn(testbed: &Testbed<'_>, time: Duration) -> Result<f64> {
    let max_memory = format!("server.cache.max_memory={MAX_MEMORY_MIB}MiB");
    let node = testbed
        .nodes(
            "churn",
            1,
            &[&max_memory, "server.cache.capacity=100000000"],
        )
        .await?;
    let plan = Plan {
        keys: CHURN_KEYS,
        duration: time,
        endpoints: node.endpoints.clone(),
        connections: 4,
        outstanding: 32,
        warm_up: Duration::ZERO,
        timeout: Duration::from_secs(5),
        mix: Mix::Set,
        ..Plan::default()
    };
    shard_cache_bench::run(&plan, &mut |_| {}, std::future::pending).await?;
    let peak = node.processes[0].memory("VmHWM")? as f64;
    Ok((peak - ALLOWANCE) / (f64::from(MAX_MEMORY_MIB) * MIB))
}
