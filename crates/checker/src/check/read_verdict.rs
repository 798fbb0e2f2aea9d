//! Classifies the result of each *covered* read, which is one that succeeded at QUORUM or ALL with as many owners as
//! this level requires.
//!
//! Each class of wrong results belongs to one invariant, so that a wrong read is reported only once: as a lost write
//! (G1), an undone delete (G3), a stale read (G4), or the effect of a failed delete (G7).
//!
//! The *expected* version is the highest one that covered operations wrote or returned before the read started. A read
//! is correct if it returns this version or a newer one. An older value is *resurrected* if an acknowledged delete has
//! a higher version than this value, and otherwise *stale*. If the expected version belongs to a value, a miss needs an
//! explanation. A miss can have a version too, such as that of a tombstone. The explanation depends on this version:
//!
//! - The miss has a higher version. If this is the version of an acknowledged delete, the delete explains the miss. If
//!   it is the version of an acknowledged set, the value of this set must have had time to expire. Otherwise, some
//!   other write may have had this version. That write must be a delete that had already started, or a set whose value
//!   had time to expire. Unless `Promises::versions_are_final` is true, the version may also be that of a mark, or of
//!   a tombstone that settled the key. The newest acknowledged write below it must then be a delete that had already
//!   started, or the miss needs the same explanation as one without a version.
//! - The miss has the expected version: the value must have had time to expire.
//! - The miss has a lower version or none, so the owners that responded no longer know the expected value. Then this
//!   value or a newer one must have had time to expire, or the tombstone of a newer delete must be old enough to have
//!   been purged.
//! - In all cases, an earlier eviction or the loss of too many owners' memory (such as two of three) explains the miss.

use super::{
    floors::ProvenVersion,
    key_log::{KeyLog, Origin},
    verdict::{Counts, DeviationReason},
};
use crate::history::{Invariant, Operation, Request, Response, StoredRecord, ValueId, Version};

/// The result of reading a key, and its time.
struct Observation {
    /// The value. `None` for a miss.
    value: Option<ValueId>,
    /// The newest version in the reply.
    version: Option<Version>,
    from_ns: u64,
    to_ns: u64,
}

#[derive(Clone, Copy)]
pub(super) enum ReadVerdict<'a> {
    /// No covered operation preceded the read, so there is no expected version to compare with.
    Unjudged,
    /// The read returned a value that cannot have been written. `no_invention` or `failed_means_failed` reports it.
    NotWritten,
    /// The read returned the expected version or a newer one.
    Fine,
    /// The read returned an older value or a miss, for a legal reason.
    Excused(DeviationReason),
    /// The read returned a value older than an acknowledged delete.
    Resurrected { delete: &'a Operation },
    /// The read returned a value that was acknowledged before all nodes lost their memory.
    Survived,
    /// The read returned a value older than the expected version.
    Stale { newer: ProvenVersion<'a> },
    /// The read returned a miss, although a set was acknowledged.
    Lost { set: &'a Operation },
    /// The read returned a miss, although an earlier read returned a value from a set that was not acknowledged.
    ///
    /// This violates monotonic reads (G4). It is not reported as a lost write (G1), because the newest acknowledged
    /// write, if there is one, is a delete or has a lower version than the miss.
    WentBack { known: ProvenVersion<'a> },
    /// The read returned a miss with a newer version that only a failed delete can have.
    DeletedByFailure { delete: &'a Operation },
}

pub(super) struct Verdicts<'a> {
    /// Every covered read.
    pub(super) reads: Vec<(&'a Operation, ReadVerdict<'a>)>,
    /// The time at which the owners' final records of the key were inspected, and the verdict on these records, judged
    /// as one read. `None` if the inspected owners do not intersect every write quorum.
    pub(super) copies: Option<(u64, ReadVerdict<'a>)>,
}

impl<'a> Verdicts<'a> {
    pub(super) fn of(log: &KeyLog<'a, '_>) -> Self {
        let covered = log.events.operations.iter().filter(|o| o.is_covered());
        let reads = covered.filter_map(|read| {
            let (value, version) = match read.answered()?.answer {
                Response::Written { .. } | Response::Updated { .. } => return None,
                Response::Hit { value, version, .. } => (Some(value), Some(version)),
                Response::Miss { version } => (None, version),
            };
            let seen = Observation {
                value,
                version,
                from_ns: read.invoked_ns,
                to_ns: log.case.cluster_events.over_ns(read),
            };
            let verdict = match value {
                Some(value) if has_survived(log, &seen, value) => ReadVerdict::Survived,
                Some(_) | None => judge(log, &seen),
            };
            Some((*read, verdict))
        });
        Self {
            reads: reads.collect(),
            copies: judge_copies(log),
        }
    }

    pub(super) fn count(&self, counts: &mut Counts) {
        for (_, verdict) in &self.reads {
            match verdict {
                ReadVerdict::Unjudged | ReadVerdict::NotWritten => {}
                ReadVerdict::Excused(reason) => *counts.excused.entry(*reason).or_default() += 1,
                ReadVerdict::Fine
                | ReadVerdict::Resurrected { .. }
                | ReadVerdict::Survived
                | ReadVerdict::Stale { .. }
                | ReadVerdict::Lost { .. }
                | ReadVerdict::WentBack { .. }
                | ReadVerdict::DeletedByFailure { .. } => counts.judged_reads += 1,
            }
        }
    }
}

/// Whether all nodes lost their memory after every set of a value was acknowledged, and before the read.
fn has_survived(log: &KeyLog<'_, '_>, seen: &Observation, value: ValueId) -> bool {
    let is_applied = |set: &&Operation| !set.surely_had_no_effect();
    let mut sets = log.writers(value).filter(is_applied).peekable();
    let is_wiped = |set: &Operation| {
        set.answered().is_some() && log.case.cluster_events.is_wiped(set, seen.from_ns)
    };
    log.case.promises.hold(Invariant::NoResurrection) && sets.peek().is_some() && sets.all(is_wiped)
}

/// Judges the newest *copy* (an owner's record at the end of the history) like a read, if the copies include at least
/// one from every write quorum.
fn judge_copies<'a>(log: &KeyLog<'a, '_>) -> Option<(u64, ReadVerdict<'a>)> {
    let copies = &log.events.copies;
    let cluster = &log.case.history.header.cluster;
    let owners = cluster.owners_in(cluster.nodes.len());
    let needed = (owners + 1).saturating_sub(cluster.write_quorum_of(owners));
    if copies.len() < usize::from(needed) {
        return None;
    }
    let newest = copies.iter().max_by_key(|copy| copy.held.version())?;
    let last_ns = copies.iter().map(|copy| copy.at_ns).max()?;
    let seen = Observation {
        value: match newest.held {
            StoredRecord::Value { value, .. } => Some(value),
            StoredRecord::Removed { .. } | StoredRecord::Nothing => None,
        },
        version: newest.held.version(),
        from_ns: copies.iter().map(|copy| copy.at_ns).min()?,
        to_ns: last_ns.saturating_add(log.case.cluster_events.apart_ns),
    };
    let verdict = match judge(log, &seen) {
        // If the owners hold only an older value, the expected value is missing, so judge the copies as a miss.
        ReadVerdict::Stale { .. } => judge_miss(log, &seen),
        other => other,
    };
    Some((last_ns, verdict))
}

/// Compares what was read with the expected version.
fn judge<'a>(log: &KeyLog<'a, '_>, seen: &Observation) -> ReadVerdict<'a> {
    match (seen.value, seen.version) {
        (Some(value), Some(version)) => judge_value(log, seen, value, version),
        (None, _) | (_, None) => judge_miss(log, seen),
    }
}

fn judge_value<'a>(
    log: &KeyLog<'a, '_>,
    seen: &Observation,
    value: ValueId,
    version: Version,
) -> ReadVerdict<'a> {
    if !matches!(log.origin(value, version, seen.to_ns), Origin::Written) {
        return ReadVerdict::NotWritten;
    }
    let Some(known) = log.covered.before(seen.from_ns) else {
        return ReadVerdict::Unjudged;
    };
    // A value that was stored again with a higher version must still not have been replaced in between.
    let replacing = log.acknowledged.before(seen.from_ns);
    let (version, known) = match (log.written_version(value), replacing) {
        (Some(own), Some(replacing)) if own < version.min(replacing.version) => (own, replacing),
        _ => (version, known),
    };
    if version >= known.version {
        return ReadVerdict::Fine;
    }
    let reason = |newer: &ProvenVersion<'_>| explain_value(log, seen.to_ns, value, newer);
    if log.case.promises.hold(Invariant::NoResurrection)
        && let Some(deleted) = log.deleted.before(seen.from_ns)
        && deleted.version > version
        && reason(&deleted).is_none()
    {
        return ReadVerdict::Resurrected { delete: deleted.by };
    }
    reason(&known).map_or(ReadVerdict::Stale { newer: known }, ReadVerdict::Excused)
}

/// The excuse for a read that returned `value` although an earlier covered operation wrote or returned the higher
/// version `newer`. `None` if there is no excuse.
fn explain_value(
    log: &KeyLog<'_, '_>,
    by_ns: u64,
    value: ValueId,
    newer: &ProvenVersion<'_>,
) -> Option<DeviationReason> {
    let (promises, cluster_events) = (log.case.promises, &log.case.cluster_events);
    if let Some(disruption) = log.disruption(newer.by, by_ns) {
        // A slot that lost too many owners starts empty. A value written after the loss is legal even if its version is
        // lower than that of `newer`.
        let is_new = || {
            log.writers(value)
                .any(|set| set.answered().is_none() || set.completed_ns > disruption.from_ns)
        };
        let disruptions = &cluster_events.disruptions;
        if disruption.reason != DeviationReason::Lost
            || !promises.lost_slot_starts_afresh
            || is_new()
            || disruptions.may_have_given_way(newer.by.invoked_ns, by_ns)
        {
            return Some(disruption.reason);
        }
    }
    if promises.gone_leaves_a_trace {
        return None;
    }
    if log.may_have_expired_above(newer.version, by_ns) {
        return Some(DeviationReason::Expired);
    }
    let may_be_evicted = cluster_events.may_be_evicted(by_ns);
    may_be_evicted.then_some(DeviationReason::Evicted)
}

fn judge_miss<'a>(log: &KeyLog<'a, '_>, seen: &Observation) -> ReadVerdict<'a> {
    let Some(known) = log.covered.before(seen.from_ns) else {
        return ReadVerdict::Unjudged;
    };
    let Some(known_value) = known.value else {
        return ReadVerdict::Fine;
    };
    let above = seen.version.filter(|version| *version > known.version);
    if let Some(reason) = explain_miss(log, seen, &known, known_value) {
        return ReadVerdict::Excused(reason);
    }
    let failed = log.failed_delete.filter(|d| d.invoked_ns <= seen.to_ns);
    match (failed, above, log.acknowledged.before(seen.from_ns)) {
        (Some(delete), Some(_), _) => ReadVerdict::DeletedByFailure { delete },
        // The miss has a higher version than the newest acknowledged write, so that write is not lost. The miss is
        // still wrong, because a covered read has already returned a value whose version is at least that of the miss.
        (_, None, Some(acknowledged)) if seen.version > Some(acknowledged.version) => {
            ReadVerdict::WentBack { known }
        }
        (_, _, Some(acknowledged)) if acknowledged.value.is_some() => ReadVerdict::Lost {
            set: acknowledged.by,
        },
        (_, _, Some(_) | None) => ReadVerdict::WentBack { known },
    }
}

/// The excuse for a miss although `known` proves that the key had a value. `None` if there is no excuse.
fn explain_miss(
    log: &KeyLog<'_, '_>,
    seen: &Observation,
    known: &ProvenVersion<'_>,
    known_value: ValueId,
) -> Option<DeviationReason> {
    let by_ns = seen.to_ns;
    let has_expired = |value| log.may_have_expired(value, by_ns);
    let above = seen.version.filter(|version| *version > known.version);
    // The owners may have dropped the tombstone or ghost of a later write.
    let forgotten = log.forgotten.by(by_ns);
    let is_forgotten = forgotten.is_some_and(|delete| delete.version > known.version);
    let is_expired = has_expired(known_value) || log.may_have_expired_above(known.version, by_ns);
    let is_begun_delete =
        |write: &Operation| write.request == Request::Delete && write.invoked_ns <= by_ns;
    let (is_deleted, may_have_expired) = match above {
        Some(version) => match log.acknowledged_as(version) {
            Some(write) => (
                is_begun_delete(write),
                write.request.value().is_some_and(has_expired),
            ),
            None => {
                let delete = log.deletes.by(by_ns);
                let may_be_restamped = !log.case.promises.versions_are_final;
                let follows_delete = log
                    .acknowledged_below(version)
                    .is_some_and(|(own, write)| own > known.version && is_begun_delete(write));
                (
                    delete.is_some_and(|delete| delete.version >= version)
                        || (may_be_restamped && (is_forgotten || follows_delete)),
                    log.may_have_expired_above(version, by_ns) || (may_be_restamped && is_expired),
                )
            }
        },
        None if seen.version == Some(known.version) => (false, has_expired(known_value)),
        None => (is_forgotten, is_expired),
    };
    if is_deleted {
        Some(DeviationReason::Deleted)
    } else if may_have_expired {
        Some(DeviationReason::Expired)
    } else if log.case.cluster_events.may_be_evicted(by_ns) {
        Some(DeviationReason::Evicted)
    } else {
        let disruption = log.disruption(known.by, by_ns);
        disruption.map(|disruption| disruption.reason)
    }
}
