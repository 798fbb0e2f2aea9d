//! Starts, stops and queries the nodes of a run. The submodule `notes` records their state in the run's history.

mod notes;
mod restarts;
mod rings;

use std::{
    collections::BTreeMap,
    net::Ipv4Addr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use shard_cache_membership::{agent::AgentError, identity::NodeId, view::Liveness};
use shard_cache_node::{
    frontend::Condition,
    grpc::cache::CacheApi,
    node::{Drained, Node},
    resp,
    ring::{Ring, RingMember},
};
use tokio::sync::oneshot;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    disk::SimDisk,
    disturbance::Disturbance,
    history::Event,
    masking::Judge,
    node,
    options::Options,
    recorder::Recorder,
    repeats::Repeats,
    world::{self, HostId, HostState, World, nanos},
};

/// The nodes of a run. Clones share the same cluster.
#[derive(Clone)]
pub struct Cluster {
    shared: Arc<Shared>,
}

struct Shared {
    world: World,
    options: Options,
    recorder: Recorder,
    repeats: Repeats,
    /// The simulated host on which the clients and the fault injectors run. It never fails.
    outside: HostId,
    nodes: Mutex<Vec<Slot>>,
    /// Empty if the nodes have no data directories.
    directories: Mutex<Vec<restarts::Directory>>,
    /// Nodes whose wall clocks are wrong, with the number of milliseconds that they are ahead of true time. The clocks
    /// stay wrong when a node restarts, until [`Cluster::set_wrong_clock`] corrects them.
    astray: Mutex<BTreeMap<u16, i64>>,
    rare_paths: Mutex<BTreeMap<&'static str, u64>>,
    disturbance: Mutex<Disturbance>,
    failures: Mutex<Vec<String>>,
    judge: Mutex<Judge>,
}

/// State of a node in the simulator, whether it runs or not. Not a slot of the key space.
#[derive(Clone, Default)]
struct Slot {
    /// Present while the process runs.
    node: Option<Arc<Node>>,
    /// The client API, without a network port.
    api: Option<CacheApi>,
    /// The Redis API, without a network port.
    redis: Option<Arc<resp::Port>>,
    /// Whether the node has been started, and has not started to leave since.
    is_member: bool,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn ring_member(index: u16, node: &Node) -> RingMember {
    RingMember {
        node_id: NodeId::of_name(&node::name(index)),
        boot_id: node.boot_id(),
    }
}

impl Cluster {
    /// A cluster whose nodes have not been started.
    pub fn new(world: World, options: Options, recorder: Recorder) -> Self {
        let nodes = options.topology.nodes;
        for index in 0..nodes {
            world.add_host(node::address(index));
        }
        let outside = world.add_host((Ipv4Addr::new(10, 255, 255, 254), 1).into());
        world.switch_on(outside);
        let usual = options.network.path();
        world.network(|network| network.set_all(usual));
        let disk = |index| SimDisk::new(world.clone(), HostId(index), options.seed, options.plant);
        let disks = (0..nodes)
            .filter(|_| options.topology.log_bytes.is_some())
            .map(disk);
        let directories = Mutex::new(disks.map(restarts::Directory::new).collect());
        Self {
            shared: Arc::new(Shared {
                directories,
                judge: Mutex::new(Judge::new(world.clone())),
                world,
                options,
                recorder,
                repeats: Repeats::default(),
                outside,
                nodes: Mutex::new(vec![Slot::default(); usize::from(nodes)]),
                astray: Mutex::default(),
                rare_paths: Mutex::default(),
                disturbance: Mutex::default(),
                failures: Mutex::default(),
            }),
        }
    }

    pub fn world(&self) -> &World {
        &self.shared.world
    }

    pub fn options(&self) -> &Options {
        &self.shared.options
    }

    pub fn recorder(&self) -> &Recorder {
        &self.shared.recorder
    }

    pub fn outside(&self) -> HostId {
        self.shared.outside
    }

    /// Starts a stopped node. Without a data directory, its memory is empty.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub fn start(&self, index: u16) -> Result<(), AgentError> {
        let Shared { world, options, .. } = &*self.shared;
        let host = HostId(index);
        let life = world.life(host) + 1;
        let life = options.plant.map_or(life, |plant| plant.boots_as(life));
        let place = [
            u64::from(index).to_le_bytes(),
            u64::from(life).to_le_bytes(),
        ];
        let seed = xxh3_64_with_seed(&place.concat(), options.seed);
        let mut rng = SmallRng::seed_from_u64(seed);
        let drift = options.network.clock_drift_ppm;
        world.set_drift(host, rng.random_range(-drift..=drift));
        if options.load.local_reads > 0 {
            world.set_monotonic_gain(host, rng.random_range(0..=19));
        }
        let skew = options.network.clock_skew_ms;
        let usual = rng.random_range(-skew..=skew);
        let astray = lock(&self.shared.astray).get(&index).copied();
        self.set_clock(index, astray.unwrap_or(usual));
        let mut config = options.config(index);
        if options.topology.adopts_sets && life == 1 {
            config.node.replica_set.clear();
        }
        if let Some(plant) = options.plant {
            plant.configure(&mut config);
        }
        let node_options = node::NodeOptions {
            secret: if options.topology.secret {
                node::SECRET
            } else {
                node::NO_SECRET
            },
            plant: options.plant,
            lease_percent: options.topology.lease_percent,
            repeats: self.shared.repeats.clone(),
            disk: self.disk(index),
            staging: options.topology.staging_limits(),
        };
        let node = node::start(world, host, &config, seed, node_options)?;
        let boot_id = node.boot_id().0;
        self.recorder()
            .mark(Event::ProcessStart { node: index.into() });
        self.disturbance().change(world.now());
        self.nodes()[usize::from(index)] = Slot {
            api: Some(CacheApi::new(node.guard())),
            redis: Some(resp::Port::new(node.guard(), node.addresses().grpc.port())),
            node: Some(node),
            is_member: true,
        };
        if self.directory(index, |it| it.is_starting = true).is_some() {
            world.spawn(self.outside(), self.clone().watch_start(index));
        } else {
            let node = index.into();
            self.recorder().mark(Event::Boot { node, boot_id });
        }
        Ok(())
    }

    /// Ends a process without a graceful shutdown. `host_state` says whether its machine still responds. If it does not,
    /// it has lost power.
    pub fn crash(&self, index: u16, host_state: HostState) {
        self.note_end(index);
        if !self.keeps_data(index) {
            self.recorder().mark(Event::Crash { node: index.into() });
        }
        self.world().crash(HostId(index), host_state);
        self.disturbance().lose(self.world().now());
        if host_state == HostState::Gone {
            self.lose_power(index);
            self.spoil(index);
        }
        drop(self.take_process(index));
    }

    fn take_process(&self, index: u16) -> Option<Arc<Node>> {
        let former = {
            let slot = &mut self.nodes()[usize::from(index)];
            (slot.node.take(), slot.api.take(), slot.redis.take())
        };
        // The node is dropped only after the lock on `nodes` has been released.
        former.0
    }

    /// Shuts a node down gracefully and ends its process. Completes when the process has ended. Returns `None` if the
    /// node did not run, or if the process was killed during the shutdown.
    pub async fn leave(&self, index: u16) -> Option<Drained> {
        self.note_end(index);
        self.forget_data(index);
        let leaving = std::mem::take(&mut self.nodes()[usize::from(index)]);
        let node = Arc::into_inner(leaving.node?)?;
        let (ended, drained) = oneshot::channel();
        let task = async move {
            // The receiver may have been dropped.
            drop(ended.send(node.drain().await));
        };
        let (world, node) = (self.world(), u32::from(index));
        // Other nodes may stop counting this one as an owner as soon as it announces that it leaves.
        self.recorder().mark(Event::Leave { node });
        self.disturbance().change(world.now());
        world.spawn(HostId(index), task);
        let drained = drained.await.ok();
        world.crash(HostId(index), HostState::Ended);
        let is_clean = drained == Some(Drained::Clean);
        if is_clean {
            self.disturbance().change(world.now());
        } else {
            self.disturbance().lose(world.now());
        }
        self.recorder().mark(Event::Drained { node, is_clean });
        drained
    }

    /// The judge of G13. Only runs with `Options::has_one_fault` report to it.
    pub(crate) fn judge(&self) -> MutexGuard<'_, Judge> {
        lock(&self.shared.judge)
    }

    pub(crate) fn disturbance(&self) -> MutexGuard<'_, Disturbance> {
        lock(&self.shared.disturbance)
    }

    /// Sets how far a node's wall clock is ahead of true time. Negative for behind.
    pub fn set_clock(&self, index: u16, offset_millis: i64) {
        self.world().set_wall_offset(HostId(index), offset_millis);
        self.recorder().mark(Event::Clock {
            node: index.into(),
            offset_ns: offset_millis * 1_000_000,
        });
    }

    /// Gives a node a wrong wall clock, which stays wrong when the node restarts. `None` corrects the clock.
    ///
    /// The checker tolerates some violations while the history says that a clock is wrong. A running node does not
    /// adopt a large step of its wall clock as node time, so it must keep all guarantees. If the node is running, the
    /// history therefore does not record the step to the wrong time.
    pub fn set_wrong_clock(&self, index: u16, offset_millis: Option<i64>) {
        match offset_millis {
            Some(offset) => lock(&self.shared.astray).insert(index, offset),
            None => lock(&self.shared.astray).remove(&index),
        };
        match offset_millis {
            Some(offset) if self.node(index).is_some() => {
                self.world().set_wall_offset(HostId(index), offset);
            }
            _ => self.set_clock(index, offset_millis.unwrap_or(0)),
        }
    }

    /// The node, if its process runs.
    pub fn node(&self, index: u16) -> Option<Arc<Node>> {
        self.nodes()[usize::from(index)].node.clone()
    }

    /// The client API of a node, if its process runs.
    pub fn api(&self, index: u16) -> Option<CacheApi> {
        self.nodes()[usize::from(index)].api.clone()
    }

    /// The Redis API of a node, if its process runs.
    pub(crate) fn redis(&self, index: u16) -> Option<Arc<resp::Port>> {
        self.nodes()[usize::from(index)].redis.clone()
    }

    /// Runs a client's request on a node. The client disconnects after `patience`. An error says why there is no reply.
    pub(crate) async fn request<T: Send + 'static>(
        &self,
        node: u16,
        patience: Duration,
        request: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, &'static str> {
        world::request::run(self.world(), HostId(node), patience, request).await
    }

    /// Whether a node has been started and has not started to leave since.
    pub fn is_member(&self, index: u16) -> bool {
        self.nodes()[usize::from(index)].is_member
    }

    /// For each running member, the number of times that its process has been started.
    pub fn lives(&self) -> BTreeMap<u16, u32> {
        let members = self.running().into_iter().filter(|it| self.is_member(*it));
        members
            .map(|index| (index, self.world().life(HostId(index))))
            .collect()
    }

    /// Whether any member has lost its memory since an earlier call of `Self::lives`, whose result is the argument.
    /// Nodes that have left since then do not count.
    pub fn has_lost_memory_since(&self, lives: &BTreeMap<u16, u32>) -> bool {
        let now = self.lives();
        let mut members = lives.iter().filter(|(index, _)| self.is_member(**index));
        members.any(|(index, life)| now.get(index) != Some(life))
    }

    pub fn running(&self) -> Vec<u16> {
        let running = self.running_nodes().into_iter();
        running.map(|(index, _)| index).collect()
    }

    pub(crate) fn running_nodes(&self) -> Vec<(u16, Arc<Node>)> {
        let nodes = self.nodes();
        let slots = (0u16..).zip(nodes.iter());
        let running =
            slots.filter_map(|(index, slot)| Some((index, Arc::clone(slot.node.as_ref()?))));
        running.collect()
    }

    /// Whether any running node other than `index` is a member of a ring, so that it may hold data. A node that only
    /// knows a ring, without being in it, does not count.
    pub fn has_ring_without(&self, index: u16) -> bool {
        self.running_nodes().iter().any(|(other, node)| {
            let own = ring_member(*other, node);
            *other != index
                && node
                    .ring()
                    .is_some_and(|ring| ring.members().contains(&own))
        })
    }

    /// Whether the rings of all running nodes include this node with its current boot id.
    pub fn is_in_every_ring(&self, index: u16) -> bool {
        let Some(node) = self.node(index) else {
            return false;
        };
        let own = ring_member(index, &node);
        let running = self.running_nodes();
        let mut rings = running.iter().filter_map(|(_, node)| node.ring());
        rings.all(|ring| ring.members().contains(&own))
    }

    /// The first reason why the cluster is not settled. `None` if all members run and are in one ring with their
    /// current boot ids, and the owners of all slots are full.
    pub fn unsettled(&self) -> Option<String> {
        let running = self.running_nodes();
        let is_running = |index: u16| running.iter().any(|(running, _)| *running == index);
        let mut places = 0..self.options().topology.nodes;
        if let Some(index) = places.find(|it| self.is_member(*it) && !is_running(*it)) {
            return Some(format!("node-{index} is not running"));
        }
        let lives = running
            .iter()
            .map(|(index, node)| ring_member(*index, node));
        let mut lives: Vec<_> = lives.collect();
        lives.sort_unstable();
        running.iter().find_map(|(index, node)| {
            let Some(ring) = node.ring() else {
                return Some(format!("node-{index} has no ring"));
            };
            if ring.members() != lives {
                return Some(format!(
                    "the ring of node-{index} has other members or boot ids than the running nodes"
                ));
            }
            let slots = node.slots();
            (slots.unsettled > 0)
                .then(|| format!("node-{index} has slots that are not settled: {slots:?}"))
        })
    }

    /// The reason why the cluster is not settled, or why a node reports itself as unhealthy. `None` if there is none.
    pub fn unhealthy(&self) -> Option<String> {
        self.unsettled().or_else(|| {
            self.running_nodes().into_iter().find_map(|(_, node)| {
                let health = node.queries().health();
                let (node, condition, reason) = (health.node, health.condition, health.reason);
                (condition != Condition::Ok).then(|| format!("{node} is {condition:?}: {reason}"))
            })
        })
    }

    pub fn left_over(&self) -> Vec<RemainingWork> {
        let running = self.running_nodes().into_iter();
        running
            .map(|(index, node)| RemainingWork {
                index,
                exchanges: node.open_exchanges(),
                hints: hints_owed(&node),
                tasks: self.world().tasks(HostId(index)),
            })
            .collect()
    }

    /// Polls a condition until it returns `None`. `Some` contains the reason to keep waiting. After `timeout`, returns
    /// the last reason as an error. Meanwhile, an operator decides between rings that refuse each other.
    pub async fn await_none(
        &self,
        timeout: Duration,
        condition: impl Fn() -> Option<String>,
    ) -> Result<(), String> {
        let world = self.world();
        let give_up = world.now() + nanos(timeout);
        loop {
            let Some(reason) = condition() else {
                return Ok(());
            };
            if world.now() >= give_up {
                return Err(reason);
            }
            self.discard_younger_ring();
            world.sleep(Duration::from_millis(100)).await;
        }
    }

    fn nodes(&self) -> MutexGuard<'_, Vec<Slot>> {
        lock(&self.shared.nodes)
    }
}

/// Unfinished work of a node.
#[derive(Clone, Copy, Debug)]
pub struct RemainingWork {
    pub index: u16,
    /// Pending requests to other nodes.
    pub exchanges: usize,
    /// Pending hints for all nodes.
    pub hints: usize,
    pub tasks: usize,
}

/// Number of hints that a node has yet to deliver. Does not count hints for a member that is down and outside the ring,
/// but not known to have left, because those hints may never be delivered. This happens if a member restarts, and
/// leaves before any other node has learned of the restart. The other nodes then consider it down, and keep their hints
/// for it.
fn hints_owed(node: &Node) -> usize {
    let (view, ring) = (node.view(), node.ring());
    let may_be_back = |target: NodeId| {
        let held = view.member(target);
        held.is_some_and(|it| it.liveness == Liveness::Down && !it.has_left())
            && !names(ring.as_deref(), target)
    };
    let targets = node.hints().into_iter();
    targets
        .filter(|it| !may_be_back(it.target))
        .map(|it| it.pending)
        .sum()
}

fn names(ring: Option<&Ring>, node_id: NodeId) -> bool {
    let mut members = ring.into_iter().flat_map(Ring::members);
    members.any(|it| it.node_id == node_id)
}
