//! `shard-cache local down`.

use std::{io, path::Path, time::Duration};

use rustix::process::Signal;
use shard_cache_launcher::until;

use super::{
    cluster::{LocalCluster, LocalNode},
    process::{ProcessId, ProcessState},
};
use crate::{
    connection::block_on,
    exit::{Exit, Failure},
    output,
};

/// Longest time until a process has ended after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn run(directory: &Path, timeout: Duration) -> Result<Exit, Failure> {
    let Some(cluster) = LocalCluster::find(directory)? else {
        output::note(&format!("no local cluster in {}", directory.display()));
        return Ok(Exit::Ok);
    };
    end(&cluster, timeout)?;
    let plural = if cluster.nodes.len() == 1 { "" } else { "s" };
    output::write_line(&format!(
        "ended {} node{plural} and removed their files",
        cluster.nodes.len()
    ))?;
    Ok(Exit::Ok)
}

/// Ends all nodes, and removes the directory. After `timeout` or Ctrl-C, it kills the nodes that are still running.
pub(super) fn end(cluster: &LocalCluster, timeout: Duration) -> Result<(), Failure> {
    signal_all(cluster, Signal::TERM)?;
    // Paused processes handle SIGTERM only after SIGCONT.
    signal_all(cluster, Signal::CONT)?;
    block_on(async {
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => {}
            () = wait_for_end(cluster, timeout) => {}
        }
        Ok(())
    })?;
    let left = running_nodes(cluster);
    if !left.is_empty() {
        if !timeout.is_zero() {
            output::note(&format!("killing {left}, which did not end in time"));
        }
        signal_all(cluster, Signal::KILL)?;
        block_on(async {
            wait_for_end(cluster, KILL_TIMEOUT).await;
            Ok(())
        })?;
        let left = running_nodes(cluster);
        if !left.is_empty() {
            return Err(Failure::failed(format!("cannot end {left}")));
        }
    }
    cluster.remove()
}

/// Sends a signal to all nodes.
fn signal_all(cluster: &LocalCluster, signal: Signal) -> Result<(), Failure> {
    cluster.nodes.iter().try_for_each(|node| {
        let process = cluster.process(node);
        process.map_or(Ok(()), |process| send(node, process, signal))
    })
}

pub(super) fn send(node: &LocalNode, process: ProcessId, signal: Signal) -> Result<(), Failure> {
    process.signal(signal).map_err(|error: io::Error| {
        Failure::system(&format!("cannot signal {} ({process})", node.name), &error)
    })
}

/// Waits until all nodes have ended, for at most `timeout`.
async fn wait_for_end(cluster: &LocalCluster, timeout: Duration) {
    let all_ended = async || match running_nodes(cluster) {
        left if left.is_empty() => Ok(()),
        left => Err(left),
    };
    // The caller reports the remaining nodes.
    drop(until("all nodes end", timeout, all_ended).await);
}

/// Names of the nodes whose process exists.
fn running_nodes(cluster: &LocalCluster) -> String {
    let is_running = |node: &&LocalNode| cluster.state(node) != ProcessState::Gone;
    let running_nodes = cluster.nodes.iter().filter(is_running);
    let names: Vec<&str> = running_nodes.map(|node| &*node.name).collect();
    names.join(", ")
}
