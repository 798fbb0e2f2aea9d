//! The steps of [`Node::build`]: the membership's setup, the data path, the control plane, and the node that joins them.

use std::{
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64},
    },
    time::Duration,
};

use rand::{Rng as _, rngs::StdRng};
use shard_cache_membership::{
    driver::{LEAVE_LINGER, Setup},
    handle::Handle,
    identity::{BootId, NodeId, NodeIdentity},
    record::{NodeRecord, Phase},
};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::{
    background::{Budget, CpuShare},
    clock::{Clock, node_clock::NodeClock},
    clock_skew::PeerClocks,
    cluster_map::ClusterMap,
    config::{self, Config},
    context::NodeContext,
    coordinator::{Coordinator, InFlightRequests, Policy, UpdateLimits},
    frontend::{OpenConnections, Transit, summary},
    hints::{HintLimits, PendingHints},
    node::{
        Addresses, Advertised, CoreDependencies, Node, data_directory,
        departure::Departure,
        duplicate_node::DuplicateNode,
        millis, owners, parameters, redis_addresses,
        ring_controller::{RingController, RingControllerHandle, RingControllerParts},
        seed_failures::SeedFailures,
        status::{
            NodeStatus,
            history::Histories,
            reload::{Reloader, tuning},
        },
        traces::Traces,
    },
    notifications::{self, Notifications},
    overload::Admission,
    protocol,
    receipts::ReceiptRetention,
    repair::Agreements,
    replica::Replica,
    resp,
    ring::{
        RingMember, Shape,
        roster::{RECOVERING, Roster, RosterConfig},
        slot::Quorums,
        table::SlotTable,
        zone::ZoneId,
    },
    slot_copy::slots::{OnLoss, Slots},
    store::{self, Store},
    telemetry::Metrics,
    transport::{self, PeerTransport, StreamTransport, StreamTransportConfig},
    update::ValueLimits,
    usage::traffic::Traffic,
    version::HybridClock,
    wal::Wal,
};

/// How long the set of present (alive or suspect) members must stay unchanged before the first ring forms, if
/// `cluster.min_members` is above 1.
///
/// `server.peer.reconnect_max` is added to this time. The addition lets members of an existing ring reconnect, so that
/// new nodes join the existing ring instead of forming another.
const FORMATION_WAIT: Duration = Duration::from_millis(500);

/// The inputs that all steps share.
pub(super) struct Builder<'a> {
    config: &'a Config,
    addresses: Addresses,
    advertised: &'a Advertised,
    dependencies: CoreDependencies,
    name: String,
    own: RingMember,
    /// Equals the boot id of `own`, unless the data directory has one.
    process_id: BootId,
    started_millis: u64,
    memory_limit_bytes: u64,
    metrics: Arc<Metrics>,
    traces: Traces,
}

/// The components that store keys and exchange them with peers.
pub(super) struct DataPath {
    pub(super) context: NodeContext,
    pub(super) transport: Arc<StreamTransport>,
    hints: Arc<PendingHints>,
    in_flight: Arc<InFlightRequests>,
    admission: Arc<Admission>,
}

/// The components that decide which slots the node owns.
pub(super) struct ControlPlane {
    membership: Handle,
    ring_controller: RingControllerHandle,
    slots: Arc<Slots>,
    agreements: Agreements,
    departure: Departure,
}

impl<'a> Builder<'a> {
    /// Also starts the exporter of traces.
    pub(super) fn new(
        config: &'a Config,
        addresses: Addresses,
        advertised: &'a Advertised,
        dependencies: CoreDependencies,
        process_id: BootId,
    ) -> Self {
        let name = config.node_name(addresses.peer.port());
        let saved_boot = dependencies.directory.as_ref().and_then(|it| it.boot_id);
        let own = RingMember {
            node_id: NodeId::of_name(&name),
            boot_id: saved_boot.unwrap_or(process_id),
        };
        let (started_millis, metrics) =
            (dependencies.clock.wall_millis(), Arc::new(Metrics::new()));
        metrics.note_config_in_use(started_millis);
        let (entropy, clock) = (dependencies.entropy, &dependencies.clock);
        let traces = Traces::start(config, &name, entropy, clock, &metrics);
        Self {
            config,
            addresses,
            advertised,
            dependencies,
            name,
            own,
            process_id,
            started_millis,
            memory_limit_bytes: config.memory_limit_bytes(),
            metrics,
            traces,
        }
    }

    pub(super) fn membership_setup(&self) -> Setup {
        let host = &self.advertised.host;
        let record = NodeRecord {
            node_id: self.own.node_id,
            boot_id: self.own.boot_id,
            bump: self.started_millis,
            sequence: 0,
            name: self.name.clone(),
            zone: self.config.node.zone.clone(),
            grpc_addr: format!("{host}:{}", self.addresses.grpc.port()),
            http_addr: format!("{host}:{}", self.addresses.http.port()),
            phase: Phase::Joining,
            attachment: match self.dependencies.directory {
                Some(_) => RECOVERING.to_vec(),
                None => Vec::new(),
            },
        };
        let identity = NodeIdentity {
            protocol_min: protocol::OLDEST,
            protocol_max: protocol::NEWEST,
            ..NodeIdentity::new(
                self.advertised.peer,
                record.node_id,
                record.boot_id,
                record.bump,
            )
        };
        Setup {
            config: config::agent_config(self.config),
            identity,
            process_id: self.process_id.0,
            record,
            seeds: self.config.cluster.seeds.clone(),
            is_newcomer: self.own.boot_id == self.process_id,
            rng_seed: self.dependencies.entropy.stream("gossip").next_u64(),
            leave_linger: LEAVE_LINGER,
        }
    }

    /// The transport reports the addresses of restarted peers to `restarted_peers`.
    pub(super) fn data_path(
        &self,
        membership: &Handle,
        restarted_peers: mpsc::Sender<SocketAddr>,
    ) -> DataPath {
        let Self {
            config,
            dependencies,
            metrics,
            ..
        } = self;
        let node_clock = Arc::new(NodeClock::new(Arc::clone(&dependencies.clock)));
        let clock = Arc::clone(&node_clock) as Arc<dyn Clock>;
        let boot = Arc::new(AtomicU64::new(self.own.boot_id.0));
        let hybrid = Arc::new(HybridClock::default());
        let clocks = Arc::new(PeerClocks::default());
        let process = Arc::new(AtomicU64::new(self.process_id.0));
        let outcome_timeout = config.server.limits.max_request_timeout;
        let retention = Arc::new(ReceiptRetention::new(outcome_timeout.as_millis() as u64));
        let (store, wal) = self.storage(&clock, &retention);
        let map = ClusterMap::new(config.cluster.partitioner());
        let hints = self.hints(&map, &clock);
        let in_flight = Arc::new(InFlightRequests::new(
            Arc::clone(&hints),
            Arc::clone(&map.snapshot),
            Arc::clone(&clock),
            Arc::clone(&hybrid),
            Arc::clone(metrics),
        ));
        let replica = self.replica(&store, &wal, &hybrid, &map);
        let transport_parts = transport::TransportParts {
            process: Arc::clone(&process),
            retention,
            boot: Arc::clone(&boot),
            clock: Arc::clone(&clock),
            workers: Arc::clone(&dependencies.workers),
            dialer: Arc::clone(&dependencies.dialer),
            hybrid: Arc::clone(&hybrid),
            clocks: Arc::clone(&clocks),
            replica: Arc::clone(&replica),
            wal: wal.clone(),
            completions: Arc::clone(&in_flight) as Arc<dyn transport::Completions>,
            metrics: Arc::clone(metrics),
            restarted_peers,
        };
        let links = transport_config(config, self.own.node_id);
        let transport = Arc::new(StreamTransport::new(links, transport_parts));
        let limits = config.server.limits;
        let admission = Admission::new(limits.max_concurrent_requests, limits.cpu_threshold);
        let pauses = metrics.background_pauses.clone();
        let context = NodeContext {
            cpu_share: CpuShare::new(Arc::clone(&clock), Arc::clone(&admission), pauses),
            own: self.own.node_id,
            boot,
            process,
            rewrites: Arc::default(),
            wal,
            clock,
            node_clock,
            hybrid,
            clocks,
            workers: Arc::clone(&dependencies.workers),
            map,
            store,
            replica,
            transport: Arc::clone(&transport) as Arc<dyn PeerTransport>,
            view: membership.view(),
            budget: Budget::new(
                config.background.bytes_per_second_max as u64,
                metrics.background_waits.clone(),
            ),
            metrics: Arc::clone(metrics),
            tracer: self.traces.tracer.clone(),
        };
        DataPath {
            context,
            transport,
            hints,
            in_flight,
            admission,
        }
    }

    /// The store and its log. Without a data directory, the log is disabled.
    fn storage(
        &self,
        clock: &Arc<dyn Clock>,
        retention: &Arc<ReceiptRetention>,
    ) -> (Arc<Store>, Wal) {
        let (config, directory) = (self.config, self.dependencies.directory.as_ref());
        let wal = directory.map_or_else(Wal::default, |directory| {
            let identity = data_directory::identity(config, &self.name, self.own.boot_id);
            let limit = data_directory::size_limit(config, self.memory_limit_bytes);
            Wal::new(
                Arc::clone(&directory.disk),
                identity,
                limit,
                config.persistence.sync,
                Arc::clone(clock),
                Arc::clone(&self.metrics),
            )
        });
        let store = Store::new(store_limits(config, self.memory_limit_bytes))
            .with_retention(retention)
            .with_replication_factor(config.cluster.replication_factor);
        let store = Arc::new(store.with_wal(wal.sink()));
        wal.set_part_bytes(self.dependencies.staging.page_bytes);
        if wal.is_enabled() {
            store.hold_tombstones(0);
        }
        (store, wal)
    }

    fn hints(&self, map: &ClusterMap, clock: &Arc<dyn Clock>) -> Arc<PendingHints> {
        let limits = HintLimits {
            target_bytes_max: self.config.hints.target_bytes_max,
            total_bytes_max: self.config.hints.total_bytes_max,
            window_millis: millis(self.config.hints.window),
        };
        let metrics = Arc::clone(&self.metrics);
        let hints = PendingHints::new(limits, map.partitioner, Arc::clone(clock), metrics);
        Arc::new(hints.with_staging_limits(self.dependencies.staging))
    }

    fn replica(
        &self,
        store: &Arc<Store>,
        wal: &Wal,
        hybrid: &Arc<HybridClock>,
        map: &ClusterMap,
    ) -> Arc<Replica> {
        let snapshot = Arc::clone(&map.snapshot);
        let replica = Replica::new(Arc::clone(store), Arc::clone(hybrid), snapshot)
            .with_wal(wal.clone())
            .with_functions(
                |it| summary::decode_function(it).or_else(|| resp::decode_function(it)),
                value_limits(self.config),
            )
            .with_local_answers(Arc::clone(&self.dependencies.clock))
            .with_staging_limits(self.dependencies.staging);
        Arc::new(replica.traced(self.traces.tracer.clone()))
    }

    /// Hands the data directory to the ring controller, so call this after [`Self::data_path`]. `boots` generates the
    /// node's further boot ids.
    pub(super) fn control_plane(
        &mut self,
        data: &DataPath,
        membership: Handle,
        restarted_peers: mpsc::Receiver<SocketAddr>,
        duplicate: watch::Sender<Option<DuplicateNode>>,
        mut boots: StdRng,
    ) -> (RingController, ControlPlane) {
        let (config, own) = (self.config, self.own);
        let DataPath { context, hints, .. } = data;
        let quorums = quorums(config);
        let on_loss = match config.on_loss() {
            config::OnLoss::Auto => OnLoss::Auto,
            config::OnLoss::Manual => OnLoss::Manual,
        };
        let table = SlotTable::new(context.map.partitioner, own, quorums);
        let slots = Arc::new(Slots::new(table, context, Arc::clone(hints), on_loss));
        let (agreements, departure) = (Agreements::default(), Departure::new());
        let parts = RingControllerParts {
            duplicate,
            membership: membership.clone(),
            restarted_peers,
            slots: Arc::clone(&slots),
            hints: Arc::clone(hints),
            agreements: agreements.clone(),
            zone: ZoneId::of_name(&config.node.zone),
            replica_set: config.replica_set().unwrap_or_default(),
            new_boot: Box::new(move || new_boot(&mut boots)),
            pull_rng: self.dependencies.entropy.stream("bulk pull"),
            bytes_per_second_max: config.handoff.bytes_per_second_max as u64,
            leaving: departure.leaving.clone(),
            stopping: departure.stopping.clone(),
            directory: self.dependencies.directory.take(),
            cluster_id: config.cluster.id.clone(),
            address: self.advertised.peer,
            quorums,
        };
        let roster = Roster::new(roster_config(config), own);
        let (controller, ring_controller) =
            RingController::new(context.clone(), parts, roster, own);
        let control = ControlPlane {
            membership,
            ring_controller,
            slots,
            agreements,
            departure,
        };
        (controller, control)
    }

    /// Adds the coordinator, the status, and the state of client connections.
    pub(super) fn finish(
        self,
        data: DataPath,
        control: ControlPlane,
        duplicate: watch::Receiver<Option<DuplicateNode>>,
    ) -> Node {
        let Self {
            config,
            addresses,
            dependencies,
            memory_limit_bytes,
            ..
        } = self;
        let DataPath {
            context, in_flight, ..
        } = data;
        let status = NodeStatus {
            traffic: Arc::new(Traffic::new(Arc::clone(&context.clock))),
            histories: Histories::new(&self.name),
            debugging: OnceLock::new(),
            name: self.name,
            config: config.clone(),
            memory_limit_bytes,
            redis_node: redis_addresses::own_node(
                config,
                self.own.node_id,
                addresses,
                self.advertised,
            ),
            seed_failures: SeedFailures::default(),
            membership: control.membership,
            ring_controller: control.ring_controller,
            context: context.clone(),
            security: dependencies.security,
            slots: control.slots,
            hints: data.hints,
            agreements: control.agreements,
            coordinator: coordinator(config, &context, &in_flight),
            has_served: AtomicBool::new(false),
            has_copied: AtomicBool::new(false),
            admission: data.admission,
            reloader: Reloader::new(config, dependencies.config),
            departure: control.departure,
            machine: dependencies.machine,
            started: context.clock.monotonic(),
        };
        let limits = config.server.limits;
        Node {
            addresses,
            notifications: Notifications::new(context.clone(), notification_settings(config)),
            transit: Transit::new(
                Arc::clone(&context.clock),
                &context.metrics,
                memory_limit_bytes,
            ),
            connections: OpenConnections::new(
                Arc::clone(&context.clock),
                &context.metrics,
                limits.max_connections_per_address.unwrap_or(usize::MAX),
            )
            .with_memory(memory_limit_bytes),
            context,
            status: Arc::new(status),
            in_flight,
            stop_clients: CancellationToken::new(),
            stop_redirections: CancellationToken::new(),
            redis_port: OnceLock::new(),
            stop_peers: CancellationToken::new(),
            traces: self.traces,
            duplicate,
        }
    }
}

pub(super) fn quorums(config: &Config) -> Quorums {
    Quorums {
        replication_factor: owners(config.cluster.replication_factor),
        write_quorum: owners(config.client.quorum.write_quorum),
    }
}

fn notification_settings(config: &Config) -> notifications::Settings {
    let resp = &config.server.resp;
    notifications::Settings {
        quorums: quorums(config),
        watched_keys_max: resp.watched_keys_max,
        peer_wait: config.server.limits.request_timeout,
        event_flags: resp.keyspace_events.parse().unwrap_or_default(),
    }
}

const fn value_limits(config: &Config) -> ValueLimits {
    ValueLimits {
        bytes_max: config.server.cache.max_value_size,
        large_bytes: config.updates.large_value_size,
    }
}

fn coordinator(
    config: &Config,
    context: &NodeContext,
    in_flight: &Arc<InFlightRequests>,
) -> Arc<Coordinator> {
    let quorum = config.client.quorum;
    let policy = Policy {
        read_quorum: owners(quorum.read_quorum),
        write_quorum: owners(quorum.write_quorum),
        replication_factor: owners(config.cluster.replication_factor),
    };
    let updates = UpdateLimits {
        queue_max: config.updates.queue_max,
        tries_max: config.updates.tries_max,
        values: value_limits(config),
        decode_function: resp::decode_function,
    };
    let (context, in_flight) = (context.clone(), Arc::clone(in_flight));
    Coordinator::new(context, in_flight, policy, tuning(config), updates)
}

fn store_limits(config: &Config, memory_limit_bytes: u64) -> store::Limits {
    store::Limits {
        capacity_entries: config.server.cache.capacity,
        memory_bytes: usize::try_from(memory_limit_bytes).unwrap_or(usize::MAX),
        eviction: match config.server.cache.eviction {
            config::Eviction::All => store::Eviction::All,
            config::Eviction::Expiring => store::Eviction::Expiring,
            config::Eviction::None => store::Eviction::None,
        },
        policy: match config.server.cache.policy {
            config::Policy::S3Fifo => store::Policy::S3Fifo,
            config::Policy::Lru => store::Policy::Lru,
        },
        tombstone_bytes: config.tombstone_bytes_max(),
        tombstone_life_millis: millis(config.tombstones.life),
        ghosts: config.ghosts_max(),
        promises: config.updates.promises_max,
        slots: config.cluster.partitioner().slots,
        key_hash: config.cluster.partitioner().key_hash,
    }
}

fn transport_config(config: &Config, own: NodeId) -> StreamTransportConfig {
    let peer = config.server.peer;
    StreamTransportConfig {
        own,
        cluster_id: config.cluster.id.clone(),
        parameters: parameters(config),
        connect_timeout: peer.connect_timeout,
        stall_timeout: peer.stall_timeout,
        queue_bytes_max: peer.queue_bytes_max,
        reconnect_max: peer.reconnect_max,
    }
}

fn roster_config(config: &Config) -> RosterConfig {
    let min_members = config.cluster.first_ring_members();
    RosterConfig {
        shape: Shape {
            slots: config.cluster.partitioner().slots,
            replication_factor: owners(config.cluster.replication_factor),
        },
        min_members,
        // A node that may form a ring alone waits for `cluster.bootstrap_wait`, so that the members of an existing ring
        // have time to contact it. If the first ring needs several nodes, the set of present members only has to stay
        // unchanged briefly (see `FORMATION_WAIT`).
        formation_wait: if min_members == 1 {
            config.cluster.bootstrap_wait
        } else {
            FORMATION_WAIT + config.server.peer.reconnect_max
        },
        ring_down_grace: config.ring_down_grace(),
    }
}

/// Creates a boot id. It is never 0, which means "unknown" in messages.
pub(super) fn new_boot(boots: &mut StdRng) -> BootId {
    BootId(boots.next_u64().max(1))
}
