//! Lets a transaction scan keys whose leases it holds.

use std::collections::HashSet;

use super::DistributedTransaction;
use crate::{key::Key, operation::Lease, store::DatabaseLease};

/// The leases of a transaction that asks about all keys. A scan may have to settle one of these keys, which owners allow
/// only under its lease.
pub struct HeldLeases {
    lease: Lease,
    keys: HashSet<Key>,
    /// A blocking lease.
    databases: Option<DatabaseLease>,
}

impl HeldLeases {
    pub(crate) fn of(&self, key: &Key) -> Option<&Lease> {
        let covers = |it: &DatabaseLease| it.covers(key.bytes());
        (self.keys.contains(key) || self.databases.as_ref().is_some_and(covers))
            .then_some(&self.lease)
    }
}

impl DistributedTransaction<'_> {
    /// The present leases, or `None` if there are none. `databases` is the attempt's blocking database lease.
    #[must_use]
    pub fn held_leases(&self, databases: Option<DatabaseLease>) -> Option<HeldLeases> {
        (!self.leased.is_empty() || databases.is_some()).then(|| HeldLeases {
            lease: self.claiming_lease(),
            keys: self.leased.iter().cloned().collect(),
            databases,
        })
    }
}
