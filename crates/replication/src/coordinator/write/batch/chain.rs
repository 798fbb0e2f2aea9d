//! Batches of Sets that become visible in their order. `docs/internals/order.md` has the rules.

use super::{FirstAttempt, Set};
use crate::{
    coordinator::{
        request::{CommandResult, RequestError, RequestOptions},
        write::WriteCoordinator,
    },
    key::Key,
};

impl FirstAttempt {
    fn may_be_stored(&self) -> bool {
        match self {
            Self::Continued(continued) => continued.0.progress.may_be_stored(),
            Self::Ended(_) | Self::Retry { .. } => true,
        }
    }
}

impl WriteCoordinator {
    /// Whether this node can probably execute Sets or updates of these keys as a chain.
    pub fn may_chain<'a>(
        &self,
        keys: impl Iterator<Item = &'a Key>,
        options: RequestOptions,
    ) -> bool {
        self.writes_once(options) && self.context.may_chain(keys)
    }

    /// Executes the first of at most `BATCH_KEYS_MAX` Sets of different keys, and returns their results. They become visible in
    /// their order. The Sets without a result have had no effect. Check [`Self::may_chain`] first.
    pub async fn set_chain(
        &self,
        sets: &[Set],
        mut options: RequestOptions,
    ) -> Vec<Result<CommandResult, RequestError>> {
        let bytes = sets.iter().map(|it| it.value.size()).sum();
        let mut permit = self.context.try_admit_bytes(bytes);
        if permit.is_err() {
            permit = Box::pin(self.context.await_links_for(bytes, &mut options)).await;
        }
        if let Err(refusal) = permit {
            return vec![Err(refusal.into()); sets.len()];
        }
        let _open = self.context.flow.confirmations.open_writes();
        let clock = &self.context.clock;
        let mut pending = self.context.chains.begin(clock.monotonic());
        let mut attempts = match self.begin_batch(sets, Some(0), Some(&mut pending), options) {
            Some((handle, _)) => self.await_batch(&handle, true, options).await,
            None => return Vec::new(),
        };
        // The refusal of a chained Set does not prove a version valid, so that Set starts again. No peer has stored a later one.
        if let Some(refused) = attempts.iter().position(|it| !it.may_be_stored()) {
            attempts.truncate(refused.max(1));
        }
        for set in sets.iter().take(attempts.len()) {
            self.context.note_request(&set.key, options.deadline);
        }
        if attempts.iter().all(FirstAttempt::is_done) {
            return self.end_done(attempts, options);
        }
        drop(permit);
        pending.allow_rounds(clock.monotonic());
        let _pending = (attempts.len() > 1).then_some(pending);
        let mut results = Vec::with_capacity(attempts.len());
        for (set, attempt) in sets.iter().zip(attempts) {
            // Boxed, so that this rare path does not enlarge the future of every chain.
            results.push(Box::pin(self.finish_set(set, Some(attempt), options)).await);
        }
        results
    }
}
