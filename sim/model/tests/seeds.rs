//! Tests the model of one slot with schedules (sequences of steps). Random schedules and all short schedules violate no
//! guarantee. Known random schedules reveal the planted (deliberately added) bugs.
//!
//! `make model` runs many more schedules.

use clap::ValueEnum as _;
use slot_model::{
    bug::Bug,
    exhaustive::{INSTANCES, explore},
    explore::{MODES, schedule},
    sweep::Sweep,
};

/// Number of random schedules per mode. A mode says how often nodes lose their memory, and whether they may then
/// declare the slot lost.
const SEEDS: u64 = 3_000;
/// The exhaustive search tries all schedules of up to this many steps.
const DEPTH: usize = 4;
/// Number of steps within which the exhaustive search reveals a planted bug.
const CATCHING_DEPTH: usize = 5;

/// For each planted bug that random schedules can find, the mode (an index into `MODES`) and the seed of a schedule
/// that reveals it. `slot-model --mutants` searches for them.
const CATCHING: [(Bug, usize, u64); 33] = [
    (Bug::Unsealed, 0, 124),
    (Bug::PredsOfAnswerersIgnored, 2, 999),
    (Bug::OlderPredsForgotten, 3, 1_165),
    (Bug::NoFullNeeded, 3, 2),
    (Bug::CarryIsFull, 0, 47),
    (Bug::CarryMixed, 1, 173_498),
    (Bug::BootsIgnored, 2, 286),
    (Bug::Unnumbered, 0, 1_480),
    (Bug::NoWriteBack, 1, 135),
    (Bug::NewerAcknowledged, 3, 0),
    (Bug::NoTombstones, 2, 5),
    (Bug::BlindDischarge, 1, 36),
    (Bug::DroppedEarly, 0, 142_487),
    (Bug::RootKeepsData, 3, 65_017),
    (Bug::ForeignWriteStored, 3, 100_313),
    (Bug::SmallCover, 3, 407),
    (Bug::TraceForgotten, 2, 999),
    (Bug::OnlyFullSources, 3, 2),
    (Bug::EveryMentionCovered, 2, 299_346),
    (Bug::OwnPredsSalvage, 3, 65_476),
    (Bug::CoveredForgotten, 1, 3_256),
    (Bug::ReplyBeforeWrite, 4, 87),
    (Bug::StateBeforeSync, 6, 20_683),
    (Bug::StateSyncedAlone, 7, 284_931),
    (Bug::PowerLossIgnored, 6, 2),
    (Bug::SuccessorsCountEarly, 5, 76_219),
    (Bug::SuccessorIsFull, 5, 249_633),
    (Bug::SuccessorDropsCopy, 7, 55),
    (Bug::SeenForgotten, 7, 18_949),
    (Bug::NoSuccessors, 6, 2),
    (Bug::StaleCopyUsed, 7, 2_167),
    (Bug::ProcessIdReused, 4, 185),
    (Bug::ClockRestarts, 6, 61_257),
];

#[test]
fn random_schedules_break_no_promise() {
    for mode in MODES {
        let sweep = Sweep {
            bug: None,
            mode,
            from: 0,
            seeds: SEEDS,
            violations_max: 1,
        };
        let outcome = sweep.run();
        assert_eq!(outcome.violations, [], "{}", mode.name);
        assert!(outcome.writes > SEEDS, "{}: too few operations", mode.name);
        assert!(outcome.reads > SEEDS, "{}: too few operations", mode.name);
        let losses_happen = mode.declare && !mode.must_not_lose();
        assert_eq!(outcome.losses > 0, losses_happen, "{}", mode.name);
    }
}

#[test]
fn short_schedules_break_no_promise() {
    for instance in &INSTANCES {
        let explored = explore(None, instance, DEPTH);
        assert_eq!(explored.violation, None, "{:?}", explored.rings);
        assert!(explored.worlds > 100, "{:?}", explored.rings);
    }
}

#[test]
fn short_schedules_catch_a_bug() {
    let caught = |bug: Bug| {
        let mut instances = INSTANCES.iter();
        instances.any(|instance| {
            explore(Some(bug), instance, CATCHING_DEPTH)
                .violation
                .is_some()
        })
    };
    assert!(caught(Bug::NoFullNeeded));
    assert!(caught(Bug::CarryIsFull));
}

#[test]
fn known_schedules_catch_the_planted_bugs() {
    let known = CATCHING.map(|(bug, ..)| bug);
    let all = Bug::value_variants().iter().copied();
    let found = all.filter(|bug| bug.is_found_at_random());
    assert_eq!(known.to_vec(), found.collect::<Vec<_>>());
    for (bug, mode, seed) in CATCHING {
        let with = schedule(Some(bug), MODES[mode], seed, false);
        assert!(with.violation.is_some(), "{bug}: {mode}:{seed}");
        let without = schedule(None, MODES[mode], seed, false);
        assert_eq!(without.violation, None, "{bug}: {mode}:{seed}");
    }
}
