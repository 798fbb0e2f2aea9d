//! Nodes for the unit tests of this crate and of the peer service. They communicate within the process, and tests set
//! how a peer behaves. Their clock is simulated, and advances only when a task sleeps.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use shard_cache_membership::{
    identity::{BootId, NodeId},
    record::{NodeRecord, Phase},
    view::{Liveness, Member, View},
};
use tokio::sync::watch;

use crate::{
    background::{Budget, CpuShare},
    clock::{BoxFuture, Clock, Monotonic, Now, node_clock::NodeClock},
    clock_skew::PeerClocks,
    cluster_map::ClusterMap,
    context::NodeContext,
    coordinator::{Coordinator, InFlightRequests, Policy, Tuning, UpdateLimits},
    hints::{HintLimits, PendingHints},
    key::{Key, Slot},
    operation::{Failure, Kind, Operation, OperationReply, OwnUpdate},
    replica::Replica,
    ring::{
        Bootstrap, Ring, RingMember, Shape,
        slot::Quorums,
        table::{Question, Reply, SlotTable},
        zone::ZonedMember,
    },
    slot_copy::slots::{OnLoss, Slots},
    slot_set::SlotSet,
    store::{Body, Eviction, Fingerprint, Form, Limits, Lookup, Record, Store, Value},
    survey::{Survey, SurveyKind, SurveyResult},
    sync::{Mutex, lock},
    telemetry::{Metrics, traces::Tracer},
    transport::records,
    transport::{
        CallError, Completions, HintBatch, LinkState, NotSent, Page, PageRequest, PeerHealth,
        PeerTarget, PeerTransport, PushPull, SlotComparison,
    },
    version::{HybridClock, Stamp, Version},
    workers::Workers,
};

/// The node under test. In `TestCluster`, `OWN`, `PEER` and `OTHER` own all slots, and `FORMER` is not in the ring.
pub const OWN: NodeId = NodeId(1);
pub const PEER: NodeId = NodeId(2);
pub const OTHER: NodeId = NodeId(3);
pub const FORMER: NodeId = NodeId(4);
const NODES: [NodeId; 4] = [OWN, PEER, OTHER, FORMER];
/// Number of slots in the rings of [`ring_of`].
pub const SLOTS: u16 = 16;
pub const QUORUMS: Quorums = Quorums {
    replication_factor: 3,
    write_quorum: 2,
};

pub use crate::clock::{EPOCH, LeapClock};

pub fn boot(node: NodeId) -> BootId {
    BootId(10 + node.0)
}

pub fn member(node_id: NodeId) -> RingMember {
    RingMember {
        node_id,
        boot_id: boot(node_id),
    }
}

pub fn ring_of(nodes: &[NodeId]) -> Arc<Ring> {
    let shape = Shape {
        slots: SLOTS,
        replication_factor: 3,
    };
    let bootstrap = Bootstrap {
        formed_millis: 1,
        former: BootId(1),
    };
    let members = nodes.iter().map(|node| member(*node));
    let members = members.map(ZonedMember::without_zone).collect();
    Arc::new(Ring::build(shape, bootstrap, members))
}

pub fn key(name: &str) -> Key {
    Key::new(Bytes::copy_from_slice(name.as_bytes()))
}

/// A record whose version is `ahead` later than [`EPOCH`].
pub fn record(ahead: Duration) -> Record {
    let bytes = Bytes::from_static(b"value");
    Record {
        version: Version::new(Stamp::new(EPOCH + ahead.as_millis() as u64, 0), 7),
        expires_at: None,
        body: Body::Value(Value::of_flat(bytes, Form::Bytes)),
    }
}

/// Creates the entry of a node in a membership view, with the node's initial boot id.
pub fn shown(node_id: NodeId, liveness: Liveness, phase: Phase) -> Member {
    let address = SocketAddr::from(([10, 0, 0, node_id.0 as u8], 7946));
    let record = NodeRecord {
        node_id,
        boot_id: boot(node_id),
        phase,
        ..NodeRecord::of_name(&node_id.to_string())
    };
    Member {
        node_id,
        boot_id: boot(node_id),
        gossip_addr: address,
        peer_addr: address,
        protocol_max: crate::protocol::NEWEST,
        liveness,
        record: Some(Arc::new(record)),
    }
}

/// How a peer responds to operations and surveys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Behaviour {
    Answers,
    /// Applies the operation, but the link breaks before it answers.
    Breaks,
    /// Behaves like `Breaks` for surveys that flush a database, and like `Answers` for everything else.
    BreaksFlushes,
    /// The link breaks after a forwarded update. Behaves like `Answers` for everything else.
    BreaksForwards,
    /// Accepts a forwarded update, and becomes `Unreachable`. Behaves like `Answers` until then.
    CrashesAfterForward,
    /// Never answers.
    Silent,
    /// Applies the operation, but holds the answer in `Peers::late` until the test delivers it.
    Late,
    Unreachable,
    /// The link has just broken. From the time `until` on, the peer answers again if `returns` is true, and is
    /// unreachable otherwise.
    Connecting {
        until: Duration,
        returns: bool,
    },
}

/// State of one node.
struct NodeState {
    store: Arc<Store>,
    hybrid: Arc<HybridClock>,
    map: ClusterMap,
    replica: Arc<Replica>,
}

impl NodeState {
    fn new(slots: u16, tracer: Tracer) -> Self {
        let store = Arc::new(Store::new(Limits {
            capacity_entries: 100_000,
            memory_bytes: 1 << 26,
            tombstone_bytes: 1 << 20,
            tombstone_life_millis: 1 << 40,
            ghosts: 1_000,
            promises: 1_000,
            eviction: Eviction::All,
            policy: crate::store::Policy::S3Fifo,
            slots,
            key_hash: Default::default(),
        }));
        let (hybrid, map) = (
            Arc::new(HybridClock::default()),
            ClusterMap::new(slots.into()),
        );
        let snapshot = Arc::clone(&map.snapshot);
        let replica = Replica::new(Arc::clone(&store), Arc::clone(&hybrid), snapshot);
        Self {
            store,
            hybrid,
            map,
            replica: Arc::new(replica.traced(tracer)),
        }
    }
}

/// All nodes, and the transport between them.
pub struct Peers {
    pub clock: Arc<LeapClock>,
    /// The membership view, which all nodes share.
    view: watch::Sender<Arc<View>>,
    nodes: BTreeMap<NodeId, NodeState>,
    /// The slot state of each node that answers `exchange_slots` calls.
    slots: Mutex<BTreeMap<NodeId, Arc<Slots>>>,
    tracer: Tracer,
    behaviour: Mutex<BTreeMap<NodeId, Behaviour>>,
    /// Receives the answers to operations.
    pub completions: OnceLock<Arc<dyn Completions>>,
    /// Pending answers of peers with `Behaviour::Late`.
    pub late: Mutex<Vec<(u64, OperationReply)>>,
    /// The receiver of each operation that a link may delay, because it was submitted with `is_awaited` set to false.
    pub deferrable: Mutex<Vec<NodeId>>,
    /// How far the clocks of all peers are ahead of the node under test, in milliseconds.
    offset: AtomicI64,
    /// Peers for which `pull_slots`, `compare_slots`, `survey` and `deliver` fail. Operations are not affected.
    broken: Mutex<BTreeSet<NodeId>>,
    delivered: Mutex<Vec<(Monotonic, NodeId, Vec<String>)>>,
    page_requests: Mutex<Vec<(Monotonic, NodeId, u64)>>,
    /// A callback that runs once, after a peer has read the next page of a slot copy.
    after_page: Mutex<Option<Box<dyn FnOnce() + Send>>>,
    repairs: Mutex<Vec<(NodeId, SlotSet)>>,
    agreed: Mutex<Vec<(NodeId, u64)>>,
    /// Peers that reject every batch of hints because of load.
    overloaded: Mutex<BTreeSet<NodeId>>,
    /// Time that a peer takes to accept a batch of hints, in nanoseconds.
    delay: AtomicU64,
}

impl Peers {
    /// Creates nodes that see each other alive, but have no ring yet. The first of `nodes` is the node under test.
    pub fn new(slots: u16, nodes: &[NodeId], clock: Arc<LeapClock>, tracer: Tracer) -> Arc<Self> {
        let active = |node: &NodeId| shown(*node, Liveness::Alive, Phase::Active);
        let view = View {
            version: 1,
            own: nodes[0],
            members: nodes.iter().map(active).collect(),
        };
        let node_state = |node: &NodeId| (*node, NodeState::new(slots, tracer.clone()));
        Arc::new(Self {
            clock,
            view: watch::Sender::new(Arc::new(view)),
            nodes: nodes.iter().map(node_state).collect(),
            slots: Mutex::default(),
            tracer,
            behaviour: Mutex::default(),
            completions: OnceLock::new(),
            late: Mutex::default(),
            deferrable: Mutex::default(),
            offset: AtomicI64::new(0),
            broken: Mutex::default(),
            delivered: Mutex::default(),
            page_requests: Mutex::default(),
            after_page: Mutex::default(),
            repairs: Mutex::default(),
            agreed: Mutex::default(),
            overloaded: Mutex::default(),
            delay: AtomicU64::new(0),
        })
    }

    /// The context of a node, with new metrics.
    pub fn context(self: &Arc<Self>, node: NodeId) -> NodeContext {
        let node_state = &self.nodes[&node];
        NodeContext {
            own: node,
            boot: Arc::new(AtomicU64::new(boot(node).0)),
            process: Arc::new(AtomicU64::new(boot(node).0)),
            rewrites: Arc::default(),
            wal: crate::wal::Wal::default(),
            clock: Arc::clone(&self.clock) as Arc<dyn Clock>,
            node_clock: Arc::new(NodeClock::new(Arc::clone(&self.clock) as Arc<dyn Clock>)),
            hybrid: Arc::clone(&node_state.hybrid),
            clocks: Arc::new(PeerClocks::default()),
            workers: Arc::new(NoTasks),
            map: node_state.map.clone(),
            store: Arc::clone(&node_state.store),
            replica: Arc::clone(&node_state.replica),
            transport: Arc::clone(self) as Arc<dyn PeerTransport>,
            view: self.view.subscribe(),
            metrics: Arc::new(Metrics::new()),
            budget: Budget::ample(),
            cpu_share: CpuShare::idle(Arc::clone(&self.clock) as Arc<dyn Clock>),
            tracer: self.tracer.clone(),
        }
    }

    /// Gives a node the state of a new cluster with this ring.
    pub fn form(&self, node: NodeId, ring: Arc<Ring>) {
        let map = &self.nodes[&node].map;
        let mut table = SlotTable::new(ring.shape().slots, member(node), QUORUMS);
        table.form(&ring);
        map.snapshot.publish(table.snapshot(), |_| {});
        map.ring.store(Some(ring));
        map.changed.notify_waiters();
    }

    /// Sets the members of the view.
    pub fn show(&self, members: Vec<Member>) {
        self.view
            .send_modify(|view| Arc::make_mut(view).members = members);
    }

    /// Creates the `Slots` of a node, which track the configuration of each slot, from `table`, and makes the node
    /// answer `exchange_slots` calls.
    pub fn serve_slots(&self, context: &NodeContext, table: SlotTable) -> Arc<Slots> {
        let hints = hints_of(context, table.snapshot().slots().count() as u16);
        let slots = Arc::new(Slots::new(table, context, hints, OnLoss::Auto));
        lock(&self.slots).insert(context.own, Arc::clone(&slots));
        slots
    }

    /// The result of [`serve_slots`](Self::serve_slots) for a node.
    pub fn slots(&self, node: NodeId) -> Arc<Slots> {
        Arc::clone(&lock(&self.slots)[&node])
    }

    pub fn after_page(&self, event: impl FnOnce() + Send + 'static) {
        *lock(&self.after_page) = Some(Box::new(event));
    }

    pub fn set_behaviour(&self, peer: NodeId, behaviour: Behaviour) {
        lock(&self.behaviour).insert(peer, behaviour);
    }

    fn behaviour(&self, peer: NodeId) -> Behaviour {
        let behaviour = lock(&self.behaviour).get(&peer).copied();
        match behaviour.unwrap_or(Behaviour::Answers) {
            Behaviour::Connecting { until, returns } if until <= self.clock.monotonic() => {
                if returns {
                    Behaviour::Answers
                } else {
                    Behaviour::Unreachable
                }
            }
            behaviour => behaviour,
        }
    }

    fn now_at(&self, peer: NodeId) -> Now {
        let now = self.clock.now();
        let offset = if peer == OWN {
            0
        } else {
            self.offset.load(Ordering::SeqCst)
        };
        Now {
            wall_millis: now.wall_millis.saturating_add_signed(offset),
            ..now
        }
    }

    /// Sets how far the clocks of all peers are ahead of the node under test.
    pub fn set_clocks(&self, ahead_millis: i64) {
        self.offset.store(ahead_millis, Ordering::SeqCst);
    }

    pub fn set_broken(&self, peers: &[NodeId]) {
        *lock(&self.broken) = peers.iter().copied().collect();
    }

    pub fn set_overloaded(&self, peers: &[NodeId]) {
        *lock(&self.overloaded) = peers.iter().copied().collect();
    }

    /// Sets the time that a peer takes to accept a batch of hints.
    pub fn set_delay(&self, delay: Duration) {
        self.delay.store(delay.as_nanos() as u64, Ordering::SeqCst);
    }

    fn answer<T>(&self, peer: NodeId, answer: T) -> BoxFuture<Result<T, CallError>>
    where
        T: Send + 'static,
    {
        let answered = if lock(&self.broken).contains(&peer) {
            Err(CallError::Unreachable {
                reason: "broken".to_owned(),
            })
        } else {
            Ok(answer)
        };
        Box::pin(std::future::ready(answered))
    }

    /// Times and keys of the batches of hints that a peer received.
    pub fn batches_to(&self, peer: NodeId) -> Vec<(Monotonic, Vec<String>)> {
        let delivered = lock(&self.delivered);
        let to_peer = delivered.iter().filter(|(_, to, _)| *to == peer);
        to_peer.map(|(at, _, keys)| (*at, keys.clone())).collect()
    }

    /// Times at which a peer received a hint for a key.
    pub fn sends_of(&self, peer: NodeId, name: &str) -> Vec<Monotonic> {
        let batches = self.batches_to(peer).into_iter();
        batches
            .filter(|(_, keys)| keys.iter().any(|key| key == name))
            .map(|(at, _)| at)
            .collect()
    }

    /// The anti-entropy reports that peers have received, in order. Each entry has the receiving peer and a time in
    /// milliseconds. The report says that the sender has copied everything that the peer held at that time.
    pub fn agreed(&self) -> Vec<(NodeId, u64)> {
        lock(&self.agreed).clone()
    }

    /// The slots that each peer was asked to copy from other owners, because hints for them were dropped.
    pub fn repairs(&self) -> Vec<(NodeId, SlotSet)> {
        lock(&self.repairs).clone()
    }

    /// Times at which a peer was asked for a page of a slot copy.
    pub fn pages_of(&self, peer: NodeId) -> Vec<Monotonic> {
        let page_requests = lock(&self.page_requests);
        let of_peer = page_requests.iter().filter(|(_, of, _)| *of == peer);
        of_peer.map(|(at, _, _)| *at).collect()
    }

    pub fn holds(&self, node: NodeId, name: &str) -> bool {
        let now_millis = self.clock.wall_millis();
        let held = self.nodes[&node].store.peek(&key(name), now_millis);
        matches!(held, Lookup::Hit(_))
    }

    pub fn store(&self, node: NodeId) -> &Arc<Store> {
        &self.nodes[&node].store
    }
}

impl PeerTransport for Peers {
    fn retarget(&self, _targets: &BTreeMap<NodeId, PeerTarget>) {}

    fn submit(
        &self,
        peer: NodeId,
        operation: Operation,
        _now: Now,
        is_awaited: bool,
    ) -> Result<(), NotSent> {
        if !is_awaited {
            lock(&self.deferrable).push(peer);
        }
        let completions = self
            .completions
            .get()
            .expect("set before the first request");
        if let (Kind::Updates(_), Behaviour::BreaksForwards) =
            (&operation.kind, self.behaviour(peer))
        {
            completions.complete(operation.token, OperationReply::Failed(Failure::Broken));
            return Ok(());
        }
        if let (Kind::Updates(_), Behaviour::CrashesAfterForward) =
            (&operation.kind, self.behaviour(peer))
        {
            completions.complete(operation.token, OperationReply::Accepted);
            self.set_behaviour(peer, Behaviour::Unreachable);
            return Ok(());
        }
        // Test peers have no coordinator to execute these operations.
        if let Kind::Updates(_) | Kind::UpdateResults(_) = operation.kind {
            return Err(NotSent::Disconnected);
        }
        let apply = || {
            let replica = &self.nodes[&peer].replica;
            replica.handle(&operation, self.now_at(peer))
        };
        match self.behaviour(peer) {
            Behaviour::Answers
            | Behaviour::BreaksFlushes
            | Behaviour::BreaksForwards
            | Behaviour::CrashesAfterForward => {
                completions.complete(operation.token, apply());
            }
            Behaviour::Breaks => {
                apply();
                completions.complete(operation.token, OperationReply::Failed(Failure::Broken));
            }
            Behaviour::Silent => {}
            Behaviour::Late => lock(&self.late).push((operation.token, apply())),
            Behaviour::Unreachable | Behaviour::Connecting { .. } => {
                return Err(NotSent::Disconnected);
            }
        }
        Ok(())
    }

    fn execute_own(&self, operation: &Operation, _now: Now) -> Option<OperationReply> {
        let replica = &self.nodes[&OWN].replica;
        let answers = self.behaviour(OWN) == Behaviour::Answers;
        answers.then(|| replica.handle(operation, self.now_at(OWN)))
    }

    fn update_own(&self, update: OwnUpdate<'_>) -> bool {
        self.nodes[&OWN].replica.update(update)
    }

    fn reach(&self, peer: NodeId) -> LinkState {
        match self.behaviour(peer) {
            Behaviour::Unreachable | Behaviour::Connecting { .. } => LinkState::Down,
            Behaviour::Answers
            | Behaviour::Breaks
            | Behaviour::BreaksFlushes
            | Behaviour::BreaksForwards
            | Behaviour::CrashesAfterForward
            | Behaviour::Silent
            | Behaviour::Late => LinkState::Up,
        }
    }

    fn is_connecting(&self, peer: NodeId) -> bool {
        matches!(self.behaviour(peer), Behaviour::Connecting { .. })
    }

    fn peer_health(&self, peer: NodeId, _now: Monotonic) -> PeerHealth {
        PeerHealth {
            is_in_own_zone: false,
            has_batch: false,
            is_reader: false,
            reach: self.reach(peer),
            round_trip: Duration::ZERO,
            late_after: None,
        }
    }

    fn push_pull(&self, _: SocketAddr, _: PushPull) -> BoxFuture<Result<PushPull, CallError>> {
        Box::pin(std::future::ready(Err(CallError::NoAddress)))
    }

    fn pull_slots(
        &self,
        peer: RingMember,
        page: PageRequest,
    ) -> BoxFuture<Result<Page, CallError>> {
        let peer = peer.node_id;
        lock(&self.page_requests).push((self.clock.monotonic(), peer, page.cursor));
        let (cursor, bytes_max) = (page.cursor, page.bytes_max);
        let scanned = self.nodes[&peer].replica.scan(
            &page.slots,
            cursor,
            bytes_max,
            &page.held,
            self.now_at(peer),
        );
        let answer = Page {
            records: records::encode(&scanned.records),
            classes: records::encode_classes(&scanned.records),
            references: Vec::new(),
            remnants: scanned.remnants,
            next_cursor: scanned.next_cursor,
        };
        let event = lock(&self.after_page).take();
        if let Some(event) = event {
            event();
        }
        self.answer(peer, answer)
    }

    fn exchange_slots(
        &self,
        peer: RingMember,
        from: RingMember,
        questions: Vec<Question>,
    ) -> BoxFuture<Result<Vec<Reply>, CallError>> {
        let slots = lock(&self.slots).get(&peer.node_id).cloned();
        let answer = |slots: Arc<Slots>| slots.reply_to(from, &questions).1;
        Box::pin(std::future::ready(
            slots.map(answer).ok_or(CallError::NoAddress),
        ))
    }

    fn compare_slots(
        &self,
        peer: RingMember,
        comparison: SlotComparison,
    ) -> BoxFuture<Result<Vec<(Slot, Fingerprint)>, CallError>> {
        let peer = peer.node_id;
        let replica = &self.nodes[&peer].replica;
        replica.take_flushed(&comparison.flushed, self.now_at(peer));
        if comparison.agreed_millis > 0 {
            lock(&self.agreed).push((peer, comparison.agreed_millis));
        }
        let differing = comparison.digests.into_iter().filter_map(|it| {
            let theirs = replica.fingerprint_of(it.slot, it.root)?;
            (theirs.digest != it.digest && !replica.has_same_values(it.slot, it.values))
                .then_some((it.slot, theirs))
        });
        self.answer(peer, differing.collect())
    }

    fn survey(
        &self,
        peer: RingMember,
        survey: Survey,
    ) -> BoxFuture<Result<SurveyResult, CallError>> {
        let peer = peer.node_id;
        if let SurveyKind::RelayedKeys(..) = survey.subject {
            return Box::pin(std::future::ready(Err(CallError::NoAddress)));
        }
        let apply = || {
            let replica = &self.nodes[&peer].replica;
            replica.survey(&survey, self.now_at(peer))
        };
        let reason = "broken".to_owned();
        let is_flush = matches!(survey.subject, SurveyKind::Flush(_));
        match self.behaviour(peer) {
            Behaviour::BreaksForwards | Behaviour::CrashesAfterForward => {
                self.answer(peer, apply())
            }
            Behaviour::BreaksFlushes if !is_flush => self.answer(peer, apply()),
            Behaviour::Answers | Behaviour::Late => self.answer(peer, apply()),
            Behaviour::Breaks | Behaviour::BreaksFlushes => {
                apply();
                Box::pin(std::future::ready(Err(CallError::Unreachable { reason })))
            }
            Behaviour::Silent => Box::pin(std::future::pending()),
            Behaviour::Unreachable | Behaviour::Connecting { .. } => {
                Box::pin(std::future::ready(Err(CallError::Unreachable { reason })))
            }
        }
    }

    fn fetch(
        &self,
        peer: NodeId,
        request: shard_cache_proto::peer::FetchRequest,
    ) -> BoxFuture<Result<shard_cache_proto::peer::FetchResponse, CallError>> {
        if matches!(self.behaviour(peer), Behaviour::Silent) {
            return Box::pin(std::future::pending());
        }
        self.answer(
            peer,
            crate::fetch::serve(self.nodes[&peer].replica.staging(), &request),
        )
    }

    fn deliver(&self, peer: NodeId, delivery: HintBatch) -> BoxFuture<Result<Vec<u32>, CallError>> {
        let batch = records::decode(&delivery.records).expect("records can be decoded");
        let keys = batch
            .iter()
            .map(|(key, _)| String::from_utf8_lossy(key.bytes()).into_owned());
        if !batch.is_empty() {
            lock(&self.delivered).push((self.clock.monotonic(), peer, keys.collect()));
        }
        if !delivery.repair.is_empty() {
            lock(&self.repairs).push((peer, delivery.repair.clone()));
        }
        let delay = Duration::from_nanos(self.delay.load(Ordering::SeqCst));
        drop(self.clock.sleep(delay));
        if lock(&self.broken).contains(&peer) {
            return self.answer(peer, Vec::new());
        }
        if lock(&self.overloaded).contains(&peer) {
            let reason = "overloaded".to_owned();
            return Box::pin(std::future::ready(Err(CallError::Overloaded { reason })));
        }
        let root_of = |_slot| Some(delivery.root);
        let merged = self.nodes[&peer]
            .replica
            .merge(root_of, batch, self.now_at(peer));
        let refused = merged
            .rejected_indexes()
            .map(|place| place as u32)
            .collect();
        self.answer(peer, refused)
    }

    fn notify(
        &self,
        _: NodeId,
        _: shard_cache_proto::peer::NotifyRequest,
    ) -> BoxFuture<Result<shard_cache_proto::peer::NotifyResponse, CallError>> {
        Box::pin(std::future::ready(Err(CallError::NoAddress)))
    }

    fn report(
        &self,
        _: NodeId,
        _: shard_cache_proto::peer::ReportRequest,
    ) -> BoxFuture<Result<shard_cache_proto::peer::ReportResponse, CallError>> {
        Box::pin(std::future::ready(Err(CallError::NoAddress)))
    }

    fn drain(&self, _: NodeId) -> BoxFuture<Result<(), CallError>> {
        Box::pin(std::future::ready(Err(CallError::NoAddress)))
    }
}

/// Drops every task without running it.
struct NoTasks;

impl Workers for NoTasks {
    fn spawn(&self, _name: &'static str, _task: BoxFuture<()>) {}

    fn stop(&self) -> BoxFuture<()> {
        Box::pin(std::future::ready(()))
    }
}

/// A coordinator with low limits for atomic updates.
pub fn coordinator_of(context: &NodeContext) -> Arc<Coordinator> {
    let (hints, snapshot) = (hints_of(context, 1), Arc::clone(&context.map.snapshot));
    let (clock, metrics) = (Arc::clone(&context.clock), Arc::clone(&context.metrics));
    let in_flight =
        InFlightRequests::new(hints, snapshot, clock, Arc::clone(&context.hybrid), metrics);
    coordinator_with(context.clone(), Arc::new(in_flight), 3)
}

pub fn coordinator_with(
    context: NodeContext,
    in_flight: Arc<InFlightRequests>,
    replication_factor: u8,
) -> Arc<Coordinator> {
    let majority = replication_factor / 2 + 1;
    let policy = Policy {
        read_quorum: majority,
        write_quorum: majority,
        replication_factor,
    };
    let tuning = Tuning {
        default_ttl: None,
        hedge_after: Some(Duration::from_millis(5)),
        hedge_ratio: 1.0,
    };
    let updates = UpdateLimits {
        queue_max: 10,
        tries_max: 3,
        values: crate::update::ValueLimits {
            bytes_max: 1000,
            large_bytes: 100,
        },
        decode_function: |_| None,
    };
    Coordinator::new(context, in_flight, policy, tuning, updates)
}

/// Creates an empty store for pending hints, with high limits.
pub fn hints_of(context: &NodeContext, slots: u16) -> Arc<PendingHints> {
    let limits = HintLimits {
        target_bytes_max: 1 << 24,
        total_bytes_max: 1 << 26,
        window_millis: 1 << 40,
    };
    let NodeContext { clock, metrics, .. } = context.clone();
    Arc::new(PendingHints::new(limits, slots.into(), clock, metrics))
}

/// A ring of three nodes, and a further node that is not in the ring.
pub struct TestCluster {
    /// Context of the node under test.
    pub context: NodeContext,
    pub clock: Arc<LeapClock>,
    pub hints: Arc<PendingHints>,
    pub peers: Arc<Peers>,
}

impl Default for TestCluster {
    fn default() -> Self {
        let clock = Arc::new(LeapClock::default());
        let peers = Peers::new(SLOTS, &NODES, Arc::clone(&clock), Tracer::off());
        let ring = ring_of(&[OWN, PEER, OTHER]);
        for node in NODES {
            peers.form(node, Arc::clone(&ring));
        }
        let context = peers.context(OWN);
        Self {
            hints: hints_of(&context, SLOTS),
            context,
            clock,
            peers,
        }
    }
}

impl TestCluster {
    /// Creates the slot state of the node under test. All slots are settled, except for those in `unsettled`.
    pub fn slots(&self, unsettled: &SlotSet) -> Arc<Slots> {
        let mut table = SlotTable::new(SLOTS, member(OWN), QUORUMS);
        table.form(&ring_of(&[OWN, PEER, OTHER]));
        let snapshot = table.snapshot();
        for slot in snapshot.slots().filter(|slot| !unsettled.contains(*slot)) {
            if let Some(configuration) = snapshot.configuration(slot) {
                table.note_settled(slot, configuration);
            }
        }
        self.peers.serve_slots(&self.context, table)
    }

    /// Replaces the member `FORMER` in the view.
    pub fn set_former(&self, former: Member) {
        let mut members = self.context.view.borrow().members.clone();
        members.retain(|member| member.node_id != FORMER);
        members.push(former);
        self.peers.show(members);
    }

    pub fn pending_hints(&self, target: NodeId) -> usize {
        let targets = self.hints.stats().into_iter();
        let mut of_target = targets.filter(|hints| hints.target == target);
        of_target.next().map_or(0, |hints| hints.pending)
    }
}
