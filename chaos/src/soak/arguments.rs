//! The command line of `chaos/soak`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use shard_cache_config::parse_duration;

use super::workload::Workload;
use crate::arguments::missing_binary;

const EXIT_CODES: &str = "\
Exit codes: 0 all scenarios passed, 1 a wrong reply or a resource above its bound, 2 invalid usage, 5 inconclusive (a \
default bound was not reached, or too many writes had an unknown outcome), 130 interrupted.";

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Scenario {
    /// Mixed operations and a rolling restart on five nodes with data directories and default settings.
    Room,
    /// Like `room`, with so little memory that the nodes evict.
    Full,
    /// Deletes of distinct keys on one node with `eviction: none`.
    DeletesOne,
    /// Like `deletes-one`, on three nodes.
    DeletesThree,
    /// Like `deletes-one`, on five nodes.
    DeletesFive,
    /// Like `deletes-three`, with data directories. One member is offline, and returns at the end.
    DeletesOffline,
}

impl Scenario {
    /// The name on the command line.
    pub(super) fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or_else(String::new, |value| value.get_name().to_owned())
    }

    pub(super) const fn nodes(self) -> usize {
        match self {
            Self::DeletesOne => 1,
            Self::DeletesThree | Self::DeletesOffline => 3,
            Self::Room | Self::Full | Self::DeletesFive => 5,
        }
    }

    pub(super) const fn workload(self) -> Workload {
        match self {
            Self::Room | Self::Full => Workload::Mixed,
            _ => Workload::Deletes,
        }
    }

    pub(super) const fn has_data_dirs(self) -> bool {
        matches!(self, Self::Room | Self::Full | Self::DeletesOffline)
    }

    /// The settings that differ from their defaults.
    pub(super) fn settings(self) -> Vec<(&'static str, String)> {
        match self {
            Self::Room => Vec::new(),
            Self::Full => vec![("server.cache.max_memory", "32MiB".to_owned())],
            _ => vec![("server.cache.eviction", "none".to_owned())],
        }
    }
}

/// Run local nodes at full speed until they reach their default bounds. Checks every reply, untouched and deleted keys,
/// memory, disk use and file descriptors.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct SoakArguments {
    /// Scenarios to run. Default: all.
    #[arg(value_enum, value_name = "SCENARIO")]
    scenarios: Vec<Scenario>,
    /// The node's binary. `make build` creates it.
    #[arg(long, value_name = "FILE", default_value = "./shard-cache")]
    pub(super) binary: PathBuf,
    /// Number of operations in `room` and in `full`.
    #[arg(long, value_name = "N", default_value_t = 50_000_000)]
    operations: u64,
    /// Number of deletes in each of the other scenarios.
    #[arg(long, value_name = "N", default_value_t = 20_000_000)]
    deletes: u64,
    /// Maximum time for the nodes to agree, settle all slots and deliver all hints.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_duration)]
    pub(super) settle: Duration,
    /// Keep the nodes' logs and data directories in this directory. By default, they are kept only after a failure.
    #[arg(long, value_name = "DIR")]
    pub(super) logs: Option<PathBuf>,
}

impl SoakArguments {
    /// The scenarios to run, in order.
    pub(super) fn scenarios(&self) -> &[Scenario] {
        match self.scenarios.is_empty() {
            true => Scenario::value_variants(),
            false => &self.scenarios,
        }
    }

    /// The progress at which a workload ends.
    pub(super) const fn goal(&self, workload: Workload) -> u64 {
        match workload {
            Workload::Mixed => self.operations,
            Workload::Deletes => self.deletes,
        }
    }

    /// Describes the first invalid argument.
    pub(crate) fn problem(&self) -> Option<String> {
        missing_binary(&self.binary)
    }
}
