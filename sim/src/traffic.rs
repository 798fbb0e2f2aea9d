//! The messages, bytes and times of convergence of large clusters of complete nodes. `sim/traffic.md` describes the phases.

use std::{sync::Arc, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use shard_cache_membership::{agent::AgentError, identity::NodeId};
use shard_cache_node::{
    config::{Config, KeyHash},
    grpc::cache::CacheApi,
    key::Slot,
    node::Node,
};
use tokio::sync::mpsc;

use crate::{
    client_request::{ClientRequest, UPDATED, key_name},
    history::{Consistency, Outcome, Request, TimeToLive, ValueId},
    node::{self, NodeOptions},
    port,
    world::{HostId, HostState, World, nanos},
};

/// Time from the start of the first node to that of the last one.
const START_SPREAD: Duration = Duration::from_secs(1);
/// Time limit of each wait, and its usual resolution.
const WAIT_LIMIT: Duration = Duration::from_mins(10);
const WAIT_STEP: Duration = Duration::from_millis(100);
/// The gossip and the comparisons of slots that follow a change end within this time.
const AFTERMATH: Duration = Duration::from_secs(30);
const IDLE: Duration = Duration::from_secs(60);
/// Concurrent clients of each node, and the requests that each sends in a phase.
const CLIENTS: u32 = 32;
const CLIENT_REQUESTS: u32 = 20;
/// Routed requests need so few messages that the idle traffic around a shorter load would distort their count.
const CLIENT_REQUESTS_ROUTED: u32 = 400;
/// Resolution of the wait for the clients. Their load lasts only milliseconds.
const LOAD_STEP: Duration = Duration::from_millis(1);
/// Deferred copies arrive within this time after the last response.
const DEFERRED_WITHIN: Duration = Duration::from_millis(35);
const VALUE_BYTES: usize = 100;
/// How many keys a client that routes draws, to find one for its node.
const KEY_DRAWS_MAX: u32 = 100_000;

#[derive(Debug, thiserror::Error)]
pub enum TrafficError {
    #[error("the membership agent rejects its configuration: {0}")]
    Agent(#[from] AgentError),
    #[error("{phase} did not end within {WAIT_LIMIT:?}")]
    Timeout { phase: &'static str },
    #[error("a request failed: {0:?}")]
    Request(Box<Outcome>),
}

/// The duration of a phase, and its traffic divided by the number of nodes, node-seconds or requests.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Phase {
    pub seconds: f64,
    pub messages: f64,
    pub bytes: f64,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Results {
    pub nodes: u16,
    /// These three are per node.
    pub formation: Phase,
    pub join: Phase,
    pub restart: Phase,
    /// Per node and second.
    pub idle: Phase,
    /// These two are per request.
    pub sets: Phase,
    pub gets: Phase,
}

struct Cluster {
    world: World,
    config: Config,
    rng: SmallRng,
    nodes: Vec<Arc<Node>>,
    /// Whether the nodes form replica sets, and clients send each key to its first owner.
    is_routed: bool,
}

impl Cluster {
    /// Starts the next node. Node 0 is the seed of all others.
    fn start(&mut self) -> Result<(), TrafficError> {
        let index = self.nodes.len() as u16;
        let mut config = self.config.clone();
        config.node.name = Some(node::name(index));
        config.server.cache.max_memory = Some(256 << 20);
        if self.is_routed {
            config.node.replica_set = format!(
                "set-{}",
                usize::from(index) / config.cluster.replication_factor
            );
        }
        if index > 0 {
            config.cluster.seeds = vec![node::address(0).to_string()];
        }
        let (seed, options) = (self.rng.random(), NodeOptions::default());
        let node = node::start(&self.world, HostId(index), &config, seed, options)?;
        self.nodes.push(node);
        Ok(())
    }

    fn run_for(&self, time: Duration) {
        self.world.run_until(self.world.now() + nanos(time));
    }

    fn run_until(
        &self,
        phase: &'static str,
        step: Duration,
        mut is_over: impl FnMut() -> bool,
    ) -> Result<(), TrafficError> {
        let limit = self.world.now() + nanos(WAIT_LIMIT);
        while !is_over() {
            if self.world.now() > limit {
                return Err(TrafficError::Timeout { phase });
            }
            self.run_for(step);
        }
        Ok(())
    }

    /// Runs until all nodes are in the ring of each, and all slots are settled.
    fn settle(&self, phase: &'static str) -> Result<(), TrafficError> {
        let has_all = |node: &Arc<Node>| {
            let newest = self.nodes.last().map(|it| it.boot_id());
            node.ring().is_some_and(|ring| {
                let members = ring.members();
                members.len() == self.nodes.len()
                    && members.iter().any(|it| Some(it.boot_id) == newest)
            })
        };
        let is_settled = |node: &Arc<Node>| node.slots().unsettled == 0;
        self.run_until(phase, WAIT_STEP, || {
            self.nodes.iter().all(has_all) && self.nodes.iter().all(is_settled)
        })
    }

    const fn client_requests(&self) -> u32 {
        if self.is_routed {
            CLIENT_REQUESTS_ROUTED
        } else {
            CLIENT_REQUESTS
        }
    }

    /// Sends requests for random keys from all clients, and returns when all have a response.
    fn load(&mut self, request: Request) -> Result<(), TrafficError> {
        let (clients, requests) = (self.nodes.len() * CLIENTS as usize, self.client_requests());
        let (failures, mut failed) = mpsc::channel(clients);
        for (index, node) in (0..).zip(&self.nodes) {
            for _ in 0..CLIENTS {
                let (api, failures) = (CacheApi::new(node.guard()), failures.clone());
                let mut rng = self.rng.fork();
                let (ring, partitioner) = (
                    node.ring().filter(|_| self.is_routed),
                    self.config.cluster.partitioner(),
                );
                let own = NodeId::of_name(&node::name(index));
                // A node can be the first owner of no slot. Its clients then use slots in which it has the next rank.
                let ranks = ring.iter().flat_map(|it| {
                    (0..partitioner.slots).filter_map(|slot| it.owners(Slot(slot)).position(own))
                });
                let rank = ranks.min();
                let is_sent_here = move |key: &u32| {
                    let slot = || partitioner.slot(key_name(*key).as_bytes());
                    ring.as_ref()
                        .is_none_or(|it| it.owners(slot()).position(own) == rank)
                };
                let client = async move {
                    for _ in 0..requests {
                        let mut keys = (0..KEY_DRAWS_MAX).map(|_| rng.random_range(0..UPDATED));
                        let key = keys.find(&is_sent_here).unwrap_or_default();
                        let sent = ClientRequest {
                            request,
                            value_bytes: VALUE_BYTES,
                            ..ClientRequest::read(index, key, Consistency::Quorum)
                        };
                        let outcome = port::execute(&api, sent).await;
                        if !matches!(outcome, Outcome::Ok(_)) {
                            return drop(failures.send(outcome).await);
                        }
                    }
                };
                self.world.spawn(HostId(index), client);
            }
        }
        drop(failures);
        self.run_until("the load", LOAD_STEP, || failed.is_closed())?;
        self.run_for(DEFERRED_WITHIN);
        match failed.try_recv() {
            Ok(outcome) => Err(TrafficError::Request(Box::new(outcome))),
            Err(_) => Ok(()),
        }
    }

    /// Runs a phase, and divides its traffic by `divisor`.
    fn phase(
        &mut self,
        divisor: f64,
        run: impl FnOnce(&mut Self) -> Result<(), TrafficError>,
    ) -> Result<Phase, TrafficError> {
        let (began, before) = (self.world.now(), self.world.arrivals());
        run(self)?;
        let after = self.world.arrivals();
        Ok(Phase {
            seconds: Duration::from_nanos(self.world.now() - began).as_secs_f64(),
            messages: (after.messages - before.messages) as f64 / divisor,
            bytes: (after.bytes - before.bytes) as f64 / divisor,
        })
    }
}

impl Drop for Cluster {
    /// Tasks keep references to the world. Ending them frees its memory.
    fn drop(&mut self) {
        for index in 0..self.nodes.len() as u16 {
            self.world.crash(HostId(index), HostState::Gone);
        }
    }
}

/// Measures a cluster whose nodes have the settings of `config`. With `cluster.key_hash: redis`, they form replica sets, and
/// clients send each key to its first owner. Calls `progress` before each phase.
///
/// # Errors
/// [`TrafficError`].
pub fn measure(
    config: &Config,
    nodes: u16,
    seed: u64,
    progress: &mut dyn FnMut(&str),
) -> Result<Results, TrafficError> {
    let mut cluster = Cluster {
        world: World::new(seed),
        config: config.clone(),
        rng: SmallRng::seed_from_u64(seed),
        nodes: Vec::new(),
        is_routed: config.cluster.key_hash == KeyHash::Redis,
    };
    for index in 0..=nodes {
        cluster.world.add_host(node::address(index));
    }
    let size = f64::from(nodes);
    progress("formation");
    let formation = cluster.phase(size, |cluster| {
        for _ in 0..nodes {
            cluster.start()?;
            cluster.run_for(START_SPREAD / nodes.into());
        }
        cluster.settle("the formation")
    })?;
    progress("idle");
    cluster.run_for(AFTERMATH);
    let idle = cluster.phase(size * IDLE.as_secs_f64(), |cluster| {
        cluster.run_for(IDLE);
        Ok(())
    })?;
    progress("requests");
    let requests = size * f64::from(CLIENTS * cluster.client_requests());
    let set = Request::Set {
        value: ValueId(1),
        life: TimeToLive::Never,
    };
    let keys = cluster.rng.random();
    let [sets, gets] = [set, Request::Get].map(|request| {
        // The Gets read the keys of the Sets.
        cluster.rng = SmallRng::seed_from_u64(keys);
        cluster.phase(requests, |cluster| cluster.load(request))
    });
    progress("join");
    let join = cluster.phase(size, |cluster| {
        cluster.start()?;
        cluster.settle("the join")
    })?;
    progress("restart");
    cluster.run_for(AFTERMATH);
    let restart = cluster.phase(size, |cluster| {
        cluster.world.crash(HostId(nodes), HostState::Ended);
        cluster.nodes.pop();
        cluster.start()?;
        cluster.settle("the restart")
    })?;
    Ok(Results {
        nodes,
        formation,
        join,
        restart,
        idle,
        sets: sets?,
        gets: gets?,
    })
}

/// The table, with a column for each size.
pub fn render(columns: &[Results]) -> String {
    let row = |label: &str, cell: &dyn Fn(&Results) -> String| {
        let cells: Vec<_> = columns.iter().map(cell).collect();
        format!("| {label} | {} |\n", cells.join(" | "))
    };
    let change = |it: Phase| {
        let kibibytes = it.bytes / 1024.0;
        format!("{:.1}, {:.0}, {kibibytes:.0}", it.seconds, it.messages)
    };
    let rate = |it: Phase| {
        let digits = if it.messages < 1.0 { 3 } else { 1 };
        format!("{:.digits$}, {:.0}", it.messages, it.bytes)
    };
    [
        row("nodes", &|it| it.nodes.to_string()),
        format!("|---|{}\n", "---|".repeat(columns.len())),
        row("formation: seconds; messages, KiB per node", &|it| {
            change(it.formation)
        }),
        row("join: seconds; messages, KiB per node", &|it| {
            change(it.join)
        }),
        row("restart: seconds; messages, KiB per node", &|it| {
            change(it.restart)
        }),
        row("idle: messages, bytes per node and second", &|it| {
            rate(it.idle)
        }),
        row("Set: messages, bytes per request", &|it| rate(it.sets)),
        row("Get: messages, bytes per request", &|it| rate(it.gets)),
    ]
    .concat()
}
