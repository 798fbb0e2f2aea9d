//! The variants of the format. They differ in streams and in hashes whose fields expire.

/// The server for which values are written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    /// Streams have no counters, and fields do not expire.
    Redis6,
    /// Consumers have no time of their last activity, and fields do not expire.
    Redis70,
    /// The dialect of DUMP.
    Redis74,
    Redis88,
    Valkey91,
}

impl Dialect {
    pub(super) const fn has_field_expiries(self) -> bool {
        !matches!(self, Self::Redis6 | Self::Redis70)
    }

    /// See `compact::is_boundary`.
    pub(super) const fn pads_boundaries(self) -> bool {
        !matches!(self, Self::Redis88 | Self::Valkey91)
    }
}
