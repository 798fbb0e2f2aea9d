//! Runs one node as a process.

use std::{os::unix::process::CommandExt as _, path::PathBuf, process::ExitStatus, time::Duration};

use anyhow::Context as _;
use rustix::process::Signal;
use shard_cache_launcher::{self as launcher, Addresses, process::Process, until};

use super::get;

/// Maximum time from the start of a process to its first response.
const START_TIME: Duration = Duration::from_secs(20);

/// A node, running or not. Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct NodeProcess {
    pub(crate) name: String,
    /// The program that the next start runs.
    pub(crate) binary: PathBuf,
    pub(super) arguments: Vec<String>,
    pub(crate) addresses: Addresses,
    /// The network namespace of the process. `None` for the namespace of this process.
    pub(super) namespace: Option<String>,
    /// The data directory. `None` if the node keeps its data only in memory.
    pub(crate) data_dir: Option<PathBuf>,
    /// Log file. Every start appends to it.
    pub(super) log: PathBuf,
    /// `None` before the first start, and after this tool stopped the process.
    pub(super) process: Option<Process>,
}

impl NodeProcess {
    pub(crate) const fn is_started(&self) -> bool {
        self.process.is_some()
    }

    /// Starts the process with its fixed addresses.
    pub(crate) fn spawn(&mut self) -> anyhow::Result<()> {
        let mut command = match &self.namespace {
            Some(namespace) => {
                let mut command = launcher::command("ip");
                // `ip netns exec` replaces itself by the node, so the process id is that of the node.
                command.args(["netns", "exec", namespace]).arg(&self.binary);
                command
            }
            None => launcher::command(&self.binary),
        };
        // The node gets its own process group, so that Ctrl-C at the terminal reaches only this tool, which then stops
        // the nodes.
        command.args(&self.arguments).process_group(0);
        if let Some(directory) = &self.data_dir {
            command.arg("--data-dir").arg(directory);
        }
        self.process = Some(Process::start(&self.name, command, &self.log)?);
        Ok(())
    }

    /// Waits until the process responds.
    pub(crate) async fn responses(&mut self) -> anyhow::Result<()> {
        let address = self.addresses.http;
        let what = format!("a response from {}", self.name);
        until(&what, START_TIME, async || {
            // Do not wait for a process that has exited.
            if self.still_runs().is_err() {
                return Ok(());
            }
            get(address, "/livez").await.map(drop)
        })
        .await?;
        self.still_runs()
    }

    /// Returns an error if the process is not running.
    pub(crate) fn still_runs(&mut self) -> anyhow::Result<()> {
        let process = self.process.as_mut();
        process.context("a node was not started")?.still_runs()
    }

    /// Sends SIGKILL, and waits until the process has exited.
    pub(crate) fn kill9(&mut self) {
        self.process = None;
    }

    /// Sends SIGTERM, and waits until the process has exited.
    pub(crate) async fn terminate(&mut self, longest: Duration) -> anyhow::Result<ExitStatus> {
        self.signal(Signal::TERM)?;
        let process = self.process.as_mut().context("a node was not started")?;
        let status = process.ended(longest).await?;
        self.process = None;
        Ok(status)
    }

    pub(crate) fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        self.running()?.signal(signal)
    }

    /// Resident memory of the process in bytes.
    pub(crate) fn resident_bytes(&self) -> anyhow::Result<u64> {
        self.running()?.memory("VmRSS")
    }

    fn running(&self) -> anyhow::Result<&Process> {
        let process = self.process.as_ref();
        process.with_context(|| format!("{} is not running", self.name))
    }
}
