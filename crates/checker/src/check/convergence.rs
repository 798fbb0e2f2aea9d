//! G2: after a heal, all owners of a key converge within 60 s. A *heal* is the moment from which a set of nodes is up
//! and connected again. A *copy* is the record that one owner holds of the key at the end of the history.
//!
//! **Violation**: 60 s or more after a heal, one of the connected owners holds an older version of the key than another
//! one. This applies only if, since the heal, no fault has started and no node has started, crashed, joined or left.
//!
//! **Excused**: an owner may hold no value if the newest value may have expired or been evicted, or if the newest
//! record is a tombstone that may have been purged or replaced by a mark. An owner that holds an older *value* is not
//! excused, unless `Promises::gone_leaves_a_trace` is false. If it is false, an owner forgets the version of an evicted
//! or expired value, and may then accept an older value again from another owner.
//!
//! **Not checked**: the check skips a key if it has no copies, or if they were not recorded at least 60 s after a heal.
//! It ignores copies on nodes that do not own the key. G2 applies only if at most 100 MiB of data differ between the
//! owners. The history does not show this amount, so the check requires convergence within 60 s for any amount.

use super::{Case, key_log::KeyLog, verdict_builder::VerdictBuilder, words::time};
use crate::history::{Event, Invariant::Convergence, OwnerCopy, StoredRecord, Version};

pub(super) fn check(log: &KeyLog<'_, '_>, verdict_builder: &mut VerdictBuilder<'_>) {
    let copies = &log.events.copies;
    let Some(first_ns) = copies.iter().map(|copy| copy.at_ns).min() else {
        return;
    };
    let Some((healed_ns, nodes)) = last_heal(log.case, first_ns) else {
        return;
    };
    if first_ns < healed_ns.saturating_add(log.case.promises.data_agrees_within_ns) {
        return;
    }
    let healed = || copies.iter().filter(|copy| nodes.contains(&copy.node));
    let Some(newest) = healed().max_by_key(|copy| copy.held.version()) else {
        return;
    };
    verdict_builder.counts.compared_keys += 1;
    let Some(version) = newest.held.version() else {
        return;
    };
    let Some(other) = healed().find(|copy| !agree(log, copy, newest, version)) else {
        return;
    };
    verdict_builder.add(log.key(), Convergence, other.at_ns, &[], || {
        format!(
            "{} after the heal {} holds {} and {} holds {}",
            time(other.at_ns - healed_ns),
            log.case.node(newest.node),
            words(newest.held),
            log.case.node(other.node),
            words(other.held)
        )
    });
}

/// The last heal before a time, with the nodes that it connected. `None` if a fault, start, crash, join or leave
/// followed it.
fn last_heal<'a>(case: &Case<'a>, before_ns: u64) -> Option<(u64, &'a [u32])> {
    let past = case
        .marks
        .iter()
        .rev()
        .filter(|mark| mark.at_ns <= before_ns);
    let last = past
        .copied()
        .find(|mark| ends_or_begins_peace(&mark.event))?;
    match &last.event {
        Event::Healed { nodes } => Some((last.at_ns, nodes)),
        _ => None,
    }
}

/// Whether an event starts (a heal) or ends (a fault, start, crash, join or leave) an interval in which nodes must
/// converge.
pub(super) const fn ends_or_begins_peace(event: &Event) -> bool {
    matches!(
        event,
        Event::Healed { .. }
            | Event::FaultBegin { .. }
            | Event::Crash { .. }
            | Event::Boot { .. }
            | Event::Join { .. }
            | Event::Leave { .. }
    )
}

/// Whether a copy is consistent with the newest copy, whose version is `version`.
fn agree(log: &KeyLog<'_, '_>, copy: &OwnerCopy, newest: &OwnerCopy, version: Version) -> bool {
    if copy.held == newest.held {
        return true;
    }
    let newer_may_have_expired = || log.may_have_expired_above(version, copy.at_ns);
    let may_have_expired = match newest.held {
        StoredRecord::Value { value, .. } => log.may_have_expired(value, copy.at_ns),
        // The newest copy does not say which value was removed. The difference between the copies is therefore excused
        // if any value with at least `version` may have expired.
        StoredRecord::Removed { .. } | StoredRecord::Nothing => {
            newer_may_have_expired() || log.may_be_expired_rewrite(version, copy.at_ns)
        }
    };
    let may_be_gone = may_have_expired || log.case.cluster_events.may_be_evicted(copy.at_ns);
    let may_be_forgotten = || {
        let forgotten = log.forgotten.by(copy.at_ns);
        // A mark also replaces a tombstone that no delete has written, such as one that has settled the key.
        let has_marks = log.case.history.header.tombstone_life_ns == Some(0);
        has_marks || forgotten.is_some_and(|delete| delete.version >= version)
    };
    let leaves_a_trace = log.case.promises.gone_leaves_a_trace;
    match (copy.held, newest.held) {
        // Equal versions agree here even if the values differ, because [`super::no_invention`] reports a version that
        // has two values.
        (StoredRecord::Value { .. }, StoredRecord::Value { .. })
            if copy.held.version() == Some(version) =>
        {
            true
        }
        // One owner has removed the expired value, and the other has not yet.
        (StoredRecord::Value { .. }, StoredRecord::Removed { .. })
            if copy.held.version() == Some(version) =>
        {
            may_be_gone
        }
        (StoredRecord::Value { .. }, _) => may_be_gone && !leaves_a_trace,
        (StoredRecord::Removed { .. } | StoredRecord::Nothing, StoredRecord::Removed { .. }) => {
            may_be_gone || may_be_forgotten()
        }
        (
            StoredRecord::Removed { .. } | StoredRecord::Nothing,
            StoredRecord::Value { .. } | StoredRecord::Nothing,
        ) => may_be_gone || (!leaves_a_trace && newer_may_have_expired()),
    }
}

fn words(held: StoredRecord) -> String {
    match held {
        StoredRecord::Value { value, version } => format!("{value}, version {version}"),
        StoredRecord::Removed { version } => format!("no value, version {version}"),
        StoredRecord::Nothing => "nothing".to_owned(),
    }
}
