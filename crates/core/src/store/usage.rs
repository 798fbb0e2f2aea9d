//! Which keys use the memory: exact totals of the databases, and a sample of the values.

use super::{Store, entry::Position, totals::Amount};
use crate::{
    key::{DATABASES, Database, Slot},
    sync::lock,
};

/// A sample has about this many values from the pages, and at most as many separate ones.
const SAMPLE_VALUES: usize = 8192;
/// One step examines this many records or slots, or this many separate values.
const STEP_RECORDS: usize = 256;
const STEP_SEPARATE: usize = 4096;

/// The values of a database in one store, including expired and flushed ones that wait for their removal.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct DatabaseTotals {
    pub keys: usize,
    pub memory_bytes: usize,
    /// Number of values with an expiry.
    pub expiring: usize,
    pub(super) expiry_sum: u128,
}

impl DatabaseTotals {
    /// In milliseconds of hybrid time. 0 if no value expires.
    pub fn mean_expiry(&self) -> u64 {
        self.expiry_sum
            .checked_div(self.expiring as u128)
            .unwrap_or(0) as u64
    }

    pub(super) const fn with(self, other: Self) -> Self {
        Self {
            keys: self.keys + other.keys,
            memory_bytes: self.memory_bytes + other.memory_bytes,
            expiring: self.expiring + other.expiring,
            expiry_sum: self.expiry_sum + other.expiry_sum,
        }
    }

    pub(super) const fn without(self, other: Self) -> Self {
        Self {
            keys: self.keys - other.keys,
            memory_bytes: self.memory_bytes - other.memory_bytes,
            expiring: self.expiring - other.expiring,
            expiry_sum: self.expiry_sum - other.expiry_sum,
        }
    }
}

/// A value that [`SizeSample::step`] has found.
pub struct SizedKey<'a> {
    /// In its stored form.
    pub key: &'a [u8],
    pub memory_bytes: usize,
    /// The number of values for which it stands. 0 for a separate value that is not in the sample.
    pub weight: f64,
}

/// Visits a share of the values in the pages, chosen by their hashes, and all separate values. The chance that a separate
/// value is in the sample is proportional to its size, so a few large values cannot distort an estimate.
pub struct SizeSample<'a> {
    store: &'a Store,
    share: f64,
    /// One separate value is in the sample for this many bytes.
    interval_bytes: usize,
    skipped_bytes: usize,
    position: Position,
    /// The shard and the number of the next separate value.
    separate: (usize, usize),
}

impl Store {
    /// The totals of each database. Takes each lock in turn.
    pub fn databases(&self) -> [DatabaseTotals; DATABASES as usize] {
        let shards = self.shards.iter().map(|shard| lock(shard).databases());
        shards.fold(Default::default(), |all, it| {
            std::array::from_fn(|index| all[index].with(it[index]))
        })
    }

    /// The number and the bytes of the values that may not be evicted. Takes each lock in turn.
    pub fn protected_values(&self) -> (usize, usize) {
        let shards = self.shards.iter().map(|shard| lock(shard).pinned());
        let all = shards.fold(Amount::default(), |all, it| all + it);
        (all.entries, all.bytes)
    }

    pub fn sample_sizes(&self) -> SizeSample<'_> {
        let stats = self.stats();
        let share = (SAMPLE_VALUES as f64 / (stats.entries + stats.tombstones) as f64).min(1.0);
        SizeSample {
            store: self,
            share,
            interval_bytes: if share < 1.0 {
                stats.memory_bytes / SAMPLE_VALUES
            } else {
                0
            },
            skipped_bytes: 0,
            position: Position(0),
            separate: (0, 0),
        }
    }
}

impl SizeSample<'_> {
    /// Whether the sample has all values.
    pub fn is_complete(&self) -> bool {
        self.share >= 1.0
    }

    /// Passes some values to `found`, under a lock of the store. Returns `false` after the last step.
    pub fn step(&mut self, now_millis: u64, found: &mut dyn FnMut(SizedKey<'_>)) -> bool {
        let mut found = |key: &[u8], memory_bytes, weight| {
            if !Database::is_internal(key) {
                found(SizedKey {
                    key,
                    memory_bytes,
                    weight,
                });
            }
        };
        let (store, mut budget) = (self.store, STEP_RECORDS);
        while self.position.slot().0 < store.limits.slots {
            let (slot, span) = (
                self.position.slot(),
                Position::end(Slot(0)).0 as f64 * self.share,
            );
            let range = self.position..Position(Position::first(slot).0 + span as u64);
            let rest = lock(store.shard(slot)).small_sizes(
                range,
                now_millis,
                &mut budget,
                |key, bytes| found(key, bytes, 1.0 / self.share),
            );
            self.position = rest.unwrap_or(Position::end(slot));
            budget = budget.saturating_sub(1);
            if budget == 0 {
                return true;
            }
        }
        let (index, first) = self.separate;
        let Some(shard) = store.shards.get(index) else {
            return false;
        };
        let has_more = lock(shard).separate_sizes(first..first + STEP_SEPARATE, |key, bytes| {
            found(key, bytes, self.weight_of(bytes))
        });
        self.separate = if has_more {
            (index, first + STEP_SEPARATE)
        } else {
            (index + 1, 0)
        };
        true
    }

    fn weight_of(&mut self, bytes: usize) -> f64 {
        if bytes >= self.interval_bytes {
            return 1.0;
        }
        self.skipped_bytes += bytes;
        match self.skipped_bytes.checked_sub(self.interval_bytes) {
            Some(rest) => {
                self.skipped_bytes = rest;
                self.interval_bytes as f64 / bytes as f64
            }
            None => 0.0,
        }
    }
}
