//! Batches of reads. Each key has the tally of a single read, so the same rules decide which owners to ask, when to hedge,
//! and which answers suffice.

use std::time::Duration;

use super::Dispatch;
use crate::{
    coordinator::{
        Coordinator, PROMPT_RECORD, Placement,
        exchange::{BATCH_KEYS_MAX, Exchange, ReadBatch, to_read},
        hedge,
        in_flight::ExchangeHandle,
        pending::{Schedule, WakeReason},
        quorum::{ReadOutcome, ReadTally},
        read::{ReadSummary, at_deadline, first_requests, first_tally},
        request::{CommandResult, Detail, RequestError, RequestOptions},
    },
    key::Key,
    operation::{Failure, Kind, Projection, ReadReply},
    telemetry::{HedgeOutcome, Lookup, Op, OperationOutcome},
};

/// The result of a read in a batch. `None` if the caller must execute the read on its own, because it needs a write-back, the
/// fetch of a large value or a retry.
pub type BatchedRead = Option<Result<CommandResult, RequestError>>;

/// What a batch asks of the owners.
#[derive(Clone, Copy)]
struct Query<'a> {
    keys: &'a [Key],
    projection: Projection,
    options: RequestOptions,
    avoids_transactions: bool,
}

/// Why a batch has no results.
enum Unanswered {
    /// A slot has no owners yet or too few reachable ones, or the table of pending exchanges is full.
    NotSent,
    /// The batch avoids transactions, and an owner has reported one.
    NearTransaction,
}

impl Query<'_> {
    fn read(&self, index: usize, projection: Projection) -> Kind {
        Kind::Read {
            key: self.keys[index].clone(),
            projection,
            is_explained: false,
            is_peek: false,
            avoids_transactions: self.avoids_transactions,
            ballot: None,
            function: None,
            lease: None,
        }
    }
}

impl Coordinator {
    /// Executes `Op::Get` or `Op::Exists` for at most [`BATCH_KEYS_MAX`] keys, and returns the results in order. The reads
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
        let results = self.read_together(keys, projection, options).await;
        let (mut hits, mut misses) = (0, 0);
        for (key, result) in keys.iter().zip(&results) {
            let Some(result) = result else { continue };
            self.hot_keys.note(key, options.deadline, &*self.clock);
            match result {
                Ok(done) if !done.degraded && done.found => hits += 1,
                Ok(done) if !done.degraded => misses += 1,
                _ => self.count(op, result, options),
            }
        }
        let taken = self.clock.monotonic().saturating_sub(options.arrived);
        self.count_many(op, OperationOutcome::Ok, hits + misses, taken);
        if op == Op::Get {
            self.metrics.lookups.get(Lookup::Hit).inc_by(hits);
            self.metrics.lookups.get(Lookup::Miss).inc_by(misses);
        }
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
        let (handle, placements) = self.begin_reads(query)?;
        loop {
            let is_expired = handle.wait().await == WakeReason::Expired;
            if let Some(reads) = self.continue_reads(&handle, query, &placements, is_expired)? {
                return Ok(self.results_of(query, reads, &placements));
            }
        }
    }

    /// Reads this node's copies, and asks the most preferred other owners of each key.
    fn begin_reads(
        &self,
        query: Query<'_>,
    ) -> Result<(ExchangeHandle<'_>, Vec<Placement>), Unanswered> {
        let Query { keys, options, .. } = query;
        let mut dispatch = Dispatch::new(self, keys.len(), options.deadline);
        let (snapshot, now) = (self.map.snapshot.load(), dispatch.now);
        let mut batch = ReadBatch::with_capacity(keys.len());
        let mut placements = Vec::with_capacity(keys.len());
        let (hedge_after, mut hedge_delay) = (self.hedge_after.get(), Duration::ZERO);
        for (index, key) in keys.iter().enumerate() {
            let slot = snapshot.slot(key);
            let configuration = snapshot
                .configuration(slot)
                .ok_or(Unanswered::NotSent)?
                .clone();
            let placement = Placement {
                slot,
                configuration,
            };
            let requirement = self.requirement(&placement, options, self.policy.read_quorum);
            let preference = dispatch.preference(&placement);
            if preference.reachable < requirement.least {
                return Err(Unanswered::NotSent);
            }
            let first = preference.first(requirement.required);
            let mut tally = first_tally(requirement, first, query.projection);
            for (position, projection) in first_requests(first, query.projection) {
                let owner = placement.configuration.owners()[usize::from(position)].node_id;
                let is_own = owner == self.own;
                let projection = if is_own {
                    projection.for_local_copy()
                } else {
                    projection
                };
                let operation = dispatch.operation(
                    (index, position),
                    &placement,
                    query.read(index, projection),
                );
                let Some(reply) = is_own
                    .then(|| self.transport.execute_own(&operation, now))
                    .flatten()
                else {
                    dispatch.add(owner, true, operation);
                    continue;
                };
                let reply = to_read(self.in_flight.check_drift(reply, || now.wall_millis));
                if query.avoids_transactions && matches!(reply, ReadReply::Failed(Failure::Leased))
                {
                    return Err(Unanswered::NearTransaction);
                }
                tally.record_reply(position, reply);
            }
            if let Some(max) = hedge_after {
                let late_after = first.iter().map(|it| preference.late_after(*it));
                hedge_delay = hedge_delay.max(hedge::delay(late_after, max));
            }
            batch.push(tally);
            placements.push(placement);
        }
        let schedule = Schedule {
            deadline: options.deadline,
            hedge_at: hedge_after.map(|_| now.monotonic + hedge_delay),
        };
        let handle = self.in_flight.begin(Exchange::ReadBatch(batch), schedule);
        let handle = handle.map_err(|_full| Unanswered::NotSent)?;
        self.hedges.earn(keys.len() as u8);
        dispatch.send(&handle);
        Ok((handle, placements))
    }

    /// Returns the tallies if no read waits any more. Otherwise asks further owners for the reads whose owners have failed or
    /// are late.
    fn continue_reads(
        &self,
        handle: &ExchangeHandle<'_>,
        query: Query<'_>,
        placements: &[Placement],
        is_expired: bool,
    ) -> Result<Option<Vec<(ReadTally, ReadOutcome)>>, Unanswered> {
        let mut more = None;
        let step = handle.read_batch(|batch| {
            let is_refused = |(tally, _): &(ReadTally, _)| tally.has_failed_by(Failure::Leased);
            if !is_expired && query.avoids_transactions && batch.reads.iter().any(is_refused) {
                return Err(Unanswered::NearTransaction);
            }
            if is_expired || batch.open + batch.wanting == 0 {
                return Ok(Some(std::mem::take(&mut batch.reads)));
            }
            if std::mem::take(&mut batch.hedge_due) {
                self.hedge_reads(batch);
            }
            more = Some(self.query_more(batch, query, placements));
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
            self.metrics
                .hedges
                .get(HedgeOutcome::NoBudget)
                .inc_by(late.into());
            return;
        }
        self.metrics
            .hedges
            .get(HedgeOutcome::Sent)
            .inc_by(late.into());
        for index in 0..batch.reads.len() {
            if batch.reads[index].1 == ReadOutcome::Open {
                batch.change(index, ReadTally::stall_all_open);
            }
        }
    }

    fn query_more(
        &self,
        batch: &mut ReadBatch,
        query: Query<'_>,
        placements: &[Placement],
    ) -> Dispatch<'_> {
        let mut dispatch = Dispatch::new(self, batch.wanting, query.options.deadline);
        for (index, placement) in placements.iter().enumerate() {
            let ReadOutcome::QueryMore { owners } = batch.reads[index].1 else {
                continue;
            };
            let preference = dispatch.preference(placement);
            batch.change(index, |tally| {
                for position in preference.next(tally, owners) {
                    let owner = placement.configuration.owners()[usize::from(position)].node_id;
                    let read = query.read(index, query.projection);
                    dispatch.add(
                        owner,
                        true,
                        dispatch.operation((index, position), placement, read),
                    );
                }
            });
        }
        dispatch
    }

    fn results_of(
        &self,
        query: Query<'_>,
        reads: Vec<(ReadTally, ReadOutcome)>,
        placements: &[Placement],
    ) -> Vec<BatchedRead> {
        let wall_millis = self.clock.wall_millis();
        let is_near_transaction =
            query.options.detail == Detail::WithTransactions && !query.avoids_transactions;
        let result_of = |((tally, outcome), placement)| {
            let replies = match outcome {
                ReadOutcome::Answered => ReadSummary::take(tally),
                ReadOutcome::Reconfigured | ReadOutcome::Hopeless => return None,
                ReadOutcome::Open | ReadOutcome::QueryMore { .. } => match at_deadline(&tally) {
                    Ok(replies) => replies,
                    Err(timeout) => return Some(Err(timeout)),
                },
            };
            let done = self.reply_of(
                (placement, query.options),
                query.projection,
                replies,
                || wall_millis,
            );
            Some(Ok(CommandResult {
                is_near_transaction,
                ..done.ok()?
            }))
        };
        reads.into_iter().zip(placements).map(result_of).collect()
    }
}
