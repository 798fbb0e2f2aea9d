//! For each planted bug, a short run that reveals it. Without the bug, the same run has no violation.

use std::{path::Path, time::Duration};

use crate::{
    fault::FaultKind::{self, ClockJump, Isolate, Kill, Pause, Slow},
    options::Options,
    plant::PlantedBug,
    scenario::read_file,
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
    /// Whether the seed selects the three values above, as in a search by `mutants`.
    is_drawn: bool,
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
        is_drawn: false,
    }
}

/// A run that `mutants --search` has found with these options.
const fn drawn(plant: PlantedBug, seed: u64, seconds: u64, faults: &'static [FaultKind]) -> Case {
    Case {
        faults,
        is_drawn: true,
        ..case(plant, seed, seconds)
    }
}

const CASES: &[Case] = &[
    case(PlantedBug::AckBeforeStore, 2, 10),
    case(PlantedBug::NoTombstone, 0, 10),
    drawn(PlantedBug::DriftMerged, 15, 60, &[Kill, Pause, ClockJump]),
    drawn(PlantedBug::DigestSkipped, 56, 10, &[]),
    case(PlantedBug::GhostIgnored, 15, 10),
    drawn(PlantedBug::EmptyPull, 2, 60, &[]),
    drawn(PlantedBug::ExpiryRestarted, 0, 60, &[]),
    case(PlantedBug::NoWriteBack, 2, 30),
    case(PlantedBug::SilentDegrade, 1, 10),
    case(PlantedBug::FailedWriteSent, 3, 10),
    case(PlantedBug::FullClaimed, 60, 10),
    case(PlantedBug::SettledEarly, 8, 30),
    case(PlantedBug::PullUnsealed, 84, 10),
    drawn(PlantedBug::BootKept, 62, 30, &[Kill, Pause, Slow, Isolate]),
    case(PlantedBug::PromiseForgotten, 0, 30),
    case(PlantedBug::UpdateRepeated, 0, 30),
    drawn(PlantedBug::ReceiptIgnored, 0, 30, &[]),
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
    drawn(PlantedBug::ReferencesSkipped, 6, 30, &[]),
    drawn(PlantedBug::FloorRaised, 0, 30, &[]),
    drawn(PlantedBug::ValuesNotCompared, 13, 30, &[]),
    drawn(PlantedBug::NoSuccessors, 1, 30, &[]),
    drawn(PlantedBug::ReplyBeforeSync, 13, 30, &[]),
];

/// Bugs whose runs need all clients of their seed, each with the seed and the number of seconds.
const WHOLE_RUNS: &[(PlantedBug, u64, u64)] = &[
    (PlantedBug::PlainForgotten, 4, 30),
    (PlantedBug::ReadersUnnamed, 0, 30),
    (PlantedBug::InvalidationIgnored, 6, 30),
    (PlantedBug::RevocationNotAwaited, 0, 30),
    (PlantedBug::RevocationIgnored, 0, 30),
    (PlantedBug::FetchStored, 51, 30),
    (PlantedBug::NewerIgnored, 2, 30),
    (PlantedBug::HintBeyondExpiry, 0, 30),
    (PlantedBug::WrongBase, 0, 30),
    (PlantedBug::PromisesNotCopied, 23, 60),
    (PlantedBug::OvertakenServed, 5, 60),
    (PlantedBug::DoubtServed, 47, 60),
    (PlantedBug::DoubtStored, 35, 60),
];

const LARGE_VALUES: &str = "large-values.yaml";
const SHORT_LEASES: &str = "transactions-with-short-leases.yaml";
const PROPOSALS: &str = "competing-proposals.yaml";
const PROPOSED_TRANSACTIONS: &str = "proposed-transactions.yaml";
const ORDERED_PIPELINES: &str = "ordered-pipelines.yaml";
const OUTDATED_OWNER: &str = "copy-from-an-outdated-owner.yaml";

/// The bugs that random faults rarely reveal, each with the file in `sim/scenarios` that does.
const SCENARIOS: &[(PlantedBug, &str)] = &[
    (PlantedBug::TombstonePurgedEarly, OUTDATED_OWNER),
    (PlantedBug::PromisedByAnyone, "updates-during-a-copy.yaml"),
    (PlantedBug::AnyConfiguration, "joins-during-a-pause.yaml"),
    (PlantedBug::ConfirmedPastPromise, "competing-executors.yaml"),
    (PlantedBug::OwnCopyFirst, PROPOSALS),
    (PlantedBug::BaseIgnored, PROPOSALS),
    (PlantedBug::TombstoneIgnored, PROPOSALS),
    (PlantedBug::ListIgnored, "missed-receipts.yaml"),
    (PlantedBug::UnconfirmedForgotten, "awaited-outcomes.yaml"),
    (PlantedBug::ProposalPastPromise, PROPOSALS),
    (PlantedBug::StagedCounted, LARGE_VALUES),
    (PlantedBug::BallotReused, LARGE_VALUES),
    (PlantedBug::CheckpointOutdated, "checkpoints-of-trees.yaml"),
    (PlantedBug::MarkUnreported, OUTDATED_OWNER),
    (PlantedBug::CutoffClaimed, "late-writes.yaml"),
    (PlantedBug::HintCounted, "late-writes.yaml"),
    (PlantedBug::SuccessorIsFull, "unsynced-successor.yaml"),
    (PlantedBug::MarksNotCopied, OUTDATED_OWNER),
    (PlantedBug::OutdatedKept, OUTDATED_OWNER),
    (PlantedBug::EvictionIgnored, "misses-in-a-full-cache.yaml"),
    (PlantedBug::IntentSuperseded, SHORT_LEASES),
    (PlantedBug::LockIgnored, SHORT_LEASES),
    (PlantedBug::LockTakenOver, SHORT_LEASES),
    (PlantedBug::ReadsNotCompared, PROPOSED_TRANSACTIONS),
    (PlantedBug::ReadsValidatedEarly, SHORT_LEASES),
    (PlantedBug::PendingIntentRead, "slow-resolving.yaml"),
    (PlantedBug::RollbackUndecided, SHORT_LEASES),
    (PlantedBug::NoRestart, "abandoned-intents.yaml"),
    (PlantedBug::NoSecondRead, PROPOSED_TRANSACTIONS),
    (PlantedBug::WritesUnordered, ORDERED_PIPELINES),
    (PlantedBug::MgetUnchecked, ORDERED_PIPELINES),
    (PlantedBug::FlushedInParts, PROPOSED_TRANSACTIONS),
    (PlantedBug::CommitUnconditional, PROPOSED_TRANSACTIONS),
    (PlantedBug::ResolveUnconditional, PROPOSED_TRANSACTIONS),
    (PlantedBug::DecisionReusedEarly, PROPOSED_TRANSACTIONS),
    (PlantedBug::RepliesNotStored, "empty-queues.yaml"),
    (PlantedBug::TokenIgnored, "fills-during-faults.yaml"),
    (
        PlantedBug::MessagesNotRepeated,
        "messages-during-faults.yaml",
    ),
    (
        PlantedBug::DecisionLostWithCoordinator,
        "lost-replica-set.yaml",
    ),
    (
        PlantedBug::PowerLossIgnored,
        "power-loss-in-a-partition.yaml",
    ),
    (PlantedBug::StaleLogUsed, "outdated-logs.yaml"),
];

/// The bugs that need another seed than that of their scenario.
const SCENARIO_SEEDS: &[(PlantedBug, u64)] = &[
    (PlantedBug::BallotReused, 2),
    (PlantedBug::CutoffClaimed, 6),
    (PlantedBug::PendingIntentRead, 1),
    (PlantedBug::IntentSuperseded, 2),
    (PlantedBug::ReadsNotCompared, 2),
    (PlantedBug::NoRestart, 3),
    (PlantedBug::ResolveUnconditional, 5),
    (PlantedBug::DecisionReusedEarly, 5),
];

/// The bugs that an incident reveals, each with the seed.
const INCIDENT_SEEDS: &[(PlantedBug, u64)] = &[
    (PlantedBug::ForeignRingWins, 0),
    (PlantedBug::FailedLogCounted, 2),
    (PlantedBug::LossesAccepted, 1),
    (PlantedBug::ForgetUnchecked, 0),
    (PlantedBug::HandoffIgnored, 2),
    (PlantedBug::EvictionsCopied, 5),
];

/// The options of the run that is known to reveal a bug. They do not plant it.
pub fn options(plant: PlantedBug) -> Option<Options> {
    if let Some(&(_, seed)) = INCIDENT_SEEDS.iter().find(|it| it.0 == plant) {
        return Some(Options::with_incident(seed, plant.incident().as_slice()));
    }
    if let Some((_, name)) = SCENARIOS.iter().find(|it| it.0 == plant) {
        let scenarios = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
        let mut scenario = read_file(&scenarios.join(name)).ok()?;
        scenario.seed = SCENARIO_SEEDS
            .iter()
            .find(|it| it.0 == plant)
            .map_or(scenario.seed, |it| it.1);
        return Some(scenario.options(String::new()));
    }
    if let Some(&(_, seed, seconds)) = WHOLE_RUNS.iter().find(|it| it.0 == plant) {
        let options = Options::of_seed(seed, Duration::from_secs(seconds));
        return Some(if plant.needs_local_reads() {
            options.with_local_reads()
        } else {
            options
        });
    }
    let case = CASES.iter().find(|it| it.plant == plant)?;
    let duration = Duration::from_secs(case.seconds);
    let mut options = match plant.needs_blackouts() {
        true => Options::with_blackouts(case.seed, duration),
        false => Options::of_seed(case.seed, duration),
    };
    (options.load.transactions, options.topology.lease_percent) = (0, None);
    options.load.collections = 0;
    if !plant.needs_references() {
        (options.topology.inline_bytes, options.load.appends) = (None, 0);
    }
    if plant.needs_scarcity() {
        options = options.scarce();
    }
    if !case.is_drawn {
        options.load.flushed = case.flushed;
        options.load.redis = case.redis;
        options.load.tracking_clients = case.tracking_clients;
    }
    if !case.faults.is_empty() {
        options.faults = case.faults.iter().copied().collect();
    }
    Some(options)
}
