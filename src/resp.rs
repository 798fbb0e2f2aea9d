//! The Redis protocol, RESP2 and RESP3. Any Redis client can use any node for any key.
//!
//! [`shard_cache_redis`] parses commands and defines their meaning. Each folder here uses only that crate, the folders
//! before it in this list, and the shared state in [`Port`].
//!
//! - `clients`: the connected clients, their users, and the pushes that wait for them.
//! - `push`: published messages and invalidations.
//! - `monitoring`: statistics, the list of clients, the slow log and MONITOR.
//! - `discovery`: tells Sentinel and cluster clients which node to use.
//! - `execute`: executes commands, transactions and scripts on the cluster.
//! - `connection`: receives commands, keeps the state of the session, and sends replies.

mod clients;
mod connection;
pub mod discovery;
mod execute;
mod monitoring;
mod push;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use bytes::BytesMut;
use shard_cache_redis::{commands, scripts, wire};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use self::{
    clients::PortKind, connection::in_process::InProcessClient, execute::remote::decode_function,
};
use self::{
    clients::{Client, Clients},
    commands::entry::Caller,
    connection::{Connection, unread::UnreadBudget},
    execute::{
        blocking::Waiters,
        queued_memory::QueueBudget,
        scripts::BusyScripts,
        transactions::{budget::KeyBudget, scheduler::Scheduler},
    },
    scripts::cache::Scripts,
    wire::reply::Protocol,
};
#[cfg(any(feature = "fuzzing", test))]
pub use self::{scripts::lua::fuzzing::lua_arguments, wire::fuzzing::redis_commands};
use crate::{
    clock::BoxFuture,
    frontend::{AcceptedConnection, OtherProtocol, RequestGuard, accept, idle::Entry},
    security::Stream,
    telemetry::Api,
    workers::IoThreads,
};

/// Number of random seeds reserved for one batch: the commands of a connection that are parsed together. Each command
/// uses one seed, and a batch has fewer commands than this.
const SEEDS: u64 = 1 << 10;

/// State that all Redis connections share.
pub struct Port {
    guard: Arc<RequestGuard>,
    /// The client port, which INFO reports.
    number: u16,
    clients: Arc<Clients>,
    /// The nodes that Sentinel and cluster clients may use.
    pub(crate) discovery: discovery::Discovery,
    scripts: Arc<Scripts>,
    busy_scripts: BusyScripts,
    /// The clients that wait in blocking commands.
    waiters: Waiters,
    transactions: Scheduler,
    key_budget: KeyBudget,
    queue_budget: QueueBudget,
    monitoring: monitoring::Monitoring,
    /// `server.resp.script_timeout`, in milliseconds.
    script_timeout_millis: u32,
    /// The first seed for the next batch of commands. Commands that choose random members, such as SPOP, need a seed.
    seed: AtomicU64,
    /// The memory budget for buffering the commands and replies of clients that do not read their replies.
    unread: Arc<UnreadBudget>,
    /// Multiplies the limits that follow the size of the node.
    size_factor: usize,
}

impl Port {
    #[must_use]
    pub fn new(guard: Arc<RequestGuard>, number: u16) -> Arc<Self> {
        let memory_bytes = guard.queries.snapshot().memory_limit_bytes;
        let size_factor = crate::scale::size_factor(memory_bytes);
        // Nodes that start at the same time must not draw the same random numbers.
        let seed = xxh3_64_with_seed(guard.node.as_bytes(), guard.clock.system_millis() << 20);
        let script_timeout = guard.limits.script_timeout.as_millis();
        let port = Arc::new(Self {
            script_timeout_millis: u32::try_from(script_timeout).unwrap_or(u32::MAX),
            unread: UnreadBudget::new(memory_bytes, guard.metrics.unread_bytes.clone()),
            clients: Clients::new(seed),
            monitoring: monitoring::Monitoring::new(&guard),
            scripts: Arc::new(Scripts::new(
                guard.metrics.cached_scripts.clone(),
                size_factor,
            )),
            size_factor,
            guard,
            number,
            discovery: discovery::Discovery::default(),
            busy_scripts: BusyScripts::default(),
            waiters: Waiters::default(),
            transactions: Scheduler::default(),
            key_budget: KeyBudget::new(memory_bytes),
            queue_budget: QueueBudget::new(memory_bytes),
            seed: AtomicU64::new(seed),
        });
        port.take_forwards();
        port
    }

    /// Whether a client is connected to the cluster port.
    pub(crate) fn has_cluster_clients(&self) -> bool {
        self.clients
            .list()
            .iter()
            .any(|it| it.port_kind() == PortKind::Cluster)
    }

    /// The settings of this node for a batch of commands in RESP2.
    fn caller(&self) -> Caller {
        let (guard, coordinator) = (&self.guard, &self.guard.coordinator);
        Caller {
            has_events: guard.has_events(),
            protocol: Protocol::Resp2,
            system_offset: coordinator.system_offset(),
            seed: self.next_seeds(),
            script_timeout_millis: self.script_timeout_millis,
            value_bytes_max: guard.limits.max_resp_value_size.map_or(0, |max| max as u32),
        }
    }

    /// The first of [`SEEDS`] seeds that no other batch gets.
    fn next_seeds(&self) -> u64 {
        self.seed.fetch_add(SEEDS, Ordering::Relaxed)
    }

    fn note_received(&self, client: &Client, bytes: usize) {
        client.profile.received_bytes.add(bytes as u64);
        let received = self.guard.metrics.request_bytes.get(Api::Resp);
        received.inc_by(bytes as u64);
    }

    fn note_sent(&self, client: &Client, bytes: usize) {
        client.profile.sent_bytes.add(bytes as u64);
        let sent = self.guard.metrics.response_bytes.get(Api::Resp);
        sent.inc_by(bytes as u64);
    }
}

impl OtherProtocol for Arc<Port> {
    fn serve(
        &self,
        stream: Stream,
        entry: Entry,
        first: BytesMut,
        closing: CancellationToken,
    ) -> BoxFuture<()> {
        let (port, kind) = (Self::clone(self), PortKind::Standalone);
        let connection = Connection::new(port, kind, stream, entry, first);
        Box::pin(connection.serve(closing))
    }
}

/// Serves a port for Redis clients only (`server.resp.port` or `server.resp.cluster_port`), until `stop` completes.
pub async fn serve(
    listener: TcpListener,
    port: Arc<Port>,
    kind: PortKind,
    io_threads: IoThreads,
    stop: impl Future<Output = ()>,
) {
    let open = port.guard.connections.clone();
    let serve = |accepted: AcceptedConnection, closing| {
        let port = Arc::clone(&port);
        async move {
            if let Some((stream, entry)) = accepted.into_stream()
                && let Some(stream) = port.guard.accept_stream(stream).await
            {
                let connection = Connection::new(port, kind, stream, entry, BytesMut::new());
                Box::pin(connection.serve(closing)).await;
            }
        }
    };
    accept(
        listener,
        &open,
        &io_threads,
        "Redis connection",
        stop,
        serve,
    )
    .await;
}
