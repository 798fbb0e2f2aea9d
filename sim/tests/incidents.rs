//! Clusters with default settings keep their data through operating incidents. `make sim` runs hundreds of seeds.

use clap::ValueEnum as _;
use shard_cache_sim::{
    check::Invariant,
    cli::{
        check::Exit,
        judged::JudgedRun,
        mutants::{MutantResult, try_bug},
    },
    incident_kind::Incident,
    known_bugs,
    options::Options,
    plant::PlantedBug,
    run,
};

/// Each bug's known run must also pass without the bug.
#[test]
fn incidents_lose_data_only_with_a_planted_bug() {
    let plants = PlantedBug::value_variants().iter().copied();
    for plant in plants.filter(|it| it.incident().is_some()) {
        let result = try_bug(&known_bugs::options(plant).expect("a known run"), plant);
        assert!(
            matches!(result, MutantResult::Caught(_)),
            "{plant}: {result:?}"
        );
    }
}

#[test]
fn a_lost_replica_set_takes_keys_of_another_only_with_a_planted_bug() {
    let mut options = Options::with_incident(0, &[Incident::ReplicaSetLost]);
    let judged = JudgedRun::run(options.clone(), false);
    assert!(judged.exit() == Exit::Kept, "{judged}");
    options.plant = Some(PlantedBug::DecisionLostWithCoordinator);
    let violated = JudgedRun::run(options, false).report.violated;
    assert!(violated.contains_key(&Invariant::Durability));
}

/// In this run, a large owner becomes full while a new owner copies from it, and the small node is the next source.
#[test]
fn a_new_owner_asks_a_large_source_again_before_it_copies_from_a_small_one() {
    let options = Options::with_incident(777, &[Incident::UnequalMemory]);
    let judged = JudgedRun::run(options, false);
    assert!(judged.exit() == Exit::Kept, "{judged}");
}

/// In this run, the small node repairs evicted keys while the third owner is not full yet.
#[test]
fn a_repair_during_a_change_of_owners_removes_no_value() {
    let options = Options::with_incident(831, &[Incident::UnequalMemory]);
    let judged = JudgedRun::run(options, false);
    assert!(judged.exit() == Exit::Kept, "{judged}");
}

#[test]
fn the_advice_after_lost_machines_keeps_the_other_keys() {
    let options = Options::with_incident(16, &[Incident::MachinesLost]);
    let second = run::run(&options, false);
    let judged = JudgedRun::run(options, false);
    assert!(judged.exit() == Exit::Kept, "{judged}");
    assert!(judged.outcome.paths.contains_key("advice that loses data"));
    assert_eq!(judged.outcome.trace, second.trace);
}
