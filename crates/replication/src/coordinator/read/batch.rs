//! Batches of reads. Each key has the tally of a single read, so the same rules decide which owners to ask, when to hedge,
//! and which answers suffice.

use std::borrow::Cow;

use smallvec::SmallVec;

use crate::{
    coordinator::{
        context::{dispatch::Dispatch, preference::Preference},
        exchange::{
            Exchange,
            in_flight::ExchangeHandle,
            pending::{Schedule, WakeReason},
            read_batch::ReadBatch,
        },
        placement::Placement,
        quorum::{QuorumRequirement, ReadOutcome, ReadTally},
        read::{
            ReadCoordinator, ReadSummary, at_deadline, first_round::FirstRound, hedge,
            local::Confirmation, owner_reads::OwnerReads,
        },
        request::{CommandResult, Detail, PROMPT_RECORD, RequestError, RequestOptions},
    },
    key::{Key, Slot},
    operation::{BATCH_KEYS_MAX, KeyRead, Projection},
    ring::SlotConfiguration,
    store,
    telemetry::{HedgeOutcome, Lookup, Op, OperationOutcome},
};

/// The result of a read in a batch. `None` if the caller must execute the read on its own, because it needs a write-back, the
/// fetch of a large value or a retry.
pub type BatchedRead = Option<Result<CommandResult, RequestError>>;

/// The initial capacity for plans. Three nodes have this many orders of owners.
const PLANS_USUAL: usize = 6;

/// What a batch asks of the owners.
#[derive(Clone, Copy)]
struct Query<'a> {
    keys: &'a [Key],
    projection: Projection,
    options: RequestOptions,
    avoids_transactions: bool,
}

impl Query<'_> {
    /// Whether the batch avoids transactions, and an owner has reported one.
    fn is_refused(&self, batch: &ReadBatch) -> bool {
        self.avoids_transactions && batch.has_leased
    }
}

/// The tallies of a batch in which no read waits any more.
struct Tallies {
    reads: Vec<(ReadTally, ReadOutcome)>,
    /// See [`ReadBatch::has_one_operation_per_owner`].
    has_one_operation_per_owner: bool,
}

/// Why a batch has no results.
enum Unanswered {
    /// A slot has no owners yet or too few reachable ones, or the table of pending exchanges is full.
    NotSent,
    /// The batch avoids transactions, and an owner has reported one.
    NearTransaction,
}

/// How a batch reads the keys whose slots have the same configuration.
struct Plan {
    /// The placement of the first of these keys.
    placement: Placement,
    id: SlotConfiguration,
    requirement: QuorumRequirement,
    preference: Preference,
    first: FirstRound,
    confirmation: Option<Confirmation>,
}

/// The plans of a batch, and for each key its slot and the index of its plan.
#[derive(Default)]
struct Plans {
    plans: Vec<Plan>,
    of_keys: SmallVec<(Slot, u8), BATCH_KEYS_MAX>,
}

impl Plans {
    fn of_key(&self, index: usize) -> (Slot, &Plan) {
        let (slot, plan) = self.of_keys[index];
        (slot, &self.plans[usize::from(plan)])
    }
}

/// Makes [`store::Store::read_all`] read only the version of a key.
const fn version_of(key: &Key) -> (&Key, bool) {
    (key, true)
}

impl ReadCoordinator {
    /// Executes `Op::Get` or `Op::Exists` for at most `BATCH_KEYS_MAX` keys, and returns the results in order. The reads
    /// that have a result count as requests in metrics. It is safe to drop the future at any time.
    pub async fn read_batch(
        &self,
        op: Op,
        keys: &[Key],
        options: RequestOptions,
    ) -> Vec<BatchedRead> {
        let projection = if op == Op::Exists {
            Projection::Version
        } else {
            PROMPT_RECORD
        };
        let results = self.read_for_clients(keys, projection, options).await;
        let (mut hits, mut misses) = (0, 0);
        for (key, result) in keys.iter().zip(&results) {
            let Some(result) = result else { continue };
            self.context.note_request(key, options.deadline);
            match result {
                Ok(done) if !done.degraded && done.found => hits += 1,
                Ok(done) if !done.degraded => misses += 1,
                _ => self.context.count(op, result, options),
            }
        }
        let taken = self
            .context
            .clock
            .monotonic()
            .saturating_sub(options.arrived);
        self.context
            .count_many(op, OperationOutcome::Ok, hits + misses, taken);
        if op == Op::Get {
            self.context.metrics.lookups.get(Lookup::Hit).inc_by(hits);
            self.context
                .metrics
                .lookups
                .get(Lookup::Miss)
                .inc_by(misses);
        }
        results
    }

    /// Answers keys from this node's copies if possible, and reads the others together.
    async fn read_for_clients(
        &self,
        keys: &[Key],
        projection: Projection,
        options: RequestOptions,
    ) -> Vec<BatchedRead> {
        let (mut results, mut causes) = (Vec::new(), SmallVec::<_, BATCH_KEYS_MAX>::new());
        if options.may_be_local() && self.context.reader.readable().is_some() {
            self.context.prefetch(keys.iter());
            let read = |key| {
                self.read_locally(key, projection, options, false)
                    .map_err(|it| causes.push(it))
            };
            results.extend(keys.iter().map(read).map(|it| it.ok().map(Ok)));
            self.count_local((keys.len() - causes.len()) as u64);
        } else {
            let snapshot = self.context.map.snapshot.load();
            causes.extend(
                keys.iter()
                    .map(|it| self.cause_without_permit(&snapshot, it, options)),
            );
        }
        let others = match causes.len() {
            0 => return results,
            all if all == keys.len() => Cow::Borrowed(keys),
            _ => keys
                .iter()
                .zip(&results)
                .filter(|it| it.1.is_none())
                .map(|it| it.0.clone())
                .collect(),
        };
        let answers = self.read_together(&others, projection, options).await;
        for (cause, answer) in causes.into_iter().zip(&answers) {
            if let (Some(cause), Some(answer)) = (cause, answer) {
                self.count_read(cause, answer.as_ref().ok());
            }
        }
        if others.len() == keys.len() {
            return answers;
        }
        let missing = results.iter_mut().filter(|it| it.is_none());
        missing
            .zip(answers)
            .for_each(|(result, answer)| *result = answer);
        results
    }

    /// Like [`Self::read_batch`], but the reads do not count as requests.
    pub(in crate::coordinator) async fn read_together(
        &self,
        keys: &[Key],
        projection: Projection,
        options: RequestOptions,
    ) -> Vec<BatchedRead> {
        debug_assert!(
            keys.len() <= BATCH_KEYS_MAX,
            "more keys than a token can number"
        );
        if self.context.fences.has_any(keys) {
            return vec![None; keys.len()];
        }
        let mut query = Query {
            keys,
            projection,
            options,
            avoids_transactions: options.detail == Detail::WithTransactions,
        };
        loop {
            match self.query_batch(query).await {
                Ok(results) => return results,
                Err(Unanswered::NotSent) => return vec![None; keys.len()],
                Err(Unanswered::NearTransaction) => query.avoids_transactions = false,
            }
        }
    }

    async fn query_batch(&self, query: Query<'_>) -> Result<Vec<BatchedRead>, Unanswered> {
        let mut plans = Plans::default();
        let handle = self.begin_reads(query, &mut plans)?;
        loop {
            let is_expired = handle.wait().await == WakeReason::Expired;
            if let Some(tallies) = self.continue_reads(&handle, query, &plans, is_expired)? {
                let is_simultaneous = query.options.detail == Detail::WithTransactions
                    && tallies.has_one_operation_per_owner
                    && tallies.reads.iter().all(|it| it.0.is_unanimous());
                let mut results = self.results_of(query, tallies.reads, &plans);
                if is_simultaneous {
                    self.note_simultaneous(query.keys, &mut results);
                }
                return Ok(results);
            }
        }
    }

    /// Sets [`CommandResult::is_simultaneous`] if this node's copies have the versions of all results. They had them before the
    /// peers' reads too, so a quorum and all readers had them when the last peer read.
    fn note_simultaneous(&self, keys: &[Key], results: &mut [BatchedRead]) {
        let now_millis = self.context.now_millis();
        let done = || results.iter().flatten().flatten();
        if !done().any(|it| it.is_recent(now_millis)) || done().count() < keys.len() {
            return;
        }
        let (mut versions, mut is_same) = (done().map(|it| it.version), true);
        (self.context.store).read_all(keys, version_of, now_millis, |_, found, _| {
            let version = versions.next().flatten();
            is_same &= match found {
                store::Lookup::Hit(record) => version == Some(record.version),
                store::Lookup::Miss(absence) => version == absence.known(),
                store::Lookup::Intent(_) | store::Lookup::InDoubt => false,
            };
        });
        for done in results.iter_mut().flatten().flatten() {
            done.is_simultaneous = is_same;
        }
    }

    fn plan(
        &self,
        query: Query<'_>,
        dispatch: &mut Dispatch<'_>,
        Plans { plans, of_keys }: &mut Plans,
    ) -> Option<()> {
        let snapshot = self.context.map.snapshot.load();
        snapshot.prefetch_owners(query.keys.iter().map(|key| snapshot.slot(key)));
        plans.reserve(PLANS_USUAL);
        let evidence = query
            .options
            .wants_local()
            .then(|| self.begin_evidence(dispatch.now))
            .flatten();
        for key in query.keys {
            let slot = snapshot.slot(key);
            let (id, configuration) = snapshot.identified_configuration(slot)?;
            let index = plans.iter().position(|it| it.id == id);
            of_keys.push((slot, index.unwrap_or(plans.len()) as u8));
            if index.is_some() {
                continue;
            }
            let placement = Placement {
                slot,
                configuration: configuration.clone(),
                newcomers: snapshot.newcomers(slot),
            };
            let requirement = self.context.requirement(
                &placement,
                query.options,
                self.context.policy.read_quorum,
            );
            let preference = dispatch.preference(&placement);
            if preference.reachable < requirement.least {
                return None;
            }
            let confirmation = evidence
                .as_ref()
                .and_then(|it| it.confirmation(&placement, self.context.own));
            let first = self.first_round(
                &placement,
                &preference,
                requirement,
                query.options,
                confirmation,
                false,
            );
            dispatch.address(&placement, first.positions());
            plans.push(Plan {
                placement,
                id,
                requirement,
                preference,
                first,
                confirmation,
            });
        }
        Some(())
    }

    /// Reads this node's copies, and asks the most preferred other owners of each key.
    fn begin_reads(
        &self,
        query: Query<'_>,
        plans: &mut Plans,
    ) -> Result<ExchangeHandle<'_>, Unanswered> {
        let Query { keys, options, .. } = query;
        let mut dispatch = Dispatch::new(&self.context, 1, options.deadline);
        self.plan(query, &mut dispatch, plans)
            .ok_or(Unanswered::NotSent)?;
        let mut batch = Box::new(ReadBatch::with_capacity(keys.len()));
        let mut reads = OwnerReads::new(keys.len(), query.avoids_transactions);
        (batch.configurations).extend(
            plans
                .plans
                .iter()
                .map(|it| it.placement.configuration.clone()),
        );
        for (index, key) in keys.iter().enumerate() {
            let (slot, plan) = plans.of_key(index);
            let tally = plan.first.tally(plan.requirement, query.projection);
            batch.push(
                tally,
                store::Store::place_in(slot, key),
                plans.of_keys[index].1,
            );
            for (position, projection) in plan.first.requests(query.projection) {
                self.ask(&mut reads, query, plans, index, position, projection);
            }
        }
        reads.finish(&mut batch, &mut dispatch);
        if query.is_refused(&batch) {
            return Err(Unanswered::NearTransaction);
        }
        let late_after = plans.plans.iter().flat_map(|plan| {
            let first = plan.first.positions();
            first.iter().map(|it| plan.preference.late_after(*it))
        });
        let hedge_delay = (self.hedge_after.get()).map(|max| hedge::delay(late_after, max));
        let schedule = Schedule {
            deadline: options.deadline,
            hedge_at: hedge_delay.map(|delay| dispatch.now.monotonic + delay),
        };
        let handle = self
            .context
            .in_flight
            .begin(Exchange::ReadBatch(batch), schedule);
        let handle = handle.map_err(|_full| Unanswered::NotSent)?;
        self.hedges.earn(keys.len() as u8);
        dispatch.send(&handle);
        Ok(handle)
    }

    /// Adds the read of the key with this index from the owner at `position`.
    #[inline]
    fn ask(
        &self,
        reads: &mut OwnerReads,
        query: Query<'_>,
        plans: &Plans,
        index: usize,
        position: u8,
        projection: Projection,
    ) {
        let (slot, plan) = plans.of_key(index);
        let owner = plan.placement.configuration.owners()[usize::from(position)].node_id;
        let read = KeyRead {
            key: query.keys[index].clone(),
            slot,
            configuration: plan.id,
            projection: match owner == self.context.own {
                true => projection.for_local_copy(),
                false => projection,
            },
        };
        let accepts_local =
            plan.first.accepts_local && plan.first.positions().first() == Some(&position);
        reads.add(owner, (index as u8, position), read, accepts_local);
    }

    /// Returns the tallies if no read waits any more. Otherwise asks further owners for the reads whose owners have failed or
    /// are late.
    fn continue_reads(
        &self,
        handle: &ExchangeHandle<'_>,
        query: Query<'_>,
        plans: &Plans,
        is_expired: bool,
    ) -> Result<Option<Tallies>, Unanswered> {
        let mut more = None;
        let step = handle.read_batch(|batch| {
            if !is_expired && query.is_refused(batch) {
                return Err(Unanswered::NearTransaction);
            }
            if is_expired || batch.open + batch.wanting == 0 {
                return Ok(Some(Tallies {
                    has_one_operation_per_owner: batch.has_one_operation_per_owner(),
                    reads: std::mem::take(&mut batch.reads),
                }));
            }
            if std::mem::take(&mut batch.hedge_due) {
                self.hedge_reads(batch);
            }
            more = Some(self.query_more(batch, query, plans));
            Ok(None)
        });
        // Sending locks the exchange.
        more.into_iter().for_each(|dispatch| dispatch.send(handle));
        step.unwrap_or(Err(Unanswered::NotSent))
    }

    /// Marks all unanswered requests as late if `client.hedging.ratio` allows it. Their reads then ask another owner.
    fn hedge_reads(&self, batch: &mut ReadBatch) {
        let late = batch.open as u8;
        if !self.hedges.spend(late) {
            self.context
                .metrics
                .hedges
                .get(HedgeOutcome::NoBudget)
                .inc_by(late.into());
            return;
        }
        self.context
            .metrics
            .hedges
            .get(HedgeOutcome::Sent)
            .inc_by(late.into());
        for index in 0..batch.reads.len() {
            if batch.reads[index].1 == ReadOutcome::Open {
                batch.change(index, ReadTally::stall_all_open);
            }
        }
    }

    fn query_more(&self, batch: &mut ReadBatch, query: Query<'_>, plans: &Plans) -> Dispatch<'_> {
        let mut dispatch = Dispatch::new(&self.context, 1, query.options.deadline);
        let mut reads = OwnerReads::new(batch.wanting, query.avoids_transactions);
        for index in 0..batch.reads.len() {
            let ReadOutcome::QueryMore { owners } = batch.reads[index].1 else {
                continue;
            };
            let preference = dispatch.preference(&plans.of_key(index).1.placement);
            batch.change(index, |tally| {
                for position in preference.next(tally, owners) {
                    self.ask(&mut reads, query, plans, index, position, query.projection);
                }
            });
        }
        reads.finish(batch, &mut dispatch);
        dispatch
    }

    fn results_of(
        &self,
        query: Query<'_>,
        mut reads: Vec<(ReadTally, ReadOutcome)>,
        plans: &Plans,
    ) -> Vec<BatchedRead> {
        let wall_millis = self.context.clock.wall_millis();
        let is_near_transaction =
            query.options.detail == Detail::WithTransactions && !query.avoids_transactions;
        let result_of = |(index, (tally, outcome)): (usize, &mut (ReadTally, ReadOutcome))| {
            let replies = match outcome {
                ReadOutcome::Answered => {
                    let (slot, plan) = plans.of_key(index);
                    if let Some(confirmation) = plan.confirmation
                        && let Some(version) = confirmation.version_in(tally)
                    {
                        let position = store::Store::place_in(slot, &query.keys[index]);
                        self.context
                            .store
                            .make_clean(position, version, confirmation.as_of);
                    }
                    ReadSummary::take(tally)
                }
                ReadOutcome::Reconfigured | ReadOutcome::Hopeless => return None,
                ReadOutcome::Open | ReadOutcome::QueryMore { .. } => match at_deadline(tally) {
                    Ok(replies) => replies,
                    Err(timeout) => return Some(Err(timeout)),
                },
            };
            let done = self.reply_of(
                &plans.of_key(index).1.placement,
                query.options,
                query.projection,
                replies,
                || wall_millis,
            );
            Some(Ok(CommandResult {
                is_near_transaction,
                ..done.ok()?
            }))
        };
        reads.iter_mut().enumerate().map(result_of).collect()
    }
}
