//! The times of leases, for owners and coordinators. `docs/internals/transactions.md` has the rules of leases.

use std::time::Duration;

/// How long the leases of a first attempt last after its last request to an owner, in milliseconds. This is also how long a
/// failed coordinator blocks its keys. It doubles after each slow attempt that has lost a key, up to
/// [`LEASE_DOUBLINGS_MAX`] times.
pub const LEASE_MILLIS: u32 = 200;
pub const LEASE_DOUBLINGS_MAX: u32 = 5;
/// The longest lease that a coordinator requests.
pub const LEASE_MAX: Duration = Duration::from_millis((LEASE_MILLIS as u64) << LEASE_DOUBLINGS_MAX);
/// The longest lease that an owner grants, in milliseconds. It shortens longer ones.
pub(super) const GRANTED_MILLIS_MAX: u32 = 60_000;
/// How often a coordinator renews the leases of a transaction that computes or reads further keys.
pub const LEASE_RENEWAL: Duration = Duration::from_millis(LEASE_MILLIS as u64 / 4);
/// Owners drop a renewal or a release that takes longer to arrive.
pub const LEASE_MESSAGE_TIMEOUT: Duration = Duration::from_millis(250);
/// A claim ends this long after the last request of its transaction, in milliseconds.
pub(super) const CLAIM_MILLIS: u64 = 50;
/// If an update or a plain write has waited, no node gets the lease until the key has a new record, for at most this time.
/// Otherwise the transactions of several nodes would pass the lease on between two of its tries.
pub(super) const YIELD_TO_WRITE_MILLIS: u64 = 20;
/// Pause before the next try if a transaction holds the lease of the key. The pause of an update does not grow.
///
/// After a transaction has released a lease, owners keep the key free for `YIELD_TO_WRITE_MILLIS`, so that waiting updates
/// can run. A longer pause could miss that time.
pub const LEASE_PAUSE: Duration = Duration::from_millis(1);
/// After this wait for a lease, the executor returns the updates that certainly had no effect to their origin. It is shorter
/// than the origin's patience, so their outcome stays known however long the transaction takes.
pub const LEASE_PATIENCE: Duration = Duration::from_millis(100);
/// The time by which a read or a write may exceed its deadline while it waits for a transaction.
pub const TRANSACTION_WAIT: Duration = Duration::from_secs(5);
