//! Database leases. A transaction with a command on all keys leases the keys that match its patterns, whether they exist or not.
//!
//! The shard notes the *phantoms*: the keys that get a record or a lock during the lease. A *blocking* lease also refuses the
//! writes of other clients. Like the lease of a key, it can expire, and it does not stop hints, repairs or updates that have their
//! promises.

use std::collections::BTreeSet;

use super::Shard;
use crate::{
    key::{DATABASES, Database},
    pattern::Pattern,
    store::{
        entry::{Position, Probe},
        lease_times::GRANTED_MILLIS_MAX,
    },
    version::Version,
};

/// A lease ends if one shard has more phantoms.
const PHANTOMS_MAX: usize = 1024;
/// The phantom that stands for all keys of a flushed database.
const FLUSHED: Position = Position(u64::MAX);

/// What a transaction requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DatabaseLease {
    /// The [id](super::Holder::id) of the attempt.
    pub holder: Version,
    pub databases: Vec<Database>,
    pub patterns: Vec<Pattern>,
    pub is_blocking: bool,
    /// How long a blocking lease keeps other clients out after its last renewal, in milliseconds.
    pub millis: u32,
}

/// What the holder asks of each node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaseStep {
    /// Replaces the holder's lease, if it has one.
    Begin,
    /// Can also add databases and patterns, and turn the lease into a blocking one.
    Renew,
    End,
}

impl DatabaseLease {
    pub fn covers(&self, key: &[u8]) -> bool {
        let (database, name) = Database::of_stored(key);
        !Database::is_internal(key)
            && self.databases.contains(&database)
            && self.patterns.iter().any(|it| it.matches(name))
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

    fn begin(&mut self, lease: &DatabaseLease, now_millis: u64) {
        self.end(lease.holder);
        if self.0.len() >= DATABASES.into() {
            self.0.remove(0);
        }
        self.0.push(Granted {
            lease: lease.clone(),
            until_millis: lease.end_millis(now_millis),
            phantoms: BTreeSet::new(),
        });
    }

    fn end(&mut self, holder: Version) {
        self.0.retain(|it| it.lease.holder != holder);
    }

    /// The holder of the newest blocking lease of the key that has not expired.
    pub(super) fn holder(&self, key: &[u8], now_millis: u64) -> Option<Version> {
        let applies = |it: &&Granted| {
            it.lease.is_blocking && now_millis < it.until_millis && it.lease.covers(key)
        };
        self.0.iter().rfind(applies).map(|it| it.lease.holder)
    }

    /// Notes that a key gets a record or a lock. It is not a phantom for `key_holder`, which has the lease of the key.
    pub(super) fn note(&mut self, probe: &Probe<'_>, key_holder: Option<Version>) {
        self.0.retain_mut(|it| {
            if it.lease.covers(probe.bytes) && key_holder != Some(it.lease.holder) {
                it.phantoms.insert(probe.position);
            }
            it.phantoms.len() <= PHANTOMS_MAX
        });
    }

    pub(super) fn note_flush(&mut self, database: Database) {
        for granted in &mut self.0 {
            if granted.lease.databases.contains(&database) {
                granted.phantoms.insert(FLUSHED);
            }
        }
    }

    /// Ends the leases that have expired long ago.
    pub(super) fn expire(&mut self, now_millis: u64) {
        self.0
            .retain(|it| now_millis < it.until_millis + u64::from(GRANTED_MILLIS_MAX));
    }
}

impl Shard {
    /// Returns the phantoms, or `None` if the lease has ended. An expired lease has not ended yet.
    pub(in crate::store) fn use_database_lease(
        &mut self,
        lease: &DatabaseLease,
        step: LeaseStep,
        now_millis: u64,
    ) -> Option<&BTreeSet<Position>> {
        let leases = &mut self.leases.databases;
        match step {
            LeaseStep::Begin => leases.begin(lease, now_millis),
            LeaseStep::Renew => {}
            LeaseStep::End => leases.end(lease.holder),
        }
        let granted = (leases.0.iter_mut()).find(|it| it.lease.holder == lease.holder)?;
        granted.lease.is_blocking |= lease.is_blocking;
        granted.until_millis = granted.lease.end_millis(now_millis);
        let added = add_missing(&mut granted.lease.databases, &lease.databases)
            + add_missing(&mut granted.lease.patterns, &lease.patterns);
        if added > 0 || step == LeaseStep::Begin {
            // A transaction with a lock may already have taken effect, although scans and counts do not show that yet.
            let locked = (self.promises.locked()).filter(|(_, key)| lease.covers(key.bytes()));
            granted.phantoms.extend(locked.map(|it| it.0));
        }
        Some(&granted.phantoms)
    }
}

/// Returns the number of added items.
fn add_missing<T: Clone + PartialEq>(items: &mut Vec<T>, more: &[T]) -> usize {
    let missing = Vec::from_iter(more.iter().filter(|it| !items.contains(it)).cloned());
    items.extend_from_slice(&missing);
    missing.len()
}
