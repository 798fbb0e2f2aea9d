//! Redis clients that depend on notifications, in a database that no other simulated client uses.
//!
//! - `readers`: clients with CLIENT TRACKING that keep local copies; `writers`: clients that change the keys
//! - `judge`: decides from the requests alone when a copy is stale; `timeline`: how long a notification may take
//! - `waiters`: short-lived subscribers and blocking pops; `subscribers`: subscribers that stay during faults
//! - `connection`: a long-lived connection to a node
//!
//! A local read of a stale copy, and a message that a connected subscriber misses, are recorded as violations of
//! `read_your_writes`. The other checks are liveness checks.

mod connection;
mod judge;
mod readers;
mod subscribers;
mod timeline;
mod waiters;
mod writers;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use rand::rngs::SmallRng;
use tokio::sync::oneshot;

use self::{
    judge::{EXPIRY_BOUND, KeyLog},
    readers::Mode,
    timeline::{FAULT_BOUND, SILENCE, Timeline},
};
use crate::{
    cluster::Cluster,
    keyspace::is_ample,
    options::option_rng,
    task,
    world::{Nanos, nanos},
};

const KEYS: usize = 12;
/// Prefix of the names of the keys that readers copy.
const PREFIX: &str = "copied:";
/// How long writers continue after the last fault, so that each run also has writes without faults.
const TAIL: Duration = Duration::from_secs(20);
/// How much longer writers continue if the run has tested too little.
const TAIL_EXTENSION: Duration = Duration::from_secs(120);
/// Minimum numbers of local reads and of judged invalidations in a run, for each mode of tracking.
const LOCAL_READS_MIN: u64 = 1000;
const INVALIDATIONS_MIN: u64 = 10;

/// What the clients of this module share. Clones share the same state.
#[derive(Clone)]
struct Workload {
    cluster: Cluster,
    state: Arc<Mutex<State>>,
}

struct State {
    keys: Vec<KeyLog>,
    timeline: Timeline,
    /// Whether clients start further writes.
    is_writing: bool,
    /// Whether readers continue to read.
    is_reading: bool,
    /// When the last flush ended. `Nanos::MAX` while one is in flight.
    flushed_at: Nanos,
    /// Number of stale copies so far.
    violations: u32,
}

/// Runs all clients of this module. `healed` completes when all faults have ended.
pub(crate) async fn run(cluster: Cluster, healed: oneshot::Receiver<()>) {
    let (world, options) = (cluster.world(), cluster.options());
    let state = State {
        keys: (0..KEYS)
            .map(|key| KeyLog::new(writers::expires(key), is_ample(&options.topology)))
            .collect(),
        timeline: Timeline::new(world.now()),
        is_writing: true,
        is_reading: true,
        flushed_at: 0,
        violations: 0,
    };
    let workload = Workload {
        cluster: cluster.clone(),
        state: Arc::new(Mutex::new(state)),
    };
    let mut reading = vec![task::begin(&cluster, timeline::record(workload.clone()))];
    for id in 0..options.load.tracking_clients {
        reading.push(task::begin(&cluster, readers::run(workload.clone(), id)));
    }
    let mut writing = vec![
        task::begin(&cluster, writers::flush(workload.clone())),
        task::begin(&cluster, waiters::run(workload.clone())),
        task::begin(&cluster, subscribers::run(workload.clone())),
    ];
    for key in 0..KEYS {
        writing.push(task::begin(&cluster, writers::run(workload.clone(), key)));
    }
    drop(healed.await);
    world.sleep(TAIL).await;
    let enough = cluster.await_none(TAIL_EXTENSION, || shortfall(&cluster));
    if let Err(reason) = enough.await {
        cluster.fail(reason);
    }
    workload.state().is_writing = false;
    join_all(writing).await;
    // Each writer has ended with a read of its key. After this time, any copy that differs from that read is overdue.
    world.sleep(FAULT_BOUND + EXPIRY_BOUND * 2).await;
    workload.state().is_reading = false;
    join_all(reading).await;
}

/// Describes the first count that is too low for a verdict. A node that invalidates each copy at once has one.
fn shortfall(cluster: &Cluster) -> Option<String> {
    let (taken, readers) = (
        cluster.rare_paths(),
        cluster.options().load.tracking_clients,
    );
    let floors = (0..readers).map(Mode::of).flat_map(|mode| {
        [
            (mode.local_reads(), LOCAL_READS_MIN),
            (mode.invalidations(), INVALIDATIONS_MIN),
        ]
    });
    floors.into_iter().find_map(|(name, floor)| {
        let count = taken.get(name).copied().unwrap_or_default();
        (count < floor).then(|| format!("the count of `{name}` is {count}, and {floor} are needed"))
    })
}

fn key_name(key: usize) -> String {
    format!("{PREFIX}{key}")
}

impl Workload {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a fault or a lost process can concern a subscription that began at this time. A graceful restart cannot.
    fn may_lose_messages(&self, began: Nanos) -> bool {
        let since = began.saturating_sub(nanos(SILENCE + FAULT_BOUND));
        let disturbance = *self.cluster.disturbance();
        let nodes = 0..self.cluster.options().topology.nodes;
        // A lost process can stay silent, or return, at any later time.
        let is_any_stopped = nodes.into_iter().any(|it| self.cluster.redis(it).is_none());
        disturbance.has_harmed_since(since) || is_any_stopped && disturbance.has_harmed_since(0)
    }

    fn is_writing(&self) -> bool {
        self.state().is_writing
    }

    fn is_reading(&self) -> bool {
        self.state().is_reading
    }

    /// The random generator of the client with this name and number.
    fn rng(&self, name: [u8; 8], number: u64) -> SmallRng {
        option_rng(self.cluster.options().seed ^ number << 40, name)
    }
}
