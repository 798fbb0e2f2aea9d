//! The interface by which the node reports its status. The *ring* is the set of members that store data. The key space
//! is divided into *slots*, and each slot has several owners in the ring.

use std::sync::Arc;

use shard_cache_proto::{
    cache as pb,
    cluster::{
        HistoryResponse, MembersResponse, NodeReport, OwnersResponse, StatusResponse, UsageResponse,
    },
};

pub use crate::documents::hide_keys;
use crate::{
    clock::BoxFuture,
    key::{DATABASES, Key},
    store::DatabaseTotals,
    telemetry::Snapshot,
};

/// Queries about the node and its cluster. The node implements them.
///
/// All except [`Self::status`], [`Self::history`] and [`Self::usage`] read local memory and may be called often.
pub trait ClusterQueries: Send + Sync + 'static {
    fn health(&self) -> NodeHealth;
    fn report(&self) -> NodeReport;
    /// Status reports of all members, gathered within a bounded time. For a member that does not respond, the response
    /// has the error instead of a report.
    fn status(&self) -> BoxFuture<StatusResponse>;
    /// The status and the history of all members, as far as this node has collected it after `from_millis`. Asks the members
    /// at most once per second.
    fn history(self: Arc<Self>, from_millis: u64) -> BoxFuture<HistoryResponse>;
    /// The members, as this node sees them.
    fn members(&self) -> MembersResponse;
    /// The owners of a key, sorted by descending rendezvous score for its slot. `None` while the node has no ring.
    fn owners(&self, key: &Key) -> Option<OwnersResponse>;
    /// The values of those metrics that the node reads from its state at each scrape, such as the number of entries.
    /// Leaves out the number of open files, whose cost grows with the number of clients.
    fn snapshot(&self) -> Snapshot;
    /// Like [`Self::snapshot`], with all values.
    fn scrape(&self) -> Snapshot {
        let mut snapshot = self.snapshot();
        snapshot.process.count_open_files();
        snapshot
    }
    /// The values of this node, by database.
    fn databases(&self) -> [DatabaseTotals; DATABASES as usize];
    /// Which keys and clients use the memory and the network of the cluster. Asks all members.
    fn usage(self: Arc<Self>) -> BoxFuture<UsageResponse>;
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeHealth {
    pub condition: Condition,
    /// Why the condition is not [`Condition::Ok`]. Also names configured seed nodes that do not respond. Empty if there
    /// is no problem.
    pub reason: String,
    /// Whether the node can serve requests: its clock agrees with those of its peers, and at least one slot has a
    /// quorum of reachable owners.
    ///
    /// A node that has never been ready since its start must meet two more conditions. It must know the owners of all
    /// slots, and at most 10 % of the slots may lack a quorum because their owners are still copying the data.
    pub serves: bool,
    /// Whether there has been a moment at which the node was full in every slot that it owned. A rolling restart waits
    /// for this before it stops the next node.
    pub has_copied: bool,
    /// Whether the node loads its data directory, or waits for the other members of its ring.
    pub is_recovering: bool,
    pub node: String,
    pub version: &'static str,
    /// Members that are alive or suspect, including this node.
    pub members_alive: u32,
    /// All known members, including those that are down.
    pub members_known: u32,
    /// Hash of the current ring. `None` while the node has no ring.
    pub ring_hash: Option<u64>,
    /// Number of live entries in the store.
    pub entries: u64,
    pub uptime_seconds: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Condition {
    /// All members of the ring are reachable, all slots have a quorum, and the node's clock agrees with those of its
    /// peers.
    Ok,
    /// Members of the ring are unreachable, slots lack a quorum, or the node's clock differs from those of its peers.
    /// The node may still serve requests.
    Degraded,
    /// The node does not know the ring yet, or copies its slots before it enters the ring.
    Joining,
    /// The node is shutting down gracefully.
    Draining,
}

impl Condition {
    /// The name in responses.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Degraded => "degraded",
            Self::Joining => "joining",
            Self::Draining => "draining",
        }
    }

    /// Whether the node has entered the ring.
    #[must_use]
    pub const fn is_started(self) -> bool {
        !matches!(self, Self::Joining)
    }
}

impl NodeHealth {
    /// Whether clients should use this node: it is in the ring, is not shutting down, and can serve requests
    /// (`serves`).
    #[must_use]
    pub const fn is_ready(&self) -> bool {
        self.serves && matches!(self.condition, Condition::Ok | Condition::Degraded)
    }

    /// The ring hash in hexadecimal. Empty while the node has no ring.
    #[must_use]
    pub fn ring_hash_text(&self) -> String {
        self.ring_hash
            .map(|hash| format!("{hash:016x}"))
            .unwrap_or_default()
    }
}

impl From<NodeHealth> for pb::HealthResponse {
    fn from(health: NodeHealth) -> Self {
        Self {
            ready: health.is_ready(),
            status: health.condition.as_str().to_owned(),
            ring_hash: health.ring_hash_text(),
            node: health.node,
            version: health.version.to_owned(),
            members_alive: health.members_alive,
            members_known: health.members_known,
            entries: health.entries,
            uptime_seconds: health.uptime_seconds,
            reason: health.reason,
        }
    }
}
