//! Waits until the nodes of a local cluster agree on the ring, which is the set of nodes that store data, and until all
//! slots are *settled*: every owner of a slot has a complete copy.

use std::{
    io::{self, IsTerminal as _, Write as _},
    time::Duration,
};

use shard_cache_client::{
    ClientError,
    cluster::{NodeStatus, StatusResponse},
};

use super::{
    cluster::{LocalCluster, LocalNode, requires_token},
    process::ProcessState,
};
use crate::{
    clock::{Clock as _, SystemClock},
    exit::{Exit, Failure},
};

/// Pause between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout of each request.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits until all nodes in `expected` report the same ring with all of them as members, and the slots are settled.
/// Shows progress on a terminal. Cancel-safe.
pub(super) async fn wait(
    cluster: &LocalCluster,
    expected: &[&LocalNode],
    timeout: Duration,
) -> Result<(), Failure> {
    let clock = SystemClock::new();
    let progress = Progress::new();
    loop {
        for node in expected {
            if cluster.state(node) == ProcessState::Gone {
                return Err(Failure::failed(format!("{} ended", node.name)));
            }
        }
        let unmet = unmet_conditions(expected).await;
        if unmet.is_empty() {
            return Ok(());
        }
        if clock.monotonic() >= timeout {
            let message = format!(
                "the nodes did not agree within {}: {}",
                humantime::format_duration(timeout),
                unmet.join("; ")
            );
            return Err(Failure::new(Exit::Unreachable, "NO_AGREEMENT", message));
        }
        progress.show(&unmet);
        clock.sleep(POLL_INTERVAL).await;
    }
}

/// The unmet condition of each node. Empty if all agree.
async fn unmet_conditions(expected: &[&LocalNode]) -> Vec<String> {
    let mut unmet = Vec::new();
    for node in expected {
        let condition = match query_status(node).await {
            Ok(status) => unmet_condition(&status, expected.len()),
            // If users are configured, a node reports only its health to clients without a token.
            Err(error) if requires_token(&error) => health_problem(node).await,
            Err(_) => Some("does not answer yet".to_owned()),
        };
        unmet.extend(condition.map(|condition| format!("{} {condition}", node.name)));
    }
    unmet
}

async fn health_problem(node: &LocalNode) -> Option<String> {
    match node.health(ASK_TIMEOUT).await {
        Ok(health) => (health.status != "ok").then(|| format!("is {}", health.status)),
        Err(_) => Some("does not answer yet".to_owned()),
    }
}

async fn query_status(node: &LocalNode) -> Result<StatusResponse, ClientError> {
    node.connect(ASK_TIMEOUT).await?.cluster_status().await
}

/// The first condition for agreement that one node's cluster status does not meet. `expected` is the number of nodes
/// that should be running.
fn unmet_condition(status: &StatusResponse, expected: usize) -> Option<String> {
    let reports: Vec<_> = status
        .nodes
        .iter()
        .filter_map(|node| node.report.as_ref())
        .collect();
    let see_all = |alive: u32| usize::try_from(alive).is_ok_and(|alive| alive == expected);
    if reports.len() != expected {
        return Some(format!(
            "has reports of {} of {expected} nodes",
            reports.len()
        ));
    }
    if !reports.iter().all(|report| see_all(report.members_alive)) {
        return Some("waits until all nodes see each other".to_owned());
    }
    let in_ring = |node: &&NodeStatus| {
        node.report.is_some() && node.member.as_ref().is_some_and(|member| member.in_ring)
    };
    let members = status.nodes.iter().filter(in_ring).count();
    if members != expected {
        return Some(format!("has {members} of {expected} nodes in its ring"));
    }
    let first = reports.first().map_or("", |report| &report.ring_hash);
    let same = !first.is_empty() && reports.iter().all(|report| report.ring_hash == first);
    if !(same && status.rings_agree) {
        return Some("waits until all rings are the same".to_owned());
    }
    if reports.iter().any(|report| report.status == "joining") {
        return Some("waits for a node that is joining".to_owned());
    }
    // Slots of an offline owner cannot settle. If a member of the ring is offline, the command therefore does not wait
    // for any slots.
    let is_offline_owner = |node: &NodeStatus| {
        node.report.is_none() && node.member.as_ref().is_some_and(|member| member.in_ring)
    };
    let unsettled: u64 = reports.iter().map(|report| report.slots_unsettled).sum();
    let waits = unsettled > 0 && !status.nodes.iter().any(is_offline_owner);
    waits.then(|| "waits until all slots are settled".to_owned())
}

/// Progress on a terminal, in one line that is updated and finally cleared.
struct Progress {
    terminal: bool,
}

impl Progress {
    fn new() -> Self {
        Self {
            terminal: io::stderr().is_terminal(),
        }
    }

    fn show(&self, unmet: &[String]) {
        if let (true, Some(first)) = (self.terminal, unmet.first()) {
            // Ignores errors, which occur if stderr is closed.
            let _ = write!(io::stderr(), "\r\x1b[Kwaiting: {first}");
            let _ = io::stderr().flush();
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.terminal {
            // Ignores errors, which occur if stderr is closed.
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}

#[cfg(test)]
mod tests {
    use shard_cache_client::cluster::{Member, NodeReport};

    use super::*;

    fn status(nodes: usize, change: impl Fn(usize, &mut NodeStatus)) -> StatusResponse {
        let node = |index| {
            let mut node = NodeStatus {
                member: Some(Member {
                    in_ring: true,
                    ..Member::default()
                }),
                report: Some(NodeReport {
                    status: "ok".to_owned(),
                    members_alive: 3,
                    ring_hash: "r".to_owned(),
                    ..NodeReport::default()
                }),
                error: String::new(),
            };
            change(index, &mut node);
            node
        };
        StatusResponse {
            nodes: (0..nodes).map(node).collect(),
            rings_agree: true,
            ..StatusResponse::default()
        }
    }

    fn with_report(change: impl Fn(usize, &mut NodeReport)) -> StatusResponse {
        status(3, |index, node| {
            change(index, node.report.as_mut().unwrap())
        })
    }

    #[test]
    fn nodes_with_the_same_ring_agree() {
        assert_eq!(unmet_condition(&status(3, |_, _| {}), 3), None);
        // A member that is down does not matter, even if it is still in the ring.
        let with_dead = status(4, |index, node| {
            if index == 3 {
                node.report = None;
            }
        });
        assert_eq!(unmet_condition(&with_dead, 3), None);
    }

    #[test]
    fn unmet_conditions_are_described() {
        let lacks = |status: StatusResponse, what: &str| {
            let condition = unmet_condition(&status, 3).unwrap_or_default();
            assert!(condition.contains(what), "{condition}");
        };
        lacks(status(2, |_, _| {}), "2 of 3");
        lacks(
            with_report(|index, report| report.members_alive = 2 + u32::from(index > 0)),
            "see",
        );
        let outside = |index, node: &mut NodeStatus| {
            node.member.as_mut().unwrap().in_ring = index > 0;
        };
        lacks(status(3, outside), "2 of 3 nodes in its ring");
        lacks(
            with_report(|index, report| report.ring_hash = index.to_string()),
            "rings",
        );
        lacks(with_report(|_, report| report.ring_hash.clear()), "rings");
        lacks(
            with_report(|_, report| report.slots_unsettled = 1),
            "settled",
        );
        lacks(
            with_report(|_, report| report.status = "joining".to_owned()),
            "joining",
        );
    }
}
