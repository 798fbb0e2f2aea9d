//! Local health, as in Lifeguard: a slow node waits longer before it declares others down.
//!
//! The suspicion timeout is multiplied by one plus a *score*. The score rises when a timer is late, when a probe starts
//! before the previous one has completed, and when other members have suspected this node or declared it down. It falls
//! with time. Unanswered probes do not raise it. The protocol has no negative acknowledgements, so the node cannot tell
//! whether its own network or its peers have failed. If the peers have failed, a higher score would only delay the
//! detection.

use std::time::Duration;

/// Maximum score. The suspicion timeout is then nine times the configured one.
pub(crate) const SCORE_MAX: u8 = 8;
/// The score falls by 1 whenever this time has passed without a call of `raise`.
const DECAY: Duration = Duration::from_secs(2);

/// The score, and when it last changed.
#[derive(Default, Debug)]
pub(crate) struct LocalHealth {
    score: u8,
    changed: Duration,
}

impl LocalHealth {
    pub(crate) const fn score(&self) -> u8 {
        self.score
    }

    /// Raises the score, because this node seems to be slow.
    pub(crate) fn raise(&mut self, now: Duration) {
        self.score = (self.score + 1).min(SCORE_MAX);
        self.changed = now;
    }

    /// Lowers the score by 1 if `DECAY` has passed since the score was last raised or lowered.
    pub(crate) fn decay(&mut self, now: Duration) {
        if self.score > 0 && now.saturating_sub(self.changed) >= DECAY {
            self.score -= 1;
            self.changed = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_score_is_limited_and_falls_with_time() {
        let mut health = LocalHealth::default();
        for _ in 0..20 {
            health.raise(Duration::from_secs(1));
        }
        assert_eq!(health.score(), SCORE_MAX);
        health.decay(Duration::from_secs(2));
        assert_eq!(health.score(), SCORE_MAX);
        for second in 1..=20 {
            health.decay(Duration::from_secs(1 + 2 * second));
        }
        assert_eq!(health.score(), 0);
    }
}
