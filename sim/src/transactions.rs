//! Redis clients that run transactions on *groups* of three keys, in databases that no other simulated client uses.
//!
//! Clients send a burst of concurrent requests to a new group. It is judged when they have ended, and again with one more
//! read after all faults. Violations are recorded as [`Event::Broken`]. The checker discards one if too many owners have
//! lost their memory since the burst began.
//!
//! - `requests`: the Redis commands, and what their replies say
//! - `reloads`: transactions with commands on all keys
//! - `pipelines`: the order of the writes in a pipeline
//! - `judge`: searches for a serial order of a group's requests

mod judge;
mod pipelines;
mod reloads;
mod requests;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::{join_all, join4};
use rand::{RngExt as _, rngs::SmallRng};

use self::{
    judge::{Effect, Operation},
    requests::Request,
};
use crate::{
    cluster::Cluster,
    history::{Event, Invariant},
    keyspace::is_ample,
    options::option_rng,
    paths::OUTCOME_LOST,
    world::{Nanos, nanos},
};

/// Number of keys in a group.
const KEYS: usize = 3;
/// Number of groups that clients use at the same time.
const LANES: u64 = 4;
/// A burst has this many clients, each with this many requests.
const CLIENTS: u64 = 4;
const REQUESTS: u64 = 5;
const DATABASE: u8 = 11;
/// If the run has flushes, every other group is in this database, which is flushed after pauses of up to this length.
const FLUSHED_DATABASE: u8 = 12;
const FLUSH_PAUSE_MAX: Duration = Duration::from_secs(4);
/// Time limit for all intents to be resolved once the cluster is healthy.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
struct Group {
    number: u64,
    database: u8,
    /// Whether clients also change single keys.
    has_single_writes: bool,
    began: Nanos,
}

impl Group {
    const fn new(number: u64, database: u8, began: Nanos) -> Self {
        Self {
            number,
            database,
            has_single_writes: false,
            began,
        }
    }
}

#[derive(Default)]
struct State {
    /// The groups that have passed their first judgement.
    groups: Vec<(Group, Vec<Operation>)>,
    /// Start and end of each acknowledged flush.
    flushes: Vec<(Nanos, Nanos)>,
}

/// What the clients of this module share. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Workload {
    cluster: Cluster,
    state: Arc<Mutex<State>>,
}

impl Workload {
    /// `None` if the run has no transactions.
    pub(crate) fn new(cluster: &Cluster) -> Option<Self> {
        (cluster.options().load.transactions > 0).then(|| Self {
            cluster: cluster.clone(),
            state: Arc::default(),
        })
    }

    /// Runs all clients until the virtual time `until`.
    pub(crate) async fn run(self, until: Nanos) {
        let lanes = join_all((0..LANES).map(|lane| self.run_lane(lane, until)));
        let (reloads, pipelines) = (self.run_reloads(until), self.run_pipelines(until));
        join4(lanes, self.flush(until), reloads, pipelines).await;
    }

    /// Checks that the healthy cluster resolves all intents, and judges each group with a last read.
    pub(crate) async fn finish(self) {
        let with_intents = || {
            let mut nodes = self.cluster.running_nodes().into_iter();
            let (index, _) = nodes.find(|(_, node)| node.store().intents() > 0)?;
            Some(format!("node-{index} has intents"))
        };
        if let Err(reason) = self.cluster.await_none(RESOLVE_TIMEOUT, with_intents).await {
            self.cluster
                .fail(format!("{reason} {RESOLVE_TIMEOUT:?} after recovery"));
        }
        let (groups, running) = (
            std::mem::take(&mut self.state().groups),
            self.cluster.running(),
        );
        for ((group, mut operations), node) in groups.into_iter().zip(running.into_iter().cycle()) {
            operations.push(Request::READ_ALL.send(&self.cluster, group, node).await);
            self.judge(group, &operations);
        }
        if self.cluster.rare_paths().contains_key(OUTCOME_LOST) {
            self.note_broken(
                Invariant::Serializable,
                0,
                "an intent had no decision record".to_owned(),
            );
        }
    }

    async fn run_lane(&self, lane: u64, until: Nanos) {
        let (world, load) = (self.cluster.world(), &self.cluster.options().load);
        let mut rng = self.rng(*b"tx_lanes", lane);
        let pause_max = 2_000_000_000 * LANES * CLIENTS * REQUESTS / u64::from(load.transactions);
        for burst in 0.. {
            world
                .sleep_until(until.min(world.now() + rng.random_range(0..pause_max)))
                .await;
            if world.now() >= until {
                return;
            }
            let is_flushed = load.flushed > 0 && rng.random_bool(0.5);
            let group = Group {
                number: burst * LANES + lane,
                database: if is_flushed {
                    FLUSHED_DATABASE
                } else {
                    DATABASE
                },
                has_single_writes: rng.random_bool(0.6),
                began: world.now(),
            };
            let clients = (0..CLIENTS).map(|client| self.run_client(group, client, until));
            let operations = join_all(clients).await.concat();
            if self.judge(group, &operations) {
                self.state().groups.push((group, operations));
            }
        }
    }

    async fn run_client(&self, group: Group, client: u64, until: Nanos) -> Vec<Operation> {
        let (world, options) = (self.cluster.world(), self.cluster.options());
        let mut rng = self.rng(*b"tx_users", group.number * CLIENTS + client);
        let pause_max = 8 * (options.network.delay.0 + options.network.jitter.0);
        let mut operations = Vec::new();
        for id in (client * REQUESTS..).take(REQUESTS as usize) {
            world.sleep(pause_max.mul_f64(rng.random())).await;
            if world.now() >= until {
                break;
            }
            let node = rng.random_range(0..options.topology.nodes);
            let request = Request::draw(&mut rng, group, id);
            operations.push(request.send(&self.cluster, group, node).await);
        }
        operations
    }

    async fn flush(&self, until: Nanos) {
        let (world, options) = (self.cluster.world(), self.cluster.options());
        let mut rng = self.rng(*b"tx_flush", 0);
        while options.load.flushed > 0 && world.now() + nanos(FLUSH_PAUSE_MAX) < until {
            world.sleep(FLUSH_PAUSE_MAX.mul_f64(rng.random())).await;
            let (began, node) = (world.now(), rng.random_range(0..options.topology.nodes));
            if requests::flush(&self.cluster, node, FLUSHED_DATABASE).await {
                self.state().flushes.push((began, world.now()));
            }
        }
    }

    /// Returns whether the group has no violation.
    fn judge(&self, group: Group, operations: &[Operation]) -> bool {
        let is_flushed = group.database == FLUSHED_DATABASE;
        let may_vanish = is_flushed || !is_ample(&self.cluster.options().topology);
        let is_undone = |flush: &(Nanos, Nanos)| judge::reads_flushed_value(operations, *flush);
        let (invariant, what) = if !judge::is_serializable(operations, may_vanish) {
            (Invariant::Serializable, "no serial order explains")
        } else if is_flushed && self.state().flushes.iter().any(is_undone) {
            (Invariant::FlushFinal, "a flushed value returns in")
        } else {
            self.cluster.count_path("group of transactions judged", 1);
            return true;
        };
        let mut operations =
            Vec::from_iter(operations.iter().filter(|it| it.effect != Effect::None));
        operations.sort_by_key(|it| it.began);
        let lines: Vec<_> = operations.iter().map(|it| format!("\n    {it}")).collect();
        self.note_broken(
            invariant,
            group.began,
            format!("{what} the requests of {group:?}:{}", lines.concat()),
        );
        false
    }

    fn note_broken(&self, invariant: Invariant, since: Nanos, what: String) {
        self.cluster.recorder().mark(Event::Broken {
            invariant,
            written_ns: Some(since),
            what,
        });
    }

    fn rng(&self, name: [u8; 8], number: u64) -> SmallRng {
        option_rng(self.cluster.options().seed ^ number << 32, name)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
