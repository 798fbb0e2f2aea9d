//! Batches of Sets. If a Set needs another attempt, it is retried individually.

mod chain;

use std::{sync::atomic::Ordering, time::Duration};

use futures_util::future::join_all;

use crate::{
    clock::Monotonic,
    coordinator::{
        BATCH_KEYS_MAX,
        context::{
            chain::can_share_chain, dispatch::Dispatch, recorder::Recorder,
            write_attempts::AttemptResult,
        },
        exchange::{
            Exchange, Hinting, WriteBatch, WriteExchange, batch_position,
            in_flight::ExchangeHandle,
            pending::{Schedule, WakeReason},
        },
        placement::Placement,
        quorum::{OnNewer, QuorumRequirement, WriteOutcome},
        request::{
            CommandResult, Consistency, Detail, RequestError, RequestOptions, Ttl, Unavailable,
        },
        write::{
            WriteCoordinator,
            once::{PlainWrite, Progress, Step},
            unacknowledged,
        },
    },
    key::Key,
    operation::{Kind, Origin, Projection},
    replica::chains::PendingKeys,
    store::{Body, Record, Value},
    telemetry::{Op, OperationOutcome},
    version::Version,
};

/// If a batch could not be sent or one of its Sets failed, Sets are executed one by one for this long.
///
/// Further Sets are then likely to be slow. A batch returns all its results together, so one slow Set would delay all
/// other Sets of the batch.
const BATCHING_PAUSE: Duration = Duration::from_secs(1);

/// How long a Set that one owner has refused waits for the others before it continues on its own.
const BATCH_PATIENCE: Duration = Duration::from_millis(100);

/// A Set request.
#[derive(Clone, Debug)]
pub struct Set {
    pub key: Key,
    pub value: Value,
    pub ttl: Ttl,
}

/// Some Sets of a batch, with one bit for each index.
type Selection = u32;
const _: () = assert!(BATCH_KEYS_MAX <= Selection::BITS as usize);

/// The result of the first attempt of a Set.
enum FirstAttempt {
    Ended(Result<CommandResult, RequestError>),
    /// The Set continues by the rules of `once`.
    Continued(Box<(PlainWrite, Result<Step, RequestError>)>),
    /// The Set must be retried, and may be restamped.
    Retry {
        record: Box<Record>,
        /// Set if the retry is needed because an owner holds a newer version. This is that version.
        newer: Option<Version>,
        may_be_applied: bool,
        requirement: QuorumRequirement,
    },
}

impl FirstAttempt {
    /// The result of a Set that takes effect once.
    #[inline]
    fn of_plain(write: &mut WriteExchange) -> Self {
        if let Some((stored, found)) = write.tally.unanimous() {
            return Self::Ended(Ok(CommandResult {
                found,
                version: Some(write.record.version),
                stored,
                ..CommandResult::default()
            }));
        }
        let requirement = write.tally.requirement();
        // The batch may have waited only for the owners of other keys, so its deadline does not count.
        let result = AttemptResult::reached(write, requirement, WakeReason::Actionable);
        if result.outcome == Some(WriteOutcome::Acknowledged) {
            return Self::Ended(Ok(result.done(write.record.version)));
        }
        let mut progress = Progress::default();
        let step = progress.after(&result, requirement, false);
        let placement = Placement {
            slot: write.slot,
            configuration: write.configuration.clone(),
            newcomers: Default::default(),
        };
        Self::Continued(Box::new((
            PlainWrite {
                record: write.record.clone(),
                ttl: None,
                placement,
                progress,
            },
            step,
        )))
    }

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

impl WriteCoordinator {
    /// Whether Sets that the node received at `arrived` should be executed as a batch. False for `BATCHING_PAUSE` after
    /// a batch with failures, and while a log fails.
    pub fn may_batch(&self, arrived: Monotonic) -> bool {
        arrived.as_millis() >= u128::from(self.batching_paused_until_millis.load(Ordering::Relaxed))
            && !self.context.has_failed_logs()
    }

    /// Executes at most `BATCH_KEYS_MAX` Sets of different keys. Returns their results in order. If the future is
    /// dropped, any of them may still be applied.
    pub async fn set_batch(
        &self,
        sets: &[Set],
        mut options: RequestOptions,
    ) -> Vec<Result<CommandResult, RequestError>> {
        debug_assert!(
            sets.len() <= BATCH_KEYS_MAX,
            "more Sets than a token can number"
        );
        let mut bytes = 0;
        for set in sets {
            self.context.note_request(&set.key, options.deadline);
            bytes += set.value.size();
        }
        let mut permit = self.context.try_admit_bytes(bytes);
        if permit.is_err() {
            permit = Box::pin(self.context.await_links_for(bytes, &mut options)).await;
        }
        if let Err(refusal) = permit {
            return vec![Err(refusal.into()); sets.len()];
        }
        let _open = self.context.flow.confirmations.open_writes();
        let read = match self.writes_once(options) {
            true => Some(self.read_versions_of(sets, options).await),
            false => None,
        };
        let (attempts, sent) = match self.begin_batch(sets, read, None, options) {
            Some((handle, sent)) => (
                self.await_batch(&handle, read.is_some(), options).await,
                sent,
            ),
            None => {
                self.pause_batching();
                (Vec::new(), 0)
            }
        };
        if attempts.len() == sets.len() && attempts.iter().all(FirstAttempt::is_done) {
            return self.end_done(attempts, options);
        }
        // A Set that was not sent needs its own admission.
        drop(permit);
        let mut attempts = attempts.into_iter();
        let attempts =
            (0..sets.len()).map(|index| (sent >> index & 1 == 1).then(|| attempts.next())?);
        let rest = sets.iter().zip(attempts);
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

    /// Returns the results of Sets whose first attempts have all succeeded, and records their metrics.
    fn end_done(
        &self,
        attempts: Vec<FirstAttempt>,
        options: RequestOptions,
    ) -> Vec<Result<CommandResult, RequestError>> {
        let taken = self
            .context
            .clock
            .monotonic()
            .saturating_sub(options.arrived);
        self.context
            .count_many(Op::Set, OperationOutcome::Ok, attempts.len() as u64, taken);
        let ended = attempts.into_iter().filter_map(|attempt| match attempt {
            FirstAttempt::Ended(result) => Some(result),
            FirstAttempt::Continued(_) | FirstAttempt::Retry { .. } => None,
        });
        ended.collect()
    }

    /// Advances the clock past the versions of the keys that this node cannot propose. Returns the Sets for which that has
    /// succeeded.
    async fn read_versions_of(&self, sets: &[Set], options: RequestOptions) -> Selection {
        let (indexes, keys): (Vec<usize>, Vec<Key>) = {
            let snapshot = self.context.map.snapshot.load();
            snapshot.prefetch_owners(sets.iter().map(|set| snapshot.slot(&set.key)));
            let has_proposals = self
                .context
                .policy
                .cover_of(self.context.policy.replication_factor)
                == 2;
            let needs_read =
                |set: &Set| !(has_proposals && snapshot.is_full(snapshot.slot(&set.key)));
            let others = sets.iter().enumerate().filter(|it| needs_read(it.1));
            others.map(|(index, set)| (index, set.key.clone())).unzip()
        };
        if keys.is_empty() {
            return 0;
        }
        let options = RequestOptions {
            consistency: Consistency::Quorum,
            detail: Detail::BeforeWrite,
            accepts_local: false,
            ..options
        };
        let results = Box::pin(
            self.reads
                .read_together(&keys, Projection::Version, options),
        )
        .await;
        let (mut read, mut newest) = (0, None);
        for (index, result) in indexes.into_iter().zip(results) {
            if let Some(Ok(done)) = result {
                (read, newest) = (read | 1 << index, newest.max(done.version));
            }
        }
        self.context
            .version_above(newest.unwrap_or_default())
            .map_or(0, |_| read)
    }

    /// Waits for the owners, and stores this node's copies of the proposals that a peer has accepted.
    async fn await_batch(
        &self,
        handle: &ExchangeHandle<'_>,
        is_plain: bool,
        options: RequestOptions,
    ) -> Vec<FirstAttempt> {
        let mut report = self.context.batch_report(handle);
        loop {
            let (mut woken, mut own) = (handle.wait().await, None);
            if woken == WakeReason::Expired {
                woken = Box::pin(self.context.await_late_replies(handle, options)).await;
            }
            let attempts = handle.write_batch(|batch| {
                let count = batch.writes.len();
                report.hold_chain(batch);
                batch.release(|_, place, write| {
                    let dispatch = own.get_or_insert_with(|| {
                        Dispatch::new(
                            &self.context,
                            count,
                            self.context.own_copy_deadline(options),
                        )
                    });
                    let kind = write_of(&write.key, &write.record, Origin::Valid);
                    let operation =
                        dispatch.operation(place, write.slot, write.configuration.id(), kind);
                    dispatch.add(self.context.own, true, operation);
                });
                let writes = batch.writes.iter_mut();
                match (&own, is_plain) {
                    (Some(_), _) => Vec::new(),
                    (None, true) => writes.map(FirstAttempt::of_plain).collect(),
                    (None, false) => writes.map(|it| FirstAttempt::of(it, woken)).collect(),
                }
            });
            match own {
                Some(dispatch) => dispatch.send(handle),
                None => return attempts.unwrap_or_default(),
            }
        }
    }

    fn pause_batching(&self) {
        let until = (self.context.clock.monotonic() + BATCHING_PAUSE).as_millis();
        let until = u64::try_from(until).unwrap_or(u64::MAX);
        self.batching_paused_until_millis
            .store(until, Ordering::Relaxed);
    }

    /// Completes a Set of a batch, and records its metrics. Executes the Set on its own if it needs a retry, or if
    /// `attempt` is `None`, which means that it was not sent with the batch.
    async fn finish_set(
        &self,
        set: &Set,
        attempt: Option<FirstAttempt>,
        options: RequestOptions,
    ) -> Result<CommandResult, RequestError> {
        let fence = |error: &RequestError| self.fence_after(&set.key, error, options);
        let result = match attempt {
            Some(FirstAttempt::Ended(result)) => result.inspect_err(fence),
            Some(FirstAttempt::Continued(continued)) => {
                let (mut write, step) = *continued;
                write.ttl = self.context.effective_ttl(set.ttl);
                self.finish_plain(
                    &set.key,
                    &mut write,
                    step,
                    options,
                    &Recorder::off(&self.context),
                )
                .await
            }
            Some(FirstAttempt::Retry {
                mut record,
                newer,
                may_be_applied,
                requirement,
            }) => {
                let version = match newer {
                    Some(newer) => {
                        self.context.metrics.restamps.inc();
                        self.context.version_above(newer)
                    }
                    None => Some(record.version),
                };
                let result = match version {
                    Some(version) => {
                        record.version = version;
                        self.set_single(set, *record, options).await
                    }
                    None => Err(unacknowledged(may_be_applied, 0, requirement)),
                };
                let result = result.map_err(|error| match error {
                    // An earlier attempt may have been applied, so the outcome is unknown.
                    RequestError::Unavailable(_) if may_be_applied => {
                        unacknowledged(may_be_applied, 0, requirement)
                    }
                    error => error,
                });
                result.inspect_err(fence)
            }
            None => {
                let (body, ttl) = (
                    Body::Value(set.value.clone()),
                    self.context.effective_ttl(set.ttl),
                );
                self.write(&set.key, body, ttl, options, &Recorder::off(&self.context))
                    .await
            }
        };
        self.context.count(Op::Set, &result, options);
        result
    }

    /// Executes a Set on its own.
    async fn set_single(
        &self,
        set: &Set,
        record: Record,
        options: RequestOptions,
    ) -> Result<CommandResult, RequestError> {
        let ttl = self.context.effective_ttl(set.ttl);
        self.mutate(
            &set.key,
            record,
            ttl,
            options,
            &Recorder::off(&self.context),
        )
        .await
    }

    /// Sends records to their owners, and returns which. If a slot has no owners yet or too few reachable ones, sends nothing
    /// and returns `None`. `read` has the Sets whose versions were read, and is `None` if Sets may be restamped.
    ///
    /// With `chain`, sends the first Sets, as far as they can form a chain.
    fn begin_batch(
        &self,
        sets: &[Set],
        read: Option<Selection>,
        mut chain: Option<&mut PendingKeys<'_>>,
        options: RequestOptions,
    ) -> Option<(ExchangeHandle<'_>, Selection)> {
        let mut sent = 0;
        let mut dispatch = Dispatch::new(&self.context, sets.len(), options.deadline);
        let mut writes = Vec::<WriteExchange>::with_capacity(sets.len());
        let snapshot = self.context.map.snapshot.load();
        if read.is_none() || chain.is_some() {
            snapshot.prefetch_owners(sets.iter().map(|set| snapshot.slot(&set.key)));
        }
        for (index, set) in sets.iter().enumerate() {
            if chain.is_some() && writes.len() < index {
                break;
            }
            let slot = snapshot.slot(&set.key);
            let (id, configuration) = snapshot.identified_configuration(slot)?;
            let placement = Placement {
                slot,
                configuration: configuration.clone(),
                newcomers: snapshot.newcomers(slot),
            };
            let on_newer = match read {
                None if self.context.fences.holds_up(&set.key) => continue,
                None => self.restamping(&placement, options),
                Some(_) if self.must_queue(&set.key, options) => continue,
                Some(read) if read >> index & 1 == 1 => OnNewer::Confirm(Origin::Valid),
                Some(_)
                    if set.value.flat().is_some()
                        && self.context.may_propose(&snapshot, &placement) =>
                {
                    OnNewer::Propose
                }
                Some(_) => continue,
            };
            let mut origin = on_newer.origin();
            if let (Some(pending), Some(last)) = (&mut chain, writes.last()) {
                if !can_share_chain(&last.configuration, configuration)
                    || !pending.add(&last.key, last.record.version, &set.key)
                {
                    break;
                }
                origin = Origin::Chained;
            }
            sent |= 1 << index;
            let requirement = self.write_requirement(&placement, options);
            let preference = dispatch.preference(&placement);
            if preference.reachable < requirement.least {
                return None;
            }
            let awaited = preference.prompt_copies(requirement);
            dispatch.address(&placement, preference.first(requirement.required));
            let body = Body::Value(set.value.clone());
            let record = self.context.new_record(
                body,
                self.context.effective_ttl(set.ttl),
                dispatch.now.wall_millis,
            );
            for (position, owner) in (0u8..).zip(placement.configuration.owners()) {
                if on_newer == OnNewer::Propose && owner.node_id == self.context.own {
                    continue;
                }
                let write = write_of(&set.key, &record, origin);
                let operation =
                    dispatch.operation(batch_position(writes.len(), position), slot, id, write);
                let is_awaited = awaited.contains(position);
                match chain {
                    Some(_) => dispatch.add_in_order(owner.node_id, is_awaited, operation),
                    None => dispatch.add(owner.node_id, is_awaited, operation),
                }
            }
            writes.push(WriteExchange {
                tally: self.context.write_tally(&placement, requirement, on_newer),
                key: set.key.clone(),
                record,
                slot,
                configuration: placement.configuration,
                hinting: Hinting::Enabled,
                requests: None,
            });
        }
        let exchange = Exchange::WriteBatch(WriteBatch::new(writes, chain.is_some()));
        let schedule = Schedule {
            deadline: options.deadline,
            hedge_at: read.map(|_| dispatch.now.monotonic + BATCH_PATIENCE),
        };
        let handle = self.context.in_flight.begin(exchange, schedule).ok()?;
        dispatch.send(&handle);
        Some((handle, sent))
    }
}

#[inline]
fn write_of(key: &Key, record: &Record, origin: Origin) -> Kind {
    Kind::Write {
        key: key.clone(),
        record: record.clone(),
        origin,
        substitute: None,
        receipts: None,
        base: None,
    }
}
