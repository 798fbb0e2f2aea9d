//! Metrics of the requests to each peer. Here, this node counts as a peer too. Each link (the connection and send queue
//! to a peer) looks up the peer's metrics once, when it is created, so that operations need no lookup.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use prometheus_client::metrics::counter::Counter;
use shard_cache_membership::identity::NodeId;

use super::{
    labels::{Handles, ReplicaOp, ReplicaOutcome},
    latencies::Latencies,
};

/// Maximum number of peers with metrics. At this limit, a new peer causes the metrics of all peers without a link to be
/// removed. If a removed peer returns, its metrics start again at 0.
const PEERS_KEPT_MAX: usize = 4096;

/// Metrics of the requests to one peer.
#[derive(Debug, Default)]
pub struct PeerRequests {
    pub ended: Handles<(ReplicaOp, ReplicaOutcome), Counter>,
    /// Time from sending a request to its answer.
    pub duration: Latencies,
}

/// The metrics of all peers.
#[derive(Debug, Default)]
pub struct Peers(Mutex<BTreeMap<NodeId, Arc<PeerRequests>>>);

impl Peers {
    /// Returns the metrics of a peer, and creates them if necessary. Takes a lock, so keep the result instead of
    /// calling this for each request.
    pub fn of(&self, peer: NodeId) -> Arc<PeerRequests> {
        let mut known = self.lock();
        if known.len() >= PEERS_KEPT_MAX && !known.contains_key(&peer) {
            known.retain(|_, requests| Arc::strong_count(requests) > 1);
        }
        Arc::clone(known.entry(peer).or_default())
    }

    /// Returns the metrics of a peer. `None` if this node never had a link to the peer, or has removed the metrics.
    pub(super) fn get(&self, peer: NodeId) -> Option<Arc<PeerRequests>> {
        self.lock().get(&peer).cloned()
    }

    /// Number of requests of this operation with this outcome, over all peers.
    pub fn total(&self, operation: ReplicaOp, outcome: ReplicaOutcome) -> u64 {
        let known = self.lock();
        let ended = known.values().map(|requests| &requests.ended);
        ended
            .map(|ended| ended.get((operation, outcome)).get())
            .sum()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Arc<PeerRequests>>> {
        // A panic cannot leave the map in an inconsistent state.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_keeps_its_metrics_when_it_reconnects() {
        let (peers, peer) = (Peers::default(), NodeId(7));
        let (operation, outcome) = (ReplicaOp::Read, ReplicaOutcome::Ok);
        peers.of(peer).ended.get((operation, outcome)).inc();
        peers.of(peer).ended.get((operation, outcome)).inc();
        peers.of(NodeId(8)).ended.get((operation, outcome)).inc();
        assert_eq!(peers.total(operation, outcome), 3);
        assert!(peers.get(NodeId(9)).is_none());
    }

    #[test]
    fn metrics_of_peers_without_a_link_are_removed_above_the_limit() {
        let peers = Peers::default();
        let linked = peers.of(NodeId(0));
        for peer in 1..=PEERS_KEPT_MAX as u64 {
            drop(peers.of(NodeId(peer)));
        }
        assert!(Arc::ptr_eq(&linked, &peers.of(NodeId(0))));
        assert!(peers.get(NodeId(1)).is_none());
    }
}
