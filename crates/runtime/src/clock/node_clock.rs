//! Node time: the clock for versions and expiries.
//!
//! Node time is Unix time, but it advances with the boot-time clock (the time since the machine started, including
//! suspension). Steps of the system clock therefore neither expire entries early nor keep them longer.
//! `clock_skew::discipline` decides on corrections, and `node::clocks` applies them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use super::{BoxFuture, Clock, Monotonic};

/// Longest time that reading both the system clock and the boot-time clock may take. If the thread is preempted between
/// the two readings, the delay looks like a difference between the clocks.
const READING_MAX: Duration = Duration::from_millis(1);
/// Largest number of attempts to get a comparison that takes at most `READING_MAX`.
const READINGS_MAX: usize = 5;

/// The clock that shows node time: Unix time that advances with the boot-time clock.
pub struct NodeClock {
    system: Arc<dyn Clock>,
    /// Node time minus [`Clock::boottime`], in milliseconds.
    offset_millis: AtomicI64,
}

/// A comparison of the system clock with the boot-time clock and with node time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WallReading {
    /// How far the system clock is ahead of the boot-time clock, in milliseconds. Changes only if the system clock is
    /// stepped.
    pub offset_millis: i64,
    /// How far the system clock is ahead of node time, in milliseconds.
    pub ahead_millis: i64,
}

impl NodeClock {
    /// Creates a clock that starts with the present time of the system clock.
    #[must_use]
    pub fn new(system: Arc<dyn Clock>) -> Self {
        let (offset_millis, _) = quickest_reading(&*system);
        Self {
            system,
            offset_millis: AtomicI64::new(offset_millis),
        }
    }

    /// Compares node time with the system clock. Returns `None` if every attempt to read the clocks took longer than
    /// `READING_MAX`, which happens on a busy machine.
    #[must_use]
    pub fn wall_reading(&self) -> Option<WallReading> {
        let (offset_millis, took) = quickest_reading(&*self.system);
        let own = self.offset_millis.load(Ordering::Acquire);
        (took <= READING_MAX).then(|| WallReading {
            offset_millis,
            ahead_millis: offset_millis.saturating_sub(own),
        })
    }

    /// Steps node time by `millis`. Negative values step back.
    pub fn step(&self, millis: i64) {
        self.offset_millis.fetch_add(millis, Ordering::AcqRel);
    }
}

impl Clock for NodeClock {
    fn monotonic(&self) -> Monotonic {
        self.system.monotonic()
    }

    fn boottime(&self) -> Monotonic {
        self.system.boottime()
    }

    fn wall_millis(&self) -> u64 {
        let offset_millis = self.offset_millis.load(Ordering::Acquire);
        millis(self.system.boottime()).saturating_add_signed(offset_millis)
    }

    fn system_millis(&self) -> u64 {
        self.system.system_millis()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        self.system.sleep(duration)
    }
}

/// Returns how far the wall clock is ahead of the boot-time clock, in milliseconds, and how long the comparison took.
fn quickest_reading(system: &dyn Clock) -> (i64, Duration) {
    let mut quickest = (0, Duration::MAX);
    for _ in 0..READINGS_MAX {
        let before = system.boottime();
        let wall_millis = system.wall_millis();
        let after = system.boottime();
        let took = after.saturating_sub(before);
        if took < quickest.1 {
            quickest = (difference(wall_millis, millis(after)), took);
        }
        if took <= READING_MAX {
            break;
        }
    }
    quickest
}

/// Returns `a - b`, saturated to the range of `i64`.
pub fn difference(a: u64, b: u64) -> i64 {
    let distance = i64::try_from(a.abs_diff(b)).unwrap_or(i64::MAX);
    if a < b { -distance } else { distance }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use super::*;

    /// Clocks that a test sets. Each reading of the wall clock takes `reading_millis`.
    #[derive(Default)]
    struct ManualClock {
        boot_millis: AtomicU64,
        wall_millis: AtomicU64,
        reading_millis: AtomicU64,
    }

    impl ManualClock {
        fn pass(&self, millis: u64) {
            self.boot_millis.fetch_add(millis, Ordering::SeqCst);
            self.wall_millis.fetch_add(millis, Ordering::SeqCst);
        }
    }

    impl Clock for ManualClock {
        fn monotonic(&self) -> Monotonic {
            Duration::ZERO
        }

        fn boottime(&self) -> Monotonic {
            Duration::from_millis(self.boot_millis.load(Ordering::SeqCst))
        }

        fn wall_millis(&self) -> u64 {
            let shown = self.wall_millis.load(Ordering::SeqCst);
            self.pass(self.reading_millis.load(Ordering::SeqCst));
            shown
        }

        fn sleep(&self, _: Duration) -> BoxFuture<()> {
            Box::pin(std::future::pending())
        }
    }

    #[test]
    fn node_time_does_not_follow_steps_of_the_wall_clock() {
        let system = Arc::new(ManualClock::default());
        system.wall_millis.store(1_000_000, Ordering::SeqCst);
        let clock = NodeClock::new(Arc::clone(&system) as Arc<dyn Clock>);
        for set_to in [0, 400_000, u64::MAX / 4, 999_000] {
            let before = clock.wall_millis();
            system.wall_millis.store(set_to, Ordering::SeqCst);
            system.pass(250);
            assert_eq!(clock.wall_millis(), before + 250);
            assert_eq!(clock.system_millis(), set_to + 250);
            let ahead = clock.wall_reading().unwrap().ahead_millis;
            assert_eq!(ahead, difference(set_to + 250, before + 250));
        }
        clock.step(-1_000);
        assert_eq!(clock.wall_millis(), 1_000_000);
    }

    #[test]
    fn slow_readings_are_ignored() {
        let system = Arc::new(ManualClock::default());
        system.wall_millis.store(1_000_000, Ordering::SeqCst);
        let clock = NodeClock::new(Arc::clone(&system) as Arc<dyn Clock>);
        system.reading_millis.store(80, Ordering::SeqCst);
        assert_eq!(clock.wall_reading(), None);
    }
}
