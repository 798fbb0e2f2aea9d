//! If an owner is full in a configuration, it holds each write that was acknowledged in a lower configuration of the
//! same root, or a newer version. `docs/internals/slots.md` explains these terms.
//!
//! **Violation**: a full owner holds an older version of a key than a write at QUORUM or ALL that was acknowledged
//! before any node entered this configuration or a higher one. Owners are checked when they become full, and in every
//! 30th sample. A *sample* is the state of the nodes, read once per simulated second.
//!
//! **Not checked**: keys whose newest record is a value that may soon expire or a tombstone that may soon be purged
//! (dropped), and writes that started before all nodes were in the newest root. The whole check stops as soon as any
//! node has evicted something, because an owner may then correctly lack a write.

use std::{collections::BTreeMap, time::Duration};

use shard_cache_membership::identity::BootId;
use shard_cache_node::{
    key::Slot,
    ring::slot::Configuration,
    store::{Lookup, Store},
};

use super::{
    NodeSample,
    acknowledged::{Acknowledged, AllWritten},
};
use crate::{
    client_request::version_of,
    cluster::Cluster,
    options::Options,
    recorder::Recorder,
    world::{Nanos, clock::EPOCH_MILLIS, nanos},
};

/// How long the check waits before it reports that a full owner lacks a write.
///
/// By then, all client requests that were pending when the write was found missing have ended, and the history shows
/// whether one of them may have replaced the missing version.
const CONFIRMED_AFTER: Duration = Duration::from_secs(5);
/// Every Nth sample checks all full owners, not only those that have just become full.
const THOROUGH_EVERY: u64 = 30;
/// The check runs only if the limits of the store are at least this high. With lower limits, a node may evict a record
/// between two samples, and then correctly lack a write.
const ENTRIES_MIN: usize = 10_000;
const BYTES_MIN: u64 = 64 << 20;

/// The index of a node, its boot id, and a slot.
type SlotOnNode = (u16, BootId, Slot);

/// State of this check.
pub(super) struct FullCovers {
    slots: u16,
    written: AllWritten,
    timelines: BTreeMap<Slot, Timeline>,
    /// The last configuration in which each node was full.
    full: BTreeMap<SlotOnNode, Configuration>,
    suspicions: Vec<Suspicion>,
    last_sample: Nanos,
    samples: u64,
    compared: u64,
    /// Whether a node may have evicted a value. The check has then ended.
    is_over: bool,
}

/// Every configuration that has been the highest one of a slot, in rising order.
#[derive(Default)]
struct Timeline {
    /// Each configuration, with the time of the last sample in which all nodes were still in lower configurations.
    highest: Vec<(Configuration, Nanos)>,
    /// Time of the last sample at which a node may still have been in an older root of the slot. Writes that started
    /// until then are not checked.
    lower_root_until: Option<Nanos>,
}

/// A full owner that seems to lack an acknowledged write.
struct Suspicion {
    /// Time at which the check reports a violation, unless a record that can expire or be purged may have replaced the
    /// write.
    due: Nanos,
    key: usize,
    write: Acknowledged,
    what: String,
}

impl FullCovers {
    pub(super) fn new(options: &Options) -> Self {
        let topology = &options.topology;
        let may_evict =
            topology.capacity_entries < ENTRIES_MIN || topology.memory_bytes < BYTES_MIN;
        Self {
            slots: topology.slots,
            written: AllWritten::new(options),
            timelines: BTreeMap::new(),
            full: BTreeMap::new(),
            suspicions: Vec::new(),
            last_sample: 0,
            samples: 0,
            compared: 0,
            is_over: may_evict,
        }
    }

    pub(super) fn compared(&self) -> u64 {
        self.compared
    }

    pub(super) fn sample(
        &mut self,
        cluster: &Cluster,
        samples: &[NodeSample],
        now: Nanos,
        has_changed: bool,
    ) -> Vec<String> {
        let recorder = cluster.recorder();
        self.written.take(recorder);
        self.is_over |= samples.iter().any(|it| has_evicted(it.node.store()));
        let is_thorough = self.samples.is_multiple_of(THOROUGH_EVERY);
        if has_changed {
            self.follow(samples, now);
        }
        if !self.is_over && (has_changed || is_thorough) {
            for sample in samples {
                self.compare(sample, now, is_thorough);
            }
        }
        self.samples += 1;
        // A member that is offline or recovers may return with a configuration that no sample has shown yet.
        let is_hidden = |index: u16| {
            cluster.disk(index).is_some()
                && cluster.is_member(index)
                && samples.iter().all(|it| it.index != index)
        };
        if !(0..cluster.options().topology.nodes).any(is_hidden) {
            self.last_sample = now;
        }
        self.confirm(recorder, now)
    }

    /// Updates the `Timeline` of each slot with the configurations that the nodes are in.
    fn follow(&mut self, samples: &[NodeSample], now: Nanos) {
        for slot in (0..self.slots).map(Slot) {
            let timeline = self.timelines.entry(slot).or_default();
            for sample in samples {
                let Some(configuration) = sample.snapshot.configuration(slot) else {
                    continue;
                };
                let highest = timeline.highest.last();
                if highest.is_some_and(|(highest, _)| configuration.root() > highest.root()) {
                    timeline.lower_root_until = Some(now);
                }
                if highest.is_none_or(|(highest, _)| configuration > highest) {
                    let seen = (configuration.clone(), self.last_sample);
                    timeline.highest.push(seen);
                }
            }
            let Some((highest, _)) = timeline.highest.last() else {
                continue;
            };
            let mut present = samples
                .iter()
                .filter_map(|it| it.snapshot.configuration(slot));
            if present.any(|other| other.root() != highest.root()) {
                timeline.lower_root_until = Some(now);
            }
        }
    }

    fn compare(&mut self, sample: &NodeSample, now: Nanos, is_thorough: bool) {
        for slot in (0..self.slots).map(Slot) {
            if !sample.snapshot.is_full(slot) {
                continue;
            }
            let Some(configuration) = sample.snapshot.configuration(slot) else {
                continue;
            };
            let place = (sample.index, sample.boot, slot);
            let is_new = self.full.get(&place) != Some(configuration);
            if is_new {
                self.full.insert(place, configuration.clone());
            }
            if is_new || is_thorough {
                self.compare_slot(sample, slot, configuration, now);
            }
        }
    }

    fn compare_slot(
        &mut self,
        sample: &NodeSample,
        slot: Slot,
        configuration: &Configuration,
        now: Nanos,
    ) {
        let Some(timeline) = self.timelines.get(&slot) else {
            return;
        };
        let Some((_, before)) = timeline.highest.iter().find(|(it, _)| it >= configuration) else {
            return;
        };
        let is_root_new = |invoked_ns: Nanos| {
            let until = timeline.lower_root_until;
            until.is_some_and(|until| invoked_ns <= until + nanos(super::INTERVAL))
        };
        let (store, now_millis) = (sample.node.store(), EPOCH_MILLIS + now / 1_000_000);
        for (key, written) in self.written.of(slot) {
            let Some(write) = written.highest(*before) else {
                continue;
            };
            if is_root_new(write.invoked_ns) {
                continue;
            }
            self.compared += 1;
            let held = match store.peek(&written.key, now_millis) {
                Lookup::Hit(record) => Some(version_of(record.version)),
                Lookup::Intent(version) => Some(version_of(version)),
                Lookup::Miss(absence) => absence.known().map(version_of),
                // Skip a key in doubt. The owner does not serve it until a coordinator has settled its unfinished
                // update.
                Lookup::InDoubt => continue,
            };
            if held >= Some(write.version) {
                continue;
            }
            let (index, name, version) = (sample.index, &written.name, write.version);
            let acknowledged_s = write.completed_ns as f64 / 1e9;
            self.suspicions.push(Suspicion {
                due: now + nanos(CONFIRMED_AFTER),
                key,
                write,
                what: format!(
                    "node-{index} is full in {configuration:?} of slot {slot}, but holds version {held:?} of {name}. \
                     Version {version:?} was acknowledged in a lower configuration, at {acknowledged_s:.3} s"
                ),
            });
        }
    }

    /// Returns the suspicions that are due, as violations. Drops a suspicion if the missing write may have been
    /// replaced by a record that can expire or be purged, or undone by a blackout.
    fn confirm(&mut self, recorder: &Recorder, now: Nanos) -> Vec<String> {
        if self.is_over {
            self.suspicions.clear();
        }
        let due = |suspicion: &mut Suspicion| suspicion.due <= now;
        let due: Vec<Suspicion> = self.suspicions.extract_if(.., due).collect();
        let losses = recorder.power_losses();
        due.into_iter()
            .filter(|it| self.written.key(it.key).is_above_fleeting(it.write.version))
            .filter(|it| !losses.may_have_undone(it.write.invoked_ns, it.write.completed_ns))
            .map(|it| it.what)
            .collect()
    }
}

fn has_evicted(store: &Store) -> bool {
    let stats = store.stats();
    stats.evictions_capacity + stats.evictions_memory > 0
}
