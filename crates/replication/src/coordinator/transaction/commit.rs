//! Commits a transaction: locks the changed keys, stores their intents, checks the other keys, and stores the decision.

use std::sync::Arc;

use futures_util::future::{BoxFuture, join, join3};

use super::{
    Dependency, DistributedTransaction, KeyChange, Observed, PROMISED_KEYS_MAX, Rewritten, Setback,
    TransactionKey, all_of,
    changed::Changed,
    in_waves,
    key_rounds::{Promise, Round},
};
use crate::{
    coordinator::{
        RequestError, Unavailable,
        request::PROMPT_RECORD,
        transaction::decisions::{Claim, RECORD_LIFE},
    },
    intent::{Decision, Intent, Outcome, TransactionId},
    key::Key,
    operation::{Projection, Substitute},
    patch::Patch,
    store::{NotCommitted, Record},
    telemetry::Op,
};

/// A check that runs after all intents are stored. If it returns `false`, the attempt ends with a conflict.
type Condition<'a> = Option<BoxFuture<'a, bool>>;

impl DistributedTransaction<'_> {
    /// Stores all changes or none, if all keys are still as they were read. `keys` has each key that was read, once. With a
    /// `condition`, a key must have a change.
    ///
    /// # Errors
    /// [`Setback`]
    pub async fn commit(
        &mut self,
        keys: Vec<TransactionKey>,
        condition: Condition<'_>,
    ) -> Result<(), Setback> {
        let (coordinator, began) = (self.coordinator, self.coordinator.context.clock.monotonic());
        let op = match keys.iter().any(|it| it.change.is_some()) {
            true => Op::Update,
            false => Op::Get,
        };
        let result = self.commit_keys(keys, condition).await;
        match &result {
            Ok(()) => {
                coordinator.context.count_ended(op, Ok(false), began);
            }
            Err(Setback::Failed(error)) => coordinator.context.count_ended(op, Err(error), began),
            Err(Setback::Leased | Setback::Conflict) => {}
        }
        result
    }

    /// Commits without rounds and intents, if this node is the only owner of all keys.
    fn commit_as_single_owner(&mut self, keys: &[TransactionKey]) -> Result<(), NotCommitted> {
        let first = keys.first().ok_or(NotCommitted::NeedsRounds)?;
        let owner = self
            .coordinator
            .fast_path
            .single_owner(&first.key, self.round_options());
        let after =
            (owner.ok_or(NotCommitted::NeedsRounds)?).commit(keys, Some(self.lease.holder.id))?;
        let changed = keys.iter().filter(|it| it.change.is_some());
        let rewritten = changed.map(|it| Rewritten {
            key: it.key.clone(),
            before: it.observed.version,
            after,
        });
        self.rewritten = rewritten.collect();
        Ok(())
    }

    async fn commit_keys(
        &mut self,
        keys: Vec<TransactionKey>,
        condition: Condition<'_>,
    ) -> Result<(), Setback> {
        for changed in keys.iter().filter(|it| it.change.is_some()) {
            let checked = self
                .coordinator
                .context
                .check_logs(&changed.key, self.round_options());
            checked.map_err(|error| Setback::Failed(error.into()))?;
        }
        let local = match condition {
            Some(_) => Err(NotCommitted::NeedsRounds),
            None => self.commit_as_single_owner(&keys),
        };
        match local {
            Ok(()) => return Ok(()),
            Err(NotCommitted::Conflict) => return Err(Setback::Conflict),
            Err(NotCommitted::OutOfMemory) => {
                return Err(Setback::Failed(Unavailable::OutOfMemory.into()));
            }
            Err(NotCommitted::NeedsRounds) => {}
        }
        let (mut changed, mut read, mut unused) = (Vec::new(), Vec::new(), Vec::new());
        for TransactionKey {
            key,
            observed,
            dependency,
            change,
        } in keys
        {
            if change.is_some() || observed.promise.is_some() {
                changed.push(Changed {
                    key,
                    observed,
                    dependency,
                    change,
                    intent: None,
                    base: None,
                    round: None,
                });
            } else if dependency != Dependency::None {
                read.push((key, observed));
            } else if observed.is_leased {
                unused.push(key);
            }
        }
        if condition.is_none()
            && let Some(placements) = self.placements_for_proposal(&changed, &read)
        {
            return self.propose(changed, &read, placements).await;
        }
        self.commit_in_rounds(changed, &read, condition).await?;
        // Checking or resolving has ended the other leases.
        self.leased = unused;
        Ok(())
    }

    /// Commits without a proposal.
    pub(super) async fn commit_in_rounds(
        &mut self,
        mut changed: Vec<Changed>,
        read: &[(Key, Observed)],
        condition: Condition<'_>,
    ) -> Result<(), Setback> {
        if changed.is_empty() {
            self.enter("transaction.check");
            self.confirm_copies(read).await?;
            return match read {
                // One read is atomic by itself.
                [(_, only)] if !only.is_leased => Ok(()),
                [(key, only)] if only.is_on_quorum => {
                    self.release_at_end(key);
                    Ok(())
                }
                _ => self.validate_reads(read).await,
            };
        }
        self.leased.extend(
            changed
                .iter()
                .filter(|it| !it.observed.is_leased)
                .map(|it| it.key.clone()),
        );
        let claim = self.claim_decision_record(&changed).await?;
        let mut decision = match changed.len() <= PROMISED_KEYS_MAX {
            true => self.lock_and_store(&mut changed, read, &claim).await,
            false => self.store_and_validate(&mut changed, read, &claim).await,
        };
        if let Some(condition) = condition.filter(|_| decision.is_ok())
            && !condition.await
        {
            decision = Err(Setback::Conflict);
        }
        self.decide_and_resolve(changed, claim, decision).await
    }

    fn release_at_end(&self, key: &Key) {
        self.lease_of(Round::Release)
            .into_iter()
            .for_each(|it| self.coordinator.updates.release(key, it));
    }

    pub(super) async fn claim_decision_record(
        &self,
        changed: &[Changed],
    ) -> Result<Claim, Setback> {
        let coordinator = self.coordinator;
        let locations = coordinator.decision_locations(changed.iter().map(|it| &it.key));
        Ok(coordinator
            .claim_record(
                &coordinator.decision_records,
                &locations,
                self.options.timeout,
            )
            .await?)
    }

    async fn validate_reads(&self, read: &[(Key, Observed)]) -> Result<(), Setback> {
        let others = Vec::from_iter(read.iter().filter(|it| it.1.copy.is_none()));
        let validate = |index: usize| self.validate_read(&others[index].0, &others[index].1);
        let (others, copies) = join(
            in_waves(0..others.len(), |_| 0, validate),
            self.confirm_copies(read),
        )
        .await;
        all_of(others).and(copies)
    }

    /// Locks the changed keys. The transaction takes effect when all locks and reads are complete. Only then does it store the
    /// intents and check the other keys. Returns the promise for the decision record.
    async fn lock_and_store(
        &mut self,
        changed: &mut [Changed],
        read: &[(Key, Observed)],
        claim: &Claim,
    ) -> Result<Promise, Setback> {
        self.enter("transaction.lock");
        let this = &*self;
        let locks = in_waves(changed.iter_mut(), |_| 0, |it| this.prepare(it));
        let (locks, copies) = join(locks, this.confirm_copies(read)).await;
        all_of(locks).and(copies)?;
        self.enter("transaction.store");
        let this = &*self;
        let decision = this.prepare_decision(claim);
        let intents = in_waves(
            changed.iter_mut(),
            |it| it.bytes(),
            |it| this.store_intent(it, claim.id),
        );
        let (intents, reads, decision) = join3(intents, this.validate_reads(read), decision).await;
        all_of(intents).and(reads).and(decision)
    }

    /// Stores the intents in parts, and then validates all keys. Returns the promise for the decision record.
    async fn store_and_validate(
        &mut self,
        changed: &mut [Changed],
        read: &[(Key, Observed)],
        claim: &Claim,
    ) -> Result<Promise, Setback> {
        self.enter("transaction.store");
        let this = &*self;
        this.confirm_copies(read).await?;
        let mut decision = None;
        for some in changed.chunks_mut(PROMISED_KEYS_MAX) {
            let keys = in_waves(some.iter_mut(), |_| 0, |it| this.prepare(it));
            let prepared = match decision {
                Some(_) => keys.await,
                None => {
                    let (prepared, promise) = join(keys, this.prepare_decision(claim)).await;
                    decision = Some(promise?);
                    prepared
                }
            };
            all_of(prepared)?;
            all_of(
                in_waves(
                    some.iter_mut(),
                    |it| it.bytes(),
                    |it| this.store_intent(it, claim.id),
                )
                .await,
            )?;
        }
        self.enter("transaction.validate");
        self.validate(changed, read).await?;
        decision.ok_or(Setback::Conflict)
    }

    /// Commits if `decision` has the promise for the decision record, and resolves the intents in any case.
    pub(super) async fn decide_and_resolve(
        &mut self,
        mut changed: Vec<Changed>,
        claim: Claim,
        decision: Result<Promise, Setback>,
    ) -> Result<(), Setback> {
        // Only the coordinator can commit, so it aborts without a decision.
        let outcome = match &decision {
            Ok(promise) => {
                self.enter("transaction.commit");
                self.store_decision(claim.id, promise).await?
            }
            Err(_) => Outcome::Aborted,
        };
        self.is_out_of_memory =
            decision.as_ref().err() == Some(&Setback::Failed(Unavailable::OutOfMemory.into()));
        self.enter("transaction.resolve");
        if outcome == Outcome::Committed {
            self.resolve_committed(changed, claim).await;
            return Ok(());
        }
        let is_resolved = self.resolve_all(&mut changed, claim.id, outcome).await;
        if is_resolved {
            claim.reuse();
        }
        decision.and(match outcome {
            Outcome::Committed => Ok(()),
            Outcome::Aborted | Outcome::Lost => Err(Setback::Conflict),
        })
    }

    /// Gets the promise for the decision record. Fails if the record is missing, or if another node has aborted the transaction.
    pub(super) async fn prepare_decision(&self, claim: &Claim) -> Result<Promise, Setback> {
        let key = claim.id.decision_key();
        let mut promise = self
            .ask(&key, Round::PrepareDecision, PROMPT_RECORD)
            .await?;
        self.fetch(&key, &mut promise).await?;
        let stored = promise
            .record()
            .and_then(Record::value)
            .and_then(Decision::decode);
        match Decision::outcome_of(stored, claim.id.number) {
            None => Ok(promise),
            Some(Outcome::Lost) => {
                claim.note_missing();
                Err(Setback::Conflict)
            }
            Some(_) => Err(Setback::Conflict),
        }
    }

    /// Gets a promise for a key, unless its read has one, and checks that the key has not changed.
    async fn prepare(&self, changed: &mut Changed) -> Result<(), Setback> {
        let key = &changed.key;
        let mut promise = match (
            changed.observed.promise.take(),
            changed
                .observed
                .record
                .take()
                .map(|it| *it)
                .or_else(|| changed.observed.copy.take()?.record),
        ) {
            (Some(promise), _) => *promise,
            (None, Some(record)) => {
                let mut promise = self.ask(key, Round::Lock, Projection::Version).await?;
                promise.supply(record);
                promise
            }
            (None, None) => self.ask(key, Round::Lock, PROMPT_RECORD).await?,
        };
        if changed.fits(&promise) && !self.may_patch_blindly(changed, &promise) {
            self.fetch(key, &mut promise).await?;
        }
        if !changed.fits(&promise) {
            // The other version may be on one owner only. The next attempt must read it.
            Box::pin(self.rewrite_once(key, None)).await?;
            return Err(Setback::Conflict);
        }
        changed.observed.promise = Some(Box::new(promise));
        Ok(())
    }

    /// Whether the owners can build the intent from their large value, which this node then need not fetch.
    fn may_patch_blindly(&self, changed: &Changed, promise: &Promise) -> bool {
        let is_small = |it: &KeyChange| {
            it.content
                .as_ref()
                .is_none_or(|(value, _)| value.flat().is_some())
        };
        promise.record().is_none()
            && promise.outline().is_some()
            && promise.is_on_quorum
            && changed.change.as_ref().is_some_and(is_small)
            && !self.coordinator.context.is_owner(&promise.placement)
    }

    async fn store_intent(&self, changed: &mut Changed, id: TransactionId) -> Result<(), Setback> {
        let promise = changed.observed.promise.take().ok_or(Setback::Conflict)?;
        let (old, replaced) = (promise.record(), promise.newest.version());
        let old_content = old.and_then(|it| Some((it.value()?.clone(), it.expires_at)));
        let outline = promise.outline().filter(|_| old.is_none());
        let change = changed.change.get_or_insert_with(|| KeyChange {
            content: old_content.clone(),
            keeps_expiry: false,
            is_rewrite: true,
        });
        change.adopt_expiry(
            old.and_then(|it| it.expires_at)
                .or(outline.and_then(|it| it.expires_at)),
        );
        let new = change.content.as_ref();
        let value = Intent::build(id, old_content.as_ref(), new);
        let intent = Record::of_content(promise.ballot, Some((value, None)));
        changed.intent = Some((promise.ballot, replaced));
        changed.round = Some((promise.placement.clone(), promise.receipts.clone()));
        if let (Some(outline), Some(base)) = (outline, replaced) {
            let changes = outline.changes_to_intent(id, new).into();
            let patch = Arc::new(Substitute::BarePatch(Patch { base, changes }));
            return self
                .accept_as(&changed.key, &promise, &intent, Some(patch))
                .await;
        }
        self.accept(&changed.key, &promise, &intent, old).await?;
        let stays_large = new.is_some_and(|it| it.0.tree().is_some());
        changed.base = stays_large.then_some(intent);
        Ok(())
    }

    /// Checks that each changed key still has its intent, and that each other key is as it was read. All intents are stored,
    /// so the transaction takes effect when this begins.
    async fn validate(&self, changed: &[Changed], read: &[(Key, Observed)]) -> Result<(), Setback> {
        let intents = in_waves(changed, |_| 0, |it| self.validate_intent(it));
        let (intents, reads) = join(intents, self.validate_reads(read)).await;
        all_of(intents).and(reads)
    }

    async fn validate_intent(&self, changed: &Changed) -> Result<(), Setback> {
        let answer = self
            .ask(&changed.key, Round::Lease, Projection::Version)
            .await?;
        if !changed
            .intent
            .is_some_and(|(version, _)| answer.has(version))
        {
            return Err(Setback::Conflict);
        }
        Ok(())
    }

    /// Commits the transaction, unless another node has aborted it.
    async fn store_decision(
        &self,
        id: TransactionId,
        promise: &Promise,
    ) -> Result<Outcome, Setback> {
        let decision = Decision {
            number: id.number,
            is_committed: true,
        };
        let content = (decision.encode(), Some(promise.ballot.expiry(RECORD_LIFE)));
        let record = Record::of_content(promise.ballot, Some(content));
        if self
            .accept(&id.decision_key(), promise, &record, None)
            .await
            .is_ok()
        {
            return Ok(Outcome::Committed);
        }
        let context = &self.coordinator.context;
        let until = context.clock.monotonic() + context.outcome_timeout();
        match Box::pin(self.coordinator.decide(id, true, until)).await {
            Ok(outcome @ (Outcome::Committed | Outcome::Aborted)) => Ok(outcome),
            Ok(Outcome::Lost) | Err(_) => Err(Setback::Failed(RequestError::Unknown {
                stored: 0,
                needed: 1,
            })),
        }
    }
}
