//! Redis transactions: EXEC succeeds only if no watched key has changed since WATCH.
//!
//! **Violation**: a change with the condition [`Condition::UnchangedSinceNs`] was applied, although another change of
//! the key started after WATCH (the time in this condition) and was acknowledged before EXEC was sent. This check is
//! separate because the search for a linearizable order misses the violation if the key has been changed back to its
//! old value.
//!
//! **Excused**: the check skips transactions after a possible eviction, because an owner that has evicted the key may
//! no longer be able to tell that it changed after WATCH.

use super::Interval;
use crate::{
    check::{key_log::KeyLog, verdict_builder::VerdictBuilder},
    history::{Change, Condition, Invariant::Linearizable, Operation, Request, Response},
};

pub(super) fn check(
    log: &KeyLog<'_, '_>,
    interval: &Interval,
    verdict_builder: &mut VerdictBuilder<'_>,
) {
    let (cluster_events, operations) = (&log.case.cluster_events, &log.events.operations);
    for exec in operations.iter().copied() {
        let Some(since_ns) = watched_since(exec) else {
            continue;
        };
        let over_ns = cluster_events.over_ns(exec);
        let is_within = since_ns >= interval.from_ns && over_ns < interval.to_ns;
        if !is_within || cluster_events.may_be_evicted(over_ns) {
            continue;
        }
        let after_ns = since_ns.saturating_add(cluster_events.apart_ns);
        let first = operations.partition_point(|it| it.invoked_ns <= after_ns);
        let is_between = |it: &&Operation| {
            cluster_events.over_ns(it) < exec.invoked_ns && has_changed_the_key(it)
        };
        let Some(change) = operations[first..].iter().copied().find(is_between) else {
            continue;
        };
        verdict_builder.add(
            log.key(),
            Linearizable,
            exec.completed_ns,
            &[change, exec],
            || {
                format!(
                    "the transaction of {} succeeded although {} had changed the key since WATCH",
                    log.case.words(exec),
                    log.case.words(change)
                )
            },
        );
    }
}

/// When the client watched the key, if the operation belongs to a transaction that succeeded.
fn watched_since(operation: &Operation) -> Option<u64> {
    match (operation.request, operation.answered()?.answer) {
        (
            Request::Update {
                condition: Some(Condition::UnchangedSinceNs(since_ns)),
                ..
            },
            Response::Updated {
                is_applied: true, ..
            },
        ) => Some(since_ns),
        _ => None,
    }
}

/// Whether the operation has certainly changed the key. A delete changes nothing if there is no value.
fn has_changed_the_key(operation: &Operation) -> bool {
    let answer = operation.answered().map(|answered| answered.answer);
    operation.is_covered()
        && match (operation.request, answer) {
            (
                Request::Update { change, .. },
                Some(Response::Updated {
                    is_applied, length, ..
                }),
            ) => is_applied && (change != Change::Delete || length > 0),
            (request, Some(Response::Written { replaced, .. })) => {
                request.value().is_some() || replaced == Some(true)
            }
            _ => false,
        }
}
