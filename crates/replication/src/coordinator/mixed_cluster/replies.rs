//! Converts replies to forms that members with an older release can decode.

use crate::{
    coordinator::{Coordinator, request::OUT_OF_MEMORY},
    operation::{Failure, OperationReply, ReadReply, RecordReply},
    update::{NotUpdated, UpdateError, UpdateOutcome},
};

impl Coordinator {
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
    pub(in crate::coordinator) fn make_compatible(
        &self,
        results: &mut [Result<UpdateOutcome, UpdateError>],
    ) {
        for result in results {
            let is_unsupported = match result {
                Err(OUT_OF_MEMORY) => !self.supports_out_of_memory(),
                Err(UpdateError::NotApplied(NotUpdated::TombstonesFull)) => {
                    !self.supports_tombstone_limit()
                }
                Ok(_) | Err(_) => false,
            };
            if is_unsupported {
                *result = Err(UpdateError::NotApplied(NotUpdated::Overloaded));
            }
        }
    }
}
