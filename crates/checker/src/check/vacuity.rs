//! Detects histories in which too little happened for a verdict.

use super::{
    Case,
    verdict::{Counts, Shortfall, UpdateCounts},
};
use crate::history::{Event, Floors};

/// Counts faults, and operations during faults.
pub(super) fn count(case: &Case<'_>, counts: &mut Counts) {
    let (faults, windows) = fault_windows(case);
    counts.faults = faults;
    for operation in &case.history.operations {
        let before = windows.partition_point(|(from, _)| *from <= operation.invoked_ns);
        let window = before.checked_sub(1).and_then(|at| windows.get(at));
        if window.is_some_and(|(_, to)| operation.invoked_ns < *to) {
            counts.during_faults += 1;
            let is_acknowledged = operation.written_version().is_some();
            counts.acknowledged_during_faults += u64::from(is_acknowledged);
        }
    }
}

/// The number of faults, and the intervals with at least one active fault, merged and sorted.
fn fault_windows(case: &Case<'_>) -> (u64, Vec<(u64, u64)>) {
    let mut faults = 0;
    let mut working: Vec<&str> = Vec::new();
    let mut windows: Vec<(u64, u64)> = Vec::new();
    for mark in &case.marks {
        match &mark.event {
            Event::FaultBegin { fault, .. } => {
                faults += 1;
                if working.is_empty() {
                    windows.push((mark.at_ns, u64::MAX));
                }
                working.push(fault);
            }
            Event::FaultEnd { fault } => {
                working.retain(|other| *other != fault.as_str());
                if working.is_empty()
                    && let Some(window) = windows.last_mut()
                {
                    window.1 = window.1.min(mark.at_ns);
                }
            }
            _ => {}
        }
    }
    (faults, windows)
}

/// The minimum counts for a run with atomic updates, each as its description, the actual count, and the minimum.
fn update_floors(counts: &UpdateCounts) -> [(&'static str, u64, u64); 5] {
    let read = counts.counters - counts.unread;
    let floors = [
        ("acknowledged additions", counts.added, 200),
        ("acquisitions of the lock", counts.taken, 10),
        ("acquisitions of an expired lock", counts.taken_over, 2),
        ("writes rejected for an old token", counts.refused, 1),
        ("counters read at every node", read, counts.counters),
    ];
    floors.map(|(what, have, need)| (what, have as u64, need as u64))
}

/// All counts below their minimum.
pub(super) fn shortfalls(counts: &Counts, floors: &Floors) -> Vec<Shortfall> {
    let pairs = [
        ("operations", counts.operations, floors.operations_min),
        (
            "acknowledged writes",
            counts.acknowledged,
            floors.acknowledged_min,
        ),
        ("reads that found a value", counts.hits, floors.hits_min),
        (
            "reads checked for staleness",
            counts.judged_reads,
            floors.judged_min,
        ),
        ("faults", counts.faults, floors.faults_min),
        (
            "operations during faults",
            counts.during_faults,
            floors.during_faults_min,
        ),
        (
            "keys compared after a heal",
            counts.compared_keys,
            floors.compared_min,
        ),
    ];
    let of_updates = counts.recorded_updates.iter().flat_map(update_floors);
    let short = pairs.into_iter().chain(of_updates);
    short
        .filter(|(_, have, need)| have < need)
        .map(|(what, have, need)| Shortfall { what, have, need })
        .collect()
}
