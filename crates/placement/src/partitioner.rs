//! Maps keys to slots.

use std::ops::RangeInclusive;

use crate::{HASH_SLOTS, Slot, hash_slot, key_hash};

/// The bytes that stand for a Redis database at the start of a stored key.
pub const DATABASE_PREFIXES: RangeInclusive<u8> = 0x80..=0x8f;

/// The hash from which a cluster derives the slot of a key.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum KeyHash {
    /// [`key_hash`] of the whole key.
    #[default]
    Xxh3,
    /// The key's [`hash_slot()`]. Each slot is a range of hash slots.
    Redis,
}

impl KeyHash {
    /// The value of `cluster.key_hash`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Xxh3 => "xxh3",
            Self::Redis => "redis",
        }
    }

    /// The inverse of [`Self::as_str`].
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        [Self::Xxh3, Self::Redis]
            .into_iter()
            .find(|it| it.as_str() == name)
    }
}

/// Maps keys to slots. It is the same on all nodes of a cluster, and never changes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Partitioner {
    /// Number of slots: at least 1, and at most [`HASH_SLOTS`] with [`KeyHash::Redis`].
    pub slots: u16,
    /// The hash that decides the slot.
    pub key_hash: KeyHash,
}

/// This number of slots, with the default hash.
impl From<u16> for Partitioner {
    fn from(slots: u16) -> Self {
        Self {
            slots,
            key_hash: KeyHash::default(),
        }
    }
}

impl Partitioner {
    /// The slot of a stored key.
    #[must_use]
    pub fn slot(self, key: &[u8]) -> Slot {
        self.slot_of_hashed(key, key_hash(key))
    }

    /// The slot of a stored key whose [`key_hash`] is `hash`.
    #[must_use]
    #[inline]
    pub fn slot_of_hashed(self, key: &[u8], hash: u64) -> Slot {
        match self.key_hash {
            KeyHash::Xxh3 => Slot::of_hash(hash, self.slots),
            KeyHash::Redis => self.slot_by_name(key),
        }
    }

    #[inline(never)]
    fn slot_by_name(self, key: &[u8]) -> Slot {
        let name = match key {
            [first, name @ ..] if DATABASE_PREFIXES.contains(first) => name,
            name => name,
        };
        self.slot_of_hash_slot(hash_slot(name))
    }

    /// With [`KeyHash::Redis`], the slot that contains a hash slot.
    #[must_use]
    #[inline]
    pub fn slot_of_hash_slot(self, hash_slot: u16) -> Slot {
        let slot = u32::from(hash_slot) * u32::from(self.slots) / u32::from(HASH_SLOTS);
        Slot(u16::try_from(slot).unwrap_or_default())
    }

    /// With [`KeyHash::Redis`], the hash slots of a slot.
    #[must_use]
    pub fn hash_slots(self, slot: Slot) -> RangeInclusive<u16> {
        let first = |slot: u32| {
            let first = (slot * u32::from(HASH_SLOTS)).div_ceil(self.slots.into());
            u16::try_from(first).unwrap_or(HASH_SLOTS)
        };
        first(slot.0.into())..=first(u32::from(slot.0) + 1) - 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn redis(slots: u16) -> Partitioner {
        Partitioner {
            slots,
            key_hash: KeyHash::Redis,
        }
    }

    #[test]
    fn the_ranges_of_the_slots_contain_each_hash_slot_once() {
        for slots in [1, 3, 1000, 1024, 16_383, HASH_SLOTS] {
            let (partitioner, mut next) = (redis(slots), 0);
            for slot in (0..slots).map(Slot) {
                assert!(!partitioner.hash_slots(slot).is_empty());
                for hash_slot in partitioner.hash_slots(slot) {
                    assert_eq!(
                        (hash_slot, partitioner.slot_of_hash_slot(hash_slot)),
                        (next, slot)
                    );
                    next += 1;
                }
            }
            assert_eq!(next, HASH_SLOTS);
        }
    }

    #[test]
    fn a_name_has_the_same_slot_in_every_database() {
        let partitioner = redis(HASH_SLOTS);
        for key in [&b"foo"[..], b"\x83foo", b"\x8fa{foo}b"] {
            assert_eq!(partitioner.slot(key), Slot(12182));
        }
        assert_eq!(partitioner.slot(b"\x80\x81a"), Slot(hash_slot(b"\x81a")));
    }
}
