//! Assigns slots to shards.

use super::SHARDS_MAX;
use crate::key::Slot;

/// The number of shards. Slot `s` belongs to shard `s % stride`, and has the index `s / stride` there.
///
/// A request needs these results many times, so a multiplication replaces the slower division.
#[derive(Clone, Copy)]
pub(super) struct Stride {
    shards: usize,
    /// 2^32 divided by `shards`, rounded up. The quotients are exact, because a slot has only 16 bits.
    reciprocal: u64,
}

impl Stride {
    /// # Panics
    /// If `shards` is 0 or above [`SHARDS_MAX`].
    pub(super) const fn new(shards: usize) -> Self {
        assert!(shards <= SHARDS_MAX);
        Self {
            shards,
            reciprocal: (1u64 << 32).div_ceil(shards as u64),
        }
    }

    pub(super) const fn shards(self) -> usize {
        self.shards
    }

    /// The index of a slot's shard.
    #[inline]
    pub(super) const fn home(self, slot: Slot) -> usize {
        slot.0 as usize - self.span(slot) * self.shards
    }

    /// The index of a slot within its shard.
    #[inline]
    pub(super) const fn span(self, slot: Slot) -> usize {
        ((slot.0 as u64 * self.reciprocal) >> 32) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_equal_those_of_a_division_for_all_slots() {
        for shards in 1..=SHARDS_MAX {
            let stride = Stride::new(shards);
            for slot in (0..=u16::MAX).map(Slot) {
                let divided = (slot.index() % shards, slot.index() / shards);
                assert_eq!((stride.home(slot), stride.span(slot)), divided);
            }
        }
    }
}
