//! Injects the planned faults into a running cluster. Each injector executes its faults one after the other, and
//! several injectors run concurrently. `fault` defines the data types of faults, and `disturbance` tracks when the
//! cluster has had time to recover from them.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use rand::{SeedableRng as _, rngs::SmallRng};
use shard_cache_node::node::Drained;

use crate::{
    cluster::Cluster,
    disk_faults,
    fault::{Fault, FaultKind},
    history::Event,
    one_fault,
    plan::{self, millis},
    world::{
        HostId, HostState, Nanos, nanos,
        network::{Path, ppm},
    },
};

/// Maximum time to wait until a started node is in the ring and all slots are settled. Faults of other injectors can
/// delay this for a long time.
const SETTLE_TIMEOUT: Duration = Duration::from_hours(24);

/// How long the injector waits for the remaining nodes to remove a node from the ring after its graceful shutdown.
///
/// After this time, it checks whether they may have missed the departure. If so, it starts the node again.
const UNHEARD_TIMEOUT: Duration = Duration::from_secs(60);

/// Defaults of faults that omit the delay, the percentage of affected packets, or the clock offset.
const DELAY: Duration = Duration::from_millis(100);
const PERCENT: f64 = 5.0;
const STEP_MILLIS: i64 = 50;
const JUMP_MILLIS: i64 = 30_000;

/// The active network faults by name.
type ActiveFaults = Arc<Mutex<BTreeMap<String, Fault>>>;

/// The injectors of a run, each with its faults. An injector finishes only after all of its faults have ended.
pub fn fault_injectors(cluster: &Cluster) -> Vec<FaultInjector> {
    let breaking = ActiveFaults::default();
    let plan = plan::of(cluster.options());
    let parts = match cluster.options().has_one_fault {
        true => vec![plan.into_iter().enumerate().collect()],
        false => plan::by_hand(plan),
    };
    let fault_injectors = parts.into_iter().map(|faults| FaultInjector {
        cluster: cluster.clone(),
        faults,
        breaking: Arc::clone(&breaking),
    });
    fault_injectors.collect()
}

pub struct FaultInjector {
    cluster: Cluster,
    /// The faults of this injector, each with its index in the list of all faults of the run.
    faults: Vec<(usize, Fault)>,
    breaking: ActiveFaults,
}

impl FaultInjector {
    /// Injects the faults. None of them starts after `until`.
    pub async fn run(self, until: Nanos) {
        let world = self.cluster.world();
        let begun = world.now();
        for (place, fault) in &self.faults {
            world
                .sleep_until(world.now().max(begun + nanos(fault.at.0)))
                .await;
            if world.now() >= until {
                return;
            }
            let injection = self.inflict(*place, fault);
            match self.cluster.options().has_one_fault {
                true => one_fault::alone(&self.cluster, fault, injection).await,
                false => injection.await,
            }
        }
    }

    async fn inflict(&self, place: usize, fault: &Fault) {
        let name = format!("{}-{place}", fault.kind);
        let lasts = !matches!(fault.kind, FaultKind::Join | FaultKind::Leave);
        if lasts {
            self.cluster.disturbance().begin_fault();
        }
        self.execute(&name, fault).await;
        if lasts {
            let now = self.cluster.world().now();
            self.cluster.disturbance().end_fault(now, fault.kind);
        }
    }

    async fn execute(&self, name: &str, fault: &Fault) {
        match (fault.kind, fault.nodes.as_slice()) {
            (FaultKind::Kill | FaultKind::Vanish | FaultKind::Setback, [node]) => {
                self.lose_memory(name, fault, *node).await;
            }
            (kind, nodes) if kind.needs_disks() => {
                self.begin(name, nodes);
                disk_faults::inject(&self.cluster, fault).await;
                self.end(name);
                if kind.loses_memory() {
                    self.settle(SETTLE_TIMEOUT).await;
                }
            }
            (FaultKind::Join, nodes) => self.let_join(name, nodes).await,
            (FaultKind::Leave, [node]) => self.let_leave(name, *node).await,
            (FaultKind::Reset, [one, other]) => self.reset(name, fault, *one, *other).await,
            (FaultKind::Pause | FaultKind::Stutter, [node]) => self.hold(name, fault, *node).await,
            (FaultKind::ClockStep | FaultKind::ClockJump, nodes) => {
                self.move_clocks(name, fault, nodes).await;
            }
            // The remaining kinds are network faults. The validation of scenario files ensures that each fault has as
            // many nodes as its kind requires.
            _ => self.break_network(name, fault).await,
        }
    }

    async fn lose_memory(&self, name: &str, fault: &Fault, node: u16) {
        let world = self.cluster.world();
        if self.cluster.node(node).is_none() || !self.cluster.has_ring_without(node) {
            // Skip the fault: another injector has stopped this node, or no other running node is in a ring. In the
            // second case, stopping this node would lose all data of the cluster.
            return;
        }
        self.begin(name, &[node]);
        let host_state = if fault.kind == FaultKind::Vanish {
            HostState::Gone
        } else {
            HostState::Ended
        };
        let mut again = fault.again.iter();
        let mut away = fault.lasts.0;
        let is_setback = fault.kind == FaultKind::Setback;
        loop {
            self.cluster.crash(node, host_state);
            if is_setback {
                let behind = fault.offset_ms.unwrap_or(-JUMP_MILLIS);
                self.cluster.set_wrong_clock(node, Some(behind));
            }
            world.sleep(away).await;
            if let Err(error) = self.cluster.start(node) {
                world.note(|| format!("node-{node} does not start: {error}"));
                return;
            }
            let Some(next) = again.next() else { break };
            world.sleep(next.after.0).await;
            if self.cluster.node(node).is_none() || !self.cluster.has_ring_without(node) {
                break;
            }
            away = next.lasts.0;
        }
        if is_setback {
            let mut rng = SmallRng::seed_from_u64(fault.draws.unwrap_or_default());
            world.sleep(millis(&mut rng, 1, 20_000)).await;
            self.cluster.set_wrong_clock(node, None);
        }
        self.end(name);
        // The cluster tolerates only one loss of memory at a time. This injector's next fault therefore waits until
        // this node is back in every ring and has copied its data.
        self.settle(SETTLE_TIMEOUT).await;
    }

    async fn let_join(&self, name: &str, nodes: &[u16]) {
        let new = nodes.iter().copied();
        let new: Vec<u16> = new.filter(|node| !self.cluster.is_member(*node)).collect();
        if new.is_empty() {
            return;
        }
        self.begin(name, &new);
        for node in new {
            self.add(node);
        }
        self.settle(SETTLE_TIMEOUT).await;
        self.end(name);
    }

    fn add(&self, node: u16) {
        let world = self.cluster.world();
        let event = Event::Join { node: node.into() };
        self.cluster.recorder().mark(event);
        if let Err(error) = self.cluster.start(node) {
            world.note(|| format!("node-{node} does not start: {error}"));
        }
    }

    async fn let_leave(&self, name: &str, node: u16) {
        let running = self.cluster.running();
        let least = plan::least_members(&self.cluster.options().topology);
        let is_possible = running.contains(&node) && running.len() > least;
        if !is_possible || !self.cluster.has_ring_without(node) {
            return;
        }
        self.begin(name, &[node]);
        let lives = self.cluster.lives();
        let was_seen = self.cluster.is_in_every_ring(node);
        let drained = self.cluster.leave(node).await;
        let world = self.cluster.world();
        world.note(|| format!("node-{node} has left: {drained:?}"));
        while !self.settle(UNHEARD_TIMEOUT).await {
            // The cluster has not settled. If the other nodes consider the node down instead of departed, it must be
            // started again. This is possible in three cases: no node learned of the departure, the nodes that learned
            // of it have since lost their memory, or the other nodes had not seen the node's last restart. In all other
            // cases, the cluster must settle without the node, so the loop keeps waiting.
            let is_heard = was_seen && drained == Some(Drained::Clean);
            if !is_heard || self.cluster.has_lost_memory_since(&lives) {
                self.add(node);
                self.settle(SETTLE_TIMEOUT).await;
                break;
            }
        }
        self.end(name);
    }

    /// Waits until all members are in one ring and all of their slots are settled, which means that all owners are
    /// full. The cluster then tolerates that another node loses its memory.
    ///
    /// Returns false after `timeout`.
    async fn settle(&self, timeout: Duration) -> bool {
        let settled = self
            .cluster
            .await_none(timeout, || self.cluster.unsettled());
        let is_settled = settled.await.is_ok();
        if is_settled {
            self.cluster.disturbance().settle();
            self.cluster.recorder().mark(Event::Settled);
        }
        is_settled
    }

    async fn break_network(&self, name: &str, fault: &Fault) {
        self.begin(name, &fault.nodes);
        self.change_paths(|breaking| breaking.insert(name.to_owned(), fault.clone()));
        self.cluster.world().sleep(fault.lasts.0).await;
        self.change_paths(|breaking| breaking.remove(name));
        self.end(name);
    }

    async fn reset(&self, name: &str, fault: &Fault, one: u16, other: u16) {
        let world = self.cluster.world();
        self.begin(name, &fault.nodes);
        let mut rng = SmallRng::seed_from_u64(fault.draws.unwrap_or_default());
        let until = world.now() + nanos(fault.lasts.0);
        while world.now() < until {
            if fault.one_way {
                let cut = Fault {
                    kind: FaultKind::OneWayCut,
                    ..fault.clone()
                };
                self.change_paths(|breaking| breaking.insert(name.to_owned(), cut));
                world.sleep(millis(&mut rng, 20, 600)).await;
                self.change_paths(|breaking| breaking.remove(name));
            }
            world.reset(HostId(one), HostId(other));
            // The second node sends no requests until it has connected again.
            let least = if fault.one_way { 250 } else { 1 };
            world.sleep(millis(&mut rng, least, 4_000)).await;
        }
        self.end(name);
    }

    async fn hold(&self, name: &str, fault: &Fault, node: u16) {
        let world = self.cluster.world();
        self.begin(name, &[node]);
        if fault.kind == FaultKind::Pause {
            world.pause(HostId(node), fault.lasts.0);
            world.sleep(fault.lasts.0).await;
        } else {
            let mut rng = SmallRng::seed_from_u64(fault.draws.unwrap_or_default());
            let until = world.now() + nanos(fault.lasts.0);
            while world.now() < until {
                let still = millis(&mut rng, 1, 400);
                world.pause(HostId(node), still);
                let runs = millis(&mut rng, 1, 400);
                world.sleep(still + runs).await;
            }
        }
        self.end(name);
    }

    async fn move_clocks(&self, name: &str, fault: &Fault, nodes: &[u16]) {
        self.begin(name, nodes);
        let is_jump = fault.kind == FaultKind::ClockJump;
        let usual = if is_jump { JUMP_MILLIS } else { STEP_MILLIS };
        let offset = fault.offset_ms.unwrap_or(usual);
        for node in nodes {
            if is_jump {
                self.cluster.set_wrong_clock(*node, Some(offset));
            } else {
                self.cluster.set_clock(*node, offset);
            }
        }
        self.cluster.world().sleep(fault.lasts.0).await;
        if is_jump {
            nodes
                .iter()
                .for_each(|node| self.cluster.set_wrong_clock(*node, None));
        }
        self.end(name);
    }

    /// Changes the set of active network faults, and recomputes delay and loss for each pair of nodes. Overlapping
    /// faults add up.
    fn change_paths(&self, change: impl FnOnce(&mut BTreeMap<String, Fault>) -> Option<Fault>) {
        let mut breaking = self.breaking.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut breaking);
        let options = self.cluster.options();
        let nodes = options.topology.nodes;
        self.cluster.world().network(|network| {
            for from in 0..nodes {
                for to in (0..nodes).filter(|to| from != *to) {
                    let mut path = options.network.path();
                    for fault in breaking.values().filter(|it| touches(it, from, to)) {
                        impair(&mut path, fault);
                    }
                    network.set(HostId(from), HostId(to), path);
                }
            }
        });
    }

    fn begin(&self, name: &str, nodes: &[u16]) {
        self.cluster.recorder().mark(Event::FaultBegin {
            fault: name.to_owned(),
            nodes: nodes.iter().copied().map(u32::from).collect(),
        });
    }

    fn end(&self, name: &str) {
        let fault = name.to_owned();
        self.cluster.recorder().mark(Event::FaultEnd { fault });
    }
}

/// Whether a fault affects packets from one node to another.
fn touches(fault: &Fault, from: u16, to: u16) -> bool {
    let nodes = fault.nodes.as_slice();
    let is = |node: u16| nodes.contains(&node);
    match fault.kind {
        FaultKind::Cut => is(from) && is(to),
        FaultKind::OneWayCut => nodes == [from, to],
        FaultKind::Deaf => is(if fault.mute { from } else { to }),
        FaultKind::Slow if nodes.len() == 2 => nodes == [from, to],
        FaultKind::Isolate | FaultKind::Slow => is(from) || is(to),
        FaultKind::Split => is(from) != is(to),
        FaultKind::Loss | FaultKind::Disorder => true,
        FaultKind::Kill
        | FaultKind::Vanish
        | FaultKind::Join
        | FaultKind::Leave
        | FaultKind::Pause
        | FaultKind::Stutter
        | FaultKind::ClockStep
        | FaultKind::ClockJump
        | FaultKind::Reset
        | FaultKind::Setback
        | FaultKind::Outage
        | FaultKind::Reboot
        | FaultKind::DiskStall
        | FaultKind::DiskError
        | FaultKind::DiskLost
        | FaultKind::DiskOld
        | FaultKind::Blackout => false,
    }
}

fn impair(path: &mut Path, fault: &Fault) {
    let ppm = ppm(fault.percent.unwrap_or(PERCENT));
    match fault.kind {
        FaultKind::Slow => path.delay += fault.delay.map_or(DELAY, |delay| delay.0),
        FaultKind::Loss => path.loss_ppm += ppm,
        FaultKind::Disorder => {
            path.reorder_ppm += ppm;
            path.duplicate_ppm += ppm / 5 * 3;
        }
        // All other kinds of network faults cut the path.
        _ => path.cut = true,
    }
}
