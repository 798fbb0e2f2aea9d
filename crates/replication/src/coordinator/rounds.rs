//! Executes atomic updates with CASPaxos, in two rounds among the owners of the key:
//!
//! - *Prepare:* full owners promise to store nothing below a new version, the *ballot*, and return what they hold. An
//!   owner is full if it has every write that was acknowledged under earlier owners of the slot.
//! - *Accept:* the new value is computed from the newest answer, and stored with the ballot as its version.
//!
//! Queued updates of a key share the two rounds. Each update is computed from the result of the previous update. To
//! *settle* a key is to run an update that keeps its value. This completes an update that a failed coordinator left
//! unfinished.
//!
//! See Rystsov, "CASPaxos: Replicated state machines without logs", 2018, and Lamport, "Paxos made simple", 2001.

use std::sync::{Arc, atomic::Ordering};

use crate::{
    clock::Monotonic,
    coordinator::{
        Attempt, Coordinator, PROMPT_RECORD, Placement,
        exchange::{Exchange, ReadExchange},
        explanation::Purpose,
        pending::{Schedule, WakeReason},
        preference::Preference,
        quorum::{OnNewer, QuorumRequirement, QuorumRule, ReadOutcome, ReadTally, WriteOutcome},
        read::{ReadPlan, ReadSummary, SettlePolicy},
        recorder::Recorder,
        request::{CommandResult, Consistency, Detail, RequestError, RequestOptions, Unavailable},
    },
    key::Key,
    operation::{Failure, Lease, Projection, QueuedUpdate},
    store::{Body, Lookup, Record},
    telemetry::traces::SpanScope,
    transport::LinkState,
    update::{self, NotUpdated, State, Update, UpdateError, UpdateOutcome},
    version::Version,
};

/// Base of the exponential backoff between tries of an update. The second try follows the first at once, and the third
/// follows after this pause. The pause doubles with each further try, at most `PAUSE_DOUBLINGS_MAX` times.
///
/// After a promise, an owner briefly reserves the key for the coordinator that got the promise. The longest pause
/// outlasts this reservation, so that one of several competing coordinators gets all promises.
const RETRY_PAUSE: Monotonic = Monotonic::from_millis(2);
const PAUSE_DOUBLINGS_MAX: u32 = 7;
/// Pause before the next try if a transaction holds the lease of the key. The pause does not grow.
///
/// After a node has released a lease, owners refuse it a new one for a few milliseconds, so that waiting updates can
/// run. A longer pause would miss that time.
pub(super) const LEASE_PAUSE: Monotonic = Monotonic::from_millis(1);
/// Timeout of settling a key in the background.
pub(super) const SETTLE_TIMEOUT: Monotonic = Monotonic::from_millis(500);

/// How often updates are tried.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Tries {
    Once,
    /// Updates are tried until their deadline, or until other updates have preempted them `updates.tries_max` times.
    UntilDeadline,
}

/// Whether updates may need more memory than the present value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Growth {
    Allowed,
    Refused,
}

/// The result of each update that took part in a pair of rounds.
pub(super) type UpdateResults = Vec<Result<UpdateOutcome, UpdateError>>;

/// The result of both rounds.
pub(super) enum RoundsOutcome {
    Done(UpdateResults),
    /// Nothing was stored. An owner has no room for the new record.
    OutOfMemory,
    /// Nothing was stored. An owner holds or has promised a higher version, the slot's configuration has changed, or
    /// the newest record could not be fetched or the new one written.
    NotStored,
    /// Nothing was stored. Between the two rounds, owners promised a higher ballot to another update, or stored a newer
    /// version.
    Preempted,
    /// Nothing was stored. Another transaction holds the lease of the key.
    Leased,
    /// The key had an intent. The rounds have resolved it instead of applying the updates.
    Resolved,
    /// Nothing was stored. The tombstones of an owner are at their limit.
    TombstonesFull,
}

/// The result of the prepare round.
pub(super) enum PrepareResult {
    Promised(ReadSummary),
    /// An owner holds or has promised this version, which is not below the ballot.
    Refused(Version),
    /// The slot's configuration has changed, or too few owners are full.
    Reconfigured,
    /// Another transaction holds the lease of the key.
    Leased,
    /// The key is in doubt. Only a request for a lease has this result.
    InDoubt,
    /// The tombstones of an owner are at their limit.
    TombstonesFull,
}

impl Coordinator {
    /// Executes updates of one key, in order. If this returns [`UpdateError::NotApplied`], none of them was applied.
    pub(super) async fn execute_updates(
        &self,
        key: &Key,
        queued: &[QueuedUpdate],
        limit: Tries,
        trace: Option<&Arc<SpanScope>>,
    ) -> Result<UpdateResults, UpdateError> {
        let now = self.clock.monotonic();
        let deadlines = queued.iter().map(|queued| queued.deadline);
        let needs_all = queued.iter().any(|queued| queued.needs_all);
        let options = RequestOptions {
            consistency: if needs_all {
                Consistency::All
            } else {
                Consistency::Quorum
            },
            ..RequestOptions::quorum(now, deadlines.max().unwrap_or(now))
        };
        let updates: Vec<&Update> = queued.iter().map(|queued| &queued.update).collect();
        if let Some(outcomes) = self.reject_by_reading(key, &updates, options, trace).await {
            return Ok(outcomes.into_iter().map(Ok).collect());
        }
        self.repeat_rounds(key, &updates, options, (limit, None), trace)
            .await
    }

    /// Tries both rounds until they have stored the result of the updates. `lease` is set for the update of a
    /// transaction.
    pub(super) async fn repeat_rounds(
        &self,
        key: &Key,
        updates: &[&Update],
        options: RequestOptions,
        (limit, lease): (Tries, Option<&Lease>),
        trace: Option<&Arc<SpanScope>>,
    ) -> Result<UpdateResults, UpdateError> {
        let (mut tries, mut preempted, mut growth) = (0u32, 0, Growth::Allowed);
        loop {
            let pause = match self
                .try_rounds(key, updates, options, (lease, growth), trace)
                .await?
            {
                RoundsOutcome::Done(outcomes) => return Ok(outcomes),
                // The other record needs another ballot, because a version identifies exactly one value.
                RoundsOutcome::OutOfMemory if growth == Growth::Allowed => {
                    growth = Growth::Refused;
                    continue;
                }
                RoundsOutcome::OutOfMemory => {
                    return Err(UpdateError::NotApplied(NotUpdated::OutOfMemory));
                }
                RoundsOutcome::TombstonesFull => {
                    if !Box::pin(self.await_tombstone_room(options.deadline)).await {
                        return Err(UpdateError::NotApplied(NotUpdated::TombstonesFull));
                    }
                    None
                }
                RoundsOutcome::Leased => {
                    // Without a third owner, the holder of the lease would wait until these reservations expire.
                    if self.has_unavailable_owner(key) {
                        self.end_reservations(key);
                    }
                    Some(LEASE_PAUSE)
                }
                RoundsOutcome::Resolved => None,
                outcome @ (RoundsOutcome::NotStored | RoundsOutcome::Preempted) => {
                    preempted += u32::from(matches!(outcome, RoundsOutcome::Preempted));
                    tries += 1;
                    let doublings = tries.checked_sub(2);
                    doublings.map(|it| RETRY_PAUSE * (1 << it.min(PAUSE_DOUBLINGS_MAX)))
                }
            };
            self.metrics.update_retries.inc();
            self.store
                .end_reservation(key, self.process.load(Ordering::Acquire));
            if limit == Tries::Once || preempted >= self.updates.tries_max {
                self.end_reservations(key);
                return Err(UpdateError::NotApplied(NotUpdated::Contended {
                    tries: preempted,
                }));
            }
            if let Some(pause) = pause {
                self.clock.sleep(pause).await;
            }
            if self.clock.monotonic() >= options.deadline {
                self.end_reservations(key);
                return Err(UpdateError::NotApplied(NotUpdated::Late));
            }
        }
    }

    /// Avoids the two rounds if none of the updates would change anything, and returns their outcomes.
    ///
    /// Checks the updates against the local copy first, and confirms the result with a quorum read. Returns `None` if
    /// the rounds are needed. Most attempts to take a held lock with a set-if-absent cost only this read.
    async fn reject_by_reading(
        &self,
        key: &Key,
        updates: &[&Update],
        options: RequestOptions,
        trace: Option<&Arc<SpanScope>>,
    ) -> Option<Vec<UpdateOutcome>> {
        let now_millis = self.hybrid.now(self.clock.wall_millis()).millis();
        let unchanged = |current: Option<&Record>, newest: Option<Version>| {
            let state = State {
                current,
                newest,
                now_millis,
                limits: self.updates.values,
            };
            let version = newest.unwrap_or_default();
            let outcomes = updates
                .iter()
                .map(|it| it.outcome_if_unchanged(state, version));
            outcomes.collect::<Option<Vec<UpdateOutcome>>>()
        };
        let (local, known) = match self.store.peek(key, now_millis) {
            Lookup::Hit(record) => {
                let version = record.version;
                (Some(record), Some(version))
            }
            Lookup::Miss(absence) => (None, absence.known()),
            Lookup::InDoubt => (None, None),
            Lookup::Intent(_) => return None,
        };
        unchanged(local.as_ref(), known)?;
        let recorder = Recorder::of_round(self, trace);
        let plan = ReadPlan {
            settling: SettlePolicy::Never,
            ..ReadPlan::of(PROMPT_RECORD)
        };
        let read = self.read(key, plan, options, &recorder);
        let done = Box::pin(read).await.ok()?;
        // Another owner may still have the value. The rounds supersede it, so that the absence that the updates have seen
        // is final.
        if done.may_be_evicted {
            return None;
        }
        let newest = done.version;
        let current = self.record_read(done, newest.unwrap_or_default());
        unchanged(current.as_ref(), newest)
    }

    /// Converts the result of a read to a record. Returns `None` for a miss.
    pub(super) fn record_read(&self, done: CommandResult, version: Version) -> Option<Record> {
        let hit = done.hit?;
        Some(Record {
            version,
            expires_at: hit.expires_at(),
            body: Body::Value(hit.value),
        })
    }

    /// Tries both rounds once.
    async fn try_rounds(
        &self,
        key: &Key,
        updates: &[&Update],
        options: RequestOptions,
        (lease, growth): (Option<&Lease>, Growth),
        trace: Option<&Arc<SpanScope>>,
    ) -> Result<RoundsOutcome, UpdateError> {
        let placement = self.placement(key).map_err(not_applied)?;
        let requirement = self.prepare_requirement(&placement);
        self.check_reachable(&placement, requirement, options)
            .await
            .map_err(not_applied)?;
        // Each update gets its own version, because its client may use the version as a fencing token or in a
        // condition. Only the last version is stored.
        let versions: Vec<Version> = updates.iter().map(|_| self.next_version()).collect();
        let Some((first, ballot)) = versions.first().zip(versions.last()) else {
            return Ok(RoundsOutcome::Done(Vec::new()));
        };
        let recorder = Recorder::of_round(self, trace);
        let attempt = Attempt {
            ballot: Some(ballot),
            lease,
            ..Attempt::new(&placement, key, options, &recorder)
        };
        let newest = match self
            .prepare_round(attempt, requirement, PROMPT_RECORD)
            .await?
        {
            PrepareResult::Promised(answers) => answers.newest,
            PrepareResult::Refused(by) => {
                return self
                    .raise_clock_above(by)
                    .map(|()| RoundsOutcome::NotStored);
            }
            PrepareResult::Leased => return Ok(RoundsOutcome::Leased),
            PrepareResult::TombstonesFull => return Ok(RoundsOutcome::TombstonesFull),
            PrepareResult::Reconfigured | PrepareResult::InDoubt => {
                let changed = self.await_reconfiguration(&placement, 1, options, &recorder);
                Box::pin(changed).await;
                return Ok(RoundsOutcome::NotStored);
            }
        };
        let has_record = newest.version().is_some();
        let fetched = Box::pin(self.record_of(attempt, newest)).await;
        if has_record && fetched.record.is_none() {
            return Ok(RoundsOutcome::NotStored);
        }
        if let Some(intent) = fetched.record.as_ref().filter(|it| it.is_intent()) {
            return self.resolve_abandoned(attempt, intent).await;
        }
        // Versions serve as fencing tokens, so each update needs a higher version than the record that it replaces. The
        // promises guarantee this only for the ballot, which is the version of the last update. The version of the
        // first update is therefore checked here.
        if let Some(newer) = fetched
            .record
            .as_ref()
            .filter(|record| record.version >= *first)
        {
            return self
                .raise_clock_above(newer.version)
                .map(|()| RoundsOutcome::NotStored);
        }
        let now_millis = self.hybrid.now(self.clock.wall_millis()).millis();
        let newest = fetched.record.as_ref().map(|record| record.version);
        let current = fetched.record.filter(|record| record.is_live(now_millis));
        let base = current.clone();
        if growth == Growth::Refused {
            let accepted =
                self.accept_without_growth(attempt, updates, (current, newest), &versions);
            return Ok(Box::pin(accepted).await);
        }
        let applied = update::apply_all(updates, (current, newest), &versions, self.updates.values);
        let patch = base.and_then(|base| self.patch(attempt, &base, &applied.0));
        let attempt = Attempt {
            substitute: patch.as_ref(),
            ..attempt
        };
        // The accept round runs even if no condition is met and the value stays as it is. The newest record may be on
        // one owner only. It must reach a quorum, so that later reads return the value that this client has seen.
        let outcomes = self.accept_round(attempt, applied).await;
        drop(fetched.permit);
        outcomes
    }

    /// The prepare round needs a cover: enough owners to intersect every write quorum and every other prepare round.
    pub(super) fn prepare_requirement(&self, placement: &Placement) -> QuorumRequirement {
        let owners = placement.owner_count();
        let required = self.policy.cover_of(owners);
        QuorumRequirement {
            owners,
            required,
            least: required,
            rule: QuorumRule::FullOwner,
        }
    }

    /// Advances the hybrid logical clock past a version that an owner has reported, so that the next ballot is higher.
    pub(super) fn raise_clock_above(&self, version: Version) -> Result<(), UpdateError> {
        match self.version_above(version) {
            Some(_) => Ok(()),
            None => Err(UpdateError::NotApplied(NotUpdated::Late)),
        }
    }

    /// Asks all owners for a promise, or for a lease if the attempt has no ballot. `wanted` is what the coordinator needs of
    /// the record.
    pub(super) async fn prepare_round(
        &self,
        attempt: Attempt<'_>,
        requirement: QuorumRequirement,
        wanted: Projection,
    ) -> Result<PrepareResult, UpdateError> {
        if let Some(tally) = self.prepare_locally(attempt, requirement) {
            return prepare_result(&tally, requirement, WakeReason::Actionable);
        }
        let mut tally = ReadTally::new(requirement);
        for (position, owner) in
            (0..requirement.owners).zip(attempt.placement.configuration.owners())
        {
            tally.ask(position);
            if self.transport.reach(owner.node_id) == LinkState::Stalled {
                tally.stall(position);
            }
        }
        let exchange = Exchange::Read(Box::new(ReadExchange {
            tally,
            hedge_due: false,
            requests: (attempt.recorder).begin_exchange(
                attempt,
                Purpose::Prepare,
                0..requirement.owners,
            ),
        }));
        let schedule = Schedule::until(attempt.options.deadline);
        let begun = self.in_flight.begin(exchange, schedule);
        let handle = begun.map_err(not_applied)?;
        let is_own = |position: &u8| {
            let owners = attempt.placement.configuration.owners();
            let owner = owners.get(usize::from(*position));
            owner.is_some_and(|owner| owner.node_id == self.own)
        };
        // Asks peers first, so that they work while this node reads its own copy. If this node is an owner, peers
        // return only their version.
        let (own, peers): (Vec<u8>, Vec<u8>) = (0..requirement.owners).partition(is_own);
        let projection = if own.is_empty() {
            wanted
        } else {
            Projection::Version
        };
        // If the connection to a peer is busy, it may delay a request that the quorum probably does not need, to send
        // it in a batch. Requests for a lease are not delayed, so that all owners grant it to the same transaction.
        let now = self.clock.now();
        let peer_health = |peer| self.transport.peer_health(peer, now.monotonic);
        let preference = Preference::new(attempt.placement, self.own, peer_health);
        let awaited = preference.prompt_copies(requirement);
        for position in peers {
            let asks_for_lease =
                attempt.ballot.is_none() && attempt.lease.is_some_and(|it| !it.is_released);
            let is_awaited = asks_for_lease || awaited.contains(position);
            self.submit_read(&handle, attempt, position, projection, (is_awaited, now));
        }
        for position in own {
            self.send_read(&handle, attempt, position, wanted);
        }
        let woken = handle.wait().await;
        let outcome = handle.read(|read| prepare_result(&read.tally, requirement, woken));
        outcome.unwrap_or(Err(UpdateError::NotApplied(NotUpdated::Late)))
    }

    /// Stores the new record with the ballot as its version. If that fails, the update is retried only if no owner can
    /// have stored the record. Otherwise its outcome is unknown, because a retry could apply the change twice.
    pub(super) async fn accept_round(
        &self,
        attempt: Attempt<'_>,
        (record, outcomes): (Record, Vec<UpdateOutcome>),
    ) -> Result<RoundsOutcome, UpdateError> {
        let requirement =
            self.requirement(attempt.placement, attempt.options, self.policy.write_quorum);
        let written = self.attempt_write(attempt, requirement, OnNewer::Final, &record);
        let result = written.await.map_err(not_applied)?;
        let (stored, needed) = (result.stored, requirement.required);
        let stored = match result.outcome {
            Some(WriteOutcome::Acknowledged) => stored,
            // `precedes_newer` must not run after `Reconfigured`, because its write-back would store the record on
            // owners in another configuration. There, another coordinator may already have settled the key without this
            // update.
            Some(WriteOutcome::Hopeless)
                if stored > 0 && self.precedes_newer(attempt, &record).await =>
            {
                needed
            }
            Some(WriteOutcome::Superseded { by }) => {
                return self
                    .raise_clock_above(by)
                    .map(|()| RoundsOutcome::Preempted);
            }
            Some(WriteOutcome::Hopeless) if result.is_rejected() => {
                return Ok(RoundsOutcome::OutOfMemory);
            }
            Some(WriteOutcome::Reconfigured | WriteOutcome::Hopeless) if !result.may_be_applied => {
                return Ok(RoundsOutcome::NotStored);
            }
            Some(WriteOutcome::Reconfigured | WriteOutcome::Hopeless | WriteOutcome::Open)
            | None => return Err(UpdateError::Unknown { stored, needed }),
        };
        let confirmed = |outcome| Ok(UpdateOutcome { stored, ..outcome });
        Ok(RoundsOutcome::Done(
            outcomes.into_iter().map(confirmed).collect(),
        ))
    }

    /// Sends the record of an update to the owners again (a *write-back*), after too few of them have stored it.
    ///
    /// The update took effect, and this returns `true`, if each owner of a write quorum holds the record, or a newer
    /// record from a Set or Delete. In the second case, the update counts as applied just before that write.
    ///
    /// An owner that has promised a higher ballot to a competing update does not count, because the competing update
    /// may have computed its value without seeing this record.
    async fn precedes_newer(&self, attempt: Attempt<'_>, record: &Record) -> bool {
        let attempt = Attempt {
            substitute: None,
            ..attempt
        };
        let confirmed = Box::pin(self.write_back(attempt, record)).await;
        confirmed == Some(WriteOutcome::Acknowledged)
    }

    /// Settles a key if all its owners answer, and returns whether it succeeded. Without one of them, the others might not
    /// be able to tell that the value is current, and would delete it.
    ///
    /// A node that is about to evict leaves a key alone if a quorum finds its value. It has probably evicted this value,
    /// and settling would store it again.
    pub async fn settle_on_all(self: Arc<Self>, key: Key) -> bool {
        let arrived = self.clock.monotonic();
        let quorum = RequestOptions::quorum(arrived, arrived + SETTLE_TIMEOUT);
        let recorder = Recorder::off(&self);
        let read = |options| self.read(&key, ReadPlan::of(Projection::Version), options, &recorder);
        if self.store.is_about_to_evict() {
            let without_access = RequestOptions {
                detail: Detail::WithoutAccess,
                ..quorum
            };
            if read(without_access).await.is_ok_and(|it| it.found) {
                return true;
            }
        }
        let all = RequestOptions {
            consistency: Consistency::All,
            ..quorum
        };
        read(all).await.is_ok() && self.settle(&key, all).await.is_ok()
    }
}

fn prepare_result(
    tally: &ReadTally,
    requirement: QuorumRequirement,
    woken: WakeReason,
) -> Result<PrepareResult, UpdateError> {
    let outcome = match woken {
        WakeReason::Actionable => tally.outcome(),
        WakeReason::Expired => return Err(UpdateError::NotApplied(NotUpdated::Late)),
    };
    match (outcome, tally.refused_for()) {
        (ReadOutcome::Answered, _) => Ok(PrepareResult::Promised(ReadSummary::of(tally))),
        _ if tally.has_failed_by(Failure::Leased) => Ok(PrepareResult::Leased),
        _ if tally.has_failed_by(Failure::OutOfMemory) => Ok(PrepareResult::TombstonesFull),
        (_, Some(by)) => Ok(PrepareResult::Refused(by)),
        _ if tally.has_failed_by(Failure::Unsettled) => Ok(PrepareResult::InDoubt),
        _ if tally.has_failed_by(Failure::Shed) => {
            Err(UpdateError::NotApplied(NotUpdated::PromisesFull))
        }
        (ReadOutcome::Reconfigured, None) => Ok(PrepareResult::Reconfigured),
        _ if tally.has_failed_by(Failure::NotFull) => Ok(PrepareResult::Reconfigured),
        (ReadOutcome::Hopeless | ReadOutcome::Open | ReadOutcome::QueryMore { .. }, None) => {
            Err(UpdateError::NoQuorum {
                reachable: tally.answered(),
                owners: requirement.owners,
                needed: requirement.required,
            })
        }
    }
}

/// Converts an error that occurred before anything was stored.
pub(super) fn not_applied(unavailable: Unavailable) -> UpdateError {
    match unavailable {
        Unavailable::NoQuorum {
            reachable,
            owners,
            needed,
        } => UpdateError::NoQuorum {
            reachable,
            owners,
            needed,
        },
        Unavailable::Update(not_updated) => UpdateError::NotApplied(not_updated),
        Unavailable::Overloaded => UpdateError::NotApplied(NotUpdated::Overloaded),
        Unavailable::OutOfMemory => UpdateError::NotApplied(NotUpdated::OutOfMemory),
        Unavailable::Joining
        | Unavailable::Draining
        | Unavailable::Clock(_)
        | Unavailable::OldMember => UpdateError::NoQuorum {
            reachable: 0,
            owners: 0,
            needed: 1,
        },
    }
}

impl From<UpdateError> for RequestError {
    fn from(error: UpdateError) -> Self {
        match error {
            UpdateError::Unknown { stored, needed } => Self::Unknown { stored, needed },
            UpdateError::Unanswered => Self::Unanswered,
            UpdateError::NoQuorum {
                reachable,
                owners,
                needed,
            } => Self::Unavailable(Unavailable::NoQuorum {
                reachable,
                owners,
                needed,
            }),
            UpdateError::NotApplied(NotUpdated::OutOfMemory) => Unavailable::OutOfMemory.into(),
            UpdateError::NotApplied(not_updated) => {
                Self::Unavailable(Unavailable::Update(not_updated))
            }
        }
    }
}
