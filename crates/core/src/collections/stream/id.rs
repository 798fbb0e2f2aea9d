//! The ids of entries.

use std::fmt;

use crate::collections::index::take_u64;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct StreamId {
    pub millis: u64,
    pub sequence: u64,
}

impl StreamId {
    pub const MIN: Self = Self::of_number(0);
    pub const MAX: Self = Self::of_number(u128::MAX);

    const fn of_number(number: u128) -> Self {
        Self {
            millis: (number >> u64::BITS) as u64,
            sequence: number as u64,
        }
    }

    const fn number(self) -> u128 {
        (self.millis as u128) << u64::BITS | self.sequence as u128
    }

    pub fn next(self) -> Option<Self> {
        self.number().checked_add(1).map(Self::of_number)
    }

    pub fn previous(self) -> Option<Self> {
        self.number().checked_sub(1).map(Self::of_number)
    }

    /// Bytes that compare like the id.
    pub const fn to_bytes(self) -> [u8; 16] {
        self.number().to_be_bytes()
    }

    pub const fn of_bytes(bytes: [u8; 16]) -> Self {
        Self::of_number(u128::from_be_bytes(bytes))
    }

    /// Removes an id from the start of `bytes`.
    pub(super) fn take(bytes: &mut &[u8]) -> Self {
        Self {
            millis: take_u64(bytes),
            sequence: take_u64(bytes),
        }
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.millis, self.sequence)
    }
}
