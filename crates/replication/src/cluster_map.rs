//! The ring and the slot configurations that requests currently use.

use std::{collections::BTreeMap, sync::Arc};

use arc_swap::ArcSwapOption;
use shard_cache_membership::{identity::NodeId, view::View};
use tokio::sync::Notify;

use crate::{
    key::{Partitioner, Slot},
    ring::{MEMBERS_MAX, Ring, slot_snapshot::PublishedSlots, table::Stall},
    slot_set::SlotSet,
    sync::{Mutex, lock},
};

/// The current ring and slot configurations, with notifications of changes.
#[derive(Clone)]
pub struct ClusterMap {
    pub partitioner: Partitioner,
    /// The current ring. `None` until the node has one.
    pub ring: Arc<ArcSwapOption<Ring>>,
    pub snapshot: Arc<PublishedSlots>,
    /// Notified after every change of the ring or a slot.
    pub changed: Arc<Notify>,
    /// Slots whose configuration on this node may be outdated, because an owner answered from another configuration.
    /// This node asks its peers about these slots at once.
    pub stale: MarkedSlots,
    /// Slots that anti-entropy must compare with the other owners without delay. A slot is added in two cases: other
    /// nodes have dropped hints that were meant for this node, or this node coordinated a flush (a deletion of all
    /// keys) that another owner may have missed.
    pub to_repair: MarkedSlots,
    pub stalls: Stalls,
    pub names: MemberNames,
}

impl ClusterMap {
    /// Creates a map without a ring.
    pub fn new(partitioner: Partitioner) -> Self {
        Self {
            partitioner,
            ring: Arc::default(),
            snapshot: Arc::new(PublishedSlots::new(partitioner.slots)),
            changed: Arc::default(),
            stale: MarkedSlots::default(),
            to_repair: MarkedSlots::default(),
            stalls: Stalls::default(),
            names: MemberNames::default(),
        }
    }
}

/// The slots whose owners wait for failed members, so that requests for them fail at once. Clones share the slots.
#[derive(Clone, Default)]
pub struct Stalls(Arc<ArcSwapOption<BTreeMap<Slot, Stall>>>);

impl Stalls {
    pub fn of(&self, slot: Slot) -> Option<Stall> {
        self.0.load().as_ref()?.get(&slot).copied()
    }

    pub fn all(&self) -> BTreeMap<Slot, Stall> {
        self.0.load().as_deref().cloned().unwrap_or_default()
    }

    pub fn set(&self, stalls: BTreeMap<Slot, Stall>) {
        self.0.store((!stalls.is_empty()).then(|| Arc::new(stalls)));
    }
}

/// The names of present and former members of the ring. Gossip forgets a member that is down, and a restarted node may
/// never have seen it. Clones share the names.
#[derive(Clone, Default)]
pub struct MemberNames(Arc<Mutex<BTreeMap<NodeId, String>>>);

impl MemberNames {
    /// Adds the names of the ring's members. Beyond [`MEMBERS_MAX`] names, forgets those of former members.
    pub fn remember<'a>(&self, members: impl Iterator<Item = (NodeId, &'a str)>) {
        let mut names = lock(&self.0);
        if names.len() > MEMBERS_MAX {
            names.clear();
        }
        for (node_id, name) in members {
            names.entry(node_id).or_insert_with(|| name.to_owned());
        }
    }

    /// The name of a member, or its id if the name is unknown.
    pub fn of(&self, view: &View, node_id: NodeId) -> String {
        let has_record = view.member(node_id).is_some_and(|it| it.record.is_some());
        let remembered = (!has_record).then(|| lock(&self.0).get(&node_id).cloned());
        remembered
            .flatten()
            .unwrap_or_else(|| view.name_of(node_id))
    }
}

/// A set of slots that any component can add to and one component processes. Clones share the set.
#[derive(Clone, Default)]
pub struct MarkedSlots {
    marks: Arc<Mutex<Marks>>,
    /// Notified when slots have been added.
    pub marked: Arc<Notify>,
}

#[derive(Default)]
struct Marks {
    slots: SlotSet,
    /// Whether slots have been taken, and are not finished.
    is_in_progress: bool,
}

impl MarkedSlots {
    pub fn mark(&self, slots: impl IntoIterator<Item = Slot>) {
        let has_more = {
            let held = &mut lock(&self.marks).slots;
            let before = held.len();
            held.extend(slots);
            held.len() > before
        };
        if has_more {
            self.marked.notify_one();
        }
    }

    /// Removes and returns all slots. They stay pending until [`Self::finish`].
    #[must_use]
    pub fn take(&self) -> SlotSet {
        let mut marks = lock(&self.marks);
        marks.is_in_progress |= !marks.slots.is_empty();
        std::mem::take(&mut marks.slots)
    }

    /// Reports that all slots taken so far are processed.
    pub fn finish(&self) {
        lock(&self.marks).is_in_progress = false;
    }

    #[must_use]
    pub fn is_pending(&self) -> bool {
        let marks = lock(&self.marks);
        marks.is_in_progress || !marks.slots.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(slots: &[u16]) -> SlotSet {
        slots.iter().copied().map(Slot).collect()
    }

    #[tokio::test]
    async fn marks_accumulate_and_are_taken_once() {
        let marks = MarkedSlots::default();
        marks.mark([]);
        assert!(marks.take().is_empty());
        marks.mark([1, 5].map(Slot));
        marks.clone().mark([5, 9].map(Slot));
        // The notification is kept for a later waiter.
        marks.marked.notified().await;
        assert_eq!(marks.take(), set(&[1, 5, 9]));
        assert_eq!(marks.take(), set(&[]));
    }
}
