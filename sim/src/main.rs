//! The command line of the simulator.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use shard_cache_sim::cli::{
    check::{self, CheckArguments},
    mutants::{self, MutantsArguments},
    run::{self, RunArguments},
    scale::{self, ScaleArguments},
    scenario::{self, ReplayArguments, ScenarioArguments},
    shrink::{self, ShrinkArguments},
    sweep::{self, SweepArguments},
    traffic::{self, TrafficArguments},
};

/// Simulated nodes make many small allocations, for which this allocator is fast.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs whole clusters of shard-cache in virtual time, and judges their histories.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run one seed.
    Run(RunArguments),
    /// Run many seeds.
    Sweep(SweepArguments),
    /// Measure membership with many nodes.
    Scale(ScaleArguments),
    /// Measure the messages, bytes and convergence of large clusters.
    Traffic(TrafficArguments),
    /// Verify that the checker finds known bugs.
    Mutants(MutantsArguments),
    /// Run a scenario file: cluster, load and faults.
    Scenario(ScenarioArguments),
    /// Run a scenario or a seed again, and check that the hash of its events is unchanged.
    Replay(ReplayArguments),
    /// Reduce a failing run to the faults that matter.
    Shrink(ShrinkArguments),
    /// Judge a recorded history.
    Check(CheckArguments),
}

fn main() -> ExitCode {
    // Clap exits with code 2 for invalid usage.
    let exit = match Arguments::parse().command {
        Command::Run(arguments) => run::run(&arguments),
        Command::Sweep(arguments) => sweep::run(&arguments),
        Command::Scale(arguments) => Ok(scale::run(&arguments)),
        Command::Traffic(arguments) => Ok(traffic::run(&arguments)),
        Command::Mutants(arguments) => Ok(mutants::run(&arguments)),
        Command::Scenario(arguments) => scenario::run(&arguments),
        Command::Replay(arguments) => scenario::replay(&arguments),
        Command::Shrink(arguments) => shrink::run(&arguments),
        Command::Check(arguments) => Ok(check::run(&arguments)),
    };
    exit.unwrap_or_else(|exit| exit).into()
}
