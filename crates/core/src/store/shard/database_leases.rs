//! Database leases. A transaction that flushes leases whole databases, so that other clients create no keys until it commits.
//!
//! Like the lease of a key, it can expire, and it does not stop hints, repairs or updates that have their promises. The shard
//! therefore also notes the *phantoms*: the keys that get a value or a lock in spite of the lease.

use std::collections::BTreeSet;

use crate::{
    key::{DATABASES, Database},
    store::{
        entry::{Position, Probe},
        lease_times::GRANTED_MILLIS_MAX,
    },
    version::Version,
};

/// A lease ends if one shard has more phantoms.
const PHANTOMS_MAX: usize = 1024;

/// What a transaction requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DatabaseLease {
    /// The [id](super::Holder::id) of the attempt.
    pub holder: Version,
    pub databases: Vec<Database>,
    /// How long the lease keeps other clients out after its last renewal, in milliseconds.
    pub millis: u32,
}

/// What a transaction that flushes asks of each node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaseStep {
    Begin,
    Renew,
    End,
}

impl DatabaseLease {
    fn covers(&self, key: &[u8]) -> bool {
        !Database::is_internal(key) && self.databases.contains(&Database::of_stored(key).0)
    }

    fn end_millis(&self, now_millis: u64) -> u64 {
        now_millis + u64::from(self.millis.min(GRANTED_MILLIS_MAX))
    }
}

#[derive(Debug)]
struct Granted {
    lease: DatabaseLease,
    /// In hybrid milliseconds.
    until_millis: u64,
    phantoms: BTreeSet<Position>,
}

/// The database leases of one shard, oldest first. Above [`DATABASES`] leases, a new one replaces the oldest.
#[derive(Default, Debug)]
pub(in crate::store) struct DatabaseLeases(Vec<Granted>);

impl DatabaseLeases {
    #[inline]
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A repetition keeps the phantoms.
    pub(in crate::store) fn begin(&mut self, lease: &DatabaseLease, now_millis: u64) {
        if self.renew(lease.holder, now_millis).is_some() {
            return;
        }
        if self.0.len() >= DATABASES.into() {
            self.0.remove(0);
        }
        self.0.push(Granted {
            lease: lease.clone(),
            until_millis: lease.end_millis(now_millis),
            phantoms: BTreeSet::new(),
        });
    }

    /// Returns the phantoms, or `None` if the lease has ended. An expired lease has not ended yet.
    pub(in crate::store) fn renew(
        &mut self,
        holder: Version,
        now_millis: u64,
    ) -> Option<&BTreeSet<Position>> {
        let granted = self.0.iter_mut().find(|it| it.lease.holder == holder)?;
        granted.until_millis = granted.lease.end_millis(now_millis);
        Some(&granted.phantoms)
    }

    pub(in crate::store) fn end(&mut self, holder: Version) {
        self.0.retain(|it| it.lease.holder != holder);
    }

    /// The holder of the newest lease of the key's database that has not expired.
    pub(super) fn holder(&self, key: &[u8], now_millis: u64) -> Option<Version> {
        let applies = |it: &&Granted| now_millis < it.until_millis && it.lease.covers(key);
        self.0.iter().rfind(applies).map(|it| it.lease.holder)
    }

    /// Notes that a key gets a value or a lock. It is no phantom for `key_holder`, which has the lease of the key.
    pub(super) fn note(&mut self, probe: &Probe<'_>, key_holder: Option<Version>) {
        self.0.retain_mut(|it| {
            if it.lease.covers(probe.bytes) && key_holder != Some(it.lease.holder) {
                it.phantoms.insert(probe.position);
            }
            it.phantoms.len() <= PHANTOMS_MAX
        });
    }

    /// Ends the leases that have expired long ago.
    pub(super) fn expire(&mut self, now_millis: u64) {
        self.0
            .retain(|it| now_millis < it.until_millis + u64::from(GRANTED_MILLIS_MAX));
    }
}
