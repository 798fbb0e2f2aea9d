//! Frees the keys of a transaction or an update after its coordinator has failed.
//! `docs/internals/transactions.md` has the rules.

use futures_util::future::{BoxFuture, join_all};

use crate::{
    clock::Monotonic,
    coordinator::{
        context::{RequestAttempt, SETTLE_TIMEOUT},
        request::RequestOptions,
        transaction::TransactionCoordinator,
        update::rounds::RoundsOutcome,
    },
    intent::{Intent, Outcome},
    key::{Database, Key},
    store::Record,
    update::{NotUpdated, UpdateError},
};

/// Interval at which this node looks for promises and intents that are older than `ABANDONED_MILLIS`.
const SETTLE_INTERVAL: Monotonic = Monotonic::from_secs(1);
const ABANDONED_MILLIS: u64 = 3_000;
/// Maximum numbers of keys with promises and with intents that this node settles in one interval.
const PROMISES_MAX: usize = 256;
const INTENTS_MAX: usize = 8192;
/// Number of keys with intents that this node settles concurrently.
const CONCURRENT_INTENTS: usize = 64;

impl TransactionCoordinator {
    /// Resolves the intent that the prepare round of `attempt` has found. The owners have given their promises, so the
    /// leases of its transaction have expired, and this aborts the transaction unless it is decided.
    ///
    /// The caller must start again afterwards. If the decision record has been reused, the intent is outdated, and its old
    /// value may be wrong.
    ///
    /// The future is boxed because it runs updates itself.
    pub(in crate::coordinator) fn resolve_abandoned<'a>(
        &'a self,
        attempt: RequestAttempt<'a>,
        record: &'a Record,
    ) -> BoxFuture<'a, Result<RoundsOutcome, UpdateError>> {
        Box::pin(async move {
            let (Some(intent), Some(ballot)) =
                (record.value().and_then(Intent::of), attempt.ballot)
            else {
                return Ok(RoundsOutcome::NotStored);
            };
            let decided = self
                .decide(intent.id, false, attempt.options.deadline)
                .await;
            let outcome =
                decided.map_err(|_undecided| UpdateError::NotApplied(NotUpdated::Late))?;
            // Without its reply record, the origin of a forward reports an unknown outcome.
            let is_unknown = outcome == Outcome::Lost && Database::is_decision(attempt.key.bytes());
            let content = intent.resolved(outcome).filter(|_| !is_unknown);
            let resolved = Record::of_content(*ballot, content);
            let patch = self.context.patch(attempt, record, &resolved);
            let attempt = RequestAttempt {
                substitute: patch.as_ref(),
                ..attempt
            };
            if self.updates.accept_round(attempt, &resolved).await.is_err() {
                return Ok(RoundsOutcome::NotStored);
            }
            self.context.metrics.intents_resolved.inc();
            if outcome == Outcome::Lost {
                self.context.metrics.transaction_outcomes_lost.inc();
            }
            Ok(RoundsOutcome::Resolved)
        })
    }

    /// Settles keys with old promises or intents, because their coordinators have probably failed, and completes fences.
    /// Runs until the node stops.
    pub async fn settle_abandoned_keys(&self) {
        loop {
            self.context.clock.tick(SETTLE_INTERVAL).await;

            let now_millis = self.context.now_millis();
            let old = now_millis.saturating_sub(ABANDONED_MILLIS);
            let intents =
                self.in_full_slots(self.context.store.intents_older_than(old, INTENTS_MAX));
            for some in intents.chunks(CONCURRENT_INTENTS) {
                // If no key can be settled, the transaction is still running, or owners are unreachable.
                if !join_all(some.iter().map(|key| self.settle_in_background(key)))
                    .await
                    .contains(&true)
                {
                    break;
                }
            }
            self.updates.complete_fences().await;
            for key in self.in_full_slots(self.context.store.promises_older_than(old, PROMISES_MAX))
            {
                if self.settle_in_background(&key).await {
                    self.context.metrics.promises_settled.inc();
                }
            }
        }
    }

    /// The keys of which this node is a full owner. Other keys are left to their full owners.
    fn in_full_slots(&self, mut keys: Vec<Key>) -> Vec<Key> {
        let slots = self.context.map.snapshot.load();
        keys.retain(|key| slots.is_full(slots.slot(key)));
        keys
    }

    /// Returns whether the key was settled.
    async fn settle_in_background(&self, key: &Key) -> bool {
        let arrived = self.context.clock.monotonic();
        let options = RequestOptions::quorum(arrived, arrived + SETTLE_TIMEOUT);
        self.updates.settle(key, options).await.is_ok()
    }
}
