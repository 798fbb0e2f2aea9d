//! `scenario FILE` and `replay`: execute the run that a scenario file (cluster, load and faults, as YAML) or a random
//! seed defines. The *trace* of a run is the hash of all its events.

use std::path::{Path, PathBuf};

use clap::Args;

use super::{
    check::Exit,
    cpu_time::speed,
    judged::JudgedRun,
    report_file::ReportArguments,
    run::{OutputOptions, RunParameters, named},
};
use crate::{
    options::Options,
    plant::PlantedBug,
    scenario::{Scenario, read_file},
};

/// Arguments of `scenario`.
#[derive(Args, Clone, Debug)]
pub struct ScenarioArguments {
    /// The scenario, as YAML.
    pub file: PathBuf,
    /// Plant a known bug in every node.
    #[arg(long, value_name = "NAME", value_parser = named::<PlantedBug>)]
    pub plant: Option<PlantedBug>,
    #[command(flatten)]
    pub output_options: OutputOptions,
    /// Fail with exit code 8 if the run is less than this many times as fast as real time.
    #[arg(long, value_name = "TIMES")]
    pub speed_min: Option<f64>,
    #[command(flatten)]
    pub report: ReportArguments,
}

/// A run that a scenario or a seed defines.
#[derive(Args, Clone, Debug)]
pub struct RunSource {
    /// Scenario file. Omit it if --seed is given.
    #[arg(required_unless_present = "seed", conflicts_with = "seed")]
    pub file: Option<PathBuf>,
    /// Seed of the run, instead of a scenario file.
    #[arg(long)]
    pub seed: Option<u64>,
    #[command(flatten)]
    pub parameters: RunParameters,
}

impl RunSource {
    /// Returns the options of the run, and the expected trace if the scenario names one.
    ///
    /// # Errors
    /// The exit code for an invalid file. The message has been printed.
    pub fn open(&self) -> Result<(Options, Option<String>), Exit> {
        match &self.file {
            Some(file) => open(file).map(|(scenario, options)| (options, scenario.trace)),
            None => Ok((self.parameters.options(self.seed.unwrap_or_default()), None)),
        }
    }
}

/// Arguments of `replay`.
#[derive(Args, Clone, Debug)]
pub struct ReplayArguments {
    #[command(flatten)]
    pub source: RunSource,
    /// Expected trace, instead of that in the scenario. If neither exists, the command runs twice and compares both
    /// traces.
    #[arg(long, value_name = "HASH")]
    pub expect_trace: Option<String>,
}

/// Reads a scenario, and derives the options of its run. An error is the exit code.
fn open(file: &Path) -> Result<(Scenario, Options), Exit> {
    let scenario = read_file(file).map_err(|error| {
        eprintln!("{error}");
        Exit::Unreadable
    })?;
    let options = scenario.options(format!("shard-cache-sim scenario {}", file.display()));
    Ok((scenario, options))
}

/// Runs the command. An error is the exit code.
pub fn run(arguments: &ScenarioArguments) -> Result<Exit, Exit> {
    let (scenario, mut options) = open(&arguments.file)?;
    options.plant = arguments.plant;
    let judged = arguments.output_options.run(options)?;
    let (full, text) = (judged.to_report(), judged.text());
    println!("{text}");
    if let Some(expected) = scenario.expect
        && expected != full.report.verdict
    {
        println!("the scenario expects another verdict: {expected}");
    }
    let written = arguments.report.write(&full, &text);
    written.map_err(|error| Exit::failed(format_args!("cannot write the report: {error}")))?;
    // Printed to stderr, because the speed differs between runs.
    let (simulated, took) = (judged.outcome.simulated, judged.busy);
    let speed = speed(simulated, took);
    eprintln!("{simulated:.1?} simulated in {took:.2?} of processor time: {speed:.0}x real time");
    match (judged.exit(), arguments.speed_min) {
        (Exit::Kept, Some(least)) if speed < least => {
            eprintln!("slower than the required {least:.0}x");
            Err(Exit::Untaken)
        }
        (exit, _) => Ok(exit),
    }
}

/// Runs a scenario or a seed again and compares the traces.
pub fn replay(arguments: &ReplayArguments) -> Result<Exit, Exit> {
    let (options, recorded) = arguments.source.open()?;
    let judged = JudgedRun::run(options, false);
    println!("{}", judged.text());
    let (expected, whose) = match arguments.expect_trace.clone().or(recorded) {
        Some(recorded) => (recorded, "the recorded one"),
        None => {
            let again = JudgedRun::run(judged.options.clone(), false);
            (again.trace(), "that of a second run")
        }
    };
    let trace = judged.trace();
    if trace == expected {
        println!("the trace is {whose}");
        Ok(judged.exit())
    } else {
        println!("the trace is {trace}, but {whose} is {expected}");
        Err(Exit::Violated)
    }
}
