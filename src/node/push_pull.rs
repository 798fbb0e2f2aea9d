//! Push-pull: two nodes exchange their states, which consist of the members, the ring and the operator commands
//! (`cluster forget` and `cluster accept-losses`).

use std::{fmt, io, net::SocketAddr, sync::Arc};

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use shard_cache_membership::{
    handle::Handle,
    identity::{BootId, NodeId, NodeIdentity},
    inquiry,
    record::Phase,
};
use shard_cache_proto::peer::{self, recovery::Mark};
use tokio::sync::{mpsc, oneshot, watch};

use super::{
    duplicate_node::DuplicateNode,
    inquiry::{check_versions, inquire},
    namesakes,
    ring_gate::{RingAt, RingGate, affiliation_of},
};
use crate::{
    context::NodeContext,
    frontend::AdminError,
    ring::{
        Bootstrap, RingMember,
        affiliation::{Cause, Stage, Verdict},
        operator_commands::OperatorCommands,
        roster::{DatedRoster, LogReport, RosterState},
    },
    transport::{CallError, PeerTransport, PushPull},
};

/// Maximum number of concurrent push-pulls. At the limit, the node skips further push-pulls. The membership protocol
/// selects those peers again later.
const PUSH_PULLS_MAX: usize = 8;
/// Capacity of the queues that pass received rings and operator commands to the ring controller.
const QUEUE_MAX: usize = 16;

/// Phase of this node, for health and readiness.
#[derive(Clone, Debug)]
pub(super) struct NodePhase {
    pub(super) phase: Phase,
    /// Reason for which a peer last rejected a push-pull with this node. `None` after a successful one.
    pub(super) refusal: Option<String>,
    /// Number of rings that this node has used.
    pub(super) ring_changes: u64,
    /// `None` after the node has decided whether it continues the ring in its data directory.
    pub(super) recovery: Option<RecoveryPhase>,
    /// Number of slots for which the node stays out of the ring, because they need the log with which it has not started.
    pub(super) slots_awaiting_log: usize,
    /// The error of the disk that has stopped the start.
    pub(super) start_failure: Option<Arc<io::Error>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum RecoveryPhase {
    Loading,
    /// Contains the members that the node waits for, with their names.
    Waiting(Vec<(RingMember, String)>),
    /// The log is stale. Contains the members that have not answered, with their names.
    Stale(Vec<(RingMember, String)>),
    /// Other nodes have formed a new ring, and `cluster.on_loss` is `manual`.
    OtherRing,
}

impl RecoveryPhase {
    pub(super) fn awaited(&self) -> Vec<RingMember> {
        match self {
            Self::Loading | Self::OtherRing => Vec::new(),
            Self::Waiting(members) | Self::Stale(members) => {
                members.iter().map(|it| it.0).collect()
            }
        }
    }
}

impl fmt::Display for RecoveryPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Loading => f.write_str("loading the data directory"),
            Self::Waiting(members) if members.is_empty() => {
                f.write_str("waiting for the state of the ring")
            }
            Self::Waiting(members) => {
                write!(f, "waiting for a majority of the ring's members; {}", missing(members))
            }
            Self::Stale(members) => write!(
                f,
                "the log is outdated: waiting for all members, whose logs show whether the cluster is restored from \
                 backups; {}",
                missing(members)
            ),
            Self::OtherRing => f.write_str(
                "other nodes have formed a new ring without this node's data: restart them with their data directories. As a \
                 last resort, delete the keys in this node's log with `shard-cache cluster accept-losses`",
            ),
        }
    }
}

fn missing(members: &[(RingMember, String)]) -> String {
    let mut names = Vec::from_iter(members.iter().map(|it| it.1.as_str()));
    names.sort_unstable();
    format!(
        "missing: {}. Check the network, because this node may be the one that is cut off, and start them if stopped. \
         `shard-cache cluster health` lists further steps",
        names.join(", ")
    )
}

/// What a peer has sent about its ring.
#[derive(Debug)]
pub(super) struct RingOffer {
    /// `None` while the peer loads its data directory.
    pub(super) sender: Option<NodeId>,
    /// The roster that the peer is using.
    pub(super) live: Option<DatedRoster>,
    /// The roster that the peer has recovered and does not use yet.
    pub(super) recovered: Option<DatedRoster>,
    pub(super) logs: LogReport,
    /// The names of members that the peer's gossip does not list.
    pub(super) absent_names: Vec<String>,
}

impl RingOffer {
    fn decode(state: &PushPull) -> Result<Self, String> {
        let recovery = state.recovery.as_ref();
        let dated = |bytes: &[u8]| {
            let dated = |state| DatedRoster {
                state,
                admitted_millis: recovery.map_or(u64::MAX, |it| it.admitted_millis),
            };
            let state = (!bytes.is_empty()).then(|| RosterState::decode(bytes).map(dated));
            state.transpose().map_err(|error| error.to_string())
        };
        let marks = recovery.iter().flat_map(|it| &it.marks);
        let unseen = recovery.iter().flat_map(|it| &it.unseen_boots);
        Ok(Self {
            sender: recovery.map(|it| NodeId(it.sender)),
            live: dated(&state.ring)?,
            recovered: dated(recovery.map_or(&[], |it| &it.ring))?,
            logs: LogReport {
                marks: marks.map(|it| (BootId(it.boot), it.position)).collect(),
                unseen_boots: unseen.map(|it| BootId(*it)).collect(),
                log_end: recovery.and_then(|it| it.log_end),
            },
            absent_names: recovery
                .map(|it| it.absent_names.clone())
                .unwrap_or_default(),
        })
    }
}

/// Operator commands for the ring controller.
#[derive(Debug)]
pub(super) enum CommandEvent {
    /// Received from another node.
    Received(OperatorCommands),
    /// An operator permanently removes members with these boot ids from the cluster. The result is the number of slots that
    /// are lost.
    Forget {
        members: Vec<RingMember>,
        accepts_losses: bool,
        done: oneshot::Sender<Result<usize, AdminError>>,
    },
    /// This node gives up `ring` for another one. The result says whether it has.
    GiveWay {
        ring: Bootstrap,
        other: RingAt,
        cause: Cause,
        done: oneshot::Sender<bool>,
    },
    /// An operator accepts that some slots have lost acknowledged writes, so that these slots serve requests again.
    /// Needed if `cluster.on_loss` is `manual`.
    AcceptLosses { done: oneshot::Sender<()> },
}

/// Provides the state of this node, and passes received states on to the membership and the ring controller. Clones
/// share the same state.
#[derive(Clone)]
pub(super) struct StateExchange {
    membership: Handle,
    context: NodeContext,
    pub(super) gate: RingGate,
    /// Set if this node must exit, because another process has its name.
    duplicate: watch::Sender<Option<DuplicateNode>>,
    cluster_id: Arc<str>,
    rings: mpsc::Sender<RingOffer>,
    commands: mpsc::Sender<CommandEvent>,
    /// Encoded state of the roster, which lists the members of the ring. Empty before the first ring.
    pub(super) own_ring: Arc<ArcSwap<Bytes>>,
    /// The part of the state that recovering nodes need, without the marks. `None` while this node loads.
    pub(super) own_recovery: Arc<ArcSwapOption<peer::Recovery>>,
    /// All operator commands that this node knows.
    pub(super) known_commands: Arc<ArcSwap<OperatorCommands>>,
}

/// Receivers for the ring controller.
pub(super) struct StateReceivers {
    pub(super) rings: mpsc::Receiver<RingOffer>,
    pub(super) commands: mpsc::Receiver<CommandEvent>,
}

impl StateExchange {
    pub(super) fn new(
        membership: Handle,
        context: NodeContext,
        gate: RingGate,
        duplicate: watch::Sender<Option<DuplicateNode>>,
        cluster_id: &str,
    ) -> (Self, StateReceivers) {
        let (rings, ring_receiver) = mpsc::channel(QUEUE_MAX);
        let (commands, command_receiver) = mpsc::channel(QUEUE_MAX);
        let state_exchange = Self {
            membership,
            rings,
            commands,
            context,
            gate,
            duplicate,
            cluster_id: cluster_id.into(),
            own_ring: Arc::default(),
            own_recovery: Arc::default(),
            known_commands: Arc::default(),
        };
        let receivers = StateReceivers {
            rings: ring_receiver,
            commands: command_receiver,
        };
        (state_exchange, receivers)
    }

    /// The state to send.
    ///
    /// # Errors
    /// If the membership has stopped.
    async fn own_state(&self) -> Result<PushPull, String> {
        let affiliation = self.gate.own().encode().into();
        let members = self.membership.export_state().await;
        let mark = |(boot, position): (BootId, u64)| Mark {
            boot: boot.0,
            position,
        };
        let recovery = self.own_recovery.load_full().map(|it| peer::Recovery {
            marks: self.context.wal.marks().into_iter().map(mark).collect(),
            ..peer::Recovery::clone(&it)
        });
        Ok(PushPull {
            recovery,
            members: members.map_err(|error| error.to_string())?.into(),
            ring: Bytes::clone(&self.own_ring.load()),
            commands: self.known_commands.load().encode().into(),
            affiliation,
        })
    }

    /// A state with only this node's affiliation and these members.
    fn introduction(&self, members: Vec<u8>) -> PushPull {
        PushPull {
            members: members.into(),
            affiliation: self.gate.own().encode().into(),
            ..PushPull::default()
        }
    }

    /// Whether this node may exchange members with the sender of a state. `dialled` is its address if this node has made
    /// the call.
    fn admits(&self, state: &PushPull, dialled: Option<SocketAddr>) -> bool {
        let Some(theirs) = affiliation_of(state, &self.cluster_id) else {
            // An inquiry changes nothing, and `merge` rejects malformed members.
            return state.affiliation.is_empty();
        };
        let own = self.gate.own().ring;
        match (self.gate.judge(&theirs, dialled), own.zip(theirs.ring)) {
            (Verdict::Admit, None) if own.is_some() && state.affiliation.is_empty() => {
                self.gate.may_include(&theirs)
            }
            (Verdict::Admit, _) => true,
            // A node of release 1.0.0 gives way when gossip shows it an older ring.
            (Verdict::Prevail, _) => state.affiliation.is_empty(),
            (Verdict::GiveWay(cause), Some((ring, other))) => {
                let other = RingAt {
                    ring: other,
                    address: theirs.node.address,
                };
                let (done, _) = oneshot::channel();
                // If the queue is full, the next contact repeats the verdict.
                drop(self.commands.try_send(CommandEvent::GiveWay {
                    ring,
                    other,
                    cause,
                    done,
                }));
                false
            }
            (Verdict::GiveWay(_) | Verdict::Ignore | Verdict::Foreign, _) => false,
        }
    }

    /// See [`namesakes::check`]. If this node is still alone and a member of the peer has its name, it must exit.
    /// Between two active nodes, the older namesake exits instead.
    async fn check_names(&self, state: &PushPull) -> Result<(), String> {
        let (own, theirs) = (self.gate.own(), affiliation_of(state, &self.cluster_id));
        let Some(theirs) =
            theirs.filter(|it| (own.stage, it.stage) != (Stage::Active, Stage::Active))
        else {
            return Ok(());
        };
        let Err(namesakes) = namesakes::check(&self.context, &self.cluster_id, state).await else {
            return Ok(());
        };
        let is_established =
            own.stage == Stage::Active || self.context.view.borrow().present().count() > 1;
        if namesakes.theirs.node_id == self.context.own
            && !is_established
            && theirs.node.member.node_id != self.context.own
        {
            self.duplicate.send_replace(Some(DuplicateNode::Name {
                name: namesakes.name.clone(),
                address: namesakes.theirs.peer_addr(),
                boot_id: namesakes.theirs.boot_id,
            }));
        }
        Err(namesakes.to_string())
    }

    /// Answers the push-pull of a peer.
    ///
    /// # Errors
    /// If the state is malformed, a name is in use twice, or the membership has stopped.
    pub(super) async fn answer(&self, state: &PushPull) -> Result<PushPull, String> {
        if self.admits(state, None) {
            self.check_names(state).await?;
            self.merge(state).await?;
        } else if state.members != inquiry::encode_request(&self.cluster_id) {
            return Ok(self.introduction(Vec::new()));
        }
        self.own_state().await
    }

    /// Merges the state of a peer: its members, its ring and new operator commands. The ring controller adopts the ring
    /// only if this node has none.
    ///
    /// # Errors
    /// If the state is malformed, or the membership has stopped.
    async fn merge(&self, state: &PushPull) -> Result<(), String> {
        let members = self.membership.merge_state(state.members.to_vec()).await;
        members.map_err(|error| error.to_string())?;
        let offer = RingOffer::decode(state)?;
        for (boot_id, position) in &offer.logs.marks {
            self.context.wal.note_mark(*boot_id, *position);
        }
        if offer.live.is_some() || (offer.sender.is_some() && self.context.wal.is_recovering()) {
            // If the queue is full, the ring controller already has rings to adopt, so this one can be dropped.
            drop(self.rings.try_send(offer));
        }
        let commands =
            OperatorCommands::decode(&state.commands).map_err(|error| error.to_string())?;
        let mut known = OperatorCommands::clone(&self.known_commands.load());
        if known.merge(&commands) {
            // If the queue is full, the commands are dropped, and the next push-pull delivers them again.
            drop(self.commands.try_send(CommandEvent::Received(commands)));
        }
        Ok(())
    }

    /// Sends an operator command to the ring controller, and returns the result. `None` if the ring controller has
    /// stopped.
    pub(super) async fn command<T>(
        &self,
        event: impl FnOnce(oneshot::Sender<T>) -> CommandEvent,
    ) -> Option<T> {
        let (done, response) = oneshot::channel();
        self.commands.send(event(done)).await.ok()?;
        response.await.ok()
    }
}

/// Runs push-pulls with other nodes.
#[derive(Clone)]
pub(super) struct PushPulls {
    context: NodeContext,
    state_exchange: StateExchange,
    node_phase: watch::Sender<NodePhase>,
    permits: Arc<tokio::sync::Semaphore>,
}

impl PushPulls {
    pub(super) fn new(
        context: NodeContext,
        state_exchange: StateExchange,
        node_phase: watch::Sender<NodePhase>,
    ) -> Self {
        Self {
            context,
            state_exchange,
            node_phase,
            permits: Arc::new(tokio::sync::Semaphore::new(PUSH_PULLS_MAX)),
        }
    }

    /// Starts a push-pull with the node at `address`, unless [`PUSH_PULLS_MAX`] are running.
    pub(super) fn start(&self, address: SocketAddr) {
        self.spawn(address, None);
    }

    /// Like [`start`](Self::start), for an address from the log. Leaves the peer alone if it knows this node's name at
    /// another address than `own_address`. The log is then a copy, and this process would replace the original.
    pub(super) fn start_unless_copy(&self, address: SocketAddr, own_address: SocketAddr) {
        self.spawn(address, Some(own_address));
    }

    fn spawn(&self, address: SocketAddr, own_address: Option<SocketAddr>) {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            return;
        };
        let (state_exchange, transport) = (
            self.state_exchange.clone(),
            Arc::clone(&self.context.transport),
        );
        let node_phase = self.node_phase.clone();
        let (own, cluster_id) = (self.context.own, Arc::clone(&state_exchange.cluster_id));
        let task = async move {
            let _permit = permit;
            let exchanged = async {
                if let Some(own_address) = own_address {
                    let response = inquire(address, &cluster_id, &*transport).await?;
                    let mut known = response.named(own).map(NodeIdentity::peer_addr);
                    if let Some(other) = known.find(|it| *it != own_address) {
                        let reason = format!(
                            "it knows this node's name at {other}, so the data directory may be a copy"
                        );
                        return Err(CallError::Refused { reason });
                    }
                }
                exchange(address, &state_exchange, &*transport).await
            };
            match exchanged.await {
                Ok(()) => node_phase.send_modify(|node_phase| node_phase.refusal = None),
                Err(CallError::Refused { reason }) if state_exchange.gate.note_refusal(address) => {
                    // The peer rejects every push-pull until an operator intervenes, so the node logs the reason only
                    // when it changes.
                    if node_phase.borrow().refusal.as_ref() != Some(&reason) {
                        tracing::error!(%address, reason, "a peer refuses this node");
                    }
                    node_phase.send_modify(|node_phase| node_phase.refusal = Some(reason));
                }
                Err(error) => tracing::debug!(%address, %error, "push-pull failed"),
            }
        };
        self.context.workers.spawn("push-pull", Box::pin(task));
    }
}

/// Exchanges states with the node at `address`, unless one of the two nodes finds that they belong to different clusters.
///
/// # Errors
/// [`CallError`]. The peer may have merged the state of this node nevertheless.
pub(super) async fn exchange(
    address: SocketAddr,
    state_exchange: &StateExchange,
    transport: &dyn PeerTransport,
) -> Result<(), CallError> {
    let malformed = |reason: String| CallError::Malformed { reason };
    let call = async |ours| {
        let theirs = transport.push_pull(address, ours).await?;
        if let Ok(peer) = inquiry::decode_response(&state_exchange.cluster_id, &theirs.members) {
            check_versions(&peer)?;
        }
        if !state_exchange.admits(&theirs, Some(address)) || theirs.members.is_empty() {
            let reason = "it belongs to another ring".to_owned();
            return Err(CallError::Unreachable { reason });
        }
        let checked = state_exchange.check_names(&theirs).await;
        checked
            .map(|()| theirs)
            .map_err(|reason| CallError::Refused { reason })
    };
    if !state_exchange.gate.is_trusted(address, transport) {
        call(state_exchange.introduction(inquiry::encode_request(&state_exchange.cluster_id)))
            .await?;
    }
    let theirs = call(state_exchange.own_state().await.map_err(malformed)?).await?;
    state_exchange.merge(&theirs).await.map_err(malformed)
}
