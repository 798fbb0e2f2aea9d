//! The steps of each incident. The seed determines the nodes, the pauses and the variant.

use std::time::Duration;

use futures_util::future::join_all;
use shard_cache_node::{
    config::Config,
    wal::{DiskFault, MemoryDisk},
};

use super::{
    HOSTS, Incident, Site,
    clients::KEYS,
    deployment::{Deployment, Machine},
};
use crate::world::{HostId, HostState};

/// How long a rollout waits for a node to become ready, before the node that is down returns.
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// An error describes a failed liveness check.
pub(super) async fn run(site: &Site, incident: Incident) -> Result<(), String> {
    let cluster = match incident {
        Incident::AddressReuse => return reuse_address(site).await,
        Incident::UnequalMemory => return restart_beside_small_node(site).await,
        _ => production(site, |_, _| {}).await?,
    };
    if incident != Incident::ReplicaSetLost {
        cluster.start_client();
    }
    site.pause(1..=3).await;
    let result = match incident {
        Incident::FullDisks => fill_disks(&cluster).await,
        Incident::LateVolumes => mount_late(&cluster).await,
        Incident::Rollout => roll_out(&cluster).await,
        Incident::ScaleDown => scale_down(&cluster).await,
        Incident::ReplicaSetLost => lose_replica_set(&cluster).await,
        Incident::MachinesLost => lose_machines(&cluster).await,
        Incident::CutOff => cut_off(&cluster).await,
        Incident::AddressReuse | Incident::UnequalMemory => Ok(()),
    };
    finish(&cluster, result).await
}

async fn production(
    site: &Site,
    configure: impl Fn(usize, &mut Config),
) -> Result<Deployment, String> {
    let hosts = 0..site.options.topology.nodes;
    let cluster = Deployment::form(site, "production", "node", hosts, configure).await?;
    cluster.fill(0..KEYS).await?;
    Ok(cluster)
}

/// Judges the keys. With data directories, all nodes first restart in half of the runs.
async fn finish(cluster: &Deployment, mut result: Result<(), String>) -> Result<(), String> {
    let site = &cluster.site;
    if result.is_ok() && site.options.topology.log_bytes.is_some() && site.one_in(2) {
        stop(cluster, &cluster.planned()).await;
        cluster.start_all(&cluster.planned());
        result = cluster.settle().await;
    }
    cluster.audit().await;
    result
}

/// Terminates or kills nodes.
async fn stop(cluster: &Deployment, indexes: &[usize]) {
    if cluster.site.one_in(2) {
        return cluster.terminate(indexes).await;
    }
    for &index in indexes {
        cluster.kill(index, HostState::Ended);
    }
}

/// Both clusters have the same `cluster.id` and secret. Either may be the older one.
async fn reuse_address(site: &Site) -> Result<(), String> {
    let nodes = site.options.topology.nodes;
    let staging = async || {
        let prefix = if site.one_in(3) { "staging" } else { "node" };
        let hosts = nodes..nodes + 3 + u16::from(site.one_in(2));
        let cluster = Deployment::form(site, "staging", prefix, hosts, |_, _| {}).await?;
        cluster.fill(0..KEYS * 3 / 4).await?;
        Ok::<_, String>(cluster)
    };
    let (staging, production) = if site.one_in(2) {
        (staging().await?, production(site, |_, _| {}).await?)
    } else {
        let production = production(site, |_, _| {}).await?;
        (staging().await?, production)
    };
    staging.start_client();
    production.start_client();
    let freed = staging.planned().len() - 1;
    let host = staging.machine(freed, |it| it.host);
    if site.one_in(2) {
        staging.remove(freed).await;
    } else {
        stop(&staging, &[freed]).await;
    }
    let mut spare = HostId(HOSTS - 1);
    staging.machine(freed, |it| it.host = spare);
    site.pause(0..=8).await;
    if site.one_in(2) {
        production.start(production.add(host));
    } else {
        // The last node moves to the address, and may have the name of its previous user. In half of the runs, the two
        // clusters swap addresses.
        let moved = [production.planned().len() - 1];
        stop(&production, &moved).await;
        let former = production.machine(moved[0], |it| std::mem::replace(&mut it.host, host));
        production.start_all(&moved);
        spare = if site.one_in(2) { former } else { spare };
    }
    site.pause(0..=20).await;
    staging.machine(freed, |it| it.host = spare);
    staging.start_all(&staging.planned());
    site.pause(10..=20).await;
    let (first, second) = (production.settle().await, staging.settle().await);
    finish(&production, first)
        .await
        .and(finish(&staging, second).await)
}

async fn fill_disks(cluster: &Deployment) -> Result<(), String> {
    let site = &cluster.site;
    let all = cluster.planned();
    let count = if site.one_in(2) {
        all.len()
    } else {
        1 + site.below(all.len())
    };
    let faults = [DiskFault::Full, DiskFault::ReadOnly, DiskFault::FailingSync];
    let fault = faults.get(site.below(faults.len() + 2));
    // The disks have almost no room, or reach the node's reserve during the incident.
    let reserve_bytes = [0, 256 << 10][site.below(2)];
    for index in cluster.choose(count) {
        match fault {
            Some(fault) => cluster.set_disk_fault(index, Some(*fault)),
            None => cluster.limit_disk(index, reserve_bytes + site.below(2000) as u64),
        }
        site.pause(0..=1).await;
    }
    site.pause(3..=10).await;
    let repair = || all.iter().for_each(|it| cluster.set_disk_fault(*it, None));
    match site.below(4) {
        0 => return cluster.follow_advice().await,
        1 => {
            repair();
            site.pause(0..=3).await;
            stop(cluster, &all).await;
        }
        2 => {
            stop(cluster, &all).await;
            cluster.start_all(&all);
            site.pause(1..=5).await;
            repair();
        }
        _ => {
            stop(cluster, &all).await;
            repair();
        }
    }
    cluster.start_all(&all);
    cluster.follow_advice().await
}

async fn mount_late(cluster: &Deployment) -> Result<(), String> {
    let site = &cluster.site;
    let all = cluster.planned();
    let late = cluster.choose(if site.one_in(2) {
        2
    } else {
        1 + site.below(all.len())
    });
    let rebooted = if site.one_in(3) { &late } else { &all };
    stop(cluster, rebooted).await;
    for &index in &late {
        cluster.step("unmount", index);
        cluster.machine(index, |it| {
            it.unmounted = it.directory.replace(MemoryDisk::default())
        });
    }
    for index in cluster.choose(all.len()) {
        cluster.start(index);
        site.pause(0..=1).await;
    }
    site.pause(5..=20).await;
    // If all volumes are missing, no node knows that there was a ring.
    if late.len() == all.len() || (site.one_in(2) && !cluster.is_settled()) {
        cluster.mount(&late).await;
    }
    cluster.follow_advice().await
}

/// No client writes meanwhile, because the small node may evict a write of which it has one of two copies.
async fn restart_beside_small_node(site: &Site) -> Result<(), String> {
    let small = site.below(usize::from(site.options.topology.nodes));
    // With few ghosts, the small node raises its marks, as it does after many evictions.
    let ghosts_max = (!site.one_in(4)).then_some(4);
    let configure = |index, config: &mut Config| {
        if index == small {
            config.server.cache.capacity = KEYS / 8;
            config.server.cache.ghosts_max = ghosts_max;
        }
    };
    let cluster = production(site, configure).await?;
    site.pause(1..=10).await;
    for index in cluster.choose(1 + site.below(3)) {
        cluster.terminate(&[index]).await;
        site.pause(0..=3).await;
        cluster.start(index);
        cluster.settle().await?;
        site.pause(0..=5).await;
    }
    finish(&cluster, Ok(())).await
}

/// Restarts the nodes from the highest index down, as Kubernetes does. Another node crashes before the rollout, or after the
/// first node has exited. It has lost its volume in half of the runs.
async fn roll_out(cluster: &Deployment) -> Result<(), String> {
    let site = &cluster.site;
    let mut restarted = cluster.planned();
    let down = restarted.remove(site.below(restarted.len()));
    restarted.reverse();
    if site.one_in(4) {
        cluster.terminate(&restarted[..1]).await;
    }
    cluster.kill(down, [HostState::Gone, HostState::Ended][site.below(2)]);
    if site.one_in(2) {
        cluster.machine(down, Machine::erase_directory);
    }
    let seconds = if site.one_in(4) { 20..=30 } else { 0..=8 };
    site.pause(seconds).await;
    for index in restarted {
        cluster.terminate(&[index]).await;
        site.pause(0..=2).await;
        cluster.start(index);
        let is_ready = site.wait_until(READY_TIMEOUT, || cluster.is_ready(index));
        if !is_ready.await {
            cluster.start(down);
            cluster.follow_advice().await?;
        }
    }
    cluster.start(down);
    cluster.follow_advice().await
}

/// If `cluster forget` refuses, the operator starts the nodes again, and drains them one at a time.
async fn scale_down(cluster: &Deployment) -> Result<(), String> {
    let site = &cluster.site;
    let all = cluster.planned();
    let removed = &all[all.len() - 2..];
    cluster.terminate(removed).await;
    site.pause(6..=12).await;
    for &index in removed {
        cluster.machine(index, |it| it.is_retired = true);
    }
    if cluster.is_settled() {
        return Ok(());
    }
    let mut refused = Vec::new();
    for group in removed.chunks(1 + site.below(2)) {
        if !cluster.forget(0, group, false).await {
            refused.extend(group);
        }
        site.pause(0..=3).await;
    }
    for &index in &refused {
        cluster.machine(index, |it| it.is_retired = false);
    }
    cluster.start_all(&refused);
    for index in refused {
        cluster.follow_advice().await?;
        cluster.remove(index).await;
    }
    cluster.follow_advice().await
}

/// Crashes nodes, and erases their directories.
fn destroy(cluster: &Deployment, indexes: &[usize], host_state: HostState) {
    for key in cluster.keys_of(indexes) {
        cluster.state().ledger.excuse(key);
    }
    for &index in indexes {
        cluster.kill(index, host_state);
        cluster.machine(index, Machine::erase_directory);
    }
}

async fn lose_replica_set(cluster: &Deployment) -> Result<(), String> {
    let site = &cluster.site;
    let first = 3 * site.below(2);
    let lost = [first, first + 1, first + 2];
    let theirs = cluster.keys_of(&lost);
    let pairs = (0..KEYS).step_by(2).filter(|it| !theirs.contains(it));
    let clients = pairs.map(async |key| {
        let index = lost[site.below(lost.len())];
        site.world
            .sleep(Duration::from_millis(site.below(20) as u64))
            .await;
        while cluster.write(index, key..key + 2, false).await {}
    });
    let crash = async {
        site.world
            .sleep(Duration::from_millis(30 + site.below(20) as u64))
            .await;
        destroy(cluster, &lost, HostState::Ended);
    };
    tokio::join!(biased; join_all(clients), crash);
    site.pause(0..=10).await;
    cluster.start_all(&lost);
    cluster.follow_advice().await
}

/// With data directories, the nodes have only crashed in half of the runs, so the operator can start them again.
async fn lose_machines(cluster: &Deployment) -> Result<(), String> {
    let site = &cluster.site;
    let lost = cluster.choose(2);
    if site.options.topology.log_bytes.is_some() && site.one_in(2) {
        lost.iter()
            .for_each(|it| cluster.kill(*it, HostState::Ended));
    } else {
        destroy(cluster, &lost, HostState::Gone);
        for &index in &lost {
            cluster.machine(index, |it| it.is_retired = true);
        }
    }
    site.pause(0..=25).await;
    cluster.follow_advice().await
}

async fn cut_off(cluster: &Deployment) -> Result<(), String> {
    let index = cluster.choose(1)[0];
    cluster.set_cut(index, true);
    cluster.site.pause(10..=30).await;
    cluster.take_advice(index).await;
    cluster.site.pause(0..=10).await;
    cluster.set_cut(index, false);
    cluster.follow_advice().await
}
