//! Commits a transaction: stores an intent for each changed key, validates all keys, stores the decision, and resolves the
//! intents.

use std::sync::Arc;

use futures_util::future::join;

use super::{
    Dependency, KeyChange, Observed, PROMISED_KEYS_MAX, Rewritten, Setback, Transaction,
    TransactionKey, all_of, in_waves,
    key_rounds::{Promise, Round},
};
use crate::{
    coordinator::{PROMPT_RECORD, RequestError, Unavailable, decisions::RECORD_LIFE},
    intent::{Content, Decision, Intent, Outcome, TransactionId},
    key::Key,
    operation::{Projection, Substitute},
    patch::Patch,
    store::{NotCommitted, Record},
    telemetry::Op,
    version::Version,
};

/// A key that the transaction changes.
struct Changed {
    key: Key,
    observed: Observed,
    dependency: Dependency,
    /// `None` if the key only has a promise. It then gets its old value again.
    change: Option<KeyChange>,
    /// Set before the intent is sent: its version, and that of the record that it replaces.
    intent: Option<(Version, Option<Version>)>,
    /// The intent, if the new value can be sent as a patch of it.
    base: Option<Record>,
}

impl Changed {
    fn content(&self) -> Option<&Content> {
        self.change.as_ref()?.content.as_ref()
    }

    /// An estimate of the bytes that one round sends or copies for the key.
    fn bytes(&self) -> usize {
        let old = self.observed.promise.as_ref().and_then(|it| it.record());
        old.map_or(0, Record::payload_bytes) + self.content().map_or(0, |it| it.0.size())
    }

    /// Whether the change is still right for what the prepare round has found.
    fn fits(&self, found: &Promise) -> bool {
        let read = &self.observed;
        let is_same = found.newest.version() == read.version;
        match (read.has_value, found.has_value()) {
            _ if found.is_intent() => false,
            (true, true) => is_same || self.dependency < Dependency::Version,
            // The value has expired or was evicted. Other clients may have seen that, so it must not return.
            (true, false) => is_same && self.change.as_ref().is_some_and(|it| it.content.is_none()),
            // The value has expired by the clock of this node.
            (false, true) => is_same && !read.may_be_evicted,
            (false, false) => {
                found.newest.version() <= read.version || self.dependency < Dependency::Version
            }
        }
    }
}

impl Transaction<'_> {
    /// Stores all changes or none, if all keys are still as they were read. `keys` has each key that was read, once.
    ///
    /// # Errors
    /// [`Setback`]
    pub async fn commit(&mut self, keys: Vec<TransactionKey>) -> Result<(), Setback> {
        let (coordinator, began) = (self.coordinator, self.coordinator.clock.monotonic());
        let op = match keys.iter().any(|it| it.change.is_some()) {
            true => Op::Update,
            false => Op::Get,
        };
        let result = self.commit_keys(keys).await;
        match &result {
            Ok(()) => coordinator.count_ended(op, Ok(false), began),
            Err(Setback::Failed(error)) => coordinator.count_ended(op, Err(error), began),
            Err(Setback::Leased | Setback::Conflict) => {}
        }
        result
    }

    async fn commit_keys(&mut self, keys: Vec<TransactionKey>) -> Result<(), Setback> {
        match self.commit_locally(&keys) {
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
                self.leased
                    .extend((!observed.is_leased).then(|| key.clone()));
                changed.push(Changed {
                    key,
                    observed,
                    dependency,
                    change,
                    intent: None,
                    base: None,
                });
            } else if dependency != Dependency::None {
                read.push((key, observed));
            } else if observed.is_leased {
                unused.push(key);
            }
        }
        match (&changed[..], &read[..]) {
            // One read is atomic by itself.
            ([], [(_, only)]) if only.is_on_quorum => return Ok(()),
            ([], _) => self.validate_reads(&read).await?,
            _ => self.commit_changes(&mut changed, &read).await?,
        }
        // Validating or resolving has ended the other leases.
        self.leased = unused;
        Ok(())
    }

    async fn validate_reads(&self, read: &[(Key, Observed)]) -> Result<(), Setback> {
        let validate = |index: usize| self.validate_read(&read[index].0, &read[index].1);
        all_of(in_waves(0..read.len(), |_| 0, validate).await).map(drop)
    }

    async fn commit_changes(
        &mut self,
        changed: &mut [Changed],
        read: &[(Key, Observed)],
    ) -> Result<(), Setback> {
        let claim = self
            .coordinator
            .claim_decision_record(self.options.timeout)
            .await?;
        let id = claim.id;
        let mut decision = None;
        let validated = match self.store_intents(changed, id, &mut decision).await {
            Ok(()) => self.validate(changed, read).await,
            Err(setback) => Err(setback),
        };
        // Only the coordinator can commit, so it aborts without a decision.
        let outcome = match (&validated, &decision) {
            (Ok(()), Some(promise)) => self.store_decision(id, promise).await?,
            _ => Outcome::Aborted,
        };
        self.is_out_of_memory = validated == Err(Setback::Failed(Unavailable::OutOfMemory.into()));
        let is_resolved = self.resolve_all(changed, id, outcome).await;
        if is_resolved && decision.is_some() {
            claim.reuse();
        }
        validated.and(match outcome {
            Outcome::Committed => Ok(()),
            Outcome::Aborted | Outcome::Lost => Err(Setback::Conflict),
        })
    }

    /// Prepares the keys and stores their intents. Sets `decision` to the promise for the decision record.
    async fn store_intents(
        &self,
        changed: &mut [Changed],
        id: TransactionId,
        decision: &mut Option<Promise>,
    ) -> Result<(), Setback> {
        for some in changed.chunks_mut(PROMISED_KEYS_MAX) {
            let keys = in_waves(some.iter_mut(), |_| 0, |it| self.prepare(it));
            let prepared = match decision {
                Some(_) => keys.await,
                None => {
                    let (prepared, promise) = join(keys, self.prepare_decision(id)).await;
                    *decision = Some(promise?);
                    prepared
                }
            };
            all_of(prepared)?;
            all_of(
                in_waves(
                    some.iter_mut(),
                    |it| it.bytes(),
                    |it| self.store_intent(it, id),
                )
                .await,
            )?;
        }
        Ok(())
    }

    /// An intent without a decision record would delete its key, so this fails if the record is missing.
    async fn prepare_decision(&self, id: TransactionId) -> Result<Promise, Setback> {
        let key = id.decision_key();
        let mut promise = self
            .ask(&key, Round::PrepareDecision, PROMPT_RECORD)
            .await?;
        self.fetch(&key, &mut promise).await?;
        let stored = promise
            .record()
            .and_then(Record::value)
            .and_then(Decision::decode);
        match Decision::outcome_of(stored, id.number) {
            None => Ok(promise),
            Some(_) => Err(Setback::Conflict),
        }
    }

    /// Gets a promise for a key, unless its read has one, and checks that the key has not changed.
    async fn prepare(&self, changed: &mut Changed) -> Result<(), Setback> {
        let key = &changed.key;
        let mut promise = match (
            changed.observed.promise.take(),
            changed.observed.record.take(),
        ) {
            (Some(promise), _) => *promise,
            (None, Some(record)) => {
                let mut promise = self.ask(key, Round::Prepare, Projection::Version).await?;
                promise.supply(*record);
                promise
            }
            (None, None) => self.ask(key, Round::Prepare, PROMPT_RECORD).await?,
        };
        if changed.fits(&promise) && !self.may_patch_blindly(changed, &promise) {
            self.fetch(key, &mut promise).await?;
        }
        if !changed.fits(&promise) {
            // The other version may be on one owner only. The next attempt must read it.
            Box::pin(self.rewrite(key, None)).await?;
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
            && !self.coordinator.is_owner(&promise.placement)
    }

    async fn store_intent(&self, changed: &mut Changed, id: TransactionId) -> Result<(), Setback> {
        let promise = changed.observed.promise.take().ok_or(Setback::Conflict)?;
        let (old, replaced) = (promise.record(), promise.newest.version());
        let old_content = old.and_then(|it| Some((it.value()?.clone(), it.expires_at)));
        let outline = promise.outline().filter(|_| old.is_none());
        let change = changed.change.get_or_insert_with(|| KeyChange {
            content: old_content.clone(),
            keeps_expiry: false,
        });
        change.adopt_expiry(
            old.and_then(|it| it.expires_at)
                .or(outline.and_then(|it| it.expires_at)),
        );
        let new = change.content.as_ref();
        let value = Intent::build(id, old_content.as_ref(), new);
        let intent = Record::of_content(promise.ballot, Some((value, None)));
        changed.intent = Some((promise.ballot, replaced));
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
    async fn validate(
        &self,
        changed: &mut [Changed],
        read: &[(Key, Observed)],
    ) -> Result<(), Setback> {
        let round = match changed.len() {
            ..=PROMISED_KEYS_MAX => Round::Prepare,
            _ => Round::Lease,
        };
        let intents = in_waves(
            changed.iter_mut(),
            |_| 0,
            |it| self.validate_intent(it, round),
        );
        let (intents, reads) = join(intents, self.validate_reads(read)).await;
        all_of(intents).and(reads)
    }

    async fn validate_intent(&self, changed: &mut Changed, round: Round) -> Result<(), Setback> {
        let answer = self.ask(&changed.key, round, Projection::Version).await?;
        if !changed
            .intent
            .is_some_and(|(version, _)| answer.has(version))
        {
            return Err(Setback::Conflict);
        }
        changed.observed.promise = (round == Round::Prepare).then(|| Box::new(answer));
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
        match Box::pin(
            self.coordinator
                .decide(id, true, self.round_options().deadline),
        )
        .await
        {
            Ok(outcome @ (Outcome::Committed | Outcome::Aborted)) => Ok(outcome),
            Ok(Outcome::Lost) | Err(_) => Err(Setback::Failed(RequestError::Unknown {
                stored: 0,
                needed: 1,
            })),
        }
    }

    /// Resolves all intents that were sent. Returns whether none is left.
    async fn resolve_all(
        &mut self,
        changed: &mut [Changed],
        id: TransactionId,
        outcome: Outcome,
    ) -> bool {
        let this = &*self;
        let sent = changed.iter_mut().filter(|it| it.intent.is_some());
        let results = in_waves(
            Vec::from_iter(sent),
            |it| it.bytes(),
            |it| this.resolve(it, (id, outcome)),
        )
        .await;
        let is_resolved = results.iter().all(Result::is_ok);
        self.rewritten = results.into_iter().flatten().flatten().collect();
        is_resolved
    }

    /// Resolves one intent. Returns the key's new version, unless another write has replaced the intent.
    async fn resolve(
        &self,
        changed: &mut Changed,
        (id, outcome): (TransactionId, Outcome),
    ) -> Result<Option<Rewritten>, Setback> {
        let (key, (version, before)) = (&changed.key, changed.intent.unwrap_or_default());
        let rewritten = |after| Rewritten {
            key: key.clone(),
            before,
            after,
        };
        if outcome == Outcome::Committed {
            let promise = match changed.observed.promise.take() {
                Some(promise) => Some(*promise),
                None => Box::pin(self.ask(key, Round::Prepare, Projection::Version))
                    .await
                    .ok(),
            };
            if let Some(promise) = promise.filter(|it| it.has(version)) {
                let record = Record::of_content(promise.ballot, changed.content().cloned());
                if self
                    .accept(key, &promise, &record, changed.base.as_ref())
                    .await
                    .is_ok()
                {
                    return Ok(Some(rewritten(promise.ballot)));
                }
            }
        }
        let (found, after) = Box::pin(self.rewrite(key, Some((id, outcome)))).await?;
        Ok(after
            .filter(|_| found == Some(version) || found == before)
            .map(rewritten))
    }
}
