//! All metrics of a node.
//!
//! - [`Metrics`] has the counters and histograms that other modules update. Their series exist from the start, with the
//!   value 0. The series of a peer exist from when the node knows it.
//! - [`Snapshot`] has values that other modules, such as the store and the membership, already keep for their own use.
//!   They are read at each scrape.
//!
//! `docs/metrics.md` is generated from the descriptions here: see [`super::reference`].

use std::sync::atomic::AtomicU64;

use prometheus_client::{
    encoding::text,
    metrics::{counter::Counter, gauge::Gauge},
    registry::{Metric, Registry},
};

use shard_cache_membership::counters::{PROBE_BOUNDS_MICROS, ProbeTimes};

use super::{
    constant::{ConstHistogram, Constants, by, help_text, single},
    exposition::{self, Format},
    labels::{
        AccessDenial, Api, BreakerState, BufferPart, Code, ConnectionEnd, Direction, FillOutcome,
        Handles, HedgeOutcome, HintDropReason, LabelSet, Lookup, NonLocalCause, Op,
        OperationOutcome, PeerRefusal, RemovalReason, RepairMode, RetryReason, ShedReason,
        WalSource,
    },
    latencies::{Exemplar, Exemplars, Latencies},
    logs,
    machine::{AllocatorFigures, RuntimeFigures},
    peers::Peers,
    process::ProcessFigures,
    snapshot::{PeerHints, Snapshot},
    start::StartOutcome,
    striped::{Count, Level},
};

const PREFIX: &str = "shardcache";

/// Declares the fields of [`Metrics`], one per metric. The doc comment of a field becomes the description of its
/// metric. The metric is named after the field, unless another name follows `=`. Counters get the suffix `_total`.
macro_rules! metrics {
    ($($(#[doc = $help:literal])+ $handle:ident: $type:ty $(= $name:literal)?,)+) => {
        /// The counters and histograms that other modules update. Updates take no locks, except for exemplars.
        #[derive(Debug)]
        pub struct Metrics {
            registry: Registry,
            $($(#[doc = $help])+ pub $handle: $type,)+
            /// Exemplars for the buckets of `request_duration`: sampled client requests.
            pub request_exemplars: Handles<(Api, Op), Exemplars>,
            /// Requests of this node's coordinator to owners, by peer. Includes this node.
            pub peers: Peers,
        }

        impl Default for Metrics {
            /// All series, at zero.
            fn default() -> Self {
                let mut registry = Registry::with_prefix(PREFIX);
                Self {
                    $($handle: {
                        let name = None $(.or(Some($name)))?;
                        let name = name.unwrap_or(stringify!($handle));
                        registered(&mut registry, name, concat!($($help),+))
                    },)+
                    request_exemplars: Handles::default(),
                    peers: Peers::default(),
                    registry,
                }
            }
        }
    };
}

metrics! {
    /// Client requests, by outcome. The label code has the gRPC status code for all protocols. It is OK for a read that
    /// finds no value.
    requests: Handles<(Api, Op, Code), Count>,
    /// Time from the arrival of a client request to its response. With exemplars of sampled requests.
    request_duration: Handles<(Api, Op), Latencies> = "request_duration_seconds",
    /// Bytes received from clients: messages with their length prefix for gRPC, bodies for HTTP, all data for RESP.
    request_bytes: Handles<Api, Count>,
    /// Bytes sent to clients: messages with their length prefix for gRPC, bodies for HTTP, all data for RESP.
    response_bytes: Handles<Api, Count>,
    /// Client requests in progress at this node.
    requests_in_flight: Handles<Api, Level>,
    /// Client requests that this node rejected because it was overloaded, and Redis commands that had to wait.
    requests_shed: Handles<ShedReason, Counter>,
    /// Open client connections. Also counts each connection to the port for other nodes until a node has identified
    /// itself on it.
    connections: Gauge,
    /// Client connections that the node closed because of a timeout, a limit or CLIENT KILL, or to rebalance them.
    connections_ended: Handles<ConnectionEnd, Counter>,
    /// Client requests and connections that this node rejected for missing credentials or permissions. The reason
    /// tolerated counts those that it accepted, because it does not require credentials yet.
    access_denied: Handles<AccessDenial, Counter>,
    /// Connections that this node rejected at its port for other nodes.
    peers_refused: Handles<PeerRefusal, Counter>,
    /// Memory reserved for large requests that have not arrived completely, and for large responses that clients have
    /// not received. Large means more than 4 KiB.
    transit_bytes: Gauge,
    /// Memory for the beginnings of large requests that wait for a reservation (transit_bytes). Each counts with the
    /// maximum size of a beginning.
    transit_waiting_bytes: Gauge,
    /// Memory for replies that Redis clients have not read yet, and for later commands of these clients that the node
    /// has received but not executed.
    unread_bytes: Gauge,
    /// Published messages and invalidations that wait because Redis clients read them too slowly. Each client counts in
    /// steps of 64 KiB.
    push_backlog_bytes: Gauge,
    /// Channels and patterns that have subscribers at this node.
    subscribed_topics: Gauge,
    /// Messages that Redis clients have published at this node.
    messages_published: Counter,
    /// Published messages that this node has queued for its subscribers. A message counts once for each subscriber.
    messages_delivered: Counter,
    /// Keys that this node watches for its clients, for CLIENT TRACKING and blocking commands.
    watched_keys: Gauge,
    /// Prefixes of keys that this node watches for its clients, for CLIENT TRACKING BCAST.
    watched_prefixes: Gauge,
    /// Watched keys that this node treated as changed because it could have missed a change, or because it had reached
    /// server.resp.watched_keys_max.
    watches_lost: Counter,
    /// Keys whose changes this node, as an owner, reports to nodes that watch them.
    reported_keys: Gauge,
    /// Redis clients that have CLIENT TRACKING on.
    tracking_clients: Gauge,
    /// Redis clients that wait in a blocking command such as BLPOP.
    blocked_clients: Gauge,
    /// Reads that wait until another caller has filled their key.
    fill_waiters: Gauge,
    /// Lua scripts that this node keeps in memory.
    cached_scripts: Gauge,
    /// Memory for published messages, watches and reports of changed keys that wait to be sent to other nodes.
    notice_queue_bytes: Gauge,
    /// Published messages for another node that were dropped, because its queue was full or it was unreachable for a minute.
    messages_dropped: Counter,
    /// Memory for keyspace events, and messages behind them, that wait until their order is known.
    held_message_bytes: Gauge,
    /// Times that keyspace events were delivered without knowing their order, because a node or a write was too slow.
    event_barriers_abandoned: Counter,
    /// Times that a large request or response had to wait for memory (transit_bytes).
    transit_waits: Counter,
    /// Client reads that this node executed as the coordinator, by whether the key had a value.
    lookups: Handles<Lookup, Count>,
    /// Client operations that this node executed as the coordinator, by outcome.
    coordinator_operations: Handles<(Op, OperationOutcome), Count>,
    /// Time from the arrival of a client operation to its result, including retries. Measured at the coordinator.
    coordinator_duration: Handles<Op, Latencies> = "coordinator_duration_seconds",
    /// Client reads that found the newest version on too few owners, and stored it on a write quorum before responding.
    read_repairs: Handles<RepairMode, Counter>,
    /// Reads that an owner had not answered within the hedging delay (client.hedging.timeout or less). The outcome says
    /// whether this node also asked another owner.
    hedges: Handles<HedgeOutcome, Counter>,
    /// Reads with `fill` that found no fresh value, by what they returned.
    fills: Handles<FillOutcome, Counter>,
    /// Times that this node repeated a write with a higher version, because an owner held a newer one.
    restamps: Counter,
    /// Atomic updates that this node executed, or forwarded to the first owner of the key that it could reach.
    updates_served: Counter,
    /// Times that this node repeated atomic updates or Redis transactions, usually because another node updated the
    /// same key. A batch of queued updates counts once.
    update_retries: Counter,
    /// Atomic updates that this node rejected, because too many updates of the same key were waiting.
    updates_refused: Counter,
    /// Client writes and atomic updates that this node coordinated and that were not applied, because owners had no
    /// room and could not evict (server.cache.eviction).
    writes_out_of_memory: Counter,
    /// Client reads that found an unfinished atomic update of their key. Before this node responded, it completed or
    /// cancelled the update.
    reads_settled: Counter,
    /// Atomic updates that this node completed or cancelled in the background, because their coordinator had left them
    /// unfinished.
    promises_settled: Counter,
    /// Forwarded batches of updates that this node repeated elsewhere, because their executor failed or declined them.
    forwards_repeated: Counter,
    /// Forwards to the sequencer that this node fenced, because it got no answer in time.
    forwards_fenced: Counter,
    /// Redis transactions and commands that this node forwarded to the sequencer, because other nodes use their keys too.
    transactions_forwarded: Counter,
    /// Updates and transactions that this node proposed in vain, because another copy differed from its own or was leased.
    proposals_refused: Counter,
    /// Sets and Deletes that this node executed as atomic updates, because their key was contended or fenced.
    writes_queued: Counter,
    /// Reads of keys that this node has answered from its own copies, although they have other owners.
    local_reads: Counter,
    /// Reads of keys that have needed messages between nodes, by the cause. Does not count the keys of transactions that can never be local.
    nonlocal_reads: Handles<NonLocalCause, Counter>,
    /// Slots that this node may read locally. 0 while it asks for no permits.
    local_read_slots: Gauge,
    /// Terms of permits that this node has begun. After each, its copies of the grantor's slots must be confirmed again.
    permit_terms: Counter,
    /// Times that this node has revoked the permits of a reader that did not answer.
    permit_revocations: Counter,
    /// Keys of which this node has invalidated a reader's copy, because the reader has not stored or returned their version.
    reader_invalidations: Counter,
    /// Intents that this node resolved for another transaction, whose coordinator had left them behind.
    intents_resolved: Counter,
    /// Keys to which this node gave the new value of an unfinished transaction, because its decision record was lost.
    transaction_outcomes_lost: Counter,
    /// Decision records that this node created. It reuses up to 256 for each set of owners, and replaces one after a failure.
    decision_records_created: Counter,
    /// Runs of long scripts and large transactions that this node moved to a separate thread.
    long_runs: Counter,
    /// Hints that this node stored, each for one owner.
    hints_written: Counter,
    /// Hints that other nodes have accepted from this node.
    hints_replayed: Counter,
    /// Hints for members that left the cluster. This node keeps them for the current owners of the keys instead.
    hints_moved: Counter,
    /// Hints that this node has to deliver again after a failed attempt.
    hints_retried: Handles<RetryReason, Counter>,
    /// Bytes of hints that this node has sent to other nodes, including those that the receiver rejected.
    hints_replayed_bytes: Counter,
    /// Times that this node halved the rate of hints to a peer, because the peer answered slowly or was overloaded.
    hints_slowed: Counter,
    /// Hints that this node dropped without delivery.
    hints_dropped: Handles<HintDropReason, Counter>,
    /// Timestamps of other nodes that this node rejected, because they were more than 500 ms ahead of its clock.
    hlc_rejected: Counter,
    /// Messages between this node and other nodes, each with a batch of operations on keys or of replies.
    link_batches: Handles<Direction, Counter>,
    /// Reads, writes and updates of keys that this node sent to other nodes as the coordinator (sent), or received from
    /// other nodes as an owner (received).
    link_operations: Handles<Direction, Counter>,
    /// Times that this node lost a connection to another node (open), or established one (closed). While this circuit
    /// breaker is open, requests to that node fail at once.
    breaker_transitions: Handles<BreakerState, Counter>,
    /// Client requests that this node rejected, because too many of its requests were waiting for the answers of
    /// owners.
    pending_full: Counter,
    /// Operations that this node, as the coordinator, could not send to an owner, because its send queue for this owner
    /// was full.
    link_queue_full: Counter,
    /// Records that this node copied from the owners of its future slots, before it entered the ring.
    pulled_records: Counter,
    /// Pages of records that this node copied from the owners of its future slots, before it entered the ring.
    pull_pages: Counter,
    /// Bytes of records that this node copied from the owners of its future slots, before it entered the ring.
    pulled_bytes: Counter,
    /// Records that this node copied from other owners, after it had become an owner of their slots.
    slot_records: Counter = "slot_handoff_records",
    /// Pages of records that this node copied from other owners, after it had become an owner of their slots. A page is
    /// the content of one response.
    slot_pages: Counter = "slot_handoff_pages",
    /// Bytes of records that this node copied from other owners, after it had become an owner of their slots.
    slot_bytes: Counter = "slot_handoff_bytes",
    /// Comparisons of one slot with another owner of it, for anti-entropy.
    repair_compared: Counter = "repair_slots_compared",
    /// Slots in which anti-entropy found this node and another owner to differ twice in a row, so that writes in
    /// progress do not count.
    repair_differing: Counter = "repair_slots_differing",
    /// Records that this node lacked and copied from another owner, for anti-entropy.
    repair_records: Counter,
    /// Bytes of records that this node copied from other owners, for anti-entropy.
    repair_bytes: Counter,
    /// Fetches of large values from other nodes.
    fetches: Counter,
    /// Fetches that failed, because the source was unreachable or no longer had the version.
    fetches_failed: Counter,
    /// Bytes that this node has received in fetches of large values.
    fetched_bytes: Counter,
    /// Size of the large values that this node keeps for transfers. They may share memory with stored values.
    staged_bytes: Gauge,
    /// Size of the recent patches that this node keeps for owners that have missed them. At most 16 MiB.
    backlog_bytes: Gauge,
    /// Size of the large values that this node has yet to free.
    garbage_bytes: Gauge,
    /// Memory that this node uses besides its entries, updated every 100 ms. Some parts are estimates.
    buffer_bytes: Handles<BufferPart, Gauge>,
    /// Access counts of popular values that this node has reported to other owners.
    popular_reported: Counter,
    /// Popular values that this node has restored on an owner that had evicted them.
    popular_restored: Counter,
    /// Popular values whose restoration waits for their next report, because too many were queued.
    popular_postponed: Counter,
    /// Updates with which this node has removed expired fields of hashes.
    expired_field_updates: Counter,
    /// Requests and commands that this node rejected because a value exceeded its size limit.
    values_too_large: Counter,
    /// Replies to Redis clients that report a collection that cannot be decoded.
    malformed_collections: Counter,
    /// Keys that anti-entropy settled, or in a full cache found intact, after another owner had sent a value below this
    /// node's mark.
    repair_settled: Counter = "repair_keys_settled",
    /// Times that this node tried to raise the marks of its slots, so that it can drop tombstones and ghosts.
    mark_rounds: Counter,
    /// Times that this node delayed hints, anti-entropy or slot copies, because together they had reached
    /// background.bytes_per_second_max.
    background_waits: Counter,
    /// Times that this node paused a step of a slot copy or of anti-entropy, because client requests were piling up.
    background_pauses: Counter,
    /// Slots with data, stores and logs that this node has removed.
    removals: Handles<RemovalReason, Counter>,
    /// Slots that this node declared lost, because too many of their owners had lost their memory. The cluster deletes
    /// the entries of a lost slot.
    slots_lost: Counter,
    /// Slots that this node has recovered from the data directories of nodes that had lost power together. With
    /// persistence.sync: second, they can lack the writes of about the last second.
    slots_recovered: Counter,
    /// Retries while this node copied the records of its future slots, before it entered the ring.
    pull_retries: Handles<RetryReason, Counter>,
    /// Size of this node's write-ahead log on disk. 0 without a data directory.
    persistence_bytes: Gauge,
    /// Size of the logs that this node has set aside in its data directory. `shard-cache data list DIR` shows them.
    persistence_aside_bytes: Gauge,
    /// Bytes that this node has written to its log. Checkpoints repeat data from memory, so that older parts of the log
    /// can be deleted.
    persistence_written_bytes: Handles<WalSource, Counter>,
    /// Time to sync the log to the disk.
    persistence_sync_duration: Latencies = "persistence_sync_duration_seconds",
    /// Upper bound for the age of the oldest change that is not synced. Above 2 s, writes wait for the disk.
    persistence_unsynced: Gauge<f64, AtomicU64> = "persistence_unsynced_seconds",
    /// 1 while the log fails or lacks room. The node then counts towards no write quorum.
    persistence_failed: Gauge,
    /// Time that this node took to load its log at its start.
    persistence_load: Gauge<f64, AtomicU64> = "persistence_load_seconds",
    /// Values and tombstones that this node had after it had loaded its log.
    persistence_loaded_records: Gauge,
    /// 1 for the way in which this node started from its data directory. The label memory is same if it continued with
    /// all data, successor if it continued with the synced data after a power loss or with a backup, and new
    /// if it started empty.
    persistence_start: Handles<StartOutcome, Gauge>,
    /// Trace spans dropped because the queue was full, the export failed or the collector rejected them.
    otel_spans_dropped: Counter,
    /// 1 after a successful start or reload of the configuration, 0 after a failed reload.
    config_reload_successful: Gauge = "config_last_reload_successful",
    /// Time of the last successful start or reload of the configuration.
    config_reload_success_timestamp: Gauge<f64, AtomicU64> = "config_last_reload_success_timestamp_seconds",
}

/// Registers a metric with the value 0.
fn registered<M: Metric + Default + Clone>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register(name, help_text(help), metric.clone());
    metric
}

impl Metrics {
    pub fn new() -> Self {
        Self::default()
    }

    /// Records a successful start or reload of the settings, at a time in milliseconds since the Unix epoch.
    pub fn note_config_in_use(&self, at_millis: u64) {
        self.config_reload_successful.set(1);
        self.config_reload_success_timestamp
            .set(at_millis as f64 / 1000.0);
    }

    /// Renders one scrape in the given format.
    pub fn render(&self, snapshot: &Snapshot, format: Format) -> String {
        let exposition = self.exposition(snapshot);
        match format {
            Format::Classic => exposition::classic(&exposition),
            Format::OpenMetrics => {
                let family = format!("{PREFIX}_request_duration_seconds");
                exposition::open_metrics(&exposition, &family, |labels| self.exemplar(labels))
            }
            Format::Json => exposition::json(&exposition).to_string(),
        }
    }

    /// Encodes all metrics with the metrics library. Returns OpenMetrics text that has neither exemplars nor `# EOF`.
    pub(super) fn exposition(&self, snapshot: &Snapshot) -> String {
        let (own, process) = snapshot.registries(&self.peers);
        let mut exposition = String::with_capacity(64 * 1024);
        for registry in [&self.registry, &own, &process] {
            text::encode_registry(&mut exposition, registry)
                .expect("writing to a String does not fail");
        }
        exposition
    }

    /// The exemplar of the bucket with these labels.
    fn exemplar(&self, labels: &[(&str, String)]) -> Option<Exemplar> {
        let label = |wanted| labels.iter().find(|(name, _)| *name == wanted);
        let bound = match label("le")?.1.as_str() {
            "+Inf" => f64::INFINITY,
            bound => bound.parse().ok()?,
        };
        let is_of = |set: &(Api, Op)| {
            let mut pairs = set.pairs().into_iter();
            pairs.all(|(name, value)| label(name).is_some_and(|(_, shown)| shown == value))
        };
        let set = <(Api, Op)>::all().into_iter().find(is_of)?;
        self.request_exemplars.get(set).within(bound)
    }
}

/// Mask that truncates exported hashes to 48 bits. Prometheus stores values as floating-point numbers, which represent
/// integers exactly only up to 53 bits.
const HASH_BITS_SHOWN: u64 = (1 << 48) - 1;

impl Snapshot {
    fn registries(&self, peers: &Peers) -> (Registry, Registry) {
        let mut set = Constants(Registry::with_prefix(PREFIX));
        Self::register(&single(self), &mut set);
        self.register_store_and_members(&mut set);
        self.register_gossip(&mut set);
        self.register_probes(&mut set);
        self.register_replicas(&mut set, peers);
        self.register_lists(&mut set);
        let build = by("version", &[(self.version, 1)]);
        set.gauge(
            "build_info",
            "Always 1. The label has the version of the running program",
            build,
        );
        let cluster = by("cluster_id", &[(&*self.cluster_id, 1)]);
        set.gauge(
            "cluster_info",
            "Always 1. The label has the cluster id of the node",
            cluster,
        );
        set.counter(
            "log_lines_dropped",
            "Log lines dropped because standard error was not read in time or could not be written",
            single(logs::dropped().get()),
        );
        // Prometheus defines the names of process metrics, so they have no prefix.
        let mut process = Constants(Registry::default());
        ProcessFigures::register(&single(&self.process), &mut process);
        (set.0, process.0)
    }

    fn register_store_and_members(&self, set: &mut Constants) {
        let reasons = [
            ("capacity", self.evictions_capacity),
            ("memory", self.evictions_memory),
        ];
        set.counter(
            "evictions",
            "Entries that this node evicted, because it had reached the limit on their number (capacity) or on their memory (memory). server.cache.policy decides which entries",
            by("reason", &reasons),
        );
        set.counter(
            "protected_evictions",
            "Protected entries that this node evicted, because they took more than their share of a limit: lock, list, stream, script or other. Also counted in evictions_total",
            by("kind", &self.protected_evictions.by_kind()),
        );
        let states = [
            ("alive", self.members_alive),
            ("suspect", self.members_suspect),
            ("down", self.members_down),
        ];
        set.gauge(
            "members",
            "Members by state, as this node sees them",
            by("state", &states),
        );
        set.gauge(
            "membership_view_hash",
            "Hash of the set of members that this node considers alive. Equal on nodes that agree",
            single(self.membership_view_hash & HASH_BITS_SHOWN),
        );
        set.gauge(
            "ring_hash",
            "Hash of the ring that this node uses. Equal on nodes that agree, 0 before the first ring",
            single(self.ring_hash & HASH_BITS_SHOWN),
        );
    }

    fn register_gossip(&self, set: &mut Constants) {
        let gossip = &self.gossip;
        let rejected = [
            ("junk", gossip.rejected_junk),
            ("foreign_cluster", gossip.rejected_foreign_cluster),
            ("protocol", gossip.rejected_protocol),
            ("oversize", gossip.rejected_oversize),
            ("plain", gossip.rejected_plain),
            ("seal", gossip.rejected_seal),
            ("replay", gossip.rejected_replay),
            ("stranger", gossip.strangers_dropped),
        ];
        let ignored = rejected.iter().map(|(_, count)| count).sum();
        let understood = gossip.datagrams_received.saturating_sub(ignored);
        set.counter(
            "gossip_messages",
            "Gossip datagrams sent, and valid ones received",
            by(
                "direction",
                &[("sent", gossip.datagrams_sent), ("received", understood)],
            ),
        );
        let bytes = [
            ("sent", gossip.bytes_sent),
            ("received", gossip.bytes_received),
        ];
        set.counter(
            "gossip_bytes",
            "Bytes of the gossip datagrams that this node sent and received",
            by("direction", &bytes),
        );
        set.counter(
            "gossip_rejected",
            "Received gossip datagrams that this node rejected",
            by("reason", &rejected),
        );
        let transitions = [
            ("alive", gossip.members_alive),
            ("suspect", gossip.members_suspect),
            ("down", gossip.members_down),
        ];
        set.counter(
            "member_transitions",
            "State changes of other members, as this node sees them. A new member counts as a change to alive",
            by("to", &transitions),
        );
    }

    fn register_probes(&self, set: &mut Constants) {
        let gossip = &self.gossip;
        set.histogram(
            "gossip_probe_duration_seconds",
            "Round-trip time of the probes by which this node checks whether another member is alive",
            probe_times(&gossip.probe_times),
        );
        let failures = [
            ("direct", gossip.probes_unanswered),
            ("indirect", gossip.probes_failed),
        ];
        set.counter(
            "gossip_probe_failures",
            "Probes that another member did not answer: those of this node (direct), or those that other members then sent for it (indirect)",
            by("kind", &failures),
        );
        set.counter(
            "gossip_refutations",
            "Times that other members suspected this node to be down, and this node refuted it",
            single(gossip.refutations),
        );
        set.counter(
            "gossip_late_turns",
            "Gossip timers that fired more than 100 ms late, which indicates that this node lacks CPU time",
            single(gossip.late_turns),
        );
        set.gauge(
            "gossip_health_score",
            "How much the gossip of this node suffers from delays, as in Lifeguard: 0 is healthy, 8 is worst. The higher the score, the longer this node waits before it declares other members down",
            single(gossip.health_score),
        );
    }

    fn register_replicas(&self, set: &mut Constants, peers: &Peers) {
        let (mut ended, mut durations) = (Vec::new(), Vec::new());
        for (peer, name) in &self.peers {
            let Some(requests) = peers.get(*peer) else {
                continue;
            };
            let own_label = ("peer", name.clone());
            for (outcome, count) in requests.ended.each() {
                let labels = outcome.pairs().into_iter();
                let labels = labels.map(|(label, value)| (label, value.to_owned()));
                let labels = [own_label.clone()].into_iter().chain(labels).collect();
                ended.push((labels, count.get()));
            }
            // Requests that this node sends to itself as an owner have no round trip.
            if Some(*peer) != self.own {
                durations.push((vec![own_label], requests.duration.clone()));
            }
        }
        set.counter(
            "replica_requests",
            "Requests that this node, as the coordinator, sent to owners. Includes requests to itself",
            ended,
        );
        set.latencies(
            "replica_request_duration_seconds",
            "Round-trip time of the requests that this node, as the coordinator, sent to owners on other nodes",
            durations,
        );
    }

    /// Registers the metrics that have one series per peer, runtime or key.
    fn register_lists(&self, set: &mut Constants) {
        let hints = self.hints.iter();
        let hints = hints.map(|hints| (vec![("peer", hints.peer.clone())], hints));
        PeerHints::register(&hints.collect::<Vec<_>>(), set);
        let runtimes = self.runtimes.iter();
        let runtimes = runtimes.map(|runtime| (vec![("runtime", runtime.name.clone())], runtime));
        RuntimeFigures::register(&runtimes.collect::<Vec<_>>(), set);
        if let Some(allocator) = &self.allocator {
            AllocatorFigures::register(&single(allocator), set);
        }
        let hot_keys = self.hot_keys.iter();
        let hot_keys =
            hot_keys.map(|(hash, share)| (vec![("key_hash", format!("{hash:016x}"))], *share));
        set.gauge(
            "hot_key_requests_ratio",
            "Share of this node's requests for each of up to ten hot keys, whose hash is in the label key_hash. The weight of a request halves every minute",
            hot_keys.collect(),
        );
        let skews = self.clock_skews.iter();
        let skews = skews.map(|(peer, seconds)| (vec![("peer", peer.clone())], *seconds));
        set.gauge(
            "clock_skew_seconds",
            "How far this node's clock is ahead of the clock of each peer that answered within the last 10 s. Negative if it is behind",
            skews.collect(),
        );
    }
}

fn probe_times(times: &ProbeTimes) -> ConstHistogram {
    let bounds = PROBE_BOUNDS_MICROS.map(|micros| micros as f64 / 1e6);
    let bounds = bounds.into_iter().chain([f64::INFINITY]);
    ConstHistogram {
        buckets: bounds.zip(times.counts).collect(),
        sum: times.sum_micros as f64 / 1e6,
    }
}

#[cfg(test)]
#[path = "metrics_tests.rs"]
mod tests;
