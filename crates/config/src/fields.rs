//! Sections and fields of the configuration, with their documentation, format and default.
//!
//! Absent fields have their default value, and unknown keys are errors. `check` has the rules between fields.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};
use shard_cache_core::key;

use super::{
    advertise::Advertise,
    bind, collector_url, credentials, forms, lists, machine, rules,
    sections_macro::{Section, Setting, Violation, sections},
    units,
};

/// Upper bound of `server.resp.max_value_size`.
pub(super) const RESP_VALUE_BYTES_MAX: u64 = 512 * 1024 * 1024;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;
const HOUR: Duration = Duration::from_hours(1);
/// The default of `server.cache.ghosts_max` is never below this number.
const GHOSTS_MIN: usize = 65_536;
/// Approximate memory for one ghost, in bytes.
const GHOST_BYTES: usize = 40;

sections! {
    pub struct Config {
        /// Ports, addresses, cache and request limits of this node.
        pub server { ServerConfig },
        /// Membership, slots (parts of the key space) and replicas. id, slots, key_hash and replication_factor must be equal on
        /// all nodes.
        pub cluster { ClusterConfig },
        /// Secret between nodes, and TLS and users for clients.
        pub security { SecurityConfig },
        /// Name, zone and shutdown of this node.
        pub node { NodeConfig },
        /// Warm restarts: the node keeps its data in a directory.
        pub persistence { PersistenceConfig },
        /// Quorums and hedged reads. read_quorum and write_quorum must be equal on all nodes.
        pub client { ClientConfig },
        /// Behaviour if too few owners are available.
        pub quorum { DegradeConfig },
        /// Hinted handoff: the node keeps each write that an owner of the key missed, and delivers it when the owner is
        /// back.
        pub hints { HintsConfig },
        /// Atomic updates, such as locks, counters and compare-and-set.
        pub updates { UpdatesConfig },
        /// Records of deleted keys. They prevent older values from reappearing.
        pub tombstones { TombstonesConfig },
        /// Common rate limit of this node's hint delivery, repair and handoff.
        pub background { BackgroundConfig },
        /// Copies of slots to new owners, after nodes have joined, left or restarted.
        pub handoff { HandoffConfig },
        /// Anti-entropy: the owners of a slot compare their copies, and copy the records that they lack.
        pub repair { RepairConfig },
        /// Logs and traces.
        pub telemetry { TelemetryConfig },
        /// Profiling.
        pub debug { DebugConfig },
    }

    pub struct ServerConfig {
        /// Client port: gRPC and the Redis protocol.
        pub grpc { GrpcConfig },
        /// HTTP port: /v1/keys, health checks and metrics.
        pub http { HttpConfig },
        /// The Redis protocol.
        pub resp { RespConfig },
        /// Gossip between nodes, which detects failed members.
        pub gossip { GossipConfig },
        /// IP addresses to listen on: one or a list. "::" means all addresses, IPv4 included.
        #[flag = "bind"]
        #[check(rules::bind_addresses)]
        #[serde(deserialize_with = "bind::deserialize")]
        pub bind: Vec<IpAddr> = vec![bind::DEFAULT],
        /// Address that other nodes and clients connect to: host, or host:port if NAT changes the gossip port. Not set:
        /// the bound address. If the node listens on all addresses, it advertises the one from which it reaches its
        /// seeds.
        #[flag = "advertise"]
        #[sample = "10.0.0.5"]
        #[check(rules::advertised_address)]
        pub advertise: Option<Advertise> = None,
        /// Threads that serve connections, 0 to 1024. 0: one per core. If there is more than one, gossip and background
        /// work have an additional thread.
        #[serde(deserialize_with = "forms::integer::<_, _, 0, 1024>")]
        pub threads: usize = 0,
        /// Size and expiry of entries.
        pub cache { CacheConfig },
        /// Limits on client requests.
        pub limits { LimitsConfig },
        /// Links to other nodes.
        pub peer { PeerConfig },
        /// Whether the client port supports gRPC server reflection, through which tools such as grpcurl learn the API.
        #[serde(deserialize_with = "forms::boolean")]
        pub reflection: bool = true,
    }

    #[derive(Copy)]
    pub struct GrpcConfig {
        /// TCP port, 0 to 65535. 0 selects a free port.
        #[flag = "grpc-port"]
        #[serde(deserialize_with = "forms::integer::<_, _, 0, 65535>")]
        pub port: u16 = 8080,
    }

    #[derive(Copy)]
    pub struct HttpConfig {
        /// TCP port, 0 to 65535. 0 selects a free port.
        #[flag = "http-port"]
        #[serde(deserialize_with = "forms::integer::<_, _, 0, 65535>")]
        pub port: u16 = 8081,
        /// The web console at / of this port: on, read-only (it changes nothing) or off.
        #[serde(deserialize_with = "forms::keyword")]
        pub console: Console = Console::On,
    }

    pub struct RespConfig {
        /// Additional TCP port for the Redis protocol only, 0 to 65535, such as 6379. 0 selects a free port, and null
        /// disables the port.
        #[serde(deserialize_with = "forms::optional_integer::<_, _, 0, 65535>")]
        pub port: Option<u16> = None,
        /// Keyspace notifications to publish, in the letters of Redis's notify-keyspace-events, such as Ex. Set the same value on
        /// all nodes. CONFIG SET overrides it for the cluster.
        #[check(rules::keyspace_events)]
        pub keyspace_events: String = String::new(),
        /// TCP port on which the node answers as a Redis Sentinel, 0 to 65535, such as 26379. It needs no password and
        /// serves no keys. 0 selects a free port, and null disables the port.
        #[serde(deserialize_with = "forms::optional_integer::<_, _, 0, 65535>")]
        pub sentinel_port: Option<u16> = None,
        /// Name of the master that the Sentinel port reports, 1 to 64 bytes without whitespace, commas or equals signs.
        /// Configure all nodes and Sentinel clients with the same name.
        #[check(rules::sentinel_name)]
        pub sentinel_name: String = "mymaster".to_owned(),
        /// Additional TCP port for Redis cluster clients that need CLUSTER NODES, 0 to 65535. 0 selects a free port,
        /// and null disables the port.
        #[serde(deserialize_with = "forms::optional_integer::<_, _, 0, 65535>")]
        pub cluster_port: Option<u16> = None,
        /// Address that Sentinel and cluster clients get for this node: host or host:port. Set it if clients connect
        /// through a port mapping. On cluster_port, only the host applies. Not set: an address of this node, as for
        /// server.advertise, and the client port.
        #[sample = "cache-1.example.com:6379"]
        #[check(rules::advertised_address)]
        pub announce: Option<Advertise> = None,
        /// Largest number of keys that this node watches for CLIENT TRACKING and blocking commands, 1 to 100000000.
        /// Each takes about 500 bytes in addition to max_memory. At the limit the node invalidates the key that its
        /// clients have read least recently.
        #[serde(deserialize_with = "forms::integer::<_, _, 1, 100_000_000>")]
        pub watched_keys_max: usize = 100_000,
        /// SLOWLOG lists the Redis commands that take at least this long. 0s: all commands.
        #[serde(with = "units::duration")]
        pub slowlog_threshold: Duration = Duration::from_millis(10),
        /// CPU time after which a Lua script is stopped, 1ms to 5s. The node estimates this time from the work of the
        /// script, and allows more for each key that it uses.
        #[check(rules::script_timeout)]
        #[serde(with = "units::duration")]
        pub script_timeout: Duration = Duration::from_millis(100),
        /// Largest string or collection that Redis commands can create, at most 512MiB. One argument can have at most
        /// 64MiB. Not set: a quarter of server.cache.max_memory, at most 512MiB, or server.cache.max_value_size if that
        /// is larger or was set below 1MiB.
        #[sample = "128MiB"]
        #[serde(with = "units::optional_size")]
        pub max_value_size: Option<u64> = None,
        /// `atomic`: commands on several keys are atomic, and a pipeline's writes become visible in their order.
        /// `strict`: all commands of a pipeline take effect in their order, including reads.
        /// `per_key`, which is faster: MGET, MSET, DEL, EXEC of independent commands and pipelines treat each key separately.
        pub isolation: Isolation = Isolation::Atomic,
        /// Overrides client.quorum.reads for Redis clients.
        #[sample = "quorum"]
        #[serde(deserialize_with = "forms::optional_keyword")]
        pub reads: Option<Reads> = None,
    }

    #[derive(Copy)]
    pub struct GossipConfig {
        /// UDP port for gossip and TCP port for peer links, 0 to 65535. 0 selects a free port.
        #[flag = "gossip-port"]
        #[serde(deserialize_with = "forms::integer::<_, _, 0, 65535>")]
        pub port: u16 = 7946,
        /// How fast nodes detect failed members: lan (nodes in one data centre), wan (nodes far apart) or local (nodes
        /// on one machine).
        #[serde(deserialize_with = "forms::keyword")]
        pub profile: GossipProfile = GossipProfile::Lan,
        /// How long the node remembers a member after it was marked as down, up to 30 days.
        #[check(rules::positive_duration)]
        #[serde(with = "units::duration")]
        pub down_memory: Duration = 24 * HOUR,
    }

    #[derive(Copy)]
    pub struct CacheConfig {
        /// Largest number of entries on this node, at least 1. At the limit the node evicts entries (see eviction and
        /// policy). Not set: only max_memory limits the entries.
        #[sample = "1000000"]
        #[serde(with = "forms::limit")]
        pub capacity: usize = forms::NO_LIMIT,
        /// TTL of entries that gRPC and HTTP clients write without one. 0s: no expiry.
        #[live = true]
        #[serde(with = "units::duration")]
        pub default_ttl: Duration = HOUR,
        /// Memory for the entries of this node. At the limit the node evicts entries (see eviction and policy).
        /// Not set: half of the machine's memory, or of the lowest cgroup limit if that is lower.
        #[sample = "512MiB"]
        #[serde(with = "units::optional_size")]
        pub max_memory: Option<u64> = None,
        /// Which entries the node may evict at max_memory or capacity: all, expiring (only entries with an expiry) or
        /// none. If it may evict none of its entries, the node rejects writes that need more room. The Redis names
        /// allkeys-lru, volatile-lru and noeviction work, too.
        #[serde(deserialize_with = "forms::keyword")]
        pub eviction: Eviction = Eviction::All,
        /// The order of eviction: s3-fifo evicts rarely used and large entries first, lru approximately the least
        /// recently used ones.
        #[serde(deserialize_with = "forms::keyword")]
        pub policy: Policy = Policy::S3Fifo,
        /// Largest number of ghosts. A ghost is the version of an expired or evicted entry, by which the node
        /// recognises outdated copies on other nodes. Each takes about 40 bytes in addition to max_memory. At the
        /// limit the node drops the oldest ghosts. Not set: as many as fit into a sixteenth of max_memory, at most
        /// twice the capacity, at least 65536.
        #[sample = "100000"]
        #[serde(deserialize_with = "forms::optional_integer::<_, _, 0, 1_000_000_000_000>")]
        pub ghosts_max: Option<usize> = None,
        /// Largest value that gRPC and HTTP clients can write or read, at most 64MiB. For Redis clients, see
        /// server.resp.max_value_size.
        #[check(rules::positive_size)]
        #[serde(with = "units::size")]
        pub max_value_size: usize = MIB,
        /// Largest key. The node rejects longer ones.
        #[check(rules::positive_size)]
        #[serde(with = "units::size")]
        pub max_key_size: usize = KIB,
    }

    #[derive(Copy)]
    pub struct LimitsConfig {
        /// Largest number of client requests that the node executes at the same time, 1 to 1000000. It rejects further
        /// ones with RESOURCE_EXHAUSTED.
        #[live = true]
        #[serde(deserialize_with = "forms::integer::<_, _, 1, 1_000_000>")]
        pub max_concurrent_requests: usize = 1000,
        /// Load shedding: if the node's threads are busy for more than this share of the time, it rejects some of the
        /// requests with RESOURCE_EXHAUSTED, writes first. Above 0, up to 1; 1 disables it.
        #[live = true]
        #[serde(deserialize_with = "forms::positive_ratio")]
        pub cpu_threshold: f64 = 0.9,
        /// Period over which the busy share of the threads is averaged for cpu_threshold. Less than 500ms counts as
        /// 500ms.
        #[check(rules::positive_duration)]
        #[serde(with = "units::duration")]
        pub cpu_window: Duration = Duration::from_secs(10),
        /// Timeout of requests that clients send without a deadline.
        #[check(rules::positive_duration)]
        #[serde(with = "units::duration")]
        pub request_timeout: Duration = Duration::from_millis(500),
        /// Longest timeout of a client request. If a client sends a longer one, the node uses this value instead.
        #[serde(with = "units::duration")]
        pub max_request_timeout: Duration = Duration::from_secs(30),
        /// Largest number of items in one GetMany, SetMany, DeleteMany or ExistsMany, and of keys in a page of Scan, 1
        /// to 100000. Requests for more fail with INVALID_ARGUMENT.
        #[serde(deserialize_with = "forms::integer::<_, _, 1, 100_000>")]
        pub max_batch_items: usize = 1000,
        /// Largest size of a batch request, and of the response to a GetMany. Larger requests fail with
        /// INVALID_ARGUMENT, and so do the keys whose values do not fit into the response. Many gRPC clients reject
        /// responses above 4MiB.
        #[serde(with = "units::size")]
        pub max_batch_bytes: usize = 2 * MIB,
        /// Largest number of connections to this node from one IP address, 1 to 1000000. At the limit the node closes
        /// those that have been idle longest. Not set: only the number of all connections is limited.
        #[sample = "1000"]
        #[serde(deserialize_with = "forms::optional_integer::<_, _, 1, 1_000_000>")]
        pub max_connections_per_address: Option<usize> = None,
    }

    #[derive(Copy)]
    pub struct PeerConfig {
        /// Timeout of an attempt to connect to another node. If the attempt fails, this node sends requests to other
        /// owners until a later attempt succeeds.
        #[check(rules::positive_duration)]
        #[serde(with = "units::duration")]
        pub connect_timeout: Duration = Duration::from_millis(500),
        /// If another node does not answer an operation for this long, the link to it counts as stalled. This node then
        /// prefers other owners until the other node answers.
        #[check(rules::positive_duration)]
        #[serde(with = "units::duration")]
        pub stall_timeout: Duration = Duration::from_millis(250),
        /// Largest size of the operations that wait to be sent to one other node. If the queue is full, this node does
        /// not send further operations to the other node. For each write among them, it keeps a hint. The queue must
        /// have room for the largest entry and 64KiB.
        #[serde(with = "units::size")]
        pub queue_bytes_max: usize = 32 * MIB,
        /// Longest pause between two attempts to connect to another node. Before new nodes form the first ring of a
        /// cluster, they also wait this long, so that members of an existing ring can reconnect.
        #[check(rules::positive_duration)]
        #[serde(with = "units::duration")]
        pub reconnect_max: Duration = Duration::from_secs(1),
        /// Has no effect; frames, stream and unary are accepted so that existing configurations stay valid.
        #[serde(deserialize_with = "forms::keyword")]
        pub link: LinkKind = LinkKind::Frames,
    }

    pub struct ClusterConfig {
        /// Name of the cluster, 1 to 64 bytes. The node ignores nodes of clusters with another name.
        #[flag = "cluster-id"]
        #[check(rules::cluster_id)]
        pub id: String = "shard-cache".to_owned(),
        /// Gossip addresses of nodes through which this node joins the cluster, as host:port: one or a list. A node
        /// skips its own address.
        #[flag = "seed"]
        #[check(rules::seeds)]
        #[serde(deserialize_with = "lists::one_or_many")]
        pub seeds: Vec<String> = Vec::new(),
        /// Number of slots that the key space is divided into, 1 to 65535, or at most 16384 with key_hash redis. Not set:
        /// 16384, or 1024 with key_hash redis.
        #[sample = "16384"]
        #[serde(deserialize_with = "forms::optional_integer::<_, _, 1, 65535>")]
        pub slots: Option<u16> = None,
        /// How keys map to slots. xxh3: by the whole key. redis: by the hash slots and hash tags of Redis Cluster, so that
        /// cluster clients send each key to an owner. It cannot change after the cluster has formed.
        #[serde(deserialize_with = "forms::keyword")]
        pub key_hash: KeyHash = KeyHash::Xxh3,
        /// Number of owners of each key (N), which are the nodes that store it, 1 to 7. In a cluster with fewer nodes,
        /// all of them store every key.
        #[serde(deserialize_with = "forms::integer::<_, _, 1, 7>")]
        pub replication_factor: usize = 3,
        /// Number of members that must be present before they form the first ring, the set of members that store data,
        /// 1 to 10000. Use a majority of the planned number of nodes. Not set: 1 without seeds, 2 with seeds.
        #[flag = "min-members"]
        #[sample = "2"]
        #[serde(deserialize_with = "forms::optional_integer::<_, _, 1, 10_000>")]
        pub min_members: Option<usize> = None,
        /// Only if min_members is 1: how long a node looks for an existing ring before it forms its own. The time
        /// starts again when another member appears.
        #[serde(with = "units::duration")]
        pub bootstrap_wait: Duration = Duration::from_secs(3),
        /// How long a member stays in the ring after it was marked as down. Then other members take over its slots. It
        /// stays longer if fewer than replication_factor members would remain in the ring. Use the same value on all
        /// nodes. Not set: 5m with persistence.dir, and 20s without.
        #[sample = "20s"]
        #[serde(with = "units::optional_duration")]
        pub ring_down_grace: Option<Duration> = None,
        /// What happens to slots that lost acknowledged writes, because too many of their owners lost their memory.
        /// auto: they serve requests again at once, without the lost data. manual: they are unavailable until you run
        /// `shard-cache cluster accept-losses`. Not set: manual with persistence.dir, and auto without.
        #[sample = "manual"]
        #[serde(deserialize_with = "forms::optional_keyword")]
        pub on_loss: Option<OnLoss> = None,
    }

    pub struct SecurityConfig {
        /// File with the secret of the cluster, written by `shard-cache secret new FILE`. It encrypts gossip and peer
        /// links, and keeps out nodes without it. If the file has several secrets, the node uses the first and accepts
        /// all of them.
        #[live = true]
        #[flag = "secret-file"]
        #[sample = "/etc/shard-cache/cluster.secret"]
        #[check(rules::not_empty)]
        pub secret_file: Option<PathBuf> = None,
        /// PEM file with the certificate chain that the node presents to clients. It enables TLS on the client ports,
        /// and needs key_file.
        #[live = true]
        #[sample = "/etc/shard-cache/tls.crt"]
        #[check(rules::not_empty)]
        pub certificate_file: Option<PathBuf> = None,
        /// PEM file with the private key of the certificate in certificate_file.
        #[live = true]
        #[sample = "/etc/shard-cache/tls.key"]
        #[check(rules::not_empty)]
        pub key_file: Option<PathBuf> = None,
        /// PEM file with the CA that issues client certificates. Clients then need a certificate for everything but
        /// health probes.
        #[live = true]
        #[sample = "/etc/shard-cache/clients.crt"]
        #[check(rules::not_empty)]
        pub client_ca_file: Option<PathBuf> = None,
        /// File with users and their permissions, written by `shard-cache user new`. Clients then authenticate with a
        /// token.
        #[live = true]
        #[sample = "/etc/shard-cache/users.yaml"]
        #[check(rules::not_empty)]
        pub users_file: Option<PathBuf> = None,
        /// Host names under which the HTTP port on a loopback address serves clients without a token, in addition to
        /// localhost and IP addresses: one or a list. Add the name of a reverse proxy. "*" allows all names, so that
        /// any web page in a browser on this machine can read and change keys.
        #[live = true]
        #[check(rules::allowed_hosts)]
        #[serde(deserialize_with = "lists::one_or_many")]
        pub allowed_hosts: Vec<String> = Vec::new(),
        /// Largest number of TLS handshakes per second with clients, and the same number with other nodes, 1 to
        /// 1000000. Further handshakes wait for up to 2s. Then the node closes their connections.
        #[live = true]
        #[serde(deserialize_with = "forms::integer::<_, _, 1, 1_000_000>")]
        pub max_handshakes_per_second: u32 = 1000,
        /// Step of enabling security in a running cluster. off: traffic between nodes is unencrypted. accept: the node
        /// sends it unencrypted, and accepts both forms. send: it sends it encrypted, and accepts both forms. require:
        /// it rejects unencrypted traffic, and clients without the configured TLS, certificate or token. Not set:
        /// require if secret_file, certificate_file or users_file is set, off otherwise.
        #[live = true]
        #[sample = "accept"]
        #[serde(deserialize_with = "forms::optional_keyword")]
        pub mode: Option<SecurityMode> = None,
        /// Whether a node without a secret refuses to start.
        #[serde(deserialize_with = "forms::boolean")]
        pub require_secret: bool = false,
    }

    pub struct NodeConfig {
        /// Name of the node, 1 to 128 bytes. No other node in the cluster may have it. Not set: hostname:gossip-port.
        #[flag = "node-name"]
        #[sample = "node1"]
        #[check(rules::node_name)]
        pub name: Option<String> = None,
        /// Failure domain of this node, such as a rack, up to 64 bytes. The owners of a key are in different zones if
        /// there are enough zones. Empty: the node counts as a zone of its own.
        #[check(rules::zone)]
        pub zone: String = String::new(),
        /// Name of the set of nodes that store the same slots as this one, up to 40 bytes. Give a set as many nodes as
        /// cluster.replication_factor, one in each zone. ordinal: the number at the end of node.name selects the set,
        /// so that cache-0 to cache-2 form set-0. Empty: the node shares slots with all other nodes.
        #[check(rules::replica_set)]
        pub replica_set: String = String::new(),
        /// Time limit for a graceful shutdown after SIGTERM, at least 5s. At the limit the process ends with exit code
        /// 3. A node whose slots still need it continues, until their handoff has made no progress for this long, and for
        /// at least 30s.
        #[check(rules::drain_timeout)]
        #[serde(with = "units::duration")]
        pub drain_timeout: Duration = Duration::from_secs(60),
        /// How long a node that shuts down still accepts requests after /readyz and grpc.health.v1 have begun to report
        /// it as not ready. In this time, load balancers should stop using it. Use 5s to 10s if yours needs longer.
        #[serde(with = "units::duration")]
        pub drain_notice: Duration = Duration::from_secs(1),
        /// How long your environment waits after SIGTERM before it kills the process; 0s if unknown. The node only uses
        /// it for a warning: at its start, it logs one if a graceful shutdown may take longer.
        #[serde(with = "units::duration")]
        pub stop_grace_period: Duration = Duration::ZERO,
        /// What the node does on SIGTERM. leave: it hands its slots over to other nodes, and deletes its data. stay: it
        /// keeps its place in the ring and its data for the next start, which needs persistence.dir. Not set: stay with
        /// persistence.dir, and leave without.
        #[sample = "leave"]
        #[serde(deserialize_with = "forms::optional_keyword")]
        pub on_stop: Option<OnStop> = None,
    }

    pub struct PersistenceConfig {
        /// Directory for the node's write-ahead log. Each node needs its own. The node creates it if it does not exist.
        /// Not set: the node writes nothing to disk, and restarts empty.
        #[flag = "data-dir"]
        #[sample = "/var/lib/shard-cache"]
        #[check(rules::not_empty)]
        pub dir: Option<PathBuf> = None,
        /// When the node syncs its log: second or batch. With second, a power loss of several machines can undo the
        /// writes of about the last second. With batch, each reply waits for a sync, and no acknowledged write is lost.
        /// Use the same value on all nodes.
        pub sync: SyncPolicy = SyncPolicy::Second,
        /// Limit on the size of the log, at least 256MiB. It must be at least 1.6 times the size of the node's data.
        /// Otherwise the node continues without a log. Not set: the log stays near 2.75 times the data, and below 3
        /// times server.cache.max_memory or 256MiB, whichever is more.
        #[sample = "8GiB"]
        #[check(rules::log_size)]
        #[serde(with = "units::optional_size")]
        pub max_size: Option<u64> = None,
    }

    #[derive(Copy)]
    pub struct ClientConfig {
        /// Number of owners that take part in a request at consistency QUORUM. N is cluster.replication_factor. R + W
        /// must be more than N, W must be more than half of N, and R must be at least half of N.
        pub quorum { QuorumConfig },
        /// Hedged reads: if an owner is slow to answer, the node also sends the read to another owner.
        pub hedging { HedgingConfig },
    }

    #[derive(Copy)]
    pub struct QuorumConfig {
        /// Owners that must answer a read (R), 1 to 7.
        #[serde(deserialize_with = "forms::integer::<_, _, 1, 7>")]
        pub read_quorum: usize = 2,
        /// Owners that must store a write (W), 1 to 7.
        #[serde(deserialize_with = "forms::integer::<_, _, 1, 7>")]
        pub write_quorum: usize = 2,
        /// How the node answers reads at consistency QUORUM. Both return every acknowledged write. local: an owner answers
        /// from its own copy, which assumes that clocks advance at similar rates. quorum: each read asks R owners.
        #[serde(deserialize_with = "forms::keyword")]
        pub reads: Reads = Reads::Local,
    }

    #[derive(Copy)]
    pub struct HedgingConfig {
        /// Whether the node hedges reads.
        #[live = true]
        #[serde(deserialize_with = "forms::boolean")]
        pub enabled: bool = true,
        /// Longest time that the node waits for an owner before it hedges the read. The node waits less if the owner
        /// usually answers faster. Must be shorter than server.limits.request_timeout.
        #[live = true]
        #[check(rules::positive_duration)]
        #[serde(with = "units::duration")]
        pub timeout: Duration = Duration::from_millis(100),
        /// Largest share of its reads that the node hedges, 0 to 1.
        #[live = true]
        #[serde(deserialize_with = "forms::ratio")]
        pub ratio: f64 = 0.1,
    }

    #[derive(Copy)]
    pub struct DegradeConfig {
        /// If true, all reads and writes succeed even if fewer owners answer than their consistency level requires, but
        /// at least one. The response then has degraded = true. If false, this applies only to requests that set the
        /// option degrade. Atomic updates always need a quorum.
        #[serde(deserialize_with = "forms::boolean")]
        pub degrade: bool = false,
    }

    #[derive(Copy)]
    pub struct HintsConfig {
        /// Memory for the hints that this node keeps for one owner. At the limit the node drops the oldest of them. The
        /// owner then repairs the slots of the dropped hints.
        #[serde(with = "units::size")]
        pub target_bytes_max: usize = 64 * MIB,
        /// Memory for all hints of this node. At the limit the node drops the oldest. Their owners then repair the
        /// slots of the dropped hints.
        #[serde(with = "units::size")]
        pub total_bytes_max: usize = 256 * MIB,
        /// How long the node keeps a hint, counted from the first write of the key that the owner missed. Then it drops
        /// the hint, and the owner repairs the slot.
        #[check(rules::positive_duration)]
        #[serde(with = "units::duration")]
        pub window: Duration = 3 * HOUR,
    }

    #[derive(Copy)]
    pub struct UpdatesConfig {
        /// Largest number of updates of one key that wait at this node, 1 to 1000000. The node rejects further ones
        /// with UNAVAILABLE.
        #[serde(deserialize_with = "forms::integer::<_, _, 1, 1_000_000>")]
        pub queue_max: u32 = 10_000,
        /// How often updates from other nodes may preempt an update of the same key, 1 to 1000. Then the client gets
        /// UNAVAILABLE.
        #[serde(deserialize_with = "forms::integer::<_, _, 1, 1000>")]
        pub tries_max: u32 = 16,
        /// Largest number of keys for which this node, as an owner, tracks an unfinished update, 1 to 100000000. Each
        /// takes 150 bytes and the size of the key. At the limit, updates of further keys fail with UNAVAILABLE.
        #[serde(deserialize_with = "forms::integer::<_, _, 1, 100_000_000>")]
        pub promises_max: usize = 65_536,
        /// Values above this size stay on their owners: an update sends only the parts that have changed, and an owner
        /// executes Redis commands that read a part of the value.
        #[serde(with = "units::size")]
        pub large_value_size: usize = 4 * KIB,
    }

    #[derive(Copy)]
    pub struct TombstonesConfig {
        /// How long the node remembers a deleted key. The time during which a member of the ring is offline does not
        /// count. Must be longer than hints.window.
        #[check(rules::positive_duration)]
        #[serde(with = "units::duration")]
        pub life: Duration = 4 * HOUR,
        /// Memory for the tombstones of this node, in addition to max_memory. Above a quarter of it, the node drops the
        /// tombstones that a majority of owners no longer needs. At the limit, deletes and updates wait. Not set: a
        /// sixteenth of max_memory, at least 32MiB.
        #[sample = "32MiB"]
        #[serde(with = "units::optional_size")]
        pub bytes_max: Option<u64> = None,
    }

    #[derive(Copy)]
    pub struct BackgroundConfig {
        /// Bytes of keys and values per second that this node transfers in all: copies for handoff and repair, and
        /// hints that it delivers. At least 64KiB. Handoff and repair also have limits of their own.
        #[check(rules::copy_rate)]
        #[serde(with = "units::size")]
        pub bytes_per_second_max: usize = 32 * MIB,
    }

    #[derive(Copy)]
    pub struct HandoffConfig {
        /// Bytes of keys and values per second that this node copies as a new owner of slots, at least 64KiB. It copies
        /// more slowly under load. If requests wait for a slot, the node copies it without this limit.
        #[check(rules::copy_rate)]
        #[serde(with = "units::size")]
        pub bytes_per_second_max: usize = 32 * MIB,
    }

    #[derive(Copy)]
    pub struct RepairConfig {
        /// Longest time between two comparisons of this node with the same other node. Each comparison covers all slots
        /// that both nodes own. The node compares earlier after a network partition, a change of the ring, or dropped
        /// hints.
        #[check(rules::positive_duration)]
        #[serde(with = "units::duration")]
        pub interval: Duration = Duration::from_secs(60),
        /// Bytes of keys and values that the node copies for repair per second, at least 64KiB. It copies more slowly
        /// under load.
        #[check(rules::copy_rate)]
        #[serde(with = "units::size")]
        pub bytes_per_second_max: usize = 8 * MIB,
    }

    pub struct TelemetryConfig {
        /// Least severe level that the node logs: off, error, warn, info, debug or trace. debug and trace apply only to
        /// shard-cache itself. Its libraries then log at info.
        #[live = true]
        #[flag = "log-level"]
        #[serde(deserialize_with = "forms::keyword")]
        pub log_level: LogLevel = LogLevel::Info,
        /// Format of log lines: auto (pretty on a terminal, json otherwise), pretty or json.
        #[flag = "log-format"]
        #[serde(deserialize_with = "forms::keyword")]
        pub log_format: LogFormat = LogFormat::Auto,
        /// Traces of requests across nodes, exported with OTLP. OTEL_* environment variables override the
        /// values of this section in a file.
        pub traces { TracesConfig },
    }

    pub struct TracesConfig {
        /// Whether the node exports traces if endpoint is set.
        #[serde(deserialize_with = "forms::boolean")]
        pub enabled: bool = true,
        /// http or https URL of the collector. With http/protobuf, the path defaults to /v1/traces. Not set: no traces.
        #[sample = "http://127.0.0.1:4317"]
        #[check(rules::otlp_endpoint)]
        pub endpoint: Option<String> = None,
        /// Protocol of the collector: grpc (usually port 4317) or http/protobuf (usually port 4318).
        #[serde(deserialize_with = "forms::keyword")]
        pub protocol: TracesProtocol = TracesProtocol::Grpc,
        /// PEM file with the CA that issued the certificate of an https collector. Not set: the public CAs.
        #[sample = "/etc/shard-cache/collector-ca.pem"]
        #[check(rules::not_empty)]
        pub ca_file: Option<PathBuf> = None,
        /// PEM file with a client certificate, if the collector requires one.
        #[sample = "/etc/shard-cache/collector-client.pem"]
        #[check(rules::not_empty)]
        pub certificate_file: Option<PathBuf> = None,
        /// PEM file with the private key of certificate_file. Not set: the key is in certificate_file.
        #[sample = "/etc/shard-cache/collector-client.key"]
        #[check(rules::not_empty)]
        pub key_file: Option<PathBuf> = None,
        /// Which requests are traced: always_on, always_off or traceidratio (the share that the field ratio sets).
        /// With the prefix parentbased_, the node follows the client's decision if the client has already decided.
        #[serde(deserialize_with = "forms::keyword")]
        pub sampler: TracesSampler = TracesSampler::ParentBasedTraceIdRatio,
        /// Share of the requests that traceidratio and parentbased_traceidratio trace, 0 to 1.
        #[serde(deserialize_with = "forms::ratio")]
        pub ratio: f64 = 0.01,
        /// service.name of the spans. Not set: the service.name in resource_attributes, or else shard-cache.
        #[sample = "shard-cache"]
        #[check(rules::not_empty)]
        pub service_name: Option<String> = None,
        /// Additional resource attributes of all spans: one name=value or a list, with percent-encoded values.
        #[serde(deserialize_with = "lists::attributes")]
        pub resource_attributes: Vec<String> = Vec::new(),
        /// Largest number of spans that wait for export, 1 to 1000000. The node drops further spans, and counts them.
        #[serde(deserialize_with = "forms::integer::<_, _, 1, 1_000_000>")]
        pub queue_spans_max: usize = 2048,
        /// Largest number of spans in one export. Must not exceed queue_spans_max.
        #[serde(deserialize_with = "forms::integer::<_, _, 1, 1_000_000>")]
        pub batch_spans_max: usize = 512,
        /// Longest time that a finished span waits for its export.
        #[check(rules::positive_duration)]
        #[serde(with = "units::duration")]
        pub flush_interval: Duration = Duration::from_secs(5),
        /// Timeout of an export. After it, the node drops the spans of this export, and counts them.
        #[check(rules::positive_duration)]
        #[serde(with = "units::duration")]
        pub export_timeout: Duration = Duration::from_secs(10),
    }

    #[derive(Copy)]
    pub struct DebugConfig {
        /// Callers that may take profiles at /debug/pprof: loopback (this machine), all or off.
        #[serde(deserialize_with = "forms::keyword")]
        pub pprof: Exposure = Exposure::Loopback,
    }
}

impl Config {
    /// The configuration as JSON: sections are objects, and values have the form that they have in a file.
    pub(super) fn to_value(&self) -> serde_json::Value {
        serde_json::to_value(self)
            .expect("the configuration has only string keys and finite numbers")
    }

    /// The name of this node's replica set, which is empty without a set. `None` if `node.replica_set` is `ordinal`, and
    /// `node.name` does not end with a number.
    pub fn replica_set(&self) -> Option<String> {
        if self.node.replica_set != "ordinal" {
            return Some(self.node.replica_set.clone());
        }
        let name = self.node.name.as_deref()?;
        let ordinal = name.rsplit(|it: char| !it.is_ascii_digit()).next()?;
        let size = self.cluster.replication_factor.max(1);
        Some(format!("set-{}", ordinal.parse::<usize>().ok()? / size))
    }

    /// The configured name of the node, or `hostname:gossip_port`. `gossip_port` is the bound port, which differs from
    /// the configured one if that is 0.
    pub fn node_name(&self, gossip_port: u16) -> String {
        self.node
            .name
            .clone()
            .unwrap_or_else(|| format!("{}:{gossip_port}", machine::hostname()))
    }

    /// The effective `server.resp.max_value_size` of a node with this memory limit. `None` if
    /// `server.cache.max_value_size` applies instead.
    #[must_use]
    pub fn resp_value_bytes_max(&self, memory_limit_bytes: u64) -> Option<usize> {
        let (cache, usual) = (
            self.server.cache.max_value_size,
            Self::default().server.cache.max_value_size,
        );
        let share = (memory_limit_bytes / 4).min(RESP_VALUE_BYTES_MAX);
        let default = Some(share).filter(|it| cache >= usual && *it > cache as u64);
        usize::try_from(self.server.resp.max_value_size.or(default)?).ok()
    }

    /// Memory for entries, in bytes: `server.cache.max_memory`, or half of the memory of the machine or its cgroup.
    pub fn memory_limit_bytes(&self) -> u64 {
        self.server
            .cache
            .max_memory
            .unwrap_or_else(|| machine::memory_bytes() / 2)
    }

    /// Memory for tombstones in bytes: `tombstones.bytes_max`, or a sixteenth of the memory limit, at least 32 MiB.
    pub fn tombstone_bytes_max(&self) -> usize {
        let default = || (self.memory_limit_bytes() / 16).max(32 * MIB as u64);
        usize::try_from(self.tombstones.bytes_max.unwrap_or_else(default)).unwrap_or(usize::MAX)
    }

    /// Largest number of ghosts (versions of expired and evicted entries): `server.cache.ghosts_max`, or as many as fit
    /// into a sixteenth of the memory limit, at most twice the capacity and at least 65536.
    pub fn ghosts_max(&self) -> usize {
        let cache = &self.server.cache;
        cache.ghosts_max.unwrap_or_else(|| {
            let room = usize::try_from(self.memory_limit_bytes()).unwrap_or(usize::MAX);
            let fitting = room / 16 / GHOST_BYTES;
            cache
                .capacity
                .saturating_mul(2)
                .min(fitting)
                .max(GHOSTS_MIN)
        })
    }

    /// How long a member stays in the ring after it was marked as down.
    pub fn ring_down_grace(&self) -> Duration {
        let default = if self.persistence.dir.is_some() {
            300
        } else {
            20
        };
        (self.cluster.ring_down_grace).unwrap_or(Duration::from_secs(default))
    }

    /// `cluster.on_loss`. By default `Manual` with a data directory, and `Auto` without.
    pub fn on_loss(&self) -> OnLoss {
        self.cluster.on_loss.unwrap_or(match self.persistence.dir {
            Some(_) => OnLoss::Manual,
            None => OnLoss::Auto,
        })
    }

    /// A copy without credentials, for output.
    #[must_use]
    pub fn redacted(&self) -> Self {
        let mut config = self.clone();
        let endpoint = &mut config.telemetry.traces.endpoint;
        *endpoint = endpoint.as_deref().map(credentials::redact_url);
        config
    }

    pub fn on_stop(&self) -> OnStop {
        self.node.on_stop.unwrap_or(match self.persistence.dir {
            Some(_) => OnStop::Stay,
            None => OnStop::Leave,
        })
    }

    /// Threads that serve connections: `server.threads`, or one per core.
    pub fn worker_threads(&self) -> usize {
        if self.server.threads == 0 {
            machine::cores()
        } else {
            self.server.threads
        }
    }
}

impl SecurityConfig {
    /// Whether a secret, a certificate or users are configured.
    pub const fn has_any(&self) -> bool {
        self.secret_file.is_some() || self.users_file.is_some() || self.certificate_file.is_some()
    }

    /// Whether a node that listens on `bind` serves clients on other machines that have neither a token nor a client
    /// certificate.
    pub fn admits_anonymous_clients(&self, bind: &[IpAddr]) -> bool {
        let has_credentials = self.users_file.is_some() || self.client_ca_file.is_some();
        let authenticates = has_credentials && self.mode() == SecurityMode::Require;
        !authenticates && !bind.iter().all(IpAddr::is_loopback)
    }

    /// The configured mode. By default `Require` if a secret, a certificate or users are configured, and `Off`
    /// otherwise.
    pub const fn mode(&self) -> SecurityMode {
        match self.mode {
            Some(mode) => mode,
            None if self.has_any() => SecurityMode::Require,
            None => SecurityMode::Off,
        }
    }
}

impl ClusterConfig {
    /// Maps keys to slots by `slots` and `key_hash`.
    pub fn partitioner(&self) -> key::Partitioner {
        let (key_hash, slots) = match self.key_hash {
            KeyHash::Xxh3 => (key::KeyHash::Xxh3, 16_384),
            KeyHash::Redis => (key::KeyHash::Redis, 1024),
        };
        key::Partitioner {
            slots: self.slots.unwrap_or(slots),
            key_hash,
        }
    }

    /// Number of members that must be present before they form the first ring, the set of members that store data. By
    /// default 1 without seeds, and 2 with seeds.
    pub fn first_ring_members(&self) -> usize {
        self.min_members
            .unwrap_or(if self.seeds.is_empty() { 1 } else { 2 })
    }
}

impl TracesConfig {
    /// The URL that receives the spans. `None` if traces are off.
    pub fn url(&self) -> Option<String> {
        let endpoint = self.endpoint.as_ref().filter(|_| self.enabled)?;
        Some(match self.protocol {
            TracesProtocol::HttpProtobuf if !collector_url::has_path(endpoint) => {
                collector_url::of_traces(endpoint)
            }
            TracesProtocol::HttpProtobuf | TracesProtocol::Grpc => endpoint.clone(),
        })
    }

    /// Names and percent-decoded values of the resource attributes. It skips malformed ones, which `check` rejects.
    pub fn attributes(&self) -> impl Iterator<Item = (&str, String)> {
        self.resource_attributes.iter().filter_map(|attribute| {
            let (name, value) = attribute.split_once('=')?;
            Some((name.trim(), forms::percent_decoded(value.trim())?))
        })
    }
}

/// Timing of failure detection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GossipProfile {
    /// Nodes in one data centre.
    Lan,
    /// Nodes far apart. Suspicion takes longer.
    Wan,
    /// All nodes on one machine. Suspicion is faster.
    Local,
}

/// Values of `server.peer.link`, which has no effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LinkKind {
    /// The default.
    Frames,
    /// A gRPC stream per peer in former releases.
    Stream,
    /// A gRPC call per operation in former releases.
    Unary,
}

/// Step of enabling security in a running cluster. Change to the next step only when all nodes have reached the
/// previous one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SecurityMode {
    /// Traffic between nodes is unencrypted.
    Off,
    /// The node sends unencrypted traffic, and accepts both forms.
    Accept,
    /// The node sends encrypted traffic, and accepts both forms.
    Send,
    /// The node rejects unencrypted traffic, and clients without the configured TLS, certificate or token.
    Require,
}

impl SecurityMode {
    /// The name in the configuration.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Accept => "accept",
            Self::Send => "send",
            Self::Require => "require",
        }
    }

    /// Whether the node encrypts the traffic that it sends to other nodes.
    pub const fn protects(self) -> bool {
        match self {
            Self::Off | Self::Accept => false,
            Self::Send | Self::Require => true,
        }
    }
}

/// The order in which a node evicts entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Policy {
    #[serde(rename = "s3-fifo")]
    S3Fifo,
    #[serde(rename = "lru")]
    Lru,
}

/// Which entries a node may evict.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Eviction {
    #[default]
    #[serde(alias = "allkeys-lru")]
    All,
    /// Only entries with an expiry.
    #[serde(alias = "volatile-lru")]
    Expiring,
    #[serde(alias = "noeviction")]
    None,
}

impl Eviction {
    /// The value of `maxmemory-policy` that has the same meaning in Redis.
    #[must_use]
    pub const fn redis_name(self) -> &'static str {
        match self {
            Self::All => "allkeys-lru",
            Self::Expiring => "volatile-lru",
            Self::None => "noeviction",
        }
    }
}

/// What happens to slots (parts of the key space) that lost acknowledged writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnLoss {
    /// The slots serve requests again at once, without the lost data.
    Auto,
    /// The slots are unavailable until an operator runs `shard-cache cluster accept-losses`.
    Manual,
}

/// The hash from which the cluster derives the slot of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeyHash {
    Xxh3,
    Redis,
}

/// How a node answers reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reads {
    Quorum,
    Local,
}

/// What a node does on SIGTERM.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnStop {
    Leave,
    Stay,
}

/// What Redis clients can see of commands on several keys, and of pipelines.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Isolation {
    PerKey,
    Atomic,
    Strict,
}

/// When a node syncs its write-ahead log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SyncPolicy {
    /// Once per second.
    Second,
    /// Before it replies. Concurrent requests share a sync.
    Batch,
}

/// How spans are exported. The names are those of `OTEL_EXPORTER_OTLP_PROTOCOL`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TracesProtocol {
    #[serde(rename = "grpc")]
    Grpc,
    #[serde(rename = "http/protobuf")]
    HttpProtobuf,
}

impl TracesProtocol {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Grpc => "grpc",
            Self::HttpProtobuf => "http/protobuf",
        }
    }

    /// What to change if the collector's port speaks the other protocol.
    pub const fn remedy(self) -> &'static str {
        match self {
            Self::Grpc => {
                "use the collector's gRPC port (usually 4317), or set OTEL_EXPORTER_OTLP_PROTOCOL (telemetry.traces.protocol) \
                 to http/protobuf"
            }
            Self::HttpProtobuf => {
                "use the collector's HTTP port (usually 4318), or set OTEL_EXPORTER_OTLP_PROTOCOL (telemetry.traces.protocol) \
                 to grpc"
            }
        }
    }
}

/// Which requests are traced. The names are those of `OTEL_TRACES_SAMPLER`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TracesSampler {
    #[serde(rename = "always_on")]
    AlwaysOn,
    #[serde(rename = "always_off")]
    AlwaysOff,
    /// Records a share of the traces, regardless of the caller's decision.
    #[serde(rename = "traceidratio")]
    TraceIdRatio,
    /// Follows the caller's decision, and records all traces that begin at this node.
    #[serde(rename = "parentbased_always_on")]
    ParentBasedAlwaysOn,
    /// Follows the caller's decision, and records no trace that begins at this node.
    #[serde(rename = "parentbased_always_off")]
    ParentBasedAlwaysOff,
    /// Follows the caller's decision, and records a share of the traces that begin at this node.
    #[serde(rename = "parentbased_traceidratio")]
    ParentBasedTraceIdRatio,
}

/// What the web console allows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Console {
    On,
    ReadOnly,
    Off,
}

/// Callers that may take profiles.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Exposure {
    Off,
    /// Callers on the node's own machine.
    Loopback,
    All,
}

/// Least severe level that is logged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    Off,
    /// An operator must act.
    Error,
    /// An operator may have to act.
    Warn,
    /// Changes of members and rings, starts and stops.
    Info,
    /// Details for finding the cause of a problem.
    Debug,
    /// Single steps of requests and background work.
    Trace,
}

impl LogLevel {
    /// The name in the configuration, which is also a valid `tracing` filter directive.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
    }
}

/// Format of log lines.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Pretty on a terminal, JSON otherwise.
    Auto,
    /// Text on one line, coloured on a terminal unless `NO_COLOR` is set.
    Pretty,
    /// One JSON object per line.
    Json,
}
