//! The eviction policy: which values the store may evict, and in which order.

/// Which values the store may evict at its limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Eviction {
    All,
    /// Only values with an expiry.
    Expiring,
    None,
}

/// The order in which values are evicted. See `shard::eviction`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Policy {
    S3Fifo,
    Lru,
}

impl Eviction {
    /// Whether the store may evict a value with this expiry.
    pub(super) const fn allows(self, expires_at: Option<u64>) -> bool {
        match self {
            Self::All => true,
            Self::Expiring => expires_at.is_some(),
            Self::None => false,
        }
    }
}
