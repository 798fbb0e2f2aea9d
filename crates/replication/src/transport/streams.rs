//! The transport: one long-lived connection per peer, with many operations in flight. The *boot id* of a peer is a
//! random number that the peer chooses when it starts or discards its data.
//!
//! Each known peer has a *link*, which queues the operations for this peer. A task per link connects, reads replies,
//! and reconnects with exponential backoff when the connection breaks. Whenever the connection can send more, it sends
//! the queued operations as one batch, up to the size limit of a batch.

mod timers;

use std::{
    collections::BTreeMap,
    future::poll_fn,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use dashmap::DashMap;
use foldhash::fast::FixedState;
use futures_util::StreamExt as _;
use shard_cache_membership::identity::{BootId, NodeId};
use shard_cache_proto::peer;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use crate::{
    clock::{BoxFuture, Clock, Monotonic, Now},
    clock_skew::{PeerClocks, Sample},
    key::Slot,
    operation::{Kind, Operation, OperationReply, OwnUpdate, Substitute},
    receipts::ReceiptRetention,
    replica::Replica,
    ring::{
        RingMember,
        table::{Question, Reply},
    },
    store::{Fingerprint, Value},
    survey::{Survey, SurveyResult},
    telemetry::{
        BreakerState, Direction, LogLimiter, Metrics, PeerRequests, ReplicaOp, ReplicaOutcome,
    },
    transport::{
        CallError, Completions, HintBatch, LinkState, NotSent, Page, PageRequest, PeerHealth,
        PeerTransport, PushPull, SlotComparison,
        deferral::{Deferral, Urgency},
        dial::{Connection, Dialer, LinkConnection},
        flow::{Confirmations, FlowControl},
        label::Label,
        link::{Link, LinkSettings},
        peer_link::{Outgoing, PeerLink, PeerTarget},
        slots, surveys,
        wire::{self, Malformed},
    },
    version::{HybridClock, Stamp},
    wal::{Logged, Wal},
    workers::{PollOnWake, Workers},
};

/// Maximum size of a message between peers, in bytes. Batches are normally far smaller, but a message must have room
/// for the largest key and value, which together can have 8 MiB.
pub const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// First reconnect backoff. It doubles with each attempt.
const RECONNECT_MIN: Duration = Duration::from_millis(20);
/// Minimum interval between two reports of the same peer on `TransportParts::restarted_peers`.
const RESTART_REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout of unary calls to peers.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Settings of the transport.
#[derive(Clone, Debug)]
pub struct StreamTransportConfig {
    /// This node's id. Operations for this id are applied to the node's own store, without a link.
    pub own: NodeId,
    /// The setting `cluster.id`. Peers compare it at push-pull.
    pub cluster_id: String,
    /// The settings that must be equal on all nodes. Peers compare them at push-pull.
    pub parameters: String,
    /// Timeout of an attempt to connect.
    pub connect_timeout: Duration,
    /// If the oldest operation is unanswered for longer than this, the link counts as stalled.
    pub stall_timeout: Duration,
    /// Maximum size of the queue for a peer, in bytes.
    pub queue_bytes_max: usize,
    /// Maximum reconnect backoff.
    pub reconnect_max: Duration,
}

/// The transport over one long-lived connection per peer.
pub struct StreamTransport {
    shared: Arc<Shared>,
    deferral: Arc<Deferral>,
    /// This node's own [`PeerTransport::round_trip_of`] in microseconds, or 0.
    round_trip_micros: AtomicU64,
    /// Uses a fixed hash seed, so that simulations are deterministic.
    peers: DashMap<NodeId, Arc<PeerLink>, FixedState>,
}

/// The components of a node that the transport depends on.
pub struct TransportParts {
    /// The node's current boot id.
    pub boot: Arc<AtomicU64>,
    /// The node's current process id.
    pub process: Arc<AtomicU64>,
    /// Decides how long the node's store keeps receipts.
    pub retention: Arc<ReceiptRetention>,
    pub clock: Arc<dyn Clock>,
    /// Runs the tasks of links.
    pub workers: Arc<dyn Workers>,
    pub dialer: Arc<dyn Dialer>,
    /// The hybrid logical clock. All batches include its time.
    pub hybrid: Arc<HybridClock>,
    /// Tracks how far the clock of each peer differs from this node's clock.
    pub clocks: Arc<PeerClocks>,
    /// Executes operations for the node itself.
    pub replica: Arc<Replica>,
    pub wal: Wal,
    /// Receives the answers to operations.
    pub completions: Arc<dyn Completions>,
    pub metrics: Arc<Metrics>,
    /// Receives the addresses of restarted peers. A restart shows when a peer answers with another boot id than gossip
    /// reports. The task that reads this channel then exchanges the membership state with the peer. Without this
    /// exchange, the peer may not know any members until the failure detector has removed its old boot id.
    pub restarted_peers: mpsc::Sender<SocketAddr>,
}

struct Shared {
    config: StreamTransportConfig,
    node: TransportParts,
    flow: Arc<FlowControl>,
    /// Metrics of operations for the node itself.
    own_requests: Arc<PeerRequests>,
    /// Limits warnings about invalid answers. Each invalid answer closes the link, which then reconnects.
    warnings: LogLimiter,
    /// Set by an answer that reports a failed log, and cleared by the monitor.
    has_failed_logs: AtomicBool,
}

/// A method of the peer service.
type Method<Q, R> = fn(Box<dyn Connection>, Q) -> BoxFuture<Result<R, Status>>;

impl StreamTransport {
    /// Creates a transport without peers.
    #[must_use]
    pub fn new(config: StreamTransportConfig, transport_parts: TransportParts) -> Self {
        Self {
            shared: Arc::new(Shared {
                own_requests: transport_parts.metrics.peers.of(config.own),
                flow: Arc::new(FlowControl {
                    confirmations: Confirmations::new(
                        Arc::clone(&transport_parts.retention),
                        Arc::clone(&transport_parts.process),
                    ),
                    ..FlowControl::default()
                }),
                config,
                node: transport_parts,
                warnings: LogLimiter::default(),
                has_failed_logs: AtomicBool::new(false),
            }),
            deferral: Arc::default(),
            round_trip_micros: AtomicU64::new(0),
            peers: DashMap::with_hasher(FixedState::default()),
        }
    }

    fn target(&self, peer: NodeId) -> Result<PeerTarget, CallError> {
        let peer = self.peers.get(&peer).ok_or(CallError::NoAddress)?;
        Ok(peer.target)
    }

    /// Calls a peer. `request` creates the request when the returned future is first polled.
    fn call<Q, R, T>(
        &self,
        peer: NodeId,
        request: impl FnOnce(&Shared, PeerTarget) -> Q + Send + 'static,
        method: Method<Q, R>,
        decode: impl FnOnce(R) -> Result<T, CallError> + Send + 'static,
    ) -> BoxFuture<Result<T, CallError>>
    where
        Q: Send + 'static,
        R: Send + 'static,
        T: 'static,
    {
        let (shared, target) = (Arc::clone(&self.shared), self.target(peer));
        Box::pin(async move {
            let target = target?;
            let request = shared.node.wal.write(request(&shared, target));
            decode(shared.call(target.address, method, request).await?)
        })
    }

    /// Queues operations for a peer. Returns those that were not queued.
    fn queue(
        &self,
        peer: &PeerLink,
        operations: impl IntoIterator<Item = Operation>,
        now: Now,
        urgency: Urgency,
    ) -> Vec<(u64, NotSent)> {
        let submitted = peer.link.submit(operations, now.monotonic, urgency);
        if submitted.needs_timer {
            self.deferral.want_flush();
        }
        for (_token, refusal) in &submitted.refused {
            if let NotSent::QueueFull { .. } = refusal {
                self.shared.node.metrics.link_queue_full.inc();
            }
        }
        submitted.refused
    }
}

impl PeerTransport for StreamTransport {
    fn queued_bytes(&self) -> usize {
        self.peers.iter().map(|it| it.link.queued_bytes()).sum()
    }

    fn flow_control(&self) -> Arc<FlowControl> {
        Arc::clone(&self.shared.flow)
    }

    fn retarget(&self, targets: &BTreeMap<NodeId, PeerTarget>) {
        (self.deferral).set_peers(targets.len(), self.shared.config.stall_timeout);
        self.peers.retain(|node_id, peer| {
            let kept = targets.get(node_id) == Some(&peer.target);
            if !kept {
                peer.closed.cancel();
            }
            kept
        });
        for (node_id, target) in targets {
            if *node_id == self.shared.config.own || self.peers.contains_key(node_id) {
                continue;
            }
            let peer = Arc::new(PeerLink {
                node_id: *node_id,
                link: Link::new(
                    LinkSettings {
                        want_flush: {
                            let deferral = Arc::clone(&self.deferral);
                            Box::new(move || deferral.want_flush())
                        },
                        own: self.shared.config.own,
                        queue_bytes_max: self.shared.config.queue_bytes_max,
                        stall_timeout: self.shared.config.stall_timeout,
                    },
                    self.shared.node.metrics.peers.of(*node_id),
                ),
                target: *target,
                has_ended: AtomicBool::new(false),
                is_connecting: AtomicBool::new(true),
                is_reader: AtomicBool::new(false),
                has_failed_log: AtomicBool::new(false),
                evicts_at_entries: AtomicU64::new(0),
                renewal: Notify::new(),
                reconnect_now: Notify::new(),
                closed: CancellationToken::new(),
            });
            self.peers.insert(*node_id, Arc::clone(&peer));
            let shared = Arc::clone(&self.shared);
            self.shared
                .node
                .workers
                .spawn("peer link", Box::pin(shared.run_link(peer)));
        }
    }

    fn set_own_zone(&self, members: &std::collections::BTreeSet<NodeId>) {
        for peer in &self.peers {
            (peer.link.is_in_own_zone).store(members.contains(&peer.node_id), Ordering::Relaxed);
        }
    }

    fn has_failed_logs(&self) -> bool {
        self.shared.has_failed_logs.load(Ordering::Relaxed)
    }

    fn has_failed_log(&self, peer: NodeId) -> bool {
        let peer = self.peers.get(&peer);
        peer.is_some_and(|peer| peer.has_failed_log.load(Ordering::Relaxed))
    }

    fn evicts_at_entries(&self, peer: NodeId) -> Option<u64> {
        Some(
            self.peers
                .get(&peer)?
                .evicts_at_entries
                .load(Ordering::Relaxed),
        )
        .filter(|it| *it > 0)
    }

    fn renew(&self) {
        for peer in &self.peers {
            peer.renewal.notify_one();
        }
    }

    fn submit(
        &self,
        peer: NodeId,
        mut operation: Operation,
        now: Now,
        is_awaited: bool,
    ) -> Result<(), NotSent> {
        let shared = &self.shared;
        if peer == shared.config.own {
            let answer = shared.execute_own(&operation, now);
            shared.node.completions.complete(operation.token, answer);
            return Ok(());
        }
        shared.make_sendable(&mut operation);
        let peer = self.peers.get(&peer).ok_or(NotSent::Disconnected)?;
        let urgency = self.deferral.urgency_of(&operation, is_awaited);
        match self.queue(&peer, [operation], now, urgency).pop() {
            Some((_token, refusal)) => Err(refusal),
            None => Ok(()),
        }
    }

    fn execute_own(&self, operation: &Operation, now: Now) -> Option<OperationReply> {
        Some(self.shared.execute_own(operation, now))
    }

    fn update_own(&self, update: OwnUpdate<'_>) -> bool {
        let is_updated = self.shared.node.replica.update(update);
        if is_updated {
            let ended = (ReplicaOp::Write, ReplicaOutcome::Ok);
            self.shared.own_requests.ended.get(ended).inc();
        }
        is_updated
    }

    fn submit_together(
        &self,
        peer: NodeId,
        mut operations: Vec<Operation>,
        now: Now,
        is_awaited: bool,
    ) -> Vec<u64> {
        if operations.is_empty() {
            return Vec::new();
        }
        (operations.iter_mut()).for_each(|it| self.shared.make_sendable(it));
        let Some(peer) = self.peers.get(&peer) else {
            return operations.iter().map(|it| it.token).collect();
        };
        let refused = self.queue(&peer, operations, now, self.deferral.urgency(is_awaited));
        let refused = refused.into_iter();
        refused.map(|(token, _refusal)| token).collect()
    }

    fn reach(&self, peer: NodeId) -> LinkState {
        if peer == self.shared.config.own {
            return LinkState::Up;
        }
        self.peers
            .get(&peer)
            .map_or(LinkState::Down, |peer| peer.link.reach())
    }

    fn has_ended(&self, peer: NodeId) -> bool {
        let peer = self.peers.get(&peer);
        peer.is_some_and(|peer| peer.has_ended.load(Ordering::Relaxed))
    }

    fn reconnect_now(&self, peer: NodeId) {
        if let Some(peer) = self.peers.get(&peer) {
            peer.reconnect_now.notify_waiters();
        }
    }

    fn is_connecting(&self, peer: NodeId) -> bool {
        let peer = self.peers.get(&peer);
        peer.is_some_and(|peer| {
            peer.link.reach() == LinkState::Down && peer.is_connecting.load(Ordering::Relaxed)
        })
    }

    fn peer_health(&self, peer: NodeId, now: Monotonic) -> PeerHealth {
        let of = |reach| PeerHealth {
            reach,
            round_trip: Duration::ZERO,
            late_after: None,
            has_batch: false,
            is_in_own_zone: false,
            is_reader: false,
        };
        if peer == self.shared.config.own {
            return of(LinkState::Up);
        }
        let peer = self.peers.get(&peer);
        peer.map_or(of(LinkState::Down), |peer| PeerHealth {
            is_reader: peer.is_reader.load(Ordering::Relaxed),
            ..peer.link.peer_health(now)
        })
    }

    fn round_trip_of(&self, node: NodeId) -> Option<Duration> {
        match node == self.shared.config.own {
            true => known_micros(self.round_trip_micros.load(Ordering::Relaxed)),
            false => self.peers.get(&node)?.link.round_trips().1,
        }
    }

    fn push_pull(
        &self,
        address: SocketAddr,
        offer: PushPull,
    ) -> BoxFuture<Result<PushPull, CallError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            let request = peer::PushPullRequest {
                cluster_id: shared.config.cluster_id.clone(),
                parameters: shared.config.parameters.clone(),
                members: offer.members,
                ring: offer.ring,
                orders: offer.commands,
                recovery: offer.recovery,
                affiliation: offer.affiliation,
                clock: shared.hybrid_now(),
            };
            let sent_at = shared.node.clock.monotonic();
            // Membership must not wait for a hung disk. A node that loses an unwritten ring gets it from its peers.
            let request = Logged::independent(request);
            let response = shared.call(address, Connection::push_pull, request).await?;
            if !response.ring.is_empty() {
                let now = shared.node.clock.now();
                let round_trip = now.monotonic.saturating_sub(sent_at);
                let peer_millis = Stamp::from_raw(response.clock).millis();
                shared
                    .node
                    .clocks
                    .observe_ring(peer_millis, now, round_trip);
            }
            Ok(PushPull {
                members: response.members,
                ring: response.ring,
                commands: response.orders,
                recovery: response.recovery,
                affiliation: response.affiliation,
            })
        })
    }

    fn pull_slots(
        &self,
        peer: RingMember,
        page: PageRequest,
    ) -> BoxFuture<Result<Page, CallError>> {
        let request = move |shared: &Shared, _: PeerTarget| peer::PullSlotsRequest {
            sender: shared.node.boot.load(Ordering::Acquire),
            receiver: peer.boot_id.0,
            slots: Bytes::from(page.slots.to_bytes()),
            cursor: page.cursor,
            bytes_max: u32::try_from(page.bytes_max).unwrap_or(u32::MAX),
            held: page.held.terms().to_vec(),
            accepts_trees: true,
        };
        self.call(peer.node_id, request, Connection::pull_slots, |response| {
            Ok(Page {
                remnants: wire::decode_remnants(&response),
                references: wire::decode_references(&response.references),
                records: response.records,
                classes: response.classes,
                next_cursor: response.next_cursor,
            })
        })
    }

    fn exchange_slots(
        &self,
        peer: RingMember,
        from: RingMember,
        questions: Vec<Question>,
    ) -> BoxFuture<Result<Vec<Reply>, CallError>> {
        let request = move |shared: &Shared, _: PeerTarget| {
            slots::encode_questions(from, peer.boot_id, shared.hybrid_now(), &questions)
        };
        let shared = Arc::clone(&self.shared);
        let link = self.peers.get(&peer.node_id).map(|it| Arc::clone(&it));
        let decode = move |response: peer::ExchangeSlotsResponse| {
            if let Some(link) = link {
                (link.evicts_at_entries).store(response.evicts_at_entries, Ordering::Relaxed);
            }
            if let Some(seal) = response.seal.map(wire::decode_ballot) {
                shared
                    .node
                    .replica
                    .adopt_seal(seal, shared.node.clock.now());
            }
            let (sender, replies) = slots::decode_replies(response)?;
            if sender != peer {
                return Err(CallError::Malformed {
                    reason: format!(
                        "node {} answered with boot id {}",
                        sender.node_id, sender.boot_id
                    ),
                });
            }
            Ok(replies)
        };
        self.call(peer.node_id, request, Connection::exchange_slots, decode)
    }

    fn compare_slots(
        &self,
        peer: RingMember,
        comparison: SlotComparison,
    ) -> BoxFuture<Result<Vec<(Slot, Fingerprint)>, CallError>> {
        let request = move |shared: &Shared, _: PeerTarget| {
            let digests = comparison.digests.iter();
            peer::CompareSlotsRequest {
                sender: shared.node.boot.load(Ordering::Acquire),
                receiver: peer.boot_id.0,
                clock: shared.hybrid_now(),
                slots: digests.clone().map(|it| u32::from(it.slot.0)).collect(),
                roots: digests.clone().map(|it| it.root).collect(),
                digests: digests.clone().map(|it| it.digest).collect(),
                value_digests: digests.clone().map(|it| it.values.digest).collect(),
                marked: digests.map(|it| it.values.has_mark).collect(),
                agreed_millis: comparison.agreed_millis,
                flushed: wire::encode_flushed(&comparison.flushed),
            }
        };
        let decode = |response: peer::CompareSlotsResponse| {
            let fingerprints = response.digests.into_iter().zip(response.ghosts);
            let fingerprints = fingerprints.map(|(digest, ghosts)| Fingerprint { digest, ghosts });
            let differing = response.slots.into_iter().zip(fingerprints);
            let known = differing
                .filter_map(|(slot, theirs)| Some((Slot(u16::try_from(slot).ok()?), theirs)));
            Ok(known.collect())
        };
        self.call(peer.node_id, request, Connection::compare_slots, decode)
    }

    fn survey(
        &self,
        peer: RingMember,
        survey: Survey,
    ) -> BoxFuture<Result<SurveyResult, CallError>> {
        let slots = survey.slots.len();
        let request = move |shared: &Shared, _: PeerTarget| peer::SurveyRequest {
            sender: shared.node.boot.load(Ordering::Acquire),
            receiver: peer.boot_id.0,
            clock: shared.hybrid_now(),
            knows_readers: true,
            ..surveys::encode(&survey)
        };
        self.call(peer.node_id, request, Connection::survey, move |response| {
            Ok(surveys::decode_result(response, slots)?)
        })
    }

    fn fetch(
        &self,
        peer: NodeId,
        request: peer::FetchRequest,
    ) -> BoxFuture<Result<peer::FetchResponse, CallError>> {
        self.call(peer, move |_, _| request, Connection::fetch, Ok)
    }

    fn deliver(&self, peer: NodeId, delivery: HintBatch) -> BoxFuture<Result<Vec<u32>, CallError>> {
        let request = move |shared: &Shared, target: PeerTarget| peer::DeliverRequest {
            sender: shared.node.boot.load(Ordering::Acquire),
            receiver: target.boot_id.0,
            clock: shared.hybrid_now(),
            root: delivery.root,
            records: delivery.records,
            classes: delivery.classes,
            repair: Bytes::from(delivery.repair.to_bytes()),
        };
        self.call(peer, request, Connection::deliver, |response| {
            Ok(response.refused)
        })
    }

    fn notify(
        &self,
        peer: NodeId,
        request: peer::NotifyRequest,
    ) -> BoxFuture<Result<peer::NotifyResponse, CallError>> {
        let request = move |_: &Shared, target: PeerTarget| peer::NotifyRequest {
            receiver: target.boot_id.0,
            ..request
        };
        self.call(peer, request, Connection::notify, Ok)
    }

    fn report(
        &self,
        peer: NodeId,
        request: peer::ReportRequest,
    ) -> BoxFuture<Result<peer::ReportResponse, CallError>> {
        if request.history_from_millis.is_none() {
            return self.call(peer, move |_, _| request, Connection::report, Ok);
        }
        let (shared, target) = (Arc::clone(&self.shared), self.target(peer));
        Box::pin(async move {
            let connection = shared.node.dialer.dial_polled(target?.address);
            shared.call_on(connection, |it| it.report(request)).await
        })
    }

    fn drain(&self, peer: NodeId) -> BoxFuture<Result<(), CallError>> {
        let request = |_: &Shared, target: PeerTarget| peer::DrainRequest {
            receiver: target.boot_id.0,
        };
        self.call(peer, request, Connection::drain, |_| Ok(()))
    }
}

impl Shared {
    /// Replaces the tree of a write by a reference if it is large.
    #[inline]
    fn make_sendable(&self, operation: &mut Operation) {
        if let Kind::Write {
            record,
            substitute: substitute @ None,
            ..
        } = &mut operation.kind
            && let Some(Value::Tree(_)) = record.value()
            && self.node.replica.staging().large_tree(record).is_some()
        {
            *substitute = Some(Arc::new(Substitute::Reference(self.config.own)));
        }
    }

    /// Executes an operation on the node's own store.
    fn execute_own(&self, operation: &Operation, now: Now) -> OperationReply {
        let answer = self.node.replica.handle(operation, now);
        Label::of(operation).count(&answer, &self.own_requests);
        answer
    }

    /// Connects and serves the link, and reconnects when it breaks, until the link is removed.
    async fn run_link(self: Arc<Self>, peer: Arc<PeerLink>) {
        let mut pause = RECONNECT_MIN;
        loop {
            let mut session = peer.link.open();
            let ended = tokio::select! {
                biased;
                () = PollOnWake::new(peer.closed.cancelled()) => true,
                served = self.serve_link(&peer, &mut session) => {
                    peer.is_connecting.store(served, Ordering::Relaxed);
                    if served {
                        pause = RECONNECT_MIN;
                    }
                    false
                }
            };
            let was_up = peer.link.reach() != LinkState::Down;
            for (token, failure) in peer.link.close(session) {
                let answer = OperationReply::Failed(failure);
                self.node.completions.complete(token, answer);
            }
            if was_up {
                self.node
                    .metrics
                    .breaker_transitions
                    .get(BreakerState::Open)
                    .inc();
            }
            if ended {
                return;
            }
            tokio::select! {
                biased;
                () = peer.closed.cancelled() => return,
                () = peer.reconnect_now.notified() => {}
                () = self.node.clock.sleep(pause) => {}
            }
            pause = (pause * 2).min(self.config.reconnect_max);
        }
    }

    /// Connects and handles replies until the connection breaks. On [`PeerTransport::renew`], replaces the connection
    /// without an interruption. Returns false if it could not connect.
    async fn serve_link(&self, peer: &Arc<PeerLink>, session: &mut u64) -> bool {
        let Some(connection) = self.dial_link(peer).await else {
            return false;
        };
        let mut replies = connection(self.outgoing(peer, *session));
        peer.link.accept(*session);
        self.node
            .metrics
            .breaker_transitions
            .get(BreakerState::Closed)
            .inc();
        let mut last_reported = None;
        // The attempt to open a new connection, while the current one is still in use.
        let mut renewal: Option<Pin<Box<dyn Future<Output = _> + Send + '_>>> = None;
        let mut successor = None;
        let mut wanted = PollOnWake::new(peer.renewal.notified());
        loop {
            tokio::select! {
                biased;
                next = replies.next() => {
                    let is_usable = next
                        .is_some_and(|batch| self.take_batch(peer, batch, &mut last_reported));
                    if !is_usable {
                        return true;
                    }
                }
                () = &mut wanted, if renewal.is_none() && successor.is_none() => {
                    wanted = PollOnWake::new(peer.renewal.notified());
                    renewal = Some(Box::pin(self.dial_link(peer)));
                }
                connected = poll_fn(|context| match &mut renewal {
                    Some(renewal) => renewal.as_mut().poll(context),
                    None => Poll::Pending,
                }) => {
                    renewal = None;
                    successor = connected;
                    if successor.is_some() {
                        peer.link.pause(*session);
                    }
                }
            }
            if successor.is_some()
                && let Some(next) = peer.link.replace(*session)
                && let Some(connection) = successor.take()
            {
                *session = next;
                replies = connection(self.outgoing(peer, next));
            }
        }
    }

    async fn dial_link(&self, peer: &PeerLink) -> Option<LinkConnection> {
        let dialed = tokio::select! {
            biased;
            dialed = self.node.dialer.dial_link(peer.target.address) => Some(dialed),
            () = self.node.clock.sleep(self.config.connect_timeout) => None,
        };
        let has_ended = matches!(dialed, Some(Err(CallError::Ended)));
        peer.has_ended.store(has_ended, Ordering::Relaxed);
        dialed?.ok()
    }

    fn outgoing(&self, peer: &Arc<PeerLink>, session: u64) -> Outgoing {
        let node = &self.node;
        Outgoing {
            peer: Arc::clone(peer),
            session,
            clock: Arc::clone(&node.clock),
            hybrid: Arc::clone(&node.hybrid),
            metrics: Arc::clone(&node.metrics),
            wal: node.wal.clone(),
            staging: Arc::clone(node.replica.staging()),
            grantor: Arc::clone(node.replica.grantor()),
            own: self.config.own,
            sender: node.boot.load(Ordering::Acquire),
            flow: Arc::clone(&self.flow),
            confirmed_millis: AtomicU64::new(0),
        }
    }

    /// Handles a batch of replies. Returns whether the connection is still usable.
    fn take_batch(
        &self,
        peer: &PeerLink,
        batch: peer::ReplyBatch,
        last_reported: &mut Option<Monotonic>,
    ) -> bool {
        if batch.sender != peer.target.boot_id.0 {
            self.report_restart(peer.target.address, last_reported);
        }
        (self.node.wal).note_mark(BootId(batch.sender), batch.durable_mark);
        (peer.evicts_at_entries).store(batch.evicts_at_entries, Ordering::Relaxed);
        (peer.has_failed_log).store(batch.log_failed, Ordering::Relaxed);
        (peer.is_reader).store(batch.is_reader, Ordering::Relaxed);
        if batch.log_failed {
            self.has_failed_logs.store(true, Ordering::Relaxed);
        }
        let handled = self.take_replies(peer, batch);
        if let Err(error) = &handled
            && let Some(suppressed) = self.warnings.due(self.node.clock.monotonic())
        {
            let peer = peer.target.address;
            tracing::warn!(%peer, %error, suppressed, "closing the link to a peer after an invalid answer");
        }
        handled.is_ok()
    }

    /// Sends the address of a restarted peer to `restarted_peers`, at most once per [`RESTART_REPORT_INTERVAL`].
    fn report_restart(&self, address: SocketAddr, last_reported: &mut Option<Monotonic>) {
        let now = self.node.clock.monotonic();
        if last_reported.is_none_or(|last| now.saturating_sub(last) >= RESTART_REPORT_INTERVAL) {
            // If the channel is full, the next batch of replies triggers the report again.
            if self.node.restarted_peers.try_send(address).is_ok() {
                *last_reported = Some(now);
            }
        }
    }

    fn take_replies(&self, peer: &PeerLink, batch: peer::ReplyBatch) -> Result<(), Malformed> {
        let now = self.node.clock.now();
        if self
            .node
            .hybrid
            .observe(Stamp::from_raw(batch.clock), now.wall_millis)
            .is_err()
        {
            self.node.metrics.hlc_rejected.inc();
        }
        self.node
            .metrics
            .link_batches
            .get(Direction::Received)
            .inc();
        let published = known_micros(batch.round_trip_micros.into());
        if batch.is_reader {
            self.node.replica.chains().note_reader(now.monotonic);
        }
        let mut malformed = None;
        let answers = batch.replies.into_iter().map_while(|reply| {
            let answer = wire::decode_reply(reply);
            answer.map_err(|error| malformed = Some(error)).ok()
        });
        let round_trip = peer
            .link
            .record_replies(answers, now.monotonic, |answers| {
                self.node.completions.complete_together(answers);
            })?;
        if let Some(malformed) = malformed {
            return Err(malformed);
        }
        if round_trip.is_some() {
            peer.link.note_published(published);
        }
        // On the wire, 0 means that the peer's wall clock is unknown.
        if let Some(round_trip) = round_trip.filter(|_| batch.wall_millis > 0) {
            let sample = Sample::of_reply(batch.wall_millis, now, round_trip);
            self.node
                .clocks
                .observe(peer.node_id, sample, now.monotonic);
        }
        Ok(())
    }

    /// The current time of the hybrid clock, encoded for a message.
    fn hybrid_now(&self) -> u64 {
        let node = &self.node;
        node.hybrid.now(node.clock.wall_millis()).raw()
    }

    async fn call<Q, R>(
        &self,
        address: SocketAddr,
        method: Method<Q, R>,
        request: Logged<Q>,
    ) -> Result<R, CallError> {
        let send = |connection| method(connection, request.into_inner());
        self.call_on(self.node.dialer.dial(address), send).await
    }

    async fn call_on<R>(
        &self,
        connection: BoxFuture<Result<Box<dyn Connection>, CallError>>,
        request: impl FnOnce(Box<dyn Connection>) -> BoxFuture<Result<R, Status>>,
    ) -> Result<R, CallError> {
        let exchange = async { request(connection.await?).await.map_err(call_error) };
        tokio::select! {
            biased;
            answered = exchange => answered,
            () = self.node.clock.sleep(CALL_TIMEOUT) => {
                Err(CallError::Unreachable { reason: format!("no answer within {CALL_TIMEOUT:?}") })
            }
        }
    }
}

fn known_micros(micros: u64) -> Option<Duration> {
    (micros > 0).then(|| Duration::from_micros(micros))
}

pub(super) fn call_error(status: Status) -> CallError {
    match status.code() {
        Code::FailedPrecondition | Code::PermissionDenied | Code::InvalidArgument => {
            CallError::Refused {
                reason: status.message().to_owned(),
            }
        }
        Code::ResourceExhausted => CallError::Overloaded {
            reason: status.message().to_owned(),
        },
        code => CallError::Unreachable {
            reason: format!("{code:?}: {}", status.message()),
        },
    }
}
