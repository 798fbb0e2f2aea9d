//! Maintains the ring of this node: follows the membership view, forms or adopts the first ring, copies this node's
//! slots before it enters the ring, and announces its phase (joining, active or leaving). One task owns the roster,
//! which decides which members are in the ring. `docs/glossary.md` defines terms such as
//! boot id and slot configuration.

mod commands;
mod other_rings;
mod postponement;
mod recovery;
mod saved_ring;
mod unconfirmed;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use rand::{SeedableRng as _, rngs::StdRng};
use shard_cache_membership::{
    handle::Handle,
    identity::{BootId, NodeId},
    record::Phase,
    view::{Member, View},
};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use self::{
    postponement::{Expected, Postponement},
    recovery::Waiting,
    unconfirmed::Unconfirmed,
};
use super::{
    data_directory::DataDirectory,
    duplicate_node::DuplicateNode,
    push_pull::{NodePhase, PushPulls, RecoveryPhase, RingOffer, StateExchange, StateReceivers},
    ring_gate::{RingGate, oldest_announced},
};
use crate::{
    clock::{Clock as _, Monotonic, node_clock::difference, until_tick},
    context::NodeContext,
    hints::PendingHints,
    key::KeyHash,
    removal::{Removed, remove},
    repair::Agreements,
    ring::{
        Bootstrap, Ring, RingMember,
        affiliation::{Affiliation, Peer, Stage},
        attachment::Attachment,
        operator_commands::OperatorCommands,
        roster::{
            AdoptError, DatedRoster, RECOVERING, Roster, RosterEffect, RosterState,
            members_in_phase,
        },
        slot::Quorums,
        zone::{ReplicaSetId, ZoneId, ZonedMember},
    },
    slot_copy::{
        pull::{Pull, PullPlan, PullProgress},
        slots::Slots,
    },
    telemetry::{RemovalReason, StartOutcome},
    transport::{LinkState, PeerTarget},
    version::{DRIFT_MAX_MILLIS, Stamp},
    wal::SavedRing,
};

/// Maximum interval between two updates of the roster. Each update publishes how long members have been absent, so that
/// a node that adopts the ring gets current values.
const TICK: Duration = Duration::from_millis(500);
/// Interval of push-pulls (exchanges of the full member state) with all present (alive or suspect) members.
///
/// These push-pulls run only while the ring includes some members that are down and excludes other members that are
/// down. Nodes may then disagree about which of these members belong in the ring.
const CHOICE_SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// If all members of the ring have lost their data, the node waits this long before it abandons the ring.
const VOID_WAIT: Duration = Duration::from_secs(2);

/// Interface of the ring controller for other components.
#[derive(Clone)]
pub(super) struct RingControllerHandle {
    /// Provides the state of this node, and processes received states.
    pub(super) state_exchange: StateExchange,
    pub(super) node_phase: watch::Receiver<NodePhase>,
}

/// Dependencies of the ring controller.
pub(super) struct RingControllerParts {
    pub(super) membership: Handle,
    /// Addresses of peers that have restarted: they answered with a boot id that differs from the one in the view.
    pub(super) restarted_peers: mpsc::Receiver<SocketAddr>,
    pub(super) slots: Arc<Slots>,
    pub(super) hints: Arc<PendingHints>,
    pub(super) agreements: Agreements,
    /// Zone of this node.
    pub(super) zone: Option<ZoneId>,
    /// `node.replica_set`.
    pub(super) replica_set: String,
    /// Generates boot ids.
    pub(super) new_boot: Box<dyn FnMut() -> BootId + Send + Sync>,
    /// Random generator for the bulk pull, in which a joining node copies its future slots.
    pub(super) pull_rng: StdRng,
    /// Rate limit of the bulk pull, in bytes of keys and values per second.
    pub(super) bytes_per_second_max: u64,
    /// Cancelled when this node shuts down.
    pub(super) leaving: CancellationToken,
    /// Cancelled when this node begins to stop, even if it stays in the ring.
    pub(super) stopping: CancellationToken,
    pub(super) directory: Option<DataDirectory>,
    /// Set if another process has this node's name.
    pub(super) duplicate: watch::Sender<Option<DuplicateNode>>,
    pub(super) cluster_id: String,
    /// The advertised address for peer links.
    pub(super) address: SocketAddr,
    pub(super) quorums: Quorums,
}

/// The task that maintains the ring.
pub(super) struct RingController {
    context: NodeContext,
    parts: RingControllerParts,
    roster: Roster,
    own: RingMember,
    /// Set by the first step, which announces the replica set.
    has_announced_set: bool,
    announces_stop: bool,
    /// Set while the node has loaded its data directory, and has not decided yet if it uses the data.
    waiting: Option<Box<Waiting>>,
    /// The boot ids whose successor this node is after power losses.
    former_boots: Vec<BootId>,
    /// The ring as it was last published, for the write-ahead log and for recovering peers.
    saved: Option<SavedRing>,
    /// The boot ids in `saved` that this process has seen active.
    seen_boots: BTreeSet<BootId>,
    /// The durable marks that peers have sent since `saved` was written. The log accepts only those of members that
    /// `saved` lists, so it gets them together with the next roster.
    offered_marks: BTreeMap<BootId, u64>,
    unconfirmed: Unconfirmed,
    /// The present and former members of the ring, each with its last boot id and address.
    known_members: BTreeMap<NodeId, Peer>,
    /// The ring in the log that this process has loaded.
    resumed_ring: Option<Bootstrap>,
    /// What the membership was last told.
    is_newcomer: Option<bool>,
    /// The earliest time of the next push-pull with another ring.
    next_contact: Monotonic,
    /// Set from a start without data, or with a stale log, until the node is in the ring and its slots are settled.
    lacks_writes: bool,
    view: watch::Receiver<Arc<View>>,
    node_phase: watch::Sender<NodePhase>,
    state_exchange: StateExchange,
    commands: OperatorCommands,
    receivers: StateReceivers,
    push_pulls: PushPulls,
    pull: PullState,
    pull_progress: PullProgress,
    postponement: Postponement,
    /// When the node noticed that all members of the ring have lost their data.
    void_since: Option<Monotonic>,
    /// Time of the last push-pulls that `sync_choice` started.
    choice_synced: Monotonic,
    /// Cancels the running pull when a new one replaces it.
    pull_superseded: CancellationToken,
    pulled_tx: mpsc::Sender<u64>,
    pulled_rx: mpsc::Receiver<u64>,
}

/// State of the bulk pull, in which a joining node copies its future slots. A pull is valid only for the ring from
/// which it was planned, because in another ring the slots have other owners to copy from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum PullState {
    NotStarted,
    /// The pull with the number `attempt` is running. It was planned from the ring with `ring_hash` and this number of
    /// `members`, while this number of nodes was `joining`.
    Running {
        attempt: u64,
        ring_hash: u64,
        members: usize,
        joining: usize,
    },
    /// The pull that was planned from the ring with `ring_hash` is complete.
    Done {
        ring_hash: u64,
    },
}

impl PullState {
    fn is_done_for(self, ring: &Ring) -> bool {
        self == Self::Done {
            ring_hash: ring.hash(),
        }
    }
}

impl RingController {
    pub(super) fn new(
        context: NodeContext,
        parts: RingControllerParts,
        roster: Roster,
        own: RingMember,
    ) -> (Self, RingControllerHandle) {
        let view = context.view.clone();
        let (node_phase, node_phase_rx) = watch::channel(NodePhase {
            phase: Phase::Joining,
            refusal: None,
            ring_changes: 0,
            recovery: parts.directory.as_ref().map(|_| RecoveryPhase::Loading),
            slots_awaiting_log: 0,
            start_failure: None,
        });
        let has_log = parts
            .directory
            .as_ref()
            .is_some_and(|it| it.boot_id.is_some());
        let stage = if has_log {
            Stage::Loading
        } else {
            Stage::Joining
        };
        let node = Peer {
            member: own,
            address: parts.address,
        };
        let gate = RingGate::new(
            Affiliation::new(node, stage),
            Arc::clone(&context.clock),
            view.clone(),
            parts.membership.seed_lookups(),
        );
        let (state_exchange, receivers) = StateExchange::new(
            parts.membership.clone(),
            context.clone(),
            gate,
            parts.duplicate.clone(),
            &parts.cluster_id,
        );
        let (pulled_tx, pulled_rx) = mpsc::channel(1);
        let push_pulls =
            PushPulls::new(context.clone(), state_exchange.clone(), node_phase.clone());
        let handle = RingControllerHandle {
            state_exchange: state_exchange.clone(),
            node_phase: node_phase_rx,
        };
        let ring_controller = Self {
            context,
            parts,
            roster,
            own,
            has_announced_set: false,
            announces_stop: false,
            waiting: None,
            former_boots: Vec::new(),
            saved: None,
            seen_boots: BTreeSet::new(),
            offered_marks: BTreeMap::new(),
            unconfirmed: Unconfirmed::default(),
            known_members: BTreeMap::new(),
            resumed_ring: None,
            is_newcomer: None,
            next_contact: Monotonic::default(),
            lacks_writes: true,
            view,
            node_phase,
            state_exchange,
            commands: OperatorCommands::default(),
            receivers,
            push_pulls,
            pull: PullState::NotStarted,
            pull_progress: PullProgress::default(),
            postponement: Postponement::default(),
            void_since: None,
            choice_synced: Monotonic::default(),
            pull_superseded: CancellationToken::new(),
            pulled_tx,
            pulled_rx,
        };
        (ring_controller, handle)
    }

    /// Runs as long as the node. `targets` yields the peers that the membership protocol selects for push-pulls.
    pub(super) async fn run(mut self, mut targets: mpsc::Receiver<SocketAddr>) {
        let (mut attempt, has_routes) =
            (0, self.context.map.partitioner.key_hash == KeyHash::Redis);
        self.load(&mut targets).await;
        while self.node_phase.borrow().start_failure.is_none() {
            self.step(&mut attempt).await;
            let wait = self.next_pause();
            tokio::select! {
                biased;
                () = self.parts.leaving.cancelled(), if self.phase() != Phase::Leaving => {
                    self.announce(Phase::Leaving).await;
                }
                () = self.parts.stopping.cancelled(), if has_routes && !self.announces_stop => {
                    self.announces_stop = true;
                    self.announce(self.phase()).await;
                    self.sync_all_members(&self.view.borrow());
                }
                Some(offer) = self.receivers.rings.recv() => self.take_offer(offer),
                Some(event) = self.receivers.commands.recv() => self.process_command(event).await,
                Some(finished) = self.pulled_rx.recv() => self.pulled(finished),
                Some(address) = targets.recv() => self.push_pulls.start(address),
                // A restarted peer may not know any other member yet. The push-pull tells it about this node, so that
                // it does not form a separate ring.
                Some(address) = self.parts.restarted_peers.recv() => {
                    self.state_exchange.gate.note_restart(address);
                    self.push_pulls.start(address);
                }
                changed = self.view.changed() => {
                    if changed.is_err() {
                        tracing::error!("membership has stopped");
                        return;
                    }
                }
                () = self.context.map.changed.notified(), if self.phase() == Phase::Joining => {}
                () = self.context.clock.sleep(wait) => {}
            }
        }
    }

    fn next_pause(&self) -> Duration {
        let now = self.context.clock.monotonic();
        let deadlines = [self.roster.next_deadline(), self.postponement.end()];
        let due = deadlines.into_iter().flatten().min();
        let due = due.map(|due| due.saturating_sub(now));
        let tick = until_tick(self.context.clock.wall_millis(), TICK);
        due.map_or(tick, |due| due.min(tick))
            .max(Duration::from_millis(1))
    }

    /// Updates the roster and the phase from the current view.
    async fn step(&mut self, attempt: &mut u64) {
        let view = self.view.borrow_and_update().clone();
        self.connect(&view);
        if !std::mem::replace(&mut self.has_announced_set, true)
            && !self.parts.replica_set.is_empty()
        {
            self.announce(self.phase()).await;
        }
        if self.is_waiting(&view).await || self.awaits_chosen_ring(&view) {
            return self.publish_affiliation(&view).await;
        }
        let clock = &self.context.clock;
        let push_pull = |address| self.push_pulls.start(address);
        let confirmed = self.unconfirmed.filter(&view, clock.monotonic(), push_pull);
        // Of two rings without writes, the younger one gives way. The formation time comes from the system clock. Node time
        // could still be wrong after the system clock was corrected, because it follows such corrections only slowly.
        let formed_millis = clock.system_millis();
        match self
            .roster
            .update(&confirmed, clock.monotonic(), formed_millis)
        {
            Some(RosterEffect::Adopt { from }) => {
                if let Some(member) = view.member(from) {
                    self.push_pulls.start(member.peer_addr);
                }
            }
            Some(RosterEffect::Formed { bootstrap }) => {
                tracing::info!(?bootstrap, "formed the first ring");
            }
            None => {}
        }
        self.abandon_if_void(&view);
        self.update_present_members(&view);
        self.postpone_moves(&view);
        self.publish().await;
        self.lacks_writes &= !(self.roster.is_member(self.own) && self.parts.slots.is_settled());
        self.sync_choice(&view);
        self.enter(&view, attempt).await;
        self.publish_affiliation(&view).await;
        self.contact_other_rings(&view);
    }

    /// Runs push-pulls with all members while nodes may disagree about which members to drop from the ring.
    ///
    /// They can disagree because each node notices at a different time that a member has been down for longer than
    /// `cluster.ring_down_grace`.
    fn sync_choice(&mut self, view: &View) {
        let now = self.context.clock.monotonic();
        if self.roster.needs_agreement() && now >= self.choice_synced + CHOICE_SYNC_INTERVAL {
            self.choice_synced = now;
            self.sync_all_members(view);
        }
    }

    /// Abandons the ring if all of its members have lost their data and this node does not know the configuration of
    /// any slot.
    ///
    /// No data is left to copy, so the node looks for another ring, or forms a new one.
    fn abandon_if_void(&mut self, view: &View) {
        let has_nothing =
            |ring: Arc<Ring>| self.parts.slots.counts().unknown == usize::from(ring.shape().slots);
        let is_void = self.phase() == Phase::Joining
            && self.roster.is_void(view)
            && self.roster.ring().is_some_and(has_nothing);
        if !is_void {
            self.void_since = None;
            return;
        }
        let now = self.context.clock.monotonic();
        let since = *self.void_since.get_or_insert(now);
        if now.saturating_sub(since) >= VOID_WAIT {
            self.void_since = None;
            tracing::warn!(
                "all members of the ring have lost their memory: looking for another ring"
            );
            self.roster.abandon();
        }
    }

    /// Tells the slot table, which holds the configurations of all slots, which members are alive or suspect.
    ///
    /// The table needs this to replace the owners of a slot in several steps, so that the slot stays available.
    fn update_present_members(&self, view: &View) {
        let peers = view.present().filter(|member| member.node_id != view.own);
        let lives = peers.map(RingMember::of).chain([self.own]);
        self.parts.slots.set_present_members(lives.collect());
    }

    /// Begins, extends or ends the postponement of moves. Call it before a new ring is published.
    fn postpone_moves(&mut self, view: &View) {
        let now = self.context.clock.monotonic();
        let was_postponing = self.postponement.end().is_some();
        let published = self.context.map.ring.load_full();
        let rings = self.roster.ring().zip(published);
        let has_any = |phase| members_in_phase(view, phase).next().is_some();
        if let Some((ring, published)) = rings.filter(|(ring, it)| !Arc::ptr_eq(ring, it)) {
            let has_grown = ring.members().len() > published.members().len();
            let expected = match (has_any(Phase::Joining), has_any(Phase::Leaving)) {
                (true, false) if has_grown => Expected::Followers,
                (false, false) => Expected::Nothing,
                _ => Expected::Changes,
            };
            self.postponement.note_change(expected, now);
        }
        let is_postponing = self.postponement.continues(now);
        if is_postponing != was_postponing {
            self.parts.slots.postpone_moves(is_postponing);
        }
    }

    /// Starts a push-pull with each member that is alive or suspect.
    fn sync_all_members(&self, view: &View) {
        for member in view.present().filter(|member| member.node_id != view.own) {
            self.push_pulls.start(member.peer_addr);
        }
    }

    fn connect(&self, view: &View) {
        let peers = view
            .members
            .iter()
            .filter(|member| member.node_id != view.own && !member.has_left());
        let targets: BTreeMap<_, _> = peers
            .map(|member| {
                let target = PeerTarget {
                    address: member.peer_addr,
                    boot_id: member.boot_id,
                };
                (member.node_id, target)
            })
            .collect();
        self.context.transport.retarget(&targets);
        if let Some(zone) = self.parts.zone {
            let zone_of = |it: &Member| ZoneId::of_name(&it.record.as_ref()?.zone);
            let peers = view.members.iter().filter(|it| zone_of(it) == Some(zone));
            self.context
                .transport
                .set_own_zone(&peers.map(|it| it.node_id).collect());
        }
    }

    /// Makes the current ring visible to the other components of this node. Also stores the roster's state for
    /// push-pulls, from which a node without a ring adopts this one.
    async fn publish(&mut self) {
        let state = self.roster.state(self.context.clock.monotonic());
        let lives = state.iter().flat_map(RosterState::lives);
        let peers = lives.filter(|member| *member != self.own);
        self.parts
            .agreements
            .set_members(peers.map(|it| it.boot_id));
        let encoded = state.as_ref().map(RosterState::encode).unwrap_or_default();
        self.save_ring(state);
        self.state_exchange.own_ring.store(Arc::new(encoded.into()));
        let ring = self.roster.ring();
        let published = self.context.map.ring.load_full();
        let same = match (&ring, &published) {
            (Some(ring), Some(published)) => Arc::ptr_eq(ring, published),
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        };
        if same {
            return;
        }
        if let Some(ring) = &ring {
            let members = ring.members().len();
            tracing::info!(
                hash = format!("{:016x}", ring.hash()),
                members,
                "ring changed"
            );
        }
        if let Some(ring) = &ring {
            if self.roster.is_first_ring() {
                self.parts.slots.form(ring);
            }
            self.parts.slots.set_ring(Arc::clone(ring));
        }
        self.context.map.ring.store(ring);
        self.context.map.changed.notify_waiters();
        self.node_phase
            .send_modify(|node_phase| node_phase.ring_changes += 1);
        self.announce(self.phase()).await;
    }

    /// Lets a joining node enter the ring when it has copied its slots.
    ///
    /// The node enters without waiting for the copy if a member is leaving and the remaining active members are fewer
    /// than the replication factor. The leaving member cannot finish its shutdown until a new owner has copied its
    /// slots. A successor does not wait either, because it has nearly all of its data.
    async fn enter(&mut self, view: &View, attempt: &mut u64) {
        let Some(ring) = self.roster.ring() else {
            return;
        };
        let slots = self.slots_awaiting_log(view);
        if self.node_phase.borrow().slots_awaiting_log != slots {
            if slots > 0 {
                tracing::error!(
                    slots,
                    "staying out of the ring, because slots need the log of this node: mount its volume and restart it. As a \
                     last resort, delete the keys of these slots with `shard-cache cluster accept-losses`"
                );
            }
            self.node_phase
                .send_modify(|it| it.slots_awaiting_log = slots);
        }
        let joiners = || Vec::from_iter(members_in_phase(view, Phase::Joining));
        match self.phase() {
            Phase::Leaving | Phase::Active => {}
            Phase::Joining if slots > 0 => {}
            Phase::Joining
                if self.roster.is_member(self.own)
                    || !self.former_boots.is_empty()
                    || self.pull.is_done_for(&ring)
                    || self.follows_joiner(&ring)
                    || is_short(&ring, view) =>
            {
                // Slots that the bulk pull has not copied yet are copied after the node has entered the ring.
                self.pull_superseded.cancel();
                self.announce(Phase::Active).await;
                tracing::info!("this node is active");
                self.sync_all_members(view);
            }
            Phase::Joining => match self.pull {
                // With more joining nodes, this one has less to copy. With equal plans, they finish at about the same time.
                PullState::Running {
                    ring_hash, joining, ..
                } if ring_hash == ring.hash()
                    && (joiners().len() <= joining || self.pull_progress.is_past_half()) => {}
                // Starts to copy only when the node knows the configurations of all slots, because it rejects records
                // of slots whose configuration it does not know.
                PullState::NotStarted | PullState::Running { .. } | PullState::Done { .. }
                    if self.parts.slots.counts().unknown == 0 =>
                {
                    *attempt += 1;
                    let joiners = joiners();
                    self.pull = PullState::Running {
                        attempt: *attempt,
                        ring_hash: ring.hash(),
                        members: ring.members().len(),
                        joining: joiners.len(),
                    };
                    self.start_pull(&ring, &joiners, *attempt);
                }
                PullState::NotStarted | PullState::Running { .. } | PullState::Done { .. } => {}
            },
        }
    }

    /// Whether another node has entered the ring while this one has copied most of its data. Both then enter together, so
    /// that many joins cause one reconfiguration. Otherwise this node would lose its copies of the slots that the other one
    /// takes, and begin again.
    fn follows_joiner(&self, ring: &Ring) -> bool {
        matches!(self.pull, PullState::Running { members, .. } if ring.members().len() > members)
            && self.pull_progress.is_past_half()
    }

    /// Counts the slots that would be lost if this node entered the ring without the data of its earlier boot id. Its
    /// volume may only be unmounted, and the ring keeps that boot id as long as the node stays out.
    fn slots_awaiting_log(&self, view: &View) -> usize {
        let is_at_risk = self.phase() == Phase::Joining
            && self.context.wal.is_enabled()
            && self.former_boots.is_empty()
            && !self.roster.is_member(self.own)
            && !self
                .parts
                .slots
                .accepts_losses(self.context.clock.wall_millis());
        if !is_at_risk {
            return 0;
        }
        let peers = active_members(view).filter(|it| it.node_id != view.own);
        let linked = peers
            .map(|it| it.node_id)
            .filter(|it| self.context.transport.reach(*it) != LinkState::Down);
        self.parts.slots.needing_former_self(&linked.collect())
    }

    fn start_pull(&mut self, ring: &Ring, joiners: &[ZonedMember], attempt: u64) {
        self.pull_superseded.cancel();
        self.pull_superseded = CancellationToken::new();
        let plan = PullPlan::new(
            ring,
            ZonedMember {
                member: self.own,
                zone: self.parts.zone,
                replica_set: ReplicaSetId::of_name(&self.parts.replica_set),
            },
            joiners,
        );
        let sources = plan.sources().count();
        tracing::info!(sources, "joining: copying this node's slots");
        let rng = self.parts.pull_rng.fork();
        let pull = Pull::new(self.context.clone(), self.parts.bytes_per_second_max, rng);
        self.pull_progress = pull.progress.clone();
        let (root, done) = (ring.root(), self.pulled_tx.clone());
        let (superseded, wal) = (self.pull_superseded.clone(), self.context.wal.clone());
        let task = async move {
            let records = tokio::select! {
                biased;
                () = superseded.cancelled() => return,
                records = pull.run(plan, root) => records,
            };
            // A member must find its log after a power loss.
            wal.sync().await;
            tracing::info!(records, "joining: copied");
            if done.send(attempt).await.is_err() {
                tracing::debug!("the node stopped while it was joining");
            }
        };
        self.context.workers.spawn("bulk pull", Box::pin(task));
    }

    fn pulled(&mut self, attempt: u64) {
        match self.pull {
            PullState::Running {
                attempt: running,
                ring_hash,
                ..
            } if running == attempt => {
                self.pull = PullState::Done { ring_hash };
            }
            PullState::Running { .. } | PullState::NotStarted | PullState::Done { .. } => {}
        }
    }

    fn adopt(&mut self, offer: &RingOffer) {
        let Some(live @ DatedRoster { state, .. }) = &offer.live else {
            return;
        };
        // If the members announce several rings, all nodes without one adopt the oldest.
        let view = self.view.borrow().clone();
        if oldest_announced(&view).is_some_and(|oldest| oldest < state.bootstrap()) {
            return;
        }
        // A node that adopts a ring also adopts the time of the cluster. It postpones both while slow round trips leave
        // it uncertain whether its clock is more than `OFFSET_MAX_MILLIS` ahead of that time. The next push-pull
        // delivers the ring again.
        let now = self.context.clock.monotonic();
        if self.roster.ring().is_none() && self.context.clocks.awaits_exact_sample(now) {
            return;
        }
        match self.roster.adopt(state, &view, now) {
            Ok(()) => {
                tracing::info!(bootstrap = ?state.bootstrap(), "adopted a ring");
                // Removes any data of a previous ring, including writes that were still in progress when this node
                // discarded that ring.
                self.discard_data(RemovalReason::Joined, None);
                self.adopt_time(Stamp::default());
            }
            Err(AdoptError::HaveRing) => self.date_replaced_boots(live),
            Err(error @ AdoptError::ShapeDiffers { .. }) => {
                tracing::error!(%error, "cannot adopt a ring");
                self.node_phase
                    .send_modify(|node_phase| node_phase.refusal = Some(error.to_string()));
            }
        }
    }

    /// Sets node time to the time of the cluster, as measured from the clocks of the peers. Node time goes back no
    /// further than `newest`, the highest stamp in the store, allows.
    fn adopt_time(&self, newest: Stamp) {
        let NodeContext {
            node_clock,
            clocks,
            hybrid,
            ..
        } = &self.context;
        let Some(millis) = clocks.off_cluster(node_clock.monotonic()) else {
            return;
        };
        tracing::warn!(
            millis,
            "this node's clock differs from the cluster's: adopting the time of the cluster, and slewing towards the system \
             clock"
        );
        let earliest = newest.millis().saturating_sub(DRIFT_MAX_MILLIS);
        let millis = millis.max(difference(earliest, node_clock.wall_millis()).min(0));
        node_clock.step(millis);
        hybrid.rewind(Stamp::new(node_clock.wall_millis(), 0).max(newest));
        clocks.correct(millis, node_clock.monotonic());
    }

    /// Discards the ring and the data, and continues as an empty node with a new boot id.
    async fn start_over(&mut self, reason: RemovalReason, aside_reason: Option<&'static str>) {
        self.take_new_boot_id();
        self.discard_data(reason, aside_reason);
        self.announce_boot_id().await;
    }

    /// Resets the ring, the slots and the hints. Keeps the store.
    fn take_new_boot_id(&mut self) {
        let boot_id = (self.parts.new_boot)();
        self.own.boot_id = boot_id;
        self.context.map.ring.store(None);
        self.context.boot.store(boot_id.0, Ordering::Release);
        self.context.process.store(boot_id.0, Ordering::Release);
        self.parts.slots.start_over(self.own);
        self.parts.hints.clear();
        self.pull_superseded.cancel();
        self.roster.reboot(boot_id);
        self.pull = PullState::NotStarted;
    }

    /// The reason under which the log is set aside. `None` if the store shows that the log has no values.
    fn aside_reason(&self, outcome: StartOutcome) -> Option<&'static str> {
        (self.context.store.stats().entries > 0).then_some(outcome.describe().1)
    }

    /// Empties the store and begins a new write-ahead log, which ends a recovery. With an `aside_reason`, sets the
    /// present log aside.
    fn discard_data(&mut self, reason: RemovalReason, aside_reason: Option<&'static str>) {
        let NodeContext {
            store,
            wal,
            metrics,
            ..
        } = &self.context;
        let what = match store.stats().entries {
            0 if aside_reason.is_some() => Removed::Log,
            entries => Removed::Store { entries },
        };
        remove(metrics, what, reason, || {
            store.clear();
            wal.clear(self.own.boot_id, aside_reason);
        });
        (self.waiting, self.lacks_writes) = (None, true);
        self.former_boots.clear();
        self.end_recovery();
    }

    async fn announce_boot_id(&self) {
        let boot_id = self.own.boot_id;
        if let Err(error) = self.parts.membership.change_boot(boot_id).await {
            tracing::error!(%error, "cannot update the boot id in the membership");
        }
        self.announce(Phase::Joining).await;
    }

    /// Announces the phase and the ring of this node to the other members.
    async fn announce(&self, phase: Phase) {
        let attachment = match self.roster.bootstrap() {
            None if self.waiting.is_some() => RECOVERING.to_vec(),
            bootstrap => {
                let replica_set = self.parts.replica_set.as_str();
                Attachment {
                    bootstrap,
                    replica_set,
                    is_stopping: self.announces_stop,
                }
                .encode()
            }
        };
        let attachment = self.context.wal.write(attachment).into_inner();
        self.node_phase
            .send_modify(|node_phase| node_phase.phase = phase);
        if let Err(error) = self.parts.membership.update_record(phase, attachment).await {
            tracing::error!(%error, "cannot update this node's record in the membership");
        }
    }

    fn phase(&self) -> Phase {
        self.node_phase.borrow().phase
    }
}

/// The present members that have entered a ring under their present boot id.
fn active_members(view: &View) -> impl Iterator<Item = &Member> {
    view.present().filter(|member| {
        let record = member.record.as_deref();
        record.is_some_and(|it| it.boot_id == member.boot_id && it.phase != Phase::Joining)
    })
}

/// Whether a member is leaving, and the remaining active members are fewer than the replication factor.
fn is_short(ring: &Ring, view: &View) -> bool {
    let phase = |member: &Member| member.record.as_deref().map(|record| record.phase);
    let is_leaving = |member: &Member| phase(member) == Some(Phase::Leaving);
    let staying = view
        .present()
        .filter(|member| phase(member) == Some(Phase::Active));
    view.present().any(is_leaving) && staying.count() < usize::from(ring.shape().replication_factor)
}
