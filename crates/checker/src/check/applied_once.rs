//! G9 for keys without atomic updates: a set that requires a quorum takes effect at most once.
//!
//! **Violation**: a covered read returned the value with a lower version than the reply to the set reported. It is also a
//! violation if covered reads returned the value with two versions, and another value with a version between them.
//!
//! **Excused**: too many owners have lost their memory since the set began.
//!
//! **Not checked**: deletes, and values that several sets wrote, because a read does not identify such a write.

use std::collections::BTreeMap;

use super::{key_log::KeyLog, verdict_builder::VerdictBuilder};
use crate::history::{Invariant::Linearizable, Operation};

pub(super) fn check(log: &KeyLog<'_, '_>, verdict_builder: &mut VerdictBuilder<'_>) {
    let covered = log.events.operations.iter().filter(|it| it.is_covered());
    let mut hits =
        Vec::from_iter(covered.filter_map(|it| Some((it.seen_version()?, it.found()?, *it))));
    hits.sort_by_key(|(version, ..)| *version);
    hits.dedup_by_key(|(version, ..)| *version);
    hits.dedup_by_key(|(_, value, _)| *value);
    let mut first_reads = BTreeMap::new();
    for (place, &(version, value, read)) in hits.iter().enumerate() {
        let Some(set) = log.only_writer(value).filter(|it| !log.may_repeat(it)) else {
            continue;
        };
        let proof: &[&Operation] = match first_reads.insert(value, read) {
            Some(first) => &[set, first, hits[place - 1].2, read],
            None if set.written_version() > Some(version) => &[set, read],
            None => continue,
        };
        let ends = proof.iter().map(|it| log.case.cluster_events.over_ns(it));
        let at_ns = ends.max().unwrap_or_default();
        if proof.iter().any(|it| log.may_be_lost(it, at_ns)) {
            continue;
        }
        verdict_builder.add(log.key(), Linearizable, at_ns, proof, || {
            let (set, read) = (log.case.words(set), log.case.words(read));
            format!("{set} took effect with two versions, as {read} shows")
        });
    }
}
