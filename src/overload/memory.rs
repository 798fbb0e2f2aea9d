//! Adjusts how much memory entries may use (their allowance), so that the process's resident memory stays near
//! `server.cache.max_memory` (the limit). Pure.
//!
//! The store counts the average memory cost of its entries. Resident memory also includes hints, buffers and the
//! fragmentation of the allocator. When resident memory exceeds a watermark above the limit, the allowance falls, and
//! entries are evicted.
//!
//! An allocator can return a page only when all values on it are gone. In the worst case, it returns nothing until all
//! old entries are evicted, while new ones still need memory. The allowance therefore falls in proportion to the
//! excess: it reaches its minimum when resident memory has grown by two thirds of the distance from the watermark to
//! the bound that the node guarantees ([`BOUND_BYTES`]). The allowance rises slowly: each step adds a fraction of the
//! memory that is left below the watermark.

/// Time between readings of resident memory.
pub const INTERVAL: std::time::Duration = std::time::Duration::from_millis(20);

/// The node guarantees that resident memory stays below a bound: the limit plus a twentieth of it, plus 64 MiB.
const BOUND_BYTES: u64 = 64 << 20;
const BOUND_SHARE: u64 = 20;
/// The watermark is the limit plus a fortieth of it, plus 16 MiB. The distance to the bound is for memory that is
/// allocated during evictions. Small limits need less of it, so their watermark is higher, by up to 32 MiB.
const WATERMARK_BYTES: u64 = 16 << 20;
const WATERMARK_BYTES_SMALL: u64 = 48 << 20;
/// The watermark of small limits is up to `WATERMARK_BYTES_SMALL` above the limit. An eighth of the limit is subtracted
/// from this margin, but at least `WATERMARK_BYTES` remain.
const WATERMARK_DECREASE: u64 = 8;
const WATERMARK_SHARE: u64 = 2 * BOUND_SHARE;
/// Largest and smallest decrease of the allowance in one step: the limit divided by these numbers.
const FALL_MAX: u64 = 4;
const FALL_MIN: u64 = 256;
/// The allowance falls by at least this multiple of the excess, because some of the freed memory lies between entries
/// that remain.
const FALL_FACTOR: u64 = 2;
/// Increase of the allowance in one step: the available room divided by `RISE`, but at most the limit divided by
/// `RISE_MAX`.
const RISE: u64 = 128;
const RISE_MAX: u64 = 1024;
/// The allowance rises only if resident memory is more than `limit / RISE_GAP` below the watermark.
const RISE_GAP: u64 = 32;
/// Number of steps after a decrease of the allowance during which only further growth of resident memory counts as
/// excess. In this time, a second, the allocator returns the freed memory.
const SETTLE_STEPS: u32 = 50;
/// Smallest allowance: the limit divided by this number. If resident memory is still too high then, entries are not the
/// cause.
const ALLOWED_MIN: u64 = 8;

#[derive(Clone, Debug)]
pub struct MemoryGuard {
    limit: u64,
    allowed: u64,
    /// Resident memory that is tolerated while the last decreases take effect, and the remaining steps of that time.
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
    /// `used` the counted size of all entries.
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

    /// Lowers the allowance. Returns how much of the excess the evictions should free.
    fn fall(&mut self, excess: u64, used: u64) -> u64 {
        let factor = (self.limit / (self.above_watermark() * 2 / 3).max(1)).max(FALL_FACTOR);
        let min = (self.limit / FALL_MIN).max(1);
        let fall = excess
            .saturating_mul(factor)
            .clamp(min, (self.limit / FALL_MAX).max(min));
        // Starts at the memory in use, because lowering an unused allowance frees nothing.
        let next = self.allowed.min(used).saturating_sub(fall);
        self.allowed = next.max(self.limit / ALLOWED_MIN).min(self.allowed);
        excess.min(fall.div_ceil(factor))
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
        // A third more than the counted size, which exceeds the watermark.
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
