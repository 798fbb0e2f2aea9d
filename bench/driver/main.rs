//! The parts of `bench/compare-systems` that must be fast.
//!
//! - `shard-cache-bench-driver echo` runs the bare tonic server.
//! - `shard-cache-bench-driver run JSON` runs the load generator with these [`Parameters`]. It prints lines of JSON:
//!   `"warming_up"` when the warm-up begins, and then the report or `{"error": TEXT}`.

#![allow(
    clippy::disallowed_methods,
    reason = "measures real nodes, so it uses the real clock and network"
)]

mod echo;
mod other_systems;
mod reads;

use std::{future::pending, rc::Rc, time::Duration};

use anyhow::{Result, bail};
use serde::Deserialize;
use serde_json::json;
use shard_cache_bench::{
    LoadLoop, Mix, Plan, Progress, Report, SizeRange,
    protocol::{Protocol, grpc_handshake},
    run_with,
};

use other_systems::{Etcd, LineConnection, Memcached, Redis};
use reads::{Get, GetMany};

/// The echo server is the baseline for nodes, which use jemalloc, so it needs a similarly fast allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ProtocolName {
    Grpc,
    Get,
    GetOrFill,
    GetMany,
    Etcd,
    Redis,
    Memcached,
}

/// The fields of a [`Plan`] that benchmarks vary, and the protocol. Times are in seconds.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    protocol: ProtocolName,
    /// Number of Redis replicas that must acknowledge a write. 0 sends no WAIT.
    replicas: u32,
    /// Whether Redis writes are HSET of one field instead of SET.
    hashes: bool,
    endpoints: Vec<String>,
    pids: Vec<u32>,
    /// Share of reads, from 0 to 1.
    reads: f64,
    to_owners: bool,
    /// Requests per second of an open loop. `None` runs a closed loop.
    rate: Option<f64>,
    connections: usize,
    in_flight: usize,
    keys: u64,
    value_bytes: u32,
    load: bool,
    verify: bool,
    seconds: f64,
    warm_up: f64,
    interval: f64,
    timeout: f64,
}

fn main() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .on_thread_park(std::thread::yield_now)
        .build()?;
    match Vec::from_iter(std::env::args().skip(1)).as_slice() {
        [command] if command == "echo" => runtime.block_on(echo::serve())?,
        [command, parameters] if command == "run" => match runtime.block_on(run(parameters)) {
            Ok(report) => println!("{}", json!(report)),
            Err(error) => println!("{}", json!({ "error": format!("{error:#}") })),
        },
        _ => bail!("expected the arguments `echo` or `run JSON`"),
    }
    Ok(())
}

async fn run(parameters: &str) -> Result<Report> {
    let given: Parameters = serde_json::from_str(parameters)?;
    let plan = Plan {
        endpoints: given.endpoints,
        pids: given.pids,
        mix: Mix::Mixed { reads: given.reads },
        to_owners: given.to_owners,
        load_loop: given
            .rate
            .map_or(LoadLoop::Closed, |rate| LoadLoop::Open { rate }),
        connections: given.connections,
        in_flight: Some(given.in_flight),
        keys: given.keys,
        value_size: SizeRange {
            least: given.value_bytes,
            most: given.value_bytes,
        },
        load: given.load,
        verify: given.verify,
        duration: Duration::try_from_secs_f64(given.seconds)?,
        warm_up: Duration::try_from_secs_f64(given.warm_up)?,
        interval: Duration::try_from_secs_f64(given.interval)?,
        timeout: Duration::try_from_secs_f64(given.timeout)?,
        ..Plan::default()
    };
    let mut observer = |progress: Progress<'_>| {
        if progress == Progress::WarmingUp {
            println!("{}", json!("warming_up"));
        }
    };
    let protocol: Protocol = match given.protocol {
        ProtocolName::Grpc => {
            return Ok(shard_cache_bench::run(&plan, &mut observer, pending).await?);
        }
        name @ (ProtocolName::Get | ProtocolName::GetOrFill) => {
            Rc::new(move |socket, authority, plan| {
                let fills = matches!(name, ProtocolName::GetOrFill);
                grpc_handshake(Get { fills }, socket, authority, plan)
            })
        }
        ProtocolName::GetMany => Rc::new(|socket, authority, plan| {
            grpc_handshake(GetMany { keys: plan.keys }, socket, authority, plan)
        }),
        ProtocolName::Etcd => Rc::new(|socket, authority, plan| {
            grpc_handshake(Etcd::new(plan), socket, authority, plan)
        }),
        ProtocolName::Redis => Rc::new(move |socket, _, plan| {
            LineConnection::open(Redis::new(plan, given.replicas, given.hashes), socket, plan)
        }),
        ProtocolName::Memcached => {
            Rc::new(|socket, _, plan| LineConnection::open(Memcached, socket, plan))
        }
    };
    Ok(run_with(&plan, protocol, &mut observer, pending).await?)
}
