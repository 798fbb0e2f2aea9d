//! Lets limits follow the size of a node.

/// A node has the base limits once for each this many bytes of `server.cache.max_memory`.
const UNIT_BYTES: u64 = 2 << 30;
const FACTOR_MAX: u64 = 8;

/// The factor for the limits of a node with this `server.cache.max_memory`: 1 below 4 GiB, and 8 from 16 GiB.
#[must_use]
pub fn size_factor(memory_bytes: u64) -> usize {
    (memory_bytes / UNIT_BYTES).clamp(1, FACTOR_MAX) as usize
}
