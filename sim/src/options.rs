//! The options of a run: cluster, network, load and faults. They come from a scenario file or are derived from a random
//! seed. Some options are available from only one of these two sources.

use std::{collections::BTreeSet, fmt, ops::Range, time::Duration};

use rand::{SeedableRng as _, rngs::SmallRng};
use serde::{Deserialize, Serialize};
use shard_cache_node::key::Partitioner;
use shard_cache_node::{
    config::{ClusterConfig, Config, GossipProfile, Isolation, KeyHash, Reads, SyncPolicy},
    staging::StagingLimits,
};

use crate::{
    client_request::{KEY_BYTES_MAX, UPDATED},
    fault::{Fault, FaultKind},
    history::{Floors, Invariant},
    incident_kind::Incident,
    node,
    plant::PlantedBug,
    span::Span,
    world::network::{Path, ppm},
};

/// Default of [`Load::updated_at_once`]. Small, so that updates conflict.
pub(crate) const UPDATED_AT_ONCE: u32 = 6;

/// All options of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// Seed of all random choices.
    pub seed: u64,
    /// How long clients send requests and faults happen.
    pub duration: Duration,
    pub topology: Topology,
    pub network: Network,
    pub load: Load,
    /// Maximum number of faults that make a node lose its data, such as kills, that may be in progress at the same
    /// time.
    pub losses: u32,
    /// Interval at which a new node joins and an old one leaves, even if earlier changes are not complete. `None` if
    /// nodes are not replaced in this way.
    pub succession: Option<Duration>,
    /// Whether the run deliberately changes the owners of keys in the middle of atomic updates. See the module
    /// `turnover`.
    pub has_turnover: bool,
    /// Whether one node at a time is faulty, and the run judges G13. See [`crate::one_fault`].
    pub has_one_fault: bool,
    /// If present, the run follows the script of this incident instead of `load` and `faults`.
    pub incident: Option<Incident>,
    /// Kinds of faults that may happen.
    pub faults: BTreeSet<FaultKind>,
    /// Mean time from the end of a fault to the next fault of the same *hand* (a group of faults that run in sequence),
    /// see [`crate::plan`].
    pub calm: Duration,
    /// Bug that is planted in all nodes.
    pub plant: Option<PlantedBug>,
    /// Options that only a scenario file can set. `None` if the run comes from a seed.
    pub given: Option<ScenarioOptions>,
}

/// Options that only a scenario file can set.
#[derive(Clone, Debug)]
pub struct ScenarioOptions {
    /// All faults of the run, with their start times.
    pub plan: Vec<Fault>,
    /// Invariants to check. `None` for all.
    pub invariants: Option<BTreeSet<Invariant>>,
    /// Minimum counts, such as of operations, below which a run has tested too little for a verdict. `None` for the
    /// defaults, which `run::promises` derives from the duration and the request rate.
    pub floors: Option<Floors>,
    /// Command that repeats the run.
    pub replay: String,
}

/// The cluster: its nodes, and their settings. Each limit applies to a single node.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Topology {
    /// Number of nodes, 2 to 64.
    pub nodes: u16,
    /// Number of nodes that form the first ring. All if absent. The others start only when a fault of the kind `join`
    /// names them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_nodes: Option<u16>,
    /// N: number of nodes that own (store) a key.
    pub replication_factor: u8,
    /// R: number of owners that must answer a read at QUORUM. A majority of N if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_quorum: Option<u8>,
    /// W: number of owners that must store a write at QUORUM. A majority of N if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write_quorum: Option<u8>,
    /// Number of slots: a power of two from 16 to 32768.
    pub slots: u16,
    /// Number of nodes that must be online before they form the first ring. `first_nodes` if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_members: Option<u16>,
    /// How long a member that is down stays in the ring.
    pub ring_down_grace: Span,
    /// Numbers of the seed nodes, which a starting node contacts to find the cluster. The first node is 0. The first
    /// three nodes if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seeds: Option<BTreeSet<u16>>,
    /// Gossip profile (`lan`, `wan` or `local`), which determines the timeouts of probes.
    pub profile: GossipProfile,
    /// Maximum number of entries on a node.
    pub capacity_entries: usize,
    /// Maximum size of all entries on a node, in bytes.
    pub memory_bytes: u64,
    /// Maximum size of the hints (writes that an owner missed) that a node keeps for one owner, in bytes.
    pub hint_bytes: usize,
    /// How long a node keeps a hint, counted from the first undelivered write of the key.
    pub hint_window: Span,
    /// How long a node keeps the tombstone of a deleted key. Must exceed `hint_window` by more than 500 ms.
    pub tombstone_life: Span,
    /// Maximum size of all tombstones on a node, in bytes.
    pub tombstone_bytes: usize,
    /// Maximum number of ghosts on a node. A ghost is the version of an expired or evicted value.
    pub ghosts: usize,
    /// Number of availability zones. Node 0 is in the first zone, node 1 in the second one, and so on. After the last
    /// zone, the assignment starts over. With 0, the nodes have no zones.
    pub zones: u16,
    /// If present, node 0 and the following nodes form replica sets of this size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replica_set_size: Option<u16>,
    /// Whether a node has its replica set only after its first restart.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub adopts_sets: bool,
    /// `cluster.key_hash`. `xxh3` if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_hash: Option<KeyHash>,
    /// Whether the nodes have a cluster secret, which encrypts gossip.
    pub secret: bool,
    /// Maximum rate at which a node sends or copies data in the background, in bytes per second: for hints, repair and
    /// slot copies together.
    pub copied_bytes: usize,
    /// Maximum size of the operations that a node has queued for one other node, in bytes.
    pub queue_bytes: usize,
    /// Maximum number of concurrent client requests on a node.
    pub requests_max: usize,
    /// `server.peer.stall_timeout`: if another node has not answered an operation for this long, the link to it counts
    /// as stalled, and the coordinator prefers other owners.
    pub stall_timeout: Span,
    /// `server.peer.reconnect_max`: maximum pause between two attempts to connect to another node.
    pub reconnect_max: Span,
    /// Delay after which a read is hedged, that is, sent to one more owner.
    pub hedge_after: Span,
    /// Maximum share of reads that are hedged, from 0 to 1. With 0, no reads are hedged.
    pub hedge_share: f64,
    /// If present, trees with more bytes travel by reference, and fetches have pages of a few bytes. Short values then
    /// take the paths of large ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inline_bytes: Option<usize>,
    /// If present, each node has a data directory, whose log may have this many bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_bytes: Option<u64>,
    /// `persistence.sync` of nodes with data directories: `second` or `batch`. `second` if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync: Option<SyncPolicy>,
    /// `server.resp.isolation`. `atomic` if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub isolation: Option<Isolation>,
    /// `client.quorum.reads`. `local` if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reads: Option<Reads>,
    /// If present, owners grant leases to other nodes only for this percentage of the requested time. No guarantee depends
    /// on leases, and short ones cause many more conflicts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_percent: Option<u32>,
}

impl Topology {
    pub(crate) fn staging_limits(&self) -> StagingLimits {
        let small = |inline_bytes_max| StagingLimits {
            inline_bytes_max,
            page_bytes: 16 + inline_bytes_max,
            chunk_bytes: 4,
            backlog_bytes_max: 200 * inline_bytes_max,
        };
        self.inline_bytes.map_or_else(StagingLimits::default, small)
    }
}

impl Default for Topology {
    fn default() -> Self {
        Self {
            nodes: 3,
            first_nodes: None,
            replication_factor: 3,
            read_quorum: None,
            write_quorum: None,
            slots: 256,
            min_members: None,
            ring_down_grace: Span(Duration::from_hours(24)),
            seeds: None,
            profile: GossipProfile::Lan,
            capacity_entries: 100_000,
            memory_bytes: 256 << 20,
            hint_bytes: 64 << 20,
            hint_window: Span(Duration::from_hours(3)),
            tombstone_life: Span(Duration::from_hours(4)),
            tombstone_bytes: 32 << 20,
            ghosts: 65_536,
            zones: 0,
            replica_set_size: None,
            adopts_sets: false,
            key_hash: None,
            secret: false,
            copied_bytes: 32 << 20,
            queue_bytes: 16 << 20,
            requests_max: 1_000,
            stall_timeout: Span(Duration::from_millis(200)),
            reconnect_max: Span(Duration::from_secs(1)),
            hedge_after: Span(Duration::from_millis(20)),
            hedge_share: 0.1,
            inline_bytes: None,
            log_bytes: None,
            sync: None,
            isolation: None,
            reads: None,
            lease_percent: None,
        }
    }
}

impl Topology {
    /// How long nodes certainly keep a tombstone. If they have little room for tombstones or ghosts, a mark may replace it
    /// at any time.
    pub fn shortest_tombstone_life(&self) -> Duration {
        let ample = Self::default();
        match self.tombstone_bytes >= ample.tombstone_bytes && self.ghosts >= ample.ghosts {
            true => self.tombstone_life.0,
            false => Duration::ZERO,
        }
    }

    pub fn partitioner(&self) -> Partitioner {
        let cluster = ClusterConfig {
            slots: Some(self.slots),
            key_hash: self.key_hash.unwrap_or(KeyHash::Xxh3),
            ..ClusterConfig::default()
        };
        cluster.partitioner()
    }

    const fn majority(&self) -> u8 {
        self.replication_factor / 2 + 1
    }

    pub fn read_quorum(&self) -> u8 {
        self.read_quorum.unwrap_or(self.majority())
    }

    pub fn write_quorum(&self) -> u8 {
        self.write_quorum.unwrap_or(self.majority())
    }

    pub fn seeds(&self) -> BTreeSet<u16> {
        let first = || (0..self.nodes.min(3)).collect();
        self.seeds.clone().unwrap_or_else(first)
    }

    /// Whether every node owns every key, so that failures never change the owners.
    pub const fn owners_are_fixed(&self) -> bool {
        self.replication_factor as u16 >= self.nodes
    }
}

/// Network latency, packet loss and clock errors while no fault is active.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Network {
    /// Minimum latency of a packet between two nodes.
    pub delay: Span,
    /// Random additional latency: up to `jitter` for 99 % of the packets, and 9 to 10 times `jitter` for the rest.
    pub jitter: Span,
    /// Percentage of packets between nodes that are lost, throughout the run. Connections retransmit them, but gossip
    /// datagrams do not arrive.
    pub loss_percent: f64,
    /// Maximum difference between a node's wall clock and the correct time, ahead or behind, in milliseconds. Each node
    /// gets a random difference.
    pub clock_skew_ms: i64,
    /// Maximum drift of a node's clocks, fast or slow, in parts per million. Each node gets a random drift.
    pub clock_drift_ppm: i64,
}

impl Default for Network {
    fn default() -> Self {
        Self {
            delay: Span(Duration::from_micros(250)),
            jitter: Span(Duration::from_micros(200)),
            loss_percent: 0.0,
            clock_skew_ms: 20,
            clock_drift_ppm: 50,
        }
    }
}

impl Network {
    /// The state of a network path while no fault affects it.
    pub fn path(&self) -> Path {
        Path {
            delay: self.delay.0,
            jitter: self.jitter.0,
            loss_ppm: ppm(self.loss_percent),
            ..Path::default()
        }
    }
}

/// The clients' requests. Every *share* is a percentage.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Load {
    /// Sets, deletes and reads per second, of all clients together.
    pub rate: u32,
    /// Number of clients that send these requests.
    pub clients: u16,
    /// Number of keys that these requests use.
    pub keys: u32,
    /// Share of sets.
    pub set: u32,
    /// Share of deletes. The remaining requests are reads.
    pub delete: u32,
    /// Among the sets that do not use `default_ttl`, the share with a random time to live. The rest of them store
    /// values that never expire.
    pub ttl: u32,
    /// Share of the requests at ONE.
    pub one: u32,
    /// Share of the requests at ALL. The remaining requests use QUORUM.
    pub all: u32,
    /// Share of the requests that accept degraded service: a reply from fewer owners than their level requires.
    pub degrade: u32,
    /// Maximum size of a value in bytes. One set in 400 uses `huge_value_bytes` instead.
    pub value_bytes: usize,
    /// Size in bytes of the value of one set in 400. `value_bytes` if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub huge_value_bytes: Option<usize>,
    /// The nodes' default time to live. One set in ten uses it. If it is 0, these values never expire.
    pub default_ttl: Span,
    /// Longest time from the start of a request to its deadline.
    pub deadline: Span,
    /// Atomic updates per second, in addition to `rate`.
    pub updates: u32,
    /// Share of the atomic updates that clients send as Redis commands, or as Redis transactions that watch, read and
    /// change one or two keys.
    pub redis: u32,
    /// Share of the single Redis commands that clients send in a pipeline with a command on another key.
    pub pipelines: u32,
    /// Share of the other atomic updates that only append or add, so that values grow. The rest are of all kinds.
    pub appends: u32,
    /// Total number of keys with atomic updates. After 20 seconds, clients change to the next `updated_at_once` of them, and
    /// after the last ones they start over. In runs with `has_turnover`, they update all keys throughout.
    pub updated_keys: u32,
    /// Number of keys that clients update at the same time. The more there are, the fewer updates nodes forward.
    pub updated_at_once: u32,
    /// Requests per second on a separate database, which clients also scan and flush. With 0, there are no scans and
    /// flushes.
    pub flushed: u32,
    /// Number of Redis clients that keep local copies with CLIENT TRACKING, on a separate database. Four clients cover
    /// the default mode and BCAST, each with and without NOLOOP. With 0, there are also no subscribers and no blocking
    /// pops.
    pub tracking_clients: u16,
    /// Requests per second on groups of three keys in separate databases. Most of them are transactions.
    pub transactions: u32,
    /// Commands per second on a list and a hash in a separate database. Runs in which nodes may evict omit them.
    /// `huge_value_bytes` also limits the size of these keys, and should be at least 4096.
    pub collections: u32,
    /// Pushes and pops per second on a list that is mostly empty. Runs in which nodes may evict omit them.
    pub queues: u32,
    /// Whether the clients of `collections` and `queues` wait for each reply, and must learn its outcome. Use it only if no node
    /// crashes, and each regains its quorum within 25 s.
    pub awaits_outcomes: bool,
    /// Number of accounts: three counters that one or two Redis clients keep incrementing in transactions. Use them only if
    /// nodes neither evict nor lose unsynced writes.
    pub accounts: u16,
    /// Number of Redis clients at each node that keep changing the same two keys, with updates and transactions. Runs in
    /// which nodes may evict omit them.
    pub hot_key_clients: u16,
    /// Reads per second of services that cache the rows of a database with fill tokens.
    pub fills: u32,
    /// Writes per second of Redis clients that read each key at two nodes after they have written it. Runs in which nodes may
    /// evict omit them. Above 0, all clients have local reads, and the clocks of grantors run up to 19 % faster.
    pub local_reads: u32,
}

impl Default for Load {
    fn default() -> Self {
        Self {
            rate: 120,
            clients: 12,
            keys: 100,
            set: 40,
            delete: 5,
            ttl: 0,
            one: 0,
            all: 0,
            degrade: 0,
            value_bytes: 300,
            huge_value_bytes: None,
            default_ttl: Span(Duration::from_hours(1)),
            deadline: Span(Duration::from_secs(1)),
            updates: 24,
            redis: 0,
            pipelines: 0,
            appends: 0,
            updated_keys: UPDATED_AT_ONCE,
            updated_at_once: UPDATED_AT_ONCE,
            flushed: 0,
            tracking_clients: 0,
            transactions: 0,
            collections: 0,
            queues: 0,
            awaits_outcomes: false,
            accounts: 0,
            hot_key_clients: 0,
            fills: 0,
            local_reads: 0,
        }
    }
}

impl Load {
    /// The numbers of the keys with atomic updates.
    pub(crate) const fn updated_keys(&self) -> Range<u32> {
        let count = if self.updates > 0 {
            self.updated_keys
        } else {
            0
        };
        UPDATED..UPDATED + count
    }

    pub(crate) fn all_keys(&self) -> impl Iterator<Item = u32> + use<> {
        (0..self.keys).chain(self.updated_keys())
    }

    pub fn huge_value_bytes(&self) -> usize {
        self.huge_value_bytes.unwrap_or(self.value_bytes)
    }
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (topology, load) = (&self.topology, &self.load);
        if let Some(incident) = self.incident {
            let with = topology.log_bytes.map_or("without", |_| "with");
            let nodes = topology.nodes;
            return write!(f, "{incident}: {nodes} nodes {with} data directories");
        }
        let faults: Vec<_> = self.faults.iter().map(FaultKind::to_string).collect();
        write!(
            f,
            "{} nodes, N {}, R {}, W {}, {} slots, {} ghosts; ",
            topology.nodes,
            topology.replication_factor,
            topology.read_quorum(),
            topology.write_quorum(),
            topology.slots,
            topology.ghosts,
        )?;
        if topology.sync == Some(SyncPolicy::Batch) {
            f.write_str("sync: batch; ")?;
        }
        write!(
            f,
            "{} clients, {} operations per second on {} keys (set {}, delete {} %); {:?} with {}",
            load.clients,
            load.rate,
            load.keys,
            load.set,
            load.delete,
            self.duration,
            if faults.is_empty() {
                "no faults".to_owned()
            } else {
                faults.join(", ")
            }
        )
    }
}

impl Options {
    /// Number of nodes that form the first ring. The others may join later.
    pub fn first_nodes(&self) -> u16 {
        let nodes = self.topology.nodes;
        match self.topology.first_nodes {
            Some(first) => first,
            None if self.given.is_none() && self.faults.contains(&FaultKind::Join) => {
                first_nodes_of_joined(nodes)
            }
            None => nodes,
        }
    }

    /// Whether all requests of the load are at QUORUM and have no deadline.
    pub(crate) const fn has_only_default_requests(&self) -> bool {
        self.has_one_fault && self.load.all == 0
    }

    /// Minimum number of members of the first ring.
    pub fn min_members(&self) -> u16 {
        self.topology.min_members.unwrap_or(self.first_nodes())
    }

    pub fn config(&self, index: u16) -> Config {
        let topology = &self.topology;
        let mut config = Config::default();
        config.node.name = Some(node::name(index));
        if let Some(zone) = index.checked_rem(topology.zones) {
            config.node.zone = format!("zone-{zone}");
        }
        if let Some(set) = topology
            .replica_set_size
            .and_then(|size| index.checked_div(size))
        {
            config.node.replica_set = format!("set-{set}");
        }
        let cluster = &mut config.cluster;
        cluster.key_hash = topology.key_hash.unwrap_or(KeyHash::Xxh3);
        cluster.id = "simulated".to_owned();
        let seeds = topology.seeds().into_iter();
        cluster.seeds = seeds.map(|seed| node::address(seed).to_string()).collect();
        cluster.slots = Some(topology.slots);
        cluster.replication_factor = usize::from(topology.replication_factor);
        cluster.min_members = Some(usize::from(self.min_members()));
        cluster.ring_down_grace = Some(topology.ring_down_grace.0);
        config.persistence.max_size = topology.log_bytes;
        config.persistence.sync = topology.sync.unwrap_or(SyncPolicy::Second);
        // With 0, even the simulator's short values become trees when a client appends to them, and nodes send patches.
        config.updates.large_value_size = 0;
        config.client.quorum.read_quorum = usize::from(topology.read_quorum());
        config.client.quorum.write_quorum = usize::from(topology.write_quorum());
        config.client.quorum.reads = topology.reads.unwrap_or(Reads::Local);
        config.client.hedging.enabled = topology.hedge_share > 0.0;
        config.client.hedging.timeout = topology.hedge_after.0;
        config.client.hedging.ratio = topology.hedge_share;
        config.server.gossip.profile = topology.profile;
        config.server.resp.isolation = topology.isolation.unwrap_or(Isolation::Atomic);
        let cache = &mut config.server.cache;
        cache.max_memory = Some(topology.memory_bytes);
        cache.capacity = topology.capacity_entries;
        cache.max_value_size = self.load.huge_value_bytes().max(self.load.value_bytes);
        cache.max_key_size = KEY_BYTES_MAX;
        cache.default_ttl = self.load.default_ttl.0;
        cache.ghosts_max = Some(topology.ghosts);
        let peer = &mut config.server.peer;
        peer.queue_bytes_max = topology.queue_bytes;
        peer.stall_timeout = topology.stall_timeout.0;
        peer.reconnect_max = topology.reconnect_max.0;
        config.server.limits.max_concurrent_requests = topology.requests_max;
        config.background.bytes_per_second_max = topology.copied_bytes;
        config.hints.target_bytes_max = topology.hint_bytes;
        config.hints.window = topology.hint_window.0;
        config.tombstones.life = topology.tombstone_life.0;
        config.tombstones.bytes_max = Some(topology.tombstone_bytes as u64);
        config
    }
}

/// Number of nodes that form the first ring, if the run is derived from a seed and has `join` faults. The remaining
/// nodes join later.
pub(crate) const fn first_nodes_of_joined(nodes: u16) -> u16 {
    let others = nodes / 3;
    nodes - if others == 0 { 1 } else { others }
}

/// A separate random generator for the option `name`. Because each option has its own generator, adding an option does
/// not change the values that a seed produces for the other options.
pub(crate) fn option_rng(seed: u64, name: [u8; 8]) -> SmallRng {
    SmallRng::seed_from_u64(seed ^ u64::from_be_bytes(name))
}
