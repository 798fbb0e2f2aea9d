//! G9: if a node has reported the outcome of a write as unknown, the write takes effect before the later operations of
//! this process on the key, or never. This applies if both require a quorum. The first such operation that succeeds is
//! the write's *witness*.
//!
//! **Violation**: the witness of a set replaced the value or did not find it, and a later covered read returned it. For
//! keys with atomic updates, [`super::linearizable`] checks all kinds of writes instead.
//!
//! **Excused**: too many owners have lost their memory since the write began. A miss proves nothing if the value may have
//! expired or been evicted.

use std::collections::{BTreeMap, BTreeSet};

use super::{key_log::KeyLog, verdict_builder::VerdictBuilder};
use crate::history::{Event, Invariant::Linearizable, Mark, Operation};

/// The writes that nodes must fence.
#[derive(Default)]
pub(super) struct Fences {
    writes: BTreeSet<u64>,
    /// The node and time of each start of a process.
    starts: BTreeSet<(u32, u64)>,
}

impl Fences {
    pub(super) fn of(marks: &[&Mark]) -> Self {
        let mut fences = Self::default();
        for mark in marks {
            match mark.event {
                Event::ReportedUnknown { operation } => fences.writes.insert(operation),
                Event::ProcessStart { node } => fences.starts.insert((node, mark.at_ns)),
                _ => continue,
            };
        }
        fences
    }
}

/// The witness of a write. `None` if the write is not fenced, or no operation proves that its fence is complete.
pub(super) fn witness<'a>(log: &KeyLog<'a, '_>, write: &Operation) -> Option<&'a Operation> {
    let (case, operations, node) = (log.case, &log.events.operations, write.node);
    if !(case.promises.writes_apply_once
        && write.requires_quorum()
        && case.fences.writes.contains(&write.id))
    {
        return None;
    }
    let later =
        operations.partition_point(|it| it.invoked_ns <= case.cluster_events.over_ns(write));
    let witness = operations[later..]
        .iter()
        .find(|it| it.node == node && it.requires_quorum() && it.is_covered())?;
    let period = (node, write.invoked_ns)..=(node, case.cluster_events.over_ns(witness));
    case.fences
        .starts
        .range(period)
        .next()
        .is_none()
        .then_some(witness)
}

pub(super) fn check(log: &KeyLog<'_, '_>, verdict_builder: &mut VerdictBuilder<'_>) {
    let (cluster_events, operations) = (&log.case.cluster_events, &log.events.operations);
    let excluded = operations.iter().filter_map(|set| {
        let (value, witness) = (set.request.value()?, witness(log, set)?);
        log.only_writer(value)?;
        let by_ns = cluster_events.over_ns(witness);
        let may_vanish = cluster_events.may_be_evicted(by_ns) || log.may_have_expired(value, by_ns);
        let is_absent =
            witness.request.is_write() || witness.found().map_or(!may_vanish, |it| it != value);
        is_absent.then_some((value, (*set, witness)))
    });
    let excluded = BTreeMap::from_iter(excluded);
    for read in operations.iter().filter(|it| it.is_covered()) {
        if let Some(&(set, witness)) = read.found().and_then(|value| excluded.get(&value))
            && read.invoked_ns > cluster_events.over_ns(witness)
            && !log.may_be_lost(set, cluster_events.over_ns(read))
        {
            verdict_builder.add(
                log.key(),
                Linearizable,
                read.completed_ns,
                &[set, witness, read],
                || {
                    let (set, witness) = (log.case.words(set), log.case.words(witness));
                    format!("{set} was not fenced: it took effect after {witness}")
                },
            );
        }
    }
}
