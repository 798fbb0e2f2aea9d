//! The machines of one cluster, and what an orchestrator does with them.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use futures_util::{FutureExt as _, future::join_all};
use shard_cache_membership::identity::NodeId;
use shard_cache_node::{
    config::{Config, KeyHash},
    frontend::Condition,
    node::{Drained, Node},
    resp::Port,
    ring::RingMember,
    wal::{DiskFault, MemoryDisk},
};

use super::{HOSTS, OUTSIDE, Site, ledger::Ledger};
use crate::{
    cluster::lock,
    disk::SimDisk,
    history::Event,
    node::{self, NodeOptions},
    world::{self, HostId, HostState, network::Path},
};

/// Time limit for a cluster to settle while nothing is in its way.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);
/// After this time, the orchestrator kills a node that is stopping.
const GRACE_PERIOD: Duration = Duration::from_secs(120);
/// Interval at which the orchestrator restarts the nodes that have exited.
const RESTART_INTERVAL: Duration = Duration::from_secs(2);

/// One cluster. Clones refer to the same cluster.
#[derive(Clone)]
pub(super) struct Deployment {
    pub(super) site: Site,
    pub(super) name: &'static str,
    /// The names of the nodes consist of this prefix and their index.
    prefix: &'static str,
    state: Arc<Mutex<State>>,
}

pub(super) struct State {
    pub(super) machines: Vec<Machine>,
    pub(super) ledger: Ledger,
    /// The root of the ring that the cluster has formed at its start.
    pub(super) root: Option<u64>,
    /// Whether the background client writes.
    pub(super) is_writing: bool,
}

pub(super) struct Machine {
    pub(super) host: HostId,
    pub(super) config: Config,
    pub(super) directory: Option<MemoryDisk>,
    /// The volume of the node, while it is not mounted at its data directory.
    pub(super) unmounted: Option<MemoryDisk>,
    /// Whether the machine is lost or removed, so that the operator cannot start it.
    pub(super) is_retired: bool,
    pub(super) is_cut_off: bool,
    pub(super) has_failing_disk: bool,
    process: Option<(Arc<Node>, Arc<Port>)>,
}

impl Machine {
    pub(super) const fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub(super) fn erase_directory(&mut self) {
        self.directory = self.directory.take().map(|_| MemoryDisk::default());
    }
}

impl Deployment {
    /// Starts a node on each host, and waits until they have formed a ring.
    pub(super) async fn form(
        site: &Site,
        name: &'static str,
        prefix: &'static str,
        hosts: impl IntoIterator<Item = u16>,
        configure: impl Fn(usize, &mut Config),
    ) -> Result<Self, String> {
        let state = State {
            machines: Vec::new(),
            ledger: Ledger::new(name),
            root: None,
            is_writing: false,
        };
        let deployment = Self {
            site: site.clone(),
            name,
            prefix,
            state: Arc::new(Mutex::new(state)),
        };
        for host in hosts {
            let index = deployment.add(HostId(host));
            deployment.machine(index, |it| configure(index, &mut it.config));
        }
        deployment.start_all(&deployment.planned());
        site.world.spawn(OUTSIDE, deployment.clone().supervise());
        deployment.settle().await?;
        let ring = deployment.node(0).and_then(|it| it.ring());
        deployment.state().root = ring.map(|it| it.root());
        Ok(deployment)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(super) fn machine<T>(&self, index: usize, access: impl FnOnce(&mut Machine) -> T) -> T {
        access(&mut self.state().machines[index])
    }

    pub(super) fn node_name(&self, index: usize) -> String {
        format!("{}-{index}", self.prefix)
    }

    /// Adds a machine whose node does not run yet, and returns its index. The node has the default settings, except for
    /// fewer slots and a memory limit that does not depend on the real machine.
    pub(super) fn add(&self, host: HostId) -> usize {
        let (index, topology) = (self.state().machines.len(), &self.site.options.topology);
        let mut config = Config::default();
        config.node.name = Some(self.node_name(index));
        config.cluster.slots = Some(topology.slots);
        config.server.cache.max_memory = Some(topology.memory_bytes);
        config.persistence.dir = topology.log_bytes.map(|_| "/data".into());
        config.cluster.key_hash = topology.key_hash.unwrap_or(KeyHash::Xxh3);
        if let Some(size) = topology.replica_set_size {
            config.node.replica_set = format!("set-{}", index / usize::from(size));
        }
        if let Some(plant) = self.site.options.plant {
            plant.configure(&mut config);
        }
        self.state().machines.push(Machine {
            host,
            config,
            directory: topology.log_bytes.map(|_| MemoryDisk::default()),
            unmounted: None,
            is_retired: false,
            is_cut_off: false,
            has_failing_disk: false,
            process: None,
        });
        index
    }

    /// The machines that are not retired.
    pub(super) fn planned(&self) -> Vec<usize> {
        self.select(|it| !it.is_retired)
    }

    pub(super) fn running(&self) -> Vec<usize> {
        self.select(Machine::is_running)
    }

    pub(super) fn select(&self, is_selected: impl Fn(&Machine) -> bool) -> Vec<usize> {
        let machines = &self.state().machines;
        Vec::from_iter((0..machines.len()).filter(|it| is_selected(&machines[*it])))
    }

    /// Up to `count` random machines that are not retired.
    pub(super) fn choose(&self, count: usize) -> Vec<usize> {
        let mut planned = self.planned();
        let count = count.min(planned.len());
        Vec::from_iter((0..count).map(|_| planned.remove(self.site.below(planned.len()))))
    }

    /// The running node. Do not keep it across an `await`, because a graceful stop needs the only reference.
    pub(super) fn node(&self, index: usize) -> Option<Arc<Node>> {
        self.machine(index, |it| Some(Arc::clone(&it.process.as_ref()?.0)))
    }

    pub(super) fn port(&self, index: usize) -> Option<Arc<Port>> {
        self.machine(index, |it| Some(Arc::clone(&it.process.as_ref()?.1)))
    }

    /// Runs a request on a machine. `None` if the node stops, or does not reply within `patience`.
    pub(super) async fn request<T: Send + 'static>(
        &self,
        index: usize,
        patience: Duration,
        request: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let host = self.machine(index, |it| it.host);
        let reply = world::request::run(&self.site.world, host, patience, request);
        reply.await.ok()
    }

    /// Records a step of the incident at a machine. The report of a failed run lists the steps.
    pub(super) fn step(&self, kind: &str, index: usize) {
        self.site.recorder.mark(Event::FaultBegin {
            fault: format!("{kind}: {} of {}", self.node_name(index), self.name),
            nodes: vec![self.machine(index, |it| it.host.0.into())],
        });
    }

    /// Starts a node, unless it runs. Its seeds are the present addresses of all planned machines, as with a headless
    /// Service.
    pub(super) fn start(&self, index: usize) {
        if self.node(index).is_some() {
            return;
        }
        self.step("start", index);
        let Site { world, options, .. } = &self.site;
        let (host, mut config, files) = self.machine(index, |it| {
            (it.host, it.config.clone(), it.directory.clone())
        });
        let address = |it| node::address(self.machine(it, |it| it.host.0)).to_string();
        config.cluster.seeds = Vec::from_iter(self.planned().into_iter().map(address));
        let seed = self.site.below(usize::MAX) as u64;
        let disk = files.map(|files| {
            let mut disk = SimDisk::new(world.clone(), host, seed, options.plant);
            disk.files = files;
            disk
        });
        let node_options = NodeOptions {
            secret: match options.topology.secret {
                true => node::SECRET,
                false => node::NO_SECRET,
            },
            plant: options.plant,
            disk,
            ..NodeOptions::default()
        };
        match node::start(world, host, &config, seed, node_options) {
            Ok(node) => {
                let port = Port::new(node.guard(), node.addresses().grpc.port());
                self.machine(index, |it| it.process = Some((node, port)));
            }
            Err(error) => {
                (self.site).fail(format!("{:?} does not start: {error}", config.node.name))
            }
        }
    }

    pub(super) fn start_all(&self, indexes: &[usize]) {
        indexes.iter().for_each(|it| self.start(*it));
    }

    /// Ends a process at once. Its directory keeps all that it has written.
    pub(super) fn kill(&self, index: usize, host_state: HostState) {
        let (host, process) = self.machine(index, |it| (it.host, it.process.take()));
        if process.is_some() {
            self.step("kill", index);
            self.site.world.crash(host, host_state);
        }
    }

    /// Sends SIGTERM to nodes, and waits until they have exited.
    pub(super) async fn terminate(&self, indexes: &[usize]) {
        join_all(
            indexes
                .iter()
                .map(|it| self.shut_down(*it, Node::stays_on_stop)),
        )
        .await;
    }

    /// Executes `node drain`, and retires the machine.
    pub(super) async fn remove(&self, index: usize) {
        self.shut_down(index, |_| false).await;
        self.machine(index, |it| it.is_retired = true);
    }

    async fn shut_down(&self, index: usize, stays: fn(&Node) -> bool) {
        let (host, process) = self.machine(index, |it| (it.host, it.process.take()));
        let Some(node) = process.and_then(|it| Arc::into_inner(it.0)) else {
            return;
        };
        let stays = stays(&node);
        self.step(if stays { "stop" } else { "drain" }, index);
        let stopped = async move {
            match stays {
                true => node.stop().await,
                false => node.drain().await,
            }
        };
        if self.request(index, GRACE_PERIOD, stopped).await != Some(Drained::Clean) {
            self.step("unclean_exit", index);
        }
        self.site.world.crash(host, HostState::Ended);
    }

    /// Restarts nodes on their volumes.
    pub(super) async fn mount(&self, indexes: &[usize]) {
        self.terminate(indexes).await;
        for &index in indexes {
            self.step("mount", index);
            self.machine(index, |it| {
                it.directory = it.unmounted.take().or(it.directory.take());
            });
            self.start(index);
        }
    }

    pub(super) fn set_disk_fault(&self, index: usize, fault: Option<DiskFault>) {
        self.step(fault.map_or("disk_repair", |_| "disk_error"), index);
        self.machine(index, |it| {
            it.has_failing_disk = fault.is_some();
            it.directory.iter().for_each(|it| it.set_fault(fault));
            it.directory.iter().for_each(|it| it.set_capacity(None));
        });
    }

    /// Leaves this many bytes free on a disk, until [`set_disk_fault`](Self::set_disk_fault).
    pub(super) fn limit_disk(&self, index: usize, free_bytes: u64) {
        self.step("disk_limit", index);
        self.machine(index, |it| {
            it.has_failing_disk = true;
            if let Some(disk) = &it.directory {
                disk.set_capacity(Some(disk.bytes() + free_bytes));
            }
        });
    }

    /// Cuts or restores all network paths of a machine.
    pub(super) fn set_cut(&self, index: usize, cut: bool) {
        self.step(if cut { "cut_off" } else { "reconnect" }, index);
        let host = self.machine(index, |it| {
            it.is_cut_off = cut;
            it.host
        });
        let path = Path {
            cut,
            ..self.site.options.network.path()
        };
        self.site.world.network(|network| {
            for other in (0..HOSTS).map(HostId).filter(|it| *it != host) {
                network.set(host, other, path);
                network.set(other, host, path);
            }
        });
    }

    /// Restarts the nodes that exit because their disk has failed at the start. No other exit is expected.
    async fn supervise(self) {
        loop {
            self.site.world.sleep(RESTART_INTERVAL).await;
            for index in self.running() {
                let state =
                    |it: Arc<Node>| (it.has_failed_to_start(), it.superseded().now_or_never());
                match self.node(index).map(state) {
                    Some((_, Some(duplicate))) => {
                        let node = self.node_name(index);
                        (self.site).fail(format!("{node} of {} exits: {duplicate}", self.name));
                        self.kill(index, HostState::Ended);
                    }
                    Some((true, None)) => {
                        self.kill(index, HostState::Ended);
                        self.start(index);
                    }
                    _ => {}
                }
            }
        }
    }

    /// Whether a node passes `/readyz?copied`.
    pub(super) fn is_ready(&self, index: usize) -> bool {
        let health = self.node(index).map(|it| it.queries().health());
        health.is_some_and(|it| it.serves && it.has_copied)
    }

    /// Whether exactly the planned nodes are in the ring of each, with settled slots and complete logs, and are healthy.
    pub(super) fn is_settled(&self) -> bool {
        let planned = self.planned();
        let nodes = planned.iter().map(|it| self.node(*it));
        let Some(nodes) = nodes.collect::<Option<Vec<_>>>() else {
            return false;
        };
        let mut members = Vec::from_iter(nodes.iter().map(|node| RingMember {
            node_id: NodeId::of_name(node.name()),
            boot_id: node.boot_id(),
        }));
        members.sort_unstable();
        let has_logs = self.site.options.topology.log_bytes.is_some();
        nodes.iter().all(|node| {
            node.ring().is_some_and(|it| it.members() == members)
                && node.slots().unsettled == 0
                && (!has_logs || node.wal().is_complete())
                && is_healthy(node)
        })
    }

    /// Waits until the cluster has settled by itself.
    pub(super) async fn settle(&self) -> Result<(), String> {
        match (self.site.wait_until(SETTLE_TIMEOUT, || self.is_settled())).await {
            true => Ok(()),
            false => Err(self.unsettled(&format!("within {SETTLE_TIMEOUT:?}"))),
        }
    }

    /// Describes a cluster that has not settled.
    pub(super) fn unsettled(&self, circumstance: &str) -> String {
        let mut text = format!("{} does not settle {circumstance}", self.name);
        for node in self.running().into_iter().filter_map(|it| self.node(it)) {
            let (health, slots) = (node.queries().health(), node.slots());
            let (name, condition, reason) = (health.node, health.condition, health.reason);
            text.push_str(&format!(
                "\n  {name} is {condition:?} ({reason}), {slots:?}"
            ));
        }
        text
    }
}

/// Whether a node is ok, or only reports its contact with another cluster.
fn is_healthy(node: &Node) -> bool {
    let queries = node.queries();
    let health = queries.health();
    let meets_other_cluster =
        || (queries.report().problems.iter()).any(|it| it.kind == "foreign_ring");
    health.serves && (health.condition == Condition::Ok || meets_other_cluster())
}
