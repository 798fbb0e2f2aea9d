//! The membership agent: a state machine around the SWIM library foca, without I/O. It takes inputs with their time,
//! and returns datagrams, views and push-pull targets, which are nodes to exchange the complete member state with.
//!
//! Real nodes and the simulator run the same code, because the agent has no clock, socket, task or global randomness.
//! After every [`Agent::handle`], the caller drains four outputs: [`Agent::next_datagram`], [`Agent::view`],
//! [`Agent::push_pull_due`] and [`Agent::duplicate_due`]. The last of them reports another process that may be using
//! this node's name or address. The caller must call `handle` again no later than [`Agent::next_deadline`].
//!
//! Invariants:
//! - No input causes a panic.
//! - The agent fires foca's timers in the order of their deadlines. It skips only the timeout of a suspicion that the
//!   member has already refuted.
//! - Until it has left the cluster, the agent keeps sending requests to join to the seed nodes and former members that
//!   it does not see as alive or suspect.
//! - Two agents with equal inputs and equally seeded random number generators give equal outputs.

mod departure;
mod duplicates;
mod effects;
mod inputs;
mod strangers;
mod time;
mod upkeep;

use std::{
    collections::{BTreeSet, VecDeque},
    net::SocketAddr,
    num::{NonZeroU8, NonZeroUsize},
    sync::Arc,
    time::Duration,
};

use foca::{AccumulatingRuntime, Foca, Member, PeriodicParams, State, Timer};
use rand::{SeedableRng, rngs::SmallRng};

pub use self::departure::LeaveOutcome;
use self::{
    departure::{Departure, LeaveAnnouncement},
    duplicates::DuplicateCheck,
};
use crate::{
    codec::{RecordBroadcasts, WireCodec, WireContext},
    config::{AgentConfig, ConfigError, PAYLOAD_BYTES_MAX, PeriodicFanout},
    counters::Counters,
    envelope::ClusterHash,
    health::LocalHealth,
    identity::{BootId, NodeId, NodeIdentity},
    publication::Publication,
    push_pull::PushPullSchedule,
    record::{NodeRecord, Phase, RecordError},
    records::RecordTable,
    seeds::SeedLoop,
    state::{MemberState, State as FullState, StateError},
    timers::Timers,
    view::{Liveness, View},
};

/// Maximum number of datagrams that wait for the caller. Beyond it, datagrams are dropped.
pub const OUTBOX_DATAGRAMS_MAX: usize = 4096;
/// Maximum number of members in foca's member table. Beyond it, datagrams from new addresses are rejected.
pub const MEMBERS_MAX: usize = 4096;

/// Interval of periodic work: checking for suspect members, maintaining node records, lowering this node's health score
/// (see `health`).
const TICK: Duration = Duration::from_millis(500);
/// Interval at which the agent removes the node records of forgotten members, and stops contacting members that have
/// left gracefully.
const PRUNE_INTERVAL: Duration = Duration::from_secs(5);
/// How long the agent remembers a member that has left gracefully. By then, no other node still lists that member as
/// alive.
const LEFT_MEMORY: Duration = Duration::from_hours(1);
/// If `handle` is called more than this long after `next_deadline`, this node counts as slow, and its health score
/// rises.
///
/// With a higher score, the node waits longer before it declares other members down (see `health`).
const LATE: Duration = Duration::from_millis(100);
/// If `handle` is called more than this long after `next_deadline`, the process counts as stalled, and
/// `Agent::note_lateness` postpones all timers.
const STALL: Duration = Duration::from_secs(1);
/// Shortest time between two broadcasts of this node's record (its description of itself) if the record has not
/// changed.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);
/// Soft limit for how far this node's bump may be ahead of the clock, in milliseconds.
///
/// The bump orders the identities of a node, and is initially the start time of the process. When other members have
/// marked this node as down, it renews its identity: it raises the bump by a step that doubles with each renewal.
/// Beyond this limit, the step alternates between 1 ms and 2 ms. The bump therefore does not reach the hard limit
/// `BUMP_AHEAD_MILLIS_MAX`, beyond which other nodes reject the identity.
const BUMP_AHEAD_SOFT_MILLIS: u64 = 24 * 3600 * 1000;

/// The time of an input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Now {
    /// Monotonic time since an arbitrary start.
    pub monotonic: Duration,
    /// Unix time in milliseconds. May jump. Used only to check that a bump, the start time in an identity, is not too
    /// far in the future.
    pub wall_millis: u64,
}

/// Inputs of the agent.
#[derive(Debug)]
pub enum Input<'a> {
    /// All bytes of a received datagram. Invalid ones are counted and ignored.
    Datagram(&'a [u8]),
    /// A deadline has passed. Every other input also advances time.
    Time,
    /// Replaces the seed addresses. The agent at once requests a push-pull with each seed that is new.
    Seeds(Vec<SocketAddr>),
    /// Changes this node's record, the description of itself that it gossips to other members.
    UpdateRecord {
        /// The node's phase.
        phase: Phase,
        /// Up to [`ATTACHMENT_BYTES_MAX`](crate::record::ATTACHMENT_BYTES_MAX) bytes that the membership layer does not
        /// interpret.
        attachment: Vec<u8>,
    },
    /// The complete member state that a peer has sent in a push-pull, as encoded by `Agent::export_state`.
    MergeState(&'a [u8]),
    /// Sets a new boot id, because the node has discarded its data.
    ChangeBoot(BootId),
    /// Sets a new boot id and forgets all members, because the node moves to another cluster.
    StartOver(BootId),
    /// Leaves the cluster gracefully and permanently. The agent first announces that it is leaving. It leaves as soon
    /// as other members have confirmed the announcement, or when `within` has passed.
    Leave {
        /// How long to wait for the other members.
        within: Duration,
    },
}

/// Why an input was rejected. The input has no effect.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InputError {
    /// The member state that a peer sent in a push-pull was rejected.
    #[error(transparent)]
    State(#[from] StateError),
    /// The update of the record was rejected.
    #[error(transparent)]
    Record(#[from] RecordError),
}

/// Why an agent cannot be created.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AgentError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node's record is invalid.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// Identity and record have different node ids.
    #[error("identity and record have different node ids")]
    DifferentNodes,
    /// Other nodes cannot reach this address.
    #[error("other nodes cannot reach the address {addr}")]
    UnreachableAddr {
        /// The identity's address.
        addr: SocketAddr,
    },
    /// The protocol range is empty.
    #[error("protocol_min {min} is above protocol_max {max}")]
    ProtocolRange {
        /// Oldest supported protocol version.
        min: u8,
        /// Newest supported protocol version.
        max: u8,
    },
}

/// A datagram to send.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OutgoingDatagram {
    /// Its destination.
    pub to: SocketAddr,
    /// All of its bytes; at most [`crate::envelope::DATAGRAM_BYTES_MAX`].
    pub bytes: Vec<u8>,
}

type Swim = Foca<NodeIdentity, WireCodec, SmallRng, RecordBroadcasts>;

/// The membership state machine of one node.
pub struct Agent {
    config: AgentConfig,
    cluster: ClusterHash,
    swim: Swim,
    effects: AccumulatingRuntime<NodeIdentity>,
    timers: Timers<SocketAddr, Timer<NodeIdentity>>,
    context: Arc<WireContext>,
    counters: Arc<Counters>,
    rng: SmallRng,
    seeds: SeedLoop,
    next_seed_round: Duration,
    push_pull: PushPullSchedule,
    publication: Publication,
    health: LocalHealth,
    /// The health score from which foca's current suspicion timeout was computed.
    applied_score: u8,
    next_tick: Duration,
    next_prune: Duration,
    next_late_count: Duration,
    next_record_request: Duration,
    /// When this node's record is broadcast next.
    record_due: Option<Duration>,
    record_sent: Option<Duration>,
    /// Whether this node knows no other member that is alive or suspect.
    is_only_member: bool,
    /// Whether this node belongs to no cluster yet.
    is_newcomer: bool,
    incarnation: u16,
    /// Members that were suspect at the last tick.
    suspects: Vec<NodeId>,
    /// Which members know that this node is leaving. `None` unless its record has the phase `Leaving`.
    announcement: Option<LeaveAnnouncement>,
    departure: Departure,
    duplicate_check: DuplicateCheck,
    outbox: VecDeque<OutgoingDatagram>,
}

impl Agent {
    /// Creates an agent that knows only itself. `boot_id` and `bump` of the record are taken from `identity`.
    ///
    /// # Errors
    /// If the configuration, identity or record is invalid.
    pub fn new(
        config: AgentConfig,
        identity: NodeIdentity,
        record: NodeRecord,
        mut rng: SmallRng,
        now: Now,
    ) -> Result<Self, AgentError> {
        config.validate()?;
        let identity = identity.canonical();
        let record = own_record(&identity, record)?;
        let counters = Arc::<Counters>::default();
        let table = RecordTable::new(record);
        let context = Arc::new(WireContext::new(Arc::clone(&counters), &identity, table));
        context.set_time(now.monotonic, now.wall_millis);
        let swim = Foca::with_custom_broadcast(
            identity,
            foca_config(&config, 0),
            SmallRng::from_rng(&mut rng),
            WireCodec::new(Arc::clone(&context)),
            RecordBroadcasts::new(Arc::clone(&context)),
        );
        let at = now.monotonic;
        let (min, max) = (config.push_pull_min, config.push_pull_max);
        let push_pull = PushPullSchedule::new(min, max, at, &mut rng);
        let mut agent = Self {
            cluster: ClusterHash::of_id(&config.cluster_id),
            config,
            swim,
            effects: AccumulatingRuntime::new(),
            timers: Timers::new(),
            context,
            counters,
            rng,
            seeds: SeedLoop::default(),
            next_seed_round: at,
            push_pull,
            publication: Publication::new(identity.node_id),
            health: LocalHealth::default(),
            applied_score: 0,
            next_tick: at + TICK,
            next_late_count: at,
            next_record_request: at,
            record_due: Some(at),
            record_sent: None,
            is_only_member: true,
            is_newcomer: true,
            incarnation: 0,
            suspects: Vec::new(),
            next_prune: at + PRUNE_INTERVAL,
            announcement: None,
            departure: Departure::Staying,
            duplicate_check: DuplicateCheck::default(),
            outbox: VecDeque::new(),
        };
        agent.publish(at);
        Ok(agent)
    }

    /// Processes all timers up to `now` and one input.
    ///
    /// # Errors
    /// If `Input::MergeState` or `Input::UpdateRecord` is rejected. Other problems, such as invalid datagrams, only
    /// increase a counter.
    pub fn handle(&mut self, now: Now, input: Input<'_>) -> Result<(), InputError> {
        self.context.set_time(now.monotonic, now.wall_millis);
        let at = now.monotonic;
        self.note_lateness(at);
        let outcome = match input {
            Input::Datagram(bytes) => {
                self.receive(now, bytes);
                Ok(())
            }
            Input::Time => Ok(()),
            Input::Seeds(seeds) => {
                self.set_seeds(at, seeds);
                Ok(())
            }
            Input::UpdateRecord { phase, attachment } => self
                .update_record(at, phase, attachment)
                .map_err(InputError::from),
            Input::MergeState(bytes) => self.merge_state(now, bytes).map_err(InputError::from),
            Input::ChangeBoot(boot_id) => {
                self.change_boot(now, boot_id);
                Ok(())
            }
            Input::StartOver(boot_id) => {
                self.start_over(now, boot_id);
                Ok(())
            }
            Input::Leave { within } => {
                self.announce_departure(at, within);
                Ok(())
            }
        };
        self.advance(now);
        outcome
    }

    /// The next datagram to send.
    pub fn next_datagram(&mut self) -> Option<OutgoingDatagram> {
        self.outbox.pop_front()
    }

    /// The latest view, if it has changed since the last call.
    pub fn view(&mut self) -> Option<Arc<View>> {
        self.publication.take()
    }

    /// The latest view.
    #[must_use]
    pub const fn current_view(&self) -> &Arc<View> {
        self.publication.current()
    }

    /// The TCP address of the next node to do a push-pull with. The TCP port of a seed is unknown, so the agent assumes
    /// that it equals the gossip port.
    ///
    /// The caller need not retry or report a failed exchange.
    pub fn push_pull_due(&mut self) -> Option<SocketAddr> {
        self.push_pull.take_due()
    }

    /// When to call [`Agent::handle`] at the latest.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Duration> {
        let shared = [
            self.timers.next_deadline(),
            self.publication.next_deadline(),
        ];
        let own = match self.departure {
            Departure::Gone {
                repeats_left: 0, ..
            } => [None; 5],
            Departure::Gone { next, .. } => [Some(next), None, None, None, None],
            Departure::Staying => self.staying_deadlines(None),
            Departure::Announced { next_check, .. } => self.staying_deadlines(Some(next_check)),
        };
        shared.into_iter().chain(own).flatten().min()
    }

    /// Encodes the complete member state for a push-pull, in at most [`crate::state::STATE_BYTES_MAX`] bytes.
    #[must_use]
    pub fn export_state(&self) -> Vec<u8> {
        let own = *self.swim.identity();
        // The exporting node comes first.
        let mut members = vec![MemberState::new(own, self.incarnation, self.own_liveness())];
        members.extend(
            self.swim
                .iter_membership_state()
                .filter(|member| member.id().addr != own.addr)
                .map(member_state),
        );
        // Export only the records of members that foca still lists. Otherwise nodes would send each other the records
        // of forgotten members forever.
        let known: BTreeSet<_> = members.iter().map(|it| it.identity.node_id).collect();
        let table = self.context.records();
        let records = table
            .iter()
            .filter(|record| known.contains(&record.node_id));
        let records = records.map(|record| record.borrowed()).collect();
        FullState::new(self.cluster, members, records).encode()
    }

    /// The current identity of this node. Its bump rises when the node rejoins after it was declared down, and
    /// `ChangeBoot` changes its boot id.
    #[must_use]
    pub const fn identity(&self) -> &NodeIdentity {
        self.swim.identity()
    }

    /// The counters that the agent updates.
    #[must_use]
    pub const fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }
}

fn own_record(identity: &NodeIdentity, record: NodeRecord) -> Result<NodeRecord, AgentError> {
    let (min, max) = (identity.protocol_min, identity.protocol_max);
    if min > max {
        return Err(AgentError::ProtocolRange { min, max });
    }
    if !identity.is_reachable() {
        return Err(AgentError::UnreachableAddr {
            addr: identity.addr,
        });
    }
    record.validate()?;
    if record.node_id != identity.node_id {
        return Err(AgentError::DifferentNodes);
    }
    Ok(NodeRecord {
        boot_id: identity.boot_id,
        bump: identity.bump,
        ..record
    })
}

/// For a timer that removes a down member, returns the member's address as the timer's key. Returns `None` for other
/// timers. A new timer replaces the pending timer with the same key. Otherwise these timers would accumulate, because
/// they run for a day by default. The replaced timer is not needed, because foca can remove only the newest identity of
/// an address.
const fn timer_key(timer: &Timer<NodeIdentity>) -> Option<SocketAddr> {
    match timer {
        Timer::RemoveDown(member) => Some(member.addr),
        Timer::ProbeRandomMember(_)
        | Timer::SendIndirectProbe { .. }
        | Timer::ChangeSuspectToDown { .. }
        | Timer::PeriodicAnnounce(_)
        | Timer::PeriodicAnnounceDown(_)
        | Timer::PeriodicGossip(_) => None,
    }
}

const fn liveness_of(state: State) -> Liveness {
    match state {
        State::Alive => Liveness::Alive,
        State::Suspect => Liveness::Suspect,
        State::Down => Liveness::Down,
    }
}

const fn member_state(member: &Member<NodeIdentity>) -> MemberState {
    MemberState::new(
        *member.id(),
        member.incarnation(),
        liveness_of(member.state()),
    )
}

fn foca_member(theirs: &MemberState) -> Option<Member<NodeIdentity>> {
    let state = match theirs.liveness()? {
        Liveness::Alive => State::Alive,
        Liveness::Suspect => State::Suspect,
        Liveness::Down => State::Down,
    };
    Some(Member::new(theirs.identity, theirs.incarnation, state))
}

/// Converts the configuration for foca. foca does not accept counts of 0, so they become 1. The gossip profiles (`lan`,
/// `wan`, `local`) contain no count of 0.
fn foca_config(config: &AgentConfig, score: u8) -> foca::Config {
    let count = |count| NonZeroUsize::new(count).unwrap_or(NonZeroUsize::MIN);
    let periodic = |rounds: PeriodicFanout| {
        Some(PeriodicParams {
            frequency: rounds.every,
            num_members: count(rounds.fanout),
        })
    };
    foca::Config {
        probe_period: config.probe_period,
        probe_rtt: config.probe_rtt,
        num_indirect_probes: count(config.indirect_probes),
        max_transmissions: NonZeroU8::new(config.max_transmissions).unwrap_or(NonZeroU8::MIN),
        suspect_to_down_after: config.suspect_timeout * (1 + u32::from(score)),
        remove_down_after: Some(config.down_memory),
        max_packet_size: count(PAYLOAD_BYTES_MAX),
        notify_down_members: true,
        periodic_announce: periodic(config.announce),
        periodic_announce_to_down_members: periodic(config.announce_down),
        periodic_gossip: periodic(config.gossip),
    }
}
