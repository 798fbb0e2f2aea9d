//! Decides when a local copy became stale. The decision uses only requests and their replies, never invalidations.
//!
//! A copy is stale from the end of any of these requests:
//!
//! - An acknowledged write with another result that began after the client had received the copy.
//! - An acknowledged write that began after the write of the copied value was acknowledged. This covers writes that are
//!   concurrent with the client's read.
//! - A read with another result that began after the client had received the copy. This covers concurrent writes,
//!   writes with an unknown outcome, expiry and lost slots.
//!
//! If nodes evict entries or drop ghosts, reads may alternate between results. Only the first rule applies then.

use std::time::Duration;

use crate::world::{Nanos, nanos};

/// Additional time for the invalidation of a value that may have expired. The clocks of the owners differ, and owners
/// remove expired values in the background.
pub(super) const EXPIRY_BOUND: Duration = Duration::from_secs(2);

/// A successful request, and the state of its key that it has read or written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Observation {
    pub(super) is_write: bool,
    /// `None` for a miss, a delete or a flush. No two writes of a key store the same number.
    pub(super) value: Option<i64>,
    pub(super) began: Nanos,
    pub(super) ended: Nanos,
}

/// The successful requests on one key.
pub(super) struct KeyLog {
    /// In the order in which they ended.
    observations: Vec<Observation>,
    /// Whether values of the key may have a time to live.
    expires: bool,
    /// Whether nodes keep all values, tombstones and ghosts.
    keeps_data: bool,
}

impl KeyLog {
    pub(super) const fn new(expires: bool, keeps_data: bool) -> Self {
        Self {
            observations: Vec::new(),
            expires,
            keeps_data,
        }
    }

    pub(super) fn push(&mut self, observation: Observation) {
        self.observations.push(observation);
    }

    /// The earliest time from which the result of the request `copy` is stale, and the request that proves it.
    ///
    /// `is_undone` tells whether a restore from a backup may have undone a request. Such a request proves nothing about a copy
    /// that was read after it.
    pub(super) fn stale_since(
        &self,
        copy: &Observation,
        is_undone: impl Fn(&Observation) -> bool,
    ) -> Option<(Nanos, Observation)> {
        let mut newest_first = self.observations.iter().rev();
        let source = copy.value.filter(|_| self.keeps_data);
        let source =
            source.and_then(|value| newest_first.find(|it| it.is_write && it.value == Some(value)));
        let written = source.map_or(copy.ended, |it| it.ended.min(copy.ended));
        let first = self.observations.partition_point(|it| it.ended < written);
        let others = self.observations[first..].iter();
        let others = others.filter(|it| it.ended >= copy.began || !is_undone(it));
        let proofs = others.filter(|it| it.value != copy.value).filter_map(|it| {
            let since = match (copy.value, it.value) {
                _ if it.is_write => (it.began > written).then_some(it.ended)?,
                _ if it.began <= copy.ended || !self.keeps_data => return None,
                // A value that has expired by the clock of one node may still be valid by the clock of another one.
                (None, _) if self.expires => return None,
                (_, None) if self.expires => it.ended + nanos(EXPIRY_BOUND),
                _ => it.ended,
            };
            Some((since.max(copy.ended), *it))
        });
        proofs.min_by_key(|(since, _)| *since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn write(value: Option<i64>, began: Nanos, ended: Nanos) -> Observation {
        Observation {
            is_write: true,
            value,
            began,
            ended,
        }
    }

    const fn read(value: Option<i64>, began: Nanos, ended: Nanos) -> Observation {
        Observation {
            is_write: false,
            ..write(value, began, ended)
        }
    }

    /// When a copy of `value` that was read from 20 to 30 is stale. The value 1 was written from 0 to 10.
    fn since(mut log: KeyLog, value: Option<i64>, other: Observation) -> Option<Nanos> {
        log.push(write(Some(1), 0, 10));
        log.push(other);
        log.stale_since(&read(value, 20, 30), |_| false)
            .map(|it| it.0)
    }

    #[test]
    fn only_a_request_that_is_certainly_later_makes_a_copy_stale() {
        for (value, other, expected) in [
            (Some(1), write(Some(2), 35, 40), Some(40)),
            (Some(1), write(None, 15, 40), Some(40)),
            (Some(1), write(Some(2), 5, 40), None),
            // The write of the value 3 has an unknown outcome.
            (Some(3), write(Some(2), 25, 40), None),
            (Some(3), write(Some(2), 35, 40), Some(40)),
            (None, write(Some(2), 25, 40), None),
            (None, write(Some(2), 35, 40), Some(40)),
            (None, write(None, 35, 40), None),
            (None, read(Some(2), 35, 40), Some(40)),
            (Some(1), read(None, 35, 40), Some(40)),
            (Some(1), read(Some(2), 25, 40), None),
            (Some(1), read(Some(1), 35, 40), None),
        ] {
            let log = KeyLog::new(false, true);
            assert_eq!(since(log, value, other), expected, "{value:?} {other:?}");
        }
    }

    #[test]
    fn expiry_and_eviction_weaken_the_proof_by_a_read() {
        let (expiring, evicting) = (|| KeyLog::new(true, true), || KeyLog::new(false, false));
        let late = Some(40 + nanos(EXPIRY_BOUND));
        assert_eq!(since(expiring(), Some(1), read(None, 35, 40)), late);
        assert_eq!(since(expiring(), None, read(Some(1), 35, 40)), None);
        assert_eq!(since(evicting(), None, read(Some(1), 35, 40)), None);
        assert_eq!(since(evicting(), None, write(Some(2), 35, 40)), Some(40));
    }
}
