//! Reads return only values that were written.
//!
//! **Violation**: a read at any consistency level, or an owner's *copy* (its record at the end of the history), has a
//! value that no request set for this key, or whose set started only after the value was observed. It is also a
//! violation if one version belongs to two different values, or to a value and a delete. If
//! `Promises::versions_are_final` is true, a value must not have a higher version than the one with which its set was
//! acknowledged.
//!
//! **Allowed**: a value may be visible with several versions up to the acknowledged one, because the coordinator
//! retries a set with a higher version if an owner holds a newer record. A set with an unknown outcome may have any
//! version. [`super::applied_once`] restricts both for quorum writes.
//! [`super::failed_means_failed`] reports reads that return the value of a failed set.

use super::{
    key_log::{KeyLog, Origin},
    verdict_builder::VerdictBuilder,
    words::time,
};
use crate::history::{Invariant::NoInvention, Operation, Response, StoredRecord, ValueId, Version};

/// A version, its value, and the operation that wrote or read it. The value is `None` for a delete.
type Content<'a> = (Version, Option<ValueId>, &'a Operation);

pub(super) fn check(log: &KeyLog<'_, '_>, verdict_builder: &mut VerdictBuilder<'_>) {
    let mut contents: Vec<Content<'_>> = Vec::new();
    for operation in &log.events.operations {
        match operation.answered().map(|answered| answered.answer) {
            Some(Response::Written { version, .. }) => {
                contents.push((version, operation.request.value(), operation));
            }
            Some(Response::Hit { value, version, .. }) => {
                let by_ns = log.case.cluster_events.over_ns(operation);
                let origin = log.origin(value, version, by_ns);
                if matches!(origin, Origin::Written) {
                    contents.push((version, Some(value), operation));
                } else {
                    let words = || log.case.words(operation);
                    report(
                        log,
                        origin,
                        (by_ns, Some(operation), &words),
                        verdict_builder,
                    );
                }
            }
            Some(Response::Miss { .. } | Response::Updated { .. }) | None => {}
        }
    }
    for copy in &log.events.copies {
        if let StoredRecord::Value { value, version } = copy.held {
            let words = || {
                let node = log.case.node(copy.node);
                format!("the copy of {value}, version {version}, at {node}")
            };
            let origin = log.origin(value, version, copy.at_ns);
            report(log, origin, (copy.at_ns, None, &words), verdict_builder);
        }
    }
    check_contents(log, contents, verdict_builder);
}

/// An observation of a value: its time, the read (`None` for an owner's copy), and its description.
type Observation<'a> = (u64, Option<&'a Operation>, &'a dyn Fn() -> String);

fn report(
    log: &KeyLog<'_, '_>,
    origin: Origin<'_>,
    (by_ns, read, words): Observation<'_>,
    verdict_builder: &mut VerdictBuilder<'_>,
) {
    let (set, reason) = match origin {
        Origin::Written | Origin::OnlyFailed(_) => return,
        Origin::NeverWritten => (None, "but no request ever set that value for this key"),
        Origin::OnlyLater(set) => (Some(set), "but its only set started later"),
        Origin::Acknowledged(set) => (
            Some(set),
            "but its set was acknowledged under a lower version",
        ),
    };
    let involved: Vec<&Operation> = [read, set].into_iter().flatten().collect();
    verdict_builder.add(log.key(), NoInvention, by_ns, &involved, || {
        let by = set.map_or(String::new(), |set| format!(": {}", log.case.words(set)));
        format!("{} shows a value, {reason}{by}", words())
    });
}

/// Checks that no version belongs to two different values, or to a value and a delete. Skips pairs of acknowledged
/// writes, because [`super::write_order`] reports them.
fn check_contents(
    log: &KeyLog<'_, '_>,
    mut contents: Vec<Content<'_>>,
    verdict_builder: &mut VerdictBuilder<'_>,
) {
    contents.sort_unstable_by_key(|(version, content, by)| (*version, *content, by.id));
    for [(version, one, first), (other_version, other, second)] in contents.array_windows() {
        let are_writes = first.request.is_write() && second.request.is_write();
        if version != other_version || one == other || are_writes {
            continue;
        }
        let at_ns = first.completed_ns.max(second.completed_ns);
        verdict_builder.add(log.key(), NoInvention, at_ns, &[first, second], || {
            let (first, second) = (first.id, second.id);
            format!(
                "version {version} has two different contents, in operations {first} and {second}, at {}",
                time(at_ns)
            )
        });
    }
}
