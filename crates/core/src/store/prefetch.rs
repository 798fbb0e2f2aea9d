//! How much of a key's data the store loads into the CPU cache before a batch.

/// What a prefetch is for. Each purpose needs more memory than the one before it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Prefetch {
    /// The index cells, the slot's state for local reads, and the head of the record.
    Version,
    /// Also the value.
    Read,
    /// Also the digest of the slot.
    Write,
    /// Also the promises of the slot.
    Update,
}
