//! `shard-cache local logs|kill|start|pause|resume`: commands for single nodes.

use std::time::Duration;

use rustix::process::Signal;
use shard_cache_launcher::until;

use super::{
    NodeArguments, agreement,
    cluster::{LocalCluster, LocalNode},
    down,
    process::ProcessState,
};
use crate::{
    connection::block_on,
    exit::{Exit, Failure},
    output,
};

/// Longest time until a signal takes effect.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn logs(
    cluster: &LocalCluster,
    node: Option<usize>,
    lines: usize,
) -> Result<Exit, Failure> {
    let nodes = match node {
        Some(number) => vec![cluster.node(number)?],
        None => cluster.nodes.iter().collect(),
    };
    for node in &nodes {
        if nodes.len() > 1 {
            output::write_line(&format!("--- {} ---", node.name))?;
        }
        let tail = cluster.log_tail(node, lines);
        let tail = if output::stdout_is_terminal() {
            output::printable(&tail)
        } else {
            tail
        };
        output::write_line(&tail)?;
    }
    Ok(Exit::Ok)
}

pub(super) fn start(
    cluster: &LocalCluster,
    number: usize,
    timeout: Duration,
) -> Result<Exit, Failure> {
    let node = cluster.node(number)?;
    if cluster.state(node) != ProcessState::Gone {
        return Err(Failure::failed(format!("{} is running already", node.name)));
    }
    cluster.start(node)?;
    let running = |node: &&LocalNode| cluster.state(node) == ProcessState::Running;
    let expected: Vec<_> = cluster.nodes.iter().filter(running).collect();
    block_on(agreement::wait(cluster, &expected, timeout))?;
    output::write_line(&format!("{} is up again and in the ring", node.name))?;
    Ok(Exit::Ok)
}

/// Sends a signal to a node, and waits until the process is in the state `wanted`.
pub(super) fn signal(
    arguments: &NodeArguments,
    signal: Signal,
    wanted: ProcessState,
    done: &str,
) -> Result<Exit, Failure> {
    let cluster = arguments.directory.open()?;
    let node = cluster.node(arguments.node)?;
    let process = cluster
        .process(node)
        .filter(|process| process.state() != ProcessState::Gone);
    let Some(process) = process else {
        return Err(
            Failure::failed(format!("{} is not running", node.name)).with_hint(format!(
                "restart it with: shard-cache local start {}",
                arguments.node
            )),
        );
    };
    down::send(node, process, signal)?;
    let reached = async || match process.state() {
        state if state == wanted => Ok(()),
        state => Err(format!("it is still {}", state.as_str())),
    };
    let what = format!("{} is {}", node.name, wanted.as_str());
    let reached = block_on(async { Ok(until(&what, SIGNAL_TIMEOUT, reached).await) })?;
    reached.map_err(|error| Failure::failed(error.to_string()))?;
    output::write_line(&format!("{} ({}) {done}", node.name, process.number()))?;
    Ok(Exit::Ok)
}
