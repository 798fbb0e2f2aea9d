//! Limits the bytes per second that slot copies, repair and hint delivery transfer, and reduces these rates under load.
//! The caller passes in the time. In contrast, `crates/runtime/src/pacer.rs` limits operations per second, such as TLS
//! handshakes, and does not adapt to load.
//!
//! A transfer is a page of a slot copy or of a repair, or a batch of hints. The load of the other node and of the
//! network is estimated from the time that transfers take, so the other node need not report it. The expected duration
//! of a transfer follows from its size and the speed of the fastest recent transfer. If it takes longer than twice the
//! expected duration plus 20 ms, the rate is halved. Otherwise the rate recovers in steps. Delay-based control of
//! background transfers follows LEDBAT (RFC 6817, section 2).
//!
//! All background work of a node shares one [`Budget`].
//!
//! Slot copies start at their maximum rate, because the slot has one complete replica fewer until the new owner has its
//! data. Hint delivery starts slowly, because the receiving node has just come back online ([`Ramp`]).

use std::{sync::Arc, time::Duration};

use prometheus_client::metrics::counter::Counter;

use crate::{
    clock::Monotonic,
    sync::{Mutex, lock},
};

/// The rate of a slot copy never falls below its maximum divided by this number, so that the copy finishes even under
/// constant load.
const SLOWEST_SHARE: u64 = 8;
/// A transfer may take this much longer than expected without indicating load.
const JITTER_MAX: Duration = Duration::from_millis(20);
/// How long the fastest transfer serves as the baseline for later transfers. An older baseline may have been measured
/// under better conditions, such as an idle network.
const FASTEST_AGE_MAX: Duration = Duration::from_secs(30);

/// Initial rate at which hints are delivered to a *target* (the node that missed the writes), in bytes per second.
const RAMP_START: u64 = 1024 * 1024;
/// Lowest rate of hint delivery, in bytes per second.
const RAMP_MIN: u64 = RAMP_START / 16;
/// Highest rate of hint delivery, in bytes per second.
const RAMP_MAX: u64 = 32 * RAMP_START;
/// Interval at which the rate of hint delivery grows by a quarter. It grows only if batches have to wait because of the
/// rate, and there is no sign of load.
const RAMP_INTERVAL: Duration = Duration::from_secs(1);

/// The transfer rate that all background work of a node shares: hints, repair and slot copies. Clones share it.
#[derive(Clone, Debug)]
pub struct Budget {
    /// Bytes per second.
    rate: u64,
    /// When the next transfer may begin.
    due: Arc<Mutex<Monotonic>>,
    /// Counts the transfers that the budget delayed because of other background work.
    waits: Counter,
}

impl Budget {
    /// Creates a budget of `bytes_per_second_max` bytes of keys and values per second. 0 counts as 1. `waits` counts
    /// how often the budget delayed a transfer.
    pub fn new(bytes_per_second_max: u64, waits: Counter) -> Self {
        Self {
            rate: bytes_per_second_max.max(1),
            due: Arc::default(),
            waits,
        }
    }

    /// Charges a transfer of `bytes` that took `took`. `due` is the earliest start of the next transfer that the
    /// caller's own rate limit allows. Returns the earliest start that the shared budget allows as well.
    fn charge(&self, bytes: usize, took: Duration, due: Monotonic, now: Monotonic) -> Monotonic {
        let mut shared = lock(&self.due);
        *shared = next_due(*shared, bytes, self.rate, took, now);
        if *shared <= due.max(now) {
            return due;
        }
        self.waits.inc();
        *shared
    }
}

impl Budget {
    /// A budget that never delays a transfer. For tests.
    pub fn ample() -> Self {
        Self::new(u64::MAX, Counter::default())
    }
}

/// Limits the rate at which a node copies the records of slots, as a new owner or for repair.
#[derive(Clone, Debug)]
pub struct RateLimiter {
    /// Bytes per second.
    rate_max: u64,
    rate: u64,
    /// When the next transfer may begin.
    due: Monotonic,
    delay: Delay,
    budget: Budget,
}

impl RateLimiter {
    /// Creates a limiter for `bytes_per_second_max` bytes per second. 0 counts as 1. The shared `budget` applies in
    /// addition.
    pub fn new(bytes_per_second_max: u64, budget: Budget) -> Self {
        let rate_max = bytes_per_second_max.max(1);
        Self {
            rate_max,
            rate: rate_max,
            due: Duration::ZERO,
            delay: Delay::default(),
            budget,
        }
    }

    /// Charges a page of `bytes` that took `took`. Returns how long to wait before the next page.
    pub fn charge(&mut self, bytes: usize, took: Duration, now: Monotonic) -> Duration {
        self.rate = if self.delay.indicates_load(bytes, took, now) {
            (self.rate / 2).max((self.rate_max / SLOWEST_SHARE).max(1))
        } else {
            (self.rate + self.rate_max / 16).min(self.rate_max)
        };
        self.due = next_due(self.due, bytes, self.rate, took, now);
        let shared = self.budget.charge(bytes, took, self.due, now);
        shared.saturating_sub(now)
    }
}

/// When the next transfer may begin, after a transfer of `bytes` at the limit `rate`. The duration of that transfer,
/// `took`, counts towards the pause. Idle time before it does not allow a later burst.
fn next_due(due: Monotonic, bytes: usize, rate: u64, took: Duration, now: Monotonic) -> Monotonic {
    let nanos = (bytes as u64).saturating_mul(1_000_000_000) / rate;
    due.max(now.saturating_sub(took)) + Duration::from_nanos(nanos)
}

/// The rate of hint delivery to one target. It starts low, and grows while there is no sign of load.
#[derive(Clone, Debug)]
pub struct Ramp {
    /// Bytes per second.
    rate: u64,
    due: Monotonic,
    /// When the rate last changed or was first used.
    changed: Option<Monotonic>,
    delay: Delay,
}

impl Default for Ramp {
    fn default() -> Self {
        Self {
            rate: RAMP_START,
            due: Duration::ZERO,
            changed: None,
            delay: Delay::default(),
        }
    }
}

impl Ramp {
    /// When the next batch may be sent.
    pub const fn due(&self) -> Monotonic {
        self.due
    }

    /// Charges a batch of `bytes` that took `took`. Returns whether it indicated load, in which case the rate was
    /// halved.
    pub fn charge(
        &mut self,
        bytes: usize,
        took: Duration,
        now: Monotonic,
        budget: &Budget,
    ) -> bool {
        let is_loaded = self.delay.indicates_load(bytes, took, now);
        if is_loaded {
            self.slow_down(now);
        }
        self.due = next_due(self.due, bytes, self.rate, took, now);
        let changed = *self.changed.get_or_insert(now);
        // The rate grows only if it limits the deliveries, that is, if the next batch has to wait.
        let is_tried = self.due > now && now.saturating_sub(changed) >= RAMP_INTERVAL;
        if is_tried && !is_loaded {
            self.rate = (self.rate + self.rate / 4).min(RAMP_MAX);
            self.changed = Some(now);
        }
        self.due = budget.charge(bytes, took, self.due, now);
        is_loaded
    }

    /// Halves the rate, because the target was slow or rejected a batch due to overload.
    pub fn slow_down(&mut self, now: Monotonic) {
        self.rate = (self.rate / 2).max(RAMP_MIN);
        self.changed = Some(now);
    }

    /// Lowers the rate to at most `RAMP_START` after a failed call, so that delivery starts slowly when the target
    /// returns.
    pub fn start_over(&mut self) {
        self.rate = self.rate.min(RAMP_START);
        self.changed = None;
    }
}

/// Detects load by comparing the duration of each transfer with that of the fastest recent one.
#[derive(Clone, Debug, Default)]
struct Delay {
    /// Nanoseconds per KiB of the fastest recent transfer, and when it ended.
    fastest: Option<(u64, Monotonic)>,
}

impl Delay {
    /// Whether a transfer took so long that other work probably needs the CPU or the network.
    fn indicates_load(&mut self, bytes: usize, took: Duration, now: Monotonic) -> bool {
        let kib = bytes as u64 / 1024;
        if kib == 0 {
            return false;
        }
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let per_kib = nanos(took) / kib;
        let fastest = self
            .fastest
            .filter(|(_, at)| now.saturating_sub(*at) < FASTEST_AGE_MAX);
        if fastest.is_none_or(|(fastest, _)| per_kib <= fastest) {
            self.fastest = Some((per_kib, now));
        }
        fastest.is_some_and(|(fastest, _)| {
            nanos(took) > (fastest * kib).saturating_mul(2) + nanos(JITTER_MAX)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;
    const QUICK: Duration = Duration::from_millis(6);

    /// Copies pages until `until`. Returns the number of bytes.
    fn copy(limiter: &mut RateLimiter, from: Monotonic, until: Monotonic, took: Duration) -> u64 {
        let (mut now, mut bytes) = (from, 0);
        while now < until {
            now += took;
            bytes += MIB as u64;
            now += limiter.charge(MIB, took, now);
        }
        bytes
    }

    #[test]
    fn a_copy_does_not_exceed_its_rate() {
        let mut limiter = RateLimiter::new(32 * MIB as u64, Budget::ample());
        let bytes = copy(&mut limiter, Duration::ZERO, Duration::from_secs(10), QUICK);
        let expected = 320 * MIB as u64;
        assert!(bytes.abs_diff(expected) <= 2 * MIB as u64, "{bytes}");
    }

    #[test]
    fn a_copy_slows_down_under_load_and_recovers() {
        let mut limiter = RateLimiter::new(32 * MIB as u64, Budget::ample());
        let second = Duration::from_secs(1);
        let quiet = copy(&mut limiter, Duration::ZERO, second, QUICK);
        let loaded = copy(&mut limiter, second, 3 * second, 6 * QUICK) / 2;
        assert!(loaded * 4 < quiet, "{quiet} {loaded}");
        assert!(loaded > 0);
        let after = copy(&mut limiter, 3 * second, 8 * second, QUICK) / 5;
        assert!(after * 10 > quiet * 7, "{quiet} {after}");
    }

    const BATCH: usize = 256 * 1024;

    /// Delivers batches for `lasts`. Returns the number of bytes.
    fn deliver(ramp: &mut Ramp, now: &mut Monotonic, lasts: Duration, took: Duration) -> u64 {
        let (until, mut bytes) = (*now + lasts, 0);
        while *now < until {
            *now = ramp.due().max(*now) + took;
            bytes += BATCH as u64;
            ramp.charge(BATCH, took, *now, &Budget::ample());
        }
        bytes
    }

    #[test]
    fn delivery_starts_slowly_and_grows_by_a_quarter_each_second_up_to_its_limit() {
        let (mut ramp, mut now) = (Ramp::default(), Duration::from_secs(9));
        let second = Duration::from_secs(1);
        let first = deliver(&mut ramp, &mut now, second, QUICK);
        assert!(first.abs_diff(RAMP_START) <= 2 * BATCH as u64, "{first}");
        let mut before = 0;
        for _ in 0..12 {
            before = deliver(&mut ramp, &mut now, second, QUICK).max(before);
        }
        // After 12 increases by a quarter, the rate is about 14.5 times `RAMP_START`.
        assert!(
            before > 8 * RAMP_START && before < 16 * RAMP_START,
            "{before}"
        );
        for _ in 0..20 {
            deliver(&mut ramp, &mut now, second, QUICK);
        }
        let last = deliver(&mut ramp, &mut now, second, QUICK);
        assert!(last <= RAMP_MAX + BATCH as u64, "{last}");
        assert!(last > RAMP_MAX / 10 * 9, "{last}");
    }

    #[test]
    fn delivery_halves_its_rate_under_load_down_to_its_limit_and_recovers() {
        let (mut ramp, mut now) = (Ramp::default(), Duration::ZERO);
        deliver(&mut ramp, &mut now, Duration::from_secs(10), QUICK);
        let before = ramp.rate;
        assert!(ramp.charge(BATCH, 6 * QUICK, now, &Budget::ample()));
        assert_eq!(ramp.rate, before / 2);
        ramp.slow_down(now);
        assert_eq!(ramp.rate, before / 4);
        (0..20).for_each(|_| ramp.slow_down(now));
        assert_eq!(ramp.rate, RAMP_MIN);
        deliver(&mut ramp, &mut now, Duration::from_secs(20), QUICK);
        assert!(ramp.rate > 4 * RAMP_MIN, "{}", ramp.rate);
    }

    #[test]
    fn an_unused_rate_does_not_grow_and_a_returning_target_starts_slowly() {
        let mut ramp = Ramp::default();
        for second in 0..100 {
            ramp.charge(100, QUICK, Duration::from_secs(second), &Budget::ample());
        }
        assert_eq!(ramp.rate, RAMP_START);
        let mut now = Duration::from_secs(100);
        deliver(&mut ramp, &mut now, Duration::from_secs(10), QUICK);
        assert!(ramp.rate > 2 * RAMP_START);
        ramp.start_over();
        assert_eq!(ramp.rate, RAMP_START);
    }

    #[test]
    fn unused_time_does_not_accumulate() {
        let mut limiter = RateLimiter::new(MIB as u64, Budget::ample());
        let hour = Duration::from_hours(1);
        let wait = limiter.charge(MIB, QUICK, hour);
        assert!(wait > Duration::from_millis(900), "{wait:?}");
    }

    #[test]
    fn a_small_page_is_charged_but_does_not_indicate_load() {
        let mut limiter = RateLimiter::new(1000, Budget::ample());
        let wait = limiter.charge(10, Duration::from_secs(5), Duration::from_secs(5));
        assert_eq!(wait, Duration::ZERO, "it took longer than it costs");
        let wait = limiter.charge(100, Duration::ZERO, Duration::from_secs(5));
        assert_eq!(wait, Duration::from_millis(100));
    }

    #[test]
    fn all_background_work_stays_within_the_budget() {
        let waits = Counter::default();
        let budget = Budget::new(16 * MIB as u64, waits.clone());
        let mut copies = [0, 1].map(|_| RateLimiter::new(32 * MIB as u64, budget.clone()));
        let mut ramp = Ramp::default();
        let mut next = [Duration::ZERO; 3];
        let until = Duration::from_secs(10);
        let mut bytes = 0;
        // The transfer that is due first goes first.
        while let Some((index, now)) = next.into_iter().enumerate().min_by_key(|it| it.1)
            && now < until
        {
            let ended = now + QUICK;
            bytes += MIB as u64;
            next[index] = match copies.get_mut(index) {
                Some(copy) => ended + copy.charge(MIB, QUICK, ended),
                None => {
                    ramp.charge(MIB, QUICK, ended, &budget);
                    ramp.due().max(ended)
                }
            };
        }
        let expected = 160 * MIB as u64;
        assert!(bytes.abs_diff(expected) <= 4 * MIB as u64, "{bytes}");
        assert!(waits.get() > 100, "{}", waits.get());
    }
}
