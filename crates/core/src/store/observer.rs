//! Reports of changed keys, for clients that wait for a key or keep a local copy of it.

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use super::{Absence, Lookup};
use crate::{key::Database, version::Version};

/// The state of a key on an owner. Each change of the key gives it a higher revision.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Revision {
    /// The version of the newest value or tombstone.
    pub version: Version,
    /// Whether the value with this version has expired or was evicted.
    pub has_ended: bool,
}

impl Revision {
    #[must_use]
    pub const fn written(version: Version) -> Self {
        Self {
            version,
            has_ended: false,
        }
    }

    #[must_use]
    pub const fn ended(version: Version) -> Self {
        Self {
            version,
            has_ended: true,
        }
    }

    /// The revision that a lookup shows. `None` if the store knows no version of the key.
    #[must_use]
    pub const fn of(found: &Lookup) -> Option<Self> {
        match found {
            Lookup::Hit(record) => Some(Self::written(record.version)),
            Lookup::Intent(version) | Lookup::Miss(Absence::Gone(version)) => {
                Some(Self::written(*version))
            }
            Lookup::Miss(Absence::Ghost(version)) => Some(Self::ended(*version)),
            Lookup::Miss(Absence::Untraced | Absence::Unsure(_)) | Lookup::InDoubt => None,
        }
    }
}

/// Why a store no longer has a value that no client has replaced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// Contains the expiry, in milliseconds of hybrid time.
    Expired(u64),
    /// Like `Expired`, for a hash that has ended with its last field.
    FieldsExpired(u64),
    Evicted,
}

/// Receives the changes of a store. The store may hold a shard's lock during a call, so the methods must not use the
/// store.
pub trait ChangeSink: Send + Sync + 'static {
    /// A key was written or deleted, or its value has expired or was evicted. `key` is in its stored form.
    fn changed(&self, key: &[u8], revision: Revision);

    /// This store's copy of a value has expired or was evicted.
    fn ended(&self, key: &[u8], version: Version, end: End);

    /// All records of a database up to this version count as deleted.
    fn flushed(&self, database: Database, version: Version);
}

/// Passes the changes of a store to a [`ChangeSink`]. While it is inactive, a change costs one atomic load.
#[derive(Default)]
pub struct Observer {
    is_active: AtomicBool,
    reports_ends: AtomicBool,
    sink: OnceLock<Box<dyn ChangeSink>>,
}

impl Observer {
    /// Only the first call has an effect.
    pub fn connect(&self, sink: Box<dyn ChangeSink>) {
        self.sink.get_or_init(|| sink);
    }

    /// After an activation, each change is either reported or visible to the next read.
    pub fn set_active(&self, is_active: bool) {
        self.is_active.store(is_active, SeqCst);
    }

    #[inline]
    pub(super) fn changed(&self, key: &[u8], revision: Revision) {
        if self.is_active.load(SeqCst) {
            self.report(key, revision);
        }
    }

    #[cold]
    fn report(&self, key: &[u8], revision: Revision) {
        if let Some(sink) = self.sink.get() {
            sink.changed(key, revision);
        }
    }

    /// Whether to call [`ChangeSink::ended`].
    pub fn set_reports_ends(&self, reports_ends: bool) {
        self.reports_ends.store(reports_ends, SeqCst);
    }

    pub(super) fn ended(&self, key: &[u8], version: Version, end: impl FnOnce() -> End) {
        if let Some(sink) = self.sink.get().filter(|_| self.reports_ends.load(SeqCst)) {
            sink.ended(key, version, end());
        }
    }

    pub(super) fn flushed(&self, database: Database, version: Version) {
        if let Some(sink) = self.sink.get() {
            sink.flushed(database, version);
        }
    }
}
