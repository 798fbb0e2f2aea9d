//! `shrink`: removes faults from a failing run for as long as it still violates the same invariant, or still fails a
//! liveness check.
//!
//! Writes a scenario file that repeats the run with the remaining faults.

use std::{fmt, fs, io, path::PathBuf};

use clap::Args;

use super::{check::Exit, judged::JudgedRun, scenario::RunSource};
use crate::{
    fault::Fault, history::Invariant, options::Options, plan, report::Summary, scenario::Scenario,
    shrink::shrink,
};

/// Arguments of `shrink`.
#[derive(Args, Clone, Debug)]
pub struct ShrinkArguments {
    #[command(flatten)]
    pub source: RunSource,
    /// Maximum number of runs.
    #[arg(long, default_value_t = 200, value_name = "N")]
    pub runs: usize,
    /// File for the reduced scenario. The default is shrunk-SEED.yaml.
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

/// The failure that a run with fewer faults must still have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Symptom {
    Promise(Invariant),
    /// A liveness check failed: the cluster did not form, recover from faults, or serve requests in time.
    Liveness,
}

impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Promise(invariant) => invariant.fmt(f),
            Self::Liveness => f.write_str("liveness"),
        }
    }
}

impl Symptom {
    /// The first violation of a run, or a failed liveness check if there is no violation.
    fn of(judged: &JudgedRun) -> Option<Self> {
        let violations = judged.report.violations.iter().map(|it| &it.violation);
        let first = violations.min_by_key(|it| it.at_ns);
        first
            .map(|it| Self::Promise(it.invariant))
            .or((!judged.outcome.failures.is_empty()).then_some(Self::Liveness))
    }

    fn is_in(self, judged: &JudgedRun) -> bool {
        match self {
            Self::Promise(invariant) => judged.report.violated.contains_key(&invariant),
            Self::Liveness => !judged.outcome.failures.is_empty(),
        }
    }
}

/// Runs the command. An error is the exit code.
pub fn run(arguments: &ShrinkArguments) -> Result<Exit, Exit> {
    let (options, _) = arguments.source.open()?;
    if options.incident.is_some() {
        return Err(Exit::failed("an incident has no list of faults to shrink"));
    }
    println!("{options}");
    let judged = JudgedRun::run(options, false);
    let Some(symptom) = Symptom::of(&judged) else {
        println!("nothing to shrink: the run does not fail");
        return Ok(Exit::Kept);
    };
    let options = &judged.options;
    let file = match &arguments.out {
        Some(file) => file.clone(),
        None => format!("shrunk-{}.yaml", options.seed).into(),
    };
    let replay = format!("shard-cache-sim replay {}", file.display());
    let all = plan::of(options);
    println!("the run violates {symptom} with {} faults", all.len());
    let mut asked = 0;
    let shrunk = shrink(&all, arguments.runs, |faults| {
        let fails = symptom.is_in(&rerun(options, faults, &replay));
        asked += 1;
        let word = if fails {
            "still fails"
        } else {
            "does not fail"
        };
        let (left, all) = (faults.len(), all.len());
        eprintln!("run {asked}: {word} with {left} of {all} faults");
        fails
    });
    let smaller = rerun(options, &shrunk.events, &replay);
    println!("{}", smaller.text());
    let minimal = if shrunk.is_minimal {
        "none of them can be left out"
    } else {
        "more runs may find fewer"
    };
    let (left, all, runs) = (shrunk.events.len(), all.len(), shrunk.runs);
    println!(
        "\n{left} of {all} faults are enough to violate {symptom}, found in {runs} runs; {minimal}"
    );
    for fault in &shrunk.events {
        println!("{fault}");
    }
    let scenario = Scenario {
        expect: Some(Summary::Violated),
        trace: Some(smaller.trace()),
        ..Scenario::of(&smaller.options)
    };
    let written = serde_saphyr::to_string(&scenario)
        .map_err(io::Error::other)
        .and_then(|yaml| fs::write(&file, yaml));
    written
        .map_err(|error| Exit::failed(format_args!("cannot write {}: {error}", file.display())))?;
    println!("replay: {replay}");
    Ok(Exit::Violated)
}

/// Runs the options with only these faults.
fn rerun(options: &Options, faults: &[Fault], replay: &str) -> JudgedRun {
    let scenario = Scenario {
        faults: faults.to_vec(),
        ..Scenario::of(options)
    };
    JudgedRun::run(scenario.options(replay.to_owned()), false)
}
