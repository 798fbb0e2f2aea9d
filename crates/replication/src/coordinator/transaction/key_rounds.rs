//! The rounds of a transaction on one key: lease or prepare, and accept.

use std::sync::{Arc, atomic::Ordering};

use super::{DistributedTransaction, Setback};
use crate::{
    clock::Monotonic,
    coordinator::{
        RequestOptions, Unavailable,
        context::RequestAttempt,
        placement::Placement,
        quorum::{Newest, OnNewer, WriteOutcome},
        request::PROMPT_RECORD,
        update::rounds::PrepareResult,
    },
    intent::{Intent, Outcome, Outline, TransactionId},
    key::Key,
    operation::{Lease, Projection, Substitute},
    receipts::ReceiptList,
    store::{
        Holder, Record,
        lease_times::{LEASE_PATIENCE, LEASE_PAUSE},
    },
    update::{NotUpdated, UpdateError},
    version::Version,
};

/// What a round asks of the owners.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Round {
    Lease,
    /// A lease and a promise that locks the key for an intent. The intent has the predecessor of the ballot as its version.
    Lock,
    /// A lease and a promise that replace an intent. The transaction claims the key, because it cannot give it up.
    Prepare,
    /// A promise for a decision record, which needs no lease.
    PrepareDecision,
    /// The end of the lease.
    Release,
}

/// What the owners have answered in a round.
#[derive(Debug)]
pub(super) struct Answer {
    /// The promised version. Only a prepare round has promises.
    pub(super) ballot: Version,
    pub(super) placement: Placement,
    round: Round,
    pub(super) newest: Newest,
    /// Whether a write quorum holds the newest version.
    pub(super) is_on_quorum: bool,
    pub(super) needs_tombstone: bool,
    pub(super) mark_millis: u64,
    /// The receipt list that the accept round passes on.
    pub(super) receipts: Option<Arc<ReceiptList>>,
}

/// A promise of a cover of a key's owners, with the newest record that they have.
pub(super) type Promise = Answer;

impl Answer {
    /// Whether the key has a value for clients, or an intent.
    pub(super) fn has_value(&self) -> bool {
        matches!(self.newest, Newest::Value { .. }) && !self.newest.is_hidden()
    }

    /// The newest record, if it is a value that this node has.
    pub(super) const fn record(&self) -> Option<&Record> {
        match &self.newest {
            Newest::Value { record, .. } => record.as_ref(),
            _ => None,
        }
    }

    /// The outline of the newest value, if an owner has returned that instead.
    pub(super) fn outline(&self) -> Option<Outline> {
        match &self.newest {
            Newest::Value { function_reply, .. } => Outline::decode(function_reply.as_deref()?),
            _ => None,
        }
    }

    pub(super) fn is_intent(&self) -> bool {
        self.record().is_some_and(Record::is_intent)
            || self.outline().is_some_and(|it| it.is_intent)
    }

    /// Whether the newest record is the value or the intent with this version.
    pub(super) fn has(&self, version: Version) -> bool {
        self.has_value() && self.newest.version() == Some(version)
    }

    /// Supplies the record of the newest value, if the owners have returned only its version.
    pub(super) fn supply(&mut self, known: Record) {
        if let Newest::Value {
            version,
            record: record @ None,
            ..
        } = &mut self.newest
            && *version == known.version
        {
            *record = Some(known);
        }
    }
}

const LATE: UpdateError = UpdateError::NotApplied(NotUpdated::Late);

impl DistributedTransaction<'_> {
    pub(super) fn lease_of(&self, round: Round) -> Option<Lease> {
        Some(match round {
            Round::Lease => self.lease,
            Round::Lock => Lease {
                locks: true,
                ..self.lease
            },
            Round::Prepare => self.claiming_lease(),
            Round::PrepareDecision => return None,
            Round::Release => Lease {
                holder: Holder {
                    waiting_since: 0,
                    ..self.lease.holder
                },
                is_released: true,
                locks: false,
            },
        })
    }

    /// Runs a round until a cover of the owners has answered. `wanted` is what the transaction needs of the record.
    pub(super) async fn ask(
        &self,
        key: &Key,
        round: Round,
        wanted: Projection,
    ) -> Result<Answer, Setback> {
        let (coordinator, options) = (self.coordinator, self.round_options());
        let lease = self.lease_of(round);
        let not_sent = |unavailable: Unavailable| Setback::Failed(unavailable.into());

        for attempts in 1.. {
            let recorder = self.round_recorder();
            let placement = coordinator.context.placement(key).map_err(not_sent)?;
            let requirement = coordinator.updates.prepare_requirement(&placement);
            (coordinator
                .context
                .check_reachable(&placement, requirement, options)
                .await)
                .map_err(not_sent)?;
            let is_prepare = matches!(round, Round::Lock | Round::Prepare | Round::PrepareDecision);
            let ballot = is_prepare.then(|| match coordinator.context.has_receipts(&placement) {
                true => coordinator.context.next_version().to_ballot(),
                false => coordinator.context.next_version(),
            });
            let ballot = ballot.map(|it| {
                if round == Round::Lock {
                    it.predecessor()
                } else {
                    it
                }
            });
            let attempt = RequestAttempt {
                ballot: ballot.as_ref(),
                lease: lease.as_ref(),
                ..RequestAttempt::new(&placement, key, options, &recorder)
            };
            match coordinator
                .updates
                .prepare_round(attempt, requirement, wanted)
                .await?
            {
                PrepareResult::Promised(answers, receipts) => {
                    let is_spread =
                        !coordinator
                            .reads
                            .must_write_back(&placement, answers.holders, options);
                    return Ok(Answer {
                        ballot: ballot.unwrap_or_default(),
                        round,
                        receipts: receipts.map(Arc::new),
                        is_on_quorum: (is_spread || answers.newest.version().is_none())
                            && !answers.is_undecided,
                        needs_tombstone: answers.needs_tombstone,
                        mark_millis: answers.mark_millis,
                        newest: answers.newest,
                        placement,
                    });
                }
                PrepareResult::Leased if self.may_wait_for_lease(round, options.arrived) => {
                    coordinator.context.clock.sleep(LEASE_PAUSE).await;
                }
                PrepareResult::Leased => return Err(Setback::Leased),
                // The clock is behind, or an update is in progress. The lease keeps further updates out.
                PrepareResult::Refused(by) => {
                    coordinator.updates.raise_clock_above(by)?;
                    if attempts > 1 || !is_prepare {
                        coordinator.context.clock.sleep(LEASE_PAUSE).await;
                    }
                }
                PrepareResult::InDoubt if round == Round::Lease => self.settle(key).await?,
                PrepareResult::InDoubt => return Err(Setback::Conflict),
                PrepareResult::TombstonesFull => {
                    if !Box::pin(coordinator.context.await_tombstone_room(options.deadline)).await {
                        return Err(UpdateError::NotApplied(NotUpdated::TombstonesFull).into());
                    }
                }
                PrepareResult::Reconfigured => {
                    Box::pin(
                        coordinator
                            .context
                            .await_reconfiguration(&placement, attempts, options, &recorder),
                    )
                    .await;
                }
            }
            if coordinator.context.clock.monotonic() >= options.deadline {
                break;
            }
        }
        Err(LATE.into())
    }

    fn may_wait_for_lease(&self, round: Round, began: Monotonic) -> bool {
        self.waits_for_leases
            && round == Round::Lease
            && self.coordinator.context.clock.monotonic() < began + LEASE_PATIENCE
    }

    /// Gets the newest value from an owner, unless the answer has it.
    pub(super) async fn fetch(&self, key: &Key, answer: &mut Answer) -> Result<(), Setback> {
        if !matches!(answer.newest, Newest::Value { record: None, .. }) {
            return Ok(());
        }
        let (recorder, lease) = (self.round_recorder(), self.lease_of(answer.round));
        let attempt = RequestAttempt {
            ballot: (answer.round != Round::Lease).then_some(&answer.ballot),
            lease: lease.as_ref(),
            ..RequestAttempt::new(&answer.placement, key, self.round_options(), &recorder)
        };
        let fetched = Box::pin(
            self.coordinator
                .reads
                .record_of(attempt, answer.newest.clone()),
        )
        .await;
        fetched
            .record
            .into_iter()
            .for_each(|record| answer.supply(record));
        answer.record().map(|_| ()).ok_or(Setback::Conflict)
    }

    /// Settles a key under the transaction's lease. This resolves its intent by the decision record, if it has one.
    pub(super) async fn settle(&self, key: &Key) -> Result<(), Setback> {
        match Box::pin(self.coordinator.updates.settle_leased(
            key,
            self.round_options(),
            &self.claiming_lease(),
            self.trace(),
        ))
        .await
        {
            Ok(_) => Ok(()),
            Err(
                UpdateError::Unknown { .. } | UpdateError::NotApplied(NotUpdated::Contended { .. }),
            ) => Err(Setback::Conflict),
            Err(error) => Err(error.into()),
        }
    }

    /// Stores a record whose version is the ballot of `promise`. If the owners have a large `base`, they get a patch.
    pub(super) async fn accept(
        &self,
        key: &Key,
        promise: &Promise,
        record: &Record,
        base: Option<&Record>,
    ) -> Result<(), Setback> {
        let recorder = self.round_recorder();
        let attempt = RequestAttempt::new(&promise.placement, key, self.round_options(), &recorder);
        let patch = base.and_then(|base| self.coordinator.context.patch(attempt, base, record));
        self.accept_as(key, promise, record, patch).await
    }

    /// Like [`Self::accept`], with what the other owners get instead of the value. After an error, some owners may have
    /// stored the record.
    pub(super) async fn accept_as(
        &self,
        key: &Key,
        promise: &Promise,
        record: &Record,
        substitute: Option<Arc<Substitute>>,
    ) -> Result<(), Setback> {
        let (coordinator, options) = (self.coordinator, self.round_options());
        let recorder = self.round_recorder();
        let attempt = RequestAttempt {
            substitute: substitute.as_ref(),
            receipts: promise.receipts.as_ref(),
            ..RequestAttempt::new(&promise.placement, key, options, &recorder)
        };
        let requirement = coordinator.context.requirement(
            &promise.placement,
            options,
            coordinator.context.policy.write_quorum,
        );
        let written = coordinator
            .context
            .attempt_write(attempt, requirement, OnNewer::Abort, record)
            .await;
        let result = written.map_err(|unavailable| Setback::Failed(unavailable.into()))?;
        match result.outcome {
            Some(WriteOutcome::Acknowledged) => Ok(()),
            Some(WriteOutcome::Hopeless) if result.is_out_of_memory => {
                Err(Setback::Failed(Unavailable::OutOfMemory.into()))
            }
            Some(
                WriteOutcome::Superseded { .. }
                | WriteOutcome::Reconfigured
                | WriteOutcome::Hopeless,
            ) => Err(Setback::Conflict),
            Some(WriteOutcome::Open) | None => Err(LATE.into()),
        }
    }

    /// Ensures that a write quorum holds a record above any intent of this transaction. `own` is the id of these intents,
    /// and their outcome.
    ///
    /// This needs both rounds even if the intent has been replaced, because the newer record may be on one owner only.
    /// Returns the version that was found, and the new one unless another intent was found.
    pub(super) async fn rewrite(
        &self,
        key: &Key,
        own: (TransactionId, Outcome),
    ) -> Result<(Option<Version>, Option<Version>), Setback> {
        let RequestOptions { deadline, .. } = self.round_options();
        let clock = &self.coordinator.context.clock;
        loop {
            match self.rewrite_once(key, Some(own)).await {
                Err(Setback::Leased) if clock.monotonic() < deadline => {
                    // The holder may in turn wait for another key of this transaction, whose lease each try would renew.
                    if !self.has_waited.swap(true, Ordering::Relaxed) {
                        let updates = &self.coordinator.updates;
                        (self.leased.iter()).for_each(|it| updates.release(it, self.lease));
                    }
                    // Without a third owner, two transactions can each have the lease at one owner.
                    self.coordinator.updates.release(key, self.claiming_lease());
                    clock.sleep(LEASE_PAUSE).await;
                }
                Err(Setback::Conflict) if clock.monotonic() < deadline => {
                    clock.sleep(LEASE_PAUSE).await
                }
                result => return result,
            }
        }
    }

    /// One try of [`Self::rewrite`]. It releases no lease.
    pub(super) async fn rewrite_once(
        &self,
        key: &Key,
        own: Option<(TransactionId, Outcome)>,
    ) -> Result<(Option<Version>, Option<Version>), Setback> {
        let mut promise = self.ask(key, Round::Prepare, PROMPT_RECORD).await?;
        self.fetch(key, &mut promise).await?;
        let (found, version) = (promise.record(), promise.newest.version());
        let content = match (found.and_then(Record::value).and_then(Intent::of), own) {
            (None, _) => found.and_then(|it| Some((it.value()?.clone(), it.expires_at))),
            (Some(intent), Some((id, outcome))) if intent.id == id => intent.resolved(outcome),
            (Some(_), _) => return self.settle(key).await.map(|()| (version, None)),
        };
        let base = found.filter(|_| content.is_some());
        let record = match content {
            // A tombstone for each rejected key would only fill `tombstones.bytes_max`.
            None if self.is_out_of_memory => Record::ghost(promise.ballot),
            content => Record::of_content(promise.ballot, content),
        };
        self.accept(key, &promise, &record, base).await?;
        Ok((version, Some(promise.ballot)))
    }
}
