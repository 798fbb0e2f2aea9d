//! Executes atomic updates with CASPaxos, in two rounds among the owners of the key:
//!
//! - *Prepare:* full owners promise to store nothing below a new version, the *ballot*, and return what they hold. An
//!   owner is full if it has every write that was acknowledged under earlier owners of the slot.
//! - *Accept:* the new value is computed from the newest answer, and stored with the ballot as its version.
//!
//! An owner first tries to save the prepare round by a [proposal](super::proposals).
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
        context::{RequestAttempt, preference::Preference, recorder::Recorder},
        exchange::{
            ReadExchange,
            pending::{Schedule, WakeReason},
        },
        explanation::Purpose,
        placement::Placement,
        quorum::{OnNewer, QuorumRequirement, ReadOutcome, ReadTally, ReaderRule, WriteOutcome},
        read::{ReadPlan, ReadSummary, SettlePolicy},
        request::{
            CommandResult, Consistency, OUT_OF_MEMORY, PROMPT_RECORD, RequestError, RequestOptions,
            Unavailable,
        },
        update::{
            UpdateCoordinator,
            request::{Base, Computed, Growth, UpdateRequest},
        },
    },
    key::Key,
    operation::{Failure, Lease, Origin, Projection},
    receipts::ReceiptList,
    store::{
        Body, Lookup, Record,
        lease_times::{LEASE_PATIENCE, LEASE_PAUSE},
    },
    telemetry::traces::SpanScope,
    transport::LinkState,
    update::{NotUpdated, State, Update, UpdateError, UpdateOutcome},
    version::Version,
};

/// Base of the exponential backoff between tries of an update. The second try follows the first at once, and the third
/// follows after this pause, plus jitter. The pause doubles with each further try, at most `PAUSE_DOUBLINGS_MAX` times.
const RETRY_PAUSE: Monotonic = Monotonic::from_millis(2);
const PAUSE_DOUBLINGS_MAX: u32 = 4;

/// How often updates are tried.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::coordinator) enum Tries {
    Once,
    /// Updates are tried until their deadline, or until other updates have preempted them `updates.tries_max` times.
    UntilDeadline,
}

/// The result of both rounds.
pub(in crate::coordinator) enum RoundsOutcome {
    /// The requests that took part have ended.
    Done,
    /// An owner has no room for the new record.
    OutOfMemory,
    /// An owner holds or has promised a higher version, or the newest record could not be fetched or the new one written.
    NotStored,
    /// Between the two rounds, owners promised a higher ballot to another update, or stored a newer version.
    Preempted,
    /// The slot's configuration has changed, or too few owners are full.
    Reconfigured,
    /// Nothing was stored. Another transaction holds the lease of the key.
    Leased,
    /// The key had an intent. The rounds have resolved it instead of applying the updates.
    Resolved,
    /// Nothing was stored. The tombstones of an owner are at their limit.
    TombstonesFull,
}

/// An accept round that too few owners have confirmed.
pub(in crate::coordinator) struct NotAccepted {
    /// How to continue.
    next: Result<RoundsOutcome, UpdateError>,
    /// Set if an owner may have stored the record.
    unknown: Option<UpdateError>,
    /// Whether an owner has dropped the value for lack of memory. It would do so again.
    is_shed: bool,
}

/// The result of the prepare round.
pub(in crate::coordinator) enum PrepareResult {
    /// The answers, and the list for the accept round if the ballot has one.
    Promised(ReadSummary, Option<ReceiptList>),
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

impl UpdateCoordinator {
    /// Executes requests on one key, in order. Only with [`Tries::Once`] can they remain open.
    pub(in crate::coordinator) async fn execute_requests(
        &self,
        key: &Key,
        requests: &mut [UpdateRequest],
        limit: Tries,
        trace: Option<&Arc<SpanScope>>,
    ) {
        let now = self.context.clock.monotonic();
        let queued = || requests.iter().flat_map(|it| &it.updates);
        let options = RequestOptions {
            consistency: if queued().any(|it| it.needs_all) {
                Consistency::All
            } else {
                Consistency::Quorum
            },
            awaits_outcome: requests.iter().any(|it| it.outcome_deadline.is_some()),
            ..RequestOptions::quorum(now, queued().map(|it| it.deadline).max().unwrap_or(now))
        };
        let updates = Vec::from_iter(queued().map(|it| &it.update));
        if !requests.iter().any(|it| it.needs_accept)
            && let Some(outcomes) = self.reject_by_reading(key, &updates, options, trace).await
        {
            let mut outcomes = outcomes.into_iter().map(Ok);
            for request in requests {
                request.results = Some(outcomes.by_ref().take(request.updates.len()).collect());
            }
        } else if let Err(error) = self
            .repeat_rounds(key, requests, options, limit, None, trace)
            .await
        {
            requests.iter_mut().for_each(|it| it.fail(error));
        }
    }

    /// Tries both rounds until all requests have ended. An error applies to those that are still open.
    pub(super) async fn repeat_rounds(
        &self,
        key: &Key,
        requests: &mut [UpdateRequest],
        options: RequestOptions,
        limit: Tries,
        lease: Option<&Lease>,
        trace: Option<&Arc<SpanScope>>,
    ) -> Result<(), UpdateError> {
        let (mut tries, mut preempted, mut growth) = (0u32, 0, Growth::Allowed);
        let mut leased_since = None;
        loop {
            let proposed = match lease {
                None => self.propose(key, requests, options, trace).await,
                Some(_) => None,
            };
            let outcome = match proposed {
                Some(outcome) => outcome,
                None => {
                    Box::pin(self.try_rounds(key, requests, options, lease, growth, trace)).await?
                }
            };
            if matches!(outcome, RoundsOutcome::Leased) {
                let now = self.context.clock.monotonic();
                match leased_since.get_or_insert(now) {
                    since if *since == now => {}
                    since if now >= *since + LEASE_PATIENCE => {
                        let certain = requests.iter_mut().filter(|it| it.unknown.is_none());
                        certain.for_each(|it| it.fail(UpdateError::NotApplied(NotUpdated::Leased)));
                    }
                    _ => self.context.note_leased(key),
                }
            }
            if !requests.iter().any(UpdateRequest::is_open) {
                if matches!(outcome, RoundsOutcome::Leased) {
                    self.end_reservations(key);
                }
                return Ok(());
            }
            let pause = match outcome {
                // Rounds without the updates that need more room end the promises, which would otherwise use up
                // `updates.promises_max`. Their record needs another ballot, because a version identifies exactly one value.
                RoundsOutcome::OutOfMemory if growth != Growth::Refused => {
                    growth = match growth {
                        Growth::Allowed => Growth::FromReserve,
                        Growth::FromReserve | Growth::Refused => Growth::Refused,
                    };
                    continue;
                }
                RoundsOutcome::OutOfMemory => return Err(OUT_OF_MEMORY),
                RoundsOutcome::TombstonesFull => {
                    if !Box::pin(self.context.await_tombstone_room(options.deadline)).await {
                        return Err(UpdateError::NotApplied(NotUpdated::TombstonesFull));
                    }
                    None
                }
                RoundsOutcome::Leased => {
                    // One owner may have promised. If the transaction needs that owner, it would wait until the reservation
                    // expires, and this update would wait for the transaction.
                    self.end_reservations(key);
                    // After a long pause, the update would miss the time for which owners keep the key free.
                    tries = 0;
                    // Without a third owner, two transactions can each have the lease at one owner.
                    lease.into_iter().for_each(|it| self.release(key, *it));
                    Some(LEASE_PAUSE)
                }
                RoundsOutcome::Resolved | RoundsOutcome::Reconfigured => None,
                RoundsOutcome::Done | RoundsOutcome::NotStored | RoundsOutcome::Preempted => {
                    preempted += u32::from(matches!(outcome, RoundsOutcome::Preempted));
                    tries += 1;
                    self.back_off(key, tries)
                }
            };
            self.context.metrics.update_retries.inc();
            self.context
                .store
                .end_reservation(key, self.context.process.load(Ordering::Acquire));
            let is_certain = requests.iter().all(|it| it.unknown.is_none());
            if limit == Tries::Once {
                self.end_reservations(key);
                return Ok(());
            }
            if is_certain && preempted >= self.limits.tries_max {
                self.end_reservations(key);
                return Err(UpdateError::NotApplied(NotUpdated::Contended {
                    tries: preempted,
                }));
            }
            if let Some(pause) = pause {
                self.context.clock.sleep(pause).await;
            }
            if self.context.clock.monotonic() >= options.deadline {
                self.end_reservations(key);
                return Err(UpdateError::NotApplied(NotUpdated::Late));
            }
        }
    }

    /// The pause after this many failed tries. Ends this node's reservations, so that a competitor can finish meanwhile.
    fn back_off(&self, key: &Key, tries: u32) -> Option<Monotonic> {
        let pause = RETRY_PAUSE * (1 << tries.checked_sub(2)?.min(PAUSE_DOUBLINGS_MAX));
        self.end_reservations(key);
        Some(self.context.with_jitter(pause, tries))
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
        let now_millis = self.context.now_millis();
        let unchanged = |current: Option<&Record>, newest: Option<Version>, mark_millis| {
            let state = State {
                current,
                newest,
                mark_millis,
                now_millis,
                limits: self.limits.values,
            };
            let version = newest.unwrap_or_default();
            let outcomes = updates
                .iter()
                .map(|it| it.outcome_if_unchanged(state, version));
            outcomes.collect::<Option<Vec<UpdateOutcome>>>()
        };
        let (local, known) = match self.context.store.peek(key, now_millis) {
            Lookup::Hit(record) => {
                let version = record.version;
                (Some(record), Some(version))
            }
            Lookup::Miss(absence) => (None, absence.known()),
            Lookup::InDoubt => (None, None),
            Lookup::Intent(_) => return None,
        };
        unchanged(local.as_ref(), known, 0)?;
        let recorder = Recorder::of_round(&self.context, trace);
        let plan = ReadPlan {
            settling: SettlePolicy::Never,
            ..ReadPlan::of(PROMPT_RECORD)
        };
        let read = self.reads.read(key, plan, options, &recorder);
        let done = Box::pin(read).await.ok()?;
        if done.envelope.is_some() {
            let current = local.filter(|it| Some(it.version) == done.version)?;
            return unchanged(Some(&current), done.version, 0);
        }
        // Another owner may still have the value. The rounds supersede it, so that the absence that the updates have seen
        // is final.
        if done.needs_tombstone {
            return None;
        }
        let (newest, mark_millis) = (done.version, done.mark_millis);
        let current = self.record_read(done, newest.unwrap_or_default());
        unchanged(current.as_ref(), newest, mark_millis)
    }

    /// Converts the result of a read to a record. Returns `None` for a miss.
    fn record_read(&self, done: CommandResult, version: Version) -> Option<Record> {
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
        requests: &mut [UpdateRequest],
        options: RequestOptions,
        lease: Option<&Lease>,
        growth: Growth,
        trace: Option<&Arc<SpanScope>>,
    ) -> Result<RoundsOutcome, UpdateError> {
        let placement = self.context.placement(key).map_err(not_applied)?;
        let requirement = self.prepare_requirement(&placement);
        let accepting =
            self.context
                .requirement(&placement, options, self.context.policy.write_quorum);
        let reachable = std::cmp::max_by_key(requirement, accepting, |it| it.least);
        self.context
            .check_reachable(&placement, reachable, options)
            .await
            .map_err(not_applied)?;
        let versions = self.versions_for(requests, &placement);
        let Some((first, ballot)) = versions.first().zip(versions.last()) else {
            return Ok(RoundsOutcome::Done);
        };
        let recorder = Recorder::of_round(&self.context, trace);
        let attempt = RequestAttempt {
            ballot: Some(ballot),
            lease,
            ..RequestAttempt::new(&placement, key, options, &recorder)
        };
        let (newest, mark_millis, list) = match self
            .prepare_round(attempt, requirement, PROMPT_RECORD)
            .await?
        {
            PrepareResult::Promised(answers, list) => (answers.newest, answers.mark_millis, list),
            PrepareResult::Refused(by) => {
                return self
                    .raise_clock_above(by)
                    .map(|()| RoundsOutcome::NotStored);
            }
            PrepareResult::Leased => return Ok(RoundsOutcome::Leased),
            PrepareResult::TombstonesFull => return Ok(RoundsOutcome::TombstonesFull),
            PrepareResult::Reconfigured | PrepareResult::InDoubt => {
                let changed = self
                    .context
                    .await_reconfiguration(&placement, 1, options, &recorder);
                Box::pin(changed).await;
                return Ok(RoundsOutcome::Reconfigured);
            }
        };
        let has_record = newest.version().is_some();
        let fetched = Box::pin(self.reads.record_of(attempt, newest)).await;
        if has_record && fetched.record.is_none() {
            return Ok(RoundsOutcome::NotStored);
        }
        if let Some(intent) = fetched.record.as_ref().filter(|it| it.is_intent()) {
            let list = list.map(Arc::new);
            let attempt = RequestAttempt {
                receipts: list.as_ref(),
                ..attempt
            };
            return self.recovery()?.resolve_abandoned(attempt, intent).await;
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
        let now_millis = self.context.now_millis();
        let newest = fetched.record.as_ref().map(|record| record.version);
        let base = Base {
            current: fetched.record.filter(|record| record.is_live(now_millis)),
            newest,
            mark_millis,
            list,
            versions: &versions,
            limits: self.limits.values,
            growth,
        };
        let outcome = self.accept_requests(attempt, requests, base).await;
        drop(fetched.permit);
        outcome
    }

    /// Returns a version for each open update, because its client may use the version as a fencing token or in a condition.
    /// Only the last one is stored, and serves as the ballot.
    pub(super) fn versions_for(
        &self,
        requests: &mut [UpdateRequest],
        placement: &Placement,
    ) -> Vec<Version> {
        let has_receipts =
            self.context.has_receipts(placement) || requests.iter().any(|it| it.id.is_some());
        let mut versions = Vec::new();
        for request in requests.iter_mut().filter(|it| it.is_open()) {
            request.renew_id(|| has_receipts.then(|| self.context.next_version()));
            versions.extend(request.updates.iter().map(|_| self.context.next_version()));
        }
        if let Some(last) = versions.last_mut().filter(|_| has_receipts) {
            *last = last.to_ballot();
        }
        versions
    }

    /// Computes the result of the requests, and runs the accept round.
    ///
    /// The round runs even if the value stays as it is. The newest record and list may be on one owner only, and must reach a
    /// quorum before a client sees them.
    async fn accept_requests(
        &self,
        attempt: RequestAttempt<'_>,
        requests: &mut [UpdateRequest],
        base: Base<'_>,
    ) -> Result<RoundsOutcome, UpdateError> {
        let Computed {
            record,
            list,
            results,
            is_rewrite,
            ..
        } = base.compute(requests);
        if results.iter().all(Option::is_none) {
            // A new version could fail the condition of a request that its origin now executes.
            self.end_reservations(attempt.key);
            return Ok(RoundsOutcome::Done);
        }
        if is_rewrite {
            let (key, new) = (attempt.key.hash(), record.version);
            (self.context.rewrites).record(key, new, base.newest, base.mark_millis);
        }
        let patch = base
            .current
            .and_then(|it| self.context.patch(attempt, &it, &record));
        let list = list.map(Arc::new);
        let attempt = RequestAttempt {
            substitute: patch.as_ref(),
            receipts: list.as_ref(),
            ..attempt
        };
        let accepted = self.accept_round(attempt, &record).await;
        for (request, results) in requests.iter_mut().zip(results) {
            let Some(results) = results else { continue };
            match accepted.as_ref().map_err(|it| it.unknown) {
                Ok(stored) => request.succeed(results, *stored),
                Err(Some(unknown)) => request.doubt_round(unknown, record.version, results),
                Err(None) => {}
            }
        }
        if let Err(NotAccepted {
            next: Err(error),
            is_shed: true,
            ..
        }) = accepted
        {
            for request in requests {
                request.fail(error);
                request.may_resume = false;
            }
        }
        accepted.map_or_else(|it| it.next, |_| Ok(RoundsOutcome::Done))
    }

    /// The prepare round needs a cover: enough owners to intersect every write quorum and every other prepare round.
    pub(in crate::coordinator) fn prepare_requirement(
        &self,
        placement: &Placement,
    ) -> QuorumRequirement {
        let owners = placement.owner_count();
        let required = self.context.policy.cover_of(owners);
        QuorumRequirement {
            owners,
            required,
            least: required,
            rule: self.context.policy.rule_of(owners),
        }
    }

    /// Advances the hybrid logical clock past a version that an owner has reported, so that the next ballot is higher.
    pub(in crate::coordinator) fn raise_clock_above(
        &self,
        version: Version,
    ) -> Result<(), UpdateError> {
        match self.context.version_above(version) {
            Some(_) => Ok(()),
            None => Err(UpdateError::NotApplied(NotUpdated::Late)),
        }
    }

    /// Asks all owners for a promise, or for a lease if the attempt has no ballot. `wanted` is what the coordinator needs of
    /// the record.
    pub(in crate::coordinator) async fn prepare_round(
        &self,
        attempt: RequestAttempt<'_>,
        requirement: QuorumRequirement,
        wanted: Projection,
    ) -> Result<PrepareResult, UpdateError> {
        let mut tally = ReadTally::new(requirement);
        for (position, owner) in
            (0..requirement.owners).zip(attempt.placement.configuration.owners())
        {
            tally.ask(position);
            if self.context.transport.reach(owner.node_id) == LinkState::Stalled {
                tally.stall(position);
            }
        }
        let write_quorum = self
            .context
            .policy
            .quorum_of(requirement.owners, self.context.policy.write_quorum);
        tally.set_reader_rule(match (attempt.ballot, attempt.lease) {
            (None, _) => ReaderRule::Read { write_quorum },
            (Some(_), Some(lease)) if lease.locks => ReaderRule::Lock { write_quorum },
            (Some(_), _) => ReaderRule::Ignore,
        });
        let requests =
            (attempt.recorder).begin_exchange(attempt, Purpose::Prepare, 0..requirement.owners);
        let exchange = ReadExchange::boxed(tally, attempt.key, attempt.placement, requests);
        let now = self.context.clock.now();
        let peer_health = |peer| self.context.transport.peer_health(peer, now.monotonic);
        let preference = Preference::new(attempt.placement, self.context.own, peer_health);
        let schedule = Schedule {
            deadline: attempt.options.deadline,
            hedge_at: Some(now.monotonic + preference.patience()),
        };
        let begun = self.context.in_flight.begin(exchange, schedule);
        let handle = begun.map_err(not_applied)?;
        let is_own = |position: &u8| {
            let owners = attempt.placement.configuration.owners();
            let owner = owners.get(usize::from(*position));
            owner.is_some_and(|owner| owner.node_id == self.context.own)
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
        let awaited = preference.prompt_copies(requirement);
        for position in peers {
            let asks_for_lease =
                attempt.ballot.is_none() && attempt.lease.is_some_and(|it| !it.is_released);
            let is_awaited = asks_for_lease || awaited.contains(position);
            self.reads
                .submit_read(&handle, attempt, position, projection, is_awaited, now);
        }
        for position in own {
            self.reads.send_read(&handle, attempt, position, wanted);
        }
        let mut woken = handle.wait().await;
        let is_late = |read: &mut ReadExchange| {
            std::mem::take(&mut read.hedge_due).then(|| read.tally.stall_all_open())
        };
        if handle.read(is_late).flatten().is_some() {
            woken = handle.wait().await;
        }
        let outcome = handle.read(|read| {
            let list = attempt.ballot.filter(|it| it.is_ballot()).map(|ballot| {
                let none = ReceiptList::default();
                let mut list = read
                    .receipts
                    .as_deref()
                    .unwrap_or(&none)
                    .inherit(*ballot, read.tally.newest_version());
                let retention = &self.context.flow.confirmations.retention;
                list.prune(retention.kept_since(ballot.stamp.millis()));
                list
            });
            prepare_result(&read.tally, list, woken, attempt.options.consistency)
        });
        outcome.unwrap_or(Err(UpdateError::NotApplied(NotUpdated::Late)))
    }

    /// Stores the new record with the ballot as its version. Returns the number of owners that have confirmed it.
    pub(in crate::coordinator) async fn accept_round(
        &self,
        attempt: RequestAttempt<'_>,
        record: &Record,
    ) -> Result<u8, NotAccepted> {
        let requirement = self.context.requirement(
            attempt.placement,
            attempt.options,
            self.context.policy.write_quorum,
        );
        let on_newer = match attempt.receipts {
            Some(_) => OnNewer::Confirm(Origin::Update),
            None => OnNewer::Final,
        };
        let written = self
            .context
            .attempt_write(attempt, requirement, on_newer, record);
        let result = written.await.map_err(|unavailable| NotAccepted {
            next: Err(not_applied(unavailable)),
            unknown: None,
            is_shed: false,
        })?;
        let (stored, needed) = (result.stored, requirement.required);
        let unknown = UpdateError::Unknown { stored, needed };
        let next = match result.outcome {
            Some(WriteOutcome::Acknowledged) => return Ok(stored),
            // `precedes_newer` must not run after `Reconfigured`, because its write-back would store the record on
            // owners in another configuration. There, another coordinator may already have settled the key without this
            // update.
            Some(WriteOutcome::Hopeless)
                if (on_newer == OnNewer::Final || result.is_out_of_memory)
                    && stored > 0
                    && self.precedes_newer(attempt, record).await =>
            {
                return Ok(needed);
            }
            Some(WriteOutcome::Superseded { by }) => self
                .raise_clock_above(by)
                .map(|()| RoundsOutcome::Preempted),
            Some(WriteOutcome::Hopeless) if result.is_out_of_memory => {
                Ok(RoundsOutcome::OutOfMemory)
            }
            Some(WriteOutcome::Hopeless) if result.is_shed => Err(unknown),
            Some(WriteOutcome::Reconfigured | WriteOutcome::Hopeless) => {
                Ok(RoundsOutcome::NotStored)
            }
            Some(WriteOutcome::Open) | None => Err(unknown),
        };
        Err(NotAccepted {
            next,
            unknown: result.may_be_applied.then_some(unknown),
            is_shed: result.is_shed,
        })
    }

    /// Sends the record of an update again as a *write-back*, after too few owners have stored it. Owners store a
    /// write-back even above their limits.
    ///
    /// The update took effect, and this returns `true`, if each owner of a write quorum holds the record, or a newer
    /// record from a Set or Delete. In the second case, the update counts as applied just before that write.
    ///
    /// An owner that has promised a higher ballot to a competing update does not count, because the competing update
    /// may have computed its value without seeing this record.
    async fn precedes_newer(&self, attempt: RequestAttempt<'_>, record: &Record) -> bool {
        let attempt = RequestAttempt {
            substitute: None,
            ..attempt
        };
        let confirmed = Box::pin(self.context.write_back(attempt, record)).await;
        confirmed == Some(WriteOutcome::Acknowledged)
    }
}

fn prepare_result(
    tally: &ReadTally,
    list: Option<ReceiptList>,
    woken: WakeReason,
    consistency: Consistency,
) -> Result<PrepareResult, UpdateError> {
    let requirement = tally.requirement();
    let outcome = match woken {
        // Repair settles keys at this level. It must not remove a value that a further owner may still confirm.
        WakeReason::Actionable if consistency == Consistency::All && tally.is_undecided() => {
            ReadOutcome::Reconfigured
        }
        WakeReason::Actionable => tally.outcome(),
        WakeReason::Expired => return Err(UpdateError::NotApplied(NotUpdated::Late)),
    };
    match (outcome, tally.refused_for()) {
        (ReadOutcome::Answered, _) => Ok(PrepareResult::Promised(ReadSummary::of(tally), list)),
        _ if tally.has_failed_by(Failure::Leased) => Ok(PrepareResult::Leased),
        _ if tally.has_failed_by(Failure::OutOfMemory) => Ok(PrepareResult::TombstonesFull),
        (_, Some(by)) => Ok(PrepareResult::Refused(by)),
        _ if tally.has_failed_by(Failure::Unsettled) => Ok(PrepareResult::InDoubt),
        _ if tally.has_failed_by(Failure::Shed) => {
            Err(UpdateError::NotApplied(NotUpdated::PromisesFull))
        }
        (ReadOutcome::Reconfigured, None) => Ok(PrepareResult::Reconfigured),
        // After a broken link, the next attempt checks whether a cover is still reachable.
        _ if tally.has_failed_by(Failure::NotFull) || tally.has_failed_by(Failure::Broken) => {
            Ok(PrepareResult::Reconfigured)
        }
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
pub(in crate::coordinator) fn not_applied(unavailable: Unavailable) -> UpdateError {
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
        Unavailable::Joining | Unavailable::Draining | Unavailable::Clock(_) => {
            UpdateError::NoQuorum {
                reachable: 0,
                owners: 0,
                needed: 1,
            }
        }
    }
}

impl From<UpdateError> for RequestError {
    fn from(error: UpdateError) -> Self {
        match error {
            UpdateError::Unknown { stored, needed } => Self::Unknown { stored, needed },
            UpdateError::Unanswered | UpdateError::Declined | UpdateError::AppliedBefore { .. } => {
                Self::Unanswered
            }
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
