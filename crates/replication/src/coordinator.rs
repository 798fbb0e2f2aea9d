//! The coordinator executes a client's request on the owners of its key. Any node can coordinate any request.
//!
//! Each request is one future. It sends one operation to each owner that it needs, and waits on one entry in the table
//! of pending exchanges. An *exchange* is the operations of one attempt and the owners' replies to them. A *tally* (see
//! [`quorum`]) counts the replies and decides whether the attempt has succeeded, must wait or has failed.
//!
//! Replies to a write that arrive after the client has its answer are still counted. For each owner that has not stored
//! the record, the coordinator keeps a *hint*, which is a copy of the record that it delivers later.
//!
//! Each folder imports only the folders before it in this list.
//!
//! 1. `exchange`: operations in flight, and their replies.
//! 2. `context`: the components and steps that all requests share.
//! 3. `read`: quorum reads.
//! 4. `update`: atomic updates of one key.
//! 5. `write`: plain writes.
//! 6. `single_owner`: requests for keys that only this node owns, and local reads.
//! 7. `transaction`: atomic changes of several keys.
//!
//! `api` passes calls on to the parts. The other files beside the folders import no folder:
//!
//! - `request`: requests and their results, independent of the client protocol.
//! - `explanation`: a report on how a request was executed, for clients that ask for one.
//! - `settings`: the quorums and other settings. `placement`: the owners of a key.
//! - `contention`: the keys that have recently had conflicts. `hot_keys`: the most frequently requested keys.

mod api;
mod contention;
mod context;
mod exchange;
pub mod explanation;
mod hot_keys;
mod placement;
mod read;
mod request;
mod settings;
mod single_owner;
#[cfg(test)]
mod tests;
pub mod transaction;
mod update;
mod write;

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicI64, AtomicU64},
    },
    time::Duration,
};

use shard_cache_membership::{identity::NodeId, view::View};
use tokio::sync::{Semaphore, watch};

use crate::{
    clock::{Clock, Monotonic},
    clock_skew::PeerClocks,
    cluster_map::ClusterMap,
    context::NodeContext,
    coordinator::{
        contention::RecentKeys,
        context::{fences::Fences, recorder::Recorder},
        hot_keys::HotKeys,
        read::{LARGE_READS_MAX, ReadPlan, hedge::HedgeBudget},
        request::{Execution, PROMPT_RECORD},
        settings::OptionalDuration,
        transaction::{Resolutions, decisions::DecisionRecords, sequencer::Sequencing},
        update::queue::UpdateQueues,
    },
    key::Key,
    operation::Projection,
    staging::Staging,
    store::Store,
    telemetry::{Metrics, Op, PeerRequests, traces::Tracer},
    transport::PeerTransport,
    update::{Change, Condition, Function},
    version::HybridClock,
    wal::Wal,
    workers::Workers,
};

pub use shard_cache_core::quorum;

pub use crate::operation::BATCH_KEYS_MAX;
pub use exchange::{in_flight::InFlightRequests, pending};
pub use explanation::Explanation;
pub use hot_keys::HotKey;
pub use read::batch::BatchedRead;
pub use request::{
    Command, CommandResult, Consistency, Degrade, Detail, Hit, Outcome, Request, RequestError,
    RequestOptions, Ttl, Unavailable, UpdateReply,
};
pub use settings::{Policy, Tuning};
pub use single_owner::SingleOwner;
pub use transaction::sequencer::{ForwardOutcome, ReceivedForward, SEQUENCED_FOR};
pub use update::queue::UpdateLimits;
pub use write::batch::Set;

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
}
