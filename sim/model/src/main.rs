//! The command line of the model.
//!
//! A *schedule* is a sequence of steps of the modelled nodes. A *mode* (`explore::MODES`) sets how often nodes restart
//! with empty memory in a random schedule.

use std::{
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::{Parser, ValueEnum as _, value_parser};
use slot_model::{
    bug::Bug,
    exhaustive::{self, INSTANCES},
    explore::{self, Disks, MODES},
    sweep::{Sweep, VIOLATIONS_MAX},
    world::Violation,
};

/// Maximum number of violations to print per mode.
const SHOWN_MAX: usize = 5;
/// Number of seeds that the search for a planted bug first tries in each mode. Each further block of seeds is twice as
/// large.
const FIRST_BLOCK: u64 = 500;

/// Explores slot reconfiguration. By default, runs random schedules in each mode.
#[derive(Parser, Clone, Debug)]
struct Arguments {
    /// Number of random schedules in each mode.
    #[arg(long, default_value_t = 20_000)]
    seeds: u64,
    /// Verify that random schedules reveal the planted bugs, except those that need rare schedules.
    #[arg(long, group = "command")]
    mutants: bool,
    /// With --mutants, plant only the bugs of nodes with data directories.
    #[arg(long, requires = "mutants")]
    disks: bool,
    /// Run every schedule of a few small clusters, up to --depth steps.
    #[arg(long, group = "command")]
    exhaustive: bool,
    /// Print the steps of one random schedule.
    #[arg(long, group = "command", value_name = "MODE:SEED", value_parser = parse_replay)]
    replay: Option<(usize, u64)>,
    /// Maximum number of steps of a schedule with --exhaustive.
    #[arg(long, default_value_t = 14)]
    depth: usize,
    /// First seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Run only this mode: 0 to 7.
    #[arg(long, value_parser = value_parser!(u8).range(..MODES.len() as i64))]
    mode: Option<u8>,
    /// End each mode at its first violation.
    #[arg(long)]
    stop: bool,
    /// Plant a known bug, which the schedules should reveal.
    #[arg(long, value_name = "NAME", hide_possible_values = true)]
    mutant: Option<Bug>,
}

fn parse_replay(text: &str) -> Result<(usize, u64), String> {
    let parse = || {
        let (mode, seed) = text.split_once(':')?;
        let mode = mode.parse().ok().filter(|mode| *mode < MODES.len())?;
        Some((mode, seed.parse().ok()?))
    };
    parse().ok_or_else(|| format!("expected MODE:SEED, with a mode below {}", MODES.len()))
}

fn main() -> ExitCode {
    // Clap exits with code 2 for invalid usage.
    let arguments = Arguments::parse();
    let passed = if let Some((mode, seed)) = arguments.replay {
        replay(&arguments, mode, seed)
    } else if arguments.mutants {
        mutants(&arguments)
    } else if arguments.exhaustive {
        exhaustive(&arguments)
    } else {
        sweep(&arguments)
    };
    println!("VERDICT: {}", if passed { "pass" } else { "FAIL" });
    ExitCode::from(u8::from(!passed))
}

/// Runs random schedules in all modes, or in one.
fn sweep(arguments: &Arguments) -> bool {
    let mut passed = true;
    for (number, mode) in MODES.into_iter().enumerate() {
        if arguments
            .mode
            .is_some_and(|only| usize::from(only) != number)
        {
            continue;
        }
        let sweep = Sweep {
            bug: arguments.mutant,
            mode,
            from: arguments.from,
            seeds: arguments.seeds,
            violations_max: if arguments.stop { 1 } else { VIOLATIONS_MAX },
        };
        let (outcome, took) = timed(|| sweep.run());
        println!(
            "{:21} {} schedules, {} writes and {} reads done, {} with a declared loss, {} violations ({took:.1?})",
            mode.name,
            arguments.seeds,
            outcome.writes,
            outcome.reads,
            outcome.losses,
            outcome.violations.len(),
        );
        for (seed, violation) in outcome.violations.iter().take(SHOWN_MAX) {
            println!("    --replay {number}:{seed}  {violation}");
        }
        passed &= outcome.violations.is_empty();
    }
    passed
}

/// Verifies that random schedules reveal the planted bugs.
fn mutants(arguments: &Arguments) -> bool {
    let mut passed = true;
    let bugs = Bug::value_variants().iter().copied();
    for bug in bugs.filter(|it| it.needs_disks() || !arguments.disks) {
        if !bug.is_found_at_random() {
            println!("skipped {bug}: needs a rare schedule, which tests/scenarios has");
            continue;
        }
        let (caught, took) = timed(|| first_caught(arguments, bug));
        match caught {
            Some((mode, seed, violation)) => {
                println!("caught  {bug}: {mode}:{seed} {violation} ({took:.1?})");
            }
            None => {
                passed = false;
                println!("MISSED  {bug} ({took:.1?})");
            }
        }
    }
    passed
}

/// Returns the mode and the lowest seed that reveal a bug, and pass without it. Also returns the violation.
///
/// Some modes cannot reveal some bugs, so
/// the search does not exhaust one mode first. It tries a block of seeds in all modes, and then a block twice as large.
fn first_caught(arguments: &Arguments, bug: Bug) -> Option<(usize, u64, Violation)> {
    let end = arguments.from + arguments.seeds;
    let (mut from, mut block) = (arguments.from, FIRST_BLOCK);
    while from < end {
        let seeds = block.min(end - from);
        let modes = MODES.into_iter().enumerate();
        let modes = modes.filter(|(_, mode)| (mode.disks != Disks::None) == bug.needs_disks());
        let caught = modes.filter_map(|(number, mode)| {
            let sweep = Sweep {
                bug: Some(bug),
                mode,
                from,
                seeds,
                violations_max: 1,
            };
            let (seed, violation) = *sweep.run().violations.first()?;
            let is_clean = explore::schedule(None, mode, seed, false)
                .violation
                .is_none();
            is_clean.then_some((number, seed, violation))
        });
        let first = caught.min_by_key(|(_, seed, _)| *seed);
        if first.is_some() {
            return first;
        }
        from += seeds;
        block *= 2;
    }
    None
}

fn exhaustive(arguments: &Arguments) -> bool {
    let mut passed = true;
    for instance in &INSTANCES {
        let explored = exhaustive::explore(arguments.mutant, instance, arguments.depth);
        let verdict = match &explored.violation {
            None => "no violation".to_owned(),
            Some((depth, violation)) => format!("after {depth} steps: {violation}"),
        };
        println!(
            "owners {}: {} states, every schedule of up to {} steps: {verdict}",
            explored.rings.join(", "),
            explored.worlds,
            explored.depth,
        );
        passed &= explored.violation.is_none();
    }
    passed
}

/// Prints one schedule.
fn replay(arguments: &Arguments, mode: usize, seed: u64) -> bool {
    let world = explore::schedule(arguments.mutant, MODES[mode], seed, true);
    for line in world.log.iter().flatten() {
        println!("{line}");
    }
    if let Some(violation) = &world.violation {
        println!("{violation}");
    }
    world.violation.is_none()
}

#[allow(
    clippy::disallowed_methods,
    reason = "commands print how long they took; nothing in the model depends on it"
)]
fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let started = Instant::now();
    let result = work();
    (result, started.elapsed())
}
