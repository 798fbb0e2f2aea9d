//! Writes. The coordinator gives the record a version, sends it to all owners and returns when a write quorum has
//! stored it. The remaining replies arrive in the background. For owners that have not stored the record, the
//! coordinator keeps a *hint*: a copy of the record, which it delivers later.

use std::ops::ControlFlow;

use shard_cache_membership::identity::NodeId;

#[cfg(feature = "planted-bugs")]
use crate::planted;
use crate::{
    clock::Now,
    coordinator::{
        context::{
            CoordinatorContext, RequestAttempt, preference::Preference, readers::StableRecords,
        },
        exchange::{
            Exchange, Hinting, WriteExchange,
            in_flight::ExchangeHandle,
            pending::{Schedule, WakeReason},
        },
        explanation::{Purpose, Stage},
        placement::Placement,
        quorum::{OnNewer, OwnerSet, QuorumRequirement, WriteOutcome, WriteTally},
        request::{CommandResult, Unavailable},
    },
    operation::{Failure, Kind, Operation, Origin, Substitute},
    store::Record,
    transport::LinkState,
    value::FLAT_BYTES_MAX,
    version::Version,
};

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
    pub(in crate::coordinator) witnesses: Option<OwnerSet>,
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
            needs_tombstone: false,
            mark_millis: 0,
            is_near_transaction: false,
            is_simultaneous: false,
            is_local: false,
            updated: None,
            envelope: None,
        }
    }

    /// Whether an owner had no room for the record, and no owner can have stored it in this attempt.
    pub(in crate::coordinator) const fn is_rejected(&self) -> bool {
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

/// The owner to which a write is sent.
#[derive(Clone, Copy)]
struct Recipient {
    position: u8,
    node_id: NodeId,
    /// Whether the request waits for this owner's reply.
    is_awaited: bool,
}

impl CoordinatorContext {
    /// Copies the record that a read has found to a write quorum, before the read returns. Owners with a newer version
    /// count towards the quorum as well. Returns `None` if the deadline passed first or the table of in-flight requests
    /// is full.
    pub(in crate::coordinator) async fn write_back(
        &self,
        attempt: RequestAttempt<'_>,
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

    /// Sends a record to all owners and waits for the outcome.
    pub(in crate::coordinator) async fn attempt_write(
        &self,
        mut attempt: RequestAttempt<'_>,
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
        let handle = self.begin_write(attempt, requirement, on_newer, record)?;
        let result = loop {
            let mut woken = handle.wait().await;
            if woken == WakeReason::Expired && on_newer.origin() != Origin::ValidRead {
                woken = Box::pin(self.await_late_replies(&handle, attempt.options)).await;
            }
            let step = self.continue_write(&handle, requirement, woken);
            let Some(ControlFlow::Continue(position)) = step else {
                break step.and_then(ControlFlow::break_value);
            };
            let own = Recipient {
                position,
                node_id: self.own,
                is_awaited: true,
            };
            let now = self.clock.now();
            attempt.options.deadline = self.own_copy_deadline(attempt.options);
            self.submit_write(&handle, attempt, Origin::Valid, record, own, now);
        };
        attempt.recorder.finish_exchange(handle);
        Ok(result
            .unwrap_or_else(|| AttemptResult::of(&WriteTally::new(requirement, on_newer), None)))
    }

    /// Returns the position of this node if it must now store its copy of a proposal, and otherwise the result.
    #[inline]
    fn continue_write(
        &self,
        handle: &ExchangeHandle<'_>,
        requirement: QuorumRequirement,
        woken: WakeReason,
    ) -> Option<ControlFlow<AttemptResult, u8>> {
        let mut stable = StableRecords::default();
        let step = handle.write(|write| match write.tally.release() {
            Some(position) => ControlFlow::Continue(position),
            None => {
                stable.add(write, 1);
                ControlFlow::Break(AttemptResult::reached(write, requirement, woken))
            }
        });
        self.report_stable(stable, None);
        step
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
        attempt: RequestAttempt<'_>,
        requirement: QuorumRequirement,
        on_newer: OnNewer,
        record: &Record,
        hinting: Hinting,
    ) -> Result<(ExchangeHandle<'_>, OwnerSet, Now), Unavailable> {
        let RequestAttempt {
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
        tally.count_holders(attempt.holders, attempt.readers);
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
        attempt: RequestAttempt<'_>,
        requirement: QuorumRequirement,
        on_newer: OnNewer,
        record: &Record,
    ) -> Result<ExchangeHandle<'_>, Unavailable> {
        // An owner that misses an intent gets a hint for the value that replaces it.
        let hinting = if record.is_intent() {
            Hinting::Disabled
        } else {
            Hinting::Enabled
        };
        let (handle, awaited, now) =
            self.begin_write_exchange(attempt, requirement, on_newer, record, hinting)?;
        let placement = attempt.placement;
        let submit = |position, node_id| {
            let recipient = Recipient {
                position,
                node_id,
                is_awaited: awaited.contains(position),
            };
            self.submit_write(&handle, attempt, on_newer.origin(), record, recipient, now)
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
        attempt: RequestAttempt<'_>,
        origin: Origin,
        record: &Record,
        recipient: Recipient,
        now: Now,
    ) {
        let Recipient {
            position,
            node_id,
            is_awaited,
        } = recipient;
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
}
