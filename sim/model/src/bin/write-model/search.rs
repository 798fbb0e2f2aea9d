//! Exhaustive and random searches for a schedule that violates the invariant.

use std::collections::HashSet;

use crate::hash::hash;
use crate::judge::Judge;
use crate::version::Lag;
use crate::world::World;
use crate::world::step::Step;

/// The length of a random schedule, in bursts of steps for each actor.
const BURSTS_PER_ACTOR: usize = 4;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Strategy {
    Exhaustive,
    /// This number of random schedules.
    Random(u64),
}

#[derive(Default)]
pub(crate) struct Search {
    judge: Judge,
    visited: HashSet<u64>,
    /// The current schedule. After an error, it leads to the violation.
    pub(crate) trace: Vec<Step>,
    /// The number of states of an exhaustive search, or of schedules of a random one.
    pub(crate) count: u64,
}

impl Search {
    /// Searches the schedules that begin with `prefix`. Panics if the prefix is impossible.
    pub(crate) fn run(
        &mut self,
        mut world: World,
        prefix: &[Step],
        strategy: Strategy,
    ) -> Result<(), String> {
        for &step in prefix {
            assert!(
                world.candidates().contains(&step),
                "{step:?} is no candidate"
            );
            world = world
                .after(step)
                .unwrap_or_else(|| panic!("{step:?} is impossible"));
            self.visit(step, &world)?;
        }
        match strategy {
            Strategy::Exhaustive => self.exhaust(&world),
            Strategy::Random(schedules) => (0..schedules).try_for_each(|seed| {
                self.trace.truncate(prefix.len());
                self.walk(world, seed)
            }),
        }
    }

    fn visit(&mut self, step: Step, world: &World) -> Result<(), String> {
        self.trace.push(step);
        self.judge.check(world)
    }

    fn exhaust(&mut self, world: &World) -> Result<(), String> {
        self.count += 1;
        for step in world.candidates() {
            if let Some(next) = &world.after(step)
                && self.visited.insert(hash(next.state()))
            {
                self.visit(step, next)?;
                self.exhaust(next)?;
                self.trace.pop();
            }
        }
        Ok(())
    }

    /// Runs one random schedule. Actors take several steps in a row, so that rounds often succeed.
    fn walk(&mut self, mut world: World, seed: u64) -> Result<(), String> {
        self.count += 1;
        let mut draws = 0_u64;
        let mut below = |end: usize| {
            draws += 1;
            (((hash((seed, draws)) >> 32) * end as u64) >> 32) as usize
        };
        let mut steps = Vec::new();
        for _ in 0..BURSTS_PER_ACTOR * world.actors() {
            let actor = below(world.actors());
            for _ in 0..=below(8) {
                let lag = if below(4) == 0 {
                    below(usize::from(world.versions) + 1)
                } else {
                    0
                };
                steps.clear();
                world.add_candidates(actor, &[lag as Lag], &mut steps);
                let length = self.trace.len();
                while !steps.is_empty() && self.trace.len() == length {
                    let step = steps.swap_remove(below(steps.len()));
                    if is_slow(step, seed) && below(16) != 0 {
                        continue;
                    }
                    if let Some(next) = world.after(step) {
                        world = next;
                        self.visit(step, &world)?;
                    }
                }
                if self.trace.len() == length && lag == 0 {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// Whether the schedule with this seed usually postpones the step. This leaves records on a single owner.
fn is_slow(step: Step, seed: u64) -> bool {
    let percent = match step {
        Step::Store(..) | Step::Accept(..) | Step::WriteBack(..) => 30,
        Step::LearnValidity(..) | Step::Restamp(..) | Step::ForgetList(..) => 80,
        Step::CopyWrite(..) | Step::CopyUpdate(..) => 80,
        _ => return false,
    };
    hash((seed, step)) % 100 < percent
}
