//! Counts how often nodes took code paths that are rare in production. A run tests these paths only if its faults cause
//! them.

use std::collections::BTreeMap;

use shard_cache_node::telemetry::{
    BreakerState, HedgeOutcome, HintDropReason, Metrics, RepairMode, ReplicaOp, ReplicaOutcome,
    StartOutcome, WalSource,
};

/// Names of the paths that nodes must take in a sweep (a series of runs with different seeds) with `--gate`. [`of`]
/// defines the names.
pub const GATED: [&str; 6] = [
    "re-stamp",
    "write-back",
    "hint overflow",
    "configuration mismatch",
    "breaker opened",
    "fetch",
];
/// Minimum number of times that nodes must take each of the [`GATED`] paths in a sweep.
pub const FLOOR: u64 = 100;

/// The path on which a node finds an intent without a decision record.
pub(crate) const OUTCOME_LOST: &str = "outcome lost";

/// The gated paths that were taken too rarely, with their counts.
pub fn too_rare(taken: &BTreeMap<&'static str, u64>) -> Vec<(&'static str, u64)> {
    let counted = GATED.map(|name| (name, taken.get(name).copied().unwrap_or_default()));
    counted
        .into_iter()
        .filter(|(_, count)| *count < FLOOR)
        .collect()
}

/// How often a node has taken each rare path since it started.
pub fn of(metrics: &Metrics) -> Vec<(&'static str, u64)> {
    let answers = |outcome: ReplicaOutcome| {
        let peers = &metrics.peers;
        peers.total(ReplicaOp::Read, outcome) + peers.total(ReplicaOp::Write, outcome)
    };
    let start = |outcome| metrics.persistence_start.get(outcome).get().unsigned_abs();
    let written = &metrics.persistence_written_bytes;
    let optional = [
        ("read by a permit", metrics.local_reads.get()),
        ("reader invalidated", metrics.reader_invalidations.get()),
        ("reader revoked", metrics.permit_revocations.get()),
        ("intent resolved", metrics.intents_resolved.get()),
        (OUTCOME_LOST, metrics.transaction_outcomes_lost.get()),
        ("start after a stop", start(StartOutcome::Stopped)),
        ("start after a crash", start(StartOutcome::Crashed)),
        ("start as a successor", start(StartOutcome::Successor)),
        ("slot recovered", metrics.slots_recovered.get()),
        ("stale directory", start(StartOutcome::Stale)),
        ("damaged directory", start(StartOutcome::Damaged)),
        (
            "KiB of checkpoints",
            written.get(WalSource::Checkpoint).get() >> 10,
        ),
    ];
    let mut paths = vec![
        ("re-stamp", metrics.restamps.get()),
        (
            "write-back",
            metrics.read_repairs.get(RepairMode::Blocking).get(),
        ),
        ("hint written", metrics.hints_written.get()),
        ("hint delivered", metrics.hints_replayed.get()),
        (
            "hint overflow",
            metrics.hints_dropped.get(HintDropReason::Overflow).get(),
        ),
        (
            "configuration mismatch",
            answers(ReplicaOutcome::WrongConfig),
        ),
        ("too late at the replica", answers(ReplicaOutcome::Expired)),
        (
            "breaker opened",
            metrics.breaker_transitions.get(BreakerState::Open).get(),
        ),
        ("hedge sent", metrics.hedges.get(HedgeOutcome::Sent).get()),
        ("clock refused", metrics.hlc_rejected.get()),
        ("record pulled", metrics.pulled_records.get()),
        (
            "key settled",
            metrics.reads_settled.get() + metrics.promises_settled.get(),
        ),
        ("round of marks", metrics.mark_rounds.get()),
        ("key settled by repair", metrics.repair_settled.get()),
        ("fetch", metrics.fetches.get()),
        ("fetch failed", metrics.fetches_failed.get()),
    ];
    paths.extend(optional.into_iter().filter(|(_, count)| *count > 0));
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_below_the_floor_is_named_and_one_on_it_is_not() {
        let mut taken: BTreeMap<_, _> = GATED.map(|name| (name, FLOOR)).into();
        assert_eq!(too_rare(&taken), vec![]);
        taken.insert("write-back", FLOOR - 1);
        taken.remove("re-stamp");
        assert_eq!(
            too_rare(&taken),
            vec![("re-stamp", 0), ("write-back", FLOOR - 1)]
        );
    }

    #[test]
    fn every_gated_path_is_counted() {
        let counted: Vec<_> = of(&Metrics::default())
            .into_iter()
            .map(|(name, _)| name)
            .collect();
        assert!(
            GATED.iter().all(|name| counted.contains(name)),
            "{counted:?}"
        );
    }
}
