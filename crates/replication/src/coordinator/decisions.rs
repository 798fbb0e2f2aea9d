//! Decision records: internal keys that hold the outcome of a transaction. `docs/internals/transactions.md` has the rules.

use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::{
    clock::Monotonic,
    collections::flatten,
    coordinator::{
        Coordinator, PROMPT_RECORD,
        read::ReadPlan,
        recorder::Recorder,
        request::{RequestError, RequestOptions},
    },
    intent::{Decision, Outcome, TransactionId},
    sync::{Mutex, lock},
    update::{Change, Condition, Expiry, NotUpdated, Update, UpdateError},
};

/// Maximum number of transactions that this node commits at a time. Each needs a decision record.
const RECORDS_MAX: usize = 256;
/// A decision record expires this long after its last use.
pub(super) const RECORD_LIFE: Duration = Duration::from_secs(30 * 24 * 3600);
/// Maximum number of names that a node tries, to find one in a slot that it owns.
const NAMES_MAX: usize = 256;
/// Pause before the next attempt to read or store a decision.
const RETRY_PAUSE: Monotonic = Monotonic::from_millis(10);

/// The decision records of this process.
pub(super) struct DecisionRecords {
    /// The last transaction of each record that is not in use.
    idle: Mutex<Vec<TransactionId>>,
    permits: Semaphore,
}

impl Default for DecisionRecords {
    fn default() -> Self {
        Self {
            idle: Mutex::default(),
            permits: Semaphore::new(RECORDS_MAX),
        }
    }
}

/// The use of a decision record by one transaction. Dropping it abandons the record.
pub(super) struct Claim<'a> {
    records: &'a DecisionRecords,
    pub(super) id: TransactionId,
    _permit: Option<SemaphorePermit<'a>>,
}

impl Claim<'_> {
    /// Lets another transaction use the record. All intents of this one must be resolved, because a higher number in the
    /// record makes them count as aborted.
    pub(super) fn reuse(self) {
        lock(&self.records.idle).push(self.id);
    }
}

impl Coordinator {
    /// Takes an idle decision record, or creates one.
    pub(super) async fn claim_decision_record(
        &self,
        timeout: Duration,
    ) -> Result<Claim<'_>, UpdateError> {
        let records = &self.decision_records;
        let permit = records.permits.acquire().await.ok();
        let idle = lock(&records.idle).pop();
        let mut id = match idle {
            Some(last) => last,
            None => Box::pin(self.create_decision_record(timeout)).await?,
        };
        id.number += 1;
        Ok(Claim {
            records,
            id,
            _permit: permit,
        })
    }

    async fn create_decision_record(
        &self,
        timeout: Duration,
    ) -> Result<TransactionId, UpdateError> {
        let new = || TransactionId {
            record: self.next_version(),
            number: 0,
        };
        let is_own = |id: &TransactionId| {
            self.placement(&id.decision_key())
                .is_ok_and(|it| self.is_owner(&it))
        };
        let own = std::iter::repeat_with(new).take(NAMES_MAX).find(is_own);
        let id = own.unwrap_or_else(new);
        let now = self.clock.monotonic();
        let options = RequestOptions::quorum(now, now + timeout);
        let update = store_decision(Condition::Always, id, false);
        self.metrics.decision_records_created.inc();
        let key = id.decision_key();
        loop {
            match self
                .update_directly(&key, update.clone(), options, None, None)
                .await
            {
                // No intent refers to the record yet, so storing it twice does no harm.
                Err(UpdateError::Unknown { .. }) if self.clock.monotonic() < options.deadline => {
                    self.clock.sleep(RETRY_PAUSE).await
                }
                Err(UpdateError::Unknown { .. }) => {
                    return Err(UpdateError::NotApplied(NotUpdated::Late));
                }
                result => return result.map(|_| id),
            }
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
