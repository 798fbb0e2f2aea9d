//! Polls the status of the nodes: whether they agree on members and ring, have pending hints or unsettled slots, and
//! how many entries they have evicted.

use std::time::Duration;

use shard_cache_client::cluster::{NodeStatus, StatusResponse};
use tokio::time::{Instant, sleep};

use crate::{
    recorder::Recorder,
    session::{Session, connect},
};

const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Pause between two polls of evictions during the load.
const WATCH_PAUSE: Duration = Duration::from_secs(2);
/// Number of consecutive polls in which the nodes must agree. After a partition heals, its sides need a moment to
/// notice each other, so a single poll could report agreement too early.
const AGREEMENTS: u32 = 3;

/// Waits until all nodes agree, and each reports every node as healthy, without pending hints or unsettled slots.
pub(crate) async fn settled(
    nodes: &[String],
    recorder: &Recorder,
    longest: Duration,
) -> Result<(), String> {
    let until = Instant::now() + longest;
    let mut agreements = 0;
    loop {
        match poll(nodes, recorder).await {
            Ok(()) => agreements += 1,
            Err(missing) if Instant::now() >= until => return Err(missing),
            Err(_) => agreements = 0,
        }
        if agreements == AGREEMENTS {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Polls the session's nodes and records their eviction counts, until cancelled. Ignores errors, because faults make
/// nodes unreachable.
///
/// An eviction makes the run inconclusive, because an evicted key looks like a lost write.
pub(crate) async fn watch(session: Session) {
    loop {
        poll(&session.addresses(), session.recorder()).await.ok();
        sleep(WATCH_PAUSE).await;
    }
}

/// Polls every node once, and records its eviction count. Returns an error unless all nodes agree and are healthy,
/// without pending hints or unsettled slots.
pub(crate) async fn poll(nodes: &[String], recorder: &Recorder) -> Result<(), String> {
    let mut missing = Ok(());
    for node in nodes {
        let seen = match ask(node).await {
            Ok(status) => {
                record_evictions(recorder, node, &status);
                complete(&status, nodes.len()).map_err(|what| format!("{node}: {what}"))
            }
            Err(error) => Err(error),
        };
        missing = missing.and(seen);
    }
    missing
}

/// Records the eviction count of the node at `address`. Ignores the reports of other nodes, which `status` also
/// contains.
fn record_evictions(recorder: &Recorder, address: &str, status: &StatusResponse) {
    for NodeStatus { member, report, .. } in &status.nodes {
        if let (Some(member), Some(report)) = (member, report)
            && member.name == status.asked
        {
            recorder.evicted(address, member.boot_id, report.evictions_total);
        }
    }
}

async fn ask(node: &str) -> Result<StatusResponse, String> {
    let status = async { connect(node, QUERY_TIMEOUT).await?.cluster_status().await };
    let status = status.await;
    status.map_err(|error| format!("{node}: {error}"))
}

fn has_left(node: &NodeStatus) -> bool {
    let member = node.member.as_ref();
    member.is_some_and(|member| {
        member.liveness == "down" && member.phase == "leaving" && !member.in_ring
    })
}

fn complete(status: &StatusResponse, nodes: usize) -> Result<(), String> {
    // Ignores members that left gracefully, which the status still lists for a while.
    let there: Vec<&NodeStatus> = status.nodes.iter().filter(|node| !has_left(node)).collect();
    if there.len() != nodes {
        return Err(format!("sees {} nodes of {nodes}", there.len()));
    }
    if !status.rings_agree || !status.views_agree {
        return Err("rings or views disagree".to_owned());
    }
    for NodeStatus {
        member,
        report,
        error,
    } in there
    {
        let Some(member) = member else {
            return Err("a node without a name".to_owned());
        };
        let name = &member.name;
        let Some(report) = report else {
            return Err(format!("{name} does not respond to this node: {error}"));
        };
        if member.liveness != "alive" || member.phase != "active" || !member.in_ring {
            return Err(format!(
                "{name} is {} and {}",
                member.liveness, member.phase
            ));
        }
        if report.status != "ok" {
            return Err(format!("{name} reports status {}", report.status));
        }
        if report.hints_pending > 0 {
            return Err(format!("{name} has {} pending hints", report.hints_pending));
        }
        if report.slots_unsettled > 0 {
            let slots = report.slots_unsettled;
            return Err(format!("{name} has {slots} unsettled slots"));
        }
    }
    Ok(())
}
