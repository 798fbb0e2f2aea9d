//! Yields the CPU once before a thread that serves connections parks.
//!
//! A thread parks to wait for data. If nodes and clients share CPU cores, the sender of this data is often a thread
//! that is ready to run. Yielding lets the sender run first, so the receiver finds the data when it polls again, and
//! need not park. The sender then does not have to wake the receiver, which would cost more than writing the data to
//! the socket. The receiver also processes more data at once. Yielding more than once costs more than it saves.
//!
//! Yielding to a compute-bound thread delays requests, because that thread uses its whole time slice. After a few
//! yields that each took longer than `SHORT_YIELD_MAX`, a thread therefore stops yielding for a while. This *pause*
//! gets longer each time it recurs. A single long yield does not start a pause, because it may only mean that several
//! threads of this program ran in turn. The first pause is short, because each request takes more CPU time while the
//! thread does not yield.

use std::{
    io,
    sync::atomic::{AtomicU32, AtomicU64, Ordering},
    thread,
    time::Duration,
};

use tokio::runtime::{Builder, Runtime};

use crate::clock::{Clock as _, SystemClock};

/// A yield that takes longer than this counts as long. The threads of this program usually give up the CPU within this
/// time, whereas a compute-bound thread keeps it longer.
const SHORT_YIELD_MAX: Duration = Duration::from_millis(1);
/// Yields are counted in windows of `WINDOW_YIELDS`. A pause starts when this many yields in one window were long.
const LONG_YIELDS_MAX: u32 = 3;
const WINDOW_YIELDS: u32 = 8;
/// Shortest and longest pause. The length of the next pause doubles after each pause, and halves after each window that
/// did not start a pause.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A runtime for one thread that serves connections.
pub(super) fn runtime() -> io::Result<Runtime> {
    Builder::new_current_thread()
        .enable_all()
        .on_thread_park(yield_before_park())
        .build()
}

/// Returns the callback for `on_thread_park`.
fn yield_before_park() -> impl Fn() + Send + Sync + 'static {
    let (clock, pause) = (SystemClock::new(), Pause::default());
    move || {
        let begun = clock.monotonic();
        if pause.is_over(begun) {
            thread::yield_now();
            pause.record(begun, clock.monotonic());
        }
    }
}

/// Decides whether a thread yields. Only one thread uses it. The fields are atomic because tokio requires `Sync`.
struct Pause {
    /// End of the pause, in microseconds of the monotonic clock.
    until: AtomicU64,
    /// Length of the next pause, in microseconds.
    next: AtomicU64,
    /// Numbers of all yields and of long yields in the present window.
    yields: AtomicU32,
    long_yields: AtomicU32,
}

impl Default for Pause {
    fn default() -> Self {
        Self {
            until: AtomicU64::new(0),
            next: AtomicU64::new(micros(PAUSE_MIN)),
            yields: AtomicU32::new(0),
            long_yields: AtomicU32::new(0),
        }
    }
}

impl Pause {
    fn is_over(&self, now: Duration) -> bool {
        micros(now) >= self.until.load(Ordering::Relaxed)
    }

    fn record(&self, begun: Duration, ended: Duration) {
        let is_long = ended.saturating_sub(begun) > SHORT_YIELD_MAX;
        let long_yields = self.long_yields.load(Ordering::Relaxed) + u32::from(is_long);
        let yields = self.yields.load(Ordering::Relaxed) + 1;
        let starts_pause = long_yields >= LONG_YIELDS_MAX;
        let is_window_over = starts_pause || yields >= WINDOW_YIELDS;
        if is_window_over {
            let pause = self.next.load(Ordering::Relaxed);
            let next = if starts_pause {
                let until = micros(ended).saturating_add(pause);
                self.until.store(until, Ordering::Relaxed);
                pause * 2
            } else {
                pause / 2
            };
            let next = next.clamp(micros(PAUSE_MIN), micros(PAUSE_MAX));
            self.next.store(next, Ordering::Relaxed);
        }
        let (yields, long_yields) = if is_window_over {
            (0, 0)
        } else {
            (yields, long_yields)
        };
        self.yields.store(yields, Ordering::Relaxed);
        self.long_yields.store(long_yields, Ordering::Relaxed);
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records `yields` long yields, starting at `now`. Returns the time at which the last one ended.
    fn long_yields_from(pause: &Pause, yields: u32, mut now: Duration) -> Duration {
        for _ in 0..yields {
            assert!(pause.is_over(now), "{now:?}");
            pause.record(now, now + SHORT_YIELD_MAX * 2);
            now += SHORT_YIELD_MAX * 2;
        }
        now
    }

    fn length(pause: &Pause, since: Duration) -> Duration {
        Duration::from_micros(pause.until.load(Ordering::Relaxed)).saturating_sub(since)
    }

    #[test]
    fn occasional_long_yields_do_not_start_a_pause() {
        let pause = Pause::default();
        let mut now = Duration::ZERO;
        for _ in 0..100 {
            now = long_yields_from(&pause, LONG_YIELDS_MAX - 1, now);
            for _ in LONG_YIELDS_MAX - 1..WINDOW_YIELDS {
                pause.record(now, now + SHORT_YIELD_MAX);
                now += SHORT_YIELD_MAX;
            }
        }
        assert!(pause.is_over(now));
    }

    #[test]
    fn pauses_become_longer_while_yields_stay_long() {
        let pause = Pause::default();
        let mut now = long_yields_from(&pause, LONG_YIELDS_MAX, Duration::ZERO);
        assert!(!pause.is_over(now));
        assert_eq!(length(&pause, now), PAUSE_MIN);
        let mut last = PAUSE_MIN;
        for _ in 0..10 {
            now += last;
            now = long_yields_from(&pause, LONG_YIELDS_MAX, now);
            let paused = length(&pause, now);
            assert_eq!(paused, (last * 2).min(PAUSE_MAX));
            last = paused;
        }
        assert_eq!(last, PAUSE_MAX);
        now += last;
        for _ in 0..WINDOW_YIELDS * 10 {
            pause.record(now, now);
        }
        let now = long_yields_from(&pause, LONG_YIELDS_MAX, now);
        assert_eq!(length(&pause, now), PAUSE_MIN, "after many short yields");
    }
}
