//! G5: a write that starts after another was acknowledged gets a higher version.
//!
//! An operation is *covered* if it succeeded at QUORUM or ALL and was not degraded (answered by fewer owners than its
//! level requires).
//!
//! **Violation**: the version of a covered write is not above that of a covered write or read that completed before the
//! write started. (A version that a covered read returned counts like an acknowledged one, because the read stored it
//! on a write quorum.) Two acknowledged writes at any level with the same version are a violation as well.
//!
//! **Excused**: too many owners (such as two of three) lost their memory, and with it the earlier version. Their slot
//! then starts empty, and later versions may be lower. If nodes forget the versions of removed values
//! (`Promises::gone_leaves_a_trace` is false), the eviction or expiry of the earlier value is also an excuse.
//!
//! **Allowed**: writes that are not covered may have a lower version than earlier writes. Concurrent writes may have
//! their versions in either order.

use super::{floors::ProvenVersion, key_log::KeyLog, verdict_builder::VerdictBuilder};
use crate::history::{Invariant::WriteOrder, Operation};

pub(super) fn check(log: &KeyLog<'_, '_>, verdict_builder: &mut VerdictBuilder<'_>) {
    for (version, write) in log.by_version() {
        if !write.is_covered() {
            continue;
        }
        let Some(known) = log.covered.before(write.invoked_ns) else {
            continue;
        };
        if known.version < *version || is_excused(log, &known, write) {
            continue;
        }
        let (at_ns, operations) = (write.completed_ns, &[known.by, *write]);
        verdict_builder.add(log.key(), WriteOrder, at_ns, operations, || {
            format!(
                "{} is not above {}, which completed before it started",
                log.case.words(write),
                log.case.words(known.by)
            )
        });
    }
    for [(version, one), (other_version, other)] in log.by_version().array_windows() {
        // If one covered write completed before the other started, the loop above has already checked their versions.
        let is_ordered = one.is_covered()
            && other.is_covered()
            && log.case.cluster_events.over_ns(one) < other.invoked_ns;
        if version == other_version && !is_ordered {
            let at_ns = other.completed_ns;
            verdict_builder.add(log.key(), WriteOrder, at_ns, &[one, other], || {
                let (one, other) = (log.case.words(one), log.case.words(other));
                format!("{one} and {other} have the same version")
            });
        }
    }
}

fn is_excused(log: &KeyLog<'_, '_>, known: &ProvenVersion<'_>, write: &Operation) -> bool {
    let cluster_events = &log.case.cluster_events;
    let by_ns = cluster_events.over_ns(write);
    let may_be_gone =
        || cluster_events.may_be_evicted(by_ns) || log.may_have_expired_above(known.version, by_ns);
    log.disruption(known.by, by_ns).is_some()
        || (!log.case.promises.gone_leaves_a_trace && may_be_gone())
}
