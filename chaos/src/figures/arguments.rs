//! The command line of `chaos/figures`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use shard_cache_config::parse_duration;

use crate::arguments::missing_binary;

const EXIT_CODES: &str = "\
Exit codes: 0 measured, 2 invalid usage, 4 a measurement failed, 130 interrupted. Figures for which a tool or a \
privilege is missing are marked in the table.";

/// The available measurements.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Figure {
    /// Time from a kill until all nodes see the node as down.
    Detection,
    /// Time from the end of a partition until all nodes have the same view and the same ring.
    Heal,
    /// Time until all slots have settled, after a node starts and after it stops gracefully.
    Join,
    /// Time until a killed and restarted node has copied all its data, the copy rate, and the effect on clients.
    Refill,
    /// Memory that a node needs per slot.
    Memory,
}

/// Measure how long a cluster of local processes takes to adapt when nodes join, leave or fail, and print a table.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct FigureArguments {
    /// Measurements to run. Default: all.
    #[arg(value_enum, value_name = "FIGURE")]
    figures: Vec<Figure>,
    /// The node's binary. `make build` creates it.
    #[arg(long, value_name = "FILE", default_value = "./shard-cache")]
    pub(crate) binary: PathBuf,
    /// Number of kills, partitions and joins to measure.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) runs: u16,
    /// Number of restarts to measure, each of a node that held data.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub(crate) refills: u16,
    /// Size of the values that a node holds when it is killed, in MiB.
    #[arg(long, value_name = "MIB", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) data_mib: u32,
    /// Client requests per second while a restarted node copies its data.
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) rate: u32,
    /// Maximum time for the nodes to agree, settle all slots and deliver all hints.
    #[arg(long, value_name = "TIME", default_value = "3m", value_parser = parse_duration)]
    pub(crate) settle: Duration,
    /// Write the table into this Markdown file, between the HTML comments "figures: begin" and "figures: end".
    #[arg(long, value_name = "FILE")]
    pub(crate) write: Option<PathBuf>,
    /// Keep the nodes' logs in this directory.
    #[arg(long, value_name = "DIR")]
    pub(crate) logs: Option<PathBuf>,
}

impl FigureArguments {
    /// The measurements to run, in order.
    pub(crate) fn figures(&self) -> Vec<Figure> {
        if self.figures.is_empty() {
            Figure::value_variants().to_vec()
        } else {
            self.figures.clone()
        }
    }

    /// Describes the first invalid argument.
    pub(crate) fn problem(&self) -> Option<String> {
        if self.write.is_some() && !self.figures.is_empty() {
            return Some(
                "--write needs all figures, because it replaces the whole table".to_owned(),
            );
        }
        missing_binary(&self.binary)
    }
}
