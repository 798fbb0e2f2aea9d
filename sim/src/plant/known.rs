//! For each planted bug, a short run that reveals it. Without the bug, the same run has no violation.

use std::time::Duration;

use super::PlantedBug;
use crate::{
    fault::FaultKind::{self, ClockJump, Join, Kill, Leave, Pause, Slow},
    options::Options,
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

const CASES: &[Case] = &[
    case(PlantedBug::AckBeforeStore, 2, 10),
    case(PlantedBug::NoTombstone, 0, 10),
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

/// The options of the run that is known to reveal a bug. They do not plant it.
pub fn options(plant: PlantedBug) -> Option<Options> {
    let case = CASES.iter().find(|it| it.plant == plant)?;
    let duration = Duration::from_secs(case.seconds);
    if plant.needs_blackouts() {
        return Some(Options::with_blackouts(case.seed, duration));
    }
    let mut options = Options::of_seed(case.seed, duration);
    options.load.flushed = case.flushed;
    options.load.redis = case.redis;
    options.load.tracking_clients = case.tracking_clients;
    if !case.faults.is_empty() {
        options.faults = case.faults.iter().copied().collect();
    }
    Some(options)
}
