//! The keys of a transaction or a script: what was read, and what has changed since.

use std::{collections::HashMap, time::Duration};

use bytes::Bytes;

use super::{
    call::Call,
    entry::{Entries, Entry},
    pending_keys::ChangedKey,
    reply::Reply,
};
use crate::{
    coordinator::Ttl,
    key::{Database, Key},
    update::{Change, Condition, NewValue},
    version::Version,
};

/// A change that is stored only if the key is as it was read.
#[derive(Debug)]
pub(super) struct PendingChange {
    pub(super) key: Key,
    pub(super) condition: Condition,
    pub(super) change: Change,
    pub(super) ttl: Ttl,
    /// Whether the new value is shorter than the one that was read.
    pub(super) shrinks: bool,
}

/// A key as it was read.
#[derive(Debug)]
struct ReadKey {
    key: Key,
    entry: Entry,
    version: Option<Version>,
}

#[derive(Default, Debug)]
pub(super) struct Workspace {
    places: HashMap<Key, usize>,
    found: Vec<ReadKey>,
    /// The entries with all changes, in the order of `found`.
    entries: Vec<Entry>,
    /// Total size of the values that were read.
    value_bytes: usize,
}

impl Workspace {
    /// Adds a key that was read.
    pub(super) fn add(&mut self, key: Key, entry: Entry, version: Option<Version>) {
        self.places.insert(key.clone(), self.found.len());
        self.value_bytes += entry.raw().map_or(0, Bytes::len);
        self.entries.push(entry.clone());
        self.found.push(ReadKey {
            key,
            entry,
            version,
        });
    }

    pub(super) const fn value_bytes(&self) -> usize {
        self.value_bytes
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        self.places.contains_key(key)
    }

    /// What was read of a key: the newest known version, and whether there was a value.
    pub(super) fn read_state(&self, key: &Key) -> Option<(Option<Version>, bool)> {
        let found = &self.found[*self.places.get(key)?];
        Some((found.version, found.entry.exists()))
    }

    /// Executes a command on keys that were read. `None` if one of them was not.
    pub(super) fn apply(&mut self, keys: &[Key], call: &Call) -> Option<Reply> {
        let places = keys.iter().map(|key| self.places.get(key).copied());
        let places: Vec<usize> = places.collect::<Option<_>>()?;
        Some(call.apply(&mut Entries::new(&mut self.entries, &places)))
    }

    /// Total size of the present values of keys.
    pub(super) fn bytes_of(&self, keys: &[Key]) -> usize {
        let places = keys.iter().filter_map(|key| self.places.get(key));
        let values = places.filter_map(|place| self.entries[*place].raw());
        values.map(Bytes::len).sum()
    }

    /// The keys of a database that have changed.
    pub(super) fn changed_keys(&self, database: Database) -> impl Iterator<Item = ChangedKey<'_>> {
        let keys = self.found.iter().zip(&self.entries);
        let changed = keys.filter(|(_, entry)| entry.is_changed());
        changed.filter_map(move |(found, entry)| {
            let stored = found.key.bytes();
            let (of, name) = Database::of_stored(stored);
            (of == database).then(|| ChangedKey {
                name: stored.slice_ref(name),
                existed: found.entry.exists(),
                entry,
            })
        })
    }

    /// The present entries, for [`Self::restore`].
    pub(super) fn save(&self) -> Vec<Entry> {
        self.entries.clone()
    }

    /// Undoes the changes since [`Self::save`]. No key must have been added meanwhile.
    pub(super) fn restore(&mut self, saved: Vec<Entry>) {
        self.entries = saved;
    }

    /// Undoes all changes.
    pub(super) fn reset(&mut self) {
        self.entries = self.found.iter().map(|found| found.entry.clone()).collect();
    }

    /// Returns the changes to store. Adds a `Change::Keep` for each unchanged key that `kept` selects, to detect
    /// whether another client has changed that key. Empty if no key has changed.
    pub(super) fn into_changes(self, kept: impl Fn(&Key) -> bool) -> Vec<PendingChange> {
        let changes = self.found.into_iter().zip(self.entries);
        let mut has_changes = false;
        let changes = changes.filter_map(|(found, entry)| {
            let had_value = found.entry.exists();
            let shrinks = entry.raw().map(Bytes::len) < found.entry.raw().map(Bytes::len);
            let now_millis = entry.context().now_millis;
            let (change, ttl) = match entry.into_change() {
                Some(NewValue {
                    value: Some(value),
                    expires_at,
                }) => {
                    let left = expires_at.map(|at| at.saturating_sub(now_millis).max(1));
                    let ttl = left.map(|left| Ttl::After(Duration::from_millis(left)));
                    (Change::Set(value), ttl.unwrap_or(Ttl::Never))
                }
                Some(_) if had_value => (Change::Delete, Ttl::Keep(None)),
                _ if kept(&found.key) => (Change::Keep, Ttl::Keep(None)),
                _ => return None,
            };
            has_changes |= !matches!(change, Change::Keep);
            let condition = match found.version {
                Some(version) if had_value => Condition::Version(version),
                _ => Condition::Absent,
            };
            Some(PendingChange {
                key: found.key,
                condition,
                change,
                ttl,
                shrinks,
            })
        });
        let changes = changes.collect();
        if has_changes { changes } else { Vec::new() }
    }
}
