//! Leases. While a transaction holds the lease of a key, the owner refuses all other updates and writes of this key.
//!
//! Leases only prevent conflicts. No guarantee depends on them, so they expire, and they are not copied to new owners.
//! Each request of a holder renews all its leases in the shard, so a large transaction needs no messages to keep them.

use std::collections::BTreeMap;

use crate::{store::entry::Position, version::Version};

/// How long the leases of a holder without intents last, in milliseconds.
const PER_KEY_MILLIS: u32 = 500;
/// No lease lasts longer after the last request of its holder, in milliseconds.
const MILLIS_MAX: u32 = 60_000;
/// If others have waited for a lease, the node that releases it cannot take it again for this time. Otherwise a node
/// with a queue of transactions would never let others use the key.
const YIELD_MILLIS: u64 = 4;
/// If an update or a plain write has waited, no node gets the lease until the key has a new record, for at most this time.
/// Otherwise the transactions of several nodes would pass the lease on between two of its tries.
const YIELD_TO_WRITE_MILLIS: u64 = 20;
/// Maximum number of leases per shard. Further leases are granted, but not recorded.
const LEASES_MAX: usize = 1 << 17;

/// One attempt of a transaction, as the holder of leases.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Holder {
    /// A version that the coordinator has created for the attempt.
    pub id: Version,
    /// How long its leases last after its last request, in milliseconds. 0 for a transaction that stores its keys one by
    /// one, as in a cluster with older members. Its leases do not stop plain writes.
    pub millis: u32,
}

impl Holder {
    pub const fn uses_intents(self) -> bool {
        self.millis > 0
    }
}

/// The kind of request that waits for a lease to end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Waiter {
    Transaction,
    /// An update or a plain write.
    Write,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Held,
    /// It is held, and the owner has refused another request because of it.
    Awaited(Waiter),
    /// It was released while others waited. This ends at the given hybrid time in milliseconds.
    Yielded(Waiter, u64),
}

/// The leases of one shard.
#[derive(Default, Debug)]
pub(in crate::store) struct Leases {
    keys: BTreeMap<Position, (Holder, State)>,
    /// When the leases of each holder expire, in hybrid milliseconds.
    until_millis: BTreeMap<Version, u64>,
    /// The time of the last request for a leased key.
    now_millis: u64,
}

impl Leases {
    /// Grants or extends a lease. Returns `false` if it is refused.
    pub(in crate::store) fn acquire(
        &mut self,
        position: Position,
        holder: Holder,
        now_millis: u64,
    ) -> bool {
        let millis = match holder.millis {
            0 => PER_KEY_MILLIS,
            millis => millis.min(MILLIS_MAX),
        };
        self.until_millis
            .insert(holder.id, now_millis + u64::from(millis));
        match self.find(position, now_millis) {
            Some((other, State::Yielded(waiter, _)))
                if *waiter == Waiter::Write || other.id.writer == holder.id.writer =>
            {
                return false;
            }
            Some((other, State::Held | State::Awaited(_))) if other.id == holder.id => {}
            Some((_, State::Awaited(_))) => return false,
            Some((_, state @ State::Held)) => {
                *state = State::Awaited(Waiter::Transaction);
                return false;
            }
            Some(yielded) => *yielded = (holder, State::Held),
            None => {
                if self.keys.len() < LEASES_MAX {
                    self.keys.insert(position, (holder, State::Held));
                }
            }
        }
        true
    }

    /// Ends a lease. Returns `false` if `holder` does not hold it.
    pub(in crate::store) fn release(
        &mut self,
        position: Position,
        holder: Version,
        now_millis: u64,
    ) -> bool {
        match self.find(position, now_millis) {
            Some((it, State::Held)) if it.id == holder => drop(self.keys.remove(&position)),
            Some((it, state @ State::Awaited(Waiter::Transaction))) if it.id == holder => {
                *state = State::Yielded(Waiter::Transaction, now_millis + YIELD_MILLIS)
            }
            Some((it, state @ State::Awaited(Waiter::Write))) if it.id == holder => {
                *state = State::Yielded(Waiter::Write, now_millis + YIELD_TO_WRITE_MILLIS)
            }
            _ => return false,
        }
        true
    }

    /// Notes that a key has a new record other than an intent. If that resolves the holder's intent, its lease ends. If a
    /// write has waited for the key, the next transaction may follow.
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
        if matches!(state, State::Yielded(Waiter::Write, _)) {
            self.keys.remove(&position);
        } else if holder.uses_intents() && holder.id.writer == version.writer && holder.id < version
        {
            self.release(
                position,
                holder.id,
                self.now_millis.max(version.stamp.millis()),
            );
        }
    }

    /// Whether an update of the key may start. `holder` is set if the update belongs to a transaction.
    #[inline]
    pub(in crate::store) fn admit(
        &mut self,
        position: Position,
        holder: Option<Version>,
        now_millis: u64,
    ) -> bool {
        self.keys.is_empty() || self.admit_if(position, now_millis, &|it| Some(it.id) == holder)
    }

    /// Whether a client's Set or Delete may change the key.
    #[inline]
    pub(in crate::store) fn admit_write(&mut self, position: Position, now_millis: u64) -> bool {
        self.keys.is_empty() || self.admit_if(position, now_millis, &|it| !it.uses_intents())
    }

    #[inline(never)]
    fn admit_if(
        &mut self,
        position: Position,
        now_millis: u64,
        permits: &dyn Fn(Holder) -> bool,
    ) -> bool {
        match self.find(position, now_millis) {
            // This try can still fail at another owner.
            Some((_, State::Yielded(Waiter::Write, _))) => {}
            Some((_, State::Yielded(..))) => drop(self.keys.remove(&position)),
            Some((holder, state)) if !permits(*holder) => {
                *state = State::Awaited(Waiter::Write);
                return false;
            }
            Some(_) | None => {}
        }
        true
    }

    /// Removes expired leases.
    pub(super) fn expire(&mut self, now_millis: u64) {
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
            (_, State::Yielded(_, until_millis)) => Some(until_millis),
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
    use crate::version::Stamp;

    #[test]
    fn a_waiting_update_precedes_the_next_transaction_of_any_node() {
        let [first, second] = [1, 2].map(|writer| Holder {
            id: Version::new(Stamp::new(0, 0), writer),
            millis: 200,
        });
        let key = Position(1);
        let yielded = || {
            let mut leases = Leases::default();
            assert!(leases.acquire(key, first, 0) && !leases.admit(key, None, 0));
            assert!(!leases.acquire(key, second, 0) && leases.release(key, first.id, 0));
            leases
        };
        let mut leases = yielded();
        assert!(!leases.acquire(key, second, 7));
        assert!(leases.admit(key, None, 8) && !leases.acquire(key, second, 8));
        leases.note_stored(key, Version::new(Stamp::new(9, 0), 3));
        assert!(leases.acquire(key, second, 9));
        assert!(yielded().acquire(key, second, YIELD_TO_WRITE_MILLIS));
    }
}
