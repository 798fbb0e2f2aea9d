//! Hedged reads. If the owners that a read asked first are late, it also asks another one. Such an additional request
//! is a *hedge*.
//!
//! - [`delay`] decides when owners are late.
//! - [`HedgeBudget`] limits how many reads are hedged. It is a token bucket to which each read adds a fraction of a
//!   token, as in Dean and Barroso, "The Tail at Scale", CACM 2013. Even if many owners are slow, at most the share
//!   `client.hedging.ratio` of all reads is therefore hedged.

use std::{
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};

/// Shortest delay before a hedge.
const DELAY_MIN: Duration = Duration::from_millis(1);
/// Cost of one hedge. The bucket counts thousandths of a hedge.
const HEDGE_COST: i64 = 1000;
/// Capacity of the bucket, in hedges.
const HEDGES_SAVED_MAX: i64 = 16;

/// How long a read waits for its first owners before it is hedged. This is the highest value in `late_after`, but at
/// least [`DELAY_MIN`] and at most `max`. `late_after` has the 95th percentile of each owner's round-trip times. An
/// owner with too few measurements has `None`, which counts as `max`.
pub(super) fn delay(late_after: impl Iterator<Item = Option<Duration>>, max: Duration) -> Duration {
    let slowest = late_after.map(|it| it.unwrap_or(max)).max();
    slowest.unwrap_or(max).clamp(DELAY_MIN.min(max), max)
}

/// The token bucket.
#[derive(Debug)]
pub(super) struct HedgeBudget {
    earned_per_read: AtomicI64,
    saved: AtomicI64,
}

impl HedgeBudget {
    /// Creates a budget that allows hedging `ratio` (0 to 1) of all reads.
    pub(super) fn new(ratio: f64) -> Self {
        let earned = earned(ratio);
        Self {
            earned_per_read: AtomicI64::new(earned),
            saved: AtomicI64::new(if earned == 0 { 0 } else { HEDGE_COST }),
        }
    }

    /// Changes the ratio. 0 also empties the bucket.
    pub(super) fn set_ratio(&self, ratio: f64) {
        let earned = earned(ratio);
        self.earned_per_read.store(earned, Ordering::Relaxed);
        if earned == 0 {
            self.saved.store(0, Ordering::Relaxed);
        }
    }

    /// Adds the fraction of a token that each of these reads earns to the bucket.
    pub(super) fn earn(&self, reads: u8) {
        let saved = self.saved.load(Ordering::Relaxed);
        if saved < HEDGES_SAVED_MAX * HEDGE_COST {
            // Concurrent calls can overwrite each other's changes, so the budget is approximate.
            let earned = self.earned_per_read.load(Ordering::Relaxed);
            self.saved
                .store(saved + earned * i64::from(reads), Ordering::Relaxed);
        }
    }

    /// Takes the cost of hedging these reads, if the bucket has a token. Returns whether it had one.
    ///
    /// A batch ends with its slowest read, so it hedges all late reads or none. The bucket can therefore go into debt,
    /// which later reads repay.
    pub(super) fn spend(&self, reads: u8) -> bool {
        self.saved
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |saved| {
                (saved >= HEDGE_COST).then(|| saved - HEDGE_COST * i64::from(reads))
            })
            .is_ok()
    }
}

/// Thousandths of a hedge that one read adds, 0 to [`HEDGE_COST`].
fn earned(ratio: f64) -> i64 {
    (ratio.clamp(0.0, 1.0) * HEDGE_COST as f64).round() as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hedges_stay_within_their_share_of_reads() {
        let budget = HedgeBudget::new(0.1);
        let hedges = (0..10_000)
            .filter(|_read| {
                budget.earn(1);
                budget.spend(1)
            })
            .count();
        assert!(
            (1000..=1001).contains(&hedges),
            "{hedges} hedges in 10 000 reads"
        );
    }

    #[test]
    fn batches_stay_within_the_share_of_all_reads() {
        let budget = HedgeBudget::new(0.1);
        let is_hedged = |_batch: &u32| {
            budget.earn(32);
            (0..68).for_each(|_read| budget.earn(1));
            budget.spend(32)
        };
        let hedges = (0..1000).filter(is_hedged).count() * 32;
        assert!(
            (10_000..=10_032).contains(&hedges),
            "{hedges} hedges in 100 000 reads"
        );
    }

    #[test]
    fn the_budget_is_capped() {
        let budget = HedgeBudget::new(0.1);
        (0..100_000).for_each(|_read| budget.earn(1));
        let burst = (0..100).filter(|_hedge| budget.spend(1)).count();
        assert_eq!(burst as i64, HEDGES_SAVED_MAX);
    }

    #[test]
    fn a_ratio_of_zero_never_hedges() {
        let budget = HedgeBudget::new(0.0);
        budget.earn(1);
        assert!(!budget.spend(1));
    }
}
