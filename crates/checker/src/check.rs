//! Checks a *history*, the recorded requests and events of a run, with one file per invariant.
//!
//! The comment at the top of each file says what violates the invariant, which events make such a result legal
//! (*excuse* it), and what the file does not check.
//!
//! The history contains the versions of writes, which determine their order. For a key without atomic updates, the
//! checks sort the operations once, and list the highest version that had been written or read by each time. Each read
//! or write is then checked by binary searches in such lists, so n operations take O(n log n) time. A key with atomic
//! updates instead needs a search for an order of its operations that explains all replies ([`linearizable`]). Of the
//! other checks per key, only [`convergence`] and [`no_silent_degrade`] apply to such a key.
//!
//! Three rules apply to every invariant:
//! - **A write with an unknown outcome may have been applied.** It may have any version and may take effect at any time
//!   after its start, or never. Any result that such a write can explain is legal. Once a covered read (see the next
//!   rule) has returned its value, later covered reads must return this value or a newer one. A fence
//!   limits this time (see [`fences`]).
//! - **Only covered operations restrict the results of later ones.** An operation is *covered* if it succeeded at
//!   QUORUM or ALL and was not *degraded* (answered by fewer owners than its level requires). If a write is not
//!   covered, later reads may or may not return its value. If a read is not covered, later reads may return an older
//!   value. After a covered read, later covered reads must not return an older value, even if the write was not
//!   covered. The reason is that a covered read stores the value on a write quorum before it responds.
//! - **Recorded times are inexact.** One operation precedes another only if it completed before the other started, by
//!   more than twice the maximum error of recorded times.
//!
//! A miss is legal if a delete, an expiry, an eviction or the loss of too many owners' memory (such as two of three)
//! may have caused it before the end of the read. A history does not say which keys were evicted, so one eviction
//! excuses every later miss. To test [`durability`], give the cluster enough memory. The report counts the excused
//! reads, so that you notice a run in which no read could have failed the check. [`Floors::judged_min`] makes such a
//! run inconclusive. It is the minimum number of covered reads that follow a covered operation on their key and need no
//! excuse.

mod applied_once;
mod bounded_resources;
mod cluster_events;
mod convergence;
mod disruptions;
mod durability;
mod expiry;
mod failed_means_failed;
mod fences;
mod floors;
mod key_log;
mod linearizable;
mod membership_agreement;
mod no_invention;
mod no_resurrection;
mod no_silent_degrade;
mod read_verdict;
mod read_your_writes;
mod slot_invariants;
#[cfg(test)]
mod tests;
mod vacuity;
mod verdict;
mod verdict_builder;
mod words;
mod write_order;

pub use self::verdict::{Counts, DeviationReason, Shortfall, UpdateCounts, Verdict, Violation};
use self::{
    cluster_events::ClusterEvents,
    fences::Fences,
    key_log::{KeyLog, keys},
    read_verdict::Verdicts,
    verdict_builder::VerdictBuilder,
};
pub use crate::history::{Floors, Guarantee, Invariant, Promises};
use crate::history::{History, Mark};

/// A history, and what the checks derive from it.
struct Case<'a> {
    history: &'a History,
    promises: &'a Promises,
    /// Sorted by time.
    marks: Vec<&'a Mark>,
    cluster_events: ClusterEvents,
    fences: Fences,
}

/// Maximum number of violations of one invariant that [`check`] describes. Further ones are only counted.
const DESCRIBED_MAX: u64 = 100;

/// Judges a history by the invariants and tolerances in `promises`. The result is deterministic.
pub fn check(history: &History, promises: &Promises) -> Verdict {
    check_describing(history, promises, DESCRIBED_MAX)
}

/// Like [`check`], but describes up to `described_max` violations of each invariant.
pub fn check_describing(history: &History, promises: &Promises, described_max: u64) -> Verdict {
    let mut marks: Vec<&Mark> = history.marks.iter().collect();
    marks.sort_by_key(|mark| mark.at_ns);
    let case = Case {
        history,
        promises,
        cluster_events: ClusterEvents::of(&history.header, promises, &marks),
        fences: Fences::of(&marks),
        marks,
    };
    let mut verdict_builder = VerdictBuilder::new(promises, described_max);
    for events in keys(history) {
        let log = KeyLog::new(&events, &case);
        log.count(&mut verdict_builder.counts);
        convergence::check(&log, &mut verdict_builder);
        no_silent_degrade::check(&log, &mut verdict_builder);
        if log.has_updates() {
            linearizable::check(&log, &mut verdict_builder);
            continue;
        }
        let verdicts = Verdicts::of(&log);
        verdicts.count(&mut verdict_builder.counts);
        no_invention::check(&log, &mut verdict_builder);
        durability::check(&log, &verdicts, &mut verdict_builder);
        no_resurrection::check(&log, &verdicts, &mut verdict_builder);
        read_your_writes::check(&log, &verdicts, &mut verdict_builder);
        write_order::check(&log, &mut verdict_builder);
        applied_once::check(&log, &mut verdict_builder);
        fences::check(&log, &mut verdict_builder);
        expiry::check(&log, &mut verdict_builder);
        failed_means_failed::check(&log, &verdicts, &mut verdict_builder);
    }
    linearizable::counters::check(&case, &mut verdict_builder);
    bounded_resources::check(&case, &mut verdict_builder);
    membership_agreement::check(&case, &mut verdict_builder);
    slot_invariants::check(&case, &mut verdict_builder);
    vacuity::count(&case, &mut verdict_builder.counts);
    verdict_builder.into_verdict(&promises.floors)
}
