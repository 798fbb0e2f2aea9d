//! Checks invariants inside the nodes, every simulated second and at the end. A
//! *configuration* of a slot is a numbered list of its owners. `docs/internals/slots.md` explains the terms. Each
//! invariant has a file of its own:
//!
//! - `configuration_rises`: a node that keeps its memory never returns to a lower configuration
//! - `full_covers`: a full owner has every write that was acknowledged in lower configurations
//! - `one_configuration`: at most one configuration of a slot can acknowledge writes
//! - `one_value`: a version of a key identifies exactly one value
//!
//! The file `acknowledged` is not an invariant. It collects the acknowledged writes that `full_covers` needs.
//!
//! Violations are recorded in the history as [`Event::Broken`].

mod acknowledged;
mod configuration_rises;
mod full_covers;
mod one_configuration;
mod one_value;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use shard_cache_membership::identity::BootId;
use shard_cache_node::{node::Node, ring::slot_snapshot::SlotSnapshot};

use self::{
    configuration_rises::ConfigurationRises, full_covers::FullCovers,
    one_configuration::OneConfiguration, one_value::OneValue,
};
use crate::{
    cluster::Cluster,
    history::{Event, Invariant},
    world::Nanos,
};

/// Time between two samples. Each sample reads the state of all running nodes, and checks the invariants on it.
const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of violations of one invariant that are recorded in a run.
const NOTED_MAX: u32 = 10;

/// The state of a node when a sample is taken.
struct NodeSample {
    index: u16,
    boot: BootId,
    snapshot: Arc<SlotSnapshot>,
    node: Arc<Node>,
}

/// The checks of a run. Clones share the same state.
#[derive(Clone)]
pub(crate) struct InvariantChecks {
    cluster: Cluster,
    seen: Arc<Mutex<CheckState>>,
}

struct CheckState {
    rises: ConfigurationRises,
    covers: FullCovers,
    one: OneConfiguration,
    values: OneValue,
    noted: BTreeMap<Invariant, u32>,
    /// The snapshots of the last sample, to detect changes.
    held: Vec<(u16, Arc<SlotSnapshot>)>,
}

impl InvariantChecks {
    pub(crate) fn new(cluster: Cluster) -> Self {
        let options = cluster.options();
        let seen = CheckState {
            rises: ConfigurationRises::default(),
            covers: FullCovers::new(options),
            one: OneConfiguration::new(options),
            values: OneValue::new(options),
            noted: BTreeMap::new(),
            held: Vec::new(),
        };
        Self {
            cluster,
            seen: Arc::new(Mutex::new(seen)),
        }
    }

    /// Takes samples until the run ends.
    pub(crate) async fn run(self) {
        loop {
            self.sample();
            self.cluster.world().sleep(INTERVAL).await;
        }
    }

    /// Takes one sample.
    pub(crate) fn sample(&self) {
        let now = self.cluster.world().now();
        let samples: Vec<NodeSample> = self
            .cluster
            .running_nodes()
            .into_iter()
            .filter(|(_, node)| !node.wal().is_recovering())
            // A node may forget a configuration that it has not written, because no other node has seen it.
            .inspect(|(_, node)| node.wal().write(()).into_inner())
            .map(|(index, node)| NodeSample {
                index,
                boot: node.boot_id(),
                snapshot: node.snapshot(),
                node,
            })
            .collect();
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let breaches = seen.sample(&self.cluster, &samples, now);
        for (invariant, what) in breaches {
            let noted = seen.noted.entry(invariant).or_default();
            *noted += 1;
            if *noted <= NOTED_MAX {
                let event = Event::Broken {
                    invariant,
                    written_ns: None,
                    what,
                };
                self.cluster.recorder().mark(event);
            }
        }
    }

    /// How often a full owner's copy was compared with an acknowledged write.
    pub(crate) fn compared(&self) -> u64 {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.covers.compared()
    }
}

impl CheckState {
    fn sample(
        &mut self,
        cluster: &Cluster,
        samples: &[NodeSample],
        now: Nanos,
    ) -> Vec<(Invariant, String)> {
        let slots = cluster.options().topology.slots;
        let held = samples.iter();
        let held: Vec<_> = held
            .map(|it| (it.index, Arc::clone(&it.snapshot)))
            .collect();
        let is_same = |(old, new): (&(u16, Arc<_>), &(u16, Arc<_>))| {
            old.0 == new.0 && Arc::ptr_eq(&old.1, &new.1)
        };
        let has_changed =
            held.len() != self.held.len() || !self.held.iter().zip(&held).all(is_same);
        let mut breaches = Vec::new();
        let mut add = |invariant: Invariant, found: Vec<String>| {
            breaches.extend(found.into_iter().map(|what| (invariant, what)));
        };
        if has_changed {
            let found = self.rises.sample(samples, slots);
            add(Invariant::ConfigurationRises, found);
            add(Invariant::OneConfiguration, self.one.sample(samples));
            self.held = held;
        }
        let found = self.covers.sample(cluster, samples, now, has_changed);
        add(Invariant::FullCovers, found);
        add(Invariant::Convergence, self.values.sample(samples));
        breaches
    }
}
