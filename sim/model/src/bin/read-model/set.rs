//! Small sets of nodes, keys, versions or operations.

use std::{
    fmt,
    ops::{BitAnd, BitOr, Sub},
};

/// A set of numbers below 8.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Set(u8);

impl Set {
    pub(crate) const EMPTY: Self = Self(0);

    pub(crate) const fn of<const N: usize>(members: [usize; N]) -> Self {
        let (mut bits, mut index) = (0, 0);
        while index < N {
            bits |= 1 << members[index];
            index += 1;
        }
        Self(bits)
    }

    pub(crate) const fn has(self, member: usize) -> bool {
        self.0 >> member & 1 == 1
    }

    pub(crate) const fn has_all(self, other: Self) -> bool {
        other.0 & !self.0 == 0
    }

    pub(crate) const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub(crate) const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) const fn insert(&mut self, member: usize) {
        self.0 |= 1 << member;
    }

    pub(crate) const fn remove(&mut self, member: usize) {
        self.0 &= !(1 << member);
    }

    pub(crate) fn iter(mut self) -> impl Iterator<Item = usize> {
        std::iter::from_fn(move || {
            let first = (!self.is_empty()).then(|| self.0.trailing_zeros() as usize)?;
            self.remove(first);
            Some(first)
        })
    }

    /// The subsets with `size` members.
    pub(crate) fn subsets(self, size: usize) -> impl Iterator<Item = Self> {
        (0..=self.0)
            .map(Self)
            .filter(move |it| self.has_all(*it) && it.len() == size)
    }

    /// Exchanges the roles of two numbers.
    pub(crate) const fn swap(&mut self, a: usize, b: usize) {
        let differs = (self.0 >> a ^ self.0 >> b) & 1;
        self.0 ^= differs << a | differs << b;
    }
}

impl FromIterator<usize> for Set {
    fn from_iter<I: IntoIterator<Item = usize>>(members: I) -> Self {
        Self(members.into_iter().fold(0, |bits, it| bits | 1 << it))
    }
}

impl BitOr for Set {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitAnd for Set {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Sub for Set {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl fmt::Debug for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}
