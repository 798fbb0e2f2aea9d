//! Leases. While a transaction holds the lease of a key, the owner refuses all other updates and writes of this key.
//!
//! Leases only prevent conflicts. No guarantee depends on them, so they expire, and they are not copied to new owners.
//! Each request of a holder renews all its leases in the shard, so a large transaction needs no messages to keep them.
//!
//! A transaction that has lost earlier attempts also *claims* its keys. The owner then refuses the leases of younger
//! transactions. The oldest one thus gets all its keys, although it holds none while it waits.

use std::collections::BTreeMap;

use super::database_leases::DatabaseLeases;
use crate::{
    store::{
        entry::{Position, Probe},
        lease_times::{CLAIM_MILLIS, GRANTED_MILLIS_MAX, YIELD_TO_WRITE_MILLIS},
    },
    version::{Stamp, Version},
};

/// Maximum number of leases per shard, and of claims. Further ones are granted, but not recorded.
const LEASES_MAX: usize = 1 << 17;

/// One attempt of a transaction, as the holder of leases.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Holder {
    /// A version that the coordinator has created for the attempt.
    pub id: Version,
    /// How long its leases last after its last request, in milliseconds. 0 in a release that only ends reservations.
    pub millis: u32,
    /// If the transaction has lost earlier attempts, the raw stamp of the first one. Otherwise 0.
    pub waiting_since: u64,
}

impl Holder {
    /// The first attempt of a transaction that has lost attempts.
    fn age(self) -> Option<Version> {
        (self.waiting_since > 0)
            .then(|| Version::new(Stamp::from_raw(self.waiting_since), self.id.writer))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Held,
    /// It is held, and the owner has refused an update or a plain write because of it.
    Awaited,
    /// It was released while a write waited. This ends at the given hybrid time in milliseconds.
    Yielded(u64),
}

/// The oldest transaction that waits for a key.
#[derive(Clone, Copy, Debug)]
struct Claim {
    /// Its first attempt.
    age: Version,
    /// When the claim ends, in hybrid milliseconds.
    until_millis: u64,
}

/// The leases of one shard.
#[derive(Default, Debug)]
pub(in crate::store) struct Leases {
    keys: BTreeMap<Position, (Holder, State)>,
    claims: BTreeMap<Position, Claim>,
    /// They override claims. A transaction that already has the lease of a key can complete its rounds.
    pub(in crate::store) databases: DatabaseLeases,
    /// When the leases of each holder expire, in hybrid milliseconds.
    until_millis: BTreeMap<Version, u64>,
    /// The time of the last request for a leased key.
    now_millis: u64,
}

impl Leases {
    /// Grants or extends a lease. Returns `false` if it is refused.
    pub(in crate::store) fn acquire(
        &mut self,
        probe: &Probe<'_>,
        holder: Holder,
        now_millis: u64,
    ) -> bool {
        let (position, millis) = (probe.position, holder.millis.min(GRANTED_MILLIS_MAX));
        self.until_millis
            .insert(holder.id, now_millis + u64::from(millis));
        if let Some(age) = holder.age()
            && self
                .claimant(position, now_millis)
                .is_none_or(|oldest| age <= oldest)
            && self.claims.len() < LEASES_MAX
        {
            let until_millis = now_millis + CLAIM_MILLIS;
            self.claims.insert(position, Claim { age, until_millis });
        }
        let is_free = self.is_free(probe, holder, now_millis);
        if is_free && self.keys.len() < LEASES_MAX {
            self.keys.entry(position).or_insert((holder, State::Held));
        }
        is_free
    }

    /// Whether the holder has the lease of a key, or would get it.
    pub(in crate::store) fn is_free(
        &mut self,
        probe: &Probe<'_>,
        holder: Holder,
        now_millis: u64,
    ) -> bool {
        let database_holder = self.databases.holder(probe.bytes, now_millis);
        match self.find(probe.position, now_millis) {
            Some((_, State::Yielded(_))) => false,
            Some((other, _)) => other.id == holder.id,
            None if database_holder.is_some() => database_holder == Some(holder.id),
            None => self
                .claimant(probe.position, now_millis)
                .is_none_or(|oldest| holder.age().is_some_and(|it| it <= oldest)),
        }
    }

    /// The age of the transaction that claims a key.
    fn claimant(&self, position: Position, now_millis: u64) -> Option<Version> {
        let claim = self.claims.get(&position)?;
        (now_millis < claim.until_millis).then_some(claim.age)
    }

    fn end_claim(&mut self, position: Position, writer: u64) {
        if self
            .claims
            .get(&position)
            .is_some_and(|it| it.age.writer == writer)
        {
            self.claims.remove(&position);
        }
    }

    /// Ends a lease. Returns `false` if `holder` does not hold it. Also ends the claim of a transaction that no longer waits.
    pub(in crate::store) fn release(
        &mut self,
        position: Position,
        holder: Holder,
        now_millis: u64,
    ) -> bool {
        if holder.millis > 0 && holder.age().is_none() {
            self.end_claim(position, holder.id.writer);
        }
        match self.find(position, now_millis) {
            Some((it, State::Held)) if it.id == holder.id => drop(self.keys.remove(&position)),
            Some((it, state @ State::Awaited)) if it.id == holder.id => {
                *state = State::Yielded(now_millis + YIELD_TO_WRITE_MILLIS)
            }
            _ => return false,
        }
        true
    }

    /// Notes that a key has a new record other than an intent. If that resolves the holder's intent, its lease and its claim end.
    /// If a write has waited for the key, the next transaction may follow.
    #[inline]
    pub(super) fn note_stored(&mut self, position: Position, version: Version) {
        if !self.keys.is_empty() {
            self.end_by(position, version);
        }
    }

    #[inline(never)]
    fn end_by(&mut self, position: Position, version: Version) {
        let Some(&(holder, state)) = self.keys.get(&position) else {
            return;
        };
        if matches!(state, State::Yielded(_)) {
            self.keys.remove(&position);
        } else if holder.id.writer == version.writer && holder.id < version {
            let done = Holder {
                waiting_since: 0,
                ..holder
            };
            self.release(position, done, self.now_millis.max(version.stamp.millis()));
        }
    }

    /// Whether an update or a plain write of the key may start. `holder` is set if the update belongs to a transaction.
    #[inline]
    pub(in crate::store) fn admit(
        &mut self,
        probe: &Probe<'_>,
        holder: Option<Version>,
        now_millis: u64,
    ) -> bool {
        self.keys.is_empty() && self.databases.is_empty()
            || self.admit_if_leased(probe, holder, now_millis)
    }

    #[inline(never)]
    fn admit_if_leased(
        &mut self,
        probe: &Probe<'_>,
        holder: Option<Version>,
        now_millis: u64,
    ) -> bool {
        match self.find(probe.position, now_millis) {
            // This try can still fail at another owner.
            Some((_, State::Yielded(_))) => {}
            Some((other, state)) if Some(other.id) != holder => {
                *state = State::Awaited;
                return false;
            }
            Some(_) | None => {}
        }
        // A commit on the single-owner path can start again, so the lease of its key does not exempt it.
        let database_holder = self.databases.holder(probe.bytes, now_millis);
        database_holder.is_none() || database_holder == holder
    }

    /// Tells the database leases that a key gets a record or a lock.
    #[inline]
    pub(super) fn note_phantom(&mut self, probe: &Probe<'_>) {
        if !self.databases.is_empty() {
            let key_holder = self.keys.get(&probe.position).map(|it| it.0.id);
            self.databases.note(probe, key_holder);
        }
    }

    /// Removes expired leases and claims.
    pub(super) fn expire(&mut self, now_millis: u64) {
        self.databases.expire(now_millis);
        self.claims
            .retain(|_, claim| now_millis < claim.until_millis);
        let (holders, until_millis) = (self.until_millis.len(), &mut self.until_millis);
        until_millis.retain(|_, until| *until > now_millis);
        if until_millis.len() < holders {
            self.keys
                .retain(|_, (holder, _)| until_millis.contains_key(&holder.id));
        }
    }

    /// The lease of a key. Removes it if it has expired.
    fn find(&mut self, position: Position, now_millis: u64) -> Option<&mut (Holder, State)> {
        let until_millis = match self.keys.get(&position)? {
            (_, State::Yielded(until_millis)) => Some(until_millis),
            (holder, _) => self.until_millis.get(&holder.id),
        };
        self.now_millis = self.now_millis.max(now_millis);
        if until_millis.is_none_or(|until| *until <= now_millis) {
            self.keys.remove(&position);
        }
        self.keys.get_mut(&position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &Probe<'_> = &Probe {
        position: Position(1),
        bytes: b"key",
    };

    #[test]
    fn the_oldest_waiting_transaction_gets_a_released_key() {
        let holder = |writer, waiting_since| Holder {
            id: Version::new(Stamp::new(9, 0), writer),
            millis: 200,
            waiting_since,
        };
        let (first, old, young, new, key) =
            (holder(1, 0), holder(2, 5), holder(3, 6), holder(4, 0), KEY);
        let released = || {
            let mut leases = Leases::default();
            assert!(
                leases.acquire(key, first, 0)
                    && !leases.acquire(key, young, 0)
                    && !leases.acquire(key, old, 0)
            );
            assert!(leases.release(key.position, first, 1));
            leases
        };
        let mut leases = released();
        assert!(
            !leases.acquire(key, new, 2)
                && !leases.acquire(key, young, 2)
                && leases.acquire(key, old, 2)
        );
        assert!(released().acquire(key, new, CLAIM_MILLIS));
    }

    #[test]
    fn a_waiting_update_precedes_the_next_transaction_of_any_node() {
        let [first, second] = [1, 2].map(|writer| Holder {
            id: Version::new(Stamp::new(0, 0), writer),
            millis: 200,
            waiting_since: 0,
        });
        let key = KEY;
        let yielded = || {
            let mut leases = Leases::default();
            assert!(leases.acquire(key, first, 0) && !leases.admit(key, None, 0));
            assert!(!leases.acquire(key, second, 0) && leases.release(key.position, first, 0));
            leases
        };
        let mut leases = yielded();
        assert!(!leases.acquire(key, second, 7));
        assert!(leases.admit(key, None, 8) && !leases.acquire(key, second, 8));
        leases.note_stored(key.position, Version::new(Stamp::new(9, 0), 3));
        assert!(leases.acquire(key, second, 9));
        assert!(yielded().acquire(key, second, YIELD_TO_WRITE_MILLIS));
    }
}
