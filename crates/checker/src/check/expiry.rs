//! G6: no value is served more than 500 ms after its expiry.
//!
//! **Violation**: a read at any consistency level returned a value, although the read started more than 500 ms after
//! this value's expiry. It is also a violation if the remaining time to live in a reply ends more than 500 ms after the
//! expiry, for example because the time to live started again when the value was copied to another owner.
//!
//! The check counts the time to live of a set from its acknowledgement, or from the timestamp in the value's version if
//! that is earlier. It uses the timestamp only if the history can convert versions to times (`Clocks::epoch_millis`).
//!
//! **Excused**: the node that coordinated the set or the read had a clock error of more than `Clocks::bound_ns`, the
//! tolerance in the header of the history.
//!
//! **Not checked**: the check skips a value if its set has an unknown outcome and versions cannot be converted to
//! times. It also skips values with a default time to live that was not recorded. Early expiry is not a violation of
//! G6: [`super::durability`] reports the miss.

use super::{key_log::KeyLog, verdict_builder::VerdictBuilder, words::time};
use crate::history::{Invariant::Expiry, Operation, Response, ValueId, Version};

pub(super) fn check(log: &KeyLog<'_, '_>, verdict_builder: &mut VerdictBuilder<'_>) {
    let cluster_events = &log.case.cluster_events;
    for read in &log.events.operations {
        let Some(Response::Hit {
            value,
            version,
            expires_in_ns,
        }) = read.answered().map(|answered| answered.answer)
        else {
            continue;
        };
        let Some((set, last_ns)) = last_moment(log, value, version) else {
            continue;
        };
        let began_ns = read.invoked_ns.saturating_sub(cluster_events.apart_ns);
        let announced_ns = began_ns.saturating_add(expires_in_ns.unwrap_or_default());
        let is_excused = cluster_events.is_astray(read) || cluster_events.is_astray(set);
        if announced_ns <= last_ns || is_excused {
            continue;
        }
        let at_ns = read.completed_ns;
        verdict_builder.add(log.key(), Expiry, at_ns, &[set, read], || {
            let verb = if began_ns > last_ns {
                "serves".to_owned()
            } else {
                format!("returns a time to live until {} for", time(announced_ns))
            };
            format!(
                "{} {verb} the value of {}, which may be served until {} at most",
                log.case.words(read),
                log.case.words(set),
                time(last_ns)
            )
        });
    }
}

/// The set that wrote a value, and the latest time at which the value may be served. `None` if there is no such limit.
fn last_moment<'a>(
    log: &KeyLog<'a, '_>,
    value: ValueId,
    version: Version,
) -> Option<(&'a Operation, u64)> {
    let mut latest = None;
    for set in log.writers(value).filter(|set| !set.surely_had_no_effect()) {
        let expires_ns = log.case.cluster_events.expires_latest_ns(set, version)?;
        let last_ns = expires_ns.saturating_add(log.case.promises.expiry_margin_ns);
        if latest.is_none_or(|(_, other_ns)| other_ns < last_ns) {
            latest = Some((set, last_ns));
        }
    }
    latest
}
