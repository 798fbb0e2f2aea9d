//! Reduces a list of events, such as the faults of a run, for as long as the run still fails.
//!
//! Implements `ddmin`, the minimising delta debugging algorithm of Zeller and Hildebrandt, "Simplifying and isolating
//! failure-inducing input" (IEEE Transactions on Software Engineering 28(2), 2002), figure 2. It splits the list into n
//! parts. If the run fails with one part alone, the search continues with that part. If the run fails with one part
//! removed, the search continues with the rest. Otherwise it splits the list into smaller parts. When the search
//! completes, no single event can be removed: the result is *1-minimal*. This takes O(n^2) runs in the worst case. The
//! number of runs is limited, because each run is a complete simulation.

/// The reduced list, and the cost of the search.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShrinkResult<T> {
    /// The remaining events, in their original order. A run with only these events still fails.
    pub events: Vec<T>,
    /// Number of runs.
    pub runs: usize,
    /// Whether the search completed, so that no single event can be removed.
    pub is_minimal: bool,
}

/// Removes events while the rest still fails, in at most `runs_max` runs. The full list is assumed to fail.
///
/// `fails` must be deterministic.
pub fn shrink<T: Clone>(
    events: &[T],
    runs_max: usize,
    mut fails: impl FnMut(&[T]) -> bool,
) -> ShrinkResult<T> {
    let mut events = events.to_vec();
    let (mut runs, mut parts) = (0, 2);
    if !events.is_empty() && runs_max > 0 {
        // Try without any event first, because many failures do not depend on the faults. ddmin itself never tries the
        // empty list.
        runs += 1;
        if fails(&[]) {
            events.clear();
        }
    }
    while events.len() >= 2 {
        let bound = |part: usize| part * events.len() / parts;
        let bounds = (0..parts).map(|part| (bound(part), bound(part + 1)));
        let alone = bounds.clone().map(|(from, to)| events[from..to].to_vec());
        // With two parts, removing one part leaves the other part, which `alone` already covers.
        let complements = bounds.filter(|_| parts > 2);
        let complements = complements.map(|(from, to)| [&events[..from], &events[to..]].concat());
        let candidates = alone.map(|rest| (rest, 2));
        let candidates = candidates.chain(complements.map(|rest| (rest, parts - 1)));
        let mut reduced = None;
        for (rest, next_parts) in candidates {
            if runs == runs_max {
                return ShrinkResult {
                    events,
                    runs,
                    is_minimal: false,
                };
            }
            runs += 1;
            if fails(&rest) {
                reduced = Some((rest, next_parts));
                break;
            }
        }
        match reduced {
            Some(reduced) => (events, parts) = reduced,
            None if parts >= events.len() => break,
            None => parts = (parts * 2).min(events.len()),
        }
    }
    ShrinkResult {
        is_minimal: runs > 0 || events.is_empty(),
        events,
        runs,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_the_events_that_matter_are_left() {
        let events: Vec<u32> = (0..100).collect();
        let shrunk = shrink(&events, 1000, |rest| {
            rest.contains(&17) && rest.contains(&63)
        });
        assert_eq!(shrunk.events, [17, 63]);
        assert!(shrunk.is_minimal);
        assert!(shrunk.runs < 100, "{}", shrunk.runs);
    }

    #[test]
    fn the_bound_on_runs_holds_and_what_is_left_still_fails() {
        let events: Vec<u32> = (0..64).collect();
        let fails = |rest: &[u32]| rest.iter().filter(|event| **event % 3 == 0).count() >= 5;
        for runs_max in 0..60 {
            let mut asked = 0;
            let shrunk = shrink(&events, runs_max, |rest| {
                asked += 1;
                fails(rest)
            });
            assert!(fails(&shrunk.events));
            assert_eq!(shrunk.runs, asked);
            assert!(asked <= runs_max);
        }
    }

    proptest! {
        #[test]
        fn what_is_left_fails_in_order_and_no_event_of_it_can_go(
            length in 0usize..40,
            needed in prop::collection::btree_set(0usize..40, 0..6),
            at_least in 0usize..6,
        ) {
            let events: Vec<usize> = (0..length).collect();
            let at_least = at_least.min(needed.range(..length).count());
            let fails = |rest: &[usize]| {
                rest.iter().filter(|event| needed.contains(event)).count() >= at_least
            };
            let shrunk = shrink(&events, usize::MAX, fails);
            prop_assert!(fails(&shrunk.events));
            prop_assert!(shrunk.events.is_sorted());
            prop_assert!(shrunk.is_minimal);
            for at in 0..shrunk.events.len() {
                let mut without = shrunk.events.clone();
                without.remove(at);
                prop_assert!(!fails(&without));
            }
        }
    }
}
