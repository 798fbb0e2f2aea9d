//! Tests that the checker detects bugs that are deliberately added to `twin`, a small model of the cluster.
//!
//! For each bug, the model generates 20 histories with 1000 operations each. Each bug has a minimum number of histories
//! in which the checker must report the matching invariant. `legal` checks that histories without a bug have no
//! violations.

use super::{
    legal::PLAN,
    story::restamping,
    twin::{Bug, Plan, legal_history},
};
use crate::{
    check::check,
    history::Invariant::{self, *},
};

const SEEDS: u64 = 20;

/// Number of histories that violate the invariant.
fn caught(plan: Plan, invariant: Invariant) -> u64 {
    let is_caught = |seed: &u64| {
        let history = legal_history(*seed, plan);
        check(&history, &restamping()).count(invariant) > 0
    };
    (0..SEEDS).filter(is_caught).count() as u64
}

#[test]
#[ignore = "long; make full runs it"]
fn each_planted_bug_is_caught_by_the_invariant_that_names_it() {
    let busy = Plan {
        operations: 1000,
        keys: 3,
        loss: 25,
        ..PLAN
    };
    let wide = Plan {
        operations: 1000,
        keys: 30,
        loss: 25,
        mortal: 50,
        ..PLAN
    };
    let evicting = Plan {
        evictions: 100,
        mortal: 0,
        ..busy
    };
    let restarting = Plan {
        restarts: 8,
        mortal: 0,
        ..wide
    };
    let cases = [
        (Bug::NoWriteBack, busy, ReadYourWrites, 10),
        (Bug::AcknowledgesEarly, busy, ReadYourWrites, 10),
        (Bug::NewerIgnored, busy, WriteOrder, 10),
        (Bug::NoTombstone, busy, NoResurrection, 20),
        (Bug::LifeBegunAnew, wide, Expiry, 18),
        (Bug::NeverExpires, wide, Expiry, 18),
        (Bug::EmptyNodeCounts, restarting, ReadYourWrites, 1),
        (Bug::EmptyNodeCounts, restarting, Durability, 10),
        (Bug::FailedIsSent, busy, FailedMeansFailed, 20),
        (Bug::DegradesSilently, busy, NoSilentDegrade, 20),
        (Bug::NoRepair, wide, Convergence, 20),
        (Bug::EvictsWithoutTrace, evicting, ReadYourWrites, 5),
    ];
    let mut missed = Vec::new();
    for (bug, plan, invariant, floor) in cases {
        let planted = Plan {
            bug: Some(bug),
            ..plan
        };
        let count = caught(planted, invariant);
        println!("{bug:?}: {invariant} in {count} of {SEEDS}");
        if count < floor {
            missed.push((bug, invariant, count, floor));
        }
    }
    assert_eq!(missed, []);
}
