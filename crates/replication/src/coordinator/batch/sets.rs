//! Batches of Sets. If a Set needs another attempt, it is retried individually.

use std::{sync::atomic::Ordering, time::Duration};

use futures_util::future::join_all;

use super::Dispatch;
use crate::{
    clock::Monotonic,
    coordinator::{
        BATCH_KEYS_MAX, Coordinator, Placement,
        exchange::{Exchange, Hinting, WriteBatch, WriteExchange, batch_position},
        in_flight::ExchangeHandle,
        pending::{Schedule, WakeReason},
        quorum::{OnNewer, QuorumRequirement, WriteOutcome, WriteTally},
        recorder::Recorder,
        request::{CommandResult, RequestError, RequestOptions, Ttl, Unavailable},
        write::{AttemptResult, unacknowledged},
    },
    key::Key,
    operation::{Kind, Origin},
    store::{Body, Record, Value},
    telemetry::{Op, OperationOutcome},
    version::Version,
};

/// If a batch could not be sent or one of its Sets failed, Sets are executed one by one for this long.
///
/// Further Sets are then likely to be slow. A batch returns all its results together, so one slow Set would delay all
/// other Sets of the batch.
const BATCHING_PAUSE: Duration = Duration::from_secs(1);

/// A Set request.
#[derive(Clone, Debug)]
pub struct Set {
    pub key: Key,
    pub value: Value,
    pub ttl: Ttl,
}

/// The result of the first attempt of a Set.
enum FirstAttempt {
    Ended(Result<CommandResult, RequestError>),
    /// The Set must be retried.
    Retry {
        record: Box<Record>,
        /// Set if the retry is needed because an owner holds a newer version. This is that version.
        newer: Option<Version>,
        may_be_applied: bool,
        requirement: QuorumRequirement,
    },
}

impl FirstAttempt {
    fn of(write: &mut WriteExchange, woken: WakeReason) -> Self {
        let requirement = write.tally.requirement();
        let result = AttemptResult::reached(write, requirement, woken);
        let record = &write.record;
        let retry = |newer| Self::Retry {
            // The retry keeps the record's version unless an owner has a newer one. Some owners may already have stored
            // the record, and under a new version it would look like a second write.
            record: Box::new(record.clone()),
            newer,
            may_be_applied: result.may_be_applied,
            requirement,
        };
        match result.outcome {
            Some(WriteOutcome::Acknowledged) => Self::Ended(Ok(result.done(write.record.version))),
            Some(WriteOutcome::Superseded { by }) => retry(Some(by)),
            Some(WriteOutcome::Reconfigured) => retry(None),
            Some(WriteOutcome::Hopeless) if result.is_leased => retry(None),
            Some(WriteOutcome::Hopeless) if result.is_rejected() => {
                Self::Ended(Err(Unavailable::OutOfMemory.into()))
            }
            Some(WriteOutcome::Hopeless) => {
                let may_be_applied = result.may_be_applied;
                Self::Ended(Err(unacknowledged(
                    may_be_applied,
                    result.stored,
                    requirement,
                )))
            }
            Some(WriteOutcome::Open) | None => Self::at_deadline(write, &result),
        }
    }

    /// The result of a Set whose batch has timed out. The batch may have waited only for the owners of other keys.
    #[cold]
    #[inline(never)]
    fn at_deadline(write: &WriteExchange, result: &AttemptResult) -> Self {
        Self::Ended(if write.tally.outcome() == WriteOutcome::Acknowledged {
            Ok(result.done(write.record.version))
        } else {
            Err(RequestError::WriteTimeout {
                stored: result.stored,
                needed: write.tally.requirement().required,
            })
        })
    }

    const fn is_done(&self) -> bool {
        matches!(self, Self::Ended(Ok(done)) if !done.degraded)
    }
}

impl Coordinator {
    /// Whether Sets that the node received at `arrived` should be executed as a batch. False for `BATCHING_PAUSE` after
    /// a batch with failures.
    pub fn may_batch(&self, arrived: Monotonic) -> bool {
        arrived.as_millis() >= u128::from(self.batching_paused_until_millis.load(Ordering::Relaxed))
    }

    /// Executes at most [`BATCH_KEYS_MAX`] Sets of different keys. Returns their results in order. If the future is
    /// dropped, any of them may still be applied.
    pub async fn set_batch(
        &self,
        sets: Vec<Set>,
        options: RequestOptions,
    ) -> Vec<Result<CommandResult, RequestError>> {
        debug_assert!(
            sets.len() <= BATCH_KEYS_MAX,
            "more Sets than a token can number"
        );
        for set in &sets {
            self.hot_keys.note(&set.key, options.deadline, &*self.clock);
        }
        let attempts: Vec<_> = match self.begin_batch(&sets, options) {
            Some(handle) => {
                let woken = handle.wait().await;
                let attempts = handle.write_batch(|writes| {
                    let writes = writes.iter_mut();
                    writes.map(|it| FirstAttempt::of(it, woken)).collect()
                });
                attempts.unwrap_or_default()
            }
            None => Vec::new(),
        };
        if attempts.len() == sets.len() && attempts.iter().all(FirstAttempt::is_done) {
            let taken = self.clock.monotonic().saturating_sub(options.arrived);
            self.count_many(Op::Set, OperationOutcome::Ok, attempts.len() as u64, taken);
            let ended = attempts.into_iter().filter_map(|attempt| match attempt {
                FirstAttempt::Ended(result) => Some(result),
                FirstAttempt::Retry { .. } => None,
            });
            return ended.collect();
        }
        if attempts.is_empty() {
            self.pause_batching();
        }
        let attempts = attempts
            .into_iter()
            .map(Some)
            .chain(std::iter::repeat_with(|| None));
        let rest = sets.into_iter().zip(attempts);
        // Boxed, so that this rare path does not enlarge the future of every batch.
        let results = Box::pin(join_all(
            rest.map(|(set, attempt)| self.finish_set(set, attempt, options)),
        ))
        .await;
        if results.iter().any(Result::is_err) {
            self.pause_batching();
        }
        results
    }

    fn pause_batching(&self) {
        let until = (self.clock.monotonic() + BATCHING_PAUSE).as_millis();
        let until = u64::try_from(until).unwrap_or(u64::MAX);
        self.batching_paused_until_millis
            .store(until, Ordering::Relaxed);
    }

    /// Completes a Set of a batch, and records its metrics. Executes the Set on its own if it needs a retry, or if
    /// `attempt` is `None`, which means that the batch was not sent.
    async fn finish_set(
        &self,
        set: Set,
        attempt: Option<FirstAttempt>,
        options: RequestOptions,
    ) -> Result<CommandResult, RequestError> {
        let result = match attempt {
            Some(FirstAttempt::Ended(result)) => result,
            Some(FirstAttempt::Retry {
                mut record,
                newer,
                may_be_applied,
                requirement,
            }) => {
                let version = match newer {
                    Some(newer) => {
                        self.metrics.restamps.inc();
                        self.version_above(newer)
                    }
                    None => Some(record.version),
                };
                let result = match version {
                    Some(version) => {
                        record.version = version;
                        self.set_single(&set, *record, options).await
                    }
                    None => Err(unacknowledged(may_be_applied, 0, requirement)),
                };
                result.map_err(|error| match error {
                    // An earlier attempt may have been applied, so the outcome is unknown.
                    RequestError::Unavailable(_) if may_be_applied => {
                        unacknowledged(may_be_applied, 0, requirement)
                    }
                    error => error,
                })
            }
            None => {
                let body = Body::Value(set.value.clone());
                let ttl = self.effective_ttl(set.ttl);
                let record = self.new_record(body, ttl, self.clock.wall_millis());
                self.set_single(&set, record, options).await
            }
        };
        self.count(Op::Set, &result, options);
        result
    }

    /// Executes a Set on its own.
    async fn set_single(
        &self,
        set: &Set,
        record: Record,
        options: RequestOptions,
    ) -> Result<CommandResult, RequestError> {
        let write = (record, self.effective_ttl(set.ttl));
        self.mutate(&set.key, write, options, &Recorder::off(self))
            .await
    }

    /// Sends all records to their owners. If a slot has no owners yet or too few reachable ones, sends nothing and
    /// returns `None`.
    fn begin_batch(&self, sets: &[Set], options: RequestOptions) -> Option<ExchangeHandle<'_>> {
        let mut dispatch = Dispatch::new(self, sets.len(), options.deadline);
        let mut writes = Vec::with_capacity(sets.len());
        let snapshot = self.map.snapshot.load();
        snapshot.prefetch_owners(sets.iter().map(|set| snapshot.slot(&set.key)));
        for (index, set) in sets.iter().enumerate() {
            let slot = snapshot.slot(&set.key);
            let (id, configuration) = snapshot.identified_configuration(slot)?;
            let placement = Placement {
                slot,
                configuration: configuration.clone(),
                newcomers: snapshot.newcomers(slot),
            };
            let requirement = self.write_requirement(&placement, options);
            let preference = dispatch.preference(&placement);
            if preference.reachable < requirement.least {
                return None;
            }
            let awaited = preference.prompt_copies(requirement);
            dispatch.address(&placement, preference.first(requirement.required));
            let body = Body::Value(set.value.clone());
            let record =
                self.new_record(body, self.effective_ttl(set.ttl), dispatch.now.wall_millis);
            for (position, owner) in (0u8..).zip(placement.configuration.owners()) {
                let write = Kind::Write {
                    key: set.key.clone(),
                    record: record.clone(),
                    origin: Origin::Client,
                    substitute: None,
                };
                let operation =
                    dispatch.operation(batch_position(index, position), (slot, id), write);
                dispatch.add(owner.node_id, awaited.contains(position), operation);
            }
            writes.push(WriteExchange {
                tally: WriteTally::new(requirement, OnNewer::Restamp),
                key: set.key.clone(),
                record,
                slot,
                configuration: placement.configuration,
                hinting: Hinting::Enabled,
                requests: None,
            });
        }
        let exchange = Exchange::WriteBatch(WriteBatch::new(writes));
        let schedule = Schedule::until(options.deadline);
        let handle = self.in_flight.begin(exchange, schedule).ok()?;
        dispatch.send(&handle);
        Some(handle)
    }
}
