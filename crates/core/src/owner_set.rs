//! Sets of the owners of a slot.

use std::ops::{BitAnd, BitOr, BitOrAssign, Sub};

/// A set of owners, by their positions in the configuration.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct OwnerSet(u8);

impl OwnerSet {
    pub const NONE: Self = Self(0);

    /// The owners of a configuration with `count` owners.
    pub const fn all(count: u8) -> Self {
        Self(!u8::MAX.unbounded_shl(count as u32))
    }

    pub const fn of(position: u8) -> Self {
        Self(1_u8.unbounded_shl(position as u32))
    }

    /// The inverse of [`Self::bits`].
    pub const fn from_bits(bits: u8) -> Self {
        Self(bits)
    }

    /// One bit for each position, from the lowest.
    pub const fn bits(self) -> u8 {
        self.0
    }

    pub const fn insert(&mut self, position: u8) {
        self.0 |= Self::of(position).0;
    }

    pub const fn contains(self, position: u8) -> bool {
        self.0 & Self::of(position).0 != 0
    }

    pub const fn len(self) -> u8 {
        self.0.count_ones() as u8
    }

    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn iter(self) -> impl Iterator<Item = u8> + Clone {
        (0..(u8::BITS - self.0.leading_zeros()) as u8).filter(move |it| self.contains(*it))
    }
}

impl BitOr for OwnerSet {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitOrAssign for OwnerSet {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

impl BitAnd for OwnerSet {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Sub for OwnerSet {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl FromIterator<u8> for OwnerSet {
    fn from_iter<I: IntoIterator<Item = u8>>(positions: I) -> Self {
        let mut set = Self::NONE;
        positions.into_iter().for_each(|it| set.insert(it));
        set
    }
}
