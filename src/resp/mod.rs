//! The Redis protocol, RESP2 and RESP3. Any Redis client can use any node for any key.
//!
//! - `parser`, `words`: reads commands. `reply`: writes replies. `short_bytes`: copies short commands and values.
//! - `table`, `row`: the commands. Each family has a file with their parsers, functions and replies: `strings`, `bits`,
//!   `keys`, `expiry_commands`, `objects`, `hashes`, `lists`, `sets`, `sorted_sets`, `sort`, `server`, and `commands`
//!   in `transactions` and `scripts`.
//! - `call`, `entry`: commands as functions that compute a reply and new values from the current values of their keys.
//!   `remote`: decodes such functions when another node forwards them. `command`: all other commands.
//! - `numbers`, `expiry`, `scanning`, `subcommand`: parse arguments that several commands share. `fault`:
//!   errors of commands.
//! - `members`: what hashes, lists and sets have in common.
//! - `connection`: receives commands and sends replies. `window`: the commands in flight. `outbox`: replies that are
//!   not sent yet. `unread`: memory for clients that do not read them.
//! - `session`: the state of a connection. `identity`: its user.
//! - `step`: a command that is ready to be executed. `requests`, `many`, `cluster`: execute it. `about`: describes the
//!   node.
//! - `transactions`: commands that are executed together. `workspace`: the values that they use.
//! - `scripts`: finds and executes scripts. `lua`: the interpreter. `pending_keys`: the keys that a script has created
//!   or deleted.
//! - `clients`: the connected clients. `mailbox`: pushes that wait for a client. `pubsub`: published messages.
//!   `tracking`: invalidations for client-side caches. `blocking`: BLPOP and its relatives.
//! - `discovery`: tells Sentinel and cluster clients which node to use.
//! - `monitoring`: statistics, the list of clients, the slow log and MONITOR.
//! - `in_process`: a client without a network connection, for the simulator.

mod about;
mod bits;
mod blocking;
mod call;
mod clients;
mod cluster;
mod command;
mod connection;
pub mod discovery;
mod entry;
mod expiry;
mod expiry_commands;
mod fault;
#[cfg(any(feature = "fuzzing", test))]
pub(crate) mod fuzzing;
mod hashes;
mod identity;
mod in_process;
mod keys;
mod lists;
mod lua;
mod mailbox;
mod many;
mod members;
mod monitoring;
mod numbers;
mod objects;
mod outbox;
mod parser;
mod pending_keys;
mod pubsub;
#[cfg(test)]
mod reference;
mod remote;
mod reply;
mod requests;
mod row;
mod scanning;
mod scripts;
mod server;
mod session;
mod sets;
mod short_bytes;
mod sort;
mod sorted_sets;
mod step;
mod strings;
mod subcommand;
mod table;
mod tracking;
mod transactions;
mod unread;
mod window;
mod words;
mod workspace;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use bytes::BytesMut;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::{
    clients::Clients, connection::Connection, scripts::cache::Scripts, unread::UnreadBudget,
};
pub use self::{clients::PortKind, in_process::InProcessClient, remote::decode_function};
use crate::{
    clock::BoxFuture,
    frontend::{AcceptedConnection, OtherProtocol, RequestGuard, accept, idle::Entry},
    pattern,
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
    /// The clients that wait in blocking commands.
    waiters: blocking::Waiters,
    monitoring: monitoring::Monitoring,
    /// `server.resp.script_timeout`, in milliseconds.
    script_timeout_millis: u32,
    /// The first seed for the next batch of commands. Commands that choose random members, such as SPOP, need a seed.
    seed: AtomicU64,
    /// The memory budget for buffering the commands and replies of clients that do not read their replies.
    unread: Arc<UnreadBudget>,
}

impl Port {
    #[must_use]
    pub fn new(guard: Arc<RequestGuard>, number: u16) -> Arc<Self> {
        let memory_bytes = guard.queries.snapshot().memory_limit_bytes;
        // Nodes that start at the same time must not draw the same random numbers.
        let seed = xxh3_64_with_seed(guard.node.as_bytes(), guard.clock.system_millis() << 20);
        let script_timeout = guard.limits.script_timeout.as_millis();
        Arc::new(Self {
            script_timeout_millis: u32::try_from(script_timeout).unwrap_or(u32::MAX),
            unread: UnreadBudget::new(memory_bytes, guard.metrics.unread_bytes.clone()),
            clients: Clients::new(seed),
            monitoring: monitoring::Monitoring::new(&guard),
            scripts: Arc::new(Scripts::new(guard.metrics.cached_scripts.clone())),
            guard,
            number,
            discovery: discovery::Discovery::default(),
            waiters: blocking::Waiters::default(),
            seed: AtomicU64::new(seed),
        })
    }

    /// The first of [`SEEDS`] seeds that no other batch gets.
    fn next_seeds(&self) -> u64 {
        self.seed.fetch_add(SEEDS, Ordering::Relaxed)
    }

    fn note_received(&self, bytes: usize) {
        let received = self.guard.metrics.request_bytes.get(Api::Resp);
        received.inc_by(bytes as u64);
    }

    fn note_sent(&self, bytes: usize) {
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
