//! The command line of `chaos/processes`.

use std::{path::PathBuf, time::Duration};

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use shard_cache_config::parse_duration;

use crate::arguments::{missing_binary, wrong_share};

const EXIT_CODES: &str = "\
Exit codes: 0 all scenarios passed, 1 data loss or another violation, 2 invalid usage, 4 nodes cannot be started, 5 \
inconclusive (too few writes, evictions, or keys that could not be read back), 77 some scenarios were skipped for lack of \
a tool or a privilege and all others passed, 130 interrupted.";

/// What happens to the nodes under load.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Scenario {
    /// Five nodes. Each is stopped gracefully and restarted, one after another.
    RollingRestart,
    /// Five nodes. Each is killed and restarted, one after another.
    Kills,
    /// Three nodes with data directories. All are killed at the same moment and restarted, ten times.
    Outages,
    /// Three nodes are scaled to six and back to three.
    Scale,
    /// Five nodes, partitioned into two and three.
    Split,
    /// Four nodes, partitioned into two and two.
    EvenSplit,
    /// Five nodes. Three of them are paused, one after another.
    Pause,
    /// Three nodes. One of them is paused for minutes.
    Away,
    /// Like `away`, but the hints for the paused node exceed their size limit.
    AwayOverflow,
    /// Three nodes of an earlier release. Each is replaced gracefully by one of the current release, and then by an
    /// earlier one again.
    Upgrade,
    /// Five nodes, some of each release. Four are killed and one is stopped gracefully. Each restarts with the other
    /// release.
    UpgradeKills,
}

impl Scenario {
    /// The name on the command line.
    pub(crate) fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Whether the scenario needs network partitions.
    pub(crate) const fn needs_namespaces(self) -> bool {
        matches!(self, Self::Split | Self::EvenSplit)
    }

    /// Whether atomic updates run in addition to plain reads and writes.
    ///
    /// They do not run in `away` and `away-overflow`, because these scenarios check whether the paused node has caught
    /// up only for values from plain writes.
    pub(crate) const fn has_updates(self) -> bool {
        match self {
            Self::RollingRestart
            | Self::Kills
            | Self::Outages
            | Self::Scale
            | Self::Split
            | Self::EvenSplit
            | Self::Pause
            | Self::Upgrade
            | Self::UpgradeKills => true,
            Self::Away | Self::AwayOverflow => false,
        }
    }

    /// Whether the scenario needs the binary of an earlier release.
    pub(crate) const fn needs_release(self) -> bool {
        matches!(self, Self::Upgrade | Self::UpgradeKills)
    }
}

/// Run nodes as local processes, restart, scale or partition the cluster under load, and read every key back at every
/// node. Reports lost writes and other broken guarantees.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct ProcessArguments {
    /// Scenarios to run. Default: all whose binaries are given.
    #[arg(value_enum, value_name = "SCENARIO")]
    scenarios: Vec<Scenario>,
    /// The node's binary. `make build` creates it.
    #[arg(long, value_name = "FILE", default_value = "./shard-cache")]
    pub(crate) binary: PathBuf,
    /// The node's binary of an earlier release, for scenarios with mixed releases.
    #[arg(long, value_name = "FILE")]
    pub(crate) released: Option<PathBuf>,
    /// Give each node a data directory.
    #[arg(long)]
    data_dirs: bool,
    /// Number of concurrent writers.
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) writers: u16,
    /// Steps per second, over all writers. A step is one write, or two for a fifth of the new keys.
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) rate: u32,
    /// Timeout of a request.
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse_duration)]
    pub(crate) timeout: Duration,
    /// Duration of a partition.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    pub(crate) split_for: Duration,
    /// Duration of each pause in the scenario `pause`.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_duration)]
    pub(crate) pause_for: Duration,
    /// Duration of the pause in the scenarios `away` and `away-overflow`.
    #[arg(long, value_name = "TIME", default_value = "120s", value_parser = parse_duration)]
    pub(crate) away_for: Duration,
    /// Maximum time for the nodes to agree, settle all slots and deliver all hints.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    pub(crate) settle: Duration,
    /// Minimum number of acknowledged writes for a conclusive result. A scenario continues to write until it reaches
    /// this number.
    #[arg(long, value_name = "N", default_value_t = 20_000)]
    pub(crate) min_acked: usize,
    /// Minimum share of the acknowledged writes that start during a fault.
    #[arg(long, value_name = "0..1", default_value_t = 0.3)]
    pub(crate) min_during: f64,
    /// Exit with 0 if scenarios are skipped for lack of privileges. Otherwise the exit code is 77.
    #[arg(long)]
    pub(crate) skip_without_privileges: bool,
    /// Write the history of each scenario to this directory, one JSON object per line.
    #[arg(long, value_name = "DIR")]
    pub(crate) histories: Option<PathBuf>,
    /// Keep the nodes' logs in this directory. By default, they are kept only after a failure.
    #[arg(long, value_name = "DIR")]
    pub(crate) logs: Option<PathBuf>,
}

impl ProcessArguments {
    /// The scenarios to run, in order.
    pub(crate) fn scenarios(&self) -> Vec<Scenario> {
        if self.scenarios.is_empty() {
            let all = Scenario::value_variants().iter().copied();
            all.filter(|scenario| self.released.is_some() || !scenario.needs_release())
                .collect()
        } else {
            self.scenarios.clone()
        }
    }

    pub(crate) fn has_data_dirs(&self, scenario: Scenario) -> bool {
        self.data_dirs || scenario == Scenario::Outages
    }

    /// The file for a scenario's history, if histories are kept.
    pub(crate) fn history_file(&self, scenario: Scenario) -> anyhow::Result<Option<PathBuf>> {
        let Some(directory) = &self.histories else {
            return Ok(None);
        };
        std::fs::create_dir_all(directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
        Ok(Some(directory.join(format!("{}.jsonl", scenario.name()))))
    }

    /// Describes the first invalid argument.
    pub(crate) fn problem(&self) -> Option<String> {
        let wrong = wrong_share("--min-during", self.min_during);
        if let Some(wrong) = wrong.or_else(|| missing_binary(&self.binary)) {
            return Some(wrong);
        }
        match &self.released {
            Some(released) if !released.is_file() => Some(format!(
                "--released {}: there is no such file",
                released.display()
            )),
            None if self.scenarios.iter().any(|one| one.needs_release()) => {
                Some("the upgrade scenarios need --released FILE".to_owned())
            }
            Some(_) | None => None,
        }
    }
}
