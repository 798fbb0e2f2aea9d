//! Decision records: internal keys that hold the outcome of a transaction. `docs/internals/transactions.md` has the rules.
//!
//! The reply records of the sequencer are created and reused in the same way.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use smallvec::SmallVec;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{
    clock::Monotonic,
    collections::flatten,
    coordinator::{
        context::recorder::Recorder,
        read::ReadPlan,
        request::{PROMPT_RECORD, RequestError, RequestOptions},
        transaction::TransactionCoordinator,
    },
    intent::{Decision, Outcome, TransactionId},
    key::{Database, Key, Slot},
    ring::slot_snapshot::SlotSnapshot,
    store::Lookup,
    sync::{Mutex, lock},
    update::{Change, Condition, Expiry, Update, UpdateError},
};

/// Maximum number of transactions that this node commits at a time. Each needs a decision record.
const RECORDS_MAX: usize = 256;
/// A decision record expires this long after its last use.
pub(super) const RECORD_LIFE: Duration = Duration::from_hours(30 * 24);
/// To find a name in a suitable slot, a node tries this many names for each slot of the cluster. It then takes any name.
const NAMES_PER_SLOT: usize = 16;
/// Maximum number of keys among whose owners a transaction looks for an idle decision record.
const CANDIDATES_MAX: usize = 16;
/// Pause before the next attempt to read or store a decision.
const RETRY_PAUSE: Monotonic = Monotonic::from_millis(10);

/// The slots in which a record should be.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Location {
    /// The slots that this node owns.
    Own,
    /// The slots that have the same owners. The number is the sum of their node ids.
    Owners(u64),
}

impl Location {
    fn of_owners(snapshot: &SlotSnapshot, slot: Slot) -> Self {
        let owners = snapshot.configuration(slot).into_iter();
        let ids = owners.flat_map(|it| it.owners()).map(|it| it.node_id.0);
        Self::Owners(ids.fold(0, u64::wrapping_add))
    }

    /// The location of a record in `slot` that was created for this location. The owners of the slot may have changed since.
    fn updated(self, snapshot: &SlotSnapshot, slot: Slot) -> Self {
        match self {
            Self::Own => self,
            Self::Owners(_) => Self::of_owners(snapshot, slot),
        }
    }
}

/// A record that is not in use.
struct IdleRecord {
    /// Its last transaction.
    id: TransactionId,
    /// The root of its slot when it was created. It changes if the slot is lost.
    root: Option<u64>,
}

/// A node creates a record only if its location has no idle one, so each has about `RECORDS_MAX` at most.
type IdleRecords = Arc<Mutex<BTreeMap<Location, Vec<IdleRecord>>>>;

/// The decision records of this process, or its reply records.
pub(super) struct DecisionRecords {
    idle: IdleRecords,
    permits: Arc<Semaphore>,
    /// A new record expires after this time. It is reused during the first half of it.
    life: Duration,
}

impl DecisionRecords {
    pub(super) fn of_decisions() -> Self {
        Self::with_life(RECORD_LIFE)
    }

    pub(super) fn with_life(life: Duration) -> Self {
        Self {
            idle: Arc::default(),
            permits: Arc::new(Semaphore::new(RECORDS_MAX)),
            life,
        }
    }

    fn pop(&self, location: Location) -> Option<IdleRecord> {
        lock(&self.idle).get_mut(&location)?.pop()
    }

    fn is_recent(&self, record: &IdleRecord, now_millis: u64) -> bool {
        record.id.record.expiry(self.life / 2) > now_millis
    }

    /// Forgets old records, including those of owners that no slot has any longer.
    fn prune(&self, now_millis: u64) {
        lock(&self.idle).retain(|_, records| {
            records.retain(|it| self.is_recent(it, now_millis));
            !records.is_empty()
        });
    }
}

/// The use of a record by one transaction. Dropping it abandons the record.
pub(super) struct Claim {
    idle: IdleRecords,
    location: Location,
    root: Option<u64>,
    pub(super) id: TransactionId,
    is_missing: AtomicBool,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Claim {
    /// Notes that the owners do not have the record. It is then never reused.
    pub(super) fn note_missing(&self) {
        self.is_missing.store(true, Ordering::Relaxed);
    }

    /// Lets another transaction use the record. If this one has committed, all its intents must be resolved, because a higher
    /// number in the record makes them count as aborted.
    pub(super) fn reuse(self) {
        if !self.is_missing.load(Ordering::Relaxed) {
            let (id, root) = (self.id, self.root);
            let mut idle = lock(&self.idle);
            (idle.entry(self.location).or_default()).push(IdleRecord { id, root });
        }
    }
}

impl TransactionCoordinator {
    /// The locations for the decision record of a transaction that changes these keys: the owners of one of them.
    ///
    /// A client's key comes before a reply record. A key that this node does not own comes before one that it owns, so that
    /// this node and the decision are not lost together.
    pub(super) fn decision_locations<'k>(
        &self,
        changed: impl Iterator<Item = &'k Key>,
    ) -> SmallVec<Location, CANDIDATES_MAX> {
        let snapshot = self.context.map.snapshot.load();
        let (mut best, mut locations) = ((true, true), SmallVec::new());
        for key in changed {
            let slot = snapshot.slot(key);
            let rank = (
                Database::is_decision(key.bytes()),
                self.owns(&snapshot, slot),
            );
            if rank < best {
                best = rank;
                locations.clear();
            }
            if rank == best && locations.len() < CANDIDATES_MAX {
                locations.push(Location::of_owners(&snapshot, slot));
            }
        }
        locations
    }

    fn owns(&self, snapshot: &SlotSnapshot, slot: Slot) -> bool {
        (snapshot.configuration(slot)).is_some_and(|it| {
            it.owners()
                .iter()
                .any(|owner| owner.node_id == self.context.own)
        })
    }

    /// Takes an idle record in one of the locations, or creates one.
    pub(super) async fn claim_record(
        &self,
        records: &DecisionRecords,
        locations: &[Location],
        timeout: Duration,
    ) -> Result<Claim, UpdateError> {
        let permit = Arc::clone(&records.permits).acquire_owned().await.ok();
        let idle = (locations.iter()).find_map(|it| Some((*it, self.take_idle(records, *it)?)));
        let (location, IdleRecord { mut id, root }) = match idle {
            Some(idle) => idle,
            None => Box::pin(self.create_record(records, locations, timeout)).await?,
        };
        id.number += 1;
        Ok(Claim {
            idle: Arc::clone(&records.idle),
            location,
            root,
            id,
            is_missing: AtomicBool::new(false),
            _permit: permit,
        })
    }

    /// Takes a record that still exists. Moves records whose owners have changed to their present location.
    fn take_idle(&self, records: &DecisionRecords, location: Location) -> Option<IdleRecord> {
        let (snapshot, now_millis) = (self.context.map.snapshot.load(), self.context.now_millis());
        loop {
            let record = records.pop(location)?;
            let key = record.id.decision_key();
            let slot = snapshot.slot(&key);
            let may_be_missing = !records.is_recent(&record, now_millis)
                || snapshot.root(slot) != record.root
                || snapshot.is_full(slot)
                    && matches!(self.context.store.peek(&key, now_millis), Lookup::Miss(_));
            match location.updated(&snapshot, slot) {
                _ if may_be_missing => {}
                present if present == location => return Some(record),
                present => lock(&records.idle).entry(present).or_default().push(record),
            }
        }
    }

    async fn create_record(
        &self,
        records: &DecisionRecords,
        locations: &[Location],
        timeout: Duration,
    ) -> Result<(Location, IdleRecord), UpdateError> {
        records.prune(self.context.now_millis());
        let snapshot = self.context.map.snapshot.load();
        let new = || TransactionId::of_new_record(self.context.next_version());
        let located = |id: TransactionId| {
            let slot = snapshot.slot(&id.decision_key());
            let is_in = |location: &&Location| match location {
                Location::Own => self.owns(&snapshot, slot),
                Location::Owners(_) => **location == Location::of_owners(&snapshot, slot),
            };
            Some((*locations.iter().find(is_in)?, id))
        };
        let (location, id) = std::iter::repeat_with(new)
            .take(NAMES_PER_SLOT * snapshot.slots().count())
            .find_map(located)
            .unwrap_or_else(|| (*locations.first().unwrap_or(&Location::Own), new()));
        let (key, now) = (id.decision_key(), self.context.clock.monotonic());
        let root = snapshot.root(snapshot.slot(&key));
        let update = Update {
            expiry: Expiry::Replace(Some(records.life)),
            ..store_decision(Condition::Always, id, false)
        };
        self.updates
            .repeat_update(
                &key,
                update,
                RequestOptions::quorum(now, now + timeout),
                None,
            )
            .await?;
        self.context.metrics.decision_records_created.inc();
        Ok((location, IdleRecord { id, root }))
    }

    /// Returns the outcome of a transaction. If it has none yet, commits or aborts it first.
    pub(super) async fn decide(
        &self,
        id: TransactionId,
        is_committed: bool,
        deadline: Monotonic,
    ) -> Result<Outcome, RequestError> {
        let (key, recorder) = (id.decision_key(), Recorder::off(&self.context));
        let options = RequestOptions::quorum(self.context.clock.monotonic(), deadline);
        loop {
            let attempt = async {
                let read = self
                    .reads
                    .read(&key, ReadPlan::of(PROMPT_RECORD), options, &recorder);
                let stored = Box::pin(read).await?.hit.map(|hit| hit.value);
                let outcome =
                    Decision::outcome_of(stored.as_ref().and_then(Decision::decode), id.number);
                let (None, Some(stored)) = (outcome, stored) else {
                    return Ok(outcome);
                };
                let update = store_decision(Condition::Value(flatten(stored)), id, is_committed);
                let is_stored = self
                    .updates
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
                // Failed logs need an operator.
                Err(error)
                    if self.context.clock.monotonic() + RETRY_PAUSE >= deadline
                        || self.context.check_logs(&key, options).is_err() =>
                {
                    return Err(error);
                }
                Err(_) => self.context.clock.sleep(RETRY_PAUSE).await,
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
