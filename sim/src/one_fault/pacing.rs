//! Lets a fault begin only in a cluster that tolerates it, and waits until the cluster tolerates the next one.

use std::time::Duration;

use crate::{
    cluster::Cluster,
    fault::{Fault, FaultKind},
    history::Event,
    masking::PATIENCE,
    world::{RETRANSMISSION_MAX, nanos},
};

/// Time limit after the end of a fault until all nodes are safe to stop.
const SAFE_TIMEOUT: Duration = Duration::from_secs(120);
const SAFE_INTERVAL: Duration = Duration::from_millis(200);
/// A fault waits up to `BUSY_TIMEOUT` for this many commands in flight, so that it interrupts some.
const BUSY_COMMANDS: usize = 4;
const BUSY_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs the injection of a fault. Skips it if the cluster has too few members, or has not recovered from the last fault.
pub(crate) async fn alone(cluster: &Cluster, fault: &Fault, injection: impl Future<Output = ()>) {
    let (world, options) = (cluster.world(), cluster.options());
    let is_complete = cluster.running().len() >= usize::from(options.topology.replication_factor);
    if cluster.judge().has_fault() || !is_complete && fault.kind != FaultKind::Join {
        return;
    }
    let give_up = world.now() + nanos(BUSY_TIMEOUT);
    while cluster.judge().in_flight() < BUSY_COMMANDS && world.now() < give_up {
        world
            .sleep(Duration::from_millis(1) + options.network.delay.0 * 2)
            .await;
    }
    cluster.judge().begin_fault(fault);
    injection.await;
    // The node's connections stay silent until TCP retransmits.
    if fault.kind == FaultKind::Isolate {
        world.sleep(RETRANSMISSION_MAX).await;
    }
    let give_up = world.now() + nanos(SAFE_TIMEOUT);
    while let Some(reason) = reason_against_stop(cluster).await {
        if world.now() >= give_up {
            return cluster.fail(format!(
                "the nodes are not safe to stop {SAFE_TIMEOUT:?} after {fault}: {reason}"
            ));
        }
        world.sleep(SAFE_INTERVAL).await;
    }
    cluster.disturbance().settle();
    cluster.recorder().mark(Event::Settled);
    cluster.judge().end_fault();
}

/// Applies the conditions of `safe-to-stop` to all nodes.
async fn reason_against_stop(cluster: &Cluster) -> Option<String> {
    let with_hints = cluster.left_over().into_iter().find(|it| it.hints > 0);
    let reason = cluster
        .unhealthy()
        .or(with_hints.map(|it| format!("{it:?}")));
    if reason.is_some() {
        return reason;
    }
    let running = cluster.running_nodes();
    for (index, node) in &running {
        let queries = node.queries();
        let status = cluster.request(*index, PATIENCE, async move { queries.status().await });
        let status = status.await.unwrap_or_default();
        let reports = Vec::from_iter(status.nodes.iter().filter_map(|it| it.report.as_ref()));
        if reports.len() < running.len() {
            return Some(format!("a member does not report to node-{index}"));
        }
        if let Some(problem) = reports.iter().find_map(|it| it.problems.first()) {
            return Some(format!("a member {}", problem.text));
        }
    }
    cluster.unhealthy()
}
