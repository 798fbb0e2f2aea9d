//! Rejects an exact share of the requests of one class (reads or writes), evenly spread and without randomness.
//!
//! Each request adds the share to an accumulator. The request is rejected if the accumulator overflows (error
//! diffusion). For example, at a share of 95 %, any 100 consecutive requests contain 94 to 96 rejections.

use crate::sync::atomic::{AtomicU32, Ordering};

/// The accumulator overflows at this value, which stands for one rejection.
const WHOLE: f64 = u32::MAX as f64 + 1.0;

#[derive(Debug)]
pub(super) struct Shedder {
    /// Share of the requests that is rejected, as a fraction of [`WHOLE`]. Relaxed access suffices, because no other
    /// data depends on it.
    shed: AtomicU32,
    /// The accumulator. Relaxed access suffices, because atomic updates of one variable have a total order.
    carry: AtomicU32,
}

impl Shedder {
    pub(super) fn new() -> Self {
        Self {
            shed: AtomicU32::new(0),
            carry: AtomicU32::new(0),
        }
    }

    /// Sets the share of requests that is rejected, from 0 to 1.
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a cast of floats saturates"
    )]
    pub(super) fn set(&self, shed_share: f64) {
        self.shed
            .store((shed_share * WHOLE) as u32, Ordering::Relaxed);
    }

    /// Whether all requests are admitted.
    pub(super) fn is_idle(&self) -> bool {
        self.shed.load(Ordering::Relaxed) == 0
    }

    /// Whether the next request is admitted. This is a single load while nothing is shed.
    pub(super) fn admits(&self) -> bool {
        let shed = self.shed.load(Ordering::Relaxed);
        if shed == 0 {
            return true;
        }
        let before = self.carry.fetch_add(shed, Ordering::Relaxed);
        before.checked_add(shed).is_some()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_rejected_share_is_exact_within_one_request(
            share in 0.0..=1.0, skipped in 0usize..50, count in 1usize..500,
        ) {
            let shedder = Shedder::new();
            shedder.set(share);
            (0..skipped).for_each(|_| { shedder.admits(); });
            let refused = (0..count).filter(|_| !shedder.admits()).count();
            let expected = share * count as f64;
            prop_assert!((refused as f64 - expected).abs() <= 1.001, "{refused} of {count}");
        }
    }

    #[test]
    fn concurrent_requests_share_one_count() {
        let shedder = Shedder::new();
        shedder.set(0.25);
        let refused = std::thread::scope(|scope| {
            let count = || (0..1000).filter(|_| !shedder.admits()).count();
            let counters: Vec<_> = (0..4).map(|_| scope.spawn(count)).collect();
            let refused = counters.into_iter().map(|counter| counter.join().unwrap());
            refused.sum::<usize>()
        });
        assert_eq!(refused, 1000);
    }

    #[test]
    fn nothing_is_refused_at_zero() {
        let shedder = Shedder::new();
        shedder.set(0.9);
        shedder.set(0.0);
        assert!((0..100).all(|_| shedder.admits()));
    }
}
