//! Model checker for local reads. See `sim/model/README.md`.

mod bug;
mod commit;
mod hash;
mod register;
mod search;
mod set;
mod suite;
mod timing;

use std::process::ExitCode;

use bug::Bug;
use suite::{CASES, Case};

const USAGE: &str = "usage: read-model [SCENARIO] [--mutant NAME]";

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
    let (mut case, mut mutant) = (None, None);
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--help" | "-h" => {
                println!("{USAGE}\nscenarios: {}", scenario_names());
                return Ok(true);
            }
            "--mutant" => mutant = Some(find_bug(&args.next().ok_or("--mutant needs a name")?)?),
            name if case.is_none() => case = Some(find_case(name)?),
            _ => return Err(format!("unexpected argument `{arg}`")),
        }
    }
    Ok(match (case, mutant) {
        (Some(case), None) => check(case, Bug::None, true),
        (Some(case), Some((_, bug))) | (None, Some((case, bug))) => check(case, bug, true),
        (None, None) => check_all(),
    })
}

fn scenario_names() -> String {
    Vec::from_iter(CASES.iter().map(|it| it.name)).join(", ")
}

fn find_case(name: &str) -> Result<&'static Case, String> {
    let case = CASES.iter().find(|it| it.name == name);
    case.ok_or_else(|| {
        format!(
            "unknown scenario `{name}`, expected one of {}",
            scenario_names()
        )
    })
}

fn find_bug(name: &str) -> Result<(&'static Case, Bug), String> {
    CASES
        .iter()
        .flat_map(|case| case.bugs.iter().map(move |bug| (case, *bug)))
        .find(|(_, bug)| format!("{bug:?}") == name)
        .ok_or_else(|| format!("unknown bug `{name}`"))
}

fn check_all() -> bool {
    let (mut bugs, mut failures) = (0, 0);
    for case in CASES {
        failures += usize::from(!check(case, Bug::None, true));
        for bug in case.bugs {
            bugs += 1;
            failures += usize::from(!check(case, *bug, false));
        }
    }
    println!(
        "{} scenarios, {bugs} planted bugs, {failures} failures",
        CASES.len()
    );
    failures == 0
}

/// Runs one search, and prints its result. With a planted bug, it passes if it finds a violation.
fn check(case: &Case, bug: Bug, prints_trace: bool) -> bool {
    let outcome = case.search(bug);
    let (passed, verdict) = match (bug, &outcome.violation) {
        (Bug::None, None) => (true, "holds"),
        (Bug::None, Some(_)) => (false, "VIOLATED"),
        (_, None) => (false, "MISSED"),
        (_, Some(_)) => (true, "detected"),
    };
    let subject = match bug {
        Bug::None => case.name.to_owned(),
        _ => format!("  {bug:?}"),
    };
    println!("{verdict:8} {:>8} states    {subject}", outcome.states);
    if prints_trace && let Some(violation) = outcome.violation {
        for step in violation.trace {
            println!("  {step}");
        }
        println!("violation in `{}`: {}", case.name, violation.reason);
    }
    passed
}
