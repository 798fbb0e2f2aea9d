//! The keys of a transaction or a script: what was read, and what has changed since.

use std::{collections::HashMap, ops::RangeInclusive};

use super::pending_keys::ChangedKey;
use crate::{
    key::{Database, Key},
    resp::{
        commands::{
            call::{Call, WatchedState},
            entry::{Entries, Entry},
        },
        wire::{fault::Fault, reply::Reply},
    },
    store::Value,
    update::NewValue,
    version::Version,
};

/// Bounds of the limit for the values that were read, plus all that commands have added to them, in bytes. Between them,
/// the limit is `server.resp.max_value_size`.
const VALUE_BYTES_MAX: RangeInclusive<usize> = 64 << 20..=128 << 20;

/// A change that is stored only if the key is as it was read.
#[derive(Debug)]
pub(in crate::resp) struct PendingChange {
    pub(in crate::resp) key: Key,
    pub(in crate::resp) read: WatchedState,
    /// The value to store. Its expiry is in system time.
    pub(in crate::resp) new: NewValue,
    pub(in crate::resp) keeps_expiry: bool,
    /// Whether the new value is shorter than the one that was read.
    pub(in crate::resp) shrinks: bool,
    /// Whether the key had no value and gets none. The change only supersedes a value that another owner may have.
    pub(in crate::resp) only_supersedes: bool,
}

/// A key as it was read.
#[derive(Debug)]
struct ReadKey {
    key: Key,
    entry: Entry,
    version: Option<Version>,
    /// See `CommandResult::may_be_evicted`.
    may_be_evicted: bool,
}

impl ReadKey {
    const fn state(&self) -> WatchedState {
        WatchedState {
            newest: self.version,
            has_value: self.entry.exists(),
        }
    }

    /// Whether `entry` has changes to store. A key that had no value and has none now needs no write.
    const fn differs_from(&self, entry: &Entry) -> bool {
        entry.is_changed() && (entry.exists() || self.entry.exists())
    }

    /// Whether the transaction leaves the key without a value, but a later read could find one on another owner.
    const fn needs_tombstone(&self, entry: &Entry) -> bool {
        self.may_be_evicted && !self.entry.exists() && !entry.exists()
    }
}

#[derive(Default, Debug)]
pub(in crate::resp) struct Workspace {
    places: HashMap<Key, usize>,
    found: Vec<ReadKey>,
    /// The entries with all changes, in the order of `found`.
    entries: Vec<Entry>,
    /// Total size of the values that were read.
    read_bytes: usize,
    /// How much commands have enlarged values.
    added_bytes: usize,
}

impl Workspace {
    /// Adds a key that was read.
    pub(in crate::resp) fn add(
        &mut self,
        key: Key,
        entry: Entry,
        version: Option<Version>,
        may_be_evicted: bool,
    ) {
        self.places.insert(key.clone(), self.found.len());
        self.read_bytes += entry.accessed_bytes();
        self.entries.push(entry.clone());
        self.found.push(ReadKey {
            key,
            entry,
            version,
            may_be_evicted,
        });
    }

    /// Counts memory that a script holds besides values, such as the names of its keys, towards the limit.
    pub(in crate::resp) const fn charge(&mut self, bytes: usize) {
        self.read_bytes += bytes;
    }

    /// The size that counts towards the limit, in bytes.
    pub(in crate::resp) const fn bytes(&self) -> usize {
        self.read_bytes + self.added_bytes
    }

    fn bytes_max(&self) -> usize {
        let setting = (self.entries.first()).map_or(0, |it| it.context().caller.value_bytes_max);
        (setting as usize).clamp(*VALUE_BYTES_MAX.start(), *VALUE_BYTES_MAX.end())
    }

    pub(in crate::resp) fn is_too_large(&self) -> bool {
        self.bytes() > self.bytes_max()
    }

    /// The error if [`Self::is_too_large`].
    pub(in crate::resp) fn size_fault(&self) -> Fault {
        Fault::LargeValues {
            mib: self.bytes_max() >> 20,
        }
    }

    /// Applies [`Entry::detach`] to the entries of these keys.
    pub(in crate::resp) fn detach(&mut self, keys: &[Key], command: &[u8]) {
        for place in keys.iter().filter_map(|key| self.places.get(key)) {
            self.entries[*place].detach(command);
        }
    }

    pub(in crate::resp) fn contains(&self, key: &Key) -> bool {
        self.places.contains_key(key)
    }

    /// What was read of a key: the newest known version, and whether there was a value.
    pub(in crate::resp) fn read_state(&self, key: &Key) -> Option<WatchedState> {
        Some(self.found[*self.places.get(key)?].state())
    }

    /// Executes a command on keys that were read. `None` if one of them was not.
    pub(in crate::resp) fn apply(&mut self, keys: &[Key], call: &Call) -> Option<Reply> {
        let places = keys.iter().map(|key| self.places.get(key).copied());
        let places: Vec<usize> = places.collect::<Option<_>>()?;
        if self.is_too_large() {
            return Some(self.size_fault().into());
        }
        let before = self.bytes_of(keys, Entry::size);
        let reply = call.apply(&mut Entries::new(&mut self.entries, &places));
        self.added_bytes += self.bytes_of(keys, Entry::size).saturating_sub(before);
        Some(reply)
    }

    /// The sum of a measure of the present values of keys.
    pub(in crate::resp) fn bytes_of(&self, keys: &[Key], measure: fn(&Entry) -> usize) -> usize {
        let places = keys.iter().filter_map(|key| self.places.get(key));
        places.map(|place| measure(&self.entries[*place])).sum()
    }

    /// The keys of a database that have changed.
    pub(in crate::resp) fn changed_keys(
        &self,
        database: Database,
    ) -> impl Iterator<Item = ChangedKey<'_>> {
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
    pub(in crate::resp) fn save(&self) -> Vec<Entry> {
        self.entries.clone()
    }

    /// Undoes the changes since [`Self::save`]. The caller must not add keys between the two calls.
    pub(in crate::resp) fn restore(&mut self, saved: Vec<Entry>) {
        self.entries = saved;
    }

    /// Undoes all changes.
    pub(in crate::resp) fn reset(&mut self) {
        self.entries = self.found.iter().map(|found| found.entry.clone()).collect();
        self.added_bytes = 0;
    }

    pub(in crate::resp) fn has_changes(&self) -> bool {
        let mut keys = self.found.iter().zip(&self.entries);
        keys.any(|(found, entry)| found.differs_from(entry))
    }

    /// Whether a key that has no value needs a tombstone, so that it stays without one.
    pub(in crate::resp) fn needs_tombstones(&self) -> bool {
        let mut keys = self.found.iter().zip(&self.entries);
        keys.any(|(found, entry)| found.needs_tombstone(entry))
    }

    /// All keys. Those that have changed come first, because a transaction leases only a limited number of keys.
    pub(in crate::resp) fn keys(&self) -> Vec<Key> {
        let mut keys: Vec<_> = self.found.iter().zip(&self.entries).collect();
        keys.sort_by_key(|(found, entry)| !found.differs_from(entry));
        keys.into_iter()
            .map(|(found, _)| found.key.clone())
            .collect()
    }

    /// The changes to store.
    pub(in crate::resp) fn into_changes(self) -> Vec<PendingChange> {
        let keys = self.found.into_iter().zip(self.entries);
        let changed =
            keys.filter(|(found, entry)| found.differs_from(entry) || found.needs_tombstone(entry));
        let changes = changed.filter_map(|(found, entry)| {
            let only_supersedes = found.needs_tombstone(&entry);
            Some(PendingChange {
                read: found.state(),
                keeps_expiry: entry.expires_at() == found.entry.expires_at(),
                shrinks: entry.raw().map(Value::size) < found.entry.raw().map(Value::size),
                only_supersedes,
                new: match only_supersedes {
                    true => NewValue {
                        value: None,
                        expires_at: None,
                    },
                    false => entry.into_change()?,
                },
                key: found.key,
            })
        });
        changes.collect()
    }
}
