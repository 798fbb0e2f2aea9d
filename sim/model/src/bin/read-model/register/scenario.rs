//! The parameters and bounds of one search.

use crate::set::Set;

/// The owners in the first configuration.
pub(super) const OLD_OWNERS: Set = Set::of([0, 1, 2]);
/// The node that can replace an owner.
pub(super) const SPARE: usize = 3;

#[derive(Clone, Copy)]
pub(crate) struct Scenario {
    /// The owners that ask for permits.
    pub(crate) readers: Set,
    /// The number of writes, at most 7. Their versions begin at 1.
    pub(crate) writes: u8,
    /// The number of operations that can be open at a time, at most 3.
    pub(crate) concurrent: usize,
    /// How often a permit can end or begin, or a reader restart. `None` means no limit.
    pub(crate) changes: Option<u8>,
    /// The owners in the second configuration. Empty if the owners never change.
    pub(crate) new_owners: Set,
    pub(crate) write_quorum: usize,
    /// Whether a reader can rely on a permit that has expired at its grantor. Local reads may then be stale, but must
    /// return stable versions. All other operations must stay linearizable.
    pub(crate) has_bad_clocks: bool,
}

impl Scenario {
    pub(crate) const ONE_READER: Self = Self {
        readers: Set::of([0]),
        writes: 2,
        concurrent: 2,
        changes: None,
        new_owners: Set::EMPTY,
        write_quorum: 2,
        has_bad_clocks: false,
    };

    /// The number of owners that intersect every write quorum and every other cover. A quorum read asks that many.
    pub(super) fn cover(&self) -> usize {
        let owners = OLD_OWNERS.len();
        (owners + 1 - self.write_quorum).max(owners / 2 + 1)
    }

    /// Exchanges of nodes with equal roles. Applied in turn, they yield all permutations of these nodes.
    pub(super) fn symmetries(&self) -> &'static [(usize, usize)] {
        let role = |node| (self.readers.has(node), self.new_owners.has(node));
        match (role(0) == role(1), role(1) == role(2)) {
            (true, true) => &[(0, 1), (1, 2), (0, 1), (1, 2), (0, 1)],
            (true, false) => &[(0, 1)],
            (false, true) => &[(1, 2)],
            (false, false) => &[],
        }
    }
}
