//! Adjusts the *allowance*, which is the memory that entries may use, so that the resident memory of the process stays
//! below its *bound*. The *limit* is `server.cache.max_memory`. This module has no I/O and no clock.
//!
//! Resident memory consists of entries, counted *buffers* such as replies and hints, and an unexplained rest such as
//! fragmentation and the executable. Two rules lower the allowance:
//!
//! - Growth above the *ceiling*, which is just below the bound, displaces as many bytes of entries, whatever its cause.
//! - If the memory without the buffers stays above the lower *watermark*, the allowance falls by this excess. While the
//!   excess remains, each further step doubles the factor, because other entries keep the freed pages in use.
//!
//! The allowance rises slowly: each step adds a fraction of the memory that is left below both marks.

use std::time::Duration;

use crate::clock::Monotonic;

/// Time between readings of resident memory.
pub const INTERVAL: Duration = Duration::from_millis(20);
/// Time between readings while resident memory is more than `AMPLE_BYTES` below the limit.
const AMPLE_INTERVAL: Duration = Duration::from_millis(100);
const AMPLE_BYTES: u64 = 512 << 20;
/// Time between readings above the watermark.
const TIGHT_INTERVAL: Duration = Duration::from_millis(5);

/// The bound is `limit + limit / BOUND_SHARE + BOUND_BYTES`.
const BOUND_BYTES: u64 = 64 << 20;
const BOUND_SHARE: u64 = 20;
/// The ceiling is `MARGIN_BYTES + limit / MARGIN_SHARE` below the bound, because memory grows between two readings.
const MARGIN_BYTES: u64 = 12 << 20;
const MARGIN_SHARE: u64 = 128;
/// How long an unexplained excess must last before each step, below and above the ceiling.
const LASTING: Duration = Duration::from_secs(2);
const LASTING_ABOVE_CEILING: Duration = Duration::from_millis(60);
/// A step for an unexplained excess lowers the allowance by at most `limit / FALL_MAX` and at least `limit / FALL_MIN`.
const FALL_MAX: u64 = 4;
const FALL_MIN: u64 = 256;
const FACTOR_MAX: u64 = 32;
/// Increase of the allowance in one step: the memory that is left, less `limit / RISE_GAP`, divided by `RISE`, but at most
/// `limit / RISE_MAX`.
const RISE: u64 = 128;
const RISE_MAX: u64 = 1024;
const RISE_GAP: u64 = 128;
/// Smallest allowance: the limit divided by this number. If resident memory is still too high then, entries are not the
/// cause.
const ALLOWED_MIN: u64 = 8;

/// The distance between the watermark and the ceiling, in bytes. Buffers of this size displace no entries of a full node.
pub fn headroom_bytes(limit: u64) -> u64 {
    (4 << 20) + (limit / 8).min(16 << 20) + limit / 128
}

/// How many of the executable's resident bytes count as resident memory. The caps spare small nodes and unoptimised builds,
/// which would otherwise evict most entries for pages that the kernel can drop.
pub fn counted_file_bytes(limit: u64, file_bytes: u64) -> u64 {
    file_bytes.min(limit / 8).min(32 << 20)
}

/// The memory of the process at one time, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    pub resident: u64,
    /// The store's estimate for all entries.
    pub used: u64,
    pub buffers: u64,
    pub now: Monotonic,
}

#[derive(Clone, Debug)]
pub struct MemoryGuard {
    limit: u64,
    /// Whether the store may evict entries. If not, a lower allowance only rejects writes.
    evicts: bool,
    allowed: u64,
    /// Resident memory at the last reading.
    resident: u64,
    /// The bytes of entries that the present buffers have displaced.
    displaced: u64,
    /// For the watermark and the ceiling: since when an unexplained excess has waited for its next step, and the factor of
    /// that step.
    excess: [Option<(Monotonic, u64)>; 2],
}

impl MemoryGuard {
    /// Starts with an allowance of `limit` bytes.
    pub const fn new(limit: u64) -> Self {
        Self {
            limit,
            evicts: true,
            allowed: limit,
            resident: 0,
            displaced: 0,
            excess: [None; 2],
        }
    }

    /// A guard for a store that evicts nothing. Buffers never lower its allowance. If other memory grows above the ceiling,
    /// the entries may keep their size.
    pub const fn without_eviction(limit: u64) -> Self {
        Self {
            evicts: false,
            ..Self::new(limit)
        }
    }

    /// Updates the allowance after a reading, and returns it.
    pub fn step(&mut self, reading: Reading) -> u64 {
        if self.evicts {
            self.step_with_eviction(reading);
        } else {
            let resident = reading.resident.saturating_sub(reading.buffers);
            match self.growth_above_ceiling(resident) {
                0 => self.rise(self.ceiling().saturating_sub(resident)),
                _ => self.lower(reading.used, 0),
            }
        }
        self.allowed
    }

    fn step_with_eviction(&mut self, reading: Reading) {
        let Reading {
            resident,
            used,
            buffers,
            ..
        } = reading;
        let growth = self.growth_above_ceiling(resident);
        // Concurrent evictions hide some growth from the readings, but not from the count of the buffers.
        let after_evictions = resident.saturating_sub(used.saturating_sub(self.allowed));
        let excess = after_evictions.saturating_sub(self.ceiling());
        let displaced = growth.max(excess.min(buffers.saturating_sub(self.displaced)));
        self.displaced = self
            .displaced
            .min(self.limit - self.allowed)
            .saturating_add(displaced)
            .min(buffers);
        let fall = displaced.max(self.fall_for_excess(reading));
        if fall > 0 {
            self.lower(used, fall);
        } else {
            let highest = self.watermark().saturating_add(buffers).min(self.ceiling());
            self.rise(highest.saturating_sub(resident));
        }
    }

    /// Records a reading, and returns its growth since the last one.
    fn growth_above_ceiling(&mut self, resident: u64) -> u64 {
        let before = std::mem::replace(&mut self.resident, resident);
        resident.saturating_sub(before.max(self.ceiling()))
    }

    fn lower(&mut self, used: u64, fall: u64) {
        // Lowering an unused allowance would free nothing.
        let next = self.allowed.min(used).saturating_sub(fall);
        self.allowed = next.max(self.limit / ALLOWED_MIN);
    }

    fn rise(&mut self, room: u64) {
        let room = room.saturating_sub(self.limit / RISE_GAP);
        let rise = (room / RISE).min((self.limit / RISE_MAX).max(1));
        self.allowed = self.allowed.saturating_add(rise).min(self.limit);
    }

    fn fall_for_excess(
        &mut self,
        Reading {
            resident,
            used,
            buffers,
            now,
        }: Reading,
    ) -> u64 {
        let unexplained = resident.saturating_sub(buffers);
        let min = (self.limit / FALL_MIN).max(1);
        let is_evicting = used.min(self.limit) > self.allowed.saturating_add(min);
        let marks = [
            (self.watermark(), LASTING),
            (self.ceiling(), LASTING_ABOVE_CEILING),
        ];
        let mut fall = 0;
        for ((mark, lasting), excess) in marks.into_iter().zip(&mut self.excess) {
            let (since, factor) = excess.unwrap_or((now, 1));
            *excess = (unexplained > mark).then_some((since, factor));
            if excess.is_some() && !is_evicting && now.saturating_sub(since) >= lasting {
                *excess = Some((now, (2 * factor).min(FACTOR_MAX)));
                fall = (unexplained - mark)
                    .saturating_mul(factor)
                    .max(min)
                    .max(fall);
            }
        }
        fall.min((self.limit / FALL_MAX).max(min))
    }

    /// Whether this reading would lower the allowance.
    pub fn would_fall(&self, reading: Reading) -> bool {
        self.clone().step(reading) < self.allowed
    }

    /// Raises the allowance to `used`, the memory of the entries that are left after all possible evictions. A lower
    /// allowance would free nothing, and writes would still be rejected after clients have deleted entries.
    pub fn keep(&mut self, used: u64) {
        self.allowed = self.allowed.max(used.min(self.limit));
    }

    /// The time between the reading `resident` and the next one.
    pub fn interval(&self, resident: u64) -> Duration {
        if self.limit.saturating_sub(resident) > AMPLE_BYTES && !self.is_lowered() {
            AMPLE_INTERVAL
        } else if resident > self.watermark() {
            TIGHT_INTERVAL
        } else {
            INTERVAL
        }
    }

    /// Whether the allowance is below the limit.
    pub const fn is_lowered(&self) -> bool {
        self.allowed < self.limit
    }

    /// Resident memory above which buffers displace entries.
    pub const fn ceiling(&self) -> u64 {
        let shares = self.limit / BOUND_SHARE - self.limit / MARGIN_SHARE;
        self.limit
            .saturating_add(shares + BOUND_BYTES - MARGIN_BYTES)
    }

    fn watermark(&self) -> u64 {
        self.ceiling() - headroom_bytes(self.limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const LIMIT: u64 = 256 * MIB;

    /// A full store that always follows its allowance.
    struct Node {
        guard: MemoryGuard,
        now: Monotonic,
    }

    impl Node {
        fn new(limit: u64) -> Self {
            Self {
                guard: MemoryGuard::new(limit),
                now: Monotonic::ZERO,
            }
        }

        /// Returns the allowance after some readings. `resident` gets the size of the entries, and omits the buffers.
        fn run(&mut self, readings: u32, buffers: u64, resident: impl Fn(u64) -> u64) -> u64 {
            for _ in 0..readings {
                self.now += INTERVAL;
                let (used, now) = (self.guard.allowed, self.now);
                self.guard.step(Reading {
                    resident: resident(used) + buffers,
                    used,
                    buffers,
                    now,
                });
            }
            self.guard.allowed
        }
    }

    #[test]
    fn an_idle_process_and_buffers_within_the_headroom_evict_nothing() {
        for (limit, process) in [(MIB, 44 * MIB), (LIMIT, 36 * MIB), (64 * LIMIT, 500 * MIB)] {
            assert_eq!(
                Node::new(limit).run(1000, headroom_bytes(limit), |used| used + process),
                limit
            );
        }
    }

    #[test]
    fn buffers_displace_at_most_their_size_even_if_no_memory_is_returned() {
        for limit in [LIMIT, 16 * LIMIT] {
            let mut node = Node::new(limit);
            let watermark = node.guard.watermark();
            let allowed = node.run(1000, 100 * MIB, |_| watermark);
            assert_eq!(limit - allowed, 100 * MIB);
            let returned = Node::new(limit).run(1000, 100 * MIB, |used| watermark - (limit - used));
            assert_eq!(limit - returned, 100 * MIB - headroom_bytes(limit));
            assert_eq!(node.run(2000, 0, |used| used), limit);
        }
    }

    #[test]
    fn an_uncounted_allocation_evicts_nothing_at_first_and_then_its_size() {
        let mut node = Node::new(LIMIT);
        let overhead = node.guard.watermark() - LIMIT + 10 * MIB;
        assert_eq!(node.run(90, 0, |used| used + overhead), LIMIT);
        assert_eq!(node.run(1000, 0, |used| used + overhead), LIMIT - 10 * MIB);
    }

    #[test]
    fn the_allowance_falls_with_fragmentation_and_recovers() {
        let (mut node, resident) = (Node::new(LIMIT), |used| used + used / 3);
        let allowed = node.run(200, 0, resident);
        assert!(
            resident(allowed) <= node.guard.watermark() && allowed > LIMIT * 3 / 4,
            "{}",
            allowed / MIB
        );
        assert!(node.run(100, 0, |used| used) < LIMIT);
        assert_eq!(node.run(1900, 0, |used| used), LIMIT);
    }

    #[test]
    fn all_entries_are_evicted_before_the_bound_even_if_no_memory_is_returned() {
        for limit in [LIMIT, 32 * LIMIT] {
            let mut node = Node::new(limit);
            let mut resident = node.guard.watermark();
            while node.run(1, 0, |_| resident) > limit / ALLOWED_MIN {
                resident += MIB / 2;
            }
            assert!(
                resident < limit + limit / BOUND_SHARE + BOUND_BYTES,
                "{limit}"
            );
        }
    }

    #[test]
    fn without_eviction_deleted_entries_make_room_above_the_ceiling() {
        let mut guard = MemoryGuard::without_eviction(LIMIT);
        let resident = guard.ceiling() + MIB;
        let reading = |used, buffers, second: u64| Reading {
            resident,
            used,
            buffers,
            now: Monotonic::from_secs(second),
        };
        assert_eq!(guard.step(reading(200 * MIB, MIB, 0)), LIMIT);
        assert_eq!(guard.step(reading(200 * MIB, 0, 1)), 200 * MIB);
        for second in 2..60 {
            assert_eq!(guard.step(reading(150 * MIB, 0, second)), 200 * MIB);
        }
    }

    #[test]
    fn the_allowance_never_falls_below_an_eighth_of_the_limit() {
        for limit in [0, 1, 100, LIMIT, u64::MAX] {
            assert!(Node::new(limit).run(1000, 0, |_| u64::MAX) >= limit / ALLOWED_MIN);
        }
    }
}
