//! The intents of a shard, and the slots that transactions have recently changed.

use std::collections::BTreeSet;

use super::{Position, Shard, head::INTENT};
use crate::{
    key::{Key, Slot},
    version::Version,
};

/// The shortest length of an epoch, in milliseconds. Only steps of expiry advance the epoch, so no change of the store
/// needs the time.
const EPOCH_MILLIS: u64 = 1_000;
/// A change is *recent* during its own epoch and the two next ones, which is at least 2 s.
const RECENT_EPOCHS: u32 = 3;

pub(in crate::store) struct Intents {
    /// The oldest first.
    held: BTreeSet<(Version, Position)>,
    /// For each slot, the first epoch in which its last change by a transaction is not recent.
    recent_until: Vec<u32>,
    /// The highest of these. Without recent transactions, it saves each read of several keys a cache miss per key.
    any_recent_until: u32,
    epoch: u32,
    epoch_began_millis: u64,
}

impl Intents {
    pub(super) fn new(slots: usize) -> Self {
        Self {
            held: BTreeSet::new(),
            recent_until: vec![RECENT_EPOCHS; slots],
            any_recent_until: RECENT_EPOCHS,
            epoch: 0,
            epoch_began_millis: 0,
        }
    }

    #[cold]
    pub(super) fn account(&mut self, intent: (Version, Position), span: usize, is_added: bool) {
        if is_added {
            self.held.insert(intent);
        } else {
            self.held.remove(&intent);
            self.note_change(span);
        }
    }

    /// Notes that a transaction has changed a key of a slot, or may have changed one on earlier owners.
    pub(in crate::store) fn note_change(&mut self, span: usize) {
        self.any_recent_until = self.epoch + RECENT_EPOCHS;
        self.recent_until[span] = self.any_recent_until;
    }

    pub(in crate::store) fn has_recent_change(&self, span: usize) -> bool {
        self.epoch < self.any_recent_until && self.epoch < self.recent_until[span]
    }

    pub(super) const fn advance(&mut self, now_millis: u64) {
        if now_millis.abs_diff(self.epoch_began_millis) >= EPOCH_MILLIS {
            (self.epoch, self.epoch_began_millis) = (self.epoch + 1, now_millis);
        }
    }

    pub(in crate::store) fn has_any_in(&self, slot: Slot) -> bool {
        self.held
            .iter()
            .any(|(_, position)| position.slot() == slot)
    }

    pub(in crate::store) fn len(&self) -> usize {
        self.held.len()
    }
}

impl Shard {
    /// The keys of the intents whose versions are no newer than `millis` of hybrid time.
    pub(in crate::store) fn intents_older_than(&self, millis: u64) -> impl Iterator<Item = Key> {
        let held = self.intents.held.iter();
        let old = held.take_while(move |(version, _)| version.stamp.millis() <= millis);
        let records = old.flat_map(|(_, position)| self.walk_keys(*position..position.next()));
        let intents = records.filter(|it| it.head.has(INTENT));
        intents.map(|it| self.probe_of(&it).to_key())
    }
}
