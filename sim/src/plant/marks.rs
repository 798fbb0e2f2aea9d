//! Planted bugs in what an owner does when a peer seals it. The section "Marks" of `docs/internals/replication.md`
//! defines *mark* and *seal*.

use shard_cache_node::{
    peer::PeerParts,
    store::{Remnants, SlotSet},
    version::{Stamp, Version},
};
use shard_cache_proto::peer::{SurveyRequest, survey_request::Subject};

use super::PlantedBug;

/// Applies the planted bug before the node executes a survey.
pub(crate) fn tamper(plant: PlantedBug, parts: &PeerParts, request: &SurveyRequest) {
    let Some(Subject::Seal(seal)) = &request.subject else {
        return;
    };
    let version = Version::new(Stamp::from_raw(seal.stamp), seal.writer);
    let slots = SlotSet::from_bytes(&request.slots);
    let bounds = slots.iter().map(|slot| (slot, version)).collect();
    let mut remnants = Remnants::default();
    match plant {
        PlantedBug::FloorRaised => remnants.floors = bounds,
        PlantedBug::ValuesNotCompared => remnants.marks = bounds,
        _ => return,
    }
    let root = request.configurations.first().map(|it| it.root);
    (parts.replica).take_remnants(|_| root, &remnants, parts.clock.now());
}
