//! Model checker for the writes of one key with three owners. See `sim/model/README.md`.

mod bug;
mod hash;
mod judge;
mod owner;
mod prefixes;
mod record;
mod scenario;
mod search;
mod suite;
mod version;
mod world;

use std::process::ExitCode;

use bug::Bug;
use scenario::Scenario;
use search::{Search, Strategy};
use suite::{CASES, Case};
use world::World;

const USAGE: &str = "usage: write-model [SCENARIO [--seeds COUNT]] [--mutant NAME]";

fn main() -> ExitCode {
    match run(std::env::args().skip(1)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}\n{USAGE}");
            ExitCode::from(2)
        }
    }
}

/// Returns whether all checks have passed, or a usage error.
fn run(mut args: impl Iterator<Item = String>) -> Result<bool, String> {
    let (mut scenario, mut mutant, mut strategy) = (None, None, Strategy::Exhaustive);
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--help" | "-h" => {
                println!("{USAGE}");
                return Ok(true);
            }
            "--seeds" => {
                let count = args.next().and_then(|it| it.parse().ok());
                strategy = Strategy::Random(count.ok_or("--seeds needs a number")?);
            }
            "--mutant" => mutant = Some(find_bug(&args.next().ok_or("--mutant needs a name")?)?),
            _ if scenario.is_none() => scenario = Some(arg),
            _ => return Err(format!("unexpected argument `{arg}`")),
        }
    }
    match (scenario, mutant) {
        (Some(scenario), _) => {
            let case = Case {
                strategy,
                ..suite::exhaustive(&scenario)
            };
            check(&case, mutant.map_or(Bug::None, |(_, bug)| bug), true)
        }
        _ if strategy != Strategy::Exhaustive => Err("--seeds needs a scenario".into()),
        (None, Some((case, bug))) => check(case, bug, true),
        (None, None) => check_all(),
    }
}

fn find_bug(name: &str) -> Result<(&'static Case<'static>, Bug), String> {
    CASES
        .iter()
        .flat_map(|case| case.bugs.iter().map(move |bug| (case, *bug)))
        .find(|(_, bug)| format!("{bug:?}") == name)
        .ok_or_else(|| format!("unknown bug `{name}`"))
}

fn check_all() -> Result<bool, String> {
    let (mut bugs, mut failures) = (0, 0);
    for case in CASES {
        failures += usize::from(!check(case, Bug::None, true)?);
        for bug in case.bugs {
            bugs += 1;
            failures += usize::from(!check(case, *bug, false)?);
        }
    }
    println!(
        "{} scenarios, {bugs} planted bugs, {failures} failures",
        CASES.len()
    );
    Ok(failures == 0)
}

/// Runs one search, and prints its result. With a planted bug, it passes if it finds a violation.
fn check(case: &Case, bug: Bug, prints_trace: bool) -> Result<bool, String> {
    let scenario = Scenario::parse(case.scenario)?;
    let mut search = Search::default();
    let result = search.run(
        World::new(&scenario, bug),
        &case.prefix.concat(),
        case.strategy,
    );
    let (passed, verdict) = match (bug, &result) {
        (Bug::None, Ok(())) => (true, "holds"),
        (Bug::None, Err(_)) => (false, "VIOLATED"),
        (_, Ok(())) => (false, "MISSED"),
        (_, Err(_)) => (true, "detected"),
    };
    let unit = match case.strategy {
        Strategy::Exhaustive => "states",
        Strategy::Random(_) => "schedules",
    };
    let subject = match bug {
        Bug::None if case.prefix.is_empty() => case.scenario.to_owned(),
        Bug::None => format!("{} (after a prefix)", case.scenario),
        _ => format!("  {bug:?}"),
    };
    println!("{verdict:8} {:>8} {unit:9} {subject}", search.count);
    if prints_trace && let Err(violation) = result {
        for step in &search.trace {
            println!("  {step:?}");
        }
        println!("`{}` is not linearizable {violation}", case.scenario);
    }
    Ok(passed)
}
