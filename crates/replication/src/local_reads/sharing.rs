//! The slots that a node shares with each peer.

use std::{collections::BTreeMap, sync::Arc};

use shard_cache_membership::identity::NodeId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{ring::slot_snapshot::SlotSnapshot, slot_set::SlotSet};

/// What a node shares with one peer.
pub struct Share {
    pub slots: SlotSet,
    /// A hash of the slots and their configurations. A permit needs the same hash on both nodes. `None` if this node is not full
    /// in one of the slots.
    pub agreement: Option<u64>,
}

#[derive(Default)]
pub struct Sharing {
    pub snapshot: Arc<SlotSnapshot>,
    pub peers: BTreeMap<NodeId, Share>,
}

impl Sharing {
    pub(super) fn new(snapshot: Arc<SlotSnapshot>, own: NodeId) -> Self {
        let mut peers = BTreeMap::new();
        for slot in snapshot.slots() {
            let Some((id, configuration)) = snapshot.identified_configuration(slot) else {
                continue;
            };
            let owners = configuration.owners().iter().map(|it| it.node_id);
            if !owners.clone().any(|it| it == own) {
                continue;
            }
            let is_full = snapshot.vote(slot, id).is_some_and(|it| it.is_full);
            let words = [slot.0.into(), id.root, id.number.into(), id.owners].map(u64::to_le_bytes);
            for peer in owners.filter(|it| *it != own) {
                let share = peers.entry(peer).or_insert_with(|| Share {
                    slots: SlotSet::new(),
                    agreement: Some(0),
                });
                share.slots.insert(slot);
                share.agreement = (share.agreement.filter(|_| is_full))
                    .map(|it| xxh3_64_with_seed(words.as_flattened(), it));
            }
        }
        Self { snapshot, peers }
    }
}
