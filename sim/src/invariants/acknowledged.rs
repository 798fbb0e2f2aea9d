//! Collects the acknowledged writes of each key, in the order of time. `full_covers` compares the data of owners with
//! them.
//!
//! An owner may correctly lack a write if its value has expired, or if its tombstone was *purged*: dropped after
//! `tombstones.life`, or replaced by a mark.

use std::collections::BTreeMap;

use shard_cache_node::key::{Key, Slot};

use crate::{
    client_request,
    history::{Change, Operation, Outcome, Request, TimeToLive, Version},
    options::Options,
    recorder::Recorder,
    world::{Nanos, clock::EPOCH_MILLIS},
};

/// The check treats a value with a longer time to live than this, in nanoseconds, as one that never expires.
///
/// The errors of the simulated clocks are assumed to be much smaller, so they cannot make such a value expire.
const LASTING_NANOS: u64 = 30 * 60 * 1_000_000_000;
/// For a write with an unknown outcome: how long after the end of the request the coordinator may still assign the
/// write a version, in milliseconds. All pauses and clock errors are shorter.
const STAMPED_WITHIN_MILLIS: u64 = 180_000;

/// An acknowledged write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Acknowledged {
    pub(super) invoked_ns: Nanos,
    pub(super) completed_ns: Nanos,
    pub(super) version: Version,
    /// Whether the record neither expires nor is purged within `LASTING_NANOS`, so that owners must still hold it.
    is_lasting: bool,
}

/// The acknowledged writes of one key.
pub(super) struct KeyWrites {
    pub(super) key: Key,
    pub(super) name: String,
    /// The covered writes (acknowledged at QUORUM or ALL) that have a higher version than all earlier covered writes,
    /// sorted by the time of their acknowledgement.
    acknowledged: Vec<Acknowledged>,
    /// Highest version of a write whose record may expire or be purged.
    fleeting: Version,
}

impl KeyWrites {
    /// The write with the highest version among those acknowledged by `by_ns`. Returns `None` if an owner may correctly
    /// lack the write: either its own record may expire or be purged, or a write whose record may expire or be purged
    /// may have replaced it.
    pub(super) fn highest(&self, by_ns: Nanos) -> Option<Acknowledged> {
        let past = self
            .acknowledged
            .partition_point(|write| write.completed_ns <= by_ns);
        let highest = self.acknowledged[..past].last().copied()?;
        (highest.is_lasting && self.is_above_fleeting(highest.version)).then_some(highest)
    }

    /// Whether this version is above those of all known writes whose records may expire or be purged, so that none of
    /// them can have replaced it.
    pub(super) fn is_above_fleeting(&self, version: Version) -> bool {
        version > self.fleeting
    }
}

/// The acknowledged writes of all keys.
pub(super) struct AllWritten {
    keys: Vec<KeyWrites>,
    by_name: BTreeMap<String, usize>,
    by_slot: BTreeMap<Slot, Vec<usize>>,
    /// Number of operations in the history that `take` has already processed.
    taken: usize,
    /// Whether nodes keep tombstones for longer than `LASTING_NANOS`.
    tombstones_last: bool,
}

impl AllWritten {
    pub(super) fn new(options: &Options) -> Self {
        let mut all = Self {
            keys: Vec::new(),
            by_name: BTreeMap::new(),
            by_slot: BTreeMap::new(),
            taken: 0,
            tombstones_last: options.topology.shortest_tombstone_life().as_nanos()
                > u128::from(LASTING_NANOS),
        };
        for place in options.load.all_keys() {
            let name = client_request::key_name(place);
            let key = Key::new(name.clone().into());
            let index = all.keys.len();
            let slot = key.slot(options.topology.partitioner());
            all.by_slot.entry(slot).or_default().push(index);
            all.by_name.insert(name.clone(), index);
            all.keys.push(KeyWrites {
                key,
                name,
                acknowledged: Vec::new(),
                fleeting: Version::default(),
            });
        }
        all
    }

    /// Adds the writes that have been recorded since the last call.
    pub(super) fn take(&mut self, recorder: &Recorder) {
        let Self {
            keys,
            by_name,
            tombstones_last,
            ..
        } = self;
        self.taken = recorder.operations_after(self.taken, |operation| {
            if let Some(index) = by_name.get(&operation.key) {
                keys[*index].note(operation, *tombstones_last);
            }
        });
    }

    /// The keys of a slot.
    pub(super) fn of(&self, slot: Slot) -> impl Iterator<Item = (usize, &KeyWrites)> {
        let places = self.by_slot.get(&slot).into_iter().flatten();
        places.map(|index| (*index, &self.keys[*index]))
    }

    pub(super) fn key(&self, index: usize) -> &KeyWrites {
        &self.keys[index]
    }
}

impl KeyWrites {
    fn note(&mut self, operation: &Operation, tombstones_last: bool) {
        let is_lasting = match operation.request {
            Request::Get => return,
            Request::Delete
            | Request::Update {
                change: Change::Delete,
                ..
            } => tombstones_last,
            Request::Set { life, .. } => match life {
                TimeToLive::Never => true,
                TimeToLive::AfterNs(life) => life > LASTING_NANOS,
                TimeToLive::Unrecorded => false,
            },
            Request::Update { .. } => true,
        };
        let version = match (operation.written_version(), &operation.outcome) {
            (Some(version), _) => version,
            (None, Outcome::Unknown(_)) if !is_lasting => {
                let completed_millis = operation.completed_ns / 1_000_000;
                Version {
                    millis: EPOCH_MILLIS + completed_millis + STAMPED_WITHIN_MILLIS,
                    ..Version::MAX
                }
            }
            (None, _) => return,
        };
        if !is_lasting {
            self.fleeting = self.fleeting.max(version);
        }
        let is_highest = self
            .acknowledged
            .last()
            .is_none_or(|last| last.version < version);
        if operation.is_covered() && is_highest {
            self.acknowledged.push(Acknowledged {
                invoked_ns: operation.invoked_ns,
                completed_ns: operation.completed_ns,
                version,
                is_lasting,
            });
        }
    }
}
