//! How a full store treats a value. The write that makes the value decides this, and all copies of the value agree on it.

/// How a value was written. The store derives the order of eviction from it (`store/tier.rs`).
///
/// The discriminants are part of the protocol, and of intents in the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
#[repr(u8)]
pub enum Class {
    /// A client can compute the string again. Collections are protected even with this class.
    #[default]
    Ordinary = 0,
    /// The value depends on the previous one, or its write had a condition.
    Protected = 1,
    /// The write required that the key had no value.
    Lock = 2,
}

impl Class {
    /// Reads the lowest two bits. An unknown class counts as protected.
    #[inline]
    pub const fn of_bits(bits: u8) -> Self {
        match bits & 3 {
            0 => Self::Ordinary,
            2 => Self::Lock,
            _ => Self::Protected,
        }
    }

    /// The class after a write that requires a present value. A lock that is renewed in this way stays a lock.
    #[must_use]
    pub fn renewed(self) -> Self {
        self.max(Self::Protected)
    }
}

/// What travels with a value besides its contents.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Retention {
    pub class: Class,
    /// Whether a store that can evict nothing may take the room for this value from its reserve. Stored values lack this flag.
    pub may_use_reserve: bool,
}

impl Retention {
    pub const ORDINARY: Self = Self::of(Class::Ordinary);
    const RESERVE_BIT: u8 = 1 << 2;

    pub const fn of(class: Class) -> Self {
        Self {
            class,
            may_use_reserve: false,
        }
    }

    /// The encoding, which has three bits. It is 0 for [`Self::ORDINARY`].
    #[inline]
    pub const fn bits(self) -> u8 {
        self.class as u8 | (self.may_use_reserve as u8 * Self::RESERVE_BIT)
    }

    /// The inverse of [`Self::bits`]. Ignores higher bits.
    #[inline]
    pub const fn of_bits(bits: u8) -> Self {
        Self {
            class: Class::of_bits(bits),
            may_use_reserve: bits & Self::RESERVE_BIT != 0,
        }
    }
}
