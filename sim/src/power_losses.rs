//! Knows which operations a power loss may have undone.
//!
//! With `sync: second`, the guarantees apply to the operations that completed before the first change that a machine had
//! not synced. The later ones count as if their clients had received no reply. The power loss of a single machine undoes
//! nothing, unless the other owners can form no cover: a slot has only one owner, or another node loses data before the
//! slots are settled.

use std::ops::RangeInclusive;

use crate::{
    history::{NoResponse, Operation, Outcome},
    world::Nanos,
};

/// From the first change that a machine had not synced, to its power loss.
pub type Unsynced = RangeInclusive<Nanos>;

#[derive(Default)]
pub struct PowerLosses {
    /// The losses since the slots were last settled.
    recent: Vec<Unsynced>,
    /// Whether successors may count since then.
    has_blackout: bool,
    /// The first node that has lost data since then.
    first_node: Option<u32>,
    undone: Vec<Unsynced>,
}

impl PowerLosses {
    pub fn begin_blackout(&mut self) {
        self.has_blackout = true;
        self.undone.append(&mut self.recent);
    }

    /// A node has lost some or all of its data.
    pub fn note_loss(&mut self, node: u32, replication_factor: u8) {
        if *self.first_node.get_or_insert(node) != node || replication_factor == 1 {
            self.begin_blackout();
        }
    }

    pub fn add(&mut self, unsynced: Unsynced) {
        match self.has_blackout {
            true => self.undone.push(unsynced),
            false => self.recent.push(unsynced),
        }
    }

    /// All owners are full again.
    pub fn settle(&mut self) {
        (self.recent, self.has_blackout, self.first_node) = (Vec::new(), false, None);
    }

    pub fn may_have_undone(&self, invoked_ns: Nanos, completed_ns: Nanos) -> bool {
        (self.undone.iter()).any(|it| *it.start() <= completed_ns && invoked_ns <= *it.end())
    }

    /// Removes the reply of an operation that may have been undone.
    pub fn apply(&self, operation: &mut Operation) {
        if operation.answered().is_some()
            && self.may_have_undone(operation.invoked_ns, operation.completed_ns)
        {
            let reason = "not synced before a blackout".to_owned();
            operation.outcome = match operation.request.is_write() {
                true => Outcome::Unknown(NoResponse { reason }),
                false => Outcome::Failed(NoResponse { reason }),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_losses_that_overlap_with_a_blackout_undo_operations() {
        let mut losses = PowerLosses::default();
        losses.add(10..=20);
        losses.settle();
        losses.add(30..=40);
        assert!(!losses.may_have_undone(35, 36));
        losses.begin_blackout();
        losses.add(50..=60);
        losses.settle();
        losses.add(70..=80);
        let undone = [15, 35, 45, 55, 75].map(|at| losses.may_have_undone(at, at + 1));
        assert_eq!(undone, [false, true, false, true, false]);
        assert!(losses.may_have_undone(59, 65), "its reply was in flight");
    }

    #[test]
    fn the_loss_of_a_second_node_counts_as_a_blackout() {
        let mut losses = PowerLosses::default();
        losses.add(10..=20);
        for (node, is_undone) in [(0, false), (0, false), (1, true)] {
            losses.note_loss(node, 3);
            assert_eq!(losses.may_have_undone(15, 16), is_undone);
        }
    }
}
