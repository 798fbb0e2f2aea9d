//! The command line.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use shard_cache_config::parse_duration;

use crate::fault::Fault;

/// The exit codes, as `--help` lists them.
pub(crate) const EXIT_CODES: &str = "\
Exit codes: 0 no data loss, 1 violation, 2 invalid usage, 4 a node cannot be reached, 5 inconclusive (too few writes, a \
fault without effect, evictions, or keys that could not be read back), 130 interrupted.";

/// Options for the nodes, the faults and the load.
#[derive(Clone, Debug, Args)]
pub(crate) struct Arguments {
    /// Client address of a node. Repeat it for every node of the cluster.
    #[arg(long = "node", value_name = "HOST:PORT",
        default_values = ["127.0.0.1:8080", "127.0.0.1:8082", "127.0.0.1:8084"])]
    pub(crate) nodes: Vec<String>,
    /// HTTP address of a node, in the order of --node. The tool polls each node's view of the cluster ten times a
    /// second, and reports when all nodes noticed a fault and when all had recovered.
    #[arg(long = "http", value_name = "HOST:PORT")]
    pub(crate) http: Vec<SocketAddr>,
    #[command(flatten)]
    pub(crate) limits: Limits,
    /// Retry a failed request once, immediately, at another node. The run fails if a retry fails.
    #[arg(long)]
    pub(crate) retry_elsewhere: bool,
    /// A fault: a shell command that causes it and reverts it. Faults run one after another. Each starts when the nodes
    /// agree on members and ring and have no pending hints. The command exits with 77 if a tool or a privilege is
    /// missing.
    #[arg(long = "fault", value_name = "NAME: COMMAND")]
    faults: Vec<Fault>,
    /// A fault that runs after those of --fault, and is skipped if a tool or a privilege is missing.
    #[arg(long = "optional-fault", value_name = "NAME: COMMAND")]
    optional_faults: Vec<Fault>,
    /// Name of a fault that erases the memory of every node. Values written before it must not reappear.
    #[arg(long, value_name = "NAME")]
    pub(crate) wipes: Vec<String>,
    /// Number of concurrent writers.
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) writers: u16,
    /// Steps per second, over all writers. A step writes a new key, or overwrites or deletes an earlier one. For a
    /// fifth of the new keys, the same step also overwrites or deletes the key.
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) rate: u32,
    /// Timeout of a request.
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse_duration)]
    pub(crate) timeout: Duration,
    /// How long to write before the first fault.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_duration)]
    pub(crate) before: Duration,
    /// How long to write after the last fault.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_duration)]
    pub(crate) after: Duration,
    /// Maximum time for the nodes to agree and deliver all hints, at the start and after each fault.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    pub(crate) settle: Duration,
    /// Maximum time for a fault's command.
    #[arg(long, value_name = "TIME", default_value = "3m", value_parser = parse_duration)]
    pub(crate) fault_timeout: Duration,
    /// Minimum number of acknowledged writes. With fewer, the run is inconclusive.
    #[arg(long, value_name = "N", default_value_t = 5000)]
    pub(crate) min_acked: usize,
    /// Minimum share of the acknowledged writes that start during a fault. With a lower share, the run is inconclusive.
    #[arg(long, value_name = "0..1", default_value_t = 0.3)]
    pub(crate) min_during: f64,
    /// Also increment counters and compete for a lock. No acknowledged increment may be lost, and no write with an
    /// outdated fencing token may be accepted. Every node must support atomic updates.
    #[arg(long, conflicts_with_all = ["wipes", "judge"])]
    pub(crate) updates: bool,
    /// Also transfer amounts between accounts, with Redis scripts and transactions. The total must never change, and no
    /// acknowledged transfer may be lost.
    #[arg(long, conflicts_with_all = ["wipes", "judge"])]
    pub(crate) transfers: bool,
    /// Fail if a request fails at another node than that of the last fault, whose name has a word such as node2 for the
    /// second --node. Adds gRPC, HTTP and Redis clients that contend for two keys.
    #[arg(long, requires = "http", conflicts_with = "wipes")]
    pub(crate) one_fault: bool,
    /// Delete all keys at the end, so that the nodes can be used for any number of further runs.
    #[arg(long)]
    pub(crate) remove: bool,
    /// Write every operation to this file, one JSON object per line.
    #[arg(long, value_name = "FILE")]
    pub(crate) history: Option<PathBuf>,
    /// Write the verdict to this file, as JSON.
    #[arg(long, value_name = "FILE")]
    pub(crate) report: Option<PathBuf>,
    /// Check the operations in this file, which --history wrote, instead of starting a run.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["faults", "optional_faults", "history"])]
    pub(crate) judge: Option<PathBuf>,
}

// Limits for each fault. `None` is no limit.
#[derive(Clone, Copy, PartialEq, Debug, Default, Args)]
pub(crate) struct Limits {
    /// Maximum time from the start of a fault until every responding node sees fewer live members. This option and the
    /// next three need --http.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, requires = "http")]
    pub(crate) known_within: Option<Duration>,
    /// Maximum time from the end of a fault until all nodes see all members alive.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, requires = "http")]
    pub(crate) members_within: Option<Duration>,
    /// Maximum time from the end of a fault until all nodes use the same ring.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, requires = "http")]
    pub(crate) ring_within: Option<Duration>,
    /// Minimum share of requests that succeed at the first try during a fault, at nodes that respond throughout.
    #[arg(long, value_name = "0..1", requires = "http")]
    pub(crate) first_try_min: Option<f64>,
}

impl Arguments {
    /// All faults, in the order in which they run.
    pub(crate) fn faults(&self) -> Vec<Fault> {
        let optional = self.optional_faults.iter().cloned().map(|fault| Fault {
            required: false,
            ..fault
        });
        self.faults.iter().cloned().chain(optional).collect()
    }

    /// Describes the first invalid combination of arguments.
    pub(crate) fn problem(&self) -> Option<String> {
        let wrong = wrong_share("--min-during", self.min_during);
        let first_try_min = self.limits.first_try_min.unwrap_or_default();
        if let Some(wrong) = wrong.or_else(|| wrong_share("--first-try-min", first_try_min)) {
            return Some(wrong);
        }
        if !self.http.is_empty() && self.http.len() != self.nodes.len() {
            let (http, nodes) = (self.http.len(), self.nodes.len());
            return Some(format!("{http} addresses in --http, but {nodes} in --node"));
        }
        let faults = self.faults();
        if let Some(name) = self
            .wipes
            .iter()
            .find(|name| !faults.iter().any(|fault| fault.name == **name))
        {
            return Some(format!("--wipes {name}: no fault has this name"));
        }
        let mut names = BTreeSet::new();
        let twice = faults.iter().find(|fault| !names.insert(&fault.name));
        twice.map(|fault| format!("two faults have the name {}", fault.name))
    }
}

/// Returns an error message if the share is not between 0 and 1.
pub(crate) fn wrong_share(option: &str, share: f64) -> Option<String> {
    let is_share = (0.0..=1.0).contains(&share);
    (!is_share).then(|| format!("{option} {share}: must be between 0 and 1"))
}

/// Returns an error message if the node's binary does not exist.
pub(crate) fn missing_binary(binary: &Path) -> Option<String> {
    (!binary.is_file()).then(|| {
        let binary = binary.display();
        format!("--binary {binary}: there is no such file; `make build` creates ./shard-cache")
    })
}
