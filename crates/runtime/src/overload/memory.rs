//! Adjusts the *allowance*, which is the memory that entries may use, so that the resident memory of the process stays
//! near the *limit*, `server.cache.max_memory`. This module has no I/O and no clock.
//!
//! The store only estimates the memory of an entry, as the size of its key and value plus a fixed overhead. Resident
//! memory also includes hints, buffers and the fragmentation of the allocator. When resident memory exceeds a watermark
//! above the limit, the allowance falls, and entries are evicted.
//!
//! An allocator can return a page only when all values on it are gone. In the worst case, it returns nothing until all
//! old entries are evicted, while new entries still need memory. Eviction must then finish before resident memory grows
//! too far. The allowance therefore falls in proportion to the *excess*, which is the resident memory above the
//! watermark. The node guarantees an upper bound for resident memory ([`BOUND_BYTES`]). The allowance reaches its
//! minimum when the excess is two thirds of the distance between the watermark and this bound.
//!
//! The allowance rises slowly: each step adds a fraction of the memory that is left below the watermark.

use std::time::Duration;

/// Time between readings of resident memory.
pub const INTERVAL: Duration = Duration::from_millis(20);
/// Time between readings while resident memory is more than `AMPLE_BYTES` below the limit.
const AMPLE_INTERVAL: Duration = Duration::from_millis(100);
const AMPLE_BYTES: u64 = 512 << 20;

/// The node guarantees that resident memory stays below this bound: `limit + limit / BOUND_SHARE + BOUND_BYTES`.
const BOUND_BYTES: u64 = 64 << 20;
const BOUND_SHARE: u64 = 20;
/// The watermark is `limit + limit / WATERMARK_SHARE` plus a margin of at least `WATERMARK_BYTES`. The gap between the
/// watermark and the bound leaves room for memory that is allocated during evictions. A node with a small limit needs
/// less room, so its margin is larger, up to `WATERMARK_BYTES_SMALL`.
const WATERMARK_BYTES: u64 = 16 << 20;
const WATERMARK_BYTES_SMALL: u64 = 48 << 20;
/// Determines how fast the margin of the watermark shrinks as the limit grows. The margin is
/// `WATERMARK_BYTES_SMALL - limit / WATERMARK_DECREASE`, but at least `WATERMARK_BYTES`.
const WATERMARK_DECREASE: u64 = 8;
const WATERMARK_SHARE: u64 = 2 * BOUND_SHARE;
/// One step lowers the allowance by at most `limit / FALL_MAX` and at least `limit / FALL_MIN`.
const FALL_MAX: u64 = 4;
const FALL_MIN: u64 = 256;
/// The allowance falls by at least this multiple of the excess. Evicting only the excess is not enough, because the
/// allocator cannot return pages that still hold other entries.
const FALL_FACTOR: u64 = 2;
/// Increase of the allowance in one step: the memory that is left below `watermark - limit / RISE_GAP`, divided by
/// `RISE`, but at most `limit / RISE_MAX`.
const RISE: u64 = 128;
const RISE_MAX: u64 = 1024;
/// The allowance rises only if resident memory is more than `limit / RISE_GAP` below the watermark.
const RISE_GAP: u64 = 32;
/// After the allowance has fallen, the allocator needs about a second, or this many steps, to return the freed memory.
/// During these steps, the allowance falls again only if resident memory exceeds `MemoryGuard::expected`.
const SETTLE_STEPS: u32 = 50;
/// Smallest allowance: the limit divided by this number. If resident memory is still too high then, entries are not the
/// cause.
const ALLOWED_MIN: u64 = 8;

#[derive(Clone, Debug)]
pub struct MemoryGuard {
    limit: u64,
    allowed: u64,
    /// While `settling` is above 0, resident memory up to this many bytes does not lower the allowance again.
    /// `settling` counts the steps that are left for the last decrease of the allowance to take effect.
    expected: u64,
    settling: u32,
}

impl MemoryGuard {
    /// Starts with an allowance of `limit` bytes.
    pub const fn new(limit: u64) -> Self {
        Self {
            limit,
            allowed: limit,
            expected: 0,
            settling: 0,
        }
    }

    /// Updates the allowance after a reading, and returns it. `resident` is the resident memory of the process, and
    /// `used` the store's estimate for all entries.
    pub fn step(&mut self, resident: u64, used: u64) -> u64 {
        let watermark = self.watermark();
        self.settling = self.settling.saturating_sub(1);
        if resident > watermark {
            let tolerated = if self.settling > 0 {
                self.expected.max(watermark)
            } else {
                watermark
            };
            if resident > tolerated {
                self.expected = tolerated + self.fall(resident - tolerated, used);
                self.settling = SETTLE_STEPS;
            }
        } else {
            let room = watermark
                .saturating_sub(self.limit / RISE_GAP)
                .saturating_sub(resident);
            let rise = (room / RISE).min((self.limit / RISE_MAX).max(1));
            self.allowed = self.allowed.saturating_add(rise).min(self.limit);
        }
        self.allowed
    }

    /// Lowers the allowance. Returns how many bytes of `excess` the resulting evictions are expected to free.
    fn fall(&mut self, excess: u64, used: u64) -> u64 {
        let factor = (self.limit / (self.above_watermark() * 2 / 3).max(1)).max(FALL_FACTOR);
        let min = (self.limit / FALL_MIN).max(1);
        let fall = excess
            .saturating_mul(factor)
            .clamp(min, (self.limit / FALL_MAX).max(min));
        // Subtracts from the memory in use if that is below the allowance, because lowering an unused allowance frees
        // nothing.
        let next = self.allowed.min(used).saturating_sub(fall);
        self.allowed = next.max(self.limit / ALLOWED_MIN).min(self.allowed);
        excess.min(fall.div_ceil(factor))
    }

    /// Raises the allowance to `used`, the memory of the entries that are left after all possible evictions. A lower
    /// allowance would free nothing, and writes would still be rejected after clients have deleted entries.
    pub fn keep(&mut self, used: u64) {
        self.allowed = self.allowed.max(used.min(self.limit));
    }

    /// The time between the reading `resident` and the next one.
    pub const fn interval(&self, resident: u64) -> Duration {
        if self.limit.saturating_sub(resident) > AMPLE_BYTES && !self.is_lowered() {
            AMPLE_INTERVAL
        } else {
            INTERVAL
        }
    }

    /// Whether the allowance is below the limit.
    pub const fn is_lowered(&self) -> bool {
        self.allowed < self.limit
    }

    /// Distance between the watermark and the guaranteed bound.
    fn above_watermark(&self) -> u64 {
        let bound = self
            .limit
            .saturating_add(self.limit / BOUND_SHARE)
            .saturating_add(BOUND_BYTES);
        bound.saturating_sub(self.watermark())
    }

    /// Resident memory above which the allowance falls.
    fn watermark(&self) -> u64 {
        let share = self.limit / WATERMARK_SHARE;
        let small = WATERMARK_BYTES_SMALL.saturating_sub(self.limit / WATERMARK_DECREASE);
        let margin = small.max(WATERMARK_BYTES);
        self.limit.saturating_add(share).saturating_add(margin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const LIMIT: u64 = 256 * MIB;

    #[test]
    fn resident_memory_within_the_mark_leaves_the_limit_alone() {
        let mut guard = MemoryGuard::new(LIMIT);
        for resident in [0, LIMIT, LIMIT + 22 * MIB] {
            assert_eq!(guard.step(resident, LIMIT), LIMIT);
        }
        assert!(!guard.is_lowered());
    }

    #[test]
    fn the_memory_of_an_idle_process_does_not_lower_a_small_limit() {
        let mut guard = MemoryGuard::new(MIB);
        assert_eq!(guard.step(45 * MIB, MIB), MIB);
        assert!(guard.step(64 * MIB, MIB) < MIB);
    }

    #[test]
    fn the_allowance_falls_with_fragmentation_and_recovers() {
        let mut guard = MemoryGuard::new(LIMIT);
        // Resident memory is a third larger than the store's estimate for the entries, and so exceeds the watermark.
        let resident = |allowed: u64| allowed + allowed / 3;
        let mut allowed = LIMIT;
        for _ in 0..200 {
            allowed = guard.step(resident(allowed), allowed);
        }
        assert!(resident(allowed) <= guard.watermark(), "{}", allowed / MIB);
        assert!(guard.is_lowered() && allowed > LIMIT * 3 / 4);
        let mut steps = 0;
        while guard.step(allowed, allowed) < LIMIT {
            steps += 1;
        }
        assert!((100..2000).contains(&steps), "{steps}");
        assert!(!guard.is_lowered());
    }

    #[test]
    fn a_step_is_limited_and_waits_for_its_effect() {
        let mut guard = MemoryGuard::new(LIMIT);
        let watermark = guard.watermark();
        let first = guard.step(watermark + 40 * MIB, LIMIT);
        assert_eq!(first, LIMIT - LIMIT / FALL_MAX);
        let expected = guard.expected;
        assert!(expected > watermark && expected < watermark + 40 * MIB);
        for _ in 1..SETTLE_STEPS {
            assert_eq!(guard.step(expected, first), first, "not given back yet");
        }
        let second = guard.step(watermark + MIB, first);
        assert!(second < first, "it was not given back");
        let third = guard.step(watermark + 2 * MIB, second);
        assert_eq!(first - second, second - third, "still growing");
    }

    #[test]
    fn all_entries_are_evicted_before_the_bound_even_if_no_memory_is_returned() {
        for limit in [LIMIT, 32 * LIMIT] {
            let mut guard = MemoryGuard::new(limit);
            let (mut resident, mut used) = (guard.watermark(), limit);
            while used > limit / ALLOWED_MIN {
                resident += MIB / 2;
                used = guard.step(resident, used);
            }
            let bound = limit + limit / BOUND_SHARE + BOUND_BYTES;
            assert!(resident < bound - guard.above_watermark() / 4, "{limit}");
        }
    }

    #[test]
    fn the_allowance_never_falls_below_an_eighth_of_the_limit() {
        for limit in [0, 1, 100, LIMIT, u64::MAX] {
            let mut guard = MemoryGuard::new(limit);
            let mut before = limit;
            for _ in 0..100 {
                let allowed = guard.step(u64::MAX, 0);
                assert!(allowed <= before && allowed >= limit / ALLOWED_MIN);
                before = allowed;
            }
        }
    }
}
