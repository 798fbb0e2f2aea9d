//! The checker reports no violations in legal histories, which `twin`, a small model of the cluster, generates.

use std::collections::BTreeMap;

use super::{
    story::restamping,
    twin::{Plan, legal_history},
};
use crate::{
    check::{DeviationReason, check},
    history::Promises,
};

const SEEDS: u64 = 60;

pub(super) const PLAN: Plan = Plan {
    operations: 300,
    keys: 5,
    loss: 10,
    mortal: 20,
    evictions: 0,
    restarts: 0,
    in_pairs: false,
    uncertainty_ns: 0,
    bug: None,
};

/// Asserts that the histories of many seeds have no violations.
///
/// Returns the number of reads that the checker compared with the version of an earlier operation. Also returns, by
/// reason, the number of reads that returned a miss or an old value for a legal reason.
#[track_caller]
fn are_legal(promises: &Promises, plan: Plan) -> (u64, BTreeMap<DeviationReason, u64>) {
    let (mut judged, mut excused) = (0, BTreeMap::new());
    for seed in 0..SEEDS {
        let history = legal_history(seed, plan);
        let verdict = check(&history, promises);
        assert_eq!(verdict.violations, [], "seed {seed}, {plan:?}");
        assert_eq!(
            verdict.counts.unknown + verdict.counts.ok + verdict.counts.failed,
            verdict.counts.operations
        );
        judged += verdict.counts.judged_reads;
        for (reason, count) in verdict.counts.excused {
            *excused.entry(reason).or_default() += count;
        }
    }
    (judged, excused)
}

#[test]
fn histories_with_lost_messages_and_expiry_are_legal() {
    for loss in [0, 10, 30] {
        let (judged, excused) = are_legal(&restamping(), Plan { loss, ..PLAN });
        assert!(judged > SEEDS * 40, "{judged} {excused:?}");
        assert!(excused.contains_key(&DeviationReason::Expired));
        assert!(!excused.contains_key(&DeviationReason::Evicted));
    }
}

#[test]
fn histories_of_one_hot_key_or_with_uncertain_times_are_legal() {
    let (keys, mortal, uncertainty_ns) = (1, 0, 5 * super::story::MILLI);
    for plan in [
        Plan {
            keys,
            mortal,
            ..PLAN
        },
        Plan {
            uncertainty_ns,
            ..PLAN
        },
    ] {
        are_legal(&restamping(), plan);
    }
}

#[test]
fn histories_with_evictions_are_legal() {
    let evictions = 40;
    let (_, excused) = are_legal(&restamping(), Plan { evictions, ..PLAN });
    assert!(excused.contains_key(&DeviationReason::Evicted));
}

#[test]
fn histories_with_restarts_one_at_a_time_are_legal_without_any_excuse() {
    let restarts = 4;
    let (judged, excused) = are_legal(
        &restamping(),
        Plan {
            restarts,
            mortal: 0,
            ..PLAN
        },
    );
    assert!(judged > SEEDS * 40);
    assert!(!excused.contains_key(&DeviationReason::Lost), "{excused:?}");
}

#[test]
fn histories_that_lost_two_nodes_at_a_time_are_excused_until_they_have_settled() {
    let plan = Plan {
        restarts: 3,
        in_pairs: true,
        mortal: 0,
        keys: 20,
        loss: 40,
        ..PLAN
    };
    // After the loss of two nodes, the register of `twin` keeps the data of the third node instead of starting empty.
    let mut promises = restamping();
    promises.lost_slot_starts_afresh = false;
    let (judged, excused) = are_legal(&promises, plan);
    assert!(
        excused.get(&DeviationReason::Lost) >= Some(&10),
        "{excused:?}"
    );
    assert!(judged > SEEDS * 20, "{judged}");
    // Without the recorded crashes, nothing excuses the misses.
    let is_flagged = |seed: &u64| {
        let mut history = legal_history(*seed, plan);
        history.marks.clear();
        check(&history, &promises).is_violated()
    };
    assert!((0..SEEDS).filter(is_flagged).count() >= 5);
}

#[test]
fn a_verdict_depends_on_the_history_alone_not_on_its_order() {
    let mut history = legal_history(1, PLAN);
    let verdict = check(&history, &restamping());
    history.operations.reverse();
    history.marks.reverse();
    history.copies.reverse();
    // Restores the order by time. Events with equal times stay reversed, because the sort is stable.
    history.marks.sort_by_key(|mark| mark.at_ns);
    assert_eq!(check(&history, &restamping()), verdict);
}
