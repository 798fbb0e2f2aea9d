//! Lets the owners of a value agree on its access count.
//!
//! A read asks only a quorum, and a copy has no history. Without these counts, the remaining owners and new owners would
//! evict the values that clients read most. Counts only change the order of eviction, so they may be lost or late.

use super::{AccessCount, Eviction, Lacking, Store, entry::Position};
use crate::{key::Key, sync::lock};

impl Store {
    /// Takes the counts that accesses have made due for a report. Until the next call, the store collects about
    /// `counts_max` more, but none if it is less than half full. In a new `period`, each accessed value is reported again.
    pub fn take_reports(&self, counts_max: usize, period: u64) -> Vec<AccessCount> {
        let held = self.totals.values.get();
        let may_evict_soon =
            self.eviction() != Eviction::None && !(held + held).fits(self.capacity());
        let each_max = if may_evict_soon {
            counts_max.div_ceil(self.shards.len())
        } else {
            0
        };
        let shards = self.shards.iter();
        shards
            .flat_map(|it| lock(it).take_reports(each_max, period))
            .collect()
    }

    /// Raises the count of a value to that of another owner, or returns what this store lacks.
    pub fn adopt_count(&self, count: AccessCount) -> Option<Lacking> {
        let slot = Some(count.slot()).filter(|it| it.0 < self.limits.slots)?;
        lock(self.shard(slot)).adopt_count(count)
    }

    /// The key of a value that this store has reported, if it still has the value.
    pub fn key_of(&self, count: AccessCount) -> Option<Key> {
        lock(self.shard(count.slot())).key_at(Position(count.position))
    }
}
