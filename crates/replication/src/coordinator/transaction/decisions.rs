//! Decision records: internal keys that hold the outcome of a transaction. `docs/internals/transactions.md` has the rules.
//!
//! The reply records of the sequencer are created and reused in the same way.

use std::{sync::Arc, time::Duration};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{
    clock::Monotonic,
    collections::flatten,
    coordinator::{
        Coordinator, PROMPT_RECORD,
        exchange::recorder::Recorder,
        plain::read::ReadPlan,
        request::{RequestError, RequestOptions},
    },
    intent::{Decision, Outcome, TransactionId},
    key::Key,
    store::Lookup,
    sync::{Mutex, lock},
    update::{Change, Condition, Expiry, NotUpdated, Update, UpdateError, UpdateOutcome},
};

/// Maximum number of transactions that this node commits at a time. Each needs a decision record.
const RECORDS_MAX: usize = 256;
/// A decision record expires this long after its last use.
pub(super) const RECORD_LIFE: Duration = Duration::from_secs(30 * 24 * 3600);
/// Maximum number of names that a node tries, to find one in a slot that it owns.
const NAMES_MAX: usize = 256;
/// Pause before the next attempt to read or store a decision.
const RETRY_PAUSE: Monotonic = Monotonic::from_millis(10);

/// The decision records of this process, or its reply records.
pub(in crate::coordinator) struct DecisionRecords {
    /// The last transaction of each record that is not in use.
    idle: Arc<Mutex<Vec<TransactionId>>>,
    permits: Arc<Semaphore>,
    /// A new record expires after this time. It is reused during the first half of it.
    life: Duration,
}

impl DecisionRecords {
    pub(in crate::coordinator) fn of_decisions() -> Self {
        Self::with_life(RECORD_LIFE)
    }

    pub(super) fn with_life(life: Duration) -> Self {
        Self {
            idle: Arc::default(),
            permits: Arc::new(Semaphore::new(RECORDS_MAX)),
            life,
        }
    }
}

/// The use of a record by one transaction. Dropping it abandons the record.
pub(super) struct Claim {
    idle: Arc<Mutex<Vec<TransactionId>>>,
    pub(in crate::coordinator) id: TransactionId,
    /// Whether this node has a copy of the record, which thus exists.
    pub(in crate::coordinator) is_held: bool,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Claim {
    /// Lets another transaction use the record. If this one has committed, all its intents must be resolved, because a higher
    /// number in the record makes them count as aborted.
    pub(super) fn reuse(self) {
        lock(&self.idle).push(self.id);
    }
}

impl Coordinator {
    /// Takes an idle record, or creates one.
    pub(super) async fn claim_record(
        &self,
        records: &DecisionRecords,
        timeout: Duration,
    ) -> Result<Claim, UpdateError> {
        let permit = Arc::clone(&records.permits).acquire_owned().await.ok();
        let is_held = |id: TransactionId| {
            !matches!(
                self.store.peek(&id.decision_key(), self.now_millis()),
                Lookup::Miss(_)
            )
        };
        let idle = std::iter::from_fn(|| lock(&records.idle).pop())
            .map(|id| (id, is_held(id)))
            .find(|(id, is_held)| {
                id.record.expiry(records.life / 2) > self.now_millis()
                    && (*is_held || self.owner_rank(&id.decision_key()).is_none())
            });
        let (mut id, is_held) = match idle {
            Some(last) => last,
            None => Box::pin(self.create_record(records.life, timeout))
                .await
                .map(|id| (id, is_held(id)))?,
        };
        id.number += 1;
        Ok(Claim {
            idle: Arc::clone(&records.idle),
            id,
            is_held,
            _permit: permit,
        })
    }

    async fn create_record(
        &self,
        life: Duration,
        timeout: Duration,
    ) -> Result<TransactionId, UpdateError> {
        let new = || TransactionId {
            record: self.next_version(),
            number: 0,
        };
        let is_own = |id: &TransactionId| self.owner_rank(&id.decision_key()).is_some();
        let own = std::iter::repeat_with(new).take(NAMES_MAX).find(is_own);
        let id = own.unwrap_or_else(new);
        let now = self.clock.monotonic();
        let options = RequestOptions::quorum(now, now + timeout);
        let update = Update {
            expiry: Expiry::Replace(Some(life)),
            ..store_decision(Condition::Always, id, false)
        };
        self.metrics.decision_records_created.inc();
        self.repeat_update(&id.decision_key(), update, options)
            .await
            .map(|_| id)
    }

    /// Executes an update that does no harm if it is applied twice, without the key's queue.
    pub(super) async fn repeat_update(
        &self,
        key: &Key,
        update: Update,
        options: RequestOptions,
    ) -> Result<UpdateOutcome, UpdateError> {
        loop {
            match self
                .update_directly(key, update.clone(), options, None, None)
                .await
            {
                Err(
                    UpdateError::Unknown { .. }
                    | UpdateError::NotApplied(NotUpdated::Leased | NotUpdated::Contended { .. }),
                ) => {}
                result => return result,
            }
            if self.clock.monotonic() >= options.deadline {
                return Err(UpdateError::NotApplied(NotUpdated::Late));
            }
            self.clock.sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns the outcome of a transaction. If it has none yet, commits or aborts it first.
    pub(super) async fn decide(
        &self,
        id: TransactionId,
        is_committed: bool,
        deadline: Monotonic,
    ) -> Result<Outcome, RequestError> {
        let (key, recorder) = (id.decision_key(), Recorder::off(self));
        let options = RequestOptions::quorum(self.clock.monotonic(), deadline);
        loop {
            let attempt = async {
                let read = self.read(&key, ReadPlan::of(PROMPT_RECORD), options, &recorder);
                let stored = Box::pin(read).await?.hit.map(|hit| hit.value);
                let outcome =
                    Decision::outcome_of(stored.as_ref().and_then(Decision::decode), id.number);
                let (None, Some(stored)) = (outcome, stored) else {
                    return Ok(outcome);
                };
                let update = store_decision(Condition::Value(flatten(stored)), id, is_committed);
                let is_stored = self
                    .queue_update(&key, options.queued(update), None)
                    .await?
                    .unmet
                    .is_none();
                Ok(is_stored.then_some(match is_committed {
                    true => Outcome::Committed,
                    false => Outcome::Aborted,
                }))
            };
            match attempt.await {
                Ok(Some(outcome)) => return Ok(outcome),
                Ok(None) => {}
                Err(error) if self.clock.monotonic() + RETRY_PAUSE >= deadline => {
                    return Err(error);
                }
                Err(_) => self.clock.sleep(RETRY_PAUSE).await,
            }
        }
    }
}

fn store_decision(condition: Condition, id: TransactionId, is_committed: bool) -> Update {
    let number = id.number;
    Update {
        condition,
        change: Change::Set(
            Decision {
                number,
                is_committed,
            }
            .encode(),
        ),
        expiry: Expiry::Replace(Some(RECORD_LIFE)),
    }
}
