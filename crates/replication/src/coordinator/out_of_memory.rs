//! Writes that owners reject because they have no room and may not evict (`server.cache.eviction`), or because their
//! tombstones are at the limit (`tombstones.bytes_max`).

use crate::{
    clock::Monotonic,
    coordinator::Coordinator,
    operation::{Failure, OperationReply, ReadReply, RecordReply},
    protocol::Feature,
    update::{NotUpdated, UpdateError, UpdateOutcome},
};

pub(super) const OUT_OF_MEMORY: UpdateError = UpdateError::NotApplied(NotUpdated::OutOfMemory);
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
