//! G7: a request that is reported as FAILED had no effect.
//!
//! **Violation**: a read at any consistency level, or an owner's record at the end of the history, has a value although
//! every set of this value has the outcome FAILED. It is also a violation if only a delete with the outcome FAILED can
//! explain a miss. This second rule applies only to reads at QUORUM or ALL that as many owners answered as the level
//! requires. The miss must also have a higher version than the newest value that earlier QUORUM or ALL operations wrote
//! or returned. (A miss has a version if it comes from a tombstone, for example.)
//!
//! **Not checked**: the check ignores operations with the outcome UNKNOWN, because they may take effect at any later
//! time, or never. A miss without a higher version counts as a lost value (G1), not as the effect of a failed delete.

use super::{
    key_log::{KeyLog, Origin},
    read_verdict::{ReadVerdict, Verdicts},
    verdict_builder::VerdictBuilder,
    words::time,
};
use crate::history::{Invariant::FailedMeansFailed, Operation, Response, StoredRecord};

pub(super) fn check(
    log: &KeyLog<'_, '_>,
    verdicts: &Verdicts<'_>,
    verdict_builder: &mut VerdictBuilder<'_>,
) {
    let mut report = |at_ns, operations: &[&Operation], seen: &dyn Fn() -> String| {
        verdict_builder.add(log.key(), FailedMeansFailed, at_ns, operations, || {
            let (seen, failed) = (seen(), log.case.words(operations[0]));
            format!("{seen} shows the effect of {failed}, which was reported as failed")
        });
    };
    for read in &log.events.operations {
        if let Some(answered) = read.answered()
            && let Response::Hit { value, version, .. } = answered.answer
            && let by_ns = log.case.cluster_events.over_ns(read)
            && let Origin::OnlyFailed(set) = log.origin(value, version, by_ns)
        {
            report(read.completed_ns, &[set, read], &|| log.case.words(read));
        }
    }
    for copy in &log.events.copies {
        if let StoredRecord::Value { value, version } = copy.held
            && let Origin::OnlyFailed(set) = log.origin(value, version, copy.at_ns)
        {
            report(copy.at_ns, &[set], &|| {
                let node = log.case.node(copy.node);
                format!("the copy at {node} at {}", time(copy.at_ns))
            });
        }
    }
    for (read, verdict) in &verdicts.reads {
        if let ReadVerdict::DeletedByFailure { delete } = verdict {
            report(read.completed_ns, &[delete, read], &|| log.case.words(read));
        }
    }
}
