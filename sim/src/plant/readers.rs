//! Planted bugs in the permits of local reads.

use shard_cache_proto::peer::{self, operation::Kind, permit_message, permit_reply};

use super::{PlantedBug, replies::ReplyChange};

/// Changes an operation before the node executes it. Returns the change to apply to its reply, if any.
pub(super) fn tamper(plant: PlantedBug, operation: &mut Kind) -> Option<ReplyChange> {
    match (plant, operation) {
        (PlantedBug::ReadersUnnamed, _) => Some(Box::new(|_, reply| reply.readers = 0)),
        (_, Kind::Permit(message)) => tamper_permit(plant, message),
        _ => None,
    }
}

fn tamper_permit(plant: PlantedBug, message: &mut peer::PermitMessage) -> Option<ReplyChange> {
    match (plant, message.kind()) {
        (PlantedBug::InvalidationIgnored, permit_message::Kind::Invalidate) => {
            message.positions.clear();
        }
        (PlantedBug::RevocationIgnored, permit_message::Kind::Revoke) => {
            message.reader = !message.reader;
        }
        (PlantedBug::RevocationNotAwaited, permit_message::Kind::Revoke) => {
            return Some(Box::new(|_, reply| {
                if let Some(permit) = &mut reply.permit {
                    permit.result = Some(permit_reply::Result::RemainingMicros(0));
                }
            }));
        }
        _ => {}
    }
    None
}
