//! Runs many random schedules (sequences of steps of the model) on several threads. Each seed yields one schedule.

use crate::{
    bug::Bug,
    explore::{self, Mode},
    world::Violation,
};

/// Maximum number of threads.
const THREADS_MAX: u64 = 8;
/// Default of [`Sweep::violations_max`].
pub const VIOLATIONS_MAX: usize = 20;

/// A range of seeds in one mode: `seeds` of them, starting at `from`.
#[derive(Clone, Copy, Debug)]
pub struct Sweep {
    pub bug: Option<Bug>,
    pub mode: Mode,
    pub from: u64,
    pub seeds: u64,
    /// A thread stops after this many violations.
    pub violations_max: usize,
}

/// The result of a sweep.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// Number of acknowledged writes.
    pub writes: u64,
    /// Number of successful reads.
    pub reads: u64,
    /// Number of schedules in which a node declared the slot lost.
    pub losses: u64,
    /// The violations by seed, in ascending order.
    pub violations: Vec<(u64, Violation)>,
}

impl Sweep {
    pub fn run(&self) -> Outcome {
        let threads = std::thread::available_parallelism().map_or(1, |count| count.get() as u64);
        let threads = threads.min(THREADS_MAX);
        let parts: Vec<Outcome> = std::thread::scope(|scope| {
            let workers: Vec<_> = (0..threads)
                .map(|first| scope.spawn(move || self.run_part(first, threads)))
                .collect();
            let joined = workers.into_iter().map(|worker| worker.join());
            joined
                .map(|part| part.expect("no schedule panics"))
                .collect()
        });
        let mut outcome = Outcome::default();
        for part in parts {
            outcome.writes += part.writes;
            outcome.reads += part.reads;
            outcome.losses += part.losses;
            outcome.violations.extend(part.violations);
        }
        outcome.violations.sort_by_key(|(seed, _)| *seed);
        outcome
    }

    /// Runs the seeds of one thread. Starts at offset `first` in the range, and advances in steps of `threads`.
    fn run_part(&self, first: u64, threads: u64) -> Outcome {
        let mut outcome = Outcome::default();
        let seeds = (self.from + first..self.from + self.seeds).step_by(threads as usize);
        for seed in seeds {
            let world = explore::schedule(self.bug, self.mode, seed, false);
            outcome.writes += u64::from(world.writes_done);
            outcome.reads += u64::from(world.reads_done);
            outcome.losses += u64::from(world.losses > 0);
            outcome
                .violations
                .extend(world.violation.map(|violation| (seed, violation)));
            if outcome.violations.len() >= self.violations_max {
                break;
            }
        }
        outcome
    }
}
