//! The state of the nodes and of the open operations.

use crate::set::Set;

/// Version 0 stands for a key without a record. Its clean bit is the flag of a whole slot.
pub(super) type Version = u8;
/// A stamp of a hybrid clock, as the highest version below it.
pub(super) type Stamp = u8;

const NODES: usize = 4;

#[derive(Clone, Copy, Default, Hash)]
pub(super) struct Node {
    pub(super) record: Version,
    /// The stamp of the slot's last reset or invalidation.
    pub(super) stamp: Stamp,
    /// The grantors on which this node relies.
    pub(super) permits: Set,
    /// The grantors whose answers name this node.
    pub(super) named_by: Set,
    /// The grantor of a new term for which this node has not yet reset its slot. At most one.
    pub(super) new_grantor: Set,
    /// The clock that the grant of `new_grantor` carries.
    pub(super) grant_clock: Stamp,
}

impl Node {
    /// The lowest value of the hybrid clock. A node observes the versions that it stores.
    pub(super) fn clock(&self) -> Stamp {
        self.record.max(self.stamp)
    }

    pub(super) fn drop_grant(&mut self) {
        (self.new_grantor, self.grant_clock) = (Set::EMPTY, 0);
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Phase {
    #[default]
    Idle,
    /// A read collects answers.
    Asking,
    /// The version is fixed. The coordinator stores it on a write quorum, and informs the readers.
    Storing,
    /// A reader's own read is complete, and has not yet made the record clean.
    Stable,
}

/// A quorum read, a plain write, or the accept round of an update.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Operation {
    pub(super) phase: Phase,
    /// Whether this is a write or a write-back. Only these send `Stable` reports.
    pub(super) is_write: bool,
    /// Whether the coordinator uses the second configuration.
    pub(super) is_new: bool,
    pub(super) version: Version,
    /// The highest version that had completed when the operation began.
    pub(super) floor: Version,
    /// The owners that have answered in the phase `Asking`.
    pub(super) answered: Set,
    /// The owners that have the version or a newer one.
    pub(super) stored: Set,
    /// For each owner, the readers that it has named and that the coordinator still waits for.
    pub(super) named: [Set; NODES],
    pub(super) invalidated: Set,
    /// The reader that coordinates this read, while the stamp from before the read is above its slot's stamp. At most
    /// one.
    pub(super) own: Set,
}

#[derive(Clone, Copy, Default, Hash)]
pub(crate) struct State {
    pub(super) nodes: [Node; NODES],
    /// The readers whose records are clean.
    pub(super) clean: Set,
    /// The readers that can still receive a `Stable` report for their present record.
    pub(super) reports: Set,
    /// The nodes in the second configuration.
    pub(super) moved: Set,
    pub(super) is_spare_full: bool,
    /// The count for `Scenario::changes`.
    pub(super) changes: u8,
    /// The versions whose writes have begun.
    pub(super) written: Set,
    /// The highest version that a client has seen.
    pub(super) completed: Version,
    pub(super) operations: [Operation; 3],
}

impl State {
    /// The readers that an answer of this owner names.
    pub(super) fn readers_of(&self, owner: usize) -> Set {
        (0..NODES)
            .filter(|it| self.nodes[*it].named_by.has(owner))
            .collect()
    }

    /// Records that the reader's open reads began before its slot's stamp.
    pub(super) fn end_own_reads(&mut self, reader: usize) {
        self.operations
            .iter_mut()
            .for_each(|it| it.own.remove(reader));
    }

    /// Exchanges the numbers of two nodes.
    pub(super) fn swap_nodes(&mut self, a: usize, b: usize) {
        let swap = |set: &mut Set| set.swap(a, b);
        self.nodes.swap(a, b);
        for it in &mut self.nodes {
            [&mut it.permits, &mut it.named_by, &mut it.new_grantor]
                .into_iter()
                .for_each(swap);
        }
        [&mut self.clean, &mut self.reports, &mut self.moved]
            .into_iter()
            .for_each(swap);
        for it in self
            .operations
            .iter_mut()
            .filter(|it| it.phase != Phase::Idle)
        {
            it.named.swap(a, b);
            it.named.iter_mut().for_each(swap);
            [
                &mut it.answered,
                &mut it.stored,
                &mut it.invalidated,
                &mut it.own,
            ]
            .into_iter()
            .for_each(swap);
        }
    }
}
