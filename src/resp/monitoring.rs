//! What monitoring agents and operators ask a Redis server, answered with the figures of this node.
//!
//! - `info`, `memory`, `settings`: INFO, MEMORY STATS and CONFIG GET.
//! - `timer`: measures the commands of a connection, and reports them to `statistics`, `slowlog` and `latency`.
//!   `samples`: rates and peaks.
//! - `client_list`: CLIENT LIST and CLIENT KILL.
//! - `monitors`: MONITOR. `redaction`: hides credentials from it and from SLOWLOG.
//!
//! A connection updates shared state once for each group of pipelined commands, without locks or allocations.

pub(super) mod client_list;
mod fields;
pub(super) mod info;
pub(super) mod latency;
pub(super) mod memory;
mod monitors;
mod redaction;
mod samples;
pub(super) mod settings;
mod slowlog;
mod statistics;
pub(super) mod timer;

use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128_with_seed};

use self::{
    latency::Spikes,
    monitors::Monitors,
    samples::Samples,
    slowlog::SlowLog,
    statistics::{CommandStatistics, ErrorStatistics},
};
use crate::{frontend::RequestGuard, sync::Mutex};

/// The monitoring state of a node.
pub(super) struct Monitoring {
    /// 40 hexadecimal digits that differ between nodes, and change at each start.
    run_id: String,
    commands: CommandStatistics,
    pub(super) errors: ErrorStatistics,
    pub(super) slowlog: Mutex<SlowLog>,
    pub(super) spikes: Mutex<Spikes>,
    samples: Mutex<Samples>,
    pub(super) monitors: Monitors,
}

impl Monitoring {
    pub(super) fn new(guard: &RequestGuard) -> Self {
        let (name, started) = (guard.node.as_bytes(), guard.clock.system_millis());
        let (high, low) = (
            xxh3_128_with_seed(name, started),
            xxh3_64_with_seed(name, !started) >> 32,
        );
        Self {
            run_id: format!("{high:032x}{low:08x}"),
            commands: CommandStatistics::default(),
            errors: ErrorStatistics::default(),
            slowlog: Mutex::default(),
            spikes: Mutex::default(),
            samples: Mutex::new(Samples::new(guard.clock.monotonic())),
            monitors: Monitors::default(),
        }
    }
}
