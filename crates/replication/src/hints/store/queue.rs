//! The hints of one target, sorted by age, in two queues. A *hint* is a record for an owner that missed it, its
//! *target*. Hints that the target has refused are separate, so that they do not delay others.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;

use super::HINT_OVERHEAD_BYTES;
use crate::{key::Key, store::Record, version::Version};

/// Sort key by age: the timestamp in milliseconds, then a sequence number that orders hints of the same millisecond.
pub(super) type AgeKey = (u64, u64);

/// Selects hints by whether the target has refused them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HintQueue {
    /// The target has not refused the hint, or it has accepted a record of the key since its last refusal.
    Fresh,
    /// The target has refused the hint, and has accepted no record of the key since.
    Refused,
}

#[derive(Debug, Default)]
pub(super) struct TargetQueues {
    fresh: BTreeMap<AgeKey, Hint>,
    refused: BTreeMap<AgeKey, Hint>,
    /// Cursor for retrying refused hints round-robin. When the target refuses a retried hint, the cursor moves past it.
    refused_from: AgeKey,
    /// Finds the hint of a key. Never iterated, because the order would be random.
    age_keys: HashMap<Bytes, (HintQueue, AgeKey)>,
    pub(super) bytes: usize,
}

#[derive(Debug)]
pub(super) struct Hint {
    pub(super) key: Key,
    pub(super) record: Record,
    /// The sort key that corresponds to the time when `record` was added.
    ///
    /// A hint keeps its old sort key when a newer record replaces its record. If the target then confirms the replaced
    /// record, the hint is sorted by `renewed` from then on.
    renewed: AgeKey,
}

impl TargetQueues {
    pub(super) fn len(&self) -> usize {
        self.age_keys.len()
    }

    pub(super) fn refused(&self) -> usize {
        self.refused.len()
    }

    pub(super) fn oldest(&self) -> Option<AgeKey> {
        let queues = [&self.fresh, &self.refused].into_iter();
        queues
            .filter_map(|which| which.first_key_value())
            .map(|(&age_key, _)| age_key)
            .min()
    }

    pub(super) fn version(&self, key: &Key) -> Option<Version> {
        let (which, age_key) = self.age_keys.get(key.bytes())?;
        self.queue(*which)
            .get(age_key)
            .map(|hint| hint.record.version)
    }

    /// The hints of a queue in the order of their delivery.
    pub(super) fn in_order(&self, which: HintQueue) -> impl Iterator<Item = (&AgeKey, &Hint)> {
        let (which, from) = match which {
            HintQueue::Fresh => (&self.fresh, AgeKey::default()),
            HintQueue::Refused => (&self.refused, self.refused_from),
        };
        which.range(from..).chain(which.range(..from))
    }

    /// Adds a hint, or replaces the hint of the same key. The replacement stays in the same queue, with the older of
    /// the two sort keys.
    pub(super) fn insert(&mut self, key: Key, record: Record, age_key: AgeKey, renewed: AgeKey) {
        let held = self.age_keys.get(key.bytes()).copied();
        self.remove(&key);
        let (which, age_key) = held.map_or((HintQueue::Fresh, age_key), |(which, held)| {
            (which, held.min(age_key))
        });
        let hint = Hint {
            key,
            record,
            renewed,
        };
        self.put(which, age_key, hint);
    }

    pub(super) fn remove(&mut self, key: &Key) -> Option<Hint> {
        let (which, age_key) = self.age_keys.remove(key.bytes())?;
        let hint = self.queue_mut(which).remove(&age_key)?;
        self.bytes -= cost(&hint.key, &hint.record);
        Some(hint)
    }

    pub(super) fn pop_oldest(&mut self) -> Option<(AgeKey, Hint)> {
        let age_key = self.oldest()?;
        let hint = self
            .fresh
            .remove(&age_key)
            .or_else(|| self.refused.remove(&age_key))?;
        self.age_keys.remove(hint.key.bytes());
        self.bytes -= cost(&hint.key, &hint.record);
        Some((age_key, hint))
    }

    /// Resets the age of the key's hint, so that it counts from the time when the current record was added. Called when
    /// the target has confirmed an older record of the key.
    pub(super) fn renew(&mut self, key: &Key) {
        if let Some(hint) = self.remove(key) {
            self.put(HintQueue::Fresh, hint.renewed, hint);
        }
    }

    /// Moves the key's hint to the queue of refused hints. If the hint is already in that queue, the next batch of
    /// refused hints begins after it.
    pub(super) fn refuse(&mut self, key: &Key) {
        match self.age_keys.get(key.bytes()).copied() {
            Some((HintQueue::Fresh, age_key)) => {
                if let Some(hint) = self.remove(key) {
                    self.put(HintQueue::Refused, age_key, hint);
                }
            }
            Some((HintQueue::Refused, (millis, sequence))) => {
                self.refused_from = (millis, sequence + 1)
            }
            None => {}
        }
    }

    /// Lowers all timestamps that are later than `now_millis` to `now_millis`. Called after the wall clock was set
    /// back.
    pub(super) fn date_back(&mut self, now_millis: u64) {
        let back = |(millis, sequence): AgeKey| (millis.min(now_millis), sequence);
        for which in [HintQueue::Fresh, HintQueue::Refused] {
            let queue = self.queue_mut(which);
            queue
                .values_mut()
                .for_each(|it| it.renewed = back(it.renewed));
            for (age_key, hint) in queue.split_off(&(now_millis, u64::MAX)) {
                self.age_keys
                    .insert(hint.key.bytes().clone(), (which, back(age_key)));
                self.queue_mut(which).insert(back(age_key), hint);
            }
        }
    }

    fn put(&mut self, which: HintQueue, age_key: AgeKey, hint: Hint) {
        self.bytes += cost(&hint.key, &hint.record);
        self.age_keys
            .insert(hint.key.bytes().clone(), (which, age_key));
        self.queue_mut(which).insert(age_key, hint);
    }

    const fn queue(&self, which: HintQueue) -> &BTreeMap<AgeKey, Hint> {
        match which {
            HintQueue::Fresh => &self.fresh,
            HintQueue::Refused => &self.refused,
        }
    }

    const fn queue_mut(&mut self, which: HintQueue) -> &mut BTreeMap<AgeKey, Hint> {
        match which {
            HintQueue::Fresh => &mut self.fresh,
            HintQueue::Refused => &mut self.refused,
        }
    }
}

pub(super) fn payload(key: &Key, record: &Record) -> usize {
    key.bytes().len() + record.payload_bytes()
}

pub(super) fn cost(key: &Key, record: &Record) -> usize {
    HINT_OVERHEAD_BYTES + payload(key, record)
}
