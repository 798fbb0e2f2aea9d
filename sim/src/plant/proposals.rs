//! Planted bugs in the proposals of updates.

use shard_cache_node::{
    key::{Key, Slot},
    peer::PeerParts,
    store::Body,
    transport::wire,
};
use shard_cache_proto::peer::{self, base::Kind, reply::Outcome};

use super::{
    PlantedBug,
    replies::{ReplyChange, claim_stored, look_up, on},
};

/// Changes a proposal before the node executes it. Returns the change to apply to its reply, if any.
pub(super) fn tamper(
    plant: PlantedBug,
    parts: &PeerParts,
    slot: Slot,
    root: Option<u64>,
    write: &mut peer::Write,
) -> Option<ReplyChange> {
    let base = write.proposal.as_mut().filter(|_| write.base.is_none())?;
    let held = look_up(parts, slot, &write.key);
    let version = held
        .as_ref()
        .map(|it| (it.version.stamp.raw(), it.version.writer));
    let is_deleted = held.as_ref().is_some_and(|it| it.body == Body::Tombstone);
    let (key, record) = (
        Key::new(write.key.clone()),
        wire::decode_record(write.record.clone()?).ok()?,
    );
    let ballot = record.version;
    let store = move |parts: &PeerParts| {
        parts
            .replica
            .take_over(|_| root, vec![(key, record)], parts.clock.now())
    };
    match plant {
        PlantedBug::BaseIgnored | PlantedBug::TombstoneIgnored
            if is_deleted == (plant == PlantedBug::TombstoneIgnored) =>
        {
            (base.stamp, base.writer) = version?;
            (base.list_stamp, base.list_writer) = (base.list_stamp, base.list_writer).max(version?);
            base.set_kind(if is_deleted { Kind::Gone } else { Kind::Value });
            None
        }
        PlantedBug::ListIgnored => {
            base.list_stamp = u64::MAX;
            None
        }
        PlantedBug::ProposalPastPromise if version == Some((base.stamp, base.writer)) => {
            on(&[Outcome::Promised], move |parts, reply| {
                if reply
                    .record
                    .as_ref()
                    .is_some_and(|it| it.stamp > ballot.stamp.raw())
                {
                    store(parts);
                    claim_stored(reply);
                }
            })
        }
        // The record is then on one owner, as it is if the proposer stores it first.
        PlantedBug::OwnCopyFirst => on(&[Outcome::Promised], move |parts, _| _ = store(parts)),
        _ => None,
    }
}
