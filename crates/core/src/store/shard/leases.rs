//! Leases. While a transaction holds the lease of a key, the owner refuses promises to all other updates of this key.
//!
//! Leases only prevent conflicts. No guarantee depends on them, so they expire, and they are not copied to new owners.
//! The *holder* of a lease is a version that the coordinator has created for the transaction.

use crate::{store::entry::Position, version::Version};

/// A lease expires after this time, in case the node of its holder fails.
const LEASE_MILLIS: u64 = 500;
/// If others have waited for a lease, the node that releases it cannot take it again for this time. Otherwise a node
/// with a queue of transactions would never let others use the key.
const YIELD_MILLIS: u64 = 4;
/// Maximum number of leases per shard. Further leases are granted, but not recorded.
const LEASES_MAX: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Held,
    /// It is held, and the owner has refused another request because of it.
    Awaited,
    /// It was released while others waited.
    Yielded,
}

#[derive(Debug)]
struct Lease {
    position: Position,
    holder: Version,
    /// When it expires, in hybrid milliseconds.
    until_millis: u64,
    state: State,
}

/// The leases of one shard.
#[derive(Default, Debug)]
pub(in crate::store) struct Leases(Vec<Lease>);

impl Leases {
    /// Grants or extends a lease. Returns `false` if it is refused.
    pub(in crate::store) fn acquire(
        &mut self,
        position: Position,
        holder: Version,
        now_millis: u64,
    ) -> bool {
        let until_millis = now_millis + LEASE_MILLIS;
        let new = Lease {
            position,
            holder,
            until_millis,
            state: State::Held,
        };
        let Some(index) = self.find(position, now_millis) else {
            if self.0.len() < LEASES_MAX {
                self.0.push(new);
            }
            return true;
        };
        let lease = &mut self.0[index];
        match lease.state {
            State::Yielded if lease.holder.writer == holder.writer => return false,
            State::Yielded => *lease = new,
            State::Held | State::Awaited if lease.holder == holder => {
                lease.until_millis = until_millis;
            }
            State::Held | State::Awaited => {
                lease.state = State::Awaited;
                return false;
            }
        }
        true
    }

    /// Ends a lease, unless it has another holder.
    pub(in crate::store) fn release(
        &mut self,
        position: Position,
        holder: Version,
        now_millis: u64,
    ) {
        let found = self.find(position, now_millis);
        let Some(index) = found.filter(|index| self.0[*index].holder == holder) else {
            return;
        };
        let lease = &mut self.0[index];
        match lease.state {
            State::Held => drop(self.0.swap_remove(index)),
            State::Awaited => {
                lease.state = State::Yielded;
                lease.until_millis = now_millis + YIELD_MILLIS;
            }
            State::Yielded => {}
        }
    }

    /// Whether an update of the key may start. `holder` is set if the update belongs to a transaction.
    pub(in crate::store) fn admit(
        &mut self,
        position: Position,
        holder: Option<Version>,
        now_millis: u64,
    ) -> bool {
        let Some(index) = self.find(position, now_millis) else {
            return true;
        };
        let lease = &mut self.0[index];
        if lease.state == State::Yielded {
            self.0.swap_remove(index);
        } else if holder != Some(lease.holder) {
            lease.state = State::Awaited;
            return false;
        }
        true
    }

    /// Removes expired leases, and returns the index of the key's lease.
    fn find(&mut self, position: Position, now_millis: u64) -> Option<usize> {
        if self.0.is_empty() {
            return None;
        }
        self.0.retain(|lease| lease.until_millis > now_millis);
        self.0.iter().position(|lease| lease.position == position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{key::Slot, version::Stamp};

    /// Transaction number `number` of a node.
    fn holder(node: u64, number: u64) -> Version {
        Version::new(Stamp::from_raw(number), node)
    }

    fn key(number: u16) -> Position {
        Position::first(Slot(number))
    }

    #[test]
    fn a_lease_admits_only_its_holder_until_it_expires() {
        let (mut leases, first, second) = (Leases::default(), holder(1, 1), holder(2, 2));
        assert!(leases.acquire(key(0), first, 0));
        leases.release(key(0), second, 0);
        assert!(!leases.acquire(key(0), second, LEASE_MILLIS - 1));
        assert!(!leases.admit(key(0), None, LEASE_MILLIS - 1));
        assert!(!leases.admit(key(0), Some(second), LEASE_MILLIS - 1));
        assert!(leases.admit(key(0), Some(first), LEASE_MILLIS - 1));
        assert!(leases.admit(key(1), None, LEASE_MILLIS - 1));
        assert!(leases.admit(key(0), None, LEASE_MILLIS));
    }

    #[test]
    fn a_node_takes_a_lease_again_only_after_those_that_waited() {
        let mut leases = Leases::default();
        assert!(leases.acquire(key(0), holder(1, 1), 0));
        leases.release(key(0), holder(1, 1), 0);
        assert!(leases.acquire(key(0), holder(1, 2), 0), "no one has waited");

        assert!(!leases.acquire(key(0), holder(2, 3), 0));
        leases.release(key(0), holder(1, 2), 0);
        assert!(!leases.acquire(key(0), holder(1, 4), 0));
        assert!(leases.acquire(key(0), holder(2, 3), 0));

        assert!(!leases.admit(key(0), None, 0));
        leases.release(key(0), holder(2, 3), 0);
        assert!(!leases.acquire(key(0), holder(2, 5), YIELD_MILLIS - 1));
        assert!(leases.admit(key(0), None, YIELD_MILLIS - 1));
        assert!(leases.acquire(key(0), holder(2, 5), YIELD_MILLIS - 1));
    }

    #[test]
    fn leases_beyond_the_limit_are_granted_but_not_recorded() {
        let mut leases = Leases::default();
        for number in 0..300 {
            assert!(leases.acquire(key(number), holder(1, 1), 0));
        }
        assert_eq!(leases.0.len(), LEASES_MAX);
    }
}
