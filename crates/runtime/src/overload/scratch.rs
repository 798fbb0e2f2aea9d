//! Keeps the temporary memory of scripts from causing evictions.
//!
//! A script that needs much memory holds a [`Reservation`]. The node subtracts the growth of resident memory from its
//! readings, up to the reserved size, until the allocator has returned that memory. The counters are global, because
//! resident memory belongs to the process.

use std::sync::atomic::{AtomicU64, Ordering};

/// Maximum size that is subtracted, in bytes. If scripts use more, the rest displaces entries like any buffer.
const EXCUSED_BYTES_MAX: u64 = 144 << 20;
/// Number of readings without a reservation after which the allocator is purged, and after which the readings count in
/// full again.
const PURGE_STEPS: u32 = 10;
const END_STEPS: u32 = 100;

/// Bytes of all present reservations, and their highest total since the last call of [`take_peak`].
static RESERVED: AtomicU64 = AtomicU64::new(0);
static PEAK: AtomicU64 = AtomicU64::new(0);

/// Announces temporary memory until it is dropped.
#[derive(Default, Debug)]
pub struct Reservation {
    bytes: u64,
}

impl Reservation {
    /// Enlarges the reservation, unless it already has this size.
    pub fn raise_to(&mut self, bytes: usize) {
        let more = (bytes as u64).saturating_sub(self.bytes);
        if more > 0 {
            self.bytes += more;
            let total = RESERVED.fetch_add(more, Ordering::Relaxed) + more;
            PEAK.fetch_max(total, Ordering::Relaxed);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.bytes > 0 {
            RESERVED.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

/// The total of all present reservations, in bytes.
pub fn reserved_bytes() -> u64 {
    RESERVED.load(Ordering::Relaxed)
}

/// The highest total of all reservations since the last call, in bytes.
pub fn take_peak() -> u64 {
    let reserved = RESERVED.load(Ordering::Relaxed);
    PEAK.swap(0, Ordering::Relaxed).max(reserved)
}

/// Estimates how much of the resident memory is temporary.
#[derive(Default, Debug)]
pub struct ScratchMeter {
    /// The highest reservation whose memory may still be resident, in bytes.
    reserved: u64,
    /// Resident memory minus the size of all entries, at the last reading before that reservation.
    baseline: u64,
    /// Number of readings since the last reservation has ended.
    idle_steps: u32,
}

impl ScratchMeter {
    /// Returns the temporary part of a reading. `used` is the size of all entries, and `peak` the result of
    /// [`take_peak`].
    pub fn step(&mut self, resident: u64, used: u64, peak: u64) -> u64 {
        let overhead = resident.saturating_sub(used);
        self.idle_steps = if peak > 0 {
            0
        } else {
            self.idle_steps.saturating_add(1)
        };
        self.reserved = self.reserved.max(peak).min(EXCUSED_BYTES_MAX);
        if self.reserved == 0 || self.idle_steps >= END_STEPS {
            (self.reserved, self.baseline) = (0, overhead);
        }
        overhead.saturating_sub(self.baseline).min(self.reserved)
    }

    /// Whether the allocator should now return the memory of reservations that have ended.
    pub const fn should_purge(&self) -> bool {
        self.reserved > 0 && self.idle_steps == PURGE_STEPS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reserved_growth_is_temporary_and_only_for_a_while() {
        let mut meter = ScratchMeter::default();
        assert_eq!(meter.step(120, 100, 0), 0);
        assert_eq!(meter.step(150, 100, 60), 30);
        assert_eq!(meter.step(200, 100, 60), 60);
        let mut purges = 0;
        for _ in 1..END_STEPS {
            assert_eq!(meter.step(150, 100, 0), 30);
            purges += u32::from(meter.should_purge());
        }
        assert_eq!((meter.step(150, 100, 0), purges), (0, 1));
        assert_eq!(meter.step(1 << 30, 100, 1 << 30), EXCUSED_BYTES_MAX);
    }
}
