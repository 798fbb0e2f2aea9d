//! Detects the problems that this node reports about itself.

use shard_cache_proto::cluster as pb;

use super::NodeStatus;
use crate::{
    history::Problem,
    store::{Eviction, Pressure},
};

/// Other owners can accept a few writes after a node is full. An excess of up to `1 / EXCESS_SHARE` of a limit is
/// therefore not a problem.
const EXCESS_SHARE: u64 = 20;

impl NodeStatus {
    /// The present problems, the most severe first. Does not wait for the disk.
    pub(super) fn problems(&self) -> Vec<pb::Problem> {
        let (wal, store) = (&self.context.wal, &self.context.store);
        let slots = self.ring_controller.node_phase.borrow().slots_awaiting_log;
        let lost = self.slots.losses_waiting();
        let problems = [
            (slots > 0).then_some(Problem::AwaitsLog { slots }),
            (lost > 0).then_some(Problem::AwaitsAcceptance { slots: lost }),
            wal.failure().map(|cause| Problem::LogFailed { cause }),
            (wal.stall()).map(|it| Problem::DiskStalled {
                seconds: it.as_secs(),
            }),
            (store.pressure() == Pressure::AtLimit).then(|| Problem::TombstonesFull {
                bytes_max: store.tombstone_bytes_max(),
            }),
            self.over_limit(),
            self.foreign_ring(),
        ];
        problems.iter().flatten().map(Problem::to_proto).collect()
    }

    fn foreign_ring(&self) -> Option<Problem> {
        let (own, other) = self.ring_controller.state_exchange.gate.conflict(true)?;
        Some(Problem::ForeignRing {
            own: own.to_string(),
            other: other.ring.to_string(),
            address: other.address,
        })
    }

    fn over_limit(&self) -> Option<Problem> {
        let protected = self.protected_entries()?;
        let limits = [
            (
                "max_memory",
                protected.memory_bytes,
                self.memory_limit_bytes,
            ),
            ("capacity", protected.entries, protected.entries_limit),
        ];
        limits.into_iter().find_map(|(field, used, limit)| {
            let is_over = used.saturating_sub(limit) > limit / EXCESS_SHARE;
            is_over.then_some(Problem::OverLimit { field, used, limit })
        })
    }

    /// `None` if the node may evict all entries.
    pub(super) fn protected_entries(&self) -> Option<pb::ProtectedEntries> {
        let store = &self.context.store;
        (store.eviction() != Eviction::All).then(|| {
            let (entries, bytes) = store.protected_values();
            pb::ProtectedEntries {
                entries: entries as u64,
                memory_bytes: bytes as u64,
                entries_limit: self.config.server.cache.capacity as u64,
            }
        })
    }
}
