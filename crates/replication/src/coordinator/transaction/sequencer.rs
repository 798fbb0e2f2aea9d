//! Forwards transactions on contended keys to one node, the *sequencer*, which executes them in groups.
//! `docs/internals/transactions.md` has the rules.
//!
//! A forward names a *reply record* and its next number. The sequencer changes that record together with the keys. If its answer
//! is missing, the origin *fences* the forward: one atomic update of the record returns the replies, or prevents the execution.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use shard_cache_membership::identity::NodeId;

use crate::{
    clock::Monotonic,
    coordinator::{
        RequestError, RequestOptions,
        context::messages::operation,
        request::UNKNOWN,
        transaction::{
            TransactionCoordinator,
            decisions::{DecisionRecords, Location},
        },
    },
    intent::{ReplyRecord, TransactionId},
    operation::{Failure, ForwardedTransactions, Kind, Operation, OperationReply},
    store::{Form, Value, lease_times::LEASE_MAX},
    sync::{Mutex, lock},
    telemetry::traces::SpanScope,
    trace::TraceParent,
    update::{
        Change, Effect, Function, Input, NewValue, UnchangedReason, Update, UpdateError,
        UpdateOutcome,
    },
};

/// A reply record expires after this time.
const REPLY_RECORD_LIFE: Duration = Duration::from_mins(10);

/// Executes the transactions of another node. Returns `false` if it does not take them.
type Executor = Box<dyn Fn(ReceivedForward) -> bool + Send + Sync>;

pub(super) struct Sequencing {
    reply_records: DecisionRecords,
    /// The forwards whose fences have failed. The limit of fences bounds them.
    lost: Mutex<Vec<TransactionId>>,
    executor: OnceLock<Executor>,
    /// Each transaction that waits at this node holds a clone.
    waiting: Arc<()>,
}

impl Default for Sequencing {
    fn default() -> Self {
        Self {
            reply_records: DecisionRecords::with_life(REPLY_RECORD_LIFE),
            lost: Mutex::default(),
            executor: OnceLock::new(),
            waiting: Arc::default(),
        }
    }
}

/// Transactions that another node has forwarded to this one. Pass it to [`TransactionCoordinator::answer_forward`].
pub struct ReceivedForward {
    pub origin: NodeId,
    /// The reply record, and its next number.
    pub id: TransactionId,
    pub payload: Bytes,
    /// The parent span, if one of the transactions is sampled.
    pub trace: Option<Box<TraceParent>>,
    token: u64,
}

/// What has become of forwarded transactions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ForwardOutcome {
    /// They were executed, with these encoded results.
    Executed(Bytes),
    /// They had no effect, and their origin must execute them.
    Declined,
    /// They had no effect, because the sequencer has failed or stops.
    SequencerFailed,
    /// They had no effect, because they have waited too long at a sequencer that answers.
    Late,
    /// They may still take effect.
    Unknown,
}

impl TransactionCoordinator {
    /// Number of transactions that wait at this node. See [`Self::count_waiting`].
    pub(in crate::coordinator) fn waiting_transactions(&self) -> usize {
        Arc::strong_count(&self.sequencing.waiting) - 1
    }

    /// Counts a transaction as waiting until the result is dropped.
    #[must_use]
    pub fn count_waiting(&self) -> Arc<()> {
        Arc::clone(&self.sequencing.waiting)
    }

    /// Lets this node be the sequencer.
    pub fn set_transaction_executor(
        &self,
        executor: impl Fn(ReceivedForward) -> bool + Send + Sync + 'static,
    ) {
        let _set_before = self.sequencing.executor.set(Box::new(executor));
    }

    /// Lets the sequencer execute transactions at most once. Fences them if it has not answered after `patience`. `timeout` is
    /// that of each update of the reply record. A fence also waits for the lease that a failed sequencer may have left.
    ///
    /// # Errors
    /// The reply record could not be created, and nothing was sent.
    pub async fn forward_transactions(
        &self,
        sequencer: NodeId,
        payload: Bytes,
        patience: Duration,
        timeout: Duration,
        trace: Option<&Arc<SpanScope>>,
    ) -> Result<ForwardOutcome, RequestError> {
        let claim = self
            .claim_record(&self.sequencing.reply_records, &[Location::Own], timeout)
            .await?;
        let (id, now) = (claim.id, self.context.clock.now());
        let handle = self.context.expect_results(now.monotonic + patience)?;
        let kind = Kind::Sequence(Box::new(ForwardedTransactions {
            reply_to: self.context.own,
            id,
            payload,
        }));
        let operation = Operation {
            trace: trace.map(|it| Box::new(it.parent())),
            ..operation(handle.token(0), now.monotonic + patience, kind)
        };
        if self
            .context
            .transport
            .submit(sequencer, operation, now, true)
            .is_err()
        {
            handle.not_sent(0);
        }
        let has_failed = tokio::select! {
            biased;
            _ = handle.wait() => false,
            () = self.context.await_failure(sequencer, true) => true,
        };
        let outcome = match handle
            .update_results()
            .map(|it| it.map(|mut results| results.pop()))
        {
            Some(Ok(Some(Ok(UpdateOutcome {
                reply: Some(replies),
                ..
            })))) => ForwardOutcome::Executed(replies),
            Some(Ok(Some(Err(UpdateError::Declined)))) => ForwardOutcome::Declined,
            Some(Err(Failure::NotSent | Failure::NotFull)) => ForwardOutcome::SequencerFailed,
            answer => match Box::pin(self.decide_forward(id, timeout)).await {
                Ok(Some(ReplyRecord {
                    replies: Some(replies),
                    ..
                })) => ForwardOutcome::Executed(replies),
                Ok(Some(_)) if has_failed || answer.is_some() => ForwardOutcome::SequencerFailed,
                Ok(Some(_)) => ForwardOutcome::Late,
                Ok(None) => return Ok(ForwardOutcome::Unknown),
                Err(_) => {
                    lock(&self.sequencing.lost).push(id);
                    self.context.fences.add(&id.decision_key());
                    return Ok(ForwardOutcome::Unknown);
                }
            },
        };
        claim.reuse();
        Ok(outcome)
    }

    /// Fences a forward, and repeats that for as long as a write waits for its outcome.
    async fn decide_forward(
        &self,
        id: TransactionId,
        timeout: Duration,
    ) -> Result<Option<ReplyRecord>, UpdateError> {
        let (context, key) = (&self.context, id.decision_key());
        let since = context.clock.monotonic();
        let until = since + context.outcome_timeout();
        loop {
            let deadline = context.clock.monotonic() + timeout + LEASE_MAX;
            let fenced = self.fence_forward(id, deadline).await;
            if fenced.is_ok() || context.await_repetition(&key, since, until).await.is_none() {
                return fenced;
            }
        }
    }

    /// Raises a reply record to the number of a forward. Returns the record, or `None` if it is missing.
    async fn fence_forward(
        &self,
        id: TransactionId,
        deadline: Monotonic,
    ) -> Result<Option<ReplyRecord>, UpdateError> {
        self.context.metrics.forwards_fenced.inc();
        let update = Update {
            change: Change::Function(Arc::new(Fence(id.number))),
            ..Update::KEEP
        };
        let options = RequestOptions::quorum(self.context.clock.monotonic(), deadline);
        let outcome = self
            .updates
            .repeat_update(&id.decision_key(), update, options, None)
            .await?;
        let value = Value::of_flat(outcome.reply.unwrap_or_default(), Form::Bytes);
        Ok(ReplyRecord::decode(&value))
    }

    /// Repeats the fences that have failed. Returns whether none is left.
    pub(in crate::coordinator) async fn fence_lost_forwards(&self, deadline: Monotonic) -> bool {
        while let Some(id) = { lock(&self.sequencing.lost).last().copied() } {
            if self.fence_forward(id, deadline).await.is_err() {
                return false;
            }
            lock(&self.sequencing.lost).retain(|it| *it != id);
        }
        true
    }

    pub(in crate::coordinator) fn receive_transactions(
        &self,
        forwarded: ForwardedTransactions,
        token: u64,
        trace: Option<Box<TraceParent>>,
    ) -> OperationReply {
        let ForwardedTransactions {
            reply_to: origin,
            id,
            payload,
        } = forwarded;
        let executor = self
            .sequencing
            .executor
            .get()
            .filter(|_| self.context.takes_forwards_of(origin));
        match executor.is_some_and(|execute| {
            execute(ReceivedForward {
                origin,
                id,
                payload,
                trace,
                token,
            })
        }) {
            true => OperationReply::Accepted,
            false => OperationReply::Failed(Failure::NotFull),
        }
    }

    /// Returns the outcome of a forward to its origin.
    pub fn answer_forward(&self, forward: &ReceivedForward, outcome: ForwardOutcome) {
        let result = match outcome {
            ForwardOutcome::Executed(replies) => Ok(UpdateOutcome {
                unmet: None,
                reply: Some(replies),
                ..UpdateOutcome::not_applied(UnchangedReason::Condition, None, forward.id.record)
            }),
            ForwardOutcome::Unknown => Err(UNKNOWN),
            ForwardOutcome::Declined | ForwardOutcome::SequencerFailed | ForwardOutcome::Late => {
                Err(UpdateError::Declined)
            }
        };
        self.context
            .report((forward.origin, forward.token), vec![result]);
    }
}

/// Raises a reply record to this number, unless it has reached it. Replies with the record.
#[derive(Debug)]
struct Fence(u64);

impl Function for Fence {
    fn apply(&self, input: &Input<'_>) -> Effect {
        let is_open = input
            .value
            .and_then(ReplyRecord::decode)
            .is_some_and(|it| it.number < self.0);
        let fenced = is_open.then(|| {
            ReplyRecord {
                number: self.0,
                replies: None,
            }
            .encode()
        });
        Effect {
            reply: fenced
                .as_ref()
                .or(input.value)
                .and_then(|it| it.flat().cloned())
                .unwrap_or_default(),
            new: fenced.map(|value| NewValue {
                value: Some(value),
                expires_at: input.expires_at,
            }),
        }
    }

    /// The origin executes a fence itself, so it needs no encoding.
    fn encode(&self) -> Bytes {
        Bytes::new()
    }

    fn payload_bytes(&self) -> usize {
        0
    }
}
