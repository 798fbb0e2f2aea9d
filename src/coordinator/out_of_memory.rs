//! Writes that owners reject because they have no room and may not evict (`server.cache.eviction`).

use crate::{
    coordinator::{Attempt, Coordinator, rounds::RoundsOutcome},
    operation::{Failure, OperationReply},
    protocol::Feature,
    store::{Body, Record},
    update::{self, NotUpdated, Update, UpdateError, UpdateOutcome},
    version::Version,
};

const OUT_OF_MEMORY: UpdateError = UpdateError::NotApplied(NotUpdated::OutOfMemory);

impl Coordinator {
    /// Runs the accept round again, without the updates that need more room. Call this only if no owner can have stored
    /// the record of the first accept round, because both records have the same ballot.
    ///
    /// The round runs even if no update is left, so that the owners' promises end. Otherwise rejected updates would use
    /// up `updates.promises_max`, and block the deletes that free memory.
    pub(super) async fn accept_without_growth(
        &self,
        attempt: Attempt<'_>,
        updates: &[&Update],
        (current, newest): (Option<Record>, Option<Version>),
        versions: &[Version],
    ) -> RoundsOutcome {
        let bytes_max = current.as_ref().map(Record::payload_bytes);
        let (mut is_rejected, mut is_changed) = (vec![false; updates.len()], false);
        let admit = |index: usize, new: &Record| {
            let fits = new.body == Body::Tombstone || Some(new.payload_bytes()) <= bytes_max;
            is_rejected[index] = !fits;
            is_changed |= fits;
            fits
        };
        let (found, limit) = ((current.clone(), newest), self.updates.value_bytes_max);
        let (mut record, outcomes) = update::apply_admitted(updates, found, versions, limit, admit);
        if current.is_none() && !is_changed {
            // A tombstone for each rejected key could exceed `tombstones.bytes_max`, which removes live values.
            record = Record::ghost(record.version);
        }
        let base = current.filter(|it| it.payload_bytes() > self.updates.large_value_bytes);
        let patch = base.and_then(|base| self.patch(attempt.placement, &base, &record));
        let attempt = Attempt {
            patch: patch.as_ref(),
            ..attempt
        };
        let mut results = match self.accept_round(attempt, (record, outcomes)).await {
            Ok(RoundsOutcome::Done(results)) => results,
            Ok(RoundsOutcome::OutOfMemory) => vec![Err(OUT_OF_MEMORY); updates.len()],
            Ok(retry) if is_rejected.contains(&false) => return retry,
            Ok(_) => vec![Err(OUT_OF_MEMORY); updates.len()],
            Err(error) => vec![Err(error); updates.len()],
        };
        for (result, _) in results.iter_mut().zip(is_rejected).filter(|it| it.1) {
            *result = Err(OUT_OF_MEMORY);
        }
        RoundsOutcome::Done(results)
    }

    /// Returns an owner's reply in a form that all members can decode.
    #[must_use]
    #[inline]
    pub fn compatible_reply(&self, reply: OperationReply) -> OperationReply {
        match reply {
            OperationReply::Failed(Failure::OutOfMemory) if !self.supports_out_of_memory() => {
                OperationReply::Failed(Failure::Shed)
            }
            reply => reply,
        }
    }

    /// Changes the results of forwarded updates to a form that all members can decode.
    pub(super) fn make_compatible(&self, results: &mut [Result<UpdateOutcome, UpdateError>]) {
        for result in results {
            if matches!(result, Err(OUT_OF_MEMORY)) && !self.supports_out_of_memory() {
                *result = Err(UpdateError::NotApplied(NotUpdated::Overloaded));
            }
        }
    }

    #[cold]
    fn supports_out_of_memory(&self) -> bool {
        Feature::Notifications.is_supported_by_all(&self.view.borrow())
    }
}
