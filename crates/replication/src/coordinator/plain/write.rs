//! Writes. The coordinator gives the record a version, sends it to all owners and returns when a write quorum has
//! stored it. The remaining replies arrive in the background. For owners that have not stored the record, the
//! coordinator keeps a *hint*: a copy of the record, which it delivers later.

use std::{ops::ControlFlow, time::Duration};

use shard_cache_membership::identity::NodeId;

#[cfg(feature = "planted-bugs")]
use crate::planted;
use crate::{
    clock::Now,
    coordinator::{
        Attempt, Coordinator, Placement,
        exchange::{
            Exchange, Hinting, WriteExchange,
            in_flight::ExchangeHandle,
            pending::{Schedule, WakeReason},
            recorder::Recorder,
        },
        explanation::{Event, Purpose, Stage},
        plain::preference::Preference,
        quorum::{OnNewer, OwnerSet, QuorumRequirement, WriteOutcome, WriteTally},
        request::{CommandResult, RequestError, RequestOptions, Unavailable},
    },
    key::Key,
    operation::{Failure, Kind, Operation, Origin, Substitute},
    store::{Body, Record},
    transport::LinkState,
    update::{NotUpdated, UpdateOutcome},
    value::FLAT_BYTES_MAX,
    version::Version,
};

/// Maximum number of *restamps*: retries of a write with a higher version because an owner had a newer one. After that,
/// the write is executed as an atomic update (see `update::queue`).
const RESTAMPS_MAX: u32 = 4;

/// The result of one attempt. `outcome` is `None` if the deadline passed first. Small, because the request's future
/// holds it while it waits.
pub(in crate::coordinator) struct AttemptResult {
    pub(in crate::coordinator) outcome: Option<WriteOutcome>,
    pub(in crate::coordinator) stored: u8,
    pub(in crate::coordinator) replaced: bool,
    pub(in crate::coordinator) may_be_applied: bool,
    is_degraded: bool,
    pub(in crate::coordinator) is_out_of_memory: bool,
    /// Whether an owner has refused the write because a transaction holds the lease of the key.
    pub(in crate::coordinator) is_leased: bool,
    /// Whether an owner has dropped the value for lack of memory.
    pub(in crate::coordinator) is_shed: bool,
    /// Set for a proposal that no peer is known to have accepted: the owners that certainly have not stored it.
    pub(super) witnesses: Option<OwnerSet>,
}

impl AttemptResult {
    /// Reads the result of an attempt from its exchange after the caller was woken. Disables hints if the attempt will
    /// be retried.
    pub(in crate::coordinator) fn reached(
        write: &mut WriteExchange,
        requirement: QuorumRequirement,
        woken: WakeReason,
    ) -> Self {
        let outcome = write.tally.outcome();
        match outcome {
            // The write is retried. Only its last attempt keeps hints.
            WriteOutcome::Superseded { .. } | WriteOutcome::Reconfigured => {
                write.hinting = Hinting::Disabled;
            }
            WriteOutcome::Hopeless if write.tally.has_failed_by(Failure::Leased) => {
                write.hinting = Hinting::Disabled
            }
            WriteOutcome::Open | WriteOutcome::Acknowledged | WriteOutcome::Hopeless => {}
        }
        let outcome = match woken {
            WakeReason::Actionable => Some(outcome),
            // The client accepts a degraded result, so the copies stored so far suffice.
            WakeReason::Expired
                if requirement.least < requirement.required
                    && write.tally.stored() >= requirement.least =>
            {
                Some(WriteOutcome::Acknowledged)
            }
            WakeReason::Expired => None,
        };
        Self::of(&write.tally, outcome)
    }

    /// The result of an acknowledged write.
    pub(in crate::coordinator) const fn done(&self, version: Version) -> CommandResult {
        CommandResult {
            hit: None,
            found: self.replaced,
            version: Some(version),
            stored: self.stored,
            degraded: self.is_degraded,
            may_be_evicted: false,
            mark_millis: 0,
            is_near_transaction: false,
            updated: None,
        }
    }

    /// Whether an owner had no room for the record, and no owner can have stored it in this attempt.
    pub(super) const fn is_rejected(&self) -> bool {
        self.is_out_of_memory && !self.may_be_applied
    }

    pub(in crate::coordinator) fn of(tally: &WriteTally, outcome: Option<WriteOutcome>) -> Self {
        Self {
            outcome,
            stored: tally.stored(),
            replaced: tally.replaced(),
            may_be_applied: tally.may_be_applied(),
            is_degraded: tally.is_degraded(),
            is_out_of_memory: tally.is_out_of_memory(),
            is_leased: tally.has_failed_by(Failure::Leased),
            is_shed: tally.has_failed_by(Failure::Shed),
            witnesses: tally.witnesses(),
        }
    }
}

impl Coordinator {
    /// Stores a value with its time to live, or a tombstone, and restamps it if an owner has a newer version. This is only
    /// for writes to which `once` does not apply. They can take effect twice, unless [`Self::is_at_most_once`].
    pub(super) async fn mutate(
        &self,
        key: &Key,
        (mut record, ttl): (Record, Option<Duration>),
        mut options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> Result<CommandResult, RequestError> {
        let (mut attempts, mut restamps, mut waits) = (0, 0, 0);
        let (mut may_be_applied, mut found, mut substitute) = (false, false, None);
        loop {
            attempts += 1;
            recorder.attempt();
            // An attempt with a large value can outlast the deadline in `options`.
            let extended = options.for_transfer(record.payload_bytes());
            let (placement, requirement) = match self.prepare(key, extended, recorder).await {
                Ok(prepared) => prepared,
                Err(unavailable) => return Err(not_attempted(unavailable, may_be_applied, 1)),
            };
            let attempt = Attempt {
                substitute: substitute.as_ref(),
                ..Attempt::new(&placement, key, options, recorder)
            };
            let on_newer = self.restamping(&placement, options);
            let written = self.attempt_write(attempt, requirement, on_newer, &record);
            let result = match written.await {
                Ok(result) => result,
                Err(unavailable) => {
                    return Err(not_attempted(
                        unavailable,
                        may_be_applied,
                        requirement.required,
                    ));
                }
            };
            let stored = result.stored;
            found |= result.replaced;
            may_be_applied |= result.may_be_applied;
            match result.outcome {
                Some(WriteOutcome::Acknowledged) => {
                    return Ok(CommandResult {
                        found,
                        ..result.done(record.version)
                    });
                }
                Some(WriteOutcome::Superseded { .. })
                    if may_be_applied && self.is_at_most_once(options) =>
                {
                    return Err(unacknowledged(may_be_applied, stored, requirement));
                }
                Some(WriteOutcome::Superseded { by }) => {
                    restamps += 1;
                    self.note_contended(key);
                    if restamps % (RESTAMPS_MAX + 1) == 0 {
                        // Boxed because it is rare: it would enlarge the future of every write.
                        let body = record.body.clone();
                        let written =
                            Box::pin(self.write_contended(key, body, ttl, options, recorder));
                        match written.await {
                            Ok(Some(done)) => {
                                let found = found || done.found;
                                return Ok(CommandResult { found, ..done });
                            }
                            Ok(None) => may_be_applied = true,
                            Err(error @ RequestError::Unavailable(Unavailable::OutOfMemory))
                                if !may_be_applied =>
                            {
                                return Err(error);
                            }
                            Err(RequestError::Unavailable(_)) => {
                                return Err(unacknowledged(may_be_applied, stored, requirement));
                            }
                            Err(error) => return Err(error),
                        }
                    }
                    recorder.note(Event::Restamped);
                    let above = self.version_above(by);
                    let above =
                        above.ok_or_else(|| unacknowledged(may_be_applied, stored, requirement))?;
                    substitute = self.restamp(attempt, &mut record, above);
                }
                // Boxed because it is rare: it would enlarge the future of every write.
                Some(WriteOutcome::Reconfigured)
                    if Box::pin(self.await_reconfiguration(
                        &placement,
                        attempts,
                        options.for_transfer(record.payload_bytes()),
                        recorder,
                    ))
                    .await => {}
                Some(WriteOutcome::Hopeless) if result.is_leased => {
                    if !Box::pin(self.await_transaction(&mut waits, &mut options)).await {
                        return Err(not_attempted(
                            NotUpdated::Late.into(),
                            may_be_applied,
                            requirement.required,
                        ));
                    }
                }
                Some(WriteOutcome::Open) | None => {
                    let needed = requirement.required;
                    return Err(RequestError::WriteTimeout { stored, needed });
                }
                Some(WriteOutcome::Hopeless)
                    if result.is_out_of_memory && record.body == Body::Tombstone =>
                {
                    if Box::pin(self.await_tombstone_room(options.deadline)).await {
                        record.version = self.next_version();
                    } else if may_be_applied {
                        return Err(unacknowledged(may_be_applied, stored, requirement));
                    } else {
                        return Err(Unavailable::Update(NotUpdated::TombstonesFull).into());
                    }
                }
                Some(WriteOutcome::Hopeless) if result.is_rejected() && !may_be_applied => {
                    return Err(Unavailable::OutOfMemory.into());
                }
                Some(WriteOutcome::Reconfigured | WriteOutcome::Hopeless) => {
                    return Err(unacknowledged(may_be_applied, stored, requirement));
                }
            }
        }
    }

    /// Whether a write that an owner may have stored must keep its version.
    pub(super) fn is_at_most_once(&self, options: RequestOptions) -> bool {
        #[cfg(feature = "planted-bugs")]
        if planted::one_owner_suffices() {
            return false;
        }
        options.is_strict()
    }

    /// The kind of the attempts of [`Self::mutate`].
    pub(super) fn restamping(&self, placement: &Placement, options: RequestOptions) -> OnNewer {
        match placement.owner_count() == 1 && self.is_at_most_once(options) {
            true => OnNewer::RestampUnstored,
            false => OnNewer::Restamp,
        }
    }

    /// Copies the record that a read has found to a write quorum, before the read returns. Owners with a newer version
    /// count towards the quorum as well. Returns `None` if the deadline passed first or the table of in-flight requests
    /// is full.
    pub(in crate::coordinator) async fn write_back(
        &self,
        attempt: Attempt<'_>,
        record: &Record,
    ) -> Option<WriteOutcome> {
        let requirement =
            self.requirement(attempt.placement, attempt.options, self.policy.write_quorum);
        let requirement = QuorumRequirement {
            least: requirement.required,
            ..requirement
        };
        let on_newer = OnNewer::Confirm(Origin::ValidRead);
        let written = self.attempt_write(attempt, requirement, on_newer, record);
        written.await.ok()?.outcome
    }

    /// Stores a value or a tombstone through the queue of the key's updates, after other writes of the key have
    /// preempted this one repeatedly. `None` means that the outcome is unknown and the deadline has not passed. The
    /// caller may then repeat the write with a new version.
    async fn write_contended(
        &self,
        key: &Key,
        body: Body,
        ttl: Option<Duration>,
        options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> Result<Option<CommandResult>, RequestError> {
        match self
            .write_queued(key, (body, ttl), None, options, recorder)
            .await
        {
            Ok(outcome) => Ok(Some(written(&outcome))),
            Err(RequestError::Unknown { .. })
                if self.clock.monotonic() < options.deadline && !self.is_at_most_once(options) =>
            {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    async fn prepare(
        &self,
        key: &Key,
        options: RequestOptions,
        recorder: &Recorder<'_>,
    ) -> Result<(Placement, QuorumRequirement), Unavailable> {
        let placement = self.placement(key)?;
        let requirement = self.write_requirement(&placement, options);
        recorder.planned(&placement, requirement);
        self.check_reachable(&placement, requirement, options)
            .await?;
        Ok((placement, requirement))
    }

    /// The number of owners, and how many of them must store a client's write.
    pub(super) fn write_requirement(
        &self,
        placement: &Placement,
        options: RequestOptions,
    ) -> QuorumRequirement {
        let requirement = self.requirement(placement, options, self.policy.write_quorum);
        #[cfg(feature = "planted-bugs")]
        let requirement = with_planted_bugs(requirement);
        requirement
    }

    /// Sends a record to all owners and waits for the outcome.
    pub(in crate::coordinator) async fn attempt_write(
        &self,
        mut attempt: Attempt<'_>,
        requirement: QuorumRequirement,
        on_newer: OnNewer,
        record: &Record,
    ) -> Result<AttemptResult, Unavailable> {
        let mut _logged = None;
        if let Some(tree) = self.staging.large_tree(record).filter(|_| {
            attempt.substitute.is_none()
                || matches!(
                    on_newer.origin(),
                    Origin::Client | Origin::Proposal | Origin::Valid
                )
        }) {
            attempt.options = attempt.options.for_transfer(tree.bytes());
            if self.wal.is_enabled() {
                _logged = Box::pin(self.log_ahead(attempt, tree)).await;
            }
        }
        let handle = self.begin_write(attempt, (requirement, on_newer), record)?;
        let result = loop {
            let woken = handle.wait().await;
            let step = handle.write(|write| match write.tally.release() {
                Some(position) => ControlFlow::Continue(position),
                None => ControlFlow::Break(AttemptResult::reached(write, requirement, woken)),
            });
            let Some(ControlFlow::Continue(position)) = step else {
                break step.and_then(ControlFlow::break_value);
            };
            self.submit_write(
                &handle,
                attempt,
                (Origin::Valid, record),
                (position, self.own),
                (true, self.clock.now()),
            );
        };
        attempt.recorder.finish_exchange(handle);
        Ok(result
            .unwrap_or_else(|| AttemptResult::of(&WriteTally::new(requirement, on_newer), None)))
    }

    #[inline]
    pub(in crate::coordinator) fn write_tally(
        &self,
        placement: &Placement,
        requirement: QuorumRequirement,
        on_newer: OnNewer,
    ) -> WriteTally {
        match (on_newer == OnNewer::Propose)
            .then(|| placement.position_of(self.own))
            .flatten()
        {
            Some(position) => WriteTally::of_proposal(requirement, position),
            None => WriteTally::new(requirement, on_newer),
        }
    }

    /// Adds the exchange of a write to the table. Also returns the owners whose answers the quorum probably needs, and the time.
    #[inline]
    pub(in crate::coordinator) fn begin_write_exchange(
        &self,
        attempt: Attempt<'_>,
        (requirement, on_newer): (QuorumRequirement, OnNewer),
        record: &Record,
        hinting: Hinting,
    ) -> Result<(ExchangeHandle<'_>, OwnerSet, Now), Unavailable> {
        let Attempt {
            placement,
            key,
            options,
            recorder,
            ..
        } = attempt;
        let is_write_back = on_newer.origin() == Origin::ValidRead;
        let (purpose, stage) = match is_write_back {
            true => (Purpose::WriteBack, Stage::WriteBack),
            false => (Purpose::Write, Stage::Quorum),
        };
        let mut tally = self.write_tally(placement, requirement, on_newer);
        tally.count_holders(attempt.holders);
        let now = self.clock.now();
        let preference = Preference::new(placement, self.own, |peer| {
            let health = self.transport.peer_health(peer, now.monotonic);
            if health.reach == LinkState::Stalled
                && let Some(position) = placement.position_of(peer)
            {
                tally.stall(position);
            }
            health
        });
        let exchange = Exchange::Write(WriteExchange {
            tally,
            key: key.clone(),
            record: record.clone(),
            slot: placement.slot,
            configuration: placement.configuration.clone(),
            hinting: if is_write_back {
                Hinting::Disabled
            } else {
                hinting
            },
            requests: recorder.begin_exchange(attempt, purpose, 0..requirement.owners),
        });
        // Owners may have to fetch a large value before they answer.
        let is_prompt = on_newer.skips_late_owners() && record.payload_bytes() <= FLAT_BYTES_MAX;
        let schedule = Schedule {
            deadline: options.deadline,
            hedge_at: is_prompt.then(|| now.monotonic + preference.patience()),
        };
        let handle = self.in_flight.begin(exchange, schedule)?;
        recorder.enter(stage);
        Ok((handle, preference.prompt_copies(requirement), now))
    }

    /// Sends the record to peers first, so that they work while this node stores its own copy. Copies that the quorum
    /// probably does not need may be delayed and sent in a batch.
    fn begin_write(
        &self,
        attempt: Attempt<'_>,
        (requirement, on_newer): (QuorumRequirement, OnNewer),
        record: &Record,
    ) -> Result<ExchangeHandle<'_>, Unavailable> {
        // An owner that misses an intent gets a hint for the value that replaces it.
        let hinting = if record.is_intent() {
            Hinting::Disabled
        } else {
            Hinting::Enabled
        };
        let (handle, awaited, now) =
            self.begin_write_exchange(attempt, (requirement, on_newer), record, hinting)?;
        let placement = attempt.placement;
        let submit = |position, node_id| {
            self.submit_write(
                &handle,
                attempt,
                (on_newer.origin(), record),
                (position, node_id),
                (awaited.contains(position), now),
            )
        };
        let mut own_position = None;
        for (position, owner) in (0u8..).zip(placement.configuration.owners()) {
            if owner.node_id == self.own {
                own_position = Some(position);
            } else {
                submit(position, owner.node_id);
            }
        }
        if let Some(position) = own_position.filter(|_| on_newer != OnNewer::Propose) {
            submit(position, self.own);
        }
        Ok(handle)
    }

    fn submit_write(
        &self,
        handle: &ExchangeHandle<'_>,
        attempt: Attempt<'_>,
        (origin, record): (Origin, &Record),
        (position, node_id): (u8, NodeId),
        (is_awaited, now): (bool, Now),
    ) {
        let placement = attempt.placement;
        #[cfg(feature = "planted-bugs")]
        if origin == Origin::Client && self.is_left_out(placement, node_id) {
            return handle.not_sent(position);
        }
        // Only with a reference to another node does this node lack the value.
        let is_foreign =
            |it: &Substitute| matches!(it, Substitute::Reference(source) if *source != self.own);
        let operation = Operation {
            token: handle.token(position),
            slot: placement.slot,
            configuration: placement.configuration.id(),
            deadline: attempt.options.deadline,
            trace: handle.trace(position),
            kind: Kind::Write {
                key: attempt.key.clone(),
                record: record.clone(),
                origin: attempt.base.map_or(origin, |_| Origin::Update),
                substitute: attempt
                    .substitute
                    .filter(|it| node_id != self.own || is_foreign(it))
                    .cloned(),
                receipts: attempt.receipts.cloned(),
                base: attempt
                    .base
                    .filter(|_| node_id != self.own)
                    .copied()
                    .map(Box::new),
            },
        };
        if self
            .transport
            .submit(node_id, operation, now, is_awaited)
            .is_err()
        {
            handle.not_sent(position);
        }
    }

    /// Whether a planted bug withholds a write from this owner. Tests enable such bugs to check that they detect them.
    /// With the bug, only one owner gets the write: the coordinator, or the first owner if the coordinator does not own
    /// the slot.
    #[cfg(feature = "planted-bugs")]
    fn is_left_out(&self, placement: &Placement, node_id: NodeId) -> bool {
        let owners = placement.configuration.owners();
        let own = owners.iter().find(|owner| owner.node_id == self.own);
        let first = own.or(owners.first());
        planted::Bug::AckBeforeStore.is_planted()
            && first.is_some_and(|first| first.node_id != node_id)
    }

    /// Returns a new version above `newer`, the version that an owner has reported. Returns `None` if `newer` is too
    /// far ahead of this node's clock.
    pub(in crate::coordinator) fn version_above(&self, newer: Version) -> Option<Version> {
        let wall_millis = self.clock.wall_millis();
        if self.hybrid.observe(newer.stamp, wall_millis).is_err() {
            self.metrics.hlc_rejected.inc();
            return None;
        }
        Some(self.next_version())
    }
}

/// Lowers the quorum to one owner if a test has enabled the intentional bug `AckBeforeStore` or `HintsDropped` (see
/// `planted.rs`).
#[cfg(feature = "planted-bugs")]
fn with_planted_bugs(requirement: QuorumRequirement) -> QuorumRequirement {
    if planted::one_owner_suffices() {
        let (required, least) = (1, 1);
        QuorumRequirement {
            required,
            least,
            ..requirement
        }
    } else {
        requirement
    }
}

/// The result of a plain write that was executed as an update.
pub(in crate::coordinator) fn written(outcome: &UpdateOutcome) -> CommandResult {
    CommandResult {
        found: outcome.found,
        version: Some(outcome.version),
        stored: outcome.stored,
        ..CommandResult::default()
    }
}

/// The error for an attempt that could not be sent. If an earlier attempt may have been applied, the outcome is
/// unknown.
fn not_attempted(unavailable: Unavailable, may_be_applied: bool, needed: u8) -> RequestError {
    if may_be_applied {
        RequestError::Unknown { stored: 0, needed }
    } else {
        unavailable.into()
    }
}

/// The error for a write that too few owners have stored. If none of them can have stored it, the write had no effect.
pub(super) fn unacknowledged(
    may_be_applied: bool,
    stored: u8,
    requirement: QuorumRequirement,
) -> RequestError {
    let needed = requirement.required;
    if may_be_applied {
        RequestError::Unknown { stored, needed }
    } else {
        RequestError::Unavailable(Unavailable::NoQuorum {
            reachable: stored,
            owners: requirement.owners,
            needed,
        })
    }
}
