//! Decides how long an owner keeps receipts and notes. Safety does not depend on it.
//!
//! Each origin regularly *confirms* a time: all its earlier writes have ended. An owner keeps what is newer than the oldest
//! confirmation, up to the time for which a write waits for its outcome.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use super::{RETENTION_MILLIS, Receipt};
use crate::version::Version;

/// Maximum number of origins. An owner ignores the confirmations of further ones.
const ORIGINS_MAX: usize = 4096;
/// An origin is *late* if its confirmation is this old, in milliseconds. Idle origins confirm every two seconds.
const LATE_MILLIS: u64 = 3_000;
/// Replaces `LATE_MILLIS` while a peer does not answer. A late origin recovers with a confirmation that is younger.
const PROMPT_MILLIS: u64 = 400;

/// The confirmations that an owner knows. All times are milliseconds of hybrid time.
#[derive(Debug)]
pub struct ReceiptRetention {
    timeout_millis: u64,
    /// By process id.
    origins: Mutex<BTreeMap<u64, Origin>>,
    /// The oldest confirmation of any origin, and of a late one. `u64::MAX` if there is none.
    unconfirmed_since: AtomicU64,
    late_since: AtomicU64,
}

#[derive(Default, Debug)]
struct Origin {
    confirmed: u64,
    heard: u64,
    is_late: bool,
}

impl Default for ReceiptRetention {
    fn default() -> Self {
        Self::new(RETENTION_MILLIS)
    }
}

impl ReceiptRetention {
    /// `timeout_millis` is the longest time for which a write waits for its outcome.
    pub const fn new(timeout_millis: u64) -> Self {
        Self {
            timeout_millis,
            origins: Mutex::new(BTreeMap::new()),
            unconfirmed_since: AtomicU64::new(u64::MAX),
            late_since: AtomicU64::new(u64::MAX),
        }
    }

    pub const fn timeout_millis(&self) -> u64 {
        self.timeout_millis
    }

    fn origins(&self) -> MutexGuard<'_, BTreeMap<u64, Origin>> {
        self.origins.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the writer of `up_to` has no open write below that version. It takes effect with [`Self::refresh`].
    pub fn confirm(&self, up_to: Version, now_millis: u64) {
        let mut origins = self.origins();
        if origins.len() < ORIGINS_MAX || origins.contains_key(&up_to.writer) {
            let origin = origins.entry(up_to.writer).or_default();
            (origin.confirmed, origin.heard) = (up_to.stamp.millis(), now_millis);
            origin.is_late &= origin.confirmed + PROMPT_MILLIS <= now_millis;
        }
    }

    /// Applies the confirmations, and forgets the origins that have been silent for the whole timeout.
    pub fn refresh(&self, now_millis: u64, has_silent_peer: bool) {
        let patience = match has_silent_peer {
            true => PROMPT_MILLIS,
            false => LATE_MILLIS,
        };
        let (mut unconfirmed, mut late) = (u64::MAX, u64::MAX);
        self.origins().retain(|_, origin| {
            let is_kept = origin.heard + self.timeout_millis + LATE_MILLIS > now_millis;
            if is_kept {
                origin.is_late |= origin.confirmed + patience <= now_millis;
                unconfirmed = unconfirmed.min(origin.confirmed);
                if origin.is_late {
                    late = late.min(origin.confirmed);
                }
            }
            is_kept
        });
        self.unconfirmed_since.store(unconfirmed, Relaxed);
        self.late_since.store(late, Relaxed);
    }

    /// The time of the oldest receipts and notes to keep.
    #[inline]
    pub fn kept_since(&self, now_millis: u64) -> u64 {
        let unconfirmed = self.unconfirmed_since.load(Relaxed);
        let awaited = unconfirmed.max(now_millis.saturating_sub(self.timeout_millis));
        awaited.min((now_millis + 1).saturating_sub(RETENTION_MILLIS))
    }

    #[inline]
    pub fn keeps(&self, version: Version, now_millis: u64) -> bool {
        version.stamp.millis() >= self.kept_since(now_millis)
    }

    /// The oldest confirmation of a late origin.
    #[inline]
    pub fn late_since(&self) -> Option<u64> {
        Some(self.late_since.load(Relaxed)).filter(|it| *it != u64::MAX)
    }

    /// Whether a late origin has not confirmed one of these receipts.
    pub fn is_any_awaited<'a>(&self, mut receipts: impl Iterator<Item = &'a Receipt>) -> bool {
        let origins = self.origins();
        receipts.any(|Receipt { id, .. }| {
            (origins.get(&id.writer))
                .is_some_and(|it| it.is_late && it.confirmed <= id.stamp.millis())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::Stamp;

    const fn at(millis: u64, writer: u64) -> Version {
        Version::new(Stamp::new(millis, 0), writer)
    }

    #[test]
    fn a_receipt_stays_until_its_confirmation_or_the_timeout() {
        let (retention, receipt) = (ReceiptRetention::new(30_000), at(1_100, 1));
        retention.confirm(at(1_000, 1), 1_000);
        retention.confirm(at(20_000, 2), 20_000);
        retention.refresh(20_000, false);
        assert!(retention.keeps(receipt, 31_100) && !retention.keeps(receipt, 31_101));
        assert_eq!(retention.late_since(), Some(1_000));

        retention.confirm(at(20_000, 1), 20_000);
        retention.refresh(20_000, false);
        assert!(!retention.keeps(receipt, 20_000) && retention.keeps(at(17_000, 1), 20_000));
        assert_eq!(retention.late_since(), None);
    }

    #[test]
    fn an_origin_that_stays_silent_is_forgotten() {
        let retention = ReceiptRetention::new(30_000);
        retention.confirm(at(1_000, 1), 1_000);
        retention.refresh(40_000, true);
        assert!(!retention.keeps(at(30_000, 2), 40_000));
    }
}
