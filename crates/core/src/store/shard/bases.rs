//! Compares the copies of a shard with the bases of proposals.

use std::sync::Arc;

use super::{Shard, VersionOrder};
use crate::{
    receipts::ReceiptList,
    store::{Absence, Applied, Base, Lookup, NotPromised, entry::Probe},
    version::Version,
};

/// Origins repeat most requests within this time, in milliseconds.
const REPEAT_MILLIS: u64 = 1_000;

/// The result for a peer's proposal that must not be stored, or `None` if it may be.
pub(in crate::store) fn rejection(
    shard: &mut Shard,
    probe: &Probe<'_>,
    base: &Base,
    list: &ReceiptList,
    order: VersionOrder,
    now_millis: u64,
) -> Option<Applied> {
    match check_update(shard, probe, base, list.ballot, order, now_millis)
        .and_then(|()| check_receipts(shard, probe, list))
    {
        Ok(()) => {
            // A concurrent flush must notice the proposal, as it would a promise.
            shard.raise_promised(probe.position.slot(), list.ballot);
            None
        }
        Err(NotPromised::Newer(version)) => Some(Applied::Promised { version }),
        Err(NotPromised::Leased | NotPromised::Full | NotPromised::TombstonesFull) => {
            Some(Applied::Leased)
        }
    }
}

pub(in crate::store) fn check_update(
    shard: &mut Shard,
    probe: &Probe<'_>,
    base: &Base,
    ballot: Version,
    order: VersionOrder,
    now_millis: u64,
) -> Result<(), NotPromised> {
    match shard.leases.admit(probe, None, now_millis) {
        true => check_ballot(shard, probe, base, ballot, order, now_millis),
        false => Err(NotPromised::Leased),
    }
}

/// Checks that the shard would give a promise for the ballot, and that its answer would change neither the base nor its list.
pub(in crate::store) fn check_ballot(
    shard: &Shard,
    probe: &Probe<'_>,
    base: &Base,
    ballot: Version,
    order: VersionOrder,
    now_millis: u64,
) -> Result<(), NotPromised> {
    let found = compare(shard, probe, base, true, now_millis)?;
    if let Some(fresh) = shard
        .promise_of(probe)
        .filter(|it| it.keeps_out(ballot, now_millis))
    {
        return Err(NotPromised::Newer(fresh.version));
    }
    if let Some(version) = order.obstacle(ballot) {
        return Err(NotPromised::Newer(version));
    }
    // A forgotten list is not above the key's record, because each list arrives with its record or a newer one.
    let horizon = shard.horizon(probe.position.slot());
    let forgotten = match found {
        Err(Absence::Unsure(mark)) => Some(mark),
        found => horizon.min(found.map_or_else(Absence::version, Some)),
    };
    let list = shard.held_list_ballot(probe.position).max(forgotten);
    match list
        .filter(|it| *it > base.list)
        .or(horizon.filter(|it| *it >= ballot))
    {
        Some(version) => Err(NotPromised::Newer(version)),
        None => Ok(()),
    }
}

/// Checks that a proposal's list does not forget receipts that are fresh or that a late origin may need. A prepare round would
/// keep them. Safety does not depend on this.
pub(in crate::store) fn check_receipts(
    shard: &Shard,
    probe: &Probe<'_>,
    list: &ReceiptList,
) -> Result<(), NotPromised> {
    let fresh_since = list.ballot.stamp.millis().saturating_sub(REPEAT_MILLIS);
    let needed_since = fresh_since.min(shard.retention().late_since().unwrap_or(u64::MAX));
    if list.since.stamp.millis() < needed_since {
        return Ok(());
    }
    let is_forgotten = |held: &Arc<ReceiptList>| {
        held.ballot <= list.since
            && !held.is_unknown()
            && (held.ballot.stamp.millis() >= fresh_since
                || shard.retention().is_any_awaited(held.receipts.iter()))
    };
    match shard.list(probe.position, None).filter(is_forgotten) {
        Some(held) => Err(NotPromised::Newer(held.ballot)),
        None => Ok(()),
    }
}

/// Checks that the shard's copy confirms a base. Returns the version of its value, or what it knows instead.
pub(in crate::store) fn compare(
    shard: &Shard,
    probe: &Probe<'_>,
    base: &Base,
    is_changed: bool,
    now_millis: u64,
) -> Result<Result<Version, Absence>, NotPromised> {
    let found = match shard
        .blocked(probe)
        .unwrap_or_else(|| shard.peek_version(probe, now_millis))
    {
        Lookup::Hit(record) => Ok(record.version),
        Lookup::Miss(absence) => Err(absence),
        Lookup::Intent(_) => return Err(NotPromised::Leased),
        Lookup::InDoubt => return Err(NotPromised::Newer(Version::default())),
    };
    match base.known.is_confirmed_by(found, is_changed) {
        true => Ok(found),
        false => Err(NotPromised::Newer(
            found.unwrap_or_else(|it| it.version().unwrap_or_default()),
        )),
    }
}
