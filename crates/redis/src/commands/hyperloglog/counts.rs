//! The counts of recently read HyperLogLogs. PFCOUNT is a read, so it cannot store its result in the value, as Redis does.

use std::cell::RefCell;

use xxhash_rust::xxh3::xxh3_128;

use super::registers::Registers;
use crate::wire::fault::Fault;

/// Each thread keeps this many counts. A new one replaces the one at its index.
const COUNTS_MAX: usize = 1024;

thread_local! {
    /// The hashes of values, with their counts.
    static COUNTS: RefCell<Vec<Option<(u128, u64)>>> = RefCell::new(vec![None; COUNTS_MAX]);
}

/// The estimate of an encoded HyperLogLog.
pub(super) fn of(value: &[u8]) -> Result<u64, Fault> {
    let hash = xxh3_128(value);
    COUNTS.with_borrow_mut(|counts| match &mut counts[hash as usize % COUNTS_MAX] {
        Some((known, count)) if *known == hash => Ok(*count),
        other => Ok(other.insert((hash, Registers::decode(value)?.estimate())).1),
    })
}
