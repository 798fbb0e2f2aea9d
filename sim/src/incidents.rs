//! Runs in which clusters with default settings go through one incident of ordinary operation. They check that a cluster
//! never gives up an acknowledged write that its nodes and directories could prove, and never serves another cluster's.
//!
//! - `scripts`: the steps of each incident
//! - `deployment`: the machines of one cluster
//! - `clients`: write during the incident, and read all keys after it
//! - `ledger`: what each key may contain. It does not depend on the losses that nodes declare
//! - `operator`: follows the advice of `cluster health`

mod clients;
mod deployment;
mod ledger;
mod operator;
mod scripts;

use std::{
    collections::BTreeMap,
    net::Ipv4Addr,
    ops::RangeInclusive,
    sync::{Arc, Mutex},
    time::Duration,
};

use clap::ValueEnum as _;
use rand::{RngExt as _, rngs::SmallRng};
use shard_cache_node::config::KeyHash;
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::{
    cluster::lock,
    history::{Header, Promises},
    incident_kind::Incident,
    node,
    options::{Load, Network, Options, Topology, option_rng},
    outcome::{Outcome, replay},
    recorder::Recorder,
    span::Span,
    world::{HostId, HostState, World, nanos},
};

/// Number of addresses that nodes can have.
const HOSTS: u16 = 10;
/// The host of the clients and the operator.
const OUTSIDE: HostId = HostId(HOSTS);
/// Interval at which a script checks the condition that it waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Options {
    /// The options of a run with one of the incidents in `kinds`, or with any if `kinds` is empty. Consecutive seeds take
    /// the incidents in turn.
    pub fn with_incident(seed: u64, kinds: &[Incident]) -> Self {
        let kinds = match kinds {
            [] => Incident::value_variants(),
            kinds => kinds,
        };
        let incident = kinds[(seed % kinds.len() as u64) as usize];
        let rng = &mut option_rng(seed, *b"incident");
        let has_sets = incident == Incident::ReplicaSetLost;
        let nodes = match incident {
            Incident::ReplicaSetLost => 6,
            Incident::MachinesLost => 5,
            Incident::ScaleDown => rng.random_range(3..=5),
            Incident::AddressReuse => 3 + u16::from(rng.random_ratio(1, 4)),
            _ => [3, 3, 4, 5][rng.random_range(0..4)],
        };
        let has_directories = match incident {
            Incident::FullDisks | Incident::LateVolumes => true,
            Incident::ScaleDown => rng.random_ratio(3, 4),
            Incident::AddressReuse | Incident::MachinesLost => rng.random_ratio(1, 2),
            _ => rng.random_ratio(1, 4),
        };
        Self {
            seed,
            duration: Duration::ZERO,
            topology: Topology {
                nodes,
                slots: 32,
                log_bytes: has_directories.then_some(256 << 20),
                replica_set_size: has_sets.then_some(3),
                key_hash: has_sets.then_some(KeyHash::Redis),
                secret: rng.random_ratio(1, 4),
                ..Topology::default()
            },
            network: Network {
                delay: Span(Duration::from_micros(rng.random_range(50..=2000))),
                ..Network::default()
            },
            load: Load::default(),
            losses: 0,
            succession: None,
            has_turnover: false,
            has_one_fault: false,
            incident: Some(incident),
            faults: [].into(),
            calm: Duration::ZERO,
            plant: None,
            given: None,
        }
    }
}

/// What the clusters of a run share. Clones refer to the same run.
#[derive(Clone)]
struct Site {
    world: World,
    options: Arc<Options>,
    recorder: Recorder,
    rng: Arc<Mutex<SmallRng>>,
    paths: Arc<Mutex<BTreeMap<&'static str, u64>>>,
    failures: Arc<Mutex<Vec<String>>>,
}

impl Site {
    /// A random number below `end`.
    fn below(&self, end: usize) -> usize {
        lock(&self.rng).random_range(0..end)
    }

    fn one_in(&self, count: usize) -> bool {
        self.below(count) == 0
    }

    /// Waits for a random time in a range of seconds.
    async fn pause(&self, seconds: RangeInclusive<u64>) {
        let millis = lock(&self.rng).random_range(seconds.start() * 1000..=seconds.end() * 1000);
        self.world.sleep(Duration::from_millis(millis)).await;
    }

    /// Waits until a condition holds. Returns false after `timeout`.
    async fn wait_until(&self, timeout: Duration, holds: impl Fn() -> bool) -> bool {
        let deadline = self.world.now() + nanos(timeout);
        while !holds() {
            if self.world.now() >= deadline {
                return false;
            }
            self.world.sleep(POLL_INTERVAL).await;
        }
        true
    }

    fn count(&self, path: &'static str) {
        *lock(&self.paths).entry(path).or_default() += 1;
    }

    /// Records a failed liveness check.
    fn fail(&self, failure: String) {
        lock(&self.failures).push(failure);
    }
}

/// Executes a run with an incident.
pub(crate) fn run(options: &Options, incident: Incident, print: bool) -> Outcome {
    let world = World::new(options.seed);
    if print {
        world.print_events();
    }
    for index in 0..HOSTS {
        world.add_host(node::address(index));
    }
    world.switch_on(world.add_host((Ipv4Addr::new(10, 255, 255, 254), 1).into()));
    world.network(|network| network.set_all(options.network.path()));
    let header = Header {
        seed: Some(options.seed),
        replay: Some(replay(options)),
        promises: Some(Promises::default()),
        ..Header::default()
    };
    let site = Site {
        recorder: Recorder::new(world.clone(), header),
        world: world.clone(),
        options: Arc::new(options.clone()),
        rng: Arc::new(Mutex::new(option_rng(options.seed, *b"scripted"))),
        paths: Arc::default(),
        failures: Arc::default(),
    };
    let (ended, mut end) = oneshot::channel::<()>();
    let scripted = site.clone();
    world.spawn(OUTSIDE, async move {
        if let Err(failure) = scripts::run(&scripted, incident).await {
            scripted.fail(failure);
        }
        drop(ended);
    });
    while end.try_recv() == Err(TryRecvError::Empty) {
        world.run_until(world.now() + nanos(POLL_INTERVAL));
    }
    let outcome = Outcome {
        trace: world.trace_hash(),
        events: world.events(),
        simulated: Duration::from_nanos(world.now()),
        history: site.recorder.take(),
        paths: lock(&site.paths).clone(),
        failures: lock(&site.failures).clone(),
        causes: BTreeMap::new(),
    };
    // Tasks keep references to the world. Ending the tasks lets the world be dropped.
    for index in 0..=HOSTS {
        world.crash(HostId(index), HostState::Gone);
    }
    outcome
}
