//! `mutants`: tests the checker by adding (*planting*) known bugs to the simulated nodes, one at a time.
//!
//! For each bug, finds a run that violates the invariant that the bug should violate. It tries the run that is known to do
//! so, and then random seeds.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use clap::{Args, ValueEnum as _};

use super::{
    check::Exit,
    cpu_time::elapsed,
    judged::JudgedRun,
    run::{RunParameters, named},
    sweep::each,
};
use crate::{check::Invariant, known_bugs, options::Options, plant::PlantedBug};

/// Arguments of `mutants`.
#[derive(Args, Clone, Debug)]
pub struct MutantsArguments {
    /// Maximum number of seeds to try for each bug.
    #[arg(long, default_value_t = 200)]
    pub seeds: u64,
    /// First seed.
    #[arg(long, default_value_t = 0)]
    pub first: u64,
    /// Number of concurrent runs, one thread each.
    #[arg(long, default_value_t = 1)]
    pub jobs: usize,
    /// Plant only these bugs.
    #[arg(long, value_delimiter = ',', value_name = "NAME,...", value_parser = named::<PlantedBug>)]
    pub plant: Vec<PlantedBug>,
    /// Skip the runs that are known to reveal the bugs.
    #[arg(long)]
    pub search: bool,
    #[command(flatten)]
    pub parameters: RunParameters,
}

/// Result of one seed with a planted bug.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MutantResult {
    /// The run with the bug violated the invariant that the bug should violate, and the same run without the bug
    /// passed. Contains all invariants that the run with the bug violated.
    Caught(BTreeSet<Invariant>),
    /// The run with the bug violated the expected invariant, but the same run without the bug did not pass either. The
    /// seed therefore proves nothing.
    Unclean,
    /// The run with the bug violated these invariants, but not the expected one.
    Other(BTreeSet<Invariant>),
    /// No invariant was violated.
    Nothing,
}

/// Runs the command.
pub fn run(arguments: &MutantsArguments) -> Exit {
    let plants = if arguments.plant.is_empty() {
        PlantedBug::value_variants().to_vec()
    } else {
        arguments.plant.clone()
    };
    println!("| bug | invariant | seed | seeds tried | also violated | time |");
    println!("|---|---|---|---|---|---|");
    let mut missed = Vec::new();
    for plant in plants {
        let started = elapsed();
        let known = known_bugs::options(plant).filter(|_| !arguments.search);
        let results = match known.map(|it| (it.seed, try_bug(&it, plant))) {
            Some(caught @ (_, MutantResult::Caught(_))) => BTreeMap::from([caught]),
            Some(_) => {
                eprintln!(
                    "{plant}: the known run no longer reveals the bug; update sim/src/known_bugs.rs"
                );
                search(arguments, plant)
            }
            None => search(arguments, plant),
        };
        if !print_row(plant, &results, elapsed() - started) {
            missed.push(plant.to_string());
        }
    }
    if missed.is_empty() {
        Exit::Kept
    } else {
        println!("\nnot caught: {}", missed.join(", "));
        Exit::Violated
    }
}

/// Tries seeds until one reveals the bug. Returns the results by seed.
fn search(arguments: &MutantsArguments, plant: PlantedBug) -> BTreeMap<u64, MutantResult> {
    let results = Mutex::new(BTreeMap::new());
    let seeds = arguments.first..arguments.first + arguments.seeds;
    let mut parameters = arguments.parameters.clone();
    parameters.blackouts |= plant.needs_blackouts();
    parameters.local_reads |= plant.needs_local_reads();
    parameters.scarce |= plant.needs_scarcity();
    parameters.incidents = plant.incident().map(|it| vec![it]).or(parameters.incidents);
    each(seeds, arguments.jobs, |seed| {
        let result = try_bug(&parameters.options(seed), plant);
        let is_caught = matches!(result, MutantResult::Caught(_));
        let mut results = results.lock().unwrap_or_else(PoisonError::into_inner);
        results.insert(seed, result);
        !is_caught
    });
    results.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// Runs the options with a bug, and again without it if the first run violates the bug's invariant.
pub fn try_bug(options: &Options, plant: PlantedBug) -> MutantResult {
    let judged = |plant| {
        let options = Options {
            plant,
            ..options.clone()
        };
        JudgedRun::run(options, false)
    };
    let violated: BTreeSet<Invariant> = judged(Some(plant)).report.violated.into_keys().collect();
    if violated.is_empty() {
        MutantResult::Nothing
    } else if !violated.contains(&plant.invariant()) {
        MutantResult::Other(violated)
    } else if judged(None).exit() == Exit::Kept {
        MutantResult::Caught(violated)
    } else {
        MutantResult::Unclean
    }
}

/// Prints the first seed that reveals the bug. Returns whether there is one.
fn print_row(plant: PlantedBug, results: &BTreeMap<u64, MutantResult>, took: Duration) -> bool {
    let (mut caught, mut unclean, mut violated) = (None, Vec::new(), BTreeSet::new());
    for (seed, result) in results {
        match result {
            MutantResult::Caught(all) => {
                (caught, violated) = (Some(*seed), all.clone());
                break;
            }
            MutantResult::Unclean => unclean.push(*seed),
            MutantResult::Other(others) => violated.extend(others),
            MutantResult::Nothing => {}
        }
    }
    let invariant = plant.invariant();
    violated.remove(&invariant);
    let also: Vec<_> = violated.iter().map(ToString::to_string).collect();
    let (also, tried) = (
        also.join(", "),
        results.range(..=caught.unwrap_or(u64::MAX)).count(),
    );
    let seed = caught.map_or_else(|| "none".to_owned(), |seed| seed.to_string());
    println!("| `{plant}` | `{invariant}` | {seed} | {tried} | {also} | {took:.1?} |");
    if !unclean.is_empty() {
        eprintln!("{plant}: violations even without the bug, with the seeds {unclean:?}");
    }
    caught.is_some()
}
