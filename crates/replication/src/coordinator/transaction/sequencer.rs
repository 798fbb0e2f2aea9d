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
        Coordinator, RequestError, RequestOptions,
        contention::RecentKeys,
        context::messages::operation,
        request::UNKNOWN,
        transaction::decisions::{DecisionRecords, Location},
    },
    intent::{ReplyRecord, TransactionId},
    key::{Database, Key, KeyHash, hash_tag},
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

/// How long a key is *sequenced* after a conflict, or after the sequencer has reported that other nodes use it.
pub const SEQUENCED_FOR: Duration = Duration::from_secs(1);
/// A reply record expires after this time.
const REPLY_RECORD_LIFE: Duration = Duration::from_secs(600);

/// Executes the transactions of another node. Returns `false` if it does not take them.
type Executor = Box<dyn Fn(ReceivedForward) -> bool + Send + Sync>;

pub(in crate::coordinator) struct Sequencing {
    /// The sequencer of keys without a common hash tag is the executor of this key.
    key: Key,
    sequenced: RecentKeys,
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
            key: Key::new(Database::internal(b"sequencer")),
            sequenced: RecentKeys::new(SEQUENCED_FOR),
            reply_records: DecisionRecords::with_life(REPLY_RECORD_LIFE),
            lost: Mutex::default(),
            executor: OnceLock::new(),
            waiting: Arc::default(),
        }
    }
}

impl Sequencing {
    /// Number of transactions that wait at this node.
    pub(in crate::coordinator) fn waiting(&self) -> usize {
        Arc::strong_count(&self.waiting) - 1
    }
}

/// Transactions that another node has forwarded to this one. Pass it to [`Coordinator::answer_forward`].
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

impl Coordinator {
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

    /// The sequencer of a transaction on these keys, unless that is this node. It is none of `failed`. With `KeyHash::Redis`,
    /// keys that have one hash tag have their executor as their sequencer.
    #[must_use]
    pub fn sequencer<'a>(
        &self,
        mut keys: impl Iterator<Item = &'a Key>,
        failed: &[NodeId],
    ) -> Option<NodeId> {
        let tag_of = |key: &'a Key| hash_tag(Database::of_stored(key.bytes()).1);
        let first = keys
            .next()
            .filter(|_| self.map.partitioner.key_hash == KeyHash::Redis);
        let tagged = first.filter(|first| {
            tag_of(first).is_some_and(|tag| keys.all(|it| tag_of(it) == Some(tag)))
        });
        self.executor_of(tagged.unwrap_or(&self.sequencing.key), failed)
    }

    /// Marks the key with this hash as one for which the transactions of several nodes compete.
    pub fn note_sequenced(&self, hash: u64, now: Monotonic) {
        self.sequencing.sequenced.insert(hash, now);
    }

    #[must_use]
    #[inline]
    pub fn is_sequenced(&self, hash: u64, now: Monotonic) -> bool {
        self.sequencing.sequenced.contains(hash, now)
    }

    /// Notes that a request keeps waiting for a transaction on a key. Later Redis commands then join the transactions.
    pub(in crate::coordinator) fn note_leased(&self, key: &Key) {
        self.note_sequenced(key.hash(), self.clock.monotonic());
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
        (patience, timeout): (Duration, Duration),
        trace: Option<&Arc<SpanScope>>,
    ) -> Result<ForwardOutcome, RequestError> {
        let claim = self
            .claim_record(&self.sequencing.reply_records, &[Location::Own], timeout)
            .await?;
        let (id, now) = (claim.id, self.clock.now());
        let handle = self.expect_results(now.monotonic + patience)?;
        let kind = Kind::Sequence(Box::new(ForwardedTransactions {
            reply_to: self.own,
            id,
            payload,
        }));
        let operation = Operation {
            trace: trace.map(|it| Box::new(it.parent())),
            ..operation(handle.token(0), now.monotonic + patience, kind)
        };
        if self
            .transport
            .submit(sequencer, operation, now, true)
            .is_err()
        {
            handle.not_sent(0);
        }
        let has_failed = tokio::select! {
            biased;
            _ = handle.wait() => false,
            () = self.await_failure(sequencer, true) => true,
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
            answer => {
                match Box::pin(self.fence_forward(id, self.clock.monotonic() + timeout + LEASE_MAX))
                    .await
                {
                    Ok(Some(ReplyRecord {
                        replies: Some(replies),
                        ..
                    })) => ForwardOutcome::Executed(replies),
                    Ok(Some(_)) if has_failed || answer.is_some() => {
                        ForwardOutcome::SequencerFailed
                    }
                    Ok(Some(_)) => ForwardOutcome::Late,
                    Ok(None) => return Ok(ForwardOutcome::Unknown),
                    Err(_) => {
                        lock(&self.sequencing.lost).push(id);
                        self.fences.add(&id.decision_key());
                        return Ok(ForwardOutcome::Unknown);
                    }
                }
            }
        };
        claim.reuse();
        Ok(outcome)
    }

    /// Raises a reply record to the number of a forward. Returns the record, or `None` if it is missing.
    async fn fence_forward(
        &self,
        id: TransactionId,
        deadline: Monotonic,
    ) -> Result<Option<ReplyRecord>, UpdateError> {
        self.metrics.forwards_fenced.inc();
        let update = Update {
            change: Change::Function(Arc::new(Fence(id.number))),
            ..Update::KEEP
        };
        let options = RequestOptions::quorum(self.clock.monotonic(), deadline);
        let outcome = self
            .repeat_update(&id.decision_key(), update, options)
            .await?;
        let value = Value::Flat {
            bytes: outcome.reply.unwrap_or_default(),
            form: Form::Bytes,
        };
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
            .filter(|_| self.takes_forwards_of(origin));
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
        self.report((forward.origin, forward.token), vec![result]);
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
