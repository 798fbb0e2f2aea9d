//! Builds all components of a node except its ports, and starts their background tasks.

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
    identity::{BootId, NodeId, NodeIdentity},
    record::{NodeRecord, Phase},
};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::{
    Addresses, Advertised, CoreDependencies, Membership, Node, claim, clocks, data_directory,
    departure::Departure,
    duplicate_node::DuplicateWatch,
    millis, owners, parameters, redis_addresses,
    ring_controller::{RingController, RingControllerParts},
    seed_failures::SeedFailures,
    status::{
        NodeStatus,
        history::Histories,
        reload::{Reloader, tuning},
    },
    traces::Traces,
};
use crate::{
    background::{Budget, CpuShare},
    clock::{BoxFuture, Clock, node_clock::NodeClock},
    clock_skew::PeerClocks,
    cluster_map::ClusterMap,
    config::{self, Config},
    context::NodeContext,
    coordinator::{Coordinator, InFlightRequests, Policy, UpdateLimits},
    expired_fields, fetch,
    frontend::{OpenConnections, Transit},
    hints::{HintLimits, PendingHints, delivery::HintDelivery},
    notifications::{self, Notifications},
    overload::Admission,
    popularity, protocol,
    repair::{Agreements, Copier, Marks, Repair},
    replica::Replica,
    resp,
    ring::{
        RingMember, Shape,
        roster::{RECOVERING, Roster, RosterConfig},
        slot::Quorums,
        table::SlotTable,
        zone::ZoneId,
    },
    slot_copy::{
        polling::SlotPoller,
        rounds::SlotHandoff,
        slots::{OnLoss, Slots},
    },
    store::{self, Store},
    telemetry::Metrics,
    transport::{self, PeerTransport, StreamTransport, StreamTransportConfig},
    tree,
    update::ValueLimits,
    version::HybridClock,
    wal::Wal,
};

/// How long the set of present (alive or suspect) members must stay unchanged before the first ring forms, if
/// `cluster.min_members` is above 1.
///
/// `server.peer.reconnect_max` is added to this time. The addition lets members of an existing ring reconnect, so that
/// new nodes join the existing ring instead of forming another.
const FORMATION_WAIT: Duration = Duration::from_millis(500);
/// Capacity of the queue in which the transport reports restarted peers. If the queue is full, the transport repeats
/// the report later.
const RESTARTED_QUEUE_MAX: usize = 16;
/// Interval and batch size for the removal of expired entries.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(100);
const EXPIRY_BATCH: usize = 4096;

/// Background tasks of a node that is built but not running.
pub struct BackgroundTasks {
    ring_controller: RingController,
    targets: mpsc::Receiver<SocketAddr>,
    /// Random generators of three tasks: hint delivery, slot handoff (copying slots to new owners) and repair.
    rngs: [StdRng; 3],
    duplicates: DuplicateWatch,
    /// The same transport as in the `NodeContext`, but with its concrete type.
    transport: Arc<StreamTransport>,
}

impl Node {
    /// Builds the node without its ports, and starts its membership with the given function. Requests of clients enter
    /// at [`Node::guard`] and those of peers at [`Node::peer_parts`]. [`Node::run`] starts the background tasks.
    ///
    /// # Errors
    /// If the membership does not start.
    pub fn build<E>(
        config: &Config,
        addresses: Addresses,
        advertised: &Advertised,
        dependencies: CoreDependencies,
        membership: impl FnOnce(Setup) -> Result<Membership, E>,
    ) -> Result<(Self, BackgroundTasks), E> {
        let name = config.node_name(addresses.peer.port());
        let stream = |concern| dependencies.entropy.stream(concern);
        let [mut boots, mut gossip, pull_rng] = ["boot ids", "gossip", "bulk pull"].map(stream);
        let rngs = ["hint delivery", "slot handoff", "repair"].map(stream);
        let (process_id, directory) = (new_boot(&mut boots), dependencies.directory);
        let own = RingMember {
            node_id: NodeId::of_name(&name),
            boot_id: (directory.as_ref().and_then(|it| it.boot_id)).unwrap_or(process_id),
        };
        let (started_millis, metrics) =
            (dependencies.clock.wall_millis(), Arc::new(Metrics::new()));
        metrics.note_config_in_use(started_millis);
        let traces = Traces::start(
            config,
            &name,
            dependencies.entropy,
            &dependencies.clock,
            &metrics,
        );
        let mut record = own_record(config, &name, own, addresses, advertised, started_millis);
        if directory.is_some() {
            record.attachment = RECOVERING.to_vec();
        }
        let mut setup = membership_setup(
            config,
            record,
            advertised,
            (process_id.0, gossip.next_u64()),
        );
        setup.is_newcomer = own.boot_id == process_id;
        let (membership, targets) = membership(setup)?;

        let node_clock = Arc::new(NodeClock::new(dependencies.clock));
        let clock = Arc::clone(&node_clock) as Arc<dyn Clock>;
        let boot = Arc::new(AtomicU64::new(own.boot_id.0));
        let (hybrid, clocks) = (
            Arc::new(HybridClock::default()),
            Arc::new(PeerClocks::default()),
        );
        let memory_limit_bytes = config.memory_limit_bytes();
        let wal = directory.as_ref().map_or_else(Wal::default, |directory| {
            let identity = data_directory::identity(config, &name, own.boot_id);
            let limit = data_directory::size_limit(config, memory_limit_bytes);
            let (disk, clock) = (Arc::clone(&directory.disk), Arc::clone(&clock));
            Wal::new(
                disk,
                (identity, limit, config.persistence.sync),
                clock,
                Arc::clone(&metrics),
            )
        });
        let store = Store::new(store_limits(config, memory_limit_bytes))
            .with_replication_factor(config.cluster.replication_factor);
        let store = Arc::new(store.with_wal(wal.sink()));
        wal.set_part_bytes(dependencies.staging.page_bytes);
        if wal.is_enabled() {
            store.hold_tombstones(0);
        }
        let map = ClusterMap::new(config.cluster.partitioner());
        let snapshot = || Arc::clone(&map.snapshot);
        let hints = PendingHints::new(
            HintLimits {
                target_bytes_max: config.hints.target_bytes_max,
                total_bytes_max: config.hints.total_bytes_max,
                window_millis: millis(config.hints.window),
            },
            map.partitioner,
            Arc::clone(&clock),
            Arc::clone(&metrics),
        );
        let hints = Arc::new(hints.with_staging_limits(dependencies.staging));
        let in_flight = Arc::new(InFlightRequests::new(
            Arc::clone(&hints),
            snapshot(),
            Arc::clone(&clock),
            Arc::clone(&metrics),
        ));
        let replica = Replica::new(Arc::clone(&store), Arc::clone(&hybrid), snapshot());
        let replica = replica.with_wal(wal.clone());
        let replica = replica.with_functions(
            |it| {
                crate::frontend::summary::decode_function(it).or_else(|| resp::decode_function(it))
            },
            value_limits(config),
        );
        let replica = replica.with_staging_limits(dependencies.staging);
        let replica = Arc::new(replica.traced(traces.tracer.clone()));
        let (restarted_tx, restarted_peers) = mpsc::channel(RESTARTED_QUEUE_MAX);
        let transport_parts = transport::TransportParts {
            boot: Arc::clone(&boot),
            clock: Arc::clone(&clock),
            workers: Arc::clone(&dependencies.workers),
            dialer: dependencies.dialer,
            hybrid: Arc::clone(&hybrid),
            clocks: Arc::clone(&clocks),
            replica: Arc::clone(&replica),
            wal: wal.clone(),
            completions: Arc::clone(&in_flight) as Arc<dyn transport::Completions>,
            metrics: Arc::clone(&metrics),
            restarted_peers: restarted_tx,
        };
        let links = transport_config(config, own.node_id);
        let transport = Arc::new(StreamTransport::new(links, transport_parts));
        let limits = config.server.limits;
        let admission = Admission::new(limits.max_concurrent_requests, limits.cpu_threshold);
        let pauses = metrics.background_pauses.clone();
        let context = NodeContext {
            cpu_share: CpuShare::new(Arc::clone(&clock), Arc::clone(&admission), pauses),
            own: own.node_id,
            boot,
            process: Arc::new(AtomicU64::new(process_id.0)),
            wal,
            clock,
            node_clock,
            hybrid,
            clocks,
            workers: dependencies.workers,
            map,
            store,
            replica,
            transport: Arc::clone(&transport) as Arc<dyn PeerTransport>,
            view: membership.view(),
            budget: Budget::new(
                config.background.bytes_per_second_max as u64,
                metrics.background_waits.clone(),
            ),
            metrics,
            tracer: traces.tracer.clone(),
        };

        let quorums = Quorums {
            replication_factor: owners(config.cluster.replication_factor),
            write_quorum: owners(config.client.quorum.write_quorum),
        };
        let on_loss = match config.on_loss() {
            config::OnLoss::Auto => OnLoss::Auto,
            config::OnLoss::Manual => OnLoss::Manual,
        };
        let table = SlotTable::new(context.map.partitioner, own, quorums);
        let slots = Arc::new(Slots::new(table, &context, Arc::clone(&hints), on_loss));
        let (agreements, departure) = (Agreements::default(), Departure::new());
        let (found, duplicate) = watch::channel(None);
        let parts = RingControllerParts {
            duplicate: found.clone(),
            membership: membership.clone(),
            restarted_peers,
            slots: Arc::clone(&slots),
            hints: Arc::clone(&hints),
            agreements: agreements.clone(),
            zone: ZoneId::of_name(&config.node.zone),
            replica_set: config.replica_set().unwrap_or_default(),
            new_boot: Box::new(move || new_boot(&mut boots)),
            pull_rng,
            bytes_per_second_max: config.handoff.bytes_per_second_max as u64,
            leaving: departure.leaving.clone(),
            stopping: departure.stopping.clone(),
            directory,
            cluster_id: config.cluster.id.clone(),
            address: advertised.peer,
            quorums,
        };
        let roster = Roster::new(roster_config(config), own);
        let (ring_controller, controller) =
            RingController::new(context.clone(), parts, roster, own);
        let duplicates = DuplicateWatch {
            claim: claim(config, addresses, advertised),
            suspicions: membership.duplicates(),
            transport: Arc::clone(&context.transport),
            clock: Arc::clone(&context.clock),
            boot: Arc::clone(&context.boot),
            found,
        };

        let coordinator = coordinator(config, &context, &in_flight);
        let status = NodeStatus {
            traffic: Arc::new(crate::usage::traffic::Traffic::new(Arc::clone(
                &context.clock,
            ))),
            histories: Histories::new(&name),
            debugging: OnceLock::new(),
            name,
            config: config.clone(),
            memory_limit_bytes,
            redis_node: redis_addresses::own_node(config, own.node_id, addresses, advertised),
            seed_failures: SeedFailures::default(),
            membership,
            ring_controller: controller,
            context: context.clone(),
            security: dependencies.security,
            slots,
            hints,
            agreements,
            coordinator,
            has_served: AtomicBool::new(false),
            has_copied: AtomicBool::new(false),
            admission,
            reloader: Reloader::new(config, dependencies.config),
            departure,
            machine: dependencies.machine,
            started: context.clock.monotonic(),
        };
        let settings = notifications::Settings {
            quorums,
            watched_keys_max: config.server.resp.watched_keys_max,
            peer_wait: limits.request_timeout,
            event_flags: config
                .server
                .resp
                .keyspace_events
                .parse()
                .unwrap_or_default(),
        };
        let node = Self {
            addresses,
            notifications: Notifications::new(context.clone(), settings),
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
            redis_port: std::sync::OnceLock::new(),
            stop_peers: CancellationToken::new(),
            traces,
            duplicate,
        };
        let tasks = BackgroundTasks {
            ring_controller,
            targets,
            rngs,
            duplicates,
            transport,
        };
        Ok((node, tasks))
    }

    /// Starts the background tasks.
    pub fn run(&self, tasks: BackgroundTasks) {
        let BackgroundTasks {
            ring_controller,
            targets,
            rngs: [delivery_rng, handoff_rng, repair_rng],
            duplicates,
            transport,
        } = tasks;
        let status = &self.status;
        let config = &status.config;
        let context = || self.context.clone();
        let spawn = |name, task| self.context.workers.spawn(name, task);
        let in_flight = Arc::clone(&self.in_flight);
        spawn("deadline sweep", Box::pin(in_flight.sweep()));
        spawn("link monitor", Box::pin(Arc::clone(&transport).monitor()));
        spawn("deferred operations", Box::pin(transport.flush_deferred()));
        let delivery = HintDelivery::new(context(), Arc::clone(&status.hints), delivery_rng);
        spawn("hint delivery", Box::pin(delivery.run()));
        let poller = SlotPoller {
            context: context(),
            slots: Arc::clone(&status.slots),
        };
        spawn("stale slots", Box::pin(poller.clone().follow_stale()));
        let handoff_max = config.handoff.bytes_per_second_max as u64;
        let handoff = SlotHandoff::new(poller, handoff_max, handoff_rng);
        spawn("slot handoff", Box::pin(handoff.run()));
        spawn(
            "notifications",
            Box::pin(Arc::clone(&self.notifications).run()),
        );
        let ended = crate::frontend::key_events::publish_ended_values(
            Arc::clone(&self.notifications),
            Arc::clone(&status.coordinator),
            Arc::clone(&self.context.clock),
        );
        spawn("keyspace events", Box::pin(ended));
        spawn("fetches", Box::pin(fetch::run(context())));
        spawn("staged values", Box::pin(fetch::tend_staging(context())));
        spawn("expiry", Box::pin(expire(context())));
        let fields = expired_fields::run(
            context(),
            Arc::clone(&status.coordinator),
            Arc::clone(&self.notifications),
        );
        spawn("expired fields", Box::pin(fields));
        let popular = popularity::run(context(), Arc::clone(&status.coordinator));
        spawn("popular values", Box::pin(popular));
        let NodeContext {
            clocks, node_clock, ..
        } = context();
        spawn("clock watch", Box::pin(clocks::watch(clocks, node_clock)));
        let copier =
            |settle| Copier::new(context(), config.repair.bytes_per_second_max as u64, settle);
        let coordinator = Arc::clone(&status.coordinator);
        let settle =
            move |key| -> BoxFuture<bool> { Box::pin(Arc::clone(&coordinator).settle_on_all(key)) };
        let repair = Repair::new(
            context(),
            Arc::clone(&status.slots),
            status.agreements.clone(),
            config.repair.interval,
            copier(Some(Arc::new(settle))),
            repair_rng,
        );
        spawn("repair", Box::pin(repair.run()));
        let quorums = Quorums {
            replication_factor: owners(config.cluster.replication_factor),
            write_quorum: owners(config.client.quorum.write_quorum),
        };
        let marks = Marks::new(context(), status.agreements.clone(), quorums, copier(None));
        spawn("marks", Box::pin(marks.run()));
        let files = Arc::clone(status).watch_security_files();
        spawn("security files", Box::pin(files));
        let settled = Arc::clone(&status.coordinator).settle_abandoned_keys();
        spawn("abandoned keys", Box::pin(settled));
        let (
            slots,
            NodeContext {
                wal,
                store,
                workers,
                ..
            },
        ) = (Arc::clone(&status.slots), &self.context);
        wal.run(
            &**workers,
            store,
            Arc::new(move |slot| slots.checkpoint(slot)),
        );
        if config.server.resp.reads == config::Reads::Local {
            status.coordinator.begin_local_reads();
        }
        spawn("duplicates", Box::pin(duplicates.run()));
        spawn("ring controller", Box::pin(ring_controller.run(targets)));
    }
}

/// Removes expired entries, and frees large values, as long as the node runs.
async fn expire(context: NodeContext) {
    let NodeContext {
        store,
        hybrid,
        clock,
        wal,
        metrics,
        ..
    } = context;
    while wal.is_recovering() {
        clock.sleep(EXPIRY_INTERVAL).await;
    }
    loop {
        let now_millis = hybrid.now(clock.wall_millis()).millis();
        let mut budget = EXPIRY_BATCH;
        store.expire_within(now_millis, &mut budget);
        let garbage_bytes = tree::free_garbage();
        metrics.garbage_bytes.set(garbage_bytes as i64);
        // If the batch limit was reached, more entries may have expired, so the pause is short.
        if budget > 0 && garbage_bytes == 0 {
            clock.tick(EXPIRY_INTERVAL).await;
        } else {
            clock.sleep(Duration::from_millis(1)).await;
        }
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

fn membership_setup(
    config: &Config,
    record: NodeRecord,
    advertised: &Advertised,
    (process_id, rng_seed): (u64, u64),
) -> Setup {
    let identity = NodeIdentity {
        protocol_min: protocol::OLDEST,
        protocol_max: protocol::NEWEST,
        ..NodeIdentity::new(advertised.peer, record.node_id, record.boot_id, record.bump)
    };
    Setup {
        config: crate::config::agent_config(config),
        identity,
        process_id,
        record,
        seeds: config.cluster.seeds.clone(),
        is_newcomer: true,
        rng_seed,
        leave_linger: LEAVE_LINGER,
    }
}

fn own_record(
    config: &Config,
    name: &str,
    own: RingMember,
    addresses: Addresses,
    advertised: &Advertised,
    started_millis: u64,
) -> NodeRecord {
    NodeRecord {
        node_id: own.node_id,
        boot_id: own.boot_id,
        bump: started_millis,
        sequence: 0,
        name: name.to_owned(),
        zone: config.node.zone.clone(),
        grpc_addr: format!("{}:{}", advertised.host, addresses.grpc.port()),
        http_addr: format!("{}:{}", advertised.host, addresses.http.port()),
        phase: Phase::Joining,
        attachment: Vec::new(),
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
fn new_boot(boots: &mut StdRng) -> BootId {
    BootId(boots.next_u64().max(1))
}
