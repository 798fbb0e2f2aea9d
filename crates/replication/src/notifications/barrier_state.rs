//! What a node knows of its open writes, and of its own and its peers' [barriers](super::barriers). No I/O.

use std::collections::{BTreeMap, BTreeSet};

use shard_cache_membership::identity::NodeId;

use super::held::HeldMessages;
use crate::clock::Monotonic;

#[derive(Default)]
pub(super) struct Barriers {
    /// When each write began whose events this node has not published yet, by its number.
    pub(super) writes: BTreeMap<u64, Monotonic>,
    pub(super) next_write: u64,
    /// For each node with a barrier that this node has not passed: its number, and that of the first later write.
    pub(super) received: BTreeMap<NodeId, (u64, u64)>,
    pub(super) held: HeldMessages,
    pub(super) sent: Option<Barrier>,
    pub(super) next_barrier: u64,
}

/// A barrier of this node.
pub(super) struct Barrier {
    pub(super) number: u64,
    /// Number of messages that were held when it was sent.
    pub(super) covered: usize,
    pub(super) awaited: BTreeSet<NodeId>,
    pub(super) sent_at: Monotonic,
}

impl Barriers {
    /// Returns the number of a new write.
    pub(super) fn begin_write(&mut self, now: Monotonic) -> u64 {
        self.next_write += 1;
        self.writes.insert(self.next_write - 1, now);
        self.next_write - 1
    }

    pub(super) fn receive(&mut self, sender: NodeId, number: u64) {
        self.received.insert(sender, (number, self.next_write));
    }

    pub(super) fn note_passed(&mut self, node: NodeId, number: u64) {
        if let Some(barrier) = self.sent.as_mut().filter(|it| it.number == number) {
            barrier.awaited.remove(&node);
        }
    }

    /// Stops waiting for a peer whose call has failed.
    pub(super) fn skip(&mut self, node: NodeId) {
        self.sent
            .iter_mut()
            .for_each(|it| _ = it.awaited.remove(&node));
    }
}
