//! Resident memory of one node: per entry, and under churn (continuous writes of more keys than fit into memory).

use std::time::Duration;

use anyhow::Result;
use shard_cache_bench::{Mix, Plan};

use crate::{
    goals::{CHURN, ENTRY_BYTES},
    results::Results,
    rows::VALUE_BYTES,
    systems::{System, Testbed},
};

const MIB: f64 = 1024.0 * 1024.0;
/// Memory that a node may use in addition to `max_memory`, in bytes.
const ALLOWANCE: f64 = 64.0 * MIB;
/// `max_memory` of the node under churn, in MiB.
const MAX_MEMORY_MIB: u32 = 256;
const KEY_BYTES: u64 = 32;
/// Number of distinct keys that are written under churn. It is far more than fit into memory.
const CHURN_KEYS: u64 = 100_000_000;

/// Runs both measurements. If one fails, records the reason in the results.
pub(crate) async fn measure(
    testbed: &Testbed<'_>,
    entries: u64,
    churn: Duration,
    results: &mut Results,
) {
    results.note(ENTRY_BYTES, per_entry(testbed, entries).await);
    results.note(CHURN, under_churn(testbed, churn).await);
}

/// Growth of resident memory per entry, minus the size of its key and value, in bytes.
async fn per_entry(testbed: &Testbed<'_>, entries: u64) -> Result<f64> {
    let settings = ["server.cache.max_memory=8GiB"];
    let node = testbed.nodes("entries", 1, &settings).await?;
    let before = node.processes[0].memory("VmRSS")?;
    let plan = Plan {
        load: true,
        keys: entries,
        duration: Duration::from_millis(10),
        mix: Mix::Get,
        ..plan(&node)
    };
    run(&plan).await?;
    let grown = node.processes[0].memory("VmRSS")?.saturating_sub(before);
    Ok(grown as f64 / entries as f64 - (KEY_BYTES + u64::from(VALUE_BYTES)) as f64)
}

/// Peak resident memory minus `ALLOWANCE`, divided by `max_memory`.
async fn under_churn(testbed: &Testbed<'_>, time: Duration) -> Result<f64> {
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
        ..plan(&node)
    };
    run(&plan).await?;
    let peak = node.processes[0].memory("VmHWM")? as f64;
    Ok((peak - ALLOWANCE) / (f64::from(MAX_MEMORY_MIB) * MIB))
}

fn plan(node: &System) -> Plan {
    Plan {
        endpoints: node.endpoints.clone(),
        connections: 4,
        outstanding: 32,
        warm_up: Duration::ZERO,
        timeout: Duration::from_secs(5),
        mix: Mix::Set,
        ..Plan::default()
    }
}

async fn run(plan: &Plan) -> Result<()> {
    shard_cache_bench::run(plan, &mut |_| {}, std::future::pending).await?;
    Ok(())
}
