//! The verdict on a run: what [`shard_cache_checker`] finds in its history, whether the run was complete, and the
//! figures that reports show.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use shard_cache_checker::{
    check::{UpdateCounts, check_describing},
    history::{Event, Invariant},
};

use crate::{
    PASSED, VACUOUS, VIOLATED,
    history::{FaultState, History, Operation, Purpose, ValueId},
    timings::Counts,
};

/// Kinds of illegal reads, see [`kind_of`].
pub(crate) const KINDS: [&str; 6] = [
    "lost",
    "resurrected",
    "stale",
    "invented",
    "went_back",
    "expired",
];

/// An illegal read: a read whose result violates a guarantee.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(crate) struct Violation {
    /// One of [`KINDS`].
    pub(crate) kind: &'static str,
    pub(crate) key: String,
    /// Index of the node that answered.
    pub(crate) node: usize,
    pub(crate) begun_us: u64,
    /// Whether the read was part of the final read of all keys.
    pub(crate) audit: bool,
    pub(crate) found: Option<String>,
}

/// Number of keys by result of the final read at one node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub(crate) struct ReadBack {
    /// Keys for which the read returned a legal value.
    pub(crate) present: usize,
    /// Keys for which the read returned a legal miss.
    pub(crate) absent: usize,
    pub(crate) illegal: usize,
    /// Keys for which every attempt to read failed.
    pub(crate) unread: usize,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
pub(crate) struct Verdict {
    pub(crate) keys: usize,
    /// Acknowledged writes.
    pub(crate) acked: usize,
    /// Acknowledged writes that started during a fault.
    pub(crate) acked_during: usize,
    /// Writes that were certainly not applied.
    pub(crate) failed: usize,
    /// Writes of unknown outcome.
    pub(crate) unknown: usize,
    pub(crate) violations: Vec<Violation>,
    /// For each kind of illegal read, the number of keys with such a read.
    pub(crate) keys_by_kind: BTreeMap<&'static str, usize>,
    /// One entry per node.
    pub(crate) read_back: Vec<ReadBack>,
    /// Entries that the nodes evicted.
    pub(crate) evicted: u64,
    /// Faults after which the nodes did not settle within the time allowed.
    pub(crate) unsettled: Vec<String>,
    /// `None` if the run did not include atomic updates.
    pub(crate) updates: Option<UpdateCounts>,
    /// Violations that are not about a read, and exceeded limits from the command line, such as `--known-within`.
    pub(crate) broken: Vec<String>,
    /// Why the run is inconclusive. Empty if it is conclusive.
    pub(crate) vacuous: Vec<String>,
}

impl Verdict {
    /// Number of keys with an illegal read of this kind.
    pub(crate) fn count(&self, kind: &str) -> usize {
        self.keys_by_kind.get(kind).copied().unwrap_or_default()
    }

    /// Whether a guarantee was violated.
    pub(crate) const fn is_violated(&self) -> bool {
        !self.violations.is_empty() || !self.unsettled.is_empty() || !self.broken.is_empty()
    }

    /// The exit code.
    pub(crate) const fn code(&self) -> u8 {
        if self.is_violated() {
            VIOLATED
        } else if self.vacuous.is_empty() {
            PASSED
        } else {
            VACUOUS
        }
    }

    /// Share of the acknowledged writes that started during a fault.
    pub(crate) fn during_share(&self) -> f64 {
        self.acked_during as f64 / self.acked.max(1) as f64
    }
}

/// Checks a history against all guarantees.
///
/// The run is inconclusive if it has fewer than `acked_min` acknowledged writes. It is also inconclusive if the share
/// of these writes that started during a fault is below `during_min`.
pub(crate) fn judge(history: &History, acked_min: usize, during_min: f64) -> Verdict {
    let recorded = &history.recorded;
    let promises = recorded.header.promises.clone().unwrap_or_default();
    let found = check_describing(recorded, &promises, u64::MAX);
    let operations: Vec<&Operation> = recorded.operations.iter().collect();
    let written = Counts::of(&operations);
    let mut verdict = Verdict {
        keys: found.counts.keys as usize,
        acked: written.acked,
        acked_during: found.counts.acknowledged_during_faults as usize,
        failed: written.failed,
        unknown: written.unknown,
        evicted: evicted(history),
        unsettled: faults_in(history, FaultState::Unsettled),
        updates: found.counts.recorded_updates,
        ..Verdict::default()
    };
    let by_id = |id: &u64| {
        let index = operations.binary_search_by_key(id, |it| it.id).ok()?;
        Some(operations[index])
    };
    let mut illegal = BTreeSet::new();
    let mut keys = BTreeSet::new();
    for violation in found.violations {
        let involved: Vec<&Operation> = violation.operations.iter().filter_map(by_id).collect();
        let read = involved.iter().rfind(|it| !it.request.is_write());
        if let Some(read) = read
            && let Some(kind) = kind_of(violation.invariant, read, involved[0])
        {
            illegal.insert(read.id);
            if keys.insert((kind, &read.key)) {
                *verdict.keys_by_kind.entry(kind).or_default() += 1;
            }
            let text = |id: ValueId| {
                let value = history.values.get(&id);
                value.cloned().unwrap_or_else(|| id.to_string())
            };
            verdict.violations.push(Violation {
                kind,
                key: read.key.clone(),
                node: read.node as usize,
                begun_us: read.begun_us(),
                audit: read.purpose == Some(Purpose::Audit),
                found: read.found().map(text),
            });
        } else if violation.invariant != Invariant::MembershipAgreement {
            // Violations of `MembershipAgreement` are left out. They mean that the nodes did not settle after a fault,
            // which `Verdict::unsettled` already lists.
            let key = violation.key.as_deref().unwrap_or("the lock");
            let what = format!("{}: {key}: {}", violation.invariant, violation.explanation);
            verdict.broken.push(what);
        }
    }
    verdict.read_back = read_back(history, &illegal, verdict.keys);
    verdict.vacuous = incomplete(history, &verdict, acked_min, during_min);
    let short = found.vacuous.iter();
    verdict
        .vacuous
        .extend(short.map(|it| format!("{} {}, {} are needed", it.have, it.what, it.need)));
    verdict
}

/// Classifies a read that violates `invariant` as one of `KINDS`. Returns `None` if the invariant is not about reads.
/// `before` is the operation that the read contradicts.
fn kind_of(invariant: Invariant, read: &Operation, before: &Operation) -> Option<&'static str> {
    let is_hit = read.found().is_some();
    Some(match invariant {
        Invariant::Durability => "lost",
        Invariant::NoResurrection => "resurrected",
        Invariant::ReadYourWrites if is_hit && before.request.is_write() => "stale",
        Invariant::ReadYourWrites => "went_back",
        Invariant::Expiry => "expired",
        Invariant::FailedMeansFailed if !is_hit => "lost",
        Invariant::NoInvention | Invariant::FailedMeansFailed => "invented",
        _ => return None,
    })
}

/// Counts the final reads by node. `illegal` has the ids of illegal reads.
fn read_back(history: &History, illegal: &BTreeSet<u64>, keys: usize) -> Vec<ReadBack> {
    let mut nodes = vec![ReadBack::default(); history.nodes().len()];
    for read in &history.recorded.operations {
        if read.purpose == Some(Purpose::Audit) && read.answered().is_some() {
            let node = &mut nodes[read.node as usize];
            let count = match read.found() {
                _ if illegal.contains(&read.id) => &mut node.illegal,
                Some(_) => &mut node.present,
                None => &mut node.absent,
            };
            *count += 1;
        }
    }
    for node in &mut nodes {
        node.unread = keys.saturating_sub(node.present + node.absent + node.illegal);
    }
    nodes
}

fn faults_in(history: &History, state: FaultState) -> Vec<String> {
    let marks = history.marks.iter().filter(|mark| mark.state == state);
    marks.map(|mark| mark.fault.clone()).collect()
}

/// Number of entries that all nodes evicted. A node's counter restarts at 0 with each boot id, so this adds up the
/// highest count of each boot id.
fn evicted(history: &History) -> u64 {
    let mut lives: BTreeMap<(u32, u64), u64> = BTreeMap::new();
    for mark in &history.recorded.marks {
        if let Event::Evictions {
            node,
            boot_id,
            total,
        } = mark.event
        {
            let most = lives.entry((node, boot_id)).or_default();
            *most = total.max(*most);
        }
    }
    lives.values().sum()
}

/// Reasons why the run is inconclusive even if no guarantee was violated, such as too few writes or failed final reads.
fn incomplete(
    history: &History,
    verdict: &Verdict,
    acked_min: usize,
    during_min: f64,
) -> Vec<String> {
    let (acked, evicted) = (verdict.acked, verdict.evicted);
    let [share, least] = [verdict.during_share(), during_min].map(|share| share * 100.0);
    // Nodes that have left cannot answer, so their unread keys do not count.
    let nodes = verdict.read_back.iter().enumerate();
    let staying = nodes.filter(|(index, _)| !history.left.contains(index));
    let unread: usize = staying.map(|(_, node)| node.unread).sum();
    let mut reasons = Vec::new();
    if acked < acked_min {
        reasons.push(format!(
            "{acked} writes were acknowledged, {acked_min} are required"
        ));
    }
    if share < least {
        reasons.push(format!(
            "{share:.1} % of them started during faults, {least:.1} % are required"
        ));
    }
    if verdict.keys == 0 {
        reasons.push("no key was read back at any node".to_owned());
    }
    if unread > 0 {
        reasons.push(format!("{unread} final reads failed"));
    }
    if evicted > 0 {
        reasons.push(format!(
            "{evicted} entries were evicted, so a missing key need not be a lost write: raise server.cache.capacity"
        ));
    }
    for fault in faults_in(history, FaultState::Failed) {
        reasons.push(format!("the command of fault {fault} failed"));
    }
    reasons
}

#[cfg(test)]
#[path = "verdict_tests.rs"]
mod tests;
