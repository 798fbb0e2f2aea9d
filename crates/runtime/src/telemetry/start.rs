//! The labels of the metric that says how a node started from its data directory.

use super::labels::LabelSet;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StartOutcome {
    Stopped,
    Crashed,
    Successor,
    Backup,
    First,
    Missing,
    Damaged,
    Incomplete,
    Stale,
    NotMember,
    OtherRing,
}

/// Each outcome with the values of the labels `memory` and `reason`, and its explanation. In the order of the enum.
const OUTCOMES: [(StartOutcome, &str, &str, &str); 11] = [
    (
        StartOutcome::Stopped,
        "same",
        "stopped",
        "it had stopped gracefully",
    ),
    (
        StartOutcome::Crashed,
        "same",
        "crashed",
        "its process had ended",
    ),
    (
        StartOutcome::Successor,
        "successor",
        "power_loss",
        "its machine had rebooted",
    ),
    (
        StartOutcome::Backup,
        "successor",
        "backup",
        "the cluster is restored from backups",
    ),
    (
        StartOutcome::First,
        "new",
        "first",
        "no node has used the directory",
    ),
    (
        StartOutcome::Missing,
        "new",
        "missing",
        "the log was deleted",
    ),
    (
        StartOutcome::Damaged,
        "new",
        "damaged",
        "the log is unreadable",
    ),
    (
        StartOutcome::Incomplete,
        "new",
        "incomplete",
        "the log lacks some slots",
    ),
    (
        StartOutcome::Stale,
        "new",
        "stale",
        "other nodes know of later writes than the log has",
    ),
    (
        StartOutcome::NotMember,
        "new",
        "not_member",
        "the ring does not list the log's boot id",
    ),
    (
        StartOutcome::OtherRing,
        "new",
        "other_ring",
        "the cluster has formed another ring",
    ),
];

impl StartOutcome {
    /// The values of the labels `memory` and `reason`, and a clause that explains the outcome.
    pub const fn describe(self) -> (&'static str, &'static str, &'static str) {
        let (_, memory, reason, explanation) = OUTCOMES[self as usize];
        (memory, reason, explanation)
    }
}

impl LabelSet for StartOutcome {
    fn all() -> Vec<Self> {
        OUTCOMES.map(|it| it.0).to_vec()
    }

    fn index(self) -> usize {
        self as usize
    }

    fn pairs(self) -> Vec<(&'static str, &'static str)> {
        let (memory, reason, _) = self.describe();
        vec![("memory", memory), ("reason", reason)]
    }
}
