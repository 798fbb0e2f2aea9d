//! `shard-cache local`: a cluster of processes on this machine.

mod agreement;
mod cluster;
mod demo;
mod down;
mod nodes;
mod ports;
pub mod process;
mod redis_ports;
mod status;
mod up;

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand, builder::PathBufValueParser};
use rustix::process::Signal;

use self::{cluster::LocalCluster, process::ProcessState};
use super::{
    exit::{Exit, Failure},
    forms::Trimmed,
    output::OutputArguments,
};
use crate::config::{parse_duration, parse_timeout};

/// Run a cluster of processes on this machine.
#[derive(Debug, Subcommand)]
pub enum LocalCommand {
    Up(up::UpArguments),
    /// End all nodes of the local cluster, and remove its directory.
    Down {
        /// Longest time for a graceful shutdown. Then the nodes are killed.
        #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = parse_duration)]
        timeout: Duration,
        #[command(flatten)]
        directory: DirectoryArguments,
    },
    /// Show the nodes of the local cluster.
    ///
    /// Exits with 6 if one of them is not running or not healthy.
    Status {
        #[command(flatten)]
        directory: DirectoryArguments,
        #[command(flatten)]
        output: OutputArguments,
    },
    /// Write a key through the first node of the local cluster, and read it through the last.
    Demo(DirectoryArguments),
    /// Show the last log lines of the nodes.
    Logs {
        /// Number of the node, from 1. Default: all nodes.
        #[arg(value_name = "N")]
        node: Option<usize>,
        /// Number of lines from each log.
        #[arg(long, value_name = "N", default_value_t = 50)]
        lines: usize,
        #[command(flatten)]
        directory: DirectoryArguments,
    },
    /// Crash a node (SIGKILL).
    Kill(NodeArguments),
    /// Restart a node that has ended, with empty memory.
    Start {
        #[command(flatten)]
        node: NodeArguments,
        #[command(flatten)]
        wait: TimeoutArguments,
    },
    /// Pause the process of a node (SIGSTOP).
    Pause(NodeArguments),
    /// Continue a paused node (SIGCONT).
    Resume(NodeArguments),
}

/// `--dir`.
#[derive(Debug, Args)]
pub struct DirectoryArguments {
    /// Directory for the state of the cluster: process ids and logs.
    #[arg(
        long = "dir",
        value_name = "DIR",
        value_parser = Trimmed(PathBufValueParser::new()),
        default_value = ".local",
        env = "SHARD_CACHE_LOCAL_DIR"
    )]
    directory: PathBuf,
}

/// `--timeout`.
#[derive(Clone, Copy, Debug, Args)]
pub struct TimeoutArguments {
    /// Longest time to wait until the nodes agree on the ring.
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = parse_timeout,
        default_value = "60s",
        env = "SHARD_CACHE_LOCAL_TIMEOUT"
    )]
    timeout: Duration,
}

/// Selects a node.
#[derive(Debug, Args)]
pub struct NodeArguments {
    /// Number of the node, from 1.
    #[arg(value_name = "N")]
    node: usize,
    #[command(flatten)]
    directory: DirectoryArguments,
}

impl DirectoryArguments {
    fn open(&self) -> Result<LocalCluster, Failure> {
        LocalCluster::open(&self.directory)
    }
}

/// `local up` shows `build_warning` after it has started the nodes.
pub fn run(command: LocalCommand, build_warning: Option<&str>) -> Result<Exit, Failure> {
    match command {
        LocalCommand::Up(arguments) => up::run(&arguments, build_warning),
        LocalCommand::Down { timeout, directory } => down::run(&directory.directory, timeout),
        LocalCommand::Status { directory, output } => status::run(&directory.open()?, output),
        LocalCommand::Demo(directory) => demo::run(&directory.open()?),
        LocalCommand::Logs {
            node,
            lines,
            directory,
        } => nodes::logs(&directory.open()?, node, lines),
        LocalCommand::Kill(node) => {
            nodes::signal(&node, Signal::KILL, ProcessState::Gone, "killed")
        }
        LocalCommand::Start { node, wait } => {
            nodes::start(&node.directory.open()?, node.node, wait.timeout)
        }
        LocalCommand::Pause(node) => {
            nodes::signal(&node, Signal::STOP, ProcessState::Paused, "paused")
        }
        LocalCommand::Resume(node) => {
            nodes::signal(&node, Signal::CONT, ProcessState::Running, "resumed")
        }
    }
}
