//! Starts a node on its ports, and shuts it down. This is the only module that knows all components; `build` creates
//! them. `docs/glossary.md` defines terms such as boot id, slot configuration and ring.

mod addresses;
mod admin;
mod buffers;
mod build;
mod clocks;
mod data_directory;
mod departure;
mod diagnostics;
mod drain;
mod drain_deadline;
mod duplicate_node;
mod inquiry;
mod memory;
mod namesakes;
mod push_pull;
mod redis_addresses;
mod redis_directory;
mod redis_ports;
mod ring_controller;
mod ring_gate;
mod safety;
mod seed_failures;
mod seed_watch;
mod status;
mod stop;
mod traces;

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use shard_cache_membership::{
    counters::CountersSnapshot,
    driver::{self, DriverError, Setup},
    handle::Handle,
    identity::BootId,
    protection::Protection,
    resolver::{Resolver, SystemResolver},
    view::View,
};
use shard_cache_proto::cluster::ReloadResponse;
use thiserror::Error;
use tokio::{
    runtime,
    sync::{mpsc, watch},
};
use tokio_util::sync::CancellationToken;

pub use addresses::Advertised;
pub use addresses::{AddressError, Addresses};
use addresses::{Listeners, Sockets, compare_with_seeds};
pub use build::BackgroundTasks;
pub use data_directory::{DataDirectory, Mismatch};
pub use drain::Drained;
pub use duplicate_node::DuplicateNode;
use duplicate_node::{OwnIdentity, Search, Seeds};
use memory::MemoryWatch;
use seed_watch::SeedWatch;
use status::NodeStatus;
pub use status::reload::{ConfigSource, ReloadError};
use traces::Traces;

use crate::{
    clock::{Clock, Entropy, SystemClock},
    config::{self, Config, SecurityMode},
    context::NodeContext,
    coordinator::{Coordinator, Degrade, InFlightRequests},
    frontend::{
        AdminActions, ClusterQueries, Limits, OpenConnections, RequestGuard, Transit,
        request_guard::Refusals,
    },
    grpc::{self, Reflection},
    hints::TargetHints,
    http,
    keyspace::Keyspace,
    notifications::Notifications,
    overload::{
        system::{CpuSource, MemorySource, NodeThreads, SystemMemory},
        watch::CpuWatch,
    },
    peer::{self, PeerParts},
    resp,
    ring::{Ring, slot_snapshot::SlotSnapshot, table::SlotCounts},
    security::{Security, SecurityError},
    staging::{Staging, StagingLimits},
    store::Store,
    telemetry::{Allocator, LogLimiter, Machine, Metrics},
    transport::{DialingIntroducer, GrpcDialer, dial::Dialer, inquiry::ClusterIdentity},
    wal::{DirectoryError, Wal},
    workers::{IoThreads, TaskRegistry, TokioWorkers, Workers},
};

/// Replaceable dependencies of a node that runs on real sockets and tokio tasks.
pub struct Dependencies {
    pub clock: Arc<dyn Clock>,
    pub entropy: Entropy,
    /// Resolves the names of seeds.
    pub resolver: Arc<dyn Resolver>,
    /// Source of the CPU utilisation. If `None`, the node measures its own threads.
    pub cpu: Option<Box<dyn CpuSource>>,
    /// Source of the resident memory of the process.
    pub memory: Box<dyn MemorySource>,
    /// Runtimes that serve connections, with one thread each. If empty, the current runtime serves them.
    pub io_threads: Vec<runtime::Handle>,
    /// Source of the configuration for reloads.
    pub config: Option<ConfigSource>,
    /// The global allocator, if it reports its memory and can return unused pages to the system.
    pub allocator: Option<Allocator>,
}

impl Dependencies {
    /// Clock, entropy and resolver of the machine.
    pub fn system() -> Self {
        Self {
            clock: Arc::new(SystemClock::new()),
            entropy: Entropy::from_system(),
            resolver: Arc::new(SystemResolver),
            cpu: None,
            memory: Box::new(SystemMemory),
            io_threads: Vec::new(),
            config: None,
            allocator: None,
        }
    }
}

/// Replaceable dependencies of [`Node::build`], which creates a node without ports. The simulator uses it.
pub struct CoreDependencies {
    pub clock: Arc<dyn Clock>,
    pub entropy: Entropy,
    /// Runs the tasks of the node.
    pub workers: Arc<dyn Workers>,
    /// Connects to other nodes.
    pub dialer: Arc<dyn Dialer>,
    /// Secret, TLS and users.
    pub security: Security,
    /// Source of the configuration for reloads.
    pub config: Option<ConfigSource>,
    /// Source of the runtime and allocator metrics.
    pub machine: Machine,
    /// `None` if the node keeps its data only in memory.
    pub directory: Option<DataDirectory>,
    pub staging: StagingLimits,
}

/// The handle of the running membership protocol, and a channel with the addresses of the peers that the protocol
/// selects for push-pulls (exchanges of the full member state).
pub type Membership = (Handle, mpsc::Receiver<SocketAddr>);

/// Why a node did not start. All of its tasks have ended.
#[derive(Debug, Error)]
pub enum StartError {
    #[error(transparent)]
    Security(#[from] SecurityError),
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(transparent)]
    Membership(#[from] DriverError),
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    /// Another process has the node's name or address.
    #[error(transparent)]
    DuplicateNode(#[from] DuplicateNode),
}

pub struct Node {
    addresses: Addresses,
    context: NodeContext,
    status: Arc<NodeStatus>,
    in_flight: Arc<InFlightRequests>,
    notifications: Arc<Notifications>,
    transit: Transit,
    connections: OpenConnections,
    stop_clients: CancellationToken,
    /// Closes the cluster port, which redirects its clients during a graceful shutdown.
    stop_redirections: CancellationToken,
    redis_port: std::sync::OnceLock<Arc<resp::Port>>,
    stop_peers: CancellationToken,
    traces: Traces,
    duplicate: watch::Receiver<Option<DuplicateNode>>,
}

impl Node {
    /// Operator commands.
    pub fn admin(&self) -> Arc<dyn AdminActions> {
        Arc::clone(&self.status) as Arc<dyn AdminActions>
    }

    /// Binds the ports and starts the node on the current tokio runtime. It accepts connections as soon as this
    /// returns. `/readyz` tells when it can serve requests.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(mut config: Config, dependencies: Dependencies) -> Result<Self, StartError> {
        let mut directory = None;
        if let Some(path) = &config.persistence.dir {
            let disk = Arc::new(data_directory::lock(path, &*dependencies.clock).await?);
            directory = Some(DataDirectory::open(disk, &mut config)?);
        }
        let security = Security::of(&config.cluster.id, &config.security)?;
        let sockets = Sockets::bind(&config).await?;
        let addresses = sockets.addresses;
        let is_open = security.peers.mode_and_secrets().0 == SecurityMode::Off;
        if is_open && config.server.bind.iter().any(|ip| !ip.is_loopback()) {
            tracing::warn!(
                "other machines can reach this node, and any process there can join the cluster: create a secret with \
                 `shard-cache secret new cluster.secret`, and start every node with `--secret-file cluster.secret`"
            );
        }
        let resolver = &*dependencies.resolver;
        let advertised = Advertised::of(&config, addresses, resolver, &*dependencies.clock).await?;
        let dialer = Arc::new(GrpcDialer::new(
            config.server.peer.connect_timeout,
            Arc::clone(&dependencies.clock),
            Arc::clone(&security.peers),
        ));
        let claim = claim(&config, addresses, &advertised);
        let search = Search {
            claim: &claim,
            cluster: ClusterIdentity {
                cluster_id: config.cluster.id.clone(),
                parameters: parameters(&config),
            },
            seeds: &config.cluster.seeds,
            address_is_ours: advertised.is_bound(addresses),
            has_data_directory: directory.is_some(),
            clock: &*dependencies.clock,
            dialer: &*dialer,
            resolver,
        };
        let Seeds { clock, ring } = search.run().await?;
        let correction_millis = clock.map_or(0, clocks::start_correction);
        let machine = Machine {
            runtimes: named(&dependencies.io_threads),
            allocator: dependencies.allocator,
        };
        let threads = NodeThreads::new(
            runtime::Handle::current(),
            dependencies.io_threads.clone(),
            config::machine::cpu_quota,
        );
        let cpu = dependencies.cpu.unwrap_or_else(|| Box::new(threads));
        let workers =
            TokioWorkers::with_io_threads(Arc::clone(&dependencies.clock), dependencies.io_threads);
        let (io_threads, registry) = (workers.io_threads(), workers.registry());
        let protection = Protection {
            sealing: security.peers.sealing(),
            introducer: Arc::new(DialingIntroducer {
                dialer: Arc::clone(&dialer) as Arc<dyn Dialer>,
                clock: Arc::clone(&dependencies.clock),
            }),
        };
        let core_dependencies = CoreDependencies {
            staging: StagingLimits::default(),
            clock: dependencies.clock,
            entropy: dependencies.entropy,
            workers: Arc::new(workers),
            dialer,
            security,
            config: dependencies.config,
            machine,
            directory,
        };
        let gossip = sockets.gossip;
        let membership = |mut setup: Setup| -> Result<_, DriverError> {
            for bump in [&mut setup.identity.bump, &mut setup.record.bump] {
                *bump = bump.saturating_add_signed(correction_millis);
            }
            setup.is_newcomer &= ring.is_none();
            driver::start(gossip, setup, dependencies.resolver, protection)
        };
        let (node, tasks) = Self::build(
            &config,
            addresses,
            &advertised,
            core_dependencies,
            membership,
        )?;
        if let Some(ring) = ring {
            node.status.ring_controller.state_exchange.gate.choose(ring);
        }
        node.serve(sockets.listeners, &advertised, io_threads, registry)
            .await;
        node.run(tasks);
        node.watch_seeds();
        let bound = addresses.peer.ip();
        let is_automatic = bound.is_unspecified()
            && (config.server.advertise.is_none() || advertised.peer.ip().is_loopback());
        if is_automatic || bound.is_loopback() {
            let seeds = node.status.membership.seed_lookups();
            let clock = Arc::clone(&node.context.clock);
            let compared = compare_with_seeds(advertised.peer.ip(), bound, seeds, clock);
            let workers = &node.context.workers;
            workers.spawn("advertised address", Box::pin(compared));
        }
        let history = Arc::clone(&node.status).record_history();
        node.context.workers.spawn("history", Box::pin(history));
        node.watch_cpu(cpu);
        node.watch_memory(dependencies.memory, dependencies.allocator);
        Ok(node)
    }

    fn watch_seeds(&self) {
        let watch = SeedWatch {
            lookups: self.status.membership.seed_lookups(),
            context: self.context.clone(),
            cluster_id: self.status.config.cluster.id.clone(),
            failures: self.status.seed_failures.clone(),
            bound: self.addresses.peer.ip(),
            leaving: self.status.departure.stopping.clone(),
        };
        self.context.workers.spawn("seeds", Box::pin(watch.run()));
    }

    fn watch_cpu(&self, cpu: Box<dyn CpuSource>) {
        let watch = CpuWatch::new(
            cpu,
            Arc::clone(&self.status.admission),
            Arc::clone(&self.context.clock),
            self.status.config.server.limits.cpu_window,
        );
        self.context
            .workers
            .spawn("CPU watch", Box::pin(watch.run()));
    }

    fn watch_memory(&self, source: Box<dyn MemorySource>, allocator: Option<Allocator>) {
        let buffers = buffers::Buffers {
            context: self.context.clone(),
            hints: Arc::clone(&self.status.hints),
            transit: self.transit.clone(),
        };
        let watch = MemoryWatch {
            source,
            purge: allocator.map(|allocator| allocator.purge),
            store: Arc::clone(&self.context.store),
            trim_buffers: Box::new(move |shortage| buffers.trim(shortage)),
            clock: Arc::clone(&self.context.clock),
            limit_bytes: self.status.memory_limit_bytes,
        };
        self.context
            .workers
            .spawn("memory watch", Box::pin(watch.run()));
    }

    /// Reloads the node's settings, and applies the changes that need no restart. If any part is invalid, nothing
    /// changes.
    ///
    /// # Errors
    /// [`ReloadError`].
    pub fn reload(&self) -> Result<ReloadResponse, ReloadError> {
        self.status.reload_config()
    }

    pub fn name(&self) -> &str {
        &self.status.name
    }

    /// The bound addresses of the node.
    pub const fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// The boot id: a random number that changes whenever the node loses its data.
    pub fn boot_id(&self) -> BootId {
        BootId(self.context.boot.load(Ordering::Acquire))
    }

    /// Completes when another process has this node's name and started later, or answers at this node's advertised
    /// address. This process should then exit without a graceful shutdown, because other nodes ignore it. Cancel-safe.
    pub async fn superseded(&self) -> DuplicateNode {
        let mut duplicate = self.duplicate.clone();
        if let Ok(found) = duplicate.wait_for(Option::is_some).await
            && let Some(found) = found.clone()
        {
            return found;
        }
        std::future::pending().await
    }

    /// Completes when the disk has failed while the node was loading or continuing its log. The log is intact, and this
    /// process should exit. Cancel-safe.
    pub async fn start_failure(&self) -> StartError {
        let mut phase = self.status.ring_controller.node_phase.clone();
        let failed = phase.wait_for(|it| it.start_failure.is_some());
        let error = failed.await.ok().and_then(|it| it.start_failure.clone());
        let Some(error) = error else {
            return std::future::pending().await;
        };
        let path = self
            .status
            .config
            .persistence
            .dir
            .clone()
            .unwrap_or_default();
        DirectoryError::Unusable(path, std::io::Error::new(error.kind(), error)).into()
    }

    /// Whether [`start_failure`](Self::start_failure) would complete at once.
    pub fn has_failed_to_start(&self) -> bool {
        let phase = self.status.ring_controller.node_phase.borrow();
        phase.start_failure.is_some()
    }

    /// Executes the requests of clients.
    pub fn coordinator(&self) -> &Arc<Coordinator> {
        &self.status.coordinator
    }

    /// Executes scans, flushes and counts.
    pub fn keyspace(&self) -> Keyspace {
        Keyspace::new(self.context.clone(), Arc::clone(&self.status.coordinator))
    }

    /// Status of the node and the cluster.
    pub fn queries(&self) -> Arc<dyn ClusterQueries> {
        Arc::clone(&self.status) as Arc<dyn ClusterQueries>
    }

    /// The members as this node sees them.
    pub fn view(&self) -> Arc<View> {
        self.status.membership.view().borrow().clone()
    }

    /// Counters of gossip.
    pub fn gossip(&self) -> CountersSnapshot {
        self.status.membership.counters()
    }

    pub const fn store(&self) -> &Arc<Store> {
        &self.context.store
    }

    pub fn staging(&self) -> &Staging {
        self.context.replica.staging()
    }

    pub const fn wal(&self) -> &Wal {
        &self.context.wal
    }

    pub fn ring(&self) -> Option<Arc<Ring>> {
        self.context.map.ring.load_full()
    }

    /// The configuration of each slot, which names its owners, and this node's state for the slot, such as whether it
    /// is a full owner.
    pub fn snapshot(&self) -> Arc<SlotSnapshot> {
        self.context.map.snapshot.load()
    }

    pub fn slots(&self) -> SlotCounts {
        self.status.slots.counts()
    }

    pub const fn metrics(&self) -> &Arc<Metrics> {
        &self.context.metrics
    }

    /// Number of requests that this node coordinates and that still wait for responses of owners.
    pub fn open_exchanges(&self) -> usize {
        self.in_flight.count()
    }

    /// Hints for other nodes.
    pub fn hints(&self) -> Vec<TargetHints> {
        self.status.hints.stats()
    }

    /// The components that handle requests of peers.
    pub fn peer_parts(&self) -> Arc<PeerParts> {
        Arc::new(PeerParts {
            cpu_share: self.context.cpu_share.clone(),
            replica: Arc::clone(&self.context.replica),
            wal: self.context.wal.clone(),
            coordinator: Arc::clone(&self.status.coordinator),
            notifications: Arc::clone(&self.notifications),
            slots: Arc::clone(&self.status.slots),
            queries: Arc::clone(&self.status) as Arc<dyn peer::PeerQueries>,
            clock: Arc::clone(&self.context.clock),
            hybrid: Arc::clone(&self.context.hybrid),
            security: Arc::clone(&self.status.security.peers),
            metrics: Arc::clone(&self.context.metrics),
            connections: self.connections.clone(),
            cluster_id: self.status.config.cluster.id.clone(),
            parameters: parameters(&self.status.config),
            log_limiter: LogLimiter::default(),
        })
    }

    /// The components that handle requests of clients.
    pub fn guard(&self) -> Arc<RequestGuard> {
        Arc::new(RequestGuard {
            too_large_log: LogLimiter::default(),
            coordinator: Arc::clone(&self.status.coordinator),
            notifications: Arc::clone(&self.notifications),
            keyspace: self.keyspace(),
            queries: self.queries(),
            wal: self.context.wal.clone(),
            admission: Arc::clone(&self.status.admission),
            transit: self.transit.clone(),
            connections: self.connections.clone(),
            accounts: Arc::clone(&self.status.security.accounts),
            ports: Arc::clone(&self.status.security.ports),
            log_limiter: LogLimiter::default(),
            limits: limits(&self.status.config),
            clock: Arc::clone(&self.context.clock),
            metrics: Arc::clone(&self.context.metrics),
            node: self.status.name.clone(),
            tracer: self.traces.tracer.clone(),
            refusals: Refusals::default(),
            traffic: Arc::clone(&self.status.traffic),
        })
    }

    async fn serve(
        &self,
        listeners: Listeners,
        advertised: &Advertised,
        io_threads: IoThreads,
        registry: TaskRegistry,
    ) {
        let NodeContext { clock, workers, .. } = &self.context;
        let Listeners {
            grpc,
            http,
            resp,
            peer,
        } = listeners;
        let guard = self.guard();
        let reflection = if self.status.config.server.reflection {
            Reflection::On
        } else {
            Reflection::Off
        };
        let admin = Arc::clone(&self.status) as Arc<dyn AdminActions>;
        let (router, readiness) = grpc::router(Arc::clone(&guard), Arc::clone(&admin), reflection);
        let commands = resp::Port::new(Arc::clone(&guard), self.addresses.grpc.port());
        self.serve_redis(resp, &guard, &commands, advertised, &io_threads);
        for listener in grpc {
            let stop = self.stop_clients.clone().cancelled_owned();
            let other = Arc::new(Arc::clone(&commands));
            let served = grpc::serve::serve(
                listener,
                Arc::clone(&router),
                other,
                io_threads.clone(),
                stop,
            );
            workers.spawn("client port", Box::pin(served));
        }
        let sampling = commands.sample(Arc::clone(&self.context.store));
        workers.spawn("Redis statistics", Box::pin(sampling));
        let debugging = http::Debugging::new(self.status.config.debug, Arc::clone(clock), registry);
        self.status.debugging.get_or_init(|| debugging.clone());
        let console = http::Console {
            mode: self.status.config.server.http.console,
            guard: Arc::clone(&guard),
            admin,
        };
        let port = Arc::new(http::Port::new(
            &guard,
            debugging,
            console,
            self.status.departure.stopping.clone(),
            self.stop_clients.clone(),
        ));
        for listener in http {
            // The HTTP port stops with the peer port, so that health probes work until the node exits. It runs on the
            // current runtime, so that busy client threads do not delay the probes.
            let stop = self.stop_peers.clone().cancelled_owned();
            let served = http::serve(
                listener,
                Arc::clone(&port),
                io_threads.on_current_runtime(),
                stop,
            );
            workers.spawn("HTTP port", Box::pin(served));
        }
        let connections = self.connections.clone();
        let (view, slots) = (self.context.view.clone(), Arc::clone(&self.status.slots));
        let rebalancing =
            crate::frontend::rebalance::rebalance(connections.clone(), view, move || {
                slots.is_settled()
            });
        workers.spawn("rebalancing of connections", Box::pin(rebalancing));
        workers.spawn("idle connections", Box::pin(connections.watch()));
        let parts = self.peer_parts();
        let stop = self.stop_peers.clone().cancelled_owned();
        let served = peer::serve(peer, parts, io_threads, stop);
        workers.spawn("peer port", Box::pin(served));
        let following = readiness.follow(Arc::clone(clock));
        workers.spawn("readiness", Box::pin(following));
    }
}

/// The current runtime and those of the I/O threads, each with its value of the metric label `runtime`.
fn named(io_threads: &[runtime::Handle]) -> Vec<(String, runtime::Handle)> {
    let io_threads = io_threads.iter().enumerate();
    let io_threads = io_threads.map(|(number, handle)| (format!("lane-{number}"), handle.clone()));
    let main = ("main".to_owned(), runtime::Handle::current());
    std::iter::once(main).chain(io_threads).collect()
}

fn claim(config: &Config, addresses: Addresses, advertised: &Advertised) -> OwnIdentity {
    OwnIdentity {
        name: config.node_name(addresses.peer.port()),
        address: advertised.peer,
        cluster_id: config.cluster.id.clone(),
    }
}

fn limits(config: &Config) -> Limits {
    let (cache, limits) = (config.server.cache, config.server.limits);
    Limits {
        max_key_size: cache.max_key_size,
        max_value_size: cache.max_value_size,
        max_resp_value_size: config.resp_value_bytes_max(config.memory_limit_bytes()),
        request_timeout: limits.request_timeout,
        max_request_timeout: limits.max_request_timeout,
        max_batch_items: limits.max_batch_items,
        max_batch_bytes: limits.max_batch_bytes,
        script_timeout: config.server.resp.script_timeout,
        isolation: config.server.resp.isolation,
        reads: config.client.quorum.reads,
        resp_reads: (config.server.resp.reads).unwrap_or(config.client.quorum.reads),
        slowlog_threshold: config.server.resp.slowlog_threshold,
        degrade: if config.quorum.degrade {
            Degrade::Accept
        } else {
            Degrade::Refuse
        },
    }
}

/// Settings that must be equal on all nodes. Peers compare this text.
fn parameters(config: &Config) -> String {
    let crate::key::Partitioner { slots, key_hash } = config.cluster.partitioner();
    // Release 1.0.0 sends `protocol=1`, omits the default hash, and rejects any other text. Gossip has the real versions.
    let key_hash = match key_hash {
        crate::key::KeyHash::Xxh3 => String::new(),
        other @ crate::key::KeyHash::Redis => format!(" key_hash={}", other.as_str()),
    };
    format!(
        "protocol=1 slots={slots}{key_hash} replication_factor={} read_quorum={} write_quorum={}",
        config.cluster.replication_factor,
        config.client.quorum.read_quorum,
        config.client.quorum.write_quorum,
    )
}

/// Converts a number of owners to `u8`. It always fits, because `cluster.replication_factor` is at most 7.
fn owners(count: usize) -> u8 {
    u8::try_from(count).unwrap_or(u8::MAX)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parameters_are_those_of_the_first_release() {
        let mut config = Config::default();
        config.cluster.slots = Some(512);
        assert_eq!(
            parameters(&config),
            "protocol=1 slots=512 replication_factor=3 read_quorum=2 write_quorum=2"
        );
    }
}
