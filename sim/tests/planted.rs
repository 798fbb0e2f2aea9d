//! Tests that the checker finds planted bugs, which the simulator deliberately adds to nodes.
//!
//! `make test` covers three of the bugs, so it fails at once if the checker no longer finds anything. `make sim-mutants`
//! covers all.

use std::time::Duration;

use clap::ValueEnum as _;
use shard_cache_node::config::Isolation;
use shard_cache_sim::{
    check::Invariant,
    cli::{
        judged::JudgedRun,
        mutants::{MutantResult, try_bug},
    },
    known_bugs,
    plant::PlantedBug,
};

/// The last bug needs a turnover run, whose script depends on the rounds of a write.
#[test]
fn three_planted_bugs_are_caught() {
    for plant in [
        PlantedBug::AckBeforeStore,
        PlantedBug::NoTombstone,
        PlantedBug::PromisesNotCopied,
    ] {
        let result = try_bug(&known_bugs::options(plant).expect("a known run"), plant);
        assert!(
            matches!(result, MutantResult::Caught(_)),
            "{plant}: {result:?}"
        );
    }
}

#[test]
fn each_planted_bug_has_a_known_run() {
    for plant in PlantedBug::value_variants() {
        assert!(known_bugs::options(*plant).is_some(), "{plant}");
    }
}

#[test]
fn commands_that_change_keys_one_by_one_are_not_serializable() {
    let mut options = known_bugs::options(PlantedBug::NoSecondRead).expect("a known run");
    options.topology.isolation = Some(Isolation::PerKey);
    options.duration = Duration::from_secs(5);
    options.given.iter_mut().for_each(|it| it.plan.clear());
    let violated = JudgedRun::run(options, false).report.violated;
    assert_eq!(
        Vec::from_iter(violated.into_keys()),
        [Invariant::Serializable]
    );
}
