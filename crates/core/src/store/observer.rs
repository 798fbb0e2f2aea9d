//! Reports of changed keys, for clients that wait for a key or keep a local copy of it, and for the journals of backups.

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, AtomicU8, Ordering::SeqCst},
};

use super::{
    Absence, Lookup,
    journal::{JournalPage, Journals},
};
use crate::{
    collections::{Collection as _, Hash, has_expiring_fields},
    key::Database,
    sync::{Mutex, lock},
    value::Value,
    version::Version,
};

/// The bits of [`Observer::recipients`].
const SINK: u8 = 1;
const JOURNALS: u8 = 2;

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

impl End {
    /// Why a value has ended at its expiry `at`.
    pub(super) fn of_expired(value: &Value, at: u64) -> Self {
        match has_expiring_fields(value).then(|| Hash::read(value)) {
            Some(Ok(hash)) if hash.key_expiry(Some(at)) != Some(at) => Self::FieldsExpired(at),
            _ => Self::Expired(at),
        }
    }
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

/// Passes the changes of a store to a [`ChangeSink`] and to journals. Without recipients, a change costs one atomic load.
#[derive(Default)]
pub struct Observer {
    recipients: AtomicU8,
    journals: Mutex<Journals>,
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
        self.set_recipient(SINK, is_active);
    }

    fn set_recipient(&self, bit: u8, is_set: bool) {
        match is_set {
            true => self.recipients.fetch_or(bit, SeqCst),
            false => self.recipients.fetch_and(!bit, SeqCst),
        };
    }

    fn with_journals<T>(&self, change: impl FnOnce(&mut Journals) -> T) -> T {
        let journals = &mut *lock(&self.journals);
        let result = change(journals);
        self.set_recipient(JOURNALS, !journals.is_empty());
        result
    }

    /// Afterwards, each value, tombstone or intent is either visible to the next read, or adds its key to the journal.
    /// Expiries and evictions add no keys.
    pub fn begin_journal(&self, id: u64, now_millis: u64) {
        self.with_journals(|it| it.begin(id, now_millis));
    }

    /// Removes keys from a journal. `None` if the journal has ended.
    pub fn take_from_journal(&self, id: u64, now_millis: u64) -> Option<JournalPage> {
        self.with_journals(|it| it.take(id, now_millis))
    }

    pub fn end_journal(&self, id: u64) {
        self.with_journals(|it| it.end(id));
    }

    #[inline]
    pub(super) fn stored_intent(&self, key: &[u8], version: Version) {
        if self.recipients.load(SeqCst) & JOURNALS != 0 {
            self.add_to_journals(key, version);
        }
    }

    #[cold]
    fn add_to_journals(&self, key: &[u8], version: Version) {
        if !Database::is_internal(key) {
            self.with_journals(|it| it.add(key, version.stamp.millis()));
        }
    }

    #[inline]
    pub(super) fn changed(&self, key: &[u8], revision: Revision) {
        if self.recipients.load(SeqCst) != 0 {
            self.report(key, revision);
        }
    }

    #[cold]
    fn report(&self, key: &[u8], revision: Revision) {
        let recipients = self.recipients.load(SeqCst);
        if recipients & JOURNALS != 0 && !revision.has_ended {
            self.add_to_journals(key, revision.version);
        }
        if let Some(sink) = self.sink.get().filter(|_| recipients & SINK != 0) {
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
