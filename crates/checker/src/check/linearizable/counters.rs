//! G9 (atomic updates are linearizable) for the counters and the lock that the chaos tool records in [`Updates`].
//!
//! The tool does not record the times of the additions, so these checks test the conditions below instead of searching
//! for a linearizable order.
//!
//! **Violations**:
//! - Two additions of 1 to a counter returned the same sum.
//! - The final value of a counter is below the highest returned sum, or below the number of acknowledged additions.
//! - The final value of a counter is above the number of additions that may have been applied, or differs between
//!   nodes.
//! - A client acquired the lock with a fencing token that is not higher than that of an earlier acquisition.
//! - The resource that the lock protects accepted a lower token after a higher one.
//! - The resource rejected a client that still held the lock, which proves that two clients held it at the same time.
//!
//! **Excused**: if any node may have evicted an entry, all of these checks are skipped. An evicted counter starts again
//! at 0, and an evicted lock is free.

use std::collections::BTreeSet;

use crate::{
    check::{Case, verdict::UpdateCounts, verdict_builder::VerdictBuilder},
    history::{Contest, Counter, Invariant::Linearizable, Updates},
};

pub(in crate::check) fn check(case: &Case<'_>, verdict_builder: &mut VerdictBuilder<'_>) {
    let Some(updates) = &case.history.updates else {
        return;
    };
    verdict_builder.counts.recorded_updates = Some(count(updates));
    if case.cluster_events.evicted_since_ns.is_some() {
        return;
    }
    let operations = case.history.operations.iter();
    let end_ns = operations.map(|operation| operation.completed_ns).max();
    let end_ns = end_ns.unwrap_or_default();
    let mut report = |key, what| verdict_builder.add(key, Linearizable, end_ns, &[], || what);
    for counter in &updates.counters {
        if let Some(what) = check_counter(counter) {
            report(Some(&*counter.key), what);
        }
    }
    for what in check_lock(&updates.lock) {
        report(None, what);
    }
}

fn check_counter(counter: &Counter) -> Option<String> {
    let Counter { sums, unknown, .. } = counter;
    let distinct: BTreeSet<i64> = sums.iter().copied().collect();
    let added = sums.len() as i64;
    let least = distinct.last().map_or(0, |highest| added.max(*highest));
    let most = added + *unknown as i64;
    let found: BTreeSet<&str> = counter
        .read
        .iter()
        .flat_map(|it| it.found.as_deref())
        .collect();
    // A counter does not exist until the first addition.
    let is_possible = |found: &&str| match *found {
        "" => least == 0,
        sum => sum.parse().is_ok_and(|sum| (least..=most).contains(&sum)),
    };
    let is_right = distinct.len() == sums.len()
        && least <= most
        && found.len() <= 1
        && found.iter().all(is_possible);
    (!is_right).then(|| {
        format!(
            "{added} additions were acknowledged with {} different sums up to {least}, {unknown} have an unknown outcome, and \
             nodes return {found:?} in the end",
            distinct.len()
        )
    })
}

fn check_lock(lock: &Contest) -> Vec<String> {
    let Contest { takings, writes } = lock;
    let mut broken = Vec::new();
    for later in takings {
        let before = takings
            .iter()
            .filter(|taking| taking.answered_us < later.asked_us);
        if let Some(highest) = before.map(|taking| taking.token).max()
            && later.token <= highest
        {
            let token = later.token;
            broken.push(format!(
                "the lock was acquired with token {token} after it had been acquired with {highest}"
            ));
        }
    }
    let mut highest = 0;
    for write in writes {
        if write.taken && write.token < highest {
            broken.push(format!(
                "a write with token {} was accepted after one with {highest}",
                write.token
            ));
        }
        if write.held && !write.taken {
            broken.push(format!(
                "a client held the lock with token {} after another had used {highest}",
                write.token
            ));
        }
        highest = highest.max(write.token);
    }
    broken
}

fn count(updates: &Updates) -> UpdateCounts {
    let Updates { counters, lock } = updates;
    let is_unread = |counter: &Counter| {
        counter.read.is_empty() || counter.read.iter().any(|read| read.found.is_none())
    };
    let mut takings: Vec<_> = lock.takings.iter().collect();
    takings.sort_by_key(|taking| taking.token);
    UpdateCounts {
        counters: counters.len(),
        added: counters.iter().map(|counter| counter.sums.len()).sum(),
        failed: counters.iter().map(|counter| counter.failed).sum(),
        unknown: counters.iter().map(|counter| counter.unknown).sum(),
        unread: counters.iter().filter(|counter| is_unread(counter)).count(),
        taken: takings.len(),
        taken_over: takings.windows(2).filter(|pair| !pair[0].released).count(),
        guarded: lock.writes.len(),
        refused: lock.writes.iter().filter(|write| !write.taken).count(),
    }
}
