//! Remembers the keys that have recently had a conflict. No guarantee depends on this.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use crate::clock::Monotonic;

/// How long a node forwards the updates of a key after a conflict.
pub(super) const CONTENDED_FOR: Duration = Duration::from_secs(2);
/// Number of cells. A key replaces the one in its cell.
const CELLS: usize = 4096;
/// A cell has a time in milliseconds in this many low bits, and a part of the key's hash in the others.
const TIME_BITS: u32 = 40;

/// A set of key hashes, in which each stays for a fixed time. Lookups take no lock.
pub(super) struct RecentKeys {
    cells: Box<[AtomicU64]>,
    /// When the last key leaves the set, in milliseconds.
    until_millis: AtomicU64,
    life: Duration,
}

impl RecentKeys {
    pub(super) fn new(life: Duration) -> Self {
        Self {
            cells: (0..CELLS).map(|_| AtomicU64::new(0)).collect(),
            until_millis: AtomicU64::new(0),
            life,
        }
    }

    pub(super) fn insert(&self, hash: u64, now: Monotonic) {
        let until_millis = millis(now + self.life);
        self.cells[hash as usize % CELLS]
            .store(hash >> TIME_BITS << TIME_BITS | until_millis, Relaxed);
        self.until_millis.fetch_max(until_millis, Relaxed);
    }

    #[inline]
    pub(super) fn is_empty(&self, now: Monotonic) -> bool {
        self.until_millis.load(Relaxed) <= millis(now)
    }

    #[inline]
    pub(super) fn contains(&self, hash: u64, now: Monotonic) -> bool {
        !self.is_empty(now) && {
            let cell = self.cells[hash as usize % CELLS].load(Relaxed);
            cell >> TIME_BITS == hash >> TIME_BITS && millis(now) < cell % (1 << TIME_BITS)
        }
    }
}

#[inline]
const fn millis(time: Monotonic) -> u64 {
    time.as_secs() * 1000 + time.subsec_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_stays_for_its_time_and_does_not_stand_for_others_in_its_cell() {
        let (keys, now) = (
            RecentKeys::new(Duration::from_secs(1)),
            Duration::from_secs(5),
        );
        let (hash, neighbour) = (7 << TIME_BITS | 9, 8 << TIME_BITS | 9);
        keys.insert(hash, now);
        assert!(keys.contains(hash, now + Duration::from_millis(999)));
        assert!(!keys.contains(neighbour, now));
        assert!(!keys.contains(hash, now + Duration::from_secs(1)));
    }
}
