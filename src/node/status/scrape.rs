//! Values of the metrics that are read at each scrape.

use std::time::Duration;

use shard_cache_membership::{
    identity::NodeId,
    view::{Liveness, Member, View},
};

use super::{HOT_KEYS_MAX, NodeStatus, view_hash};
use crate::{
    ring::Ring,
    telemetry::{PeerHints, Snapshot, process::ProcessFigures},
};

impl NodeStatus {
    /// Reads the values of all gauges, and of counters that other components keep.
    pub(super) fn figures(&self) -> Snapshot {
        let view = self.view();
        let stats = self.context.store.stats();
        let members: Vec<&Member> = self.remembered(&view).collect();
        let count_members = |liveness: Liveness| {
            let matching = members.iter().filter(|member| member.liveness == liveness);
            matching.count() as u64
        };
        let slots = self.slots.counts();
        let (receipt_bytes, window_millis) = self
            .context
            .store
            .receipts_level(self.coordinator.now_millis());
        Snapshot {
            version: env!("CARGO_PKG_VERSION"),
            cluster_id: self.config.cluster.id.clone(),
            uptime_seconds: self.uptime().as_secs_f64(),
            entries: stats.entries as u64,
            eviction: self.config.server.cache.eviction.redis_name(),
            capacity_entries: match self.config.server.cache.capacity {
                usize::MAX => 0,
                limit => limit as u64,
            },
            memory_used_bytes: stats.memory_bytes as u64,
            memory_limit_bytes: self.memory_limit_bytes,
            memory_limit_effective_bytes: self.context.store.allowed_bytes() as u64,
            tombstones: stats.tombstones as u64,
            tombstone_bytes: stats.tombstone_bytes as u64,
            tombstone_limit_bytes: self.context.store.tombstone_bytes_max() as u64,
            tombstones_dropped: stats.tombstones_dropped,
            tombstones_rejected: stats.tombstones_rejected,
            values_outdated: stats.values_outdated,
            tombstones_held_seconds: self.tombstones_held().as_secs_f64(),
            evictions_capacity: stats.evictions_capacity,
            evictions_memory: stats.evictions_memory,
            protected_evictions: self.context.store.protected_evictions(),
            memory_protected_bytes: self.context.store.protected_bytes() as u64,
            expired: stats.expired,
            floors_raised: stats.floors_raised,
            ghosts: self.context.store.ghosts() as u64,
            ghosts_forgotten: stats.ghosts_forgotten,
            promises: self.context.store.promises() as u64,
            intents: self.context.store.intents() as u64,
            updates_waiting: self.coordinator.updates_waiting() as u64,
            fences: self.coordinator.fences() as u64,
            receipt_bytes: receipt_bytes as u64,
            receipt_window_seconds: std::time::Duration::from_millis(window_millis).as_secs_f64(),
            members_alive: count_members(Liveness::Alive),
            members_suspect: count_members(Liveness::Suspect),
            members_down: count_members(Liveness::Down),
            membership_view_hash: view_hash(&view),
            ring_owned_ratio: self.owned_ratio(),
            slots_unsettled: slots.unsettled as u64,
            slots_wanting: slots.wanting as u64,
            slots_lost_waiting: (self.slots.losses_waiting()
                + self.ring_controller.node_phase.borrow().slots_awaiting_log)
                as u64,
            ring_changes: self.ring_controller.node_phase.borrow().ring_changes,
            ring_hash: self
                .context
                .map
                .ring
                .load()
                .as_deref()
                .map_or(0, Ring::hash),
            ring_epoch: self.ring_epoch(),
            gossip: self.membership.counters(),
            own: Some(self.context.own),
            peers: members
                .iter()
                .map(|member| (member.node_id, view.name_of(member.node_id)))
                .collect(),
            hints: self.peer_hints(&view, &members),
            hints_window_seconds: self.config.hints.window.as_secs_f64(),
            clock_offset_seconds: self.context.clocks.median_ahead_millis() as f64 / 1000.0,
            clock_skews: self
                .context
                .clocks
                .samples(self.context.clock.monotonic())
                .into_iter()
                .map(|(peer, it)| (view.name_of(peer), it.ahead_millis as f64 / 1000.0))
                .collect(),
            hot_keys: self
                .coordinator
                .hot_keys(HOT_KEYS_MAX)
                .into_iter()
                .map(|hot| (hot.hash, hot.share))
                .collect(),
            clock_refusing: u64::from(self.context.clocks.clock_off().is_some()),
            certificate_expiry_timestamp_seconds: self.security.ports.expiry().as_secs_f64(),
            cpu_utilization_ratio: self.admission.cpu_utilization(),
            cpu_shed_pressure_ratio: self.admission.cpu_pressure(),
            runtimes: self.machine.runtime_figures(),
            allocator: self.machine.allocator_figures(),
            process: ProcessFigures::read(),
        }
    }

    fn peer_hints(&self, view: &View, members: &[&Member]) -> Vec<PeerHints> {
        let hints_stats = self.hints.stats();
        let node_ids = members.iter().map(|member| member.node_id);
        let of_peer = |peer: NodeId| {
            let target = hints_stats.iter().find(|target| target.target == peer);
            PeerHints {
                peer: self.name_of(view, peer),
                pending: target.map_or(0, |target| target.pending as u64),
                pending_bytes: target.map_or(0, |target| target.bytes as u64),
                oldest_age_seconds: target
                    .map_or(0.0, |target| target.oldest_age_millis as f64 / 1000.0),
                marked_slots: self.hints.marks(peer).len() as u64,
            }
        };
        let mut hints: Vec<_> = node_ids
            .filter(|peer| *peer != self.context.own)
            .map(of_peer)
            .collect();
        hints.sort_by(|a, b| a.peer.cmp(&b.peer));
        hints
    }

    /// How long this node currently has to keep tombstones (records of deletes).
    ///
    /// A tombstone stays until all members have received it, which each member confirms by comparing all its records
    /// with this node. The result is the age of the last comparison of the member that is furthest behind. If a member
    /// has never completed a comparison, the result is the uptime.
    fn tombstones_held(&self) -> Duration {
        match self.agreements.oldest_millis() {
            u64::MAX => Duration::ZERO,
            0 => self.uptime(),
            agreed => {
                Duration::from_millis(self.context.clock.wall_millis().saturating_sub(agreed))
            }
        }
    }

    /// Highest configuration number of any slot. 0 before the first ring.
    fn ring_epoch(&self) -> u64 {
        let snapshot = self.context.map.snapshot.load();
        let numbers = snapshot
            .slots()
            .filter_map(|slot| Some(snapshot.configuration(slot)?.number()));
        numbers.max().map_or(0, u64::from)
    }
}
