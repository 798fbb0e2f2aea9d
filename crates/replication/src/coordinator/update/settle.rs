//! Settles keys and completes fences. Both execute an empty update, after which an earlier write with an unknown outcome
//! has taken effect or never will.

use futures_util::future::join_all;

use crate::{
    clock::Monotonic,
    coordinator::{
        context::{SETTLE_TIMEOUT, recorder::Recorder},
        quorum::QuorumRule,
        read::{ReadPlan, SettlePolicy},
        request::{CommandResult, Consistency, Detail, RequestError, RequestOptions},
        update::UpdateCoordinator,
    },
    key::Key,
    operation::{Projection, QueuedUpdate},
    update::Update,
};

/// Pause before another attempt to settle a key if the outcome of the last one is unknown.
const SETTLE_PAUSE: Monotonic = Monotonic::from_millis(10);

/// Numbers of fences that the node completes in one pass in the background, and concurrently.
const PASS_FENCES_MAX: usize = 8192;
const CONCURRENT_FENCES: usize = 64;

impl UpdateCoordinator {
    /// Settles a key if all its owners answer, and returns whether it succeeded. Without one of them, the others might not
    /// be able to tell that the value is current, and would delete it.
    ///
    /// A node that is about to evict leaves a key alone if a quorum finds its value. It has probably evicted this value,
    /// and settling would store it again. This does not apply if the store protects the value, because all owners need it.
    pub async fn settle_on_all(&self, key: Key, is_protected: bool) -> bool {
        let arrived = self.context.clock.monotonic();
        let quorum = RequestOptions::quorum(arrived, arrived + SETTLE_TIMEOUT);
        let recorder = Recorder::off(&self.context);
        let read = |options, settling| {
            let plan = ReadPlan {
                settling,
                ..ReadPlan::of(Projection::Version)
            };
            self.reads.read(&key, plan, options, &recorder)
        };
        if !is_protected && self.context.store.is_about_to_evict() {
            // If each write needs all owners, none has missed a delete.
            let rule = self
                .context
                .placement(&key)
                .map(|it| self.context.policy.rule_of(it.owner_count()));
            if rule == Ok(QuorumRule::FullOwnerOfAllWrites) {
                return true;
            }
            let without_access = RequestOptions {
                detail: Detail::WithoutAccess,
                ..quorum
            };
            if (read(without_access, SettlePolicy::Never).await).is_ok_and(|it| it.found) {
                return true;
            }
        }
        let all = RequestOptions {
            consistency: Consistency::All,
            ..quorum
        };
        read(all, SettlePolicy::Allowed).await.is_ok() && self.settle(&key, all).await.is_ok()
    }

    /// Settles a key: completes an update that a failed coordinator left unfinished. Returns the key's value.
    pub(in crate::coordinator) async fn settle(
        &self,
        key: &Key,
        options: RequestOptions,
    ) -> Result<CommandResult, RequestError> {
        loop {
            match self
                .queue_update(key, options.queued(Update::KEEP), None)
                .await
            {
                // Settling keeps the value, so it can be repeated.
                Err(RequestError::Unknown { .. } | RequestError::Unanswered)
                    if self.context.clock.monotonic() < options.deadline =>
                {
                    self.context.clock.sleep(SETTLE_PAUSE).await;
                }
                outcome => {
                    return Ok(CommandResult {
                        updated: None,
                        ..self.done(outcome?)
                    });
                }
            }
        }
    }

    /// Executes an empty request on a key. A failure changes no value, so its error is that of a read.
    pub(in crate::coordinator) async fn complete_fence(
        &self,
        key: &Key,
        options: RequestOptions,
    ) -> Result<(), RequestError> {
        let empty = QueuedUpdate {
            omits_before: true,
            needs_all: false,
            deadline: options.deadline,
            ..options.queued(Update::KEEP)
        };
        match self.queue_update(key, empty, None).await {
            Err(error) if error.is_unknown() => Err(RequestError::ReadTimeout {
                answered: 0,
                needed: 1,
            }),
            result => result.map(drop),
        }
    }

    /// Completes fences until a whole group of them fails.
    pub(in crate::coordinator) async fn complete_fences(&self) {
        let keys = self.context.fences.first(PASS_FENCES_MAX);
        for some in keys.chunks(CONCURRENT_FENCES) {
            let now = self.context.clock.monotonic();
            let options = RequestOptions::quorum(now, now + SETTLE_TIMEOUT);
            let open = some.iter().filter(|key| self.context.fences.has(key));
            let results = join_all(open.map(|key| self.complete_fence(key, options))).await;
            if results.iter().all(Result::is_err) {
                return;
            }
        }
    }
}
