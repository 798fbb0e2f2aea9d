//! The result of checking a history. An operation is *covered* if it succeeded at QUORUM or ALL and was not degraded
//! (answered by fewer owners than its level requires).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::history::{Guarantee, Invariant};

/// A legal reason for a read that deviates from the expected result.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename = "Excuse", rename_all = "snake_case")]
pub enum DeviationReason {
    Deleted,
    Expired,
    Evicted,
    /// Too many owners (such as two of three) lost their memory before all slots were settled again.
    Lost,
    /// The owners changed, and `Promises::owners_change_safely` is false.
    OwnersChanged,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub struct Violation {
    pub invariant: Invariant,
    /// Time at which the violation is first visible.
    pub at_ns: u64,
    pub key: Option<String>,
    /// Ids of the relevant operations, in the order of the explanation.
    pub operations: Vec<u64>,
    pub promise: Guarantee,
    /// What happened, in one sentence.
    pub explanation: String,
}

/// A count below its minimum. The history is then *vacuous*: too little happened for a verdict.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Shortfall {
    pub what: &'static str,
    pub have: u64,
    pub need: u64,
}

/// Counts of the chaos tool's atomic updates ([`crate::history::Updates`]): additions to counters, and the use of one
/// lock that protects a resource with fencing tokens.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct UpdateCounts {
    pub counters: usize,
    /// Acknowledged additions.
    pub added: usize,
    /// Additions that certainly had no effect.
    pub failed: usize,
    /// Additions of unknown outcome.
    pub unknown: usize,
    /// Counters that were not read at every node after the run.
    pub unread: usize,
    /// Acquisitions of the lock.
    pub taken: usize,
    /// Acquisitions of a lock that had expired, which means that the previous holder had not released it.
    pub taken_over: usize,
    /// Writes to the protected resource.
    pub guarded: usize,
    /// Writes that the resource rejected because it had seen a higher token.
    pub refused: usize,
}

/// What a history contains, and how much of it was judged.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Counts {
    pub operations: u64,
    /// Keys with at least one operation.
    pub keys: u64,
    pub ok: u64,
    /// Operations that certainly had no effect.
    pub failed: u64,
    /// Operations of unknown outcome.
    pub unknown: u64,
    /// Acknowledged writes, at any level.
    pub acknowledged: u64,
    /// Writes that were acknowledged at QUORUM or ALL and were not degraded.
    pub covered_writes: u64,
    /// Reads that found a value.
    pub hits: u64,
    pub misses: u64,
    /// Covered reads that started after a covered operation on the key, so that the checker could compare their result
    /// with that operation's version. Reads in `excused` do not count.
    pub judged_reads: u64,
    /// Atomic updates that got a successful reply, whether or not their condition was met.
    pub updates: u64,
    /// Keys with atomic updates whose operations were all checked for linearizability.
    pub ordered_keys: u64,
    /// Keys with atomic updates that were checked for linearizability only in part or not at all, because the search
    /// for an order of their operations reached its step limit.
    pub unordered_keys: u64,
    /// Reads that returned a miss or an older value for a legal reason, by reason.
    pub excused: BTreeMap<DeviationReason, u64>,
    /// Keys whose copies on the owners were compared after the faults had ended.
    pub compared_keys: u64,
    pub faults: u64,
    /// Operations that started while a fault was active.
    pub during_faults: u64,
    /// Acknowledged writes that started while a fault was active.
    pub acknowledged_during_faults: u64,
    /// Counts of the chaos tool's updates to its counters and its lock. `None` if the run had no such updates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recorded_updates: Option<UpdateCounts>,
    /// Number of violations of each invariant, including those that `Verdict::violations` omits.
    pub violations: BTreeMap<Invariant, u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Verdict {
    /// The first violations of each invariant, sorted by invariant and then by time.
    pub violations: Vec<Violation>,
    /// Why the history is vacuous. Empty if it is not.
    pub vacuous: Vec<Shortfall>,
    pub counts: Counts,
}

impl Verdict {
    pub fn is_violated(&self) -> bool {
        !self.violations.is_empty()
    }

    /// Whether too little happened for a verdict.
    pub fn is_vacuous(&self) -> bool {
        !self.vacuous.is_empty()
    }

    pub fn count(&self, invariant: Invariant) -> u64 {
        self.counts
            .violations
            .get(&invariant)
            .copied()
            .unwrap_or_default()
    }
}
