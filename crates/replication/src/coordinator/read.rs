//! Quorum reads. One owner is asked for the record, the rest of the quorum only for the record's version, and the
//! newest version wins. If an owner fails or is late, another one is asked in addition.
//!
//! If fewer owners than a write quorum (W) are known to hold the newest version, the read writes it back to W owners
//! before it returns, so that no later read returns an older version. This is the second phase of a read in Attiya,
//! Bar-Noy and Dolev, "Sharing memory robustly in message-passing systems", J. ACM 1995.
//!
//! - `batch`: several reads that share one exchange. `owner_reads`: groups them by owner.
//! - `first_round`: which owners a read asks first. `local`: reads that this node answers from its own copy.
//! - `hedge`: the delay and the limit of hedged reads.
//! - `large_values`: reads of large values. `single_owner`: reads of keys that only this node owns.

pub(super) mod batch;
mod first_round;
mod hedge;
mod large_values;
mod local;
mod owner_reads;
mod single_owner;

use std::{
    ops::ControlFlow,
    sync::{Arc, Weak, atomic::AtomicI8},
    time::Duration,
};

use futures_util::future::BoxFuture;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::{
    clock::Now,
    coordinator::{
        RequestOptions,
        context::{CoordinatorContext, RequestAttempt, preference::Preference, recorder::Recorder},
        exchange::{
            ReadExchange,
            in_flight::ExchangeHandle,
            pending::{Schedule, WakeReason},
        },
        explanation::{Choice, Event, Purpose, Stage},
        placement::Placement,
        quorum::{
            Newest, OwnerSet, QuorumRequirement, QuorumRule, ReadOutcome, ReadTally, WriteOutcome,
        },
        read::{first_round::FirstRound, hedge::HedgeBudget, local::Confirmation},
        request::{
            CommandResult, Consistency, Detail, PROMPT_RECORD, PROMPT_VALUE_BYTES_MAX,
            RequestError, Unavailable, UpdateReply,
        },
        settings::{OptionalDuration, Tuning},
    },
    key::Key,
    operation::{Failure, Kind, Operation, Projection},
    store::{Body, Record},
    telemetry::HedgeOutcome,
    update::{Function, NotUpdated},
    value::FLAT_BYTES_MAX,
};

/// Timeout for fetching the record from an owner that is known to hold it. After this time, the read asks a quorum
/// again.
const FETCH_TIMEOUT: Duration = Duration::from_millis(250);

pub(super) const LARGE_READS_MAX: usize = 8;

/// Summary of the owners' answers. Small, because the request's future holds it while it waits.
pub(super) struct ReadSummary {
    pub(super) newest: Newest,
    /// Number of owners that hold the newest version.
    pub(super) holders: u8,
    /// The full owners among them. May be empty if all answers have that version.
    full_holders: OwnerSet,
    /// The readers that the answers name.
    readers: OwnerSet,
    is_local: bool,
    answered: u8,
    is_degraded: bool,
    /// See [`ReadTally::is_undecided`].
    pub(super) is_undecided: bool,
    pub(super) needs_tombstone: bool,
    pub(super) mark_millis: u64,
}

impl ReadSummary {
    pub(super) fn of(tally: &ReadTally) -> Self {
        Self {
            newest: tally.newest(),
            ..Self::without_record(tally)
        }
    }

    /// Like [`Self::of`], but moves the record instead of cloning it.
    #[inline]
    pub(super) fn take(tally: &mut ReadTally) -> Self {
        if let Some((newest, holders)) = tally.take_unanimous() {
            return Self {
                newest,
                holders,
                full_holders: OwnerSet::NONE,
                readers: tally.named_readers(),
                is_local: false,
                answered: holders,
                is_degraded: false,
                is_undecided: false,
                needs_tombstone: false,
                mark_millis: 0,
            };
        }
        let summary = Self::without_record(tally);
        Self {
            newest: tally.take_newest(),
            ..summary
        }
    }

    fn without_record(tally: &ReadTally) -> Self {
        let (version, answered) = (tally.newest_version(), tally.answered());
        let holders = version.map_or(0, |it| tally.holders(it));
        let disputed = version.filter(|_| holders < answered);
        Self {
            newest: Newest::Nothing,
            holders,
            full_holders: disputed.map_or(OwnerSet::NONE, |it| tally.full_holders(it)),
            readers: tally.named_readers(),
            is_local: tally.is_local(),
            answered,
            is_degraded: tally.is_degraded(),
            is_undecided: tally.is_undecided(),
            needs_tombstone: tally.may_be_evicted() || tally.is_hidden(),
            mark_millis: tally.mark().map_or(0, |it| it.stamp.millis()),
        }
    }
}

/// A record that was fetched from an owner. For a large record, `permit` is set. The fetch counts against
/// `LARGE_READS_MAX` until the permit is dropped.
pub(super) struct FetchedRecord<'a> {
    pub(super) record: Option<Record>,
    pub(super) permit: Option<SemaphorePermit<'a>>,
}

/// Maximum number of times that a read asks the owners again after [`Resolution::Superseded`]. After that, the read
/// settles the key (see [`SettlePolicy`]).
const SUPERSEDED_MAX: u32 = 2;

/// A read that finds an intent asks the owners again this many times, and then settles the key.
const READ_WAITS_MAX: u32 = 16;
/// The error of a read that would have to settle its key, or to wait for a transaction.
pub(super) const UNSETTLED: RequestError =
    RequestError::Unavailable(Unavailable::Update(NotUpdated::Contended { tries: 1 }));

/// Whether a read may settle the key. Settling is an atomic update that keeps the value, and completes or replaces any
/// unfinished update of the key.
///
/// A read must settle the key if the key is in doubt, if its miss is not final, or if owners keep rejecting the write-back
/// because of a promise.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SettlePolicy {
    Allowed,
    /// The read fails with [`UNSETTLED`] instead.
    Never,
}

/// What a read asks of the owners.
#[derive(Clone, Copy)]
pub(super) struct ReadPlan<'a> {
    /// Whether the most preferred owner (see `Preference`) returns the record or only its version.
    pub(super) projection: Projection,
    pub(super) settling: SettlePolicy,
    /// A read-only function, such as a Redis command, that the most preferred owner executes instead of returning a
    /// large value.
    pub(super) function: Option<&'a Arc<dyn Function>>,
    /// Whether the first attempt asks only this node, whose answer is probably local.
    pub(super) asks_own_alone: bool,
}

impl ReadPlan<'_> {
    /// A read that has no function and is allowed to settle its key.
    pub(super) const fn of(projection: Projection) -> Self {
        Self {
            projection,
            settling: SettlePolicy::Allowed,
            function: None,
            asks_own_alone: false,
        }
    }
}

/// The result of asking the owners once.
pub(super) enum QuorumResult {
    Answered(ReadSummary),
    Reconfigured,
    /// The key is in doubt: an update may have been left unfinished, so the owners do not serve their copies.
    Unsettled,
    /// The key has an intent, or the read avoids transactions and one has recently changed the slot.
    Leased,
}

/// The next step after a read quorum has answered.
pub(super) enum Resolution {
    /// Return this result to the client. If the consistency level requires it, a write quorum holds the version.
    Answer(CommandResult),
    /// The newest record was removed before it could be fetched. Ask again.
    Retry,
    /// Owners rejected the write-back, because they have promised an atomic update to store nothing below a newer
    /// version. That update may have been computed without the version that this read found. Ask the owners again.
    Superseded,
    /// Only these owners have the newest version, and failed logs prevent its write-back. Its write is not acknowledged, so
    /// a quorum of the other owners may answer.
    Unconfirmed(OwnerSet),
    Reconfigured,
}

/// The calls from reads to updates, which depend on reads. A read needs them only after a write with an unknown outcome,
/// or if the key has an unfinished update or an intent.
pub(super) trait Settler: Send + Sync {
    /// Decides the value of a key with an empty update, and returns that value.
    fn settle<'a>(
        &'a self,
        key: &'a Key,
        options: RequestOptions,
    ) -> BoxFuture<'a, Result<CommandResult, RequestError>>;

    /// Ensures that this node's writes of a key with an unknown outcome have taken effect or never will.
    fn complete_fence<'a>(
        &'a self,
        key: &'a Key,
        options: RequestOptions,
    ) -> BoxFuture<'a, Result<(), RequestError>>;
}

/// Executes quorum reads.
pub struct ReadCoordinator {
    context: Arc<CoordinatorContext>,
    settler: Weak<dyn Settler>,
    hedge_after: OptionalDuration,
    hedges: HedgeBudget,
    /// Limits the concurrent fetches of large values.
    large_reads: Semaphore,
    /// Rises with each local answer of another node, and falls with each read that has hoped for one in vain.
    local_answers: AtomicI8,
}

impl ReadCoordinator {
    pub(super) fn new(
        context: &Arc<CoordinatorContext>,
        tuning: Tuning,
        settler: Weak<dyn Settler>,
    ) -> Self {
        let size_factor = crate::scale::size_factor(context.store.memory_limit_bytes());
        Self {
            context: Arc::clone(context),
            settler,
            hedge_after: OptionalDuration::new(tuning.hedge_after),
            hedges: HedgeBudget::new(tuning.hedge_ratio),
            large_reads: Semaphore::new(LARGE_READS_MAX * size_factor),
            local_answers: AtomicI8::new(0),
        }
    }

    pub(super) fn tune(&self, tuning: Tuning) {
        self.hedge_after.set(tuning.hedge_after);
        self.hedges.set_ratio(tuning.hedge_ratio);
    }

    /// Fails only if the node has shut down.
    fn settler(&self) -> Result<Arc<dyn Settler>, Unavailable> {
        self.settler.upgrade().ok_or(Unavailable::Draining)
    }

    #[cfg(test)]
    pub(super) fn large_reads(&self) -> &Semaphore {
        &self.large_reads
    }

    /// Reads a key. It is safe to drop the future at any time, because a read only copies existing records.
    pub(super) async fn read(
        &self,
        key: &Key,
        plan: ReadPlan<'_>,
        mut options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> Result<CommandResult, RequestError> {
        let projection = plan.projection;
        if let Some(local) = self.single_owner_slot(key, recorder)
            && let Some(mut done) = self.read_at(local, key, projection, options)
        {
            if options.detail == Detail::WithTransactions {
                done.is_near_transaction = self.context.store.has_recent_transaction(key);
            }
            return Ok(done);
        }
        self.hedges.earn(1);
        let (mut attempts, mut superseded, mut waits) = (0, 0, 0);
        let (mut is_near_transaction, mut excluded) = (false, OwnerSet::NONE);
        loop {
            attempts += 1;
            recorder.attempt();
            let placement = self.context.placement(key)?;
            let requirement =
                self.context
                    .requirement(&placement, options, self.context.policy.read_quorum);
            recorder.planned(&placement, requirement);
            self.context
                .check_reachable(&placement, requirement, options)
                .await?;
            if attempts == 1
                && self.context.fences.has(key)
                && options.is_strict()
                && plan.settling == SettlePolicy::Allowed
            {
                self.settler()?.complete_fence(key, options).await?;
            }
            let avoids_transactions =
                options.detail == Detail::WithTransactions && !is_near_transaction;
            let attempt = RequestAttempt {
                function: plan.function,
                asks_own_alone: plan.asks_own_alone && attempts == 1,
                excluded,
                avoids_transactions,
                ..RequestAttempt::new(&placement, key, options, recorder)
            };
            let result = match self.query_owners(attempt, projection, requirement).await {
                // A link is reconnecting, so a second attempt may succeed.
                Err(RequestError::NoQuorum { .. })
                    if attempts == 1 && self.context.is_any_connecting(&placement) =>
                {
                    continue;
                }
                result => result?,
            };
            let unresolved = match result {
                QuorumResult::Answered(replies) => {
                    let (answered, is_local) = (replies.answered, replies.is_local);
                    // Boxed because it is rare: it would enlarge the future of every read.
                    let resolving =
                        match self.reply_of(&placement, options, projection, replies, || {
                            self.context.clock.wall_millis()
                        }) {
                            Ok(done) => {
                                return Ok(CommandResult {
                                    is_near_transaction,
                                    ..done
                                });
                            }
                            Err(replies) if replies.is_undecided && !replies.is_degraded => {
                                return self.read_settled(key, plan, options).await;
                            }
                            Err(replies) => Box::pin(self.resolve(attempt, projection, replies)),
                        };
                    let resolution = resolving.await?;
                    if attempts == 1 && !matches!(resolution, Resolution::Answer(_)) {
                        options = self.after_fetch(key, options);
                    }
                    match resolution {
                        Resolution::Answer(mut done) => {
                            done.is_local = is_local;
                            done.is_near_transaction = is_near_transaction
                                || avoids_transactions
                                    && Box::pin(self.finds_transaction(attempt, requirement)).await;
                            return Ok(done);
                        }
                        Resolution::Retry if self.context.clock.monotonic() < options.deadline => {
                            continue;
                        }
                        Resolution::Retry => return Err(read_timeout(answered, requirement)),
                        Resolution::Superseded if superseded < SUPERSEDED_MAX => {
                            superseded += 1;
                            continue;
                        }
                        Resolution::Superseded => {
                            return self.read_settled(key, plan, options).await;
                        }
                        Resolution::Unconfirmed(holders) => {
                            excluded = holders;
                            continue;
                        }
                        Resolution::Reconfigured => read_timeout(answered, requirement),
                    }
                }
                QuorumResult::Reconfigured => no_quorum(0, requirement),
                QuorumResult::Leased if avoids_transactions => {
                    is_near_transaction = true;
                    continue;
                }
                QuorumResult::Leased
                    if waits < READ_WAITS_MAX && plan.settling == SettlePolicy::Allowed =>
                {
                    if waits == READ_WAITS_MAX / 2 {
                        self.context.note_leased(key);
                    }
                    Box::pin(self.context.await_transaction(&mut waits, &mut options)).await;
                    continue;
                }
                QuorumResult::Leased | QuorumResult::Unsettled => {
                    return self.read_settled(key, plan, options).await;
                }
            };
            // Boxed because it is rare: it would enlarge the future of every read.
            let changed = self
                .context
                .await_reconfiguration(&placement, attempts, options, recorder);
            if !Box::pin(changed).await {
                return Err(unresolved);
            }
        }
    }

    /// Whether owners report a recent transaction, after a read whose answers have differed. The owner with the newest
    /// record may have missed its intent, and the others may have answered before that intent arrived.
    async fn finds_transaction(
        &self,
        attempt: RequestAttempt<'_>,
        requirement: QuorumRequirement,
    ) -> bool {
        let result = self
            .query_owners(attempt, Projection::Version, requirement)
            .await;
        !matches!(result, Ok(QuorumResult::Answered(_)))
    }

    /// Settles a key and returns its value. This keeps an update that a failed coordinator left unfinished from
    /// blocking reads.
    async fn read_settled(
        &self,
        key: &Key,
        plan: ReadPlan<'_>,
        options: RequestOptions,
    ) -> Result<CommandResult, RequestError> {
        if plan.settling == SettlePolicy::Never {
            return Err(UNSETTLED);
        }
        self.context.metrics.reads_settled.inc();
        let mut done = self.settler()?.settle(key, options).await?;
        done.hit = done.hit.filter(|_| plan.projection != Projection::Version);
        done.is_near_transaction = true;
        Ok(done)
    }

    /// Builds the response from the owners' answers. If a fetch or a write-back is needed first, returns the answers as
    /// `Err`, to be passed to `resolve`.
    fn reply_of(
        &self,
        placement: &Placement,
        options: RequestOptions,
        projection: Projection,
        replies: ReadSummary,
        wall_millis: impl FnOnce() -> u64,
    ) -> Result<CommandResult, ReadSummary> {
        let (newest, degraded) = (&replies.newest, replies.is_degraded);
        if replies.is_undecided && !degraded {
            return Err(replies);
        }
        let (needs_tombstone, is_local) = (replies.needs_tombstone, replies.is_local);
        let Some(version) = newest.version() else {
            return Ok(CommandResult {
                is_local,
                degraded,
                needs_tombstone,
                mark_millis: replies.mark_millis,
                ..CommandResult::default()
            });
        };
        if !degraded && self.must_write_back(placement, replies.holders, options) {
            return Err(replies);
        }
        let (found, hit) = match replies.newest {
            Newest::Value { .. } if projection == Projection::Version => {
                (!replies.newest.is_hidden(), None)
            }
            Newest::Value {
                record: Some(record),
                ..
            } => {
                let hit = self.context.hit(record, wall_millis());
                (hit.is_some(), hit)
            }
            Newest::Value {
                function_reply: Some(reply),
                ..
            } => {
                let updated = UpdateReply {
                    reply: Some(*reply),
                    ..UpdateReply::default()
                };
                return Ok(CommandResult {
                    found: true,
                    version: Some(version),
                    degraded,
                    updated: Some(Box::new(updated)),
                    is_local,
                    ..CommandResult::default()
                });
            }
            Newest::Value { record: None, .. } => return Err(replies),
            Newest::Nothing | Newest::Unsure | Newest::Gone(_) | Newest::Ghost(_) => (false, None),
        };
        let mut done = CommandResult {
            found,
            hit,
            is_local,
            version: Some(version),
            degraded,
            needs_tombstone,
            mark_millis: replies.mark_millis,
            ..CommandResult::default()
        };
        done.open_envelope();
        Ok(done)
    }

    /// Completes a read that needs more than the owners' first answers. Fetches the record and writes it back, as far
    /// as necessary.
    async fn resolve(
        &self,
        attempt: RequestAttempt<'_>,
        projection: Projection,
        replies: ReadSummary,
    ) -> Result<Resolution, RequestError> {
        let RequestAttempt {
            placement, options, ..
        } = attempt;
        let (mut newest, degraded) = (replies.newest, replies.is_degraded);
        let done = CommandResult {
            version: newest.version(),
            degraded,
            needs_tombstone: replies.needs_tombstone,
            mark_millis: replies.mark_millis,
            ..CommandResult::default()
        };
        let is_due = |holders| !degraded && self.must_write_back(placement, holders, options);
        if attempt.function.is_some() || projection == Projection::Version {
            let is_due = |version| {
                is_due(if Some(version) == done.version {
                    replies.holders
                } else {
                    0
                })
            };
            match self
                .resolve_at_holder(attempt, projection, newest, is_due, &done)
                .await
            {
                ControlFlow::Break(resolution) => return Ok(resolution),
                ControlFlow::Continue(answer) => newest = answer,
            }
        }
        if matches!(
            newest,
            Newest::Value {
                record: None,
                is_large: true,
                ..
            }
        ) && attempt.function.is_some_and(|it| !it.may_fetch())
        {
            return Ok(Resolution::Answer(CommandResult {
                found: !newest.is_hidden(),
                ..done
            }));
        }
        let is_ghost = matches!(newest, Newest::Ghost(_));
        let fetched = self.record_of(attempt, newest).await;
        let Some(record) = fetched.record else {
            return Ok(Resolution::Retry);
        };
        // The fetched record can be newer than all answers. In that case, the answers say nothing about how many owners
        // hold it.
        let version = Some(record.version);
        let holders = if version == done.version {
            replies.holders
        } else {
            0
        };
        if is_due(holders) {
            attempt.recorder.note(Event::WriteBack);
            let reference = self.context.own_reference(&record);
            let attempt = RequestAttempt {
                substitute: reference.as_ref(),
                holders: if version == done.version {
                    replies.full_holders
                } else {
                    OwnerSet::NONE
                },
                readers: replies.readers,
                // A fetch may have outlasted the deadline.
                options: options.for_transfer(2 * record.payload_bytes()),
                ..attempt
            };
            match Box::pin(self.context.write_back(attempt, &record)).await {
                Some(WriteOutcome::Acknowledged) => {}
                Some(WriteOutcome::Reconfigured) => return Ok(Resolution::Reconfigured),
                Some(WriteOutcome::Superseded { .. }) => return Ok(Resolution::Superseded),
                Some(WriteOutcome::Hopeless)
                    if attempt.excluded == OwnerSet::NONE
                        && attempt.holders != OwnerSet::NONE
                        && self.context.has_failed_logs() =>
                {
                    return Ok(Resolution::Unconfirmed(attempt.holders));
                }
                Some(WriteOutcome::Open | WriteOutcome::Hopeless) | None => {
                    let requirement = self.context.requirement(
                        placement,
                        options,
                        self.context.policy.write_quorum,
                    );
                    return Err(no_quorum(holders, requirement));
                }
            }
        }
        // A ghost, the version of an expired or evicted value, is always a miss. `record_of` represents it as an
        // already expired record, but `hit` could take that record for a live value if this node's clock is behind.
        let hit = if is_ghost {
            None
        } else {
            self.context.hit(record, self.context.clock.wall_millis())
        };
        drop(fetched.permit);
        let mut done = CommandResult {
            found: hit.is_some(),
            hit,
            version,
            ..done
        };
        done.open_envelope();
        done.hit.take_if(|_| projection == Projection::Version);
        Ok(Resolution::Answer(done))
    }

    /// Returns the newest record. Fetches it from an owner if the answers only had its version. The result has no
    /// record if that owner no longer has it or the fetch failed. The caller then asks the owners again.
    pub(super) async fn record_of<'a>(
        &'a self,
        attempt: RequestAttempt<'_>,
        newest: Newest,
    ) -> FetchedRecord<'a> {
        let record = match newest {
            Newest::Nothing | Newest::Unsure => None,
            Newest::Ghost(version) => Some(Record::ghost(version)),
            Newest::Gone(version) => Some(Record {
                version,
                expires_at: None,
                body: Body::Tombstone,
            }),
            Newest::Value {
                record: Some(record),
                ..
            } => Some(record),
            Newest::Value {
                version,
                record: None,
                holder,
                is_large,
                ..
            } => {
                if let Some(record) = self.context.staging.construct(attempt.key, version) {
                    let (record, permit) = (Some(record), None);
                    return FetchedRecord { record, permit };
                }
                // The caller needs the record, not the reply of a function.
                let attempt = RequestAttempt {
                    function: None,
                    avoids_transactions: false,
                    ..attempt
                };
                let wants: &[Projection] = if is_large {
                    &[Projection::Record]
                } else {
                    &[PROMPT_RECORD, Projection::Record]
                };
                let mut fetched = Box::pin(self.fetch(attempt, holder, wants)).await;
                // The owner may have stored a newer record since it answered. The read may return that record instead.
                fetched.record = fetched.record.filter(|record| record.version >= version);
                return fetched;
            }
        };
        FetchedRecord {
            record,
            permit: None,
        }
    }

    /// Whether the newest version has to be written back. This is the case at `QUORUM` and `ALL` if fewer owners than a
    /// write quorum hold it.
    pub(super) fn must_write_back(
        &self,
        placement: &Placement,
        holders: u8,
        options: RequestOptions,
    ) -> bool {
        match options.consistency {
            Consistency::One => false,
            Consistency::Quorum | Consistency::All => {
                let quorum = self
                    .context
                    .policy
                    .quorum_of(placement.owner_count(), self.context.policy.write_quorum);
                holders < quorum
            }
        }
    }

    /// Asks a quorum for their versions of a key, before a write. Counts as a read towards the hedge budget.
    pub(super) fn query_versions(
        &self,
        attempt: RequestAttempt<'_>,
        requirement: QuorumRequirement,
    ) -> impl Future<Output = Result<QuorumResult, RequestError>> {
        self.hedges.earn(1);
        let attempt = RequestAttempt {
            precedes_write: true,
            ..attempt
        };
        self.query_owners(attempt, Projection::Version, requirement)
    }

    async fn query_owners(
        &self,
        attempt: RequestAttempt<'_>,
        projection: Projection,
        requirement: QuorumRequirement,
    ) -> Result<QuorumResult, RequestError> {
        let now = self.context.clock.now();
        let peer_health = |peer| self.context.transport.peer_health(peer, now.monotonic);
        let preference = Preference::new(attempt.placement, self.context.own, peer_health);
        let (handle, confirmation) =
            self.begin_read(attempt, projection, requirement, &preference, now)?;
        let result = self.await_quorum(&handle, attempt, requirement, &preference);
        let result = result.await;
        if let (Some(confirmation), Ok(QuorumResult::Answered(_))) = (confirmation, &result) {
            let confirmed =
                handle.read(|read| Some((read.position, confirmation.version_in(&read.tally)?)));
            if let Some((position, version)) = confirmed.flatten() {
                self.context
                    .store
                    .make_clean(position, version, confirmation.as_of);
            }
        }
        attempt.recorder.finish_exchange(handle);
        result
    }

    /// Sends the read to as many of the most preferred owners as the quorum requires. This is a separate function, so
    /// that the request's future reserves no space for the `ReadTally`.
    fn begin_read(
        &self,
        attempt: RequestAttempt<'_>,
        projection: Projection,
        requirement: QuorumRequirement,
        preference: &Preference,
        now: Now,
    ) -> Result<(ExchangeHandle<'_>, Option<Confirmation>), Unavailable> {
        let RequestAttempt {
            placement, options, ..
        } = attempt;
        let evidence = (options.wants_local() && !attempt.precedes_write)
            .then(|| self.begin_evidence(now))
            .flatten();
        let confirmation = evidence.and_then(|it| it.confirmation(placement, self.context.own));
        let round = match attempt.precedes_write {
            true => FirstRound::before_write(preference, requirement),
            false => self.first_round(
                placement,
                preference,
                requirement,
                options,
                confirmation,
                attempt.asks_own_alone,
            ),
        };
        let (first, mut tally) = (round.positions(), round.tally(requirement, projection));
        if attempt.precedes_write {
            tally.precede_write();
        }
        let requests =
            attempt
                .recorder
                .begin_exchange(attempt, Purpose::Read, first.iter().copied());
        let exchange = ReadExchange::boxed(tally, attempt.key, placement, requests);
        let hedge_at = self.hedge_after.get().map(|max| {
            let late_after = first.iter().map(|it| preference.late_after(*it));
            now.monotonic + hedge::delay(late_after, max)
        });
        let schedule = Schedule {
            deadline: attempt.options.deadline,
            hedge_at,
        };
        let handle = self.context.in_flight.begin(exchange, schedule)?;
        attempt.recorder.enter(Stage::Quorum);
        for (index, (position, projection)) in round.requests(projection).enumerate() {
            let attempt = RequestAttempt {
                accepts_local: round.accepts_local && index == 0,
                ..attempt
            };
            self.submit_read(&handle, attempt, position, projection, true, now);
        }
        Ok((handle, confirmation))
    }

    /// Waits until enough owners have answered. Asks further owners if some fail or are late.
    async fn await_quorum(
        &self,
        handle: &ExchangeHandle<'_>,
        attempt: RequestAttempt<'_>,
        requirement: QuorumRequirement,
        preference: &Preference,
    ) -> Result<QuorumResult, RequestError> {
        // Set if the next owner is asked because the others are late.
        let mut is_hedging = false;
        loop {
            let woken = handle.wait().await;
            let step = handle.read(|read| match woken {
                WakeReason::Actionable => {
                    self.next_step(read, attempt, requirement, preference, &mut is_hedging)
                }
                WakeReason::Expired => {
                    ControlFlow::Break(at_deadline(&read.tally).map(QuorumResult::Answered))
                }
            });
            let next = match step {
                Some(ControlFlow::Continue(next)) => next,
                Some(ControlFlow::Break(result)) => return result,
                None => return Err(read_timeout(0, requirement)),
            };
            if !next.is_empty() {
                let choice = if std::mem::take(&mut is_hedging) {
                    Choice::Hedge
                } else {
                    Choice::Next
                };
                attempt.recorder.query_more(handle, attempt, &next, choice);
            }
            for position in next {
                self.send_read(handle, attempt, position, PROMPT_RECORD);
            }
        }
    }

    /// Returns the result of the read if it is decided, and otherwise the further owners to ask.
    ///
    /// Also starts a hedge if the owners are late and `client.hedging.ratio` allows it. A hedge is an additional
    /// request to another owner. To start one, this method marks all unanswered requests as late, which makes the tally
    /// ask for another owner.
    fn next_step(
        &self,
        read: &mut ReadExchange,
        attempt: RequestAttempt<'_>,
        requirement: QuorumRequirement,
        preference: &Preference,
        is_hedging: &mut bool,
    ) -> ControlFlow<Result<QuorumResult, RequestError>, Vec<u8>> {
        let tally = &mut read.tally;
        if std::mem::take(&mut read.hedge_due) && tally.outcome() == ReadOutcome::Open {
            if self.hedges.spend(1) {
                tally.stall_all_open();
                *is_hedging = true;
                self.context.metrics.hedges.get(HedgeOutcome::Sent).inc();
            } else {
                attempt.recorder.note(Event::HedgeRefused);
            }
        }
        ControlFlow::Break(match tally.outcome() {
            ReadOutcome::Open => return ControlFlow::Continue(Vec::new()),
            ReadOutcome::QueryMore { owners } => {
                return ControlFlow::Continue(preference.next(tally, owners));
            }
            ReadOutcome::Answered => Ok(QuorumResult::Answered(ReadSummary::of(tally))),
            ReadOutcome::Reconfigured | ReadOutcome::Hopeless
                if tally.has_failed_by(Failure::Unsettled) =>
            {
                Ok(QuorumResult::Unsettled)
            }
            ReadOutcome::Reconfigured | ReadOutcome::Hopeless
                if tally.has_failed_by(Failure::Leased) =>
            {
                Ok(QuorumResult::Leased)
            }
            ReadOutcome::Reconfigured => Ok(QuorumResult::Reconfigured),
            ReadOutcome::Hopeless => Err(no_quorum(tally.answered(), requirement)),
        })
    }

    /// Fetches the record from an owner that is known to hold it. Requests each projection in `wants` in turn, until
    /// the owner returns the record.
    ///
    /// Before it requests a record of unlimited size, it waits for one of the `LARGE_READS_MAX` permits.
    async fn fetch<'a>(
        &'a self,
        attempt: RequestAttempt<'_>,
        holder: u8,
        wants: &[Projection],
    ) -> FetchedRecord<'a> {
        let (mut newest, mut permit) = (Newest::Nothing, None);
        for &projection in wants {
            if projection == Projection::Record {
                permit = self.await_large_read(attempt.options).await;
                if permit.is_none() {
                    break;
                }
            }
            let reply = self.query_holder(attempt, holder, projection).await;
            newest = reply.unwrap_or(Newest::Nothing);
            if !matches!(newest, Newest::Value { record: None, .. }) {
                break;
            }
        }
        let record = match newest {
            Newest::Value {
                version,
                record: None,
                ..
            } => self.fetch_offered(attempt, holder, version).await,
            Newest::Value { record, .. } => record,
            Newest::Nothing | Newest::Gone(_) | Newest::Ghost(_) | Newest::Unsure => None,
        };
        FetchedRecord { record, permit }
    }

    /// Waits for a permit to fetch a large record. Returns `None` if the deadline passes first.
    async fn await_large_read(&self, options: RequestOptions) -> Option<SemaphorePermit<'_>> {
        if let Ok(permit) = self.large_reads.try_acquire() {
            return Some(permit);
        }
        self.context.metrics.transit_waits.inc();
        let left = options
            .deadline
            .saturating_sub(self.context.clock.monotonic());
        tokio::select! {
            biased;
            permit = self.large_reads.acquire() => permit.ok(),
            () = self.context.clock.sleep(left) => None,
        }
    }

    async fn query_holder(
        &self,
        attempt: RequestAttempt<'_>,
        holder: u8,
        projection: Projection,
    ) -> Option<Newest> {
        let RequestAttempt {
            placement, options, ..
        } = attempt;
        let requirement = QuorumRequirement {
            owners: placement.owner_count(),
            required: 1,
            least: 1,
            rule: QuorumRule::AnyOwner,
        };
        let mut tally = ReadTally::new(requirement);
        // Only the holder is asked. The other owners are marked as asked, so that the tally never returns `QueryMore`
        // for them.
        (0..requirement.owners).for_each(|position| tally.ask(position));
        let requests = attempt
            .recorder
            .begin_exchange(attempt, Purpose::Fetch, [holder]);
        let exchange = ReadExchange::boxed(tally, attempt.key, placement, requests);
        let deadline = options
            .deadline
            .min(self.context.clock.monotonic() + FETCH_TIMEOUT);
        let handle = self
            .context
            .in_flight
            .begin(exchange, Schedule::until(deadline));
        let handle = handle.ok()?;
        attempt.recorder.enter(Stage::Fetch);
        for position in (0..requirement.owners).filter(|position| *position != holder) {
            handle.not_sent(position);
        }
        self.send_read(&handle, attempt, holder, projection);
        handle.wait().await;
        let newest = handle.read(|read| read.tally.newest());
        attempt.recorder.finish_exchange(handle);
        newest
    }

    pub(super) fn send_read(
        &self,
        handle: &ExchangeHandle<'_>,
        attempt: RequestAttempt<'_>,
        position: u8,
        projection: Projection,
    ) {
        self.submit_read(
            handle,
            attempt,
            position,
            projection,
            true,
            self.context.clock.now(),
        );
    }

    /// Sends a read to the owner at `position`. If `is_awaited` is false, a busy link may delay the read to send it in a
    /// batch.
    pub(super) fn submit_read(
        &self,
        handle: &ExchangeHandle<'_>,
        attempt: RequestAttempt<'_>,
        position: u8,
        projection: Projection,
        is_awaited: bool,
        now: Now,
    ) {
        let RequestAttempt {
            placement,
            key,
            options,
            ..
        } = attempt;
        let Some(owner) = placement.configuration.owners().get(usize::from(position)) else {
            return;
        };
        if attempt.excluded.contains(position) {
            return handle.not_sent(position);
        }
        let (projection, function) = match attempt.function {
            _ if owner.node_id == self.context.own => (projection.for_local_copy(), None),
            // Large arguments do not fit into a message.
            Some(function)
                if projection == PROMPT_RECORD && function.payload_bytes() <= FLAT_BYTES_MAX =>
            {
                let bytes_max =
                    u32::try_from(self.context.value_limits.large_bytes).unwrap_or(u32::MAX);
                let bytes_max = bytes_max.clamp(1, PROMPT_VALUE_BYTES_MAX);
                (
                    Projection::RecordUpTo(bytes_max),
                    Some(Box::new(function.encode())),
                )
            }
            Some(_) | None => (projection, None),
        };
        let operation = Operation {
            token: handle.token(position),
            slot: placement.slot,
            configuration: placement.configuration.id(),
            deadline: options.deadline,
            trace: handle.trace(position),
            kind: Kind::Read {
                key: key.clone(),
                projection,
                is_explained: options.detail.is_explained(),
                is_peek: options.detail.is_peek(),
                avoids_transactions: attempt.avoids_transactions,
                accepts_local: attempt.accepts_local,
                ballot: attempt.ballot.copied(),
                wants_receipts: attempt.ballot.is_some_and(|it| it.is_ballot()),
                function,
                lease: attempt.lease.copied().map(Box::new),
            },
        };
        let sent = self
            .context
            .transport
            .submit(owner.node_id, operation, now, is_awaited);
        if sent.is_err() {
            handle.not_sent(position);
        }
    }
}

/// The result of a read whose deadline has passed. If the client accepts a degraded result and enough owners have
/// answered for one, returns the answers so far. Otherwise returns a timeout.
pub(super) fn at_deadline(tally: &ReadTally) -> Result<ReadSummary, RequestError> {
    let (replies, requirement) = (ReadSummary::of(tally), tally.requirement());
    if requirement.least < requirement.required && replies.answered >= requirement.least {
        Ok(replies)
    } else {
        Err(read_timeout(replies.answered, requirement))
    }
}

const fn read_timeout(answered: u8, requirement: QuorumRequirement) -> RequestError {
    RequestError::ReadTimeout {
        answered,
        needed: requirement.required,
    }
}

const fn no_quorum(answered: u8, requirement: QuorumRequirement) -> RequestError {
    RequestError::NoQuorum {
        answered,
        needed: requirement.required,
    }
}
