//! Versions without a clock. The model keeps only their order, and inserts a new version at any position.

/// The number of existing versions that are higher than a new one. With synchronised clocks, it is 0.
pub(crate) type Lag = u8;

/// A rank among all versions of a schedule. The lowest bit distinguishes ballots from plain writes.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Version(u8);

impl Version {
    pub(crate) const ZERO: Self = Self(0);

    pub(crate) fn plain(rank: u8) -> Self {
        Self(rank * 2)
    }

    pub(crate) fn ballot(rank: u8) -> Self {
        Self(rank * 2 + 1)
    }

    pub(crate) fn rank(self) -> u8 {
        self.0 / 2
    }

    pub(crate) fn is_ballot(self) -> bool {
        self.0 & 1 == 1
    }

    pub(crate) fn raise(&mut self, to: Self) {
        *self = to.max(*self);
    }

    /// Makes room for a new version at `rank`.
    pub(crate) fn shift(&mut self, rank: u8) {
        if self.rank() >= rank {
            self.0 += 2;
        }
    }
}

/// A set of versions of plain writes.
#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub(crate) struct VersionSet(u64);

impl VersionSet {
    pub(crate) fn insert(&mut self, version: Version) {
        self.0 |= 1 << version.rank();
    }

    pub(crate) fn contains(self, version: Version) -> bool {
        self.0 & (1 << version.rank()) != 0
    }

    pub(crate) fn intersect(&mut self, other: Self) {
        self.0 &= other.0;
    }

    pub(crate) fn highest(self) -> Option<Version> {
        Some(Version::plain(self.0.checked_ilog2()? as u8))
    }

    /// Makes room for a new version at `rank`.
    pub(crate) fn shift(&mut self, rank: u8) {
        let lower = self.0 & ((1 << rank) - 1);
        self.0 = lower | ((self.0 - lower) << 1);
    }
}
