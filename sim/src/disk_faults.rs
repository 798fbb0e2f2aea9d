//! The faults of nodes with data directories.

use std::time::Duration;

use futures_util::future::join_all;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use shard_cache_node::wal::{self, DiskFault};

use crate::{
    cluster::Cluster,
    fault::{Fault, FaultKind},
    plan::millis,
    world::HostState,
};

/// After this time, the peers of a node have seen a later durable mark than a copy of its directory has.
const MARK_TIME: Duration = Duration::from_secs(5);

/// Injects a fault, and returns when it is over and all of its nodes run again.
pub(crate) async fn inject(cluster: &Cluster, fault: &Fault) {
    let (world, node) = (cluster.world(), fault.nodes[0]);
    let rng = &mut SmallRng::seed_from_u64(fault.draws.unwrap_or_default());
    let Some(disk) = cluster.disk(node) else {
        return;
    };
    let may_kill = || cluster.node(node).is_some() && cluster.has_ring_without(node);
    match fault.kind {
        FaultKind::Outage | FaultKind::Reboot => {
            let most = u64::try_from(fault.lasts.0.as_millis()).unwrap_or(1).max(1);
            let restarts = with_complete_logs(cluster, fault)
                .map(|it| restart(cluster, fault.kind, it, millis(rng, 1, most)));
            join_all(Vec::from_iter(restarts)).await;
        }
        FaultKind::Blackout => black_out(cluster, fault, rng).await,
        FaultKind::DiskStall => {
            disk.stall(fault.lasts.0);
            world.sleep(fault.lasts.0).await;
        }
        FaultKind::DiskError => {
            let kinds = [DiskFault::Full, DiskFault::ReadOnly, DiskFault::FailingSync];
            disk.files
                .set_fault(Some(kinds[rng.random_range(0..kinds.len())]));
            world.sleep(fault.lasts.0.max(MARK_TIME)).await;
            disk.files.set_fault(None);
            // The node may or may not have written its log again.
            world.sleep(Duration::from_millis(300)).await;
            if rng.random_bool(0.5) && may_kill() {
                restart(cluster, fault.kind, node, millis(rng, 1, 5_000)).await;
            }
        }
        FaultKind::DiskLost if may_kill() => {
            cluster.crash(node, HostState::Ended);
            cluster.note_damage(node, true);
            match rng.random_range(0..3) {
                0 => drop(wal::discard(&disk)),
                1 => disk.flip_bit(),
                _ => disk.lose_oldest_segment(),
            }
            world.sleep(fault.lasts.0).await;
            start(cluster, node);
            world.sleep(Duration::from_secs(1)).await;
            cluster.note_damage(node, false);
        }
        FaultKind::DiskOld => {
            let (backup, mark, copied_at) = (disk.files.backup(), disk.end(), world.now());
            world.sleep(fault.lasts.0.max(MARK_TIME)).await;
            if may_kill() && cluster.is_mark_known(node, mark) {
                cluster.crash(node, HostState::Ended);
                cluster.note_old_copy(node, copied_at);
                disk.files.restore(backup);
                start(cluster, node);
            }
        }
        _ => {}
    }
}

async fn black_out(cluster: &Cluster, fault: &Fault, rng: &mut SmallRng) {
    cluster.recorder().power_losses().begin_blackout();
    let most = u64::try_from(fault.lasts.0.as_millis()).unwrap_or(1).max(1);
    let restarts = with_complete_logs(cluster, fault).map(|node| {
        let offline = match fault.back.contains(&node) {
            _ if fault.back.is_empty() => millis(rng, 1, most),
            true => millis(rng, 1, most.min(1000)),
            false => fault.lasts.0,
        };
        restart(cluster, fault.kind, node, offline)
    });
    join_all(Vec::from_iter(restarts)).await;
}

/// The running nodes of a fault whose logs are complete. Nodes that lose their data together could form a second ring,
/// which the guarantees exclude.
fn with_complete_logs(cluster: &Cluster, fault: &Fault) -> impl Iterator<Item = u16> {
    let is_complete = |it: &u16| {
        cluster
            .node(*it)
            .is_some_and(|node| node.wal().is_complete())
    };
    fault.nodes.iter().copied().filter(is_complete)
}

async fn restart(cluster: &Cluster, kind: FaultKind, node: u16, offline: Duration) {
    if cluster.node(node).is_none() {
        return;
    }
    match kind {
        FaultKind::Reboot => cluster.stop(node).await,
        FaultKind::Blackout => cluster.black_out(node),
        _ => cluster.crash(node, HostState::Ended),
    }
    cluster.world().sleep(offline).await;
    start(cluster, node);
}

fn start(cluster: &Cluster, node: u16) {
    if let Err(error) = cluster.start(node) {
        cluster.fail(format!("node-{node} does not start: {error}"));
    }
}
