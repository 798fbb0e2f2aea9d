//! Status of the node and the cluster, for clients, peers and Prometheus.

mod cluster;
mod health;
pub(super) mod history;
mod problems;
pub(super) mod reload;
mod replica_sets;
mod scrape;
mod usage;

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use prost::Message as _;
use shard_cache_membership::{
    handle::Handle,
    identity::{BootId, NodeId},
    replay::Introduction,
    view::{Liveness, Member, View},
};
use shard_cache_proto::{cluster as pb, peer};
use xxhash_rust::xxh3::Xxh3;

use history::Histories;
use reload::Reloader;

use crate::{
    clock::{BoxFuture, Monotonic},
    config::{Config, Console},
    context::NodeContext,
    coordinator::{Coordinator, HotKey},
    frontend::{AdminError, ClusterQueries, NodeHealth},
    hints::PendingHints,
    http::Debugging,
    key::{DATABASES, Key, Slot},
    node::{
        departure::Departure, redis_addresses::address_text, ring_controller::RingControllerHandle,
        seed_failures::SeedFailures,
    },
    overload::Admission,
    peer::PeerQueries,
    repair::Agreements,
    resp::discovery::RedisNode,
    ring::{Ring, RingMember, attachment::Attachment},
    security::Security,
    slot_copy::slots::Slots,
    store::{DatabaseTotals, SlotSet},
    telemetry::{Lookup, Machine, Snapshot},
    transport::{LinkState, PushPull},
    usage::traffic::Traffic,
};

/// A node with shorter round trips is not reported as slow, because a busy machine causes such delays too.
const NAMED_SLOW_MIN: Duration = Duration::from_millis(20);
/// Maximum number of present (alive or suspect) members that a report lists. If there are more, the report lists none,
/// because the total size of all reports would grow with the square of the cluster size.
const ALIVE_NAMED_MAX: usize = 1024;
const HOT_KEYS_MAX: usize = 10;

/// Answers status queries and operator commands.
pub(super) struct NodeStatus {
    /// Name of the node.
    pub(super) name: String,
    /// The settings with which the node started. A reload does not change them.
    pub(super) config: Config,
    pub(super) memory_limit_bytes: u64,
    /// The addresses that the node announces to Redis clients.
    pub(super) redis_node: RedisNode,
    /// Configured seeds at which no node of the cluster answers.
    pub(super) seed_failures: SeedFailures,
    pub(super) membership: Handle,
    pub(super) ring_controller: RingControllerHandle,
    pub(super) context: NodeContext,
    pub(super) security: Security,
    pub(super) slots: Arc<Slots>,
    pub(super) hints: Arc<PendingHints>,
    pub(super) agreements: Agreements,
    pub(super) coordinator: Arc<Coordinator>,
    /// Whether the node has been ready at least once since it started.
    pub(super) has_served: AtomicBool,
    /// Whether the node has at least once been a full owner of all slots that the ring assigned to it.
    pub(super) has_copied: AtomicBool,
    pub(super) admission: Arc<Admission>,
    pub(super) reloader: Reloader,
    pub(super) departure: Departure,
    pub(super) machine: Machine,
    pub(super) started: Monotonic,
    pub(super) histories: Histories,
    pub(super) traffic: Arc<Traffic>,
    /// Takes profiles. Set when the node opens its ports.
    pub(super) debugging: OnceLock<Debugging>,
}

impl NodeStatus {
    pub(super) fn view(&self) -> Arc<View> {
        self.membership.view().borrow().clone()
    }

    pub(super) fn name_of(&self, view: &View, node_id: NodeId) -> String {
        self.context.map.names.of(view, node_id)
    }

    /// Whether an attempt to connect to a member has failed, and none has succeeded since.
    pub(super) fn is_unlinked(&self, node_id: NodeId) -> bool {
        let transport = &self.context.transport;
        transport.reach(node_id) == LinkState::Down && !transport.is_connecting(node_id)
    }

    /// The ids of the members that wait for this node's hints, and its own id while it repairs slots whose hints were dropped.
    fn catching_up(&self) -> Vec<u64> {
        let NodeContext {
            own,
            map,
            transport,
            ..
        } = &self.context;
        let targets = self.hints.targets_or_marked().into_iter();
        let reachable = targets.filter(|it| transport.reach(*it) == LinkState::Up);
        let repairing = map.to_repair.is_pending().then_some(*own);
        reachable.chain(repairing).map(|it| it.0).collect()
    }

    fn uptime(&self) -> Duration {
        self.context.clock.monotonic().saturating_sub(self.started)
    }

    /// The members, except those that are down after a graceful shutdown or `cluster forget`.
    pub(super) fn remembered<'a>(
        &self,
        view: &'a View,
    ) -> impl Iterator<Item = &'a Member> + use<'a> {
        let commands = self
            .ring_controller
            .state_exchange
            .known_commands
            .load_full();
        view.members.iter().filter(move |member| {
            let life = RingMember::of(member);
            member.liveness != Liveness::Down || !(member.has_left() || commands.is_forgotten(life))
        })
    }

    fn owned_ratio(&self) -> f64 {
        self.context.map.ring.load().as_deref().map_or(0.0, |ring| {
            f64::from(ring.owned_slots(self.context.own)) / f64::from(ring.shape().slots)
        })
    }

    fn operations_total(&self) -> u64 {
        let operations = &self.context.metrics.coordinator_operations;
        operations.each().map(|(_, count)| count.get()).sum()
    }

    pub(super) fn member_to_proto(&self, member: &Member) -> pb::Member {
        let ring = self.context.map.ring.load();
        let in_ring = ring.as_deref().is_some_and(|ring| {
            let member = RingMember::of(member);
            ring.members().contains(&member)
        });
        let replica_set = ring
            .as_deref()
            .and_then(|it| it.replica_set(member.node_id));
        let known = pb::Member {
            name: self.name_of(&self.view(), member.node_id),
            node_id: member.node_id.0,
            boot_id: member.boot_id.0,
            liveness: member.liveness.as_str().to_owned(),
            peer_address: member.peer_addr.to_string(),
            in_ring,
            replica_set_id: replica_set.map_or(0, |it| it.0),
            protocol_max: member.protocol_max.into(),
            ..pb::Member::default()
        };
        let Some(record) = member.record.as_deref() else {
            return known;
        };
        pb::Member {
            name: record.name.clone(),
            phase: record.phase.as_str().to_owned(),
            grpc_address: record.grpc_addr.clone(),
            http_address: record.http_addr.clone(),
            zone: record.zone.clone(),
            replica_set: Attachment::decode(&record.attachment)
                .replica_set
                .to_owned(),
            ..known
        }
    }

    /// This node's current configuration (numbered owner list) of the slot. Its owners can differ from those that the
    /// ring assigns to the slot.
    fn slot_configuration(
        &self,
        ring: &Ring,
        view: &View,
        slot: Slot,
    ) -> Option<pb::SlotConfiguration> {
        let snapshot = self.context.map.snapshot.load();
        let configuration = snapshot.configuration(slot)?;
        let owners = configuration.owners();
        let id = configuration.id();
        Some(pb::SlotConfiguration {
            root: id.root,
            number: id.number,
            owners: id.owners,
            current: owners.iter().eq(ring.owners(slot).iter()),
            owner_names: owners
                .iter()
                .map(|owner| self.name_of(view, owner.node_id))
                .collect(),
            full: snapshot.is_full(slot),
        })
    }
}

impl ClusterQueries for NodeStatus {
    fn health(&self) -> NodeHealth {
        let view = self.view();
        let (condition, reason, serves) = self.condition(&view);
        NodeHealth {
            condition,
            reason,
            serves,
            has_copied: self.has_copied(),
            is_recovering: self.ring_controller.node_phase.borrow().recovery.is_some(),
            node: self.name.clone(),
            version: env!("CARGO_PKG_VERSION"),
            members_alive: count(view.present().count()),
            members_known: count(self.remembered(&view).count()),
            ring_hash: self.context.map.ring.load().as_deref().map(Ring::hash),
            entries: self.context.store.stats().entries as u64,
            uptime_seconds: self.uptime().as_secs(),
        }
    }

    fn report(&self) -> pb::NodeReport {
        let view = self.view();
        let health = self.health();
        let stats = self.context.store.stats();
        let hints = self.hints.stats();
        let slots = self.slots.counts();
        let (mode, secrets) = self.security.peers.mode_and_secrets();
        pb::NodeReport {
            slow: self.coordinator.round_trip() >= Some(NAMED_SLOW_MIN)
                && self.coordinator.is_slow(),
            redis_address: address_text(Some(&self.redis_node.address)),
            redis_cluster_address: address_text(self.redis_node.cluster_address.as_ref()),
            redis_sentinel_address: address_text(self.redis_node.sentinel_address.as_ref()),
            status: health.condition.as_str().to_owned(),
            reason: health.reason.clone(),
            version: health.version.to_owned(),
            uptime_seconds: health.uptime_seconds,
            entries: stats.entries as u64,
            memory_bytes: stats.memory_bytes as u64,
            memory_limit_bytes: self.memory_limit_bytes,
            hints_pending: hints.iter().map(|target| target.pending as u64).sum(),
            catching_up: self.catching_up(),
            members_alive: health.members_alive,
            view_hash: format!("{:016x}", view_hash(&view)),
            ring_hash: health.ring_hash_text(),
            owned_ratio: self.owned_ratio(),
            operations_total: self.operations_total(),
            hits_total: self.context.metrics.lookups.get(Lookup::Hit).get(),
            misses_total: self.context.metrics.lookups.get(Lookup::Miss).get(),
            evictions_total: stats.evictions_capacity + stats.evictions_memory,
            slots_unsettled: slots.unsettled as u64,
            slots_wanting: slots.wanting as u64,
            alive: alive(&view),
            hot_keys: hot_keys(self.coordinator.hot_keys(HOT_KEYS_MAX)),
            security: mode.as_str().to_owned(),
            secrets,
            problems: self.problems(),
            protected_entries: self.protected_entries(),
            admits_anonymous: self.admits_anonymous_clients(),
            awaited_members: self.awaited_members(&view),
            has_data_directory: self.config.persistence.dir.is_some(),
            handoff_bytes_total: self.context.metrics.slot_bytes.get(),
        }
    }

    fn status(&self) -> BoxFuture<pb::StatusResponse> {
        let answers = self.ask_members(|_| None);
        Box::pin(async { answers.await.0 })
    }

    fn history(self: Arc<Self>, from_millis: u64) -> BoxFuture<pb::HistoryResponse> {
        Box::pin(async move { self.cluster_history(from_millis).await })
    }

    fn members(&self) -> pb::MembersResponse {
        let view = self.view();
        let ring = self.context.map.ring.load();
        let shape = ring.as_deref().map(Ring::shape);
        pb::MembersResponse {
            members: self
                .remembered(&view)
                .map(|member| self.member_to_proto(member))
                .collect(),
            view_version: view.version,
            slots: shape.map_or(0, |shape| shape.slots.into()),
            replication_factor: shape.map_or(0, |shape| shape.replication_factor.into()),
            key_hash: self.context.map.partitioner.key_hash.as_str().to_owned(),
        }
    }

    fn owners(&self, key: &Key) -> Option<pb::OwnersResponse> {
        let ring = self.context.map.ring.load_full()?;
        let view = self.view();
        let slot = key.slot(self.context.map.partitioner);
        let owners = ring.owners(slot).iter().map(|owner| pb::Owner {
            member: Some(view.member(owner.node_id).map_or_else(
                || pb::Member {
                    name: self.name_of(&view, owner.node_id),
                    ..Default::default()
                },
                |member| self.member_to_proto(member),
            )),
            score: Ring::score(owner.node_id, slot),
            set_score: ring.set_score(owner.node_id, slot),
        });
        Some(pb::OwnersResponse {
            slot: u32::from(slot.0),
            owners: owners.collect(),
            ring_hash: format!("{:016x}", ring.hash()),
            configuration: self.slot_configuration(&ring, &view, slot),
        })
    }

    fn snapshot(&self) -> Snapshot {
        self.figures()
    }

    fn databases(&self) -> [DatabaseTotals; DATABASES as usize] {
        self.context.store.databases()
    }

    fn usage(self: Arc<Self>) -> BoxFuture<pb::UsageResponse> {
        Box::pin(async move { self.cluster_usage().await })
    }
}

impl PeerQueries for NodeStatus {
    fn push_pull(&self, state: PushPull) -> BoxFuture<Result<PushPull, String>> {
        let state_exchange = self.ring_controller.state_exchange.clone();
        Box::pin(async move { state_exchange.answer(&state).await })
    }

    fn introduce(&self, theirs: Introduction) -> BoxFuture<Result<Introduction, String>> {
        let membership = self.membership.clone();
        Box::pin(async move {
            let ours = membership.introduce(theirs).await;
            ours.map_err(|error| error.to_string())
        })
    }

    fn report_to_peer(&self, request: peer::ReportRequest) -> peer::ReportResponse {
        let history = request.history_from_millis.map(|it| self.own_history(it));
        peer::ReportResponse {
            report: self.report().encode_to_vec().into(),
            history: history
                .map(|it| it.encode_to_vec().into())
                .unwrap_or_default(),
            ..peer::ReportResponse::default()
        }
    }

    fn usage_for_peer(self: Arc<Self>) -> BoxFuture<pb::UsageResponse> {
        Box::pin(async move { self.own_usage().await })
    }

    fn drain_for_peer(&self) -> Result<(), AdminError> {
        if self.config.server.http.console != Console::On {
            let name = self.name.clone();
            return Err(AdminError::NoConsole { name });
        }
        tracing::info!("an operator has requested a drain in the console");
        self.departure.request();
        Ok(())
    }

    fn mark_for_repair(&self, slots: &SlotSet) {
        self.context.map.to_repair.mark(slots.iter());
    }

    fn note_agreement(&self, peer: BootId, millis: u64) {
        self.agreements.record(peer, millis);
    }

    fn boot(&self) -> u64 {
        self.context.boot.load(Ordering::Acquire)
    }
}

/// Hash of the present members with their boot ids. Two nodes have the same hash if they see the same members as alive
/// or suspect.
fn view_hash(view: &View) -> u64 {
    let mut hash = Xxh3::new();
    for member in view.present() {
        hash.update(&member.node_id.0.to_le_bytes());
        hash.update(&member.boot_id.0.to_le_bytes());
    }
    hash.digest()
}

fn hot_keys(keys: Vec<HotKey>) -> Vec<pb::HotKey> {
    let message = |HotKey { key, hash, share }| pb::HotKey { key, hash, share };
    keys.into_iter().map(message).collect()
}

/// Ids of the present members. Empty if there are more than [`ALIVE_NAMED_MAX`].
fn alive(view: &View) -> Vec<u64> {
    let mut alive: Vec<u64> = view.present().map(|member| member.node_id.0).collect();
    if alive.len() > ALIVE_NAMED_MAX {
        return Vec::new();
    }
    alive.sort_unstable();
    alive
}

pub(super) fn is_present(view: &View, expected: RingMember) -> bool {
    view.member(expected.node_id)
        .is_some_and(|member| member.liveness.is_present() && member.boot_id == expected.boot_id)
}

fn count(members: usize) -> u32 {
    u32::try_from(members).unwrap_or(u32::MAX)
}
