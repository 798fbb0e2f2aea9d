//! What happens to a value for which the eviction policy frees no room.
//!
//! A client's write that needs more room is rejected, and changes nothing. A copy of a value that another owner has
//! accepted is stored above the limits instead. Such copies come from a handoff, a hint, a repair or the write-back of a
//! read. Their write may have been acknowledged, so neither the value nor its replication may be lost.
//!
//! A value with [`may_use_reserve`](super::Retention::may_use_reserve) may exceed the limits by the *reserve*. The consumers of a
//! full queue need it to record which jobs they have taken.
//!
//! An intent is rejected only if its new value needs more room and the policy is not to evict all values. A full node can
//! thus delete keys. The value that replaces an intent is never rejected.

use super::{
    Applied, Eviction, Store,
    entry::{Entry, Probe},
    shard::Shard,
    source::{Source, rejection},
    totals::Amount,
};
use crate::{intent::Intent, sync::lock};

/// Before a write is rejected, the store removes expired and flushed values in at most this many steps. Each step looks
/// at `RECLAIM_STEP_RECORDS` records.
const RECLAIM_STEPS_MAX: usize = 32;
const RECLAIM_STEP_RECORDS: usize = 128;
/// The reserve is the limits divided by this.
const RESERVE_DIVISOR: usize = 16;

impl Store {
    /// The eviction policy.
    pub const fn eviction(&self) -> Eviction {
        self.limits.eviction
    }

    /// Whether the policy allows evictions, and the values need at least seven eighths of one of their limits.
    pub fn is_about_to_evict(&self) -> bool {
        self.eviction() != Eviction::None && self.is_nearly_full()
    }

    /// Whether the policy protects values from eviction, and the values need at least seven eighths of one of their limits.
    pub fn may_lack_room(&self) -> bool {
        self.eviction() != Eviction::All && self.is_nearly_full()
    }

    /// What values may count after a write that can evict nothing.
    pub(super) fn limit(&self, uses_reserve: bool) -> Amount {
        if !uses_reserve {
            return self.capacity();
        }
        let with_reserve = |limit: usize| limit.saturating_add(limit.div_ceil(RESERVE_DIVISOR));
        Amount {
            entries: with_reserve(self.limits.capacity_entries),
            bytes: with_reserve(self.limits.memory_bytes),
        }
    }

    fn is_nearly_full(&self) -> bool {
        let Amount { entries, bytes } = self.capacity();
        let most = Amount {
            entries: entries - entries / 8,
            bytes: bytes - bytes / 8,
        };
        let held = self.totals.values.get();
        held.entries >= most.entries || held.bytes >= most.bytes
    }

    /// Whether a value that finds no room may be dropped on arrival, together with the older value of its key.
    pub(super) fn may_drop(&self, entry: &Entry<'_>, source: Source) -> bool {
        let is_background = matches!(source, Source::Background(_) | Source::Handoff { .. });
        let is_evictable = self.eviction() == Eviction::All
            || (is_background && self.eviction().allows(entry.expires_at));
        is_evictable && !entry.value.is_intent()
    }

    /// Evicts the values of a shard for which intents have exceeded `capacity_entries`.
    #[cold]
    pub(super) fn evict_excess_entries(&self, shard: &mut Shard) {
        let limit = Amount {
            bytes: usize::MAX,
            ..self.capacity()
        };
        while self.evict_above(shard, limit) {}
    }

    /// Stores or rejects a value that has found no room and may not be dropped. `room` is what the caller has already
    /// taken from the totals.
    #[cold]
    pub(super) fn place_when_full(
        &self,
        probe: &Probe<'_>,
        entry: Entry<'_>,
        mut room: Amount,
        now_millis: u64,
        source: Source,
    ) -> Applied {
        let is_copy = match source {
            Source::WriteBack(_) | Source::Background(_) | Source::Handoff { .. } => true,
            Source::Client
            | Source::Update(_)
            | Source::Proposal(..)
            | Source::Replacement { .. } => false,
        };
        let is_admitted = |it: Intent<'_>| !it.grows() || self.eviction() == Eviction::All;
        let intent = Intent::of(entry.value);
        let retention = (intent.as_ref()).map_or(entry.value.retention(), Intent::new_retention);
        let may_exceed = is_copy || intent.is_some_and(is_admitted);
        let after = entry.cost(probe);
        let totals = &self.totals.values;
        for _ in 0..RECLAIM_STEPS_MAX {
            let mut shard = lock(self.shard(probe.position.slot()));
            let state = shard.key_state(probe, entry.version, now_millis);
            if let Some(answer) =
                rejection(state.version_order, &mut shard, probe, source, now_millis)
            {
                totals.sub(room);
                return answer;
            }
            let need = after.without(state.held);
            let lack = totals.top_up(&mut room, need, self.limit(retention.may_use_reserve));
            if lack.is_none() || may_exceed || state.has_intent() {
                room += state.held;
                totals.add(after.without(room));
                shard.remember(probe.position, entry.version, source, now_millis);
                let tombstone = shard.put(probe, &state, entry, source.warmth());
                totals.sub(room.without(after));
                self.totals.tombstones.sub(tombstone);
                let replaced = state.is_visible();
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
        lock(self.shard(probe.position.slot())).has_tombstone(probe)
    }
}
