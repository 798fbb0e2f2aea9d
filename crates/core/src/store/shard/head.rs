//! The head of a record in a page. The key and the value follow it, and the next record begins at a multiple of four.
//!
//! | bytes | value | tombstone | ghost |
//! |---|---|---|---|
//! | 16 | version | version | version |
//! | 6 | expiry | [`NEVER`] | hash bits of the position |
//! | 2 | flags | flags | flags |
//! | 2 | length of the key | length of the key | slot |
//! | 2 | length of the value | 0 | number of evictions before it, divided by 64 |

use crate::{
    value::{Class, Form},
    version::{Stamp, Version},
};

pub(super) const HEAD_BYTES: usize = 28;
pub(super) const ALIGNMENT: usize = 4;
/// The expiry of a value that never expires. Hybrid time has 48 bits, and does not reach it.
pub(super) const NEVER: u64 = (1 << 48) - 1;

/// The kind of a record. A value has neither of these flags.
pub(super) const TOMBSTONE: u16 = 1;
pub(super) const GHOST: u16 = 1 << 1;
/// Both flags together: the record was removed, and only takes up space.
const DEAD: u16 = TOMBSTONE | GHOST;
/// The value is a hidden envelope.
pub(super) const HIDDEN: u16 = 1 << 2;
pub(super) const TEXT: u16 = 1 << 3;
/// The value's class is not [`Class::Ordinary`].
const CLASSED: u16 = 1 << 4;
/// Key and value are stored outside the pages. The record has no key, and their number as its value.
pub(super) const SEPARATE: u16 = 1 << 5;
/// The ghost's value was removed on this node.
pub(super) const OWN: u16 = 1 << 6;
/// For a value: its key begins with the prefix byte of a database.
pub(super) const PREFIXED: u16 = OWN;
/// The value is an intent of a transaction.
pub(super) const INTENT: u16 = 1 << 7;
/// The value that an intent has replaced was in the main queue.
pub(super) const WAS_MAIN: u16 = 1 << 8;
/// For a value that is no intent: eviction has kept it, and so has lowered its access count.
pub(super) const WAS_KEPT: u16 = WAS_MAIN;
/// The value is a decision record.
pub(super) const DECISION: u16 = 1 << 9;
/// Without `CLASSED`: the value is a hash with fields that expire.
pub(super) const EXPIRING_FIELDS: u16 = 1 << 10;
/// With `CLASSED`: the value's class is [`Class::Lock`].
const LOCK: u16 = EXPIRING_FIELDS;
/// Two bits have the period in which the access count was last reported to the other owners. 0 if a report is due.
const PERIOD_SHIFT: u32 = 11;
pub(super) const PERIOD_MAX: u16 = 3;
/// The upper three bits of the flags are the access count of a value, or the cause of a ghost.
const COUNT_SHIFT: u32 = 13;
pub(super) const COUNT_MAX: u16 = 7;

/// The flags for a value's class. A hash with fields that expire loses its class, and is protected like any collection.
#[inline]
pub(super) const fn class_flags(class: Class, has_expiring_fields: bool) -> u16 {
    match class {
        _ if has_expiring_fields => EXPIRING_FIELDS,
        Class::Ordinary => 0,
        Class::Protected => CLASSED,
        Class::Lock => CLASSED | LOCK,
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    pub(super) version: Version,
    pub(super) expiry: u64,
    pub(super) flags: u16,
    pub(super) key_bytes: u16,
    pub(super) value_bytes: u16,
}

impl Head {
    pub(super) const fn new(version: Version, expiry: u64, flags: u16) -> Self {
        Self {
            version,
            expiry,
            flags,
            key_bytes: 0,
            value_bytes: 0,
        }
    }

    /// Reads the head at the start of `bytes`.
    #[inline]
    pub(super) fn read(bytes: &[u8]) -> Self {
        let bytes = &bytes[..HEAD_BYTES];
        let word = |at: usize| u64::from_le_bytes(std::array::from_fn(|it| bytes[at + it]));
        let half = |at: usize| u16::from_le_bytes([bytes[at], bytes[at + 1]]);
        Self {
            version: Version::new(Stamp::from_raw(word(0)), word(8)),
            expiry: word(16) & NEVER,
            flags: half(22),
            key_bytes: half(24),
            value_bytes: half(26),
        }
    }

    #[inline]
    pub(super) fn to_bytes(self) -> [u8; HEAD_BYTES] {
        let mut bytes = [0; HEAD_BYTES];
        bytes[..8].copy_from_slice(&self.version.stamp.raw().to_le_bytes());
        bytes[8..16].copy_from_slice(&self.version.writer.to_le_bytes());
        bytes[16..24].copy_from_slice(&(self.expiry | u64::from(self.flags) << 48).to_le_bytes());
        bytes[24..26].copy_from_slice(&self.key_bytes.to_le_bytes());
        bytes[26..].copy_from_slice(&self.value_bytes.to_le_bytes());
        bytes
    }

    pub(super) const fn has(&self, flags: u16) -> bool {
        self.flags & flags != 0
    }

    pub(super) const fn is_value(&self) -> bool {
        !self.has(TOMBSTONE | GHOST)
    }

    /// Whether the record is a value, and no hidden envelope.
    pub(super) const fn is_visible(&self) -> bool {
        !self.has(TOMBSTONE | GHOST | HIDDEN)
    }

    pub(super) const fn form(&self) -> Form {
        if self.has(TEXT) {
            Form::Text
        } else {
            Form::Bytes
        }
    }

    #[inline]
    pub(super) const fn class(&self) -> Class {
        match (self.has(CLASSED), self.has(LOCK)) {
            (false, _) => Class::Ordinary,
            (true, false) => Class::Protected,
            (true, true) => Class::Lock,
        }
    }

    pub(super) const fn has_expiring_fields(&self) -> bool {
        self.has(EXPIRING_FIELDS) && !self.has(CLASSED)
    }

    pub(super) fn expires_at(&self) -> Option<u64> {
        (self.is_value() && self.expiry != NEVER).then_some(self.expiry)
    }

    pub(super) const fn count(&self) -> u16 {
        self.flags >> COUNT_SHIFT
    }

    pub(super) fn with_count(self, count: u16) -> Self {
        let flags = self.flags & !(COUNT_MAX << COUNT_SHIFT) | count.min(COUNT_MAX) << COUNT_SHIFT;
        Self { flags, ..self }
    }

    pub(super) const fn report_period(&self) -> u16 {
        self.flags >> PERIOD_SHIFT & PERIOD_MAX
    }

    pub(super) const fn with_report_period(self, period: u16) -> Self {
        let flags = self.flags & !(PERIOD_MAX << PERIOD_SHIFT) | period << PERIOD_SHIFT;
        Self { flags, ..self }
    }

    pub(super) const fn is_dead(&self) -> bool {
        self.flags & DEAD == DEAD
    }

    /// The head of the same size for a removed record.
    pub(super) const fn dead(mut self) -> Self {
        if self.has(GHOST) {
            (self.key_bytes, self.value_bytes) = (0, 0);
        }
        self.flags |= DEAD;
        self
    }

    /// Number of bytes up to the next record.
    pub(super) fn size(&self) -> usize {
        let body = usize::from(self.key_bytes) + usize::from(self.value_bytes);
        let is_ghost = self.flags & DEAD == GHOST;
        (HEAD_BYTES + if is_ghost { 0 } else { body }).next_multiple_of(ALIGNMENT)
    }
}
