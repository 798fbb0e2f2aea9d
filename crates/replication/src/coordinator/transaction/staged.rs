//! Commits a transaction in steps, so that a flush can delete further keys between the intents and the decision.

use super::{
    Dependency, DistributedTransaction, KeyChange, Locking, Need, PROMISED_KEYS_MAX, Setback,
    TransactionKey,
    changed::Changed,
    commit::{SortedKeys, sort_keys},
    decisions::Claim,
    key_rounds::Promise,
};
use crate::{clock::Monotonic, key::Key, telemetry::Op};

/// A transaction that has stored its intents, and has no decision yet.
#[must_use = "its keys stay blocked until it is committed or aborted"]
pub struct Staged {
    keys: SortedKeys,
    claim: Claim,
    /// The promise for the decision record.
    decision: Promise,
    began: Monotonic,
}

impl DistributedTransaction<'_> {
    /// The first part of [`Self::commit`]: stores the intents, even if this node is the only owner. At least one key must have
    /// a change.
    ///
    /// # Errors
    /// [`Setback`]. The transaction is aborted.
    pub async fn stage(&mut self, keys: Vec<TransactionKey>) -> Result<Staged, Setback> {
        let began = self.coordinator.context.clock.monotonic();
        let staged = self.stage_keys(keys, began).await;
        if let Err(setback) = &staged {
            self.count_setback(Op::Update, setback, began);
        }
        staged
    }

    async fn stage_keys(
        &mut self,
        keys: Vec<TransactionKey>,
        began: Monotonic,
    ) -> Result<Staged, Setback> {
        self.check_logs(&keys)?;
        let mut keys = sort_keys(keys);
        self.note_leases(&keys.changed);
        let claim = self.claim_decision_record(&keys.changed).await?;
        let stored = self.store_in_parts(&mut keys.changed, &keys.read, &claim);
        match stored.await {
            Ok(decision) => Ok(Staged {
                keys,
                claim,
                decision,
                began,
            }),
            Err(setback) => {
                let aborted = self.decide_and_resolve(keys.changed, claim, Err(setback.clone()));
                aborted.await.and(Err(setback))
            }
        }
    }

    /// Stores intents that delete keys which the transaction has not used. Returns those that have a value.
    ///
    /// # Errors
    /// [`Setback`]. The caller must abort the transaction.
    pub async fn stage_deletes(
        &mut self,
        staged: &mut Staged,
        keys: &[Key],
    ) -> Result<Vec<Key>, Setback> {
        let (changed, mut deleted) = (&mut staged.keys.changed, Vec::new());
        for some in keys.chunks(PROMISED_KEYS_MAX) {
            let read_of = |key: &Key| (key.clone(), Need::Presence, Locking::Lease);
            let reads = Vec::from_iter(some.iter().map(read_of));
            let first = changed.len();
            for (key, (observed, _)) in some.iter().zip(self.read(&reads).await?) {
                deleted.extend(observed.has_value.then(|| key.clone()));
                let change = KeyChange {
                    content: None,
                    keeps_expiry: false,
                    is_rewrite: !observed.has_value,
                };
                changed.push(Changed::from(TransactionKey {
                    key: key.clone(),
                    observed,
                    dependency: Dependency::Presence,
                    change: Some(change),
                }));
            }
            let added = &mut changed[first..];
            self.lock_all(added).await?;
            self.store_intents(added, staged.claim.id).await?;
        }
        Ok(deleted)
    }

    /// The rest of [`Self::commit`]: validates all keys, and stores the decision.
    ///
    /// # Errors
    /// [`Setback`]
    pub async fn commit_staged(&mut self, staged: Staged) -> Result<(), Setback> {
        let (context, keys) = (&self.coordinator.context, staged.keys);
        self.enter("transaction.validate");
        let validated = self.validate(&keys.changed, &keys.read).await;
        let decision = validated.map(|()| staged.decision);
        let result = self
            .decide_and_resolve(keys.changed, staged.claim, decision)
            .await;
        match &result {
            Ok(()) => {
                self.leased = keys.unused;
                context.count_ended(Op::Update, Ok(false), staged.began);
            }
            Err(setback) => self.count_setback(Op::Update, setback, staged.began),
        }
        result
    }

    /// Restores the old values.
    pub async fn abort_staged(&mut self, staged: Staged) {
        let _aborted = self
            .decide_and_resolve(staged.keys.changed, staged.claim, Err(Setback::Conflict))
            .await;
    }
}
