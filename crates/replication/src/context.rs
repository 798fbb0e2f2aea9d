//! The components that `coordinator`, `hints`, `slot_copy`, `repair` and `keyspace` share.

mod rewrites;

use std::sync::{Arc, atomic::AtomicU64};

use shard_cache_membership::{identity::NodeId, view::View};
use tokio::sync::watch;

pub use self::rewrites::{RewriteBase, Rewrites};
use crate::{
    background::{Budget, CpuShare},
    clock::{Clock, node_clock::NodeClock},
    clock_skew::PeerClocks,
    cluster_map::ClusterMap,
    replica::Replica,
    store::Store,
    telemetry::{Metrics, traces::Tracer},
    transport::PeerTransport,
    version::HybridClock,
    wal::Wal,
    workers::Workers,
};

/// The shared components of one node. Clones share the same components.
#[derive(Clone)]
pub struct NodeContext {
    pub own: NodeId,
    /// The node's current boot id.
    pub boot: Arc<AtomicU64>,
    /// The process id: a random number that changes with the boot id, and with each restart. It is the `writer` of the
    /// versions that this node assigns.
    pub process: Arc<AtomicU64>,
    /// Node time: the system clock, corrected by comparison with the peers. The same clock as `node_clock`.
    pub clock: Arc<dyn Clock>,
    /// Node time, with the methods that correct it.
    pub node_clock: Arc<NodeClock>,
    pub hybrid: Arc<HybridClock>,
    /// Whether this node's clock agrees with those of its peers.
    pub clocks: Arc<PeerClocks>,
    pub workers: Arc<dyn Workers>,
    pub map: ClusterMap,
    pub store: Arc<Store>,
    pub rewrites: Arc<Rewrites>,
    pub wal: Wal,
    /// Applies operations and records from other nodes to the store.
    pub replica: Arc<Replica>,
    pub transport: Arc<dyn PeerTransport>,
    /// The members as this node sees them.
    pub view: watch::Receiver<Arc<View>>,
    pub metrics: Arc<Metrics>,
    /// The rate limit that all background work shares.
    pub budget: Budget,
    /// Pauses background work while client requests pile up.
    pub cpu_share: CpuShare,
    pub tracer: Tracer,
}
