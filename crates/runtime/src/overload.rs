//! Admission control and load shedding for client requests, and the limit on resident memory.
//!
//! Requests are admitted or rejected before they are executed, so that an overloaded node still completes the requests
//! that it has admitted. There are two limits: the number of requests in flight, and the CPU utilisation of the node's
//! own threads. Other programs on the machine do not cause shedding. Gossip, health checks, requests of other nodes and
//! slot copies are never shed.
//!
//! - `system`: reads the busy time of threads, the CPU quota and resident memory.
//! - `meter`: converts busy time to utilisation. `control`: converts utilisation to shedding pressure. Both are pure.
//! - `shedder`: rejects a share of the requests. `watch`: the task that connects these parts.
//! - `waiters`: the order in which shed requests retry.
//! - `memory`: lowers the memory that entries may use if the resident memory is too high. `purge`: decides when the
//!   allocator should return free memory. Both are pure. `scratch`: the temporary memory of scripts.
//!
//! Invariant: no request is admitted if the number of requests in flight would exceed the current limit,
//! `in_flight_max`. Requests that [only wait](Admission::set_waiting) for a failed node do not count.

pub mod control;
pub mod memory;
pub mod meter;
pub mod purge;
pub mod scratch;
mod shedder;
pub mod system;
mod waiters;
pub mod watch;

use std::time::Duration;

use thiserror::Error;

use self::{control::Pressure, shedder::Shedder, waiters::Waiters};
use crate::{
    clock::Monotonic,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicUsize, Ordering},
    },
};

/// How long clients should wait before a retry, after an error that is not caused by load.
pub const RETRY_PUSHBACK: Duration = Duration::from_millis(100);
/// Shortest time that clients should wait after a request was shed. The times are spread evenly up to
/// [`SHED_PUSHBACK_MAX`], so that clients that are shed together do not retry together.
pub const SHED_PUSHBACK_MIN: Duration = Duration::from_millis(50);
/// Longest time that clients should wait after a request was shed.
pub const SHED_PUSHBACK_MAX: Duration = Duration::from_millis(150);
/// Number of distinct pushback values. A *pushback* is the time that a client should wait before a retry.
///
/// gRPC sends a rejection in headers. Each distinct rejection takes about 450 of the 4096 bytes in the header table of
/// an HTTP/2 connection. If all distinct rejections fit in the table, header compression reduces each of them to a few
/// bytes.
const PUSHBACKS: u32 = 6;
/// The fractional part of the golden ratio, multiplied by 2^32. It spreads the pushbacks: consecutive multiples of it,
/// modulo 2^32, are spread evenly over the range of `u32` (Knuth, The Art of Computer Programming, volume 3, section
/// 6.4).
const GOLDEN_RATIO: u32 = 0x9E37_79B9;

/// No request is shed for CPU load while fewer than `server.limits.max_concurrent_requests / UNSHED_FRACTION` requests
/// are in flight.
///
/// A few clients that send one request after the other can use all CPU time, but their requests hardly wait, so the
/// node is not overloaded.
const UNSHED_FRACTION: usize = 16;

/// The requests that only wait have a budget of this many times the limit on requests in flight.
const WAITING_FACTOR: usize = 8;

/// Atomics store ratios as integer multiples of 1 / `RATIO_SCALE`.
const RATIO_SCALE: f64 = 10_000.0;

/// Class of a request. Under load, writes are shed before reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Class {
    /// Reads a key. A read costs less than a write, and a cache that still answers reads protects the backing store.
    Read,
    /// Changes a key. A write costs work on every owner.
    Write,
}

/// Admits or sheds client requests, for all client protocols together.
#[derive(Debug)]
pub struct Admission {
    in_flight: AtomicUsize,
    // Settings. They can change at run time, independently of each other.
    requests_max: AtomicUsize,
    cpu_threshold: AtomicU32,
    /// Current limit on requests in flight. Lower than `requests_max` while a CPU quota slows the node down.
    in_flight_max: AtomicUsize,
    /// See [`Self::set_waiting`].
    waiting: AtomicUsize,
    reads: Shedder,
    writes: Shedder,
    waiters: Waiters,
    /// Number of shed requests. The pushback, the time that a client should wait before it retries, is computed from
    /// it. Relaxed access suffices, because no other data depends on it.
    refusals: AtomicU32,
    // Shown in errors and metrics. Relaxed access suffices, because no other data depends on them.
    cpu_utilization: AtomicU32,
    cpu_pressure: AtomicU32,
    /// The CPU quota in cores, up to one.
    core_share: AtomicU32,
}

/// Permission to execute one or several requests, which count as in flight until it is dropped.
#[derive(Debug)]
pub struct Permit<'a> {
    admission: &'a Admission,
    count: usize,
}

/// Why a request was shed. Nothing was done, and a retry after the pushback is safe.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Error)]
pub enum Overloaded {
    #[error("overloaded: {requests_max} requests are in flight, which is this node's limit")]
    Concurrency {
        requests_max: usize,
        pushback: Duration,
    },
    /// The node's threads are too busy, and this request belongs to the share that is shed.
    #[error(
        "overloaded: CPU utilisation is {utilization_percent} %, and server.limits.cpu_threshold is \
         {threshold_percent} %: the node sheds some requests until it falls"
    )]
    Cpu {
        /// Mean utilisation over `server.limits.cpu_window` when the request was shed.
        utilization_percent: u32,
        threshold_percent: u32,
        pushback: Duration,
    },
    /// The memory budget for large requests and responses that the node is still receiving or sending is used up.
    #[error(
        "overloaded: large values in transit use all {bytes_max} bytes of this node's budget for them, and none were \
         released in time"
    )]
    Transit {
        bytes_max: usize,
        pushback: Duration,
    },
}

impl Overloaded {
    pub const fn pushback(self) -> Duration {
        match self {
            Self::Concurrency { pushback, .. }
            | Self::Cpu { pushback, .. }
            | Self::Transit { pushback, .. } => pushback,
        }
    }
}

impl Admission {
    /// Admits up to `requests_max` concurrent requests. Sheds nothing for CPU load until [`Self::publish`] is called.
    pub fn new(requests_max: usize, cpu_threshold: f64) -> Arc<Self> {
        Arc::new(Self {
            in_flight: AtomicUsize::new(0),
            requests_max: AtomicUsize::new(requests_max),
            cpu_threshold: AtomicU32::new(scaled(cpu_threshold, RATIO_SCALE)),
            in_flight_max: AtomicUsize::new(requests_max),
            waiting: AtomicUsize::new(0),
            reads: Shedder::new(),
            writes: Shedder::new(),
            waiters: Waiters::default(),
            refusals: AtomicU32::new(0),
            cpu_utilization: AtomicU32::new(0),
            cpu_pressure: AtomicU32::new(0),
            core_share: AtomicU32::new(scaled(1.0, RATIO_SCALE)),
        })
    }

    /// Admits one request.
    ///
    /// # Errors
    /// [`Overloaded`] if too many requests are in flight or the request is shed for CPU load.
    pub fn admit(&self, class: Class) -> Result<Permit<'_>, Overloaded> {
        if !self.is_lightly_loaded() && !self.shedder(class).admits() {
            return Err(Overloaded::Cpu {
                utilization_percent: scaled(self.cpu_utilization(), 100.0),
                threshold_percent: scaled(self.cpu_threshold(), 100.0),
                pushback: self.next_pushback(),
            });
        }
        self.acquire(1).map_err(|limit| self.rejection_at(limit))
    }

    /// The current limit on requests in flight.
    pub fn limit(&self) -> usize {
        self.in_flight_max.load(Ordering::Relaxed)
    }

    /// The error for a request that exceeds this limit on requests in flight.
    pub fn rejection_at(&self, requests_max: usize) -> Overloaded {
        Overloaded::Concurrency {
            requests_max,
            pushback: self.next_pushback(),
        }
    }

    /// Returns the error for a new request if the limit on requests in flight is reached. Otherwise returns `None`.
    pub fn rejection_if_full(&self) -> Option<Overloaded> {
        let limit = self.limit();
        (self.active() >= limit).then(|| self.rejection_at(limit))
    }

    /// Admits requests that are executed together. Their single permit counts as `places` requests in flight. Returns
    /// `None` if this would exceed the limit. Also returns `None` while the node sheds requests, because each request
    /// must then be admitted separately.
    pub fn admit_group(&self, places: usize) -> Option<Permit<'_>> {
        // Writes are shed before reads. If no writes are shed, no reads are shed either.
        let is_shedding = !self.writes.is_idle();
        if is_shedding {
            None
        } else {
            self.acquire(places).ok()
        }
    }

    /// Admits requests that wait instead of being shed, whatever the CPU load. Unless they have `waited`, they leave free places
    /// to those that have.
    ///
    /// # Errors
    /// [`Overloaded::Concurrency`] if they have to wait.
    pub fn admit_in_order(
        &self,
        places: usize,
        has_waited: bool,
    ) -> Result<Permit<'_>, Overloaded> {
        let admitted = match !has_waited && self.waiters.has_any() && self.spare_places() == 0 {
            true => Err(self.limit()),
            false => self.acquire(places),
        };
        admitted.map_err(|limit| self.rejection_at(limit))
    }

    /// Whether a group of this size may wait for its places. A larger one could starve.
    pub fn may_wait_for(&self, places: usize) -> bool {
        places <= self.limit() / 2
    }

    /// Waits until other requests have freed `places`, in the order of `arrived`. The places are not reserved. The caller
    /// must limit the time, because the call can miss places that are freed when it begins.
    pub async fn await_places(&self, arrived: Monotonic, places: usize) {
        self.waiters.wait(arrived, places, self.free_places()).await;
    }

    /// Sets how many requests in flight only wait until the permits of a failed reader have expired. They take no CPU time, so they do
    /// not count towards the limit. After they have ended, they need some time to leave, so the number falls by an eighth per call
    /// while many requests are in flight. Returns whether the limit is still raised, so that the caller must call again.
    #[must_use]
    pub fn set_waiting(&self, count: usize) -> bool {
        let (before, requests_max) = (
            self.waiting.load(Ordering::Relaxed),
            self.requests_max.load(Ordering::Relaxed),
        );
        let leaving = if self.in_flight() > requests_max / 2 {
            before * 7 / 8
        } else {
            0
        };
        let waiting = count
            .max(leaving)
            .min(requests_max.saturating_mul(WAITING_FACTOR));
        self.waiting.store(waiting, Ordering::Relaxed);
        waiting > 0
    }

    /// The requests in flight that count towards the limit.
    pub fn active(&self) -> usize {
        self.in_flight()
            .saturating_sub(self.waiting.load(Ordering::Relaxed))
    }

    fn free_places(&self) -> usize {
        (self.limit()).saturating_sub(self.active())
    }

    /// How many requests may start earlier than necessary. They fill at most half of the limit on requests in flight, so
    /// that they cause no rejections.
    pub fn spare_places(&self) -> usize {
        (self.limit() / 2).saturating_sub(self.in_flight())
    }

    /// Whether the requests in flight exceed 1 / `UNSHED_FRACTION` of the current limit. Background work then pauses.
    pub fn has_backlog(&self) -> bool {
        self.in_flight() > self.limit() / UNSHED_FRACTION
    }

    fn is_lightly_loaded(&self) -> bool {
        self.active() < self.requests_max.load(Ordering::Relaxed) / UNSHED_FRACTION
    }

    /// Adds `more` requests to those in flight.
    ///
    /// # Errors
    /// The current limit, if it would be exceeded.
    fn acquire(&self, more: usize) -> Result<Permit<'_>, usize> {
        let requests_max = self.limit();
        let limit = requests_max + self.waiting.load(Ordering::Relaxed);
        let with_more = |in_flight| Some(in_flight + more).filter(|all| *all <= limit);
        self.in_flight
            // After this increment, the request checks whether the node is draining (shutting down). Both accesses are
            // sequentially consistent. Either the draining node sees the request and waits for it, or the request sees
            // that the node is draining.
            .try_update(Ordering::SeqCst, Ordering::Relaxed, with_more)
            .map(|_| Permit {
                admission: self,
                count: more,
            })
            .map_err(|_| requests_max)
    }

    fn next_pushback(&self) -> Duration {
        let turn = self.refusals.fetch_add(1, Ordering::Relaxed);
        let step = turn.wrapping_mul(GOLDEN_RATIO) / (u32::MAX / PUSHBACKS + 1);
        let part = f64::from(step) / f64::from(PUSHBACKS - 1);
        SHED_PUSHBACK_MIN + (SHED_PUSHBACK_MAX - SHED_PUSHBACK_MIN).mul_f64(part)
    }

    /// Changes the limits. Requests in flight are not affected.
    pub fn set_limits(&self, requests_max: usize, cpu_threshold: f64) {
        self.requests_max.store(requests_max, Ordering::Relaxed);
        self.in_flight_max.store(requests_max, Ordering::Relaxed);
        self.cpu_threshold
            .store(scaled(cpu_threshold, RATIO_SCALE), Ordering::Relaxed);
    }

    /// Sets the limit on requests in flight to `share` (from 0 to 1) of the configured limit. If a CPU quota slows the
    /// node down, more concurrent requests raise the latency, but not the throughput.
    pub fn reduce_limit(&self, share: f64) {
        let requests_max = self.requests_max.load(Ordering::Relaxed);
        let reduced = requests_max as f64 * share.clamp(0.0, 1.0);
        #[allow(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "`share` is at most 1, and a cast of floats saturates"
        )]
        let reduced = reduced.ceil() as usize;
        self.in_flight_max.store(reduced.max(1), Ordering::Relaxed);
    }

    /// The share of a core that the node's CPU quota allows. 1 without a quota, or with a higher one.
    pub(crate) fn core_share(&self) -> f64 {
        f64::from(self.core_share.load(Ordering::Relaxed)) / RATIO_SCALE
    }

    pub(crate) fn set_core_share(&self, share: f64) {
        self.core_share
            .store(scaled(share, RATIO_SCALE), Ordering::Relaxed);
    }

    /// Utilisation above which requests are shed, from 0 to 1.
    pub fn cpu_threshold(&self) -> f64 {
        f64::from(self.cpu_threshold.load(Ordering::Relaxed)) / RATIO_SCALE
    }

    /// Sets the pressure, which determines the share of requests that is shed. `utilization` appears in errors and
    /// metrics.
    pub fn publish(&self, utilization: f64, pressure: Pressure) {
        self.cpu_utilization
            .store(scaled(utilization, RATIO_SCALE), Ordering::Relaxed);
        self.cpu_pressure
            .store(scaled(pressure.value(), RATIO_SCALE), Ordering::Relaxed);
        for class in [Class::Read, Class::Write] {
            self.shedder(class).set(pressure.shed_share(class));
        }
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::SeqCst)
    }

    /// Mean utilisation of the node's threads over `server.limits.cpu_window`, from 0 to 1.
    pub fn cpu_utilization(&self) -> f64 {
        f64::from(self.cpu_utilization.load(Ordering::Relaxed)) / RATIO_SCALE
    }

    /// Current pressure, from 0 (nothing is shed) to 1 (all but a small share is shed).
    pub fn cpu_pressure(&self) -> f64 {
        f64::from(self.cpu_pressure.load(Ordering::Relaxed)) / RATIO_SCALE
    }

    const fn shedder(&self, class: Class) -> &Shedder {
        match class {
            Class::Read => &self.reads,
            Class::Write => &self.writes,
        }
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.admission
            .in_flight
            .fetch_sub(self.count, Ordering::AcqRel);
        self.admission.waiters.release(self.count);
    }
}

#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a ratio of 0 to 1, and a cast of floats saturates"
)]
fn scaled(ratio: f64, scale: f64) -> u32 {
    (ratio * scale).round() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_requests_raise_the_limit_until_they_have_left() {
        let admission = Admission::new(10, 1.0);
        assert!(admission.set_waiting(30));
        let admitted = admission.admit_group(40).expect("ten more than wait");
        assert!(admission.rejection_if_full().is_some());
        assert!(admission.set_waiting(0));
        drop(admitted);
        assert!(!admission.set_waiting(0));
        assert!(admission.admit_group(11).is_none());
    }

    #[test]
    fn a_request_beyond_the_limit_is_refused_until_another_ends() {
        let admission = Admission::new(2, 1.0);
        let first = admission.admit(Class::Read).expect("place one");
        let _second = admission.admit(Class::Write).expect("place two");
        assert!(matches!(
            admission.admit(Class::Read).expect_err("full"),
            Overloaded::Concurrency {
                requests_max: 2,
                ..
            }
        ));
        drop(first);
        assert!(admission.admit(Class::Read).is_ok());
        assert_eq!(admission.in_flight(), 1);
    }

    #[test]
    fn nothing_is_shed_for_the_cpu_while_few_requests_are_in_flight() {
        let admission = Admission::new(100 * UNSHED_FRACTION, 0.9);
        admission.publish(1.0, Pressure::new(1.0));
        let few: Vec<_> = (0..100).map(|_| admission.admit(Class::Write)).collect();
        assert!(few.iter().all(Result::is_ok));
        let more = (0..100).filter(|_| admission.admit(Class::Write).is_err());
        assert!(more.count() > 50);
    }

    #[test]
    fn a_group_has_all_its_places_or_none_and_none_while_shedding() {
        let admission = Admission::new(3, 1.0);
        let two = admission.admit_group(2).expect("room");
        assert_eq!(admission.in_flight(), 2);
        assert!(admission.admit_group(2).is_none());
        drop(two);
        assert_eq!(admission.in_flight(), 0);
        admission.writes.set(0.1);
        assert!(admission.admit_group(1).is_none());
    }

    #[test]
    fn a_small_group_waits_until_a_permit_frees_its_places() {
        use futures_util::FutureExt as _;

        let admission = Admission::new(10, 1.0);
        let permits = [6, 2].map(|places| admission.admit_group(places).expect("room"));
        let waits = [2, 3, 5, 6].map(|places| {
            admission.admit_in_order(places, false).is_err() && admission.may_wait_for(places)
        });
        assert_eq!(waits, [false, true, true, false]);
        let mut group = std::pin::pin!(admission.await_places(Monotonic::ZERO, 4));
        assert!((&mut group).now_or_never().is_none());
        assert!(
            admission.admit_in_order(1, false).is_err() && admission.admit(Class::Read).is_ok()
        );
        let [_large, small] = permits;
        drop(small);
        assert!(group.now_or_never().is_some());
    }

    #[test]
    fn requests_that_wait_are_not_shed_for_cpu_load() {
        let admission = Admission::new(1, 0.5);
        admission.writes.set(1.0);
        assert!((0..10).all(|_| admission.admit_in_order(1, false).is_ok()));
        assert!((0..10).any(|_| admission.admit(Class::Write).is_err()));
    }

    #[test]
    fn a_lower_limit_only_affects_new_requests() {
        let admission = Admission::new(2, 1.0);
        let permits =
            [Class::Read, Class::Write].map(|class| admission.admit(class).expect("room"));
        admission.set_limits(1, 0.8);
        assert_eq!(admission.cpu_threshold(), 0.8);
        assert!(admission.admit(Class::Read).is_err());
        drop(permits);
        let _only = admission.admit(Class::Read).expect("room again");
        assert!(admission.admit(Class::Read).is_err());
    }

    #[test]
    fn a_reduced_limit_is_a_share_and_at_least_one() {
        let admission = Admission::new(10, 1.0);
        let admitted = || {
            let permits = std::iter::from_fn(|| admission.admit(Class::Read).ok());
            permits.collect::<Vec<_>>().len()
        };
        admission.reduce_limit(0.25);
        assert_eq!(admitted(), 3);
        admission.reduce_limit(0.0);
        assert_eq!(admitted(), 1);
        admission.reduce_limit(1.0);
        assert_eq!(admitted(), 10);
    }

    #[test]
    fn pushbacks_are_spread_evenly() {
        let admission = Admission::new(0, 1.0);
        let mut pushbacks: Vec<_> = (0..100)
            .map(|_| admission.admit(Class::Read).expect_err("full").pushback())
            .collect();
        pushbacks.sort_unstable();
        assert!(pushbacks[0] >= SHED_PUSHBACK_MIN && pushbacks[99] <= SHED_PUSHBACK_MAX);
        let widest = pushbacks
            .array_windows()
            .map(|[last, next]| *next - *last)
            .max();
        assert!(widest < Some(Duration::from_millis(21)), "{widest:?}");
    }

    #[test]
    fn concurrent_requests_never_exceed_the_limit() {
        let admission = Admission::new(3, 1.0);
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    for _ in 0..500 {
                        if let Ok(_permit) = admission.admit(Class::Write) {
                            assert!(admission.in_flight() <= 3);
                        }
                    }
                });
            }
        });
        assert_eq!(admission.in_flight(), 0);
    }

    #[test]
    fn writes_are_shed_before_reads_and_errors_name_limit_and_value() {
        let admission = Admission::new(10, 0.8);
        let refused = |class| -> usize {
            let refusals = (0..100).filter_map(|_| admission.admit(class).err());
            refusals
                .inspect(|refusal| {
                    assert!(matches!(
                        refusal,
                        Overloaded::Cpu {
                            utilization_percent: 97,
                            threshold_percent: 80,
                            ..
                        }
                    ));
                })
                .count()
        };
        admission.publish(0.97, Pressure::new(0.0));
        assert_eq!((refused(Class::Read), refused(Class::Write)), (0, 0));
        admission.publish(0.97, Pressure::new(0.5));
        assert_eq!(refused(Class::Read), 0);
        assert!((94..=95).contains(&refused(Class::Write)));
        admission.publish(0.97, Pressure::new(1.0));
        assert!((94..=96).contains(&refused(Class::Read)));
        assert!((94..=96).contains(&refused(Class::Write)));
        assert_eq!(admission.cpu_pressure(), 1.0);
        assert_eq!(admission.cpu_utilization(), 0.97);
        admission.publish(0.1, Pressure::new(0.0));
        assert_eq!((refused(Class::Read), refused(Class::Write)), (0, 0));
        assert_eq!(admission.in_flight(), 0, "a shed request holds no place");
        let message = Overloaded::Cpu {
            utilization_percent: 97,
            threshold_percent: 80,
            pushback: SHED_PUSHBACK_MIN,
        }
        .to_string();
        assert!(message.contains("97 %") && message.contains("80 %"));
    }
}
