//! Delivers hints when their target is reachable again, one batch at a time for each target. A *hint* is a record that
//! an owner, its *target*, has missed. If the target has left the cluster, its hints go to the present owners of the
//! keys.
//!
//! A batch is one unary gRPC call. Hints do not use the coordinator's stream of operations, so delivery continues while
//! the coordinator is at its limit of pending requests, or the node shuts down gracefully. A batch can be sent again
//! after a lost answer, because merging a record twice has no effect.
//!
//! Each target has its own rate limit. The limit starts low when the target becomes reachable again. It rises while the
//! target responds quickly, and falls otherwise (see `background::Ramp`).
//!
//! Failed deliveries are retried after growing pauses of up to [`RETRY_PAUSE_MAX`]. A failed call delays all hints of
//! its target. A target refuses a record if it has no configuration of the slot yet, if the record's version is too far
//! ahead of the target's clock, or if an update of the key is in progress. Refused records do not delay the other hints
//! of the target.
//!
//! In this module, the *marks* of a target are the slots for which this node has dropped hints. They are unrelated to
//! the glossary's *mark*. After this node has delivered all hints that the target accepts, it asks the target to
//! *repair* these slots: to compare them with the other owners and copy the missing records.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use rand::rngs::StdRng;
use shard_cache_membership::identity::NodeId;

use crate::{
    background::{Backoff, Ramp},
    clock::Monotonic,
    context::NodeContext,
    hints::{HintQueue, PendingHints},
    key::Key,
    ring::Ring,
    slot_set::SlotSet,
    store::Record,
    telemetry::{
        RetryReason,
        traces::{self, KeyValue, Span},
    },
    transport::{CallError, HintBatch, LinkState, records},
};

/// Maximum size of the keys and values in one batch.
const BATCH_BYTES_MAX: usize = 256 * 1024;
/// Maximum number of hints of a departed target that one step moves to the present owners.
const REASSIGNED_MAX: usize = 1024;
/// Approximate size of an encoded record without key and value.
const RECORD_OVERHEAD_BYTES: usize = 32;
/// Interval of the steps while nothing can be delivered.
const IDLE_PAUSE: Duration = Duration::from_millis(100);
/// Pause between two batches, so that a returning node is not flooded.
const BATCH_PAUSE: Duration = Duration::from_millis(5);
/// Longest pause before a failed call or refused records are retried. If a target has refused hints because of a wrong
/// clock, it therefore receives them within this time after its clock is corrected.
pub const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);

/// Placeholder root for a delivery without records, which only asks the target to repair slots.
///
/// A root identifies the origin of a slot's data. A target refuses records whose root differs from the one that it has
/// for the slot.
const NO_ROOT: u64 = 0;

pub struct HintDelivery {
    context: NodeContext,
    hints: Arc<PendingHints>,
    rng: StdRng,
    /// One entry for each target with hints or marks.
    schedules: BTreeMap<NodeId, TargetSchedule>,
}

/// When the next delivery to a target may take place.
#[derive(Clone, Debug)]
struct TargetSchedule {
    /// Limits the rate of deliveries.
    rate: Ramp,
    /// Backoff after failed calls.
    calls: Backoff,
    /// Backoff after refused records.
    refused: Backoff,
}

impl Default for TargetSchedule {
    fn default() -> Self {
        Self {
            rate: Ramp::default(),
            calls: Backoff::new(RETRY_PAUSE_MAX),
            refused: Backoff::new(RETRY_PAUSE_MAX),
        }
    }
}

/// The result of a step, which is one pass over all targets. Variants are ordered by how soon the next step is due.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Step {
    Busy,
    /// The rate limit of a target permits the next delivery at this time.
    Until(Monotonic),
    Idle,
}

enum NextDelivery {
    Batch(HintQueue, Vec<(Key, Record)>),
    /// The rate limit permits the next delivery at this time.
    Later(Monotonic),
    /// The pause after a failed call is not over.
    BackingOff,
    Nothing,
}

impl HintDelivery {
    /// Creates the task without starting it. `rng` adds jitter to the pauses.
    pub const fn new(context: NodeContext, hints: Arc<PendingHints>, rng: StdRng) -> Self {
        Self {
            context,
            hints,
            rng,
            schedules: BTreeMap::new(),
        }
    }

    pub async fn run(mut self) {
        loop {
            self.run_once().await;
        }
    }

    /// Runs one step, and the pause after it.
    async fn run_once(&mut self) {
        let (step, clock) = (self.step().await, &self.context.clock);
        match step {
            Step::Busy => clock.sleep(BATCH_PAUSE).await,
            Step::Until(due) => {
                let wait = due.saturating_sub(clock.monotonic());
                clock.sleep(wait.clamp(BATCH_PAUSE, IDLE_PAUSE)).await;
            }
            Step::Idle => clock.tick(IDLE_PAUSE).await,
        }
    }

    /// Delivers one batch to each reachable target. Moves the hints of targets that have left the cluster to the
    /// present owners.
    async fn step(&mut self) -> Step {
        self.hints.expire();
        let Some(ring) = self.context.map.ring.load_full() else {
            return Step::Idle;
        };
        self.drop_marks_of_unknown_members(&ring);
        let pending = self.hints.targets().into_iter();
        let targets: BTreeSet<_> = pending.chain(self.hints.marked()).collect();
        self.schedules.retain(|target, _| targets.contains(target));
        let mut step = Step::Idle;
        for target in targets {
            let result = if self.has_left(target, &ring) {
                self.hints.take_marks(target);
                match self.hints.reassign(target, &ring, REASSIGNED_MAX) {
                    0 => Step::Idle,
                    _ => Step::Busy,
                }
            } else {
                self.deliver(target).await
            };
            step = step.min(result);
        }
        step
    }

    /// Whether a target has left the cluster. Hints of a target that is only down stay until it returns or they expire.
    fn has_left(&self, target: NodeId, ring: &Ring) -> bool {
        let view = self.context.view.borrow();
        let is_in_ring = || ring.members().iter().any(|member| member.node_id == target);
        view.member(target).is_some_and(|member| member.has_left()) && !is_in_ring()
    }

    /// Drops the marks of targets that are no longer members, because these marks could never be sent.
    fn drop_marks_of_unknown_members(&self, ring: &Ring) {
        let view = self.context.view.borrow();
        let hints = &self.hints;
        for target in hints.marked() {
            let is_in_ring = ring.members().iter().any(|member| member.node_id == target);
            if view.member(target).is_none() && !is_in_ring {
                hints.take_marks(target);
            }
        }
    }

    /// Delivers one batch to a target. If no hints are due, sends the target's marks instead. Returns [`Step::Busy`] if
    /// something was delivered.
    async fn deliver(&mut self, target: NodeId) -> Step {
        if self.context.transport.reach(target) != LinkState::Up {
            return Step::Idle;
        }
        let (which, mut batch) = match self.next_batch(target) {
            NextDelivery::Batch(which, batch) => (which, batch),
            NextDelivery::Later(due) => return Step::Until(due),
            NextDelivery::BackingOff => return Step::Idle,
            NextDelivery::Nothing => return self.send_marks(target).await,
        };
        // All records of a delivery must have the same root. Hints with another root wait for a later batch. Every hint
        // has a root, because hints are kept only for slots with a configuration.
        let snapshot = self.context.map.snapshot.load();
        let root_of = |key: &Key| snapshot.root(snapshot.slot(key));
        let Some(root) = batch.iter().find_map(|(key, _)| root_of(key)) else {
            return Step::Idle;
        };
        batch.retain(|(key, _)| root_of(key) == Some(root));
        let sent = batch.len();
        let mut span = self.begin_span(target, &batch);
        let begun = self.context.clock.monotonic();
        // A hint may be for this node itself, for example if its first target has left the cluster and this node now
        // owns the key.
        let delivered = if target == self.context.own {
            Ok(self.merge_locally(&batch, root))
        } else {
            self.send(target, &batch, root, SlotSet::new()).await
        };
        match delivered {
            Ok(refused) => {
                let taken = sent - refused.len();
                traces::end(&mut span, [("shard_cache.records.taken", taken)], None);
                self.charge(target, &batch, begun);
                self.apply_result(target, which, batch, &refused);
                if refused.len() < sent {
                    Step::Busy
                } else {
                    Step::Idle
                }
            }
            Err(error) => {
                traces::end(&mut span, [], Some(error.word()));
                tracing::debug!(%target, %error, "could not deliver hints; retrying");
                let retries = &self.context.metrics.hints_retried;
                retries.get(RetryReason::Failed).inc_by(sent as u64);
                self.back_off(target, &error);
                Step::Idle
            }
        }
    }

    fn begin_span(&self, target: NodeId, batch: &[(Key, Record)]) -> Option<Box<Span>> {
        let origins = self
            .hints
            .origins()
            .take(target, batch.iter().map(|(key, _)| key));
        let mut span = self.context.tracer.begin_root("hint.delivery", &origins)?;
        span.note([
            KeyValue::new("shard_cache.peer.id", target.to_string()),
            KeyValue::new("shard_cache.records", traces::whole(batch.len())),
        ]);
        Some(span)
    }

    /// Charges a delivered batch to the target's rate limit. The batch was sent at `begun`.
    fn charge(&mut self, target: NodeId, batch: &[(Key, Record)], begun: Monotonic) {
        let NodeContext {
            clock,
            metrics,
            budget,
            ..
        } = &self.context;
        let bytes = batch.iter().map(|(key, record)| {
            let overhead = RECORD_OVERHEAD_BYTES;
            key.bytes().len() + record.payload_bytes() + overhead
        });
        let bytes = bytes.sum();
        metrics.hints_replayed_bytes.inc_by(bytes as u64);
        let now = clock.monotonic();
        let schedule = self.schedules.entry(target).or_default();
        if schedule
            .rate
            .charge(bytes, now.saturating_sub(begun), now, budget)
        {
            metrics.hints_slowed.inc();
        }
    }

    fn back_off(&mut self, target: NodeId, error: &CallError) {
        let now = self.context.clock.monotonic();
        let schedule = self.schedules.entry(target).or_default();
        schedule.calls.fail(now, &mut self.rng);
        match error {
            CallError::Overloaded { .. } => {
                schedule.rate.slow_down(now);
                self.context.metrics.hints_slowed.inc();
            }
            CallError::NoAddress
            | CallError::Ended
            | CallError::Unreachable { .. }
            | CallError::Refused { .. }
            | CallError::Malformed { .. } => schedule.rate.start_over(),
        }
    }

    /// Asks a target to repair the slots for which hints were dropped. Returns [`Step::Busy`] if the target received
    /// the request.
    async fn send_marks(&mut self, target: NodeId) -> Step {
        let marks = self.hints.take_marks(target);
        if marks.is_empty() {
            return Step::Idle;
        }
        if target == self.context.own {
            self.context.map.to_repair.mark(marks.iter());
            return Step::Busy;
        }
        let sent = self.send(target, &[], NO_ROOT, marks.clone()).await;
        let Err(error) = sent else {
            let slots = marks.len();
            tracing::info!(%target, slots, "asked a node to repair slots whose hints were dropped");
            return Step::Busy;
        };
        tracing::debug!(%target, %error, "could not ask a node to repair slots; retrying");
        self.hints.restore_marks(target, &marks);
        self.back_off(target, &error);
        Step::Idle
    }

    /// Selects the next batch. Refused hints come first when their pause is over, because they are older.
    fn next_batch(&mut self, target: NodeId) -> NextDelivery {
        let now = self.context.clock.monotonic();
        let batch_of = |which| {
            let batch = self.hints.batch(target, which, BATCH_BYTES_MAX);
            (!batch.is_empty()).then_some(NextDelivery::Batch(which, batch))
        };
        let schedule = self.schedules.entry(target).or_default();
        if !schedule.calls.is_due(now) {
            return NextDelivery::BackingOff;
        }
        if schedule.rate.due() > now {
            return NextDelivery::Later(schedule.rate.due());
        }
        if schedule.refused.is_due(now) {
            if let Some(refused) = batch_of(HintQueue::Refused) {
                return refused;
            }
            schedule.refused.succeed();
        }
        batch_of(HintQueue::Fresh).unwrap_or(NextDelivery::Nothing)
    }

    /// Sends a batch. Returns the indices of the records that the target has refused.
    async fn send(
        &self,
        target: NodeId,
        batch: &[(Key, Record)],
        root: u64,
        repair: SlotSet,
    ) -> Result<BTreeSet<usize>, CallError> {
        let delivery = HintBatch {
            root,
            records: records::encode(batch),
            classes: records::encode_classes(batch),
            repair,
        };
        let refused = self.context.transport.deliver(target, delivery).await?;
        let refused = refused.into_iter();
        let positions = refused.filter_map(|position| usize::try_from(position).ok());
        Ok(positions
            .filter(|position| *position < batch.len())
            .collect())
    }

    /// Merges a batch into this node's own store. Returns the indices of the records that it has refused.
    fn merge_locally(&self, batch: &[(Key, Record)], root: u64) -> BTreeSet<usize> {
        let NodeContext { replica, clock, .. } = &self.context;
        let merged = replica.merge(|_slot| Some(root), batch.to_vec(), clock.now());
        merged.rejected_indexes().collect()
    }

    /// Updates hints and backoff after a batch. `refused` has the indices of refused records.
    fn apply_result(
        &mut self,
        target: NodeId,
        which: HintQueue,
        batch: Vec<(Key, Record)>,
        refused: &BTreeSet<usize>,
    ) {
        let (mut taken, mut left) = (Vec::new(), Vec::new());
        for (position, (key, record)) in batch.into_iter().enumerate() {
            if refused.contains(&position) {
                left.push(key);
            } else {
                taken.push((key, record.version));
            }
        }
        self.hints.delivered(target, &taken);
        self.hints.refused(target, &left);
        let now = self.context.clock.monotonic();
        let schedule = self.schedules.entry(target).or_default();
        schedule.calls.succeed();
        match which {
            HintQueue::Refused if left.is_empty() => schedule.refused.succeed(),
            HintQueue::Refused => {
                schedule.refused.fail(now, &mut self.rng);
            }
            // If a backoff is already running, newly refused records are retried together with the earlier ones when it
            // ends.
            HintQueue::Fresh if left.is_empty() || schedule.refused.is_failing() => {}
            HintQueue::Fresh => {
                let refused = left.len();
                tracing::info!(
                    %target,
                    refused,
                    "hints were refused and will be retried: their owner has no configuration of the slots yet, \
                     its clock is behind, or updates of the keys are in progress"
                );
                schedule.refused.fail(now, &mut self.rng);
            }
        }
    }
}

#[cfg(test)]
mod tests;
