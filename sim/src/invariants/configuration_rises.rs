//! A node that keeps its memory never returns to a lower configuration of a slot. A configuration is a numbered list of
//! the slot's owners (see `docs/internals/slots.md`).
//!
//! Configurations are ordered by root, then by number, then by owners.
//!
//! **Violation**: a node is in a lower configuration than in its previous sample, and has the same boot id. A *sample*
//! is the state of a node, read once per simulated second.
//!
//! **Not checked**: changes between two samples, and nodes that have restarted with a new boot id.

use std::{collections::BTreeMap, sync::Arc};

use shard_cache_membership::identity::BootId;
use shard_cache_node::{key::Slot, ring::slot_snapshot::SlotSnapshot};

use super::NodeSample;

/// The last sample of each node.
#[derive(Default)]
pub(super) struct ConfigurationRises {
    held: BTreeMap<u16, (BootId, Arc<SlotSnapshot>)>,
}

impl ConfigurationRises {
    pub(super) fn sample(&mut self, samples: &[NodeSample], slots: u16) -> Vec<String> {
        let mut found = Vec::new();
        for sample in samples {
            let now = (sample.boot, Arc::clone(&sample.snapshot));
            let before = self.held.insert(sample.index, now);
            let Some((boot, before)) = before.filter(|(boot, _)| *boot == sample.boot) else {
                continue;
            };
            if Arc::ptr_eq(&before, &sample.snapshot) {
                continue;
            }
            for slot in (0..slots).map(Slot) {
                let pair = (
                    before.configuration(slot),
                    sample.snapshot.configuration(slot),
                );
                if let (Some(was), Some(is)) = pair
                    && is < was
                {
                    let index = sample.index;
                    found.push(format!(
                        "node-{index} (boot id {boot}) returned from {was:?} to {is:?} in slot {slot}"
                    ));
                }
            }
        }
        found
    }
}
