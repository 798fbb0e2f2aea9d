//! The peer service, which other nodes call on the peer port. A *peer* is another node of the cluster. A node chooses a
//! new *boot id* whenever it starts or discards its data.
//!
//! A link is the connection over which another node sends reads and writes in batches. The task that reads a link also
//! executes its operations, in order and as soon as a batch arrives. It needs no other task and no lock. The replies to
//! a batch are usually sent in one message.

mod calls;
mod frames;
mod service;

use std::{collections::VecDeque, net::SocketAddr, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures_util::future::{Either, ready};
use hyper::{
    body::Incoming,
    server::conn::http2,
    service::{Service as _, service_fn},
};
use hyper_util::{rt::TokioExecutor, service::TowerToHyperService};
use prost::DecodeError;
use shard_cache_membership::{identity::BootId, replay::Introduction};
use shard_cache_proto::peer::{self, peer_server};
use tokio::{io::AsyncReadExt as _, net::TcpListener};
use tonic::Status;

pub use self::service::PeerApi;
use crate::{
    background::CpuShare,
    clock::{BoxFuture, Clock, Now},
    coordinator::Coordinator,
    frontend::{
        admin::AdminError,
        connections::{self, AcceptedConnection, accept, serve_http2},
        idle::OpenConnections,
        socket::Socket,
        wrong_ports::wrong_port,
    },
    notifications::Notifications,
    operation::{Failure, Kind, Operation, OperationReply},
    replica::Replica,
    security::{AcceptError, PeerSecurity},
    slot_copy::slots::Slots,
    store::SlotSet,
    telemetry::{Direction, LogLimiter, Metrics, PeerRefusal},
    transport::{MESSAGE_BYTES_MAX, PushPull, wire},
    version::{HybridClock, Stamp},
    wal::{LogEpoch, Logged, Wal},
    workers::{IoThreads, PollOnWake},
};

/// When the values in a batch of replies exceed this many bytes, the batch is sent. The remaining replies follow in
/// another batch.
const REPLY_BYTES_MAX: usize = 1024 * 1024;

/// Interval of keepalive pings. A connection that does not answer one within the same time is closed.
const KEEPALIVE: Duration = Duration::from_secs(5);

/// Until a batch is sent, its field `durable_mark` has the [`LogEpoch`] in which its operations were executed.
type ReplyBatches = VecDeque<peer::ReplyBatch>;

/// Peer requests that need more than the stored records, such as queries about membership. The node implements them.
pub trait PeerQueries: Send + Sync + 'static {
    /// Merges the member list, ring and operator commands that a peer has sent, and returns those of this node.
    fn push_pull(&self, offer: PushPull) -> BoxFuture<Result<PushPull, String>>;

    /// Exchanges the lowest valid sequence numbers of encrypted gossip datagrams with a peer. Records the peer's
    /// number, and returns this node's number. Nodes reject datagrams with lower numbers, which protects against replay
    /// attacks.
    fn introduce(&self, theirs: Introduction) -> BoxFuture<Result<Introduction, String>>;

    /// The status of this node, and its history if the request says so.
    fn report_to_peer(&self, request: peer::ReportRequest) -> peer::ReportResponse;

    /// Which keys and clients use the memory and the network of this node.
    fn usage_for_peer(self: Arc<Self>) -> BoxFuture<shard_cache_proto::cluster::UsageResponse>;

    /// Starts a graceful shutdown that an operator has requested in the console of a peer.
    fn drain_for_peer(&self) -> Result<(), AdminError>;

    /// Schedules repair (anti-entropy) of slots in which this node may lack writes, because a peer has dropped the
    /// hints that it kept for this node.
    fn mark_for_repair(&self, slots: &SlotSet);

    /// Records that `peer` has all data that this node had stored at the time `millis`, in milliseconds of the hybrid
    /// logical clock. This node keeps each tombstone until all members are known to have it.
    fn note_agreement(&self, peer: BootId, millis: u64);

    fn boot(&self) -> u64;
}

/// The components of the node that serve peers.
pub struct PeerParts {
    /// Executes reads and writes as an owner.
    pub replica: Arc<Replica>,
    pub wal: Wal,
    /// Executes updates that other nodes forward.
    pub coordinator: Arc<Coordinator>,
    /// Receives published messages, watches and reports of changed keys.
    pub notifications: Arc<Notifications>,
    /// Answers queries about slot configurations, which are the numbered lists of a slot's owners.
    pub slots: Arc<Slots>,
    /// Answers queries about membership and status.
    pub queries: Arc<dyn PeerQueries>,
    pub cpu_share: CpuShare,
    pub clock: Arc<dyn Clock>,
    pub hybrid: Arc<HybridClock>,
    pub security: Arc<PeerSecurity>,
    pub metrics: Arc<Metrics>,
    /// The open connections of the node. Closes idle ones.
    pub connections: OpenConnections,
    /// Id of the cluster. Nodes with another id are rejected.
    pub cluster_id: String,
    /// Settings that must be equal on all nodes. Nodes with other values are rejected.
    pub parameters: String,
    /// Limits the log lines about rejected peers and malformed operations.
    pub log_limiter: LogLimiter,
}

impl PeerParts {
    fn observe(&self, clock: u64) -> bool {
        let observed = self
            .hybrid
            .observe(Stamp::from_raw(clock), self.clock.wall_millis());
        if observed.is_err() {
            self.metrics.hlc_rejected.inc();
        }
        observed.is_ok()
    }

    fn present_clock(&self) -> u64 {
        self.hybrid.now(self.clock.wall_millis()).raw()
    }

    /// Rejects requests that are meant for a previous boot id of this node. This node has lost the data that it had
    /// under that boot id, and the sender would mistake an empty answer for a slot without records.
    fn expect_boot(&self, receiver: u64) -> Result<(), Status> {
        let boot = self.queries.boot();
        if receiver != boot {
            return Err(Status::unavailable(format!(
                "the request is for boot id {receiver:016x}, but this node has boot id {boot:016x}"
            )));
        }
        self.check_recovered()
    }

    /// Rejects requests and links until the node has decided whether it uses the data of its directory.
    ///
    /// # Errors
    /// The node is recovering.
    pub fn check_recovered(&self) -> Result<(), Status> {
        match self.wal.is_recovering() {
            true => Err(Status::unavailable("this node is recovering its data")),
            false => Ok(()),
        }
    }

    /// Waits until replies may be sent, because the write-ahead log has all that they depend on.
    pub async fn commit(&self, ready: ReplyBatches) -> Logged<ReplyBatches> {
        self.with_durable_mark(self.wal.commit(ready).await)
    }

    /// Completes replies after the write of the log. If the log has failed meanwhile, they report an unknown outcome.
    fn with_durable_mark(&self, logged: Logged<ReplyBatches>) -> Logged<ReplyBatches> {
        logged.map(|mut batches| {
            for replies in &mut batches {
                if self.wal.has_failed_since(LogEpoch(replies.durable_mark)) {
                    for reply in &mut replies.replies {
                        *reply = wire::encode_reply(
                            reply.token,
                            OperationReply::Failed(Failure::Broken),
                        );
                    }
                }
                replies.durable_mark = self.wal.durable_mark();
                replies.log_failed = self.wal.has_failure();
            }
            batches
        })
    }

    /// Executes a batch of operations, and appends the replies to `ready` in the same order.
    pub fn handle_batch(&self, batch: peer::Batch, ready: &mut ReplyBatches) {
        let now = self.clock.now();
        self.execute_batch(wire::decode_batch(batch, now.monotonic), now, ready);
    }

    /// Executes a batch that arrived as a frame.
    fn handle_frame(&self, frame: &Bytes, ready: &mut ReplyBatches) -> Result<(), DecodeError> {
        let now = self.clock.now();
        self.execute_batch(wire::read_batch(frame, now.monotonic)?, now, ready);
        Ok(())
    }

    fn execute_batch(&self, batch: wire::ReceivedBatch, now: Now, ready: &mut ReplyBatches) {
        let (trusted, epoch) = (self.observe(batch.clock), self.wal.epoch());
        self.metrics.link_batches.get(Direction::Received).inc();
        let requests = batch.operations.iter();
        let requests = requests.map(|(_, it)| it.as_ref().map_or(1, |it| it.kind.requests()));
        self.metrics
            .link_operations
            .get(Direction::Received)
            .inc_by(requests.sum());
        if batch.has_readers {
            self.coordinator
                .permits
                .note_peer_with_readers(now.monotonic);
        }
        let awaits_permits = !batch.knows_readers
            && !self
                .coordinator
                .permits
                .note_old_release(now.monotonic)
                .is_zero();
        let asks_for_clock = batch.operations.is_empty();
        let (operations, is_addressee) = (batch.operations, batch.receiver == self.queries.boot());
        if let Some(confirmed) = batch.confirmed.filter(|_| trusted && is_addressee) {
            self.coordinator.note_confirmed(confirmed);
        }
        if operations.len() > 1 && trusted {
            let readable = operations.iter().filter_map(|(_, it)| it.as_ref().ok());
            self.replica.prefetch(readable);
        }
        let mut replies = Vec::with_capacity(operations.len());
        let mut reply_bytes = 0;
        for (token, operation) in operations {
            let answer = match operation {
                _ if !trusted => OperationReply::Failed(Failure::Drift),
                // A forward names no root, and may come from another cluster whose member had this address.
                Ok(Operation {
                    kind: Kind::Updates(_) | Kind::Sequence(_) | Kind::Permit(_),
                    ..
                }) if !is_addressee => OperationReply::Failed(Failure::NotFull),
                // The sender repeats the operation, as after a change of owners.
                Ok(Operation {
                    kind:
                        Kind::Write { .. }
                        | Kind::Read { .. }
                        | Kind::Reads { .. }
                        | Kind::Transaction(_),
                    ..
                }) if awaits_permits => OperationReply::Failed(Failure::WrongConfig),
                Ok(operation) => self.execute(operation, now),
                Err(malformed) => {
                    self.log_malformed(malformed, now);
                    OperationReply::Failed(Failure::Broken)
                }
            };
            let reply = wire::encode_reply(token, answer);
            reply_bytes += wire::payload_bytes(&reply);
            replies.push(reply);
            if reply_bytes > REPLY_BYTES_MAX {
                ready.push_back(self.reply_batch(std::mem::take(&mut replies), epoch));
                reply_bytes = 0;
            }
        }
        if asks_for_clock || !replies.is_empty() {
            ready.push_back(self.reply_batch(replies, epoch));
        }
    }

    fn execute(&self, operation: Operation, now: Now) -> OperationReply {
        if let Kind::Updates(_) | Kind::UpdateResults(_) | Kind::Sequence(_) | Kind::Permit(_) =
            operation.kind
        {
            return self.coordinator.receive(operation);
        }
        let (mut reply, staging) = (self.replica.handle(&operation, now), self.replica.staging());
        match (&operation.kind, &mut reply) {
            (Kind::Read { key, .. }, OperationReply::Read(reply)) => {
                wire::sendable_reply(reply, key, staging);
            }
            (Kind::Read { key, .. }, OperationReply::Promised(reply, _)) => {
                wire::sendable_reply(reply, key, staging);
            }
            (Kind::Reads { reads, .. }, OperationReply::Reads(replies)) => {
                for (read, reply) in reads.iter().zip(replies) {
                    wire::sendable_reply(reply, &read.key, staging);
                }
            }
            _ => {}
        }
        reply
    }

    fn log_malformed(&self, error: wire::Malformed, now: Now) {
        if let Some(suppressed) = self.log_limiter.due(now.monotonic) {
            tracing::warn!(%error, suppressed, "received an operation that cannot be decoded");
        }
    }

    fn note_rejected(&self, refused: &AcceptError, from: Option<SocketAddr>) {
        let reason = match refused {
            AcceptError::Plain => PeerRefusal::Plain,
            AcceptError::Untrusted(_) => PeerRefusal::Secret,
            AcceptError::TooManyHandshakes => PeerRefusal::Handshakes,
            AcceptError::Lost(_) => {
                return tracing::debug!(%refused, "a peer connection failed during the handshake");
            }
        };
        self.metrics.peers_refused.get(reason).inc();
        if let Some(suppressed) = self.log_limiter.due(self.clock.monotonic()) {
            tracing::warn!(?from, %refused, suppressed, "rejected a connection to the peer port");
        }
    }

    fn reply_batch(&self, replies: Vec<peer::Reply>, epoch: LogEpoch) -> peer::ReplyBatch {
        self.metrics.link_batches.get(Direction::Sent).inc();
        let wall_millis = self.clock.wall_millis();
        peer::ReplyBatch {
            sender: self.queries.boot(),
            clock: self.hybrid.now(wall_millis).raw(),
            replies,
            wall_millis,
            durable_mark: epoch.0,
            log_failed: false,
            evicts_at_entries: self.replica.evicts_at_entries(),
            is_reader: self.coordinator.permits.is_reader(),
            round_trip_micros: self
                .coordinator
                .round_trip()
                .map_or(0, |it| u32::try_from(it.as_micros()).unwrap_or(u32::MAX)),
        }
    }
}

/// Serves the peer port until `stopped` completes. Then finishes the requests in progress.
pub async fn serve(
    listener: TcpListener,
    parts: Arc<PeerParts>,
    io_threads: IoThreads,
    stopped: impl Future<Output = ()>,
) {
    let open = parts.connections.clone();
    let api = PeerApi {
        parts: Arc::clone(&parts),
    };
    let service = peer_server::PeerServer::new(api)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let service = TowerToHyperService::new(service);
    let service = service_fn(move |request: http::Request<Incoming>| {
        match request.uri().path().starts_with("/shardcache.peer.") {
            true => Either::Left(service.call(request)),
            false => Either::Right(ready(Ok(wrong_port("gossip").into_http()))),
        }
    });
    let serve = |connection: AcceptedConnection, closing| {
        let (service, parts) = (service.clone(), Arc::clone(&parts));
        async move {
            let Some((connection, entry)) = connection.into_stream() else {
                return;
            };
            let from = connection.peer_addr().ok();
            let mut connection = match parts.security.accept(connection, &*parts.clock).await {
                Ok(connection) => connection,
                Err(refused) => return parts.note_rejected(&refused, from),
            };
            let proof = connection.proof();
            let (security, clock) = (Arc::clone(&parts.security), Arc::clone(&parts.clock));
            let served = async move {
                match connection.read_u8().await {
                    Ok(first) if frames::is_framed(first) => {
                        let ended = frames::serve(connection, entry, parts).await;
                        tracing::debug!(?ended, "a link ended");
                    }
                    Ok(first) => {
                        let first = BytesMut::from(&[first][..]);
                        let socket = Socket {
                            stream: connection,
                            entry,
                            first,
                            is_write_vectored: true,
                        };
                        serve_http2(http2(), socket, service, closing).await;
                    }
                    Err(error) => tracing::debug!(%error, "lost a peer connection"),
                }
            };
            tokio::select! {
                biased;
                () = served => {}
                () = PollOnWake::new(security.revoked(proof, &*clock)) => {
                    tracing::info!(
                        ?from,
                        "closed a peer connection: its secret was removed or it is unencrypted"
                    );
                }
            }
        }
    };
    accept(
        listener,
        &open,
        &io_threads,
        "peer connection",
        stopped,
        serve,
    )
    .await;
}

fn http2() -> http2::Builder<TokioExecutor> {
    let mut http2 = connections::http2(TokioExecutor::new());
    http2
        .initial_stream_window_size(8 * 1024 * 1024)
        .initial_connection_window_size(16 * 1024 * 1024)
        .keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE);
    http2
}

// Builds without debug assertions lack `test_nodes`.
#[cfg(test)]
#[cfg(debug_assertions)]
mod tests;
