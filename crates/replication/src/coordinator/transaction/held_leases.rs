//! Lets a transaction scan keys whose leases it holds.

use std::collections::HashSet;

use super::DistributedTransaction;
use crate::{key::Key, operation::Lease};

/// The leases of a transaction that asks about all keys. A scan may have to settle one of these keys, which owners allow
/// only under its lease.
pub struct HeldLeases {
    lease: Lease,
    keys: HashSet<Key>,
}

impl HeldLeases {
    pub(crate) fn of(&self, key: &Key) -> Option<&Lease> {
        self.keys.contains(key).then_some(&self.lease)
    }
}

impl DistributedTransaction<'_> {
    /// The present leases, or `None` if there are none.
    #[must_use]
    pub fn held_leases(&self) -> Option<HeldLeases> {
        (!self.leased.is_empty()).then(|| HeldLeases {
            lease: self.claiming_lease(),
            keys: self.leased.iter().cloned().collect(),
        })
    }
}
