//! Updates that a transaction needs itself. They bypass the key's queue, and get no receipt.

use std::sync::Arc;

use super::{UpdateCoordinator, request::UpdateRequest, rounds::Tries};
use crate::{
    clock::Monotonic,
    coordinator::request::{CommandResult, RequestError, RequestOptions, UNKNOWN},
    key::Key,
    operation::Lease,
    telemetry::traces::SpanScope,
    update::{NotUpdated, Update, UpdateError, UpdateOutcome},
};

/// Pause before an update is repeated.
const REPEAT_PAUSE: Monotonic = Monotonic::from_millis(10);

impl UpdateCoordinator {
    /// Settles a key whose lease a transaction holds.
    pub(in crate::coordinator) async fn settle_leased(
        &self,
        key: &Key,
        options: RequestOptions,
        lease: &Lease,
        trace: Option<&Arc<SpanScope>>,
    ) -> Result<UpdateOutcome, UpdateError> {
        let request = UpdateRequest {
            updates: vec![options.queued(Update::KEEP)],
            ..UpdateRequest::default()
        };
        self.execute_directly(key, request, options, Some(lease), trace)
            .await
    }

    /// Settles a key whose lease a transaction holds, and returns its value. Repeats that until it has an outcome.
    pub(in crate::coordinator) async fn read_settled(
        &self,
        key: &Key,
        options: RequestOptions,
        lease: &Lease,
    ) -> Result<CommandResult, RequestError> {
        let outcome = self.repeat_update(key, Update::KEEP, options, Some(lease));
        Ok(self.done(outcome.await?))
    }

    /// Executes an update that does no harm if it is applied twice. Repeats it until it has an outcome.
    ///
    /// Only the first attempt may be a proposal. If this node's copy is outdated and one peer is silent, each further proposal
    /// would also end with an unknown outcome.
    pub(in crate::coordinator) async fn repeat_update(
        &self,
        key: &Key,
        update: Update,
        options: RequestOptions,
        lease: Option<&Lease>,
    ) -> Result<UpdateOutcome, UpdateError> {
        let mut is_proposed = false;
        loop {
            let request = UpdateRequest {
                updates: vec![options.queued(update.clone())],
                is_proposed,
                ..UpdateRequest::default()
            };
            match self
                .execute_directly(key, request, options, lease, None)
                .await
            {
                Err(
                    UpdateError::Unknown { .. }
                    | UpdateError::NotApplied(NotUpdated::Leased | NotUpdated::Contended { .. }),
                ) => is_proposed = true,
                result => return result,
            }
            if self.context.clock.monotonic() >= options.deadline {
                return Err(UpdateError::NotApplied(NotUpdated::Late));
            }
            self.context.clock.sleep(REPEAT_PAUSE).await;
        }
    }

    /// Executes a request that has one update.
    async fn execute_directly(
        &self,
        key: &Key,
        request: UpdateRequest,
        options: RequestOptions,
        lease: Option<&Lease>,
        trace: Option<&Arc<SpanScope>>,
    ) -> Result<UpdateOutcome, UpdateError> {
        let mut requests = [request];
        let tries = Tries::UntilDeadline;
        let ended = self
            .repeat_rounds(key, &mut requests, options, tries, lease, trace)
            .await;
        let [request] = requests;
        let result = request.results.and_then(|mut it| it.pop());
        result.unwrap_or_else(|| ended.and(Err(UNKNOWN)))
    }
}
