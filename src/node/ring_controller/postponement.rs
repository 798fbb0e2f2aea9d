//! Postpones the moves of slots while nodes join or leave together, so that these changes cause one reconfiguration.
//!
//! Nodes learn of such changes in different orders. If slots moved after each one, the nodes would create different
//! configurations of a slot, and requests would wait until the nodes agree.

use std::time::Duration;

use crate::clock::Monotonic;

/// A postponement ends when the ring has not changed for this long.
const QUIET: Duration = Duration::from_millis(200);
/// A postponement ends this long after it began, at the latest.
const POSTPONEMENT_MAX: Duration = Duration::from_secs(2);

/// What may follow a change of the ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Expected {
    Nothing,
    /// Members are leaving or joining.
    Changes,
    /// A node has entered, and others are joining. They follow it if they have copied most of their data.
    Followers,
}

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Postponement {
    /// When it began, and when it ends.
    times: Option<(Monotonic, Monotonic)>,
}

impl Postponement {
    /// Records a change of the ring. A postponement begins only if further changes are expected.
    pub(super) fn note_change(&mut self, expected: Expected, now: Monotonic) {
        let began = self.times.map(|(began, _)| began);
        let began = began.or((expected != Expected::Nothing).then_some(now));
        let wait = match expected {
            Expected::Nothing | Expected::Changes => QUIET,
            Expected::Followers => POSTPONEMENT_MAX,
        };
        self.times = began.map(|began| (began, (now + wait).min(began + POSTPONEMENT_MAX)));
    }

    /// `None` without a postponement.
    pub(super) fn end(&self) -> Option<Monotonic> {
        self.times.map(|(_, end)| end)
    }

    /// Ends the postponement if its time has passed, and returns whether there still is one.
    pub(super) fn continues(&mut self, now: Monotonic) -> bool {
        self.times = self.times.filter(|(_, end)| now < *end);
        self.times.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_change_is_not_postponed() {
        let mut postponement = Postponement::default();
        postponement.note_change(Expected::Nothing, Duration::ZERO);
        assert!(!postponement.continues(Duration::ZERO));
    }

    #[test]
    fn a_postponement_for_followers_ends_soon_after_the_last_one() {
        let mut postponement = Postponement::default();
        postponement.note_change(Expected::Followers, Duration::ZERO);
        assert!(postponement.continues(2 * QUIET));
        postponement.note_change(Expected::Nothing, 2 * QUIET);
        assert_eq!(postponement.end(), Some(3 * QUIET));
    }

    #[test]
    fn further_changes_extend_a_postponement_up_to_its_limit() {
        let (mut postponement, mut now) = (Postponement::default(), Duration::ZERO);
        while now < POSTPONEMENT_MAX {
            postponement.note_change(Expected::Changes, now);
            assert!(postponement.continues(now));
            now += QUIET / 2;
        }
        assert!(!postponement.continues(now));
    }
}
