//! The clock with which the client times its distributed locks (`Lock`). Tests replace it with a simulated one.

use std::{
    fmt::Debug,
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;

use crate::deadline::pause;

/// Time since an arbitrary origin. Only differences are meaningful.
pub(crate) type Monotonic = Duration;

pub(crate) trait Clock: Debug + Send + Sync {
    /// The current time. Never decreases.
    fn now(&self) -> Monotonic;
    /// Completes at `time`, or at once if it has passed.
    fn reach(&self, time: Monotonic) -> BoxFuture<'_, ()>;
}

/// The monotonic system clock, with tokio's timers.
#[derive(Debug)]
pub(crate) struct SystemClock {
    origin: Instant,
}

impl SystemClock {
    #[allow(
        clippy::disallowed_methods,
        reason = "the clock for locks, which tests replace"
    )]
    pub(crate) fn new() -> Self {
        Self {
            origin: Instant::now(),
        }
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Monotonic {
        self.origin.elapsed()
    }

    fn reach(&self, time: Monotonic) -> BoxFuture<'_, ()> {
        Box::pin(pause(time.saturating_sub(self.now())))
    }
}
