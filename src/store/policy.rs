//! The eviction policy, and what happens to a value for which the policy frees no room.
//!
//! A client's write that needs more room is rejected, and changes nothing. Two kinds of values are stored above the
//! limits instead:
//!
//! - A copy of a value that another owner has accepted: from a handoff, a hint, a repair or the write-back of a read.
//!   The write may have been acknowledged, so neither the value nor its replication may be lost.
//! - A value that is no longer than the one that it replaces. Only the overhead of a new expiry can exceed the limit.

use super::{
    Applied, Store,
    entry::{Entry, Keyed as _, Probe},
    source::{Source, rejection},
    totals::Amount,
};
use crate::sync::lock;

/// Before a write is rejected, the store removes expired and flushed values in at most this many steps. Each step looks
/// at `RECLAIM_STEP_RECORDS` records.
const RECLAIM_STEPS_MAX: usize = 32;
const RECLAIM_STEP_RECORDS: usize = 128;

/// Which values the store may evict at its limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Eviction {
    All,
    /// Only values with an expiry.
    Expiring,
    None,
}

impl Eviction {
    /// Whether the store may evict this value.
    pub(super) fn allows(self, entry: &Entry) -> bool {
        match self {
            Self::All => true,
            Self::Expiring => entry.expires_at().is_some(),
            Self::None => false,
        }
    }
}

impl Store {
    /// The eviction policy.
    pub const fn eviction(&self) -> Eviction {
        self.limits.eviction
    }

    /// Whether a value that finds no room may be dropped on arrival, together with the older value of its key.
    pub(super) fn may_drop(&self, entry: &Entry, source: Source) -> bool {
        let is_background = matches!(source, Source::Background | Source::Handoff);
        self.eviction() == Eviction::All || (is_background && self.eviction().allows(entry))
    }

    /// Stores or rejects a value that has found no room and may not be dropped. `room` is what the caller has already
    /// taken from the totals.
    #[cold]
    pub(super) fn place_when_full(
        &self,
        probe: &Probe<'_>,
        entry: Entry,
        mut room: Amount,
        (now_millis, source): (u64, Source),
    ) -> Applied {
        let is_copy = match source {
            Source::WriteBack | Source::Background | Source::Handoff => true,
            Source::Client | Source::Update | Source::Replacement { .. } => false,
        };
        let after = Amount::one(entry.cost(probe.bytes().len()));
        let totals = &self.totals.values;
        for _ in 0..RECLAIM_STEPS_MAX {
            let mut shard = lock(self.shard(probe.position().slot()));
            let met = shard.meet(probe, entry.version(), now_millis);
            if let Some(answer) = rejection(met.version_order, &mut shard, probe, source) {
                totals.sub(room);
                return answer;
            }
            let need = after.without(met.held);
            let lack = totals.top_up(&mut room, need, self.capacity());
            if lack.is_none() || is_copy || shard.value_bytes(probe) >= Some(entry.value_bytes()) {
                room += met.held;
                totals.add(after.without(room));
                let tombstone = shard.put(probe, entry, source.warmth());
                totals.sub(room.without(after));
                self.totals.tombstones.sub(tombstone);
                let replaced = met.is_live;
                return Applied::Stored { replaced };
            }
            drop(shard);
            if self.expire(now_millis, RECLAIM_STEP_RECORDS) == 0 {
                break;
            }
        }
        totals.sub(room);
        Applied::OutOfMemory
    }

    /// Whether the key has a tombstone that is still in effect.
    pub(super) fn is_deleted(&self, probe: &Probe<'_>) -> bool {
        lock(self.shard(probe.position().slot())).has_tombstone(probe)
    }
}
