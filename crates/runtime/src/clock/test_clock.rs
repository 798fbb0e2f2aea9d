//! A clock for tests.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use super::{BoxFuture, Clock, Monotonic};

/// Initial time of the wall clock, in milliseconds.
pub const EPOCH: u64 = 1_000_000;

/// A clock that advances only in `sleep`, which adds its duration to the time instead of waiting.
#[derive(Default)]
pub struct LeapClock(AtomicU64);

impl Clock for LeapClock {
    fn monotonic(&self) -> Monotonic {
        Duration::from_nanos(self.0.load(Ordering::SeqCst))
    }

    fn wall_millis(&self) -> u64 {
        EPOCH + self.monotonic().as_millis() as u64
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        self.0
            .fetch_add(duration.as_nanos() as u64, Ordering::SeqCst);
        // Lets other tasks of the test run.
        Box::pin(tokio::task::yield_now())
    }
}
