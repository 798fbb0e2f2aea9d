//! Exponential backoff with equal jitter (Brooker, "Exponential Backoff and Jitter", AWS Architecture Blog, 2015). The
//! maximum pause doubles with each failure, up to a limit. Each pause is drawn at random between half of the maximum
//! and the maximum, so that nodes that fail together do not retry together. The caller passes in the time and the
//! random generator.

use std::time::Duration;

use rand::{Rng, RngExt as _};

use crate::clock::Monotonic;

/// Longest pause after the first failure.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// Determines when a failed operation may be retried.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    pause_max: Duration,
    /// The longest pause after the next failure.
    next: Duration,
    due: Monotonic,
}

impl Backoff {
    /// A backoff without failures. No pause is longer than `pause_max`.
    pub const fn new(pause_max: Duration) -> Self {
        Self {
            pause_max,
            next: PAUSE_MIN,
            due: Duration::ZERO,
        }
    }

    /// Whether the operation may be retried.
    pub fn is_due(&self, now: Monotonic) -> bool {
        now >= self.due
    }

    /// Whether the last attempt failed.
    pub fn is_failing(&self) -> bool {
        self.due > Duration::ZERO
    }

    /// Records a failure. Returns how long to wait before the next attempt.
    pub fn fail(&mut self, now: Monotonic, rng: &mut impl Rng) -> Duration {
        let longest = self.next.min(self.pause_max);
        let pause = longest.mul_f64(rng.random_range(0.5..=1.0));
        self.next = longest * 2;
        self.due = now + pause;
        pause
    }

    pub const fn succeed(&mut self) {
        *self = Self::new(self.pause_max);
    }
}

impl Backoff {
    /// Upper bound for the number of attempts within `time`, for tests. Once the backoff has reached `pause_max`, each
    /// pause is at least half of it. The 10 extra attempts allow for the shorter pauses before that.
    pub fn attempts_within(time: Duration, pause_max: Duration) -> u64 {
        10 + time.div_duration_f64(pause_max / 2) as u64
    }
}

#[cfg(test)]
mod tests {
    use rand::{SeedableRng as _, rngs::StdRng};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn pauses_double_up_to_the_limit_and_are_at_least_half_of_their_maximum() {
        for seed in 0..100 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut backoff = Backoff::new(SECOND);
            for longest in [100, 200, 400, 800, 1000, 1000, 1000].map(Duration::from_millis) {
                let pause = backoff.fail(SECOND, &mut rng);
                assert!(
                    pause >= longest / 2 && pause <= longest,
                    "{pause:?} {longest:?}"
                );
            }
        }
    }

    #[test]
    fn a_retry_is_due_after_the_pause_or_at_once_after_a_success() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut backoff = Backoff::new(SECOND);
        assert!(backoff.is_due(Duration::ZERO) && !backoff.is_failing());
        let pause = backoff.fail(SECOND, &mut rng);
        assert!(!backoff.is_due(SECOND + pause - Duration::from_nanos(1)));
        assert!(backoff.is_due(SECOND + pause) && backoff.is_failing());
        backoff.succeed();
        assert!(backoff.is_due(SECOND) && !backoff.is_failing());
        assert!(backoff.fail(SECOND, &mut rng) <= PAUSE_MIN);
    }

    #[test]
    fn nodes_that_fail_together_retry_at_different_times() {
        let pause = |seed| Backoff::new(SECOND).fail(SECOND, &mut StdRng::seed_from_u64(seed));
        assert_ne!(pause(1), pause(2));
    }
}
