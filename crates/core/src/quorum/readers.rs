//! The readers that the answers of one attempt name. A *reader* is an owner that answers reads from its own copy. A client may see
//! a result only if each named reader is *informed*: it no longer returns anything older. `docs/internals/local-reads.md` has
//! the rules.
//!
//! Usually a reader's own answer shows that it is informed. Otherwise the coordinator invalidates its copy, or revokes its
//! permits.

use super::OwnerSet;

/// Readers without an answer are late after this many ticks.
const OVERDUE_TICKS: u8 = 5;

/// Readers that the coordinator must inform, although a quorum has answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Uninformed {
    pub readers: OwnerSet,
    /// The owners whose answers have named readers.
    pub grantors: OwnerSet,
}

/// The state of the named readers in one tally.
#[derive(Clone, Copy, Default, Debug)]
pub struct NamedReaders {
    pub(super) named: OwnerSet,
    grantors: OwnerSet,
    pub(super) informed: OwnerSet,
    informing: OwnerSet,
    /// How often the coordinator has found the attempt waiting.
    ticks: u8,
}

impl NamedReaders {
    /// Adds the readers that these owners have named.
    #[inline]
    pub(super) fn name(&mut self, grantors: OwnerSet, readers: OwnerSet) {
        if !readers.is_empty() {
            self.named |= readers;
            self.grantors |= grantors;
        }
    }

    /// The named readers that the coordinator has not informed.
    #[inline]
    pub(super) fn open(self) -> OwnerSet {
        self.named - self.informed
    }

    /// Whether the coordinator has begun to inform a reader.
    pub(super) const fn is_informing(self) -> bool {
        !self.informing.is_empty()
    }

    /// The `missing` readers that the coordinator must begin to inform. `silent` are the owners whose answers can still arrive.
    pub(super) fn due(self, missing: OwnerSet, silent: OwnerSet) -> Option<Uninformed> {
        let awaited = if self.is_overdue() {
            OwnerSet::NONE
        } else {
            silent
        };
        let readers = missing - self.informing - awaited;
        (!readers.is_empty()).then_some(Uninformed {
            readers,
            grantors: self.grantors,
        })
    }

    /// Records that the coordinator has begun to inform these readers.
    pub fn begin_informing(&mut self, readers: OwnerSet) {
        self.informing |= readers;
    }

    /// Records that these readers have invalidated their copies, or that their permits have expired.
    pub fn note_informed(&mut self, readers: OwnerSet) {
        self.informed |= readers;
    }

    /// Records that the attempt has waited for another tick, which is 10 ms.
    pub const fn tick(&mut self) {
        self.ticks = self.ticks.saturating_add(1);
    }

    /// Whether readers without an answer are late.
    pub(super) const fn is_overdue(self) -> bool {
        self.ticks >= OVERDUE_TICKS
    }
}
