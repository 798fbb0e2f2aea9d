//! The coordinator executes a client's request on the owners of its key. Any node can coordinate any request.
//!
//! Each request is one future. It sends one operation to each owner that it needs, and waits on one entry in the table
//! of pending exchanges. An *exchange* is the operations of one attempt and the owners' replies to them. A *tally* (see
//! [`quorum`]) counts the replies and decides whether the attempt has succeeded, must wait or has failed.
//!
//! Replies to a write that arrive after the client has its answer are still counted. For each owner that has not stored
//! the record, the coordinator keeps a *hint*, which is a copy of the record that it delivers later.
//!
//! [`Coordinator`] constructs the parts, and dispatches requests to them. Each part is a type with private state in its
//! own folder, and holds only parts that come before it in this list. `docs/internals/architecture.md` describes the two
//! traits through which a part calls a later one.
//!
//! 1. `exchange`: operations in flight, and their replies.
//! 2. `context`: the components and steps that all requests share.
//! 3. `read`: quorum reads.
//! 4. `update`: atomic updates of one key.
//! 5. `write`: plain writes.
//! 6. `single_owner`: requests for keys that only this node owns, and local reads.
//! 7. `transaction`: atomic changes of several keys.
//! 8. `permits`: maintains the permits of local reads, and informs readers.
//!
//! `api` shows the context to other modules. The other files beside the folders import no folder:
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
mod permits;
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
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::future::BoxFuture;

use crate::{
    clock::Monotonic,
    context::NodeContext,
    coordinator::{
        context::{CoordinatorContext, RequestAttempt, recorder::Recorder},
        read::{ReadCoordinator, ReadPlan, SettlePolicy, Settler, UNSETTLED},
        request::Execution,
        single_owner::FastPath,
        transaction::TransactionCoordinator,
        update::{TransactionRecovery, UpdateCoordinator, rounds::RoundsOutcome},
        write::WriteCoordinator,
    },
    key::Key,
    operation::{Failure, Kind, Lease, Operation, OperationReply, Projection, UpdateResults},
    store::Record,
    telemetry::Op,
    transport::Completions as _,
    update::{Change, Condition, Function, UpdateError},
};

pub use shard_cache_core::quorum;

pub use crate::operation::BATCH_KEYS_MAX;
pub use context::executors::SEQUENCED_FOR;
pub use exchange::{in_flight::InFlightRequests, pending};
pub use explanation::Explanation;
pub use hot_keys::HotKey;
pub use permits::PermitCoordinator;
pub use read::batch::BatchedRead;
pub(crate) use request::PROMPT_RECORD;
pub use request::{
    Command, CommandResult, Consistency, Degrade, Detail, Hit, Outcome, Request, RequestError,
    RequestOptions, Ttl, Unavailable, UpdateReply,
};
pub use settings::{Policy, Tuning};
pub use single_owner::SingleOwner;
pub use transaction::sequencer::{ForwardOutcome, ReceivedForward};
pub use update::queue::UpdateLimits;
pub use write::batch::Set;

/// Executes clients' requests. It passes each one to the part for its kind. Batches and transactions call their part directly.
pub struct Coordinator {
    context: Arc<CoordinatorContext>,
    pub reads: Arc<ReadCoordinator>,
    pub updates: Arc<UpdateCoordinator>,
    pub writes: WriteCoordinator,
    pub fast_path: Arc<FastPath>,
    pub transactions: Arc<TransactionCoordinator>,
    pub permits: PermitCoordinator,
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
        let context = Arc::new(CoordinatorContext::new(
            context,
            in_flight,
            policy,
            tuning,
            updates.values,
        ));
        Arc::new_cyclic(|this: &Weak<Self>| {
            let reads = Arc::new(ReadCoordinator::new(&context, tuning, this.clone()));
            let updates = UpdateCoordinator::new(&context, &reads, updates, this.clone());
            let fast_path = FastPath::new(&context, &reads);
            Self {
                writes: WriteCoordinator::new(&context, &reads, &updates),
                transactions: TransactionCoordinator::new(&context, &reads, &updates, &fast_path),
                permits: PermitCoordinator::new(&context, &reads),
                context,
                reads,
                updates,
                fast_path,
            }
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
            self.context.note_request(&key, options.deadline);
            let recorder = Recorder::begin(&self.context, op, &key, options, trace.as_ref());
            let result = match work {
                Execution::Read(projection, function) => {
                    let plan = ReadPlan {
                        function: function.as_ref(),
                        ..ReadPlan::of(projection)
                    };
                    self.reads
                        .read_for_client(&key, plan, options, &recorder)
                        .await
                }
                Execution::Write(body, ttl) => {
                    let ttl = self.context.effective_ttl(ttl);
                    self.writes.write(&key, body, ttl, options, &recorder).await
                }
                Execution::Update(what, ttl) => {
                    Box::pin(self.updates.update(&key, *what, ttl, options, &recorder)).await
                }
            };
            let explain = recorder.end(op, &result, options);
            Outcome { result, explain }
        }
    }

    /// Returns whether a key has a value. The read counts neither as an access nor as a request.
    ///
    /// # Errors
    /// [`RequestError`]
    pub async fn exists(&self, key: &Key, deadline: Monotonic) -> Result<bool, RequestError> {
        let read = self.read_for_scan(key, Projection::Version, None, deadline);
        Ok(read.await?.found)
    }

    /// Reads a key without counting an access or a request. `lease` is set if the transaction that scans holds the key.
    pub(crate) async fn read_for_scan(
        &self,
        key: &Key,
        projection: Projection,
        lease: Option<&Lease>,
        deadline: Monotonic,
    ) -> Result<CommandResult, RequestError> {
        let options = RequestOptions {
            detail: Detail::WithoutAccess,
            ..RequestOptions::quorum(self.context.clock.monotonic(), deadline)
        };
        let plan = ReadPlan {
            settling: lease.map_or(SettlePolicy::Allowed, |_| SettlePolicy::Never),
            ..ReadPlan::of(projection)
        };
        let recorder = Recorder::off(&self.context);
        match (self.reads.read(key, plan, options, &recorder).await, lease) {
            (Err(error), Some(lease)) if error == UNSETTLED => {
                Box::pin(self.updates.read_settled(key, options, lease)).await
            }
            (result, _) => result,
        }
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
        let options = RequestOptions::quorum(self.context.clock.monotonic(), deadline);
        let recorder = Recorder::off(&self.context);
        self.reads
            .read(key, ReadPlan::of(Projection::Version), options, &recorder)
            .await
    }

    /// Reads a key from all reachable owners, and explains the read. It counts neither as an access, nor as a hit or a
    /// miss, nor towards the hot keys.
    pub async fn inspect(&self, key: &Key, arrived: Monotonic, deadline: Monotonic) -> Outcome {
        let options = RequestOptions {
            consistency: Consistency::All,
            degrade: Degrade::Accept,
            update_grace_millis: 0,
            awaits_outcome: false,
            detail: Detail::Inspected,
            accepts_local: false,
            arrived,
            deadline,
        };
        let recorder = Recorder::begin(&self.context, Op::Get, key, options, None);
        let read = self
            .reads
            .read(key, ReadPlan::of(PROMPT_RECORD), options, &recorder);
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
        let (now, recorder) = (self.context.clock.monotonic(), Recorder::off(&self.context));
        let (what, options) = (
            (Condition::Always, Change::Function(function)),
            RequestOptions::quorum(now, now + TIMEOUT),
        );
        self.updates
            .update(key, what, Ttl::Keep(None), options, &recorder)
            .await
    }

    /// Applies new settings to requests that start from now on.
    pub fn tune(&self, tuning: Tuning) {
        self.context.tune(tuning);
        self.reads.tune(tuning);
    }

    /// Accepts updates that another node has forwarded, the results of updates that this node has forwarded,
    /// transactions for the sequencer, or a message about local reads.
    pub fn receive(&self, operation: Operation) -> OperationReply {
        let Operation {
            token, trace, kind, ..
        } = operation;
        match kind {
            Kind::Updates(forwarded) => self.updates.receive_updates(*forwarded, token, trace),
            Kind::UpdateResults(results) => {
                let UpdateResults { token, results } = *results;
                let reply = OperationReply::UpdateResults(results);
                self.context.in_flight.complete(token, reply);
                OperationReply::Accepted
            }
            Kind::Sequence(forwarded) => self
                .transactions
                .receive_transactions(*forwarded, token, trace),
            Kind::Permit(message) => self.permits.receive(*message),
            Kind::Write { .. }
            | Kind::Read { .. }
            | Kind::Reads { .. }
            | Kind::NoteQuery(_)
            | Kind::Transaction(_) => OperationReply::Failed(Failure::Broken),
        }
    }
}

impl Settler for Coordinator {
    fn settle<'a>(
        &'a self,
        key: &'a Key,
        options: RequestOptions,
    ) -> BoxFuture<'a, Result<CommandResult, RequestError>> {
        Box::pin(self.updates.settle(key, options))
    }

    fn complete_fence<'a>(
        &'a self,
        key: &'a Key,
        options: RequestOptions,
    ) -> BoxFuture<'a, Result<(), RequestError>> {
        Box::pin(self.updates.complete_fence(key, options))
    }
}

impl TransactionRecovery for Coordinator {
    fn resolve_abandoned<'a>(
        &'a self,
        attempt: RequestAttempt<'a>,
        intent: &'a Record,
    ) -> BoxFuture<'a, Result<RoundsOutcome, UpdateError>> {
        self.transactions.resolve_abandoned(attempt, intent)
    }

    fn fence_lost_forwards(&self, deadline: Monotonic) -> BoxFuture<'_, bool> {
        Box::pin(self.transactions.fence_lost_forwards(deadline))
    }
}
