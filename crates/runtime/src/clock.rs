//! Interfaces for time and randomness. Components get them in their constructors and never ask the system directly, so
//! that they can run on the simulator's virtual time.

pub mod node_clock;
mod test_clock;

use std::{
    future::Future,
    pin::Pin,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use rand::{
    SeedableRng as _, TryRng as _,
    rngs::{StdRng, SysRng},
};
pub use shard_cache_core::time::Monotonic;

pub use test_clock::{EPOCH, LeapClock};

/// A boxed future with a `'static` lifetime.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send + 'static>>;

/// The monotonic clock and the wall clock, read together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Now {
    /// See [`Clock::monotonic`].
    pub monotonic: Monotonic,
    /// See [`Clock::wall_millis`].
    pub wall_millis: u64,
}

/// The clocks and timers of one node.
pub trait Clock: Send + Sync + 'static {
    /// The monotonic clock. It never steps back.
    fn monotonic(&self) -> Monotonic;
    /// Like [`monotonic`](Self::monotonic), but also advances while the machine is suspended. Has a different origin.
    fn boottime(&self) -> Monotonic {
        self.monotonic()
    }
    /// Wall-clock time in milliseconds since the Unix epoch.
    ///
    /// `SystemClock` returns the system clock, which can step in either direction. [`NodeClock`](node_clock::NodeClock)
    /// returns node time, which does not follow such steps.
    fn wall_millis(&self) -> u64;
    /// The system clock in milliseconds since the Unix epoch. Use it for times that clients and operators compare with
    /// their own clocks.
    fn system_millis(&self) -> u64 {
        self.wall_millis()
    }
    /// Reads the monotonic clock and the wall clock.
    fn now(&self) -> Now {
        Now {
            monotonic: self.monotonic(),
            wall_millis: self.wall_millis(),
        }
    }
    /// Completes after `duration`. Dropping the future cancels it.
    fn sleep(&self, duration: Duration) -> BoxFuture<()>;
    /// Completes at the next multiple of `period` on the wall clock, and after `period` at the latest.
    ///
    /// Use it for periodic checks. Their timers then expire together, so that an idle node wakes up once for all of them.
    fn tick(&self, period: Duration) -> BoxFuture<()> {
        self.sleep(until_tick(self.wall_millis(), period))
    }
}

/// The time from `wall_millis` to the next multiple of `period`. See [`Clock::tick`].
#[must_use]
pub fn until_tick(wall_millis: u64, period: Duration) -> Duration {
    let period_millis = u64::try_from(period.as_millis()).unwrap_or(u64::MAX);
    period.saturating_sub(Duration::from_millis(wall_millis % period_millis.max(1)))
}

/// The CPU time of the calling thread. Used only to stop Lua scripts that compute for too long. It is not a method of
/// [`Clock`], because simulated time does not advance while code computes.
#[must_use]
pub fn thread_cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    // Never negative.
    Duration::try_from(time).unwrap_or_default()
}

/// A monotonic time that advances in steps of a few milliseconds. It needs no system call, so a Lua script reads
/// [`thread_cpu_time`] only after this time has advanced.
#[must_use]
pub fn coarse_time() -> Duration {
    #[cfg(target_os = "linux")]
    let clock = rustix::time::ClockId::MonotonicCoarse;
    #[cfg(not(target_os = "linux"))]
    let clock = rustix::time::ClockId::Monotonic;
    Duration::try_from(rustix::time::clock_gettime(clock)).unwrap_or_default()
}

/// A seed from which each component derives its own random stream.
#[derive(Clone, Copy, Debug)]
pub struct Entropy {
    seed: u64,
}

impl Entropy {
    /// Creates streams that depend only on `seed`.
    #[must_use]
    pub const fn from_seed(seed: u64) -> Self {
        Self { seed }
    }

    /// Returns the stream of one component. The same seed and name give the same stream.
    #[must_use]
    pub fn stream(&self, concern: &str) -> StdRng {
        StdRng::seed_from_u64(xxhash_rust::xxh3::xxh3_64_with_seed(
            concern.as_bytes(),
            self.seed,
        ))
    }

    /// Creates a seed from the operating system's entropy.
    ///
    /// # Panics
    /// If the operating system provides no entropy.
    #[must_use]
    pub fn from_system() -> Self {
        let mut seed = [0; 8];
        // Without entropy, two starts of a node could choose the same boot id. The boot id makes versions unique, so
        // two different writes could then get the same version. The node must therefore not start.
        SysRng
            .try_fill_bytes(&mut seed)
            .expect("the operating system has entropy");
        Self::from_seed(u64::from_le_bytes(seed))
    }
}

/// The system's clocks and the timers of `tokio`.
#[derive(Debug)]
pub struct SystemClock {
    origin: Instant,
}

impl SystemClock {
    /// Creates a clock whose monotonic time starts at zero.
    #[allow(
        clippy::disallowed_methods,
        reason = "this is the seam: the only place that asks the system"
    )]
    #[must_use]
    pub fn new() -> Self {
        Self {
            origin: Instant::now(),
        }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

#[allow(
    clippy::disallowed_methods,
    reason = "this is the seam: the only place that asks the system"
)]
impl Clock for SystemClock {
    fn monotonic(&self) -> Monotonic {
        self.origin.elapsed()
    }

    #[cfg(target_os = "linux")]
    fn boottime(&self) -> Monotonic {
        let since_boot = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        // Never negative.
        Duration::try_from(since_boot).unwrap_or_default()
    }

    fn wall_millis(&self) -> u64 {
        // A system clock before 1970 counts as 0.
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since| {
                u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
            })
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        Box::pin(tokio::time::sleep(duration))
    }
}
