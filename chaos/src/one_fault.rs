//! Judges G13: while one node is faulty, no request fails at the other nodes, and each one takes effect once.
//!
//! The word `nodeN` in the name of a fault identifies its node. That node is not judged until the next fault begins. If a
//! name has no such word, no node is judged in this time.

use std::collections::BTreeSet;

use crate::{
    history::{FaultMark, FaultState, History, Outcome},
    increments::Failure,
    verdict::Verdict,
};

/// Maximum number of failed requests that the verdict describes.
const DESCRIBED_MAX: usize = 5;
/// With fewer acknowledged increments, a run is inconclusive.
const INCREMENTS_MIN: usize = 100;

pub(crate) fn judge(history: &History, verdict: &mut Verdict) {
    let hot_failures = history
        .increments
        .iter()
        .flat_map(|it| it.failures.iter().cloned());
    let sums = history.increments.iter().flat_map(|it| &it.sums);
    let (acknowledged, failed) = (sums.clone().count(), hot_failures.clone().count());
    let distinct = BTreeSet::from_iter(sums);
    let highest = distinct.last().map_or(0, |it| **it);
    if distinct.len() < acknowledged || highest > (acknowledged + failed) as i64 {
        verdict.broken.push(format!(
            "G13: {acknowledged} acknowledged and {failed} failed increments returned {} different sums up to {highest}",
            distinct.len()
        ));
    }
    if acknowledged < INCREMENTS_MIN {
        verdict.vacuous.push(format!(
            "{acknowledged} increments of the hot key, {INCREMENTS_MIN} are required"
        ));
    }

    let load_failures = history.load().filter_map(|it| match &it.outcome {
        Outcome::Ok(_) => None,
        Outcome::Failed(why) | Outcome::Unknown(why) => Some(Failure {
            node: it.node as usize,
            begun_us: it.begun_us(),
            ended_us: it.ended_us(),
            what: format!("{:?} of {}: {}", it.request, it.key, why.reason),
        }),
    });
    let faults = Vec::from_iter(
        history
            .marks
            .iter()
            .filter(|it| it.state == FaultState::Begun),
    );
    let mut noticed = Vec::from_iter(
        hot_failures
            .chain(load_failures)
            .filter(|it| !is_excused(&faults, it)),
    );
    noticed.sort_by_key(|it| it.begun_us);
    for Failure {
        node,
        begun_us,
        ended_us,
        what,
    } in noticed.iter().take(DESCRIBED_MAX)
    {
        let fault = faults.iter().rfind(|it| it.at_us <= *ended_us);
        verdict.broken.push(format!(
            "G13: at node{}, {begun_us} to {ended_us} us, last fault: {}: {what}",
            node + 1,
            fault.map_or("none", |it| &it.fault)
        ));
    }
    if noticed.len() > DESCRIBED_MAX {
        verdict.broken.push(format!(
            "G13: {} requests failed at healthy nodes",
            noticed.len()
        ));
    }
}

/// Whether the request's own node may have been faulty. `faults` has the start of each fault, in order.
fn is_excused(faults: &[&FaultMark], failure: &Failure) -> bool {
    let begun_by = |at_us| faults.partition_point(|it| it.at_us <= at_us);
    let overlapping =
        &faults[begun_by(failure.begun_us).saturating_sub(1)..begun_by(failure.ended_us)];
    overlapping.iter().any(|mark| {
        let number = mark
            .fault
            .split(' ')
            .find_map(|it| it.strip_prefix("node")?.parse().ok());
        number.is_none_or(|number: usize| number == failure.node + 1)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::increments::Increments;

    fn is_violated(sums: &[i64], node: usize, begun_us: u64) -> bool {
        let faults = [("kill node1", 100), ("node2 paused", 200), ("split", 300)];
        let marks = faults.map(|(name, at_us)| FaultMark {
            fault: name.to_owned(),
            state: FaultState::Begun,
            at_us,
        });
        let failure = Failure {
            node,
            begun_us,
            ended_us: begun_us + 10,
            what: String::new(),
        };
        let history = History {
            marks: marks.into(),
            increments: vec![Increments {
                sums: sums.to_vec(),
                failures: vec![failure],
            }],
            ..History::default()
        };
        let mut verdict = Verdict::default();
        judge(&history, &mut verdict);
        verdict.is_violated()
    }

    #[test]
    fn only_the_faulty_node_may_fail() {
        let violated = |node| [50, 95, 150, 250, 350].map(|at_us| is_violated(&[], node, at_us));
        assert_eq!(violated(0), [true, false, false, true, false]);
        assert_eq!(violated(1), [true, true, true, false, false]);
    }

    #[test]
    fn lost_and_repeated_increments_are_violations() {
        let violated = [1, 2, 3, 4].map(|second| is_violated(&[1, second], 0, 150));
        assert_eq!(violated, [true, false, false, true]);
    }
}
