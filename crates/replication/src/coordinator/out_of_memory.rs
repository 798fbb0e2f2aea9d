//! Writes that owners reject because they have no room and may not evict (`server.cache.eviction`), or because their
//! tombstones are at the limit (`tombstones.bytes_max`).

use crate::{
    clock::Monotonic,
    coordinator::{Attempt, Coordinator, rounds::RoundsOutcome},
    operation::{Failure, OperationReply, ReadReply, RecordReply},
    protocol::Feature,
    store::{Body, Record, Value},
    update::{self, NotUpdated, Update, UpdateError, UpdateOutcome},
    version::Version,
};

const OUT_OF_MEMORY: UpdateError = UpdateError::NotApplied(NotUpdated::OutOfMemory);
/// Pause before a delete or an update is tried again while an owner's tombstones are at their limit.
const TOMBSTONES_PAUSE: Monotonic = Monotonic::from_millis(20);

impl Coordinator {
    /// Gives the owners time to drop tombstones. Returns `false` at once if no further try fits before the deadline.
    pub(super) async fn await_tombstone_room(&self, deadline: Monotonic) -> bool {
        let has_time = self.clock.monotonic() + 2 * TOMBSTONES_PAUSE < deadline;
        if has_time {
            self.clock.sleep(TOMBSTONES_PAUSE).await;
        }
        has_time
    }

    /// Runs the accept round without the updates that need more room, after an owner has rejected their result.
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
        let memory_of = |record: &Record| record.value().map_or(0, Value::memory_bytes);
        let bytes_max = current.as_ref().map(memory_of);
        let (mut is_rejected, mut is_changed) = (vec![false; updates.len()], false);
        let admit = |index: usize, new: &Record| {
            let fits = new.body == Body::Tombstone || Some(memory_of(new)) <= bytes_max;
            is_rejected[index] = !fits;
            is_changed |= fits;
            fits
        };
        let (found, limit) = ((current.clone(), newest), self.updates.values);
        let (mut record, outcomes) = update::apply_admitted(updates, found, versions, limit, admit);
        if current.is_none() && !is_changed {
            // A tombstone for each rejected key would only fill `tombstones.bytes_max`.
            record = Record::ghost(record.version);
        }
        let patch = current.and_then(|base| self.patch(attempt, &base, &record));
        let attempt = Attempt {
            substitute: patch.as_ref(),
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
            OperationReply::Failed(Failure::OutOfMemory)
            | OperationReply::Read(ReadReply::Failed(Failure::OutOfMemory))
                if !self.supports_out_of_memory() =>
            {
                OperationReply::Failed(Failure::Shed)
            }
            // An older node that has just joined would misread an intent.
            OperationReply::Read(ReadReply::Holds {
                held: RecordReply::Whole(record),
                ..
            }) if record.is_intent() && !self.supports_transactions() => {
                OperationReply::Failed(Failure::Unsettled)
            }
            reply => reply,
        }
    }

    /// Changes the results of forwarded updates to a form that all members can decode.
    pub(super) fn make_compatible(&self, results: &mut [Result<UpdateOutcome, UpdateError>]) {
        for result in results {
            let is_unsupported = match result {
                Err(OUT_OF_MEMORY) => !self.supports_out_of_memory(),
                Err(UpdateError::NotApplied(NotUpdated::TombstonesFull)) => {
                    !Feature::Seals.is_supported_by_offline_members_too(&self.view.borrow())
                }
                Ok(_) | Err(_) => false,
            };
            if is_unsupported {
                *result = Err(UpdateError::NotApplied(NotUpdated::Overloaded));
            }
        }
    }

    #[cold]
    fn supports_out_of_memory(&self) -> bool {
        Feature::Notifications.is_supported_by_all(&self.view.borrow())
    }
}
