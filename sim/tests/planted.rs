//! Tests that the checker finds planted bugs, which the simulator deliberately adds to nodes.
//!
//! For each bug there is a random seed whose run reveals it. Without the bug, the same run has no violation.
//! `make test` covers two of the bugs, so it fails at once if the checker no longer finds anything.

use std::{thread, time::Duration};

use shard_cache_sim::{
    cli::{
        mutants::{MutantResult, try_bug},
        sweep::each,
    },
    fault::FaultKind::{self, ClockJump, Join, Kill, Leave, Pause, Slow},
    options::Options,
    plant::PlantedBug,
};

/// A bug, and the run that reveals it.
struct Case {
    plant: PlantedBug,
    seed: u64,
    seconds: u64,
    /// Kinds of faults to inject. If empty, the seed selects them.
    faults: &'static [FaultKind],
    /// Requests per second on the database that clients scan and flush. 0 for most bugs, because these requests would
    /// change the rest of the run, which might then no longer reveal the bug.
    flushed: u32,
    /// Percentage of the atomic updates that are sent as Redis commands. 0 for most bugs, because these commands would
    /// change the rest of the run, which might then no longer reveal the bug.
    redis: u32,
    /// Number of clients that keep local copies. 0 for most bugs, for the same reason.
    tracking_clients: u16,
}

const fn case(plant: PlantedBug, seed: u64, seconds: u64) -> Case {
    Case {
        plant,
        seed,
        seconds,
        faults: &[],
        flushed: 0,
        redis: 0,
        tracking_clients: 0,
    }
}

const QUICK: &[Case] = &[
    case(PlantedBug::AckBeforeStore, 2, 10),
    case(PlantedBug::NoTombstone, 0, 10),
];

const OTHERS: &[Case] = &[
    case(PlantedBug::AnyConfiguration, 8, 30),
    case(PlantedBug::TombstonePurgedEarly, 0, 30),
    Case {
        faults: &[Kill, Pause, ClockJump],
        ..case(PlantedBug::DriftMerged, 15, 60)
    },
    case(PlantedBug::NewerIgnored, 6, 10),
    case(PlantedBug::HintCounted, 42, 10),
    case(PlantedBug::HintBeyondExpiry, 42, 10),
    case(PlantedBug::DigestSkipped, 15, 10),
    case(PlantedBug::GhostIgnored, 15, 10),
    case(PlantedBug::EmptyPull, 57, 10),
    case(PlantedBug::ExpiryRestarted, 13, 10),
    case(PlantedBug::NoWriteBack, 2, 30),
    case(PlantedBug::SilentDegrade, 1, 10),
    case(PlantedBug::FailedWriteSent, 3, 10),
    case(PlantedBug::FullClaimed, 60, 10),
    case(PlantedBug::SettledEarly, 8, 30),
    case(PlantedBug::PullUnsealed, 84, 10),
    case(PlantedBug::BootKept, 165, 30),
    case(PlantedBug::PromiseForgotten, 0, 30),
    case(PlantedBug::UpdateRepeated, 0, 30),
    Case {
        faults: &[Slow, Join, Leave, Kill, Pause],
        ..case(PlantedBug::PromisedByAnyone, 16, 30)
    },
    case(PlantedBug::PromisesNotCopied, 17, 30),
    case(PlantedBug::OvertakenServed, 5, 60),
    case(PlantedBug::DoubtServed, 5, 30),
    case(PlantedBug::DoubtStored, 35, 30),
    Case {
        redis: 50,
        ..case(PlantedBug::WatchForgotten, 0, 30)
    },
    Case {
        redis: 50,
        ..case(PlantedBug::AbortedExecApplied, 0, 30)
    },
    // The next two runs need coordinators that are not owners of a key. The bugs modify messages, and a coordinator
    // that is an owner sends no messages to itself.
    Case {
        faults: &[Pause],
        flushed: 12,
        ..case(PlantedBug::FlushForgotten, 3, 20)
    },
    Case {
        faults: &[Pause],
        flushed: 12,
        ..case(PlantedBug::KeysLeftOut, 3, 8)
    },
    Case {
        flushed: 12,
        tracking_clients: 4,
        ..case(PlantedBug::ChangesDropped, 1, 30)
    },
    Case {
        faults: &[Pause],
        tracking_clients: 4,
        ..case(PlantedBug::SessionFrozen, 12, 60)
    },
];

impl Case {
    fn expect_caught(&self) {
        let (plant, seed, invariant) = (self.plant, self.seed, self.plant.invariant());
        let mut options = Options::of_seed(seed, Duration::from_secs(self.seconds));
        options.load.flushed = self.flushed;
        options.load.redis = self.redis;
        options.load.tracking_clients = self.tracking_clients;
        if !self.faults.is_empty() {
            options.faults = self.faults.iter().copied().collect();
        }
        let result = try_bug(&options, plant);
        assert!(
            matches!(&result, MutantResult::Caught(violated) if violated.contains(&invariant)),
            "{plant} should break {invariant} under seed {seed}, and nothing should be broken without it: {result:?}"
        );
    }
}

#[test]
fn two_planted_bugs_are_caught() {
    QUICK.iter().for_each(Case::expect_caught);
}

#[test]
#[ignore = "long; make full runs it"]
fn the_other_planted_bugs_are_caught() {
    let jobs = thread::available_parallelism().map_or(1, usize::from);
    each(0..OTHERS.len() as u64, jobs, |place| {
        OTHERS[place as usize].expect_caught();
        true
    });
}
