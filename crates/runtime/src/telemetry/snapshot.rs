//! Metrics that are read at each scrape from the store, the membership, the ring, the hints and the process.

use shard_cache_core::store::ProtectedEvictions;
use shard_cache_membership::{counters::CountersSnapshot, identity::NodeId};

use super::{
    constant::{Constants, Labels, figures},
    machine::{AllocatorFigures, RuntimeFigures},
    process::ProcessFigures,
};

figures! {
    /// The values of one scrape. The node fills them in.
    #[derive(Clone, Debug, Default)]
    pub struct Snapshot, "" {
        /// Version of the program.
        pub version: &'static str,
        /// The setting `cluster.id`.
        pub cluster_id: String,
        /// Time since the node started.
        pub uptime_seconds: f64 => gauge,

        /// Entries in the store of this node that have not expired.
        pub entries: u64 => gauge,
        /// The setting `server.cache.eviction`, by its name in Redis.
        pub eviction: &'static str,
        /// Configured limit on the number of entries on this node. 0 if only memory limits them.
        pub capacity_entries: u64 => gauge,
        /// Memory that the entries on this node use: keys, values and a fixed overhead for each entry.
        pub memory_used_bytes: u64 => gauge,
        /// Configured memory limit for the entries on this node (server.cache.max_memory).
        pub memory_limit_bytes: u64 => gauge,
        /// Current memory limit for the entries on this node. It is lower than memory_limit_bytes while the resident
        /// memory of the process is too high.
        pub memory_limit_effective_bytes: u64 => gauge,
        /// Tombstones on this node. A tombstone is the record of a deleted key.
        pub tombstones: u64 => gauge,
        /// Memory that the tombstones on this node use.
        pub tombstone_bytes: u64 => gauge,
        /// Memory limit for the tombstones on this node (tombstones.bytes_max).
        pub tombstone_limit_bytes: u64 => gauge,
        /// Tombstones that this node dropped before the end of their life, because the mark of their slot covered them.
        pub tombstones_dropped: u64 => counter,
        /// Attempts of deletes and updates that this node rejected because its tombstones were at their limit. The
        /// coordinator retries them until the request's deadline.
        pub tombstones_rejected: u64 => counter,
        /// Values that this node removed after a change of owners, because another owner had dropped the tombstone or
        /// ghost that may have superseded them.
        pub values_outdated: u64 => counter,
        /// Longest time since another member confirmed that it has this node's data in their common slots. This node
        /// keeps all newer tombstones, because that member may lack them.
        pub tombstones_held_seconds: f64 => gauge,
        /// Entries evicted because of the limit on their number.
        pub evictions_capacity: u64,
        /// Entries evicted because of the memory limit.
        pub evictions_memory: u64,
        /// Evicted entries that were not ordinary, by their kind.
        pub protected_evictions: ProtectedEvictions,
        /// Memory that locks and other protected entries use on this node, without those that server.cache.eviction never
        /// evicts. Above half of the limit, the node evicts them too.
        pub memory_protected_bytes: u64 => gauge,
        /// Entries that this node removed because their time to live had passed.
        pub expired: u64 => counter,
        /// Floors that this node adopted from an old data directory, or from a peer that has loaded one. All
        /// records of a slot up to its floor count as deleted.
        pub floors_raised: u64 => counter("tombstone_floors_raised"),
        /// Ghosts on this node. A ghost is the version of an expired or evicted value, by which the node recognises
        /// outdated copies of the key.
        pub ghosts: u64 => gauge,
        /// Ghosts that this node dropped above server.cache.ghosts_max. A read in the same slot can then miss a current
        /// value, if too few other owners answer.
        pub ghosts_forgotten: u64 => counter,
        /// Keys for which this node, as an owner, has answered the first round of an atomic update and awaits the second.
        pub promises: u64 => gauge,
        /// Keys that this node, as an owner, holds for an unfinished transaction.
        pub intents: u64 => gauge,
        /// Atomic updates and Redis transactions at this node that wait for earlier ones on the same key.
        pub updates_waiting: u64 => gauge,
        /// Keys on which a write of this node has an unknown outcome that is not final yet. At 65536, the node rejects writes.
        pub fences: u64 => gauge,
        /// Memory of the receipts that let nodes repeat updates. The limit is 1/64 of `server.cache.max_memory`, at least 4 MiB.
        pub receipt_bytes: u64 => gauge,
        /// How long this node keeps confirmed receipts: 4 s, or less at their limit. Below 1 s, the failure of a node can leave outcomes
        /// unknown.
        pub receipt_window_seconds: f64 => gauge,

        /// Members that this node considers alive, including itself.
        pub members_alive: u64,
        pub members_suspect: u64,
        /// Members that are down, but still in this node's view.
        pub members_down: u64,
        /// Hash of the set of members that are considered alive. Equal on nodes that agree.
        pub membership_view_hash: u64,
        /// Share of all slots that this node owns.
        pub ring_owned_ratio: f64 => gauge,
        /// Slots whose owners are still changing, or that some owner has not copied completely yet, as this node sees
        /// them.
        pub slots_unsettled: u64 => gauge,
        /// Slots that this node owns but has not copied completely yet.
        pub slots_wanting: u64 => gauge,
        /// Lost slots that stay unavailable until an operator runs the command cluster accept-losses. Always 0 unless
        /// cluster.on_loss is manual.
        pub slots_lost_waiting: u64 => gauge,
        /// Changes of the ring, the set of members that store data, as this node sees it.
        pub ring_changes: u64 => counter,
        /// Hash of the current ring. 0 before the first ring.
        pub ring_hash: u64,
        /// Highest configuration number of any slot. The number of a slot rises with each change of its owners. 0
        /// before the first ring.
        pub ring_epoch: u64 => gauge,
        /// Counters of the membership protocol.
        pub gossip: CountersSnapshot,
        /// This node's id.
        pub own: Option<NodeId>,
        /// Ids and names of the members, including this node. Request metrics are exported only for the peers in this
        /// list.
        pub peers: Vec<(NodeId, String)>,

        /// Pending hints, with one entry for each known peer, sorted by peer.
        pub hints: Vec<PeerHints>,
        /// Age at which this node drops a hint (hints.window).
        pub hints_window_seconds: f64 => gauge,

        /// How far this node's clock is ahead of its peers' clocks: the median of the differences in
        /// clock_skew_seconds. Negative if it is behind, 0 if no peer has answered within the last 10 s.
        pub clock_offset_seconds: f64 => gauge,
        /// How far this node's clock is ahead of the clock of each peer, by name, in seconds. Negative if it is behind.
        pub clock_skews: Vec<(String, f64)>,
        /// 1 while the node rejects client requests because its clock differs too much from the clocks of most peers.
        pub clock_refusing: u64 => gauge,

        /// Earliest expiry among this node's certificates and the CAs for client certificates. 0 without certificates.
        pub certificate_expiry_timestamp_seconds: f64 => gauge,

        /// Hashes of the hot keys, and their shares of this node's requests, from 0 to 1.
        pub hot_keys: Vec<(u64, f64)>,
        /// Share of the time in which the node's threads are busy, averaged over server.limits.cpu_window. 1 if all
        /// threads are always busy.
        pub cpu_utilization_ratio: f64 => gauge,
        /// How strongly this node sheds load by CPU utilisation: nothing at 0, writes up to 0.5, then also reads, and
        /// 95 % of both at 1.
        pub cpu_shed_pressure_ratio: f64 => gauge,
        pub runtimes: Vec<RuntimeFigures>,
        /// `None` if the allocator has no statistics.
        pub allocator: Option<AllocatorFigures>,
        pub process: ProcessFigures,
    }
}

figures! {
    #[derive(Clone, Debug, Default)]
    pub struct PeerHints, "hints_" {
        /// The peer's node name.
        pub peer: String,
        /// Hints that this node keeps for the peer.
        pub pending: u64 => gauge,
        /// Size of the hints that this node keeps for the peer.
        pub pending_bytes: u64 => gauge,
        /// Age of the oldest hint that this node keeps for the peer. It counts from the first write of the key that the
        /// peer missed.
        pub oldest_age_seconds: f64 => gauge,
        /// Slots for which this node dropped hints for the peer, and has yet to ask the peer for a repair.
        pub marked_slots: u64 => gauge,
    }
}
