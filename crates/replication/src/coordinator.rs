//! The coordinator executes a client's request on the owners of its key. Any node can coordinate any request.
//!
//! Each request is one future. It sends one operation to each owner that it needs, and waits on one entry in the table
//! of pending exchanges. An *exchange* is the operations of one attempt and the owners' replies to them. A *tally* (see
//! [`quorum`]) counts the replies and decides whether the attempt has succeeded, must wait or has failed.
//!
//! Replies to a write that arrive after the client has its answer are still counted. For each owner that has not stored
//! the record, the coordinator keeps a *hint*, which is a copy of the record that it delivers later.
//!
//! Each folder imports only the folders before it in this list. A request can still continue in a later one through a method
//! of [`Coordinator`], for example if a read finds an unfinished update.
//!
//! 1. `exchange`: operations in flight, and their replies.
//! 2. `plain`: reads and plain writes.
//! 3. `update`: atomic updates of one key.
//! 4. `transaction`: atomic changes of several keys.
//! 5. `single_owner`: requests for keys that only this node owns, and local reads.
//!
//! The files beside them import no folder:
//!
//! - `request`: requests and their results, independent of the client protocol.
//! - `explanation`: a report on how a request was executed, for clients that ask for one.
//! - `contention`: the keys that have recently had conflicts. `executors`: which node executes their requests.
//! - `hot_keys`: the most frequently requested keys.

mod contention;
mod exchange;
mod executors;
pub mod explanation;
mod failed_logs;
mod hot_keys;
mod plain;
mod request;
mod single_owner;
#[cfg(test)]
mod tests;
pub mod transaction;
mod update;

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};

pub use shard_cache_core::quorum;
use shard_cache_membership::{identity::NodeId, view::View};
use tokio::sync::{Semaphore, watch};

pub use crate::operation::BATCH_KEYS_MAX;
pub use exchange::{in_flight::InFlightRequests, pending};
pub use explanation::Explanation;
pub use hot_keys::HotKey;
pub use plain::batch::{BatchedRead, Set};
pub use request::{
    Command, CommandResult, Consistency, Degrade, Detail, Hit, Outcome, Request, RequestError,
    RequestOptions, Ttl, Unavailable, UpdateReply,
};
pub use single_owner::SingleOwner;
pub use transaction::sequencer::{ForwardOutcome, ReceivedForward, SEQUENCED_FOR};
pub use update::queue::UpdateLimits;

use crate::{
    clock::{Clock, Monotonic},
    clock_skew::PeerClocks,
    cluster_map::ClusterMap,
    context::NodeContext,
    coordinator::{
        contention::RecentKeys,
        exchange::recorder::Recorder,
        explanation::{Event, Stage},
        hot_keys::HotKeys,
        plain::{fences::Fences, hedge::HedgeBudget, read::ReadPlan},
        quorum::{OwnerSet, QuorumRequirement, QuorumRule},
        request::Execution,
        transaction::{Resolutions, decisions::DecisionRecords, sequencer::Sequencing},
        update::queue::UpdateQueues,
    },
    key::{Key, Slot},
    operation::{Lease, Projection, Substitute},
    receipts::ReceiptList,
    ring::{
        slot::{Configuration, Quorums},
        slot_snapshot::Newcomers,
    },
    staging::Staging,
    store::{Base, Body, Record, Store},
    telemetry::{Lookup, Metrics, Op, OperationOutcome, PeerRequests, traces::Tracer},
    transport::{LinkState, PeerTransport},
    update::{Change, Condition, Function},
    version::{HybridClock, Version},
    wal::Wal,
    workers::Workers,
};

/// Pause before a request is retried because the slot's owners have changed. The pause ends early if this node learns
/// of the change. With each attempt, the pause grows by this amount, up to `RECONFIGURE_PAUSE_MAX`.
const RECONFIGURE_PAUSE: Duration = Duration::from_millis(10);
const RECONFIGURE_PAUSE_MAX: Duration = Duration::from_millis(200);
/// How long a request that can reach too few owners waits for links to reconnect. It checks every `LINK_PAUSE`.
const LINK_WAIT_MAX: Duration = Duration::from_millis(500);
const LINK_PAUSE: Duration = Duration::from_millis(5);
/// Timeout of settling a key in the background.
const SETTLE_TIMEOUT: Monotonic = Monotonic::from_millis(500);
/// Largest value in bytes that an owner includes in its first reply to a read. For a larger value, the owner returns
/// only the version, and the coordinator fetches the record with a second request.
///
/// At most `LARGE_READS_MAX` of these fetches run at a time. The memory limit for large responses (`frontend::transit`)
/// counts a value only after its response has been built, so it does not bound the memory of values that are still
/// being fetched.
const PROMPT_VALUE_BYTES_MAX: u32 = 64 * 1024;
const LARGE_READS_MAX: usize = 8;
/// Asks an owner for the record, or only for its version if the value is longer than `PROMPT_VALUE_BYTES_MAX`.
const PROMPT_RECORD: Projection = Projection::RecordUpTo(PROMPT_VALUE_BYTES_MAX);

/// Settings of the coordinator that must be equal on all nodes. [`Tuning`] has the settings that may differ.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// Read quorum (R) in a cluster with at least `replication_factor` members.
    pub read_quorum: u8,
    /// Write quorum (W) in a cluster with at least `replication_factor` members.
    pub write_quorum: u8,
    /// Number of owners per slot (N). In a cluster with fewer members, every member owns every slot.
    pub replication_factor: u8,
}

/// Settings of the coordinator that can change at runtime.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Tuning {
    /// Time to live of values that are written without one. `None` means no expiry.
    pub default_ttl: Option<Duration>,
    /// Longest time that a read waits for an owner before it also asks another one. `None` disables hedging.
    pub hedge_after: Option<Duration>,
    /// Maximum share of reads that are hedged, 0 to 1.
    pub hedge_ratio: f64,
}

/// An optional duration that can be read without a lock, because every request reads it. The resolution is one
/// microsecond.
#[derive(Debug)]
struct OptionalDuration(AtomicU64);

impl OptionalDuration {
    const ABSENT: u64 = u64::MAX;

    fn new(duration: Option<Duration>) -> Self {
        Self(AtomicU64::new(Self::encoded(duration)))
    }

    fn set(&self, duration: Option<Duration>) {
        self.0.store(Self::encoded(duration), Ordering::Relaxed);
    }

    fn get(&self) -> Option<Duration> {
        let micros = self.0.load(Ordering::Relaxed);
        (micros != Self::ABSENT).then(|| Duration::from_micros(micros))
    }

    fn encoded(duration: Option<Duration>) -> u64 {
        duration.map_or(Self::ABSENT, |duration| {
            let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
            micros.min(Self::ABSENT - 1)
        })
    }
}

/// Executes clients' requests.
pub struct Coordinator {
    own: NodeId,
    process: Arc<AtomicU64>,
    policy: Policy,
    default_ttl: OptionalDuration,
    hedge_after: OptionalDuration,
    map: ClusterMap,
    transport: Arc<dyn PeerTransport>,
    in_flight: Arc<InFlightRequests>,
    clock: Arc<dyn Clock>,
    hybrid: Arc<HybridClock>,
    clocks: Arc<PeerClocks>,
    view: watch::Receiver<Arc<View>>,
    metrics: Arc<Metrics>,
    /// The metrics of this node as an owner.
    own_requests: Arc<PeerRequests>,
    tracer: Tracer,
    hedges: HedgeBudget,
    hot_keys: HotKeys,
    large_reads: Semaphore,
    draining: AtomicBool,
    queues: UpdateQueues,
    fences: Fences,
    readable: arc_swap::ArcSwapOption<single_owner::local_reads::Readable>,
    decision_records: DecisionRecords,
    /// The keys whose updates this node forwards to their executor.
    contended: RecentKeys,
    sequencing: Sequencing,
    resolutions: Resolutions,
    updates: UpdateLimits,
    /// Until this time of the monotonic clock, Sets are executed one by one and not in batches.
    batching_paused_until_millis: AtomicU64,
    /// The latest result of [`Self::system_offset`].
    system_offset: AtomicI64,
    store: Arc<Store>,
    staging: Arc<Staging>,
    wal: Wal,
    workers: Arc<dyn Workers>,
    /// Lets the coordinator pass an `Arc` of itself to the tasks that process update queues.
    weak_self: Weak<Self>,
}

/// One attempt of a request.
#[derive(Clone, Copy)]
struct Attempt<'a> {
    placement: &'a Placement,
    key: &'a Key,
    options: RequestOptions,
    recorder: &'a Recorder<'a>,
    /// Set in the first (prepare) round of an atomic update: owners promise to store nothing below this version for the
    /// key.
    ballot: Option<&'a Version>,
    /// A read-only function of the value, such as a Redis command. If the value is large, an owner may execute the
    /// function and return its reply instead of the value.
    function: Option<&'a Arc<dyn Function>>,
    /// What the other owners are sent instead of the value of a write.
    substitute: Option<&'a Arc<Substitute>>,
    /// Set if the attempt belongs to a transaction with leases.
    lease: Option<&'a Lease>,
    /// Whether owners refuse a read if a transaction has recently changed the slot.
    avoids_transactions: bool,
    /// The receipt list that an accept round stores.
    receipts: Option<&'a Arc<ReceiptList>>,
    /// Set if the accept round is a proposal.
    base: Option<&'a Base>,
    /// For a write-back, the full owners that have returned its version to the read.
    holders: OwnerSet,
    /// The owners that a read does not ask.
    excluded: OwnerSet,
}

impl<'a> Attempt<'a> {
    const fn new(
        placement: &'a Placement,
        key: &'a Key,
        options: RequestOptions,
        recorder: &'a Recorder<'a>,
    ) -> Self {
        Self {
            placement,
            key,
            options,
            recorder,
            ballot: None,
            function: None,
            substitute: None,
            lease: None,
            avoids_transactions: false,
            receipts: None,
            base: None,
            holders: OwnerSet::NONE,
            excluded: OwnerSet::NONE,
        }
    }
}

/// The slot and owners that an attempt uses. This is a snapshot: it stays the same if the slot changes its owners
/// during the attempt.
#[derive(Clone, Debug)]
struct Placement {
    slot: Slot,
    configuration: Configuration,
    newcomers: Newcomers,
}

impl Placement {
    fn position_of(&self, node: NodeId) -> Option<u8> {
        let mut owners = (0..).zip(self.configuration.owners());
        owners.find(|it| it.1.node_id == node).map(|it| it.0)
    }

    /// Number of owners, at most [`quorum::OWNERS_MAX`].
    fn owner_count(&self) -> u8 {
        u8::try_from(self.configuration.owners().len()).unwrap_or(u8::MAX)
    }
}

impl Coordinator {
    #[must_use]
    pub fn new(
        context: NodeContext,
        in_flight: Arc<InFlightRequests>,
        policy: Policy,
        tuning: Tuning,
        updates: UpdateLimits,
    ) -> Arc<Self> {
        let large_reads_max =
            LARGE_READS_MAX * crate::scale::size_factor(context.store.memory_limit_bytes());
        // Fields that every request reads are moved out of the context, which saves an indirection.
        Arc::new_cyclic(|weak_self| Self {
            own: context.own,
            process: context.process,
            policy,
            default_ttl: OptionalDuration::new(tuning.default_ttl),
            hedge_after: OptionalDuration::new(tuning.hedge_after),
            map: context.map,
            transport: context.transport,
            in_flight,
            clock: context.clock,
            hybrid: context.hybrid,
            clocks: context.clocks,
            view: context.view,
            own_requests: context.metrics.peers.of(context.own),
            metrics: context.metrics,
            tracer: context.tracer,
            hedges: HedgeBudget::new(tuning.hedge_ratio),
            hot_keys: HotKeys::default(),
            large_reads: Semaphore::new(large_reads_max),
            draining: AtomicBool::new(false),
            system_offset: AtomicI64::new(0),
            queues: UpdateQueues::default(),
            fences: Fences::default(),
            readable: Default::default(),
            decision_records: DecisionRecords::of_decisions(),
            contended: RecentKeys::new(contention::CONTENDED_FOR),
            sequencing: Sequencing::default(),
            resolutions: Resolutions::default(),
            updates,
            batching_paused_until_millis: AtomicU64::new(0),
            store: context.store,
            staging: Arc::clone(context.replica.staging()),
            wal: context.wal,
            workers: context.workers,
            weak_self: weak_self.clone(),
        })
    }

    /// The most frequently requested keys at this node, in descending order. Omits keys with too few sampled requests,
    /// so the result can be empty.
    #[must_use]
    pub fn hot_keys(&self, count: usize) -> Vec<HotKey> {
        self.hot_keys.top(count, self.clock.monotonic())
    }

    /// Prefetches the slots and entries of these keys into the CPU cache before a batch of requests.
    pub fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a Key> + Clone) {
        let snapshot = self.map.snapshot.load();
        snapshot.prefetch(keys.clone().map(|key| snapshot.slot(key)));
        self.store.prefetch(keys);
    }

    /// Like [`Self::prefetch`], before atomic updates.
    pub fn prefetch_for_updates<'a>(&self, keys: impl Iterator<Item = &'a Key> + Clone) {
        let snapshot = self.map.snapshot.load();
        snapshot.prefetch(keys.clone().map(|key| snapshot.slot(key)));
        self.store.prefetch_for_updates(keys);
    }

    /// Executes a request. If the future is dropped, a write may still be applied.
    pub fn execute(&self, request: Request) -> impl Future<Output = Outcome> + Send {
        // Destructured outside the future, which would otherwise also reserve space for the whole `Request`.
        let Request {
            key,
            command,
            options,
            trace,
        } = request;
        let (op, work) = (command.op(), command.into_work());
        async move {
            self.hot_keys.note(&key, options.deadline, &*self.clock);
            let recorder = Recorder::begin(self, (op, &key), options, trace.as_ref());
            let result = match work {
                Execution::Read(projection, function) => {
                    let plan = ReadPlan {
                        function: function.as_ref(),
                        ..ReadPlan::of(projection)
                    };
                    self.read(&key, plan, options, &recorder).await
                }
                Execution::Write(body, ttl) => {
                    let write = (body, self.effective_ttl(ttl));
                    self.write(&key, write, options, &recorder).await
                }
                Execution::Update(what, ttl) => {
                    Box::pin(self.update(&key, *what, ttl, options, &recorder)).await
                }
            };
            if op.is_write() {
                self.note_result(&key, &result);
            }
            let explain = recorder.end(op, &result, options);
            Outcome { result, explain }
        }
    }

    #[must_use]
    pub fn workers(&self) -> &dyn Workers {
        &*self.workers
    }

    /// The quorum settings.
    #[must_use]
    pub const fn policy(&self) -> Policy {
        self.policy
    }

    /// Returns whether a key has a value. Scans use this method. Its reads count neither as accesses nor as requests.
    ///
    /// # Errors
    /// [`RequestError`]
    pub async fn exists(&self, key: &Key, deadline: Monotonic) -> Result<bool, RequestError> {
        let options = RequestOptions {
            detail: Detail::WithoutAccess,
            ..RequestOptions::quorum(self.clock.monotonic(), deadline)
        };
        let (plan, recorder) = (ReadPlan::of(Projection::Version), Recorder::off(self));
        Ok(self.read(key, plan, options, &recorder).await?.found)
    }

    /// Reads whether a key has a value, and its newest version. The read does not count as a request in metrics.
    ///
    /// # Errors
    /// [`RequestError`]
    pub async fn read_version(
        &self,
        key: &Key,
        deadline: Monotonic,
    ) -> Result<CommandResult, RequestError> {
        let options = RequestOptions::quorum(self.clock.monotonic(), deadline);
        let recorder = Recorder::off(self);
        self.read(key, ReadPlan::of(Projection::Version), options, &recorder)
            .await
    }

    /// Reads a key from all reachable owners, and explains the read. It counts neither as an access, nor as a hit or a
    /// miss, nor towards the hot keys.
    pub async fn inspect(&self, key: &Key, arrived: Monotonic, deadline: Monotonic) -> Outcome {
        let options = RequestOptions {
            consistency: Consistency::All,
            degrade: Degrade::Accept,
            update_grace_millis: 0,
            detail: Detail::Inspected,
            arrived,
            deadline,
        };
        let recorder = Recorder::begin(self, (Op::Get, key), options, None);
        let read = self.read(key, ReadPlan::of(PROMPT_RECORD), options, &recorder);
        let result = read.await;
        let explain = recorder.end_uncounted(&result);
        Outcome { result, explain }
    }

    /// Executes an update that this node needs itself. It does not count as a request in metrics.
    ///
    /// # Errors
    /// [`RequestError`]
    pub async fn apply(
        &self,
        key: &Key,
        function: Arc<dyn Function>,
    ) -> Result<CommandResult, RequestError> {
        const TIMEOUT: Duration = Duration::from_secs(2);
        let (now, recorder) = (self.clock.monotonic(), Recorder::off(self));
        let (what, options) = (
            (Condition::Always, Change::Function(function)),
            RequestOptions::quorum(now, now + TIMEOUT),
        );
        self.update(key, what, Ttl::Keep(None), options, &recorder)
            .await
    }

    /// Applies new settings to requests that start from now on.
    pub fn tune(&self, tuning: Tuning) {
        self.default_ttl.set(tuning.default_ttl);
        self.hedge_after.set(tuning.hedge_after);
        self.hedges.set_ratio(tuning.hedge_ratio);
    }

    /// Rejects new requests. Requests in progress continue.
    pub fn stop_admitting(&self) {
        self.draining.store(true, Ordering::SeqCst);
    }

    /// Checks whether the node accepts requests. Called once for each request, before any other work. A request that
    /// has passed this check is completed, with retries, even if the node starts to leave.
    ///
    /// # Errors
    /// [`Unavailable::Draining`] when the node is leaving, [`Unavailable::Clock`] when its clock disagrees with most of
    /// its peers.
    pub fn check_admitting(&self) -> Result<(), Unavailable> {
        if self.draining.load(Ordering::SeqCst) {
            return Err(Unavailable::Draining);
        }
        match self.clocks.clock_off() {
            None => Ok(()),
            Some(off) => Err(Unavailable::Clock(off)),
        }
    }

    /// Checks whether the node can serve requests for keys.
    ///
    /// # Errors
    /// [`Unavailable::Joining`] before it has a ring, or as [`Self::check_admitting`].
    pub fn check_serving(&self) -> Result<(), Unavailable> {
        self.check_admitting()?;
        let first = self.map.snapshot.configuration(Slot(0));
        first.map(|_| ()).ok_or(Unavailable::Joining)
    }

    /// The present hybrid time in milliseconds.
    #[must_use]
    pub fn now_millis(&self) -> u64 {
        self.hybrid.now(self.clock.wall_millis()).millis()
    }

    /// Time of the system clock minus hybrid time, in milliseconds. The result ignores the jitter of reading two clocks, so
    /// that an expiry converts to the same system time in each command.
    #[must_use]
    pub fn system_offset(&self) -> i64 {
        const JITTER_MILLIS: i64 = 2;
        let (before, system) = (
            self.now_millis().cast_signed(),
            self.clock.system_millis().cast_signed(),
        );
        let known = self.system_offset.load(Ordering::Relaxed);
        if (system - before - known).abs() <= JITTER_MILLIS {
            return known;
        }
        // The thread may have been preempted between the readings.
        let possible = system - self.now_millis().cast_signed() - JITTER_MILLIS
            ..=system - before + JITTER_MILLIS;
        let offset = [known, 0]
            .into_iter()
            .find(|it| possible.contains(it))
            .unwrap_or(system - before);
        self.system_offset.store(offset, Ordering::Relaxed);
        offset
    }

    /// Whether this node's rounds on a key have receipt lists. It needs none if it is the only owner.
    fn has_receipts(&self, placement: &Placement) -> bool {
        placement.configuration.single_owner() != Some(self.own)
    }

    /// This node's place among the owners of a key, from 0. `None` if it is no owner.
    #[must_use]
    pub fn owner_rank(&self, key: &Key) -> Option<usize> {
        let placement = self.placement(key).ok()?;
        placement.position_of(self.own).map(usize::from)
    }

    /// How many owners have stored a write at `QUORUM` when it is acknowledged.
    #[must_use]
    pub fn acknowledging_owners(&self) -> u8 {
        let owners = self
            .map
            .snapshot
            .configuration(Slot(0))
            .map_or(1, |it| it.owners().len());
        self.policy.quorum_of(
            u8::try_from(owners).unwrap_or(u8::MAX),
            self.policy.write_quorum,
        )
    }

    fn placement(&self, key: &Key) -> Result<Placement, Unavailable> {
        let placed = self.map.snapshot.with_newcomers(key);
        let (slot, configuration, newcomers) = placed.ok_or(Unavailable::Joining)?;
        Ok(Placement {
            slot,
            configuration,
            newcomers,
        })
    }

    /// The number of owners, and how many of them must take part for the requested consistency.
    fn requirement(
        &self,
        placement: &Placement,
        options: RequestOptions,
        quorum: u8,
    ) -> QuorumRequirement {
        let owners = placement.owner_count();
        let (required, rule) = match options.consistency {
            Consistency::One => (1, QuorumRule::AnyOwner),
            Consistency::Quorum => (
                self.policy.quorum_of(owners, quorum),
                self.policy.rule_of(owners),
            ),
            Consistency::All => (owners, self.policy.rule_of(owners)),
        };
        let least = match options.degrade {
            Degrade::Refuse => required,
            Degrade::Accept => 1,
        };
        QuorumRequirement {
            owners,
            required,
            least,
            rule,
        }
    }

    /// Rejects a request before anything is sent if too few owners are reachable. Waits up to `LINK_WAIT_MAX` for links
    /// that are reconnecting.
    async fn check_reachable(
        &self,
        placement: &Placement,
        requirement: QuorumRequirement,
        options: RequestOptions,
    ) -> Result<(), Unavailable> {
        match self.check_reachable_now(placement, requirement) {
            Ok(()) => Ok(()),
            // Boxed because it is rare: it would enlarge the future of every request.
            Err(_) => Box::pin(self.await_links(placement, requirement, options)).await,
        }
    }

    async fn await_links(
        &self,
        placement: &Placement,
        requirement: QuorumRequirement,
        options: RequestOptions,
    ) -> Result<(), Unavailable> {
        let until = options.deadline.min(self.clock.monotonic() + LINK_WAIT_MAX);
        loop {
            let reached = self.check_reachable_now(placement, requirement);
            let may_be_reached = count_owners(placement, |owner| {
                self.transport.reach(owner) != LinkState::Down
                    || self.transport.is_connecting(owner)
            });
            if reached.is_ok()
                || self.map.stalls.of(placement.slot).is_some()
                || may_be_reached < requirement.least
                || self.clock.monotonic() >= until
            {
                return reached;
            }
            self.clock.sleep(LINK_PAUSE).await;
        }
    }

    fn is_any_connecting(&self, placement: &Placement) -> bool {
        count_owners(placement, |owner| self.transport.is_connecting(owner)) > 0
    }

    fn check_reachable_now(
        &self,
        placement: &Placement,
        requirement: QuorumRequirement,
    ) -> Result<(), Unavailable> {
        let reachable = count_owners(placement, |owner| {
            self.transport.reach(owner) != LinkState::Down
        });
        if reachable < requirement.least {
            return Err(Unavailable::NoQuorum {
                reachable,
                owners: requirement.owners,
                needed: requirement.least,
            });
        }
        if requirement.rule != QuorumRule::AnyOwner
            && requirement.least == requirement.required
            && let Some(error) = self.stall_error(placement.slot)
        {
            return Err(error);
        }
        Ok(())
    }

    /// The error for a slot whose owners wait for failed members.
    pub(crate) fn stall_error(&self, slot: Slot) -> Option<Unavailable> {
        let stall = self.map.stalls.of(slot)?;
        // An owner may have become full meanwhile.
        self.map.stale.mark([slot]);
        Some(Unavailable::NoQuorum {
            reachable: stall.remaining,
            owners: stall.owners,
            needed: stall.cover,
        })
    }

    /// Pauses before a retry after a change of owners. The pause ends early if the slot moves, or this node becomes full
    /// in it. Returns whether another attempt can succeed before the deadline.
    async fn await_reconfiguration(
        &self,
        placement: &Placement,
        attempts: u32,
        options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> bool {
        recorder.enter(Stage::Reconfiguration);
        recorder.note(Event::Reconfigured);
        let slot = placement.slot;
        let was_full = self.map.snapshot.load().is_full(slot);
        let has_changed = || {
            let snapshot = self.map.snapshot.load();
            snapshot.configuration(slot) != Some(&placement.configuration)
                || snapshot.is_full(slot) != was_full
        };
        let change = async {
            let mut changed = self.map.changed.notified();
            if has_changed() {
                return;
            }
            self.map.stale.mark([slot]);
            loop {
                changed.await;
                changed = self.map.changed.notified();
                if has_changed() {
                    return;
                }
            }
        };
        let left = options.deadline.saturating_sub(self.clock.monotonic());
        let pause = RECONFIGURE_PAUSE
            .saturating_mul(attempts)
            .min(RECONFIGURE_PAUSE_MAX);
        tokio::select! {
            biased;
            () = change => {}
            () = self.clock.sleep(pause.min(left)) => {}
        }
        self.clock.monotonic() < options.deadline && self.map.stalls.of(slot).is_none()
    }

    fn next_version(&self) -> Version {
        self.version_at(self.clock.wall_millis())
    }

    /// Creates a record with a new version.
    fn new_record(&self, body: Body, ttl: Option<Duration>, wall_millis: u64) -> Record {
        let version = self.version_at(wall_millis);
        Record {
            version,
            expires_at: ttl.map(|ttl| version.expiry(ttl)),
            body,
        }
    }

    fn version_at(&self, wall_millis: u64) -> Version {
        Version::new(
            self.hybrid.stamp(wall_millis),
            self.process.load(Ordering::Acquire),
        )
    }

    fn effective_ttl(&self, requested: Ttl) -> Option<Duration> {
        match requested {
            Ttl::Default => self.default_ttl.get(),
            Ttl::Never => None,
            Ttl::Keep(fresh) => fresh,
            Ttl::After(ttl) => Some(ttl),
        }
    }

    /// Records the metrics of an operation that arrived at `arrived` and has ended. `Ok(true)` means that it succeeded
    /// with fewer owners than its consistency level requires.
    pub(crate) fn count_ended(
        &self,
        op: Op,
        result: Result<bool, &RequestError>,
        arrived: Monotonic,
    ) {
        let outcome = match result {
            Ok(true) => OperationOutcome::Degraded,
            Ok(false) => OperationOutcome::Ok,
            Err(RequestError::Unavailable(Unavailable::OutOfMemory)) => {
                self.metrics.writes_out_of_memory.inc();
                OperationOutcome::Unavailable
            }
            Err(RequestError::Unavailable(_) | RequestError::NoQuorum { .. }) => {
                OperationOutcome::Unavailable
            }
            Err(RequestError::Unknown { .. } | RequestError::Unanswered) => {
                OperationOutcome::Unknown
            }
            Err(RequestError::ReadTimeout { .. } | RequestError::WriteTimeout { .. }) => {
                OperationOutcome::Timeout
            }
        };
        let taken = self.clock.monotonic().saturating_sub(arrived);
        self.count_many(op, outcome, 1, taken);
    }

    /// Records the metrics of `count` operations with the same outcome and duration.
    fn count_many(&self, op: Op, outcome: OperationOutcome, count: u64, taken: Duration) {
        let metrics = &self.metrics;
        let operations = metrics.coordinator_operations.get((op, outcome));
        operations.inc_by(count);
        let durations = metrics.coordinator_duration.get(op);
        durations.observe_each(count, taken);
    }

    /// Records the metrics of a request that has ended.
    fn count(&self, op: Op, result: &Result<CommandResult, RequestError>, options: RequestOptions) {
        self.count_ended(
            op,
            result.as_ref().map(|done| done.degraded),
            options.arrived,
        );
        if let (Op::Get, Ok(done)) = (op, result) {
            self.count_lookup(done);
        }
    }

    /// Records whether a Get was a hit or a miss.
    fn count_lookup(&self, done: &CommandResult) {
        let found = if done.found {
            Lookup::Hit
        } else {
            Lookup::Miss
        };
        self.metrics.lookups.get(found).inc();
    }
}

fn count_owners(placement: &Placement, can: impl Fn(NodeId) -> bool) -> u8 {
    let owners = placement.configuration.owners().iter();
    let count = owners.filter(|owner| can(owner.node_id)).count();
    // At most OWNERS_MAX.
    u8::try_from(count).unwrap_or(u8::MAX)
}

impl Policy {
    /// The size of a quorum among `owners` owners. This is `configured`, or a majority if the slot has fewer owners
    /// than the replication factor.
    pub(crate) fn quorum_of(&self, owners: u8, configured: u8) -> u8 {
        let quorums = Quorums {
            replication_factor: self.replication_factor,
            write_quorum: configured,
        };
        // At most OWNERS_MAX.
        u8::try_from(quorums.write(usize::from(owners))).unwrap_or(u8::MAX)
    }

    /// The rule for the quorums among `owners` owners.
    fn rule_of(&self, owners: u8) -> QuorumRule {
        match self.quorum_of(owners, self.write_quorum) == owners {
            true => QuorumRule::FullOwnerOfAllWrites,
            false => QuorumRule::FullOwner,
        }
    }

    /// The size of a cover: this many owners intersect every write quorum and every other cover.
    pub(crate) fn cover_of(&self, owners: u8) -> u8 {
        let quorums = Quorums {
            replication_factor: self.replication_factor,
            write_quorum: self.write_quorum,
        };
        u8::try_from(quorums.cover(usize::from(owners))).unwrap_or(u8::MAX)
    }
}
