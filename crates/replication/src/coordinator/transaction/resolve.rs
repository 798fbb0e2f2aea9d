//! Replaces the intents of a decided transaction by their values.
//!
//! The version of an intent is the [predecessor](crate::version::Version::predecessor) of a ballot. Once a write
//! quorum has the intent, that ballot needs no prepare round. After a commit, the coordinator stores its own copies, and
//! replies without waiting for its peers.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::join_all};

use super::{
    DistributedTransaction, PROMISED_KEYS_MAX, Rewritten, Setback, WAVE_BYTES_MAX,
    changed::Changed, in_waves, key_rounds::Round,
};
use crate::{
    coordinator::{
        BATCH_KEYS_MAX,
        context::RequestAttempt,
        quorum::{OnNewer, WriteOutcome},
        transaction::{TransactionCoordinator, decisions::Claim},
        update::accept::Accept,
    },
    intent::{Outcome, TransactionId},
    operation::{Projection, Substitute},
    patch::{DELTA_VALUE_BYTES_MIN, Patch},
    receipts::ReceiptList,
    store::{Record, Value},
    workers::yield_to_ready_tasks,
};

impl TransactionCoordinator {
    /// Whether a committed transaction still replaces its intents in the background.
    pub(in crate::coordinator) fn is_resolving(&self) -> bool {
        self.resolving.load(Ordering::Acquire) > 0
    }
}

impl DistributedTransaction<'_> {
    /// Resolves the intents of a committed transaction, in the background unless they are many or large.
    pub(super) async fn resolve_committed(&mut self, changed: Vec<Changed>, claim: Claim) {
        let mut accepts = Vec::with_capacity(changed.len());
        for it in changed {
            let before = it.intent.and_then(|(_, before)| before);
            let is_rewrite = it.change.as_ref().is_some_and(|it| it.is_rewrite);
            let mark_millis = it.observed.mark_millis;
            accepts.extend(self.resolving_accept(it).inspect(|accept| {
                if is_rewrite {
                    let (key, after) = (accept.key.hash(), accept.record.version);
                    (self.coordinator.context.rewrites).record(key, after, before, mark_millis);
                }
                self.rewritten.push(Rewritten {
                    key: accept.key.clone(),
                    before,
                    after: accept.record.version,
                });
            }));
        }
        let is_small = accepts.len() <= PROMISED_KEYS_MAX
            && accepts.iter().map(sent_bytes).sum::<usize>() <= WAVE_BYTES_MAX
            && !accepts.iter().any(|it| self.needs_transfer(it));
        let Some(coordinator) = self.coordinator.weak_self.upgrade().filter(|_| is_small) else {
            return self.resolve_by(&accepts, claim).await;
        };
        coordinator.resolving.fetch_add(1, Ordering::AcqRel);
        let (options, lease, step) = (self.options, self.lease, self.step.take());
        let mut resolving = Box::pin(async move {
            let mut transaction = coordinator.begin_transaction(options, None);
            (transaction.lease, transaction.step) = (lease, step);
            transaction.resolve_by(&accepts, claim).await;
            coordinator.resolving.fetch_sub(1, Ordering::AcqRel);
        });
        // The first poll stores this node's copies, and queues the others before any later request of the client.
        if (&mut resolving).now_or_never().is_none() {
            self.coordinator
                .context
                .workers
                .spawn_on_current("resolving", resolving);
        }
    }

    /// What replaces the intent of a key.
    fn resolving_accept(&self, changed: Changed) -> Option<Accept> {
        let (key, (intent, _), (placement, list)) = (changed.key, changed.intent?, changed.round?);
        let record = Record::of_content(intent.successor(), changed.change?.content);
        let substitute = match (&changed.base, record.value().and_then(Value::flat)) {
            (Some(base), _) => self
                .coordinator
                .context
                .substitute_for(&key, &placement, base, &record),
            (None, Some(bytes)) if bytes.len() >= DELTA_VALUE_BYTES_MIN => {
                Some(Arc::new(Substitute::Delta(Patch {
                    base: intent,
                    changes: Bytes::new(),
                })))
            }
            (None, _) => None,
        };
        let receipts = list.map(|it| {
            Arc::new(ReceiptList {
                ballot: record.version,
                ..Arc::unwrap_or_clone(it)
            })
        });
        Some(Accept {
            key,
            placement,
            record,
            substitute,
            receipts,
            base: None,
        })
    }

    /// Whether owners must fetch the value.
    fn needs_transfer(&self, accept: &Accept) -> bool {
        accept.substitute.is_none()
            && self
                .coordinator
                .context
                .staging
                .large_tree(&accept.record)
                .is_some()
    }

    /// Runs the accept rounds, and both rounds for each key where that fails. Then reuses the decision record.
    async fn resolve_by(&mut self, accepts: &[Accept], claim: Claim) {
        let (mut failed, mut rest) = (Vec::new(), accepts);
        while !rest.is_empty() {
            let (mut wave, mut bytes) = (Vec::new(), 0);
            while wave.len() < PROMISED_KEYS_MAX / BATCH_KEYS_MAX
                && bytes <= WAVE_BYTES_MAX
                && !rest.is_empty()
            {
                let fitting = rest.iter().take(BATCH_KEYS_MAX).take_while(|it| {
                    bytes += sent_bytes(it);
                    bytes <= WAVE_BYTES_MAX && !self.needs_transfer(it)
                });
                wave.extend(rest.split_off(..fitting.count().max(1)));
            }
            failed.extend(
                join_all(wave.into_iter().map(|batch| self.resolve_batch(batch)))
                    .await
                    .into_iter()
                    .flatten(),
            );
            if !rest.is_empty() {
                yield_to_ready_tasks().await;
            }
        }
        // In the background, the transaction does not know its leases yet. It must release them if it waits.
        if !failed.is_empty() && self.leased.is_empty() {
            self.leased = accepts.iter().map(|it| it.key.clone()).collect();
        }
        let own = (claim.id, Outcome::Committed);
        let rewritten = in_waves(
            0..failed.len(),
            |_| 0,
            |index| Box::pin(self.rewrite(&failed[index].key, own)),
        )
        .await;
        if rewritten.iter().all(Result::is_ok) {
            claim.reuse();
        }
    }

    /// Returns the accept rounds that have failed.
    async fn resolve_batch<'b>(&self, batch: &'b [Accept]) -> Vec<&'b Accept> {
        let (coordinator, options) = (self.coordinator, self.round_options());
        let results = match batch {
            [large] if self.needs_transfer(large) => {
                let recorder = self.round_recorder();
                let attempt = RequestAttempt {
                    receipts: large.receipts.as_ref(),
                    ..RequestAttempt::new(&large.placement, &large.key, options, &recorder)
                };
                let requirement = coordinator.context.requirement(
                    &large.placement,
                    options,
                    coordinator.context.policy.write_quorum,
                );
                Vec::from_iter(
                    Box::pin(coordinator.context.attempt_write(
                        attempt,
                        requirement,
                        OnNewer::Abort,
                        &large.record,
                    ))
                    .await,
                )
            }
            _ => coordinator.updates.accept_together(batch, options).await,
        };
        let is_stored = |index: usize| {
            results
                .get(index)
                .is_some_and(|it| it.outcome == Some(WriteOutcome::Acknowledged))
        };
        batch
            .iter()
            .enumerate()
            .filter(|it| !is_stored(it.0))
            .map(|it| it.1)
            .collect()
    }

    /// Resolves all intents that were sent. Returns whether none is left.
    pub(super) async fn resolve_all(
        &mut self,
        changed: &mut [Changed],
        id: TransactionId,
        outcome: Outcome,
    ) -> bool {
        let this = &*self;
        let sent = changed.iter_mut().filter(|it| it.intent.is_some());
        // A failure must not omit the later waves. Their intents would count as committed if the decision record is lost.
        let results = in_waves(
            Vec::from_iter(sent),
            |it| it.bytes(),
            |it| this.resolve(it, id, outcome).map(Ok),
        )
        .await;
        let results = Vec::from_iter(results.into_iter().flatten());
        let is_resolved = results.iter().all(Result::is_ok);
        self.rewritten = results.into_iter().flatten().flatten().collect();
        is_resolved
    }

    /// Resolves one intent. Returns the key's new version, unless another write has replaced the intent.
    async fn resolve(
        &self,
        changed: &mut Changed,
        id: TransactionId,
        outcome: Outcome,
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
        let (found, after) = Box::pin(self.rewrite(key, (id, outcome))).await?;
        let after = after.filter(|_| found == Some(version) || found == before);
        if let Some(after) = after.filter(|_| outcome == Outcome::Aborted) {
            let rewrites = &self.coordinator.context.rewrites;
            rewrites.record(key.hash(), after, before, changed.observed.mark_millis);
        }
        Ok(after.map(rewritten))
    }
}

fn sent_bytes(accept: &Accept) -> usize {
    accept
        .substitute
        .as_ref()
        .map_or(accept.record.payload_bytes(), |it| it.payload_bytes())
}
