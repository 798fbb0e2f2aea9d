//! The keys of a transaction or a script: what was read, and what has changed since.
//!
//! A command on a key that has not been read gets this node's own copy, if that is allowed. Otherwise it sees no value, and the
//! workspace notes the key as *missing*. The result of such a run is discarded. It only finds the keys to read before the next run.

use std::collections::HashMap;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::sync::{mpsc, oneshot};

use crate::{
    coordinator::{
        Hit,
        transaction::{
            Dependency, KeyChange, KeyRead, Need, Observed, OwnCopies, Setback, TransactionKey,
        },
    },
    event::Event,
    key::{Database, Key},
    resp::{
        commands::{
            call::{Call, WatchedState},
            entry::{Caller, Context, Entries, Entry},
        },
        execute::transaction_limits::VALUE_BYTES_MAX,
        wire::{fault::Fault, reply::Reply},
    },
    store::{Class, Value},
    update::NewValue,
};

/// Memory for a key or a question that a script uses without declaring it, in addition to its name, in bytes.
pub(super) const UNDECLARED_BYTES: usize = 512;
/// What each command adds to the seed. It is odd, and differs from the step of [`Entry::random`].
const SEED_STEP: u64 = 0xd134_2543_de82_ef95;
/// With up to this many keys, the workspace finds a key without an index.
const UNINDEXED_KEYS_MAX: usize = 16;

/// Stands for a value that was not read. That value may be a lock, which a conditional write must keep.
const fn placeholder() -> Value {
    Value::EMPTY.with_class(Class::Lock)
}

/// A key, and what is known of it.
#[derive(Debug)]
struct KeyState {
    key: Key,
    observed: Observed,
    /// `None` until the key is read. With `Need::Presence`, a value is only a placeholder.
    known: Option<Need>,
    /// The value that was read, and its expiry in hybrid time.
    value: Option<Value>,
    expires_at: Option<u64>,
    /// What the present run has needed in vain.
    missing: Option<Need>,
    /// How the present run depends on the key.
    dependency: Dependency,
    /// The number of the script for which `Workspace::undo` has the entry.
    saved_for: u32,
}

impl KeyState {
    fn entry(&self, context: Context) -> Entry {
        Entry::new(self.value.clone(), self.expires_at, context)
    }

    /// Whether the transaction leaves the key without a value, but a later read could find one on another owner.
    fn needs_tombstone(&self, entry: &Entry) -> bool {
        self.observed.needs_tombstone
            && self.value.is_none()
            && !entry.exists()
            && self.dependency != Dependency::None
    }
}

/// A key for which a long run waits.
pub(in crate::resp) struct WantedKey {
    pub(in crate::resp) key: Key,
    pub(in crate::resp) need: Need,
    pub(in crate::resp) answer: oneshot::Sender<KeyRead>,
}

#[derive(Debug)]
pub(in crate::resp) struct Workspace {
    /// Set if commands may read this node's own copies.
    pub(in crate::resp) copies: Option<OwnCopies>,
    /// Set if commands wait for other keys. Only a thread that serves no connection may do that.
    pub(in crate::resp) wanted: Option<mpsc::Sender<WantedKey>>,
    /// The context of the running transaction.
    context: Context,
    /// Empty while there are at most `UNINDEXED_KEYS_MAX` keys.
    places: HashMap<Key, usize>,
    keys: Vec<KeyState>,
    /// The entries with all changes, in the order of `keys`.
    entries: Vec<Entry>,
    /// The places of the missing keys.
    missing: SmallVec<usize, 4>,
    /// The entries before the running script has changed them.
    undo: Vec<(usize, Entry)>,
    /// The keyspace events of the present run, in order, and their number before the running script.
    events: Vec<(Key, Event)>,
    events_before_script: usize,
    /// The number of the running script, from 1. 0 between scripts.
    script: u32,
    scripts: u32,
    /// Number of keys that the present run has used.
    used_keys: usize,
    /// Total size of the values that were read.
    read_bytes: usize,
    /// The size of the replies to questions.
    answer_bytes: usize,
    /// How much commands have enlarged values.
    added_bytes: usize,
}

/// A key that the script has changed.
pub(in crate::resp) struct ChangedKey<'a> {
    pub(in crate::resp) name: Bytes,
    /// Whether the key had a value before the changes.
    pub(in crate::resp) existed: bool,
    pub(in crate::resp) entry: &'a Entry,
}

impl Workspace {
    pub(in crate::resp) fn new(context: Context) -> Self {
        Self {
            copies: None,
            wanted: None,
            context,
            places: HashMap::new(),
            keys: Vec::new(),
            entries: Vec::new(),
            missing: SmallVec::new(),
            undo: Vec::new(),
            events: Vec::new(),
            events_before_script: 0,
            script: 0,
            scripts: 0,
            used_keys: 0,
            read_bytes: 0,
            answer_bytes: 0,
            added_bytes: 0,
        }
    }

    /// Sets the hybrid time that all commands see.
    pub(in crate::resp) const fn set_time(&mut self, now_millis: u64) {
        self.context.now_millis = now_millis;
    }

    pub(in crate::resp) const fn system_millis(&self) -> u64 {
        self.context
            .now_millis
            .saturating_add_signed(self.context.caller.system_offset)
    }

    /// Sets the client of the next commands.
    pub(in crate::resp) const fn set_caller(&mut self, caller: Caller) {
        self.context.caller = caller;
    }

    fn find(&self, key: &Key) -> Option<usize> {
        match self.keys.len() {
            ..=UNINDEXED_KEYS_MAX => self.keys.iter().position(|it| it.key == *key),
            _ => self.places.get(key).copied(),
        }
    }

    /// The place of a key. Adds the key if it is new.
    pub(in crate::resp) fn declare(&mut self, key: &Key) -> usize {
        self.find(key).unwrap_or_else(|| self.add(key.clone()))
    }

    /// Makes room for this many keys.
    pub(in crate::resp) fn reserve(&mut self, keys: usize) {
        self.keys.reserve(keys);
        self.entries.reserve(keys);
        self.missing.reserve(keys);
    }

    /// Like [`Self::declare`], for a key that a script has named.
    fn discover(&mut self, key: &Key) -> usize {
        self.find(key).unwrap_or_else(|| {
            self.read_bytes += key.bytes().len() + UNDECLARED_BYTES;
            // The name is a slice of the command, and would keep the command's values in memory.
            self.add(Key::new(Bytes::copy_from_slice(key.bytes())))
        })
    }

    fn add(&mut self, key: Key) -> usize {
        self.entries.push(Entry::new(None, None, self.context));
        self.keys.push(KeyState {
            key,
            observed: Observed::default(),
            known: None,
            value: None,
            expires_at: None,
            missing: None,
            dependency: Dependency::None,
            saved_for: 0,
        });
        if self.keys.len() > UNINDEXED_KEYS_MAX {
            let unindexed = self.keys.iter().enumerate().skip(self.places.len());
            self.places
                .extend(unindexed.map(|(place, it)| (it.key.clone(), place)));
        }
        self.keys.len() - 1
    }

    /// Notes a key as missing, unless enough of it is known.
    pub(in crate::resp) fn request(&mut self, place: usize, need: Need) {
        let state = &mut self.keys[place];
        if state.known < Some(need) {
            self.missing
                .extend(state.missing.is_none().then_some(place));
            state.missing = state.missing.max(Some(need));
        }
    }

    /// Notes keys as missing that a script has listed. It will probably use them as it has used the last missing key.
    pub(in crate::resp) fn request_listed(&mut self, keys: impl Iterator<Item = Key>) {
        let Some(need) = self
            .missing
            .last()
            .and_then(|place| self.keys[*place].missing)
        else {
            return;
        };
        for key in keys {
            let place = self.discover(&key);
            self.request(place, need);
        }
    }

    pub(in crate::resp) fn has_missing(&self) -> bool {
        !self.missing.is_empty()
    }

    pub(in crate::resp) fn missing_keys(&self) -> usize {
        self.missing.len()
    }

    /// Takes the missing keys: their places, and what is needed of them.
    pub(in crate::resp) fn take_missing(&mut self) -> SmallVec<(usize, Need), 4> {
        let missing = std::mem::take(&mut self.missing).into_iter();
        missing
            .filter_map(|place| Some((place, self.keys[place].missing.take()?)))
            .collect()
    }

    pub(in crate::resp) fn key(&self, place: usize) -> &Key {
        &self.keys[place].key
    }

    pub(in crate::resp) const fn len(&self) -> usize {
        self.keys.len()
    }

    pub(in crate::resp) const fn used_keys(&self) -> usize {
        self.used_keys
    }

    /// All keys that were read, with what is known of them.
    pub(in crate::resp) fn known_keys(&self) -> Vec<(Key, Need)> {
        self.keys
            .iter()
            .filter_map(|it| Some((it.key.clone(), it.known?)))
            .collect()
    }

    /// Stores the result of a read.
    pub(in crate::resp) fn store(&mut self, place: usize, need: Need, (observed, hit): KeyRead) {
        let (state, hit) = (
            &mut self.keys[place],
            hit.filter(|_| need != Need::Presence),
        );
        let is_placeholder = observed.has_value && hit.is_none();
        state.expires_at = hit.as_ref().and_then(Hit::expires_at);
        state.value = hit
            .map(|hit| hit.value)
            .or_else(|| is_placeholder.then(placeholder));
        state.known = Some(if is_placeholder {
            Need::Presence
        } else {
            Need::Value
        });
        state.observed = observed;
        self.entries[place] = state.entry(self.context);
        self.read_bytes += self.entries[place].accessed_bytes();
    }

    /// Reads this node's copies of the missing keys. Returns `false` and reads none, unless it has all of them.
    pub(in crate::resp) fn read_copies(&mut self) -> Result<bool, Setback> {
        let Some(copies) = self.copies.as_ref().filter(|it| {
            self.missing
                .iter()
                .all(|place| it.has(&self.keys[*place].key))
        }) else {
            return Ok(false);
        };
        let states = self.missing.iter().map(|place| &self.keys[*place]);
        let reads = states.map(|it| copies.read(&it.key, it.missing.unwrap_or(Need::Presence)));
        let Some(reads) = reads.collect::<Result<Option<Vec<_>>, _>>()? else {
            return Ok(false);
        };
        self.take_missing()
            .into_iter()
            .zip(reads)
            .for_each(|((place, need), read)| self.store(place, need, read));
        Ok(true)
    }

    /// Reads a key during a run, if that is possible.
    fn supply(&mut self, place: usize, need: Need) {
        let state = &self.keys[place];
        // A second read must not replace a lease.
        if state.missing.is_some() || state.known.is_some() && state.observed.is_leased() {
            return;
        }
        let ask = |wanted: &mpsc::Sender<WantedKey>| {
            let (answer, read) = oneshot::channel();
            wanted
                .blocking_send(WantedKey {
                    key: state.key.clone(),
                    need,
                    answer,
                })
                .ok()?;
            read.blocking_recv().ok()
        };
        let own = self
            .copies
            .as_ref()
            .and_then(|it| it.read(&state.key, need).ok()?);
        // Earlier commands of this run may depend on the first read.
        let is_same = |it: &KeyRead| {
            state.known.is_none()
                || (it.0.version, it.0.has_value)
                    == (state.observed.version, state.observed.has_value)
        };
        if let Some(read) = own.or_else(|| ask(self.wanted.as_ref()?)).filter(is_same) {
            self.store(place, need, read);
        }
    }

    /// Counts memory that a script holds besides values, such as the names of its keys, towards the limit.
    pub(in crate::resp) const fn charge(&mut self, bytes: usize) {
        self.answer_bytes += bytes;
    }

    /// Undoes all calls of [`Self::charge`].
    pub(in crate::resp) const fn refund(&mut self) {
        self.answer_bytes = 0;
    }

    /// The size that counts towards the limit, in bytes.
    pub(in crate::resp) const fn bytes(&self) -> usize {
        self.read_bytes + self.answer_bytes + self.added_bytes
    }

    fn bytes_max(&self) -> usize {
        (self.context.caller.value_bytes_max as usize)
            .clamp(*VALUE_BYTES_MAX.start(), *VALUE_BYTES_MAX.end())
    }

    pub(in crate::resp) fn is_too_large(&self) -> bool {
        self.bytes() > self.bytes_max()
    }

    /// The error if [`Self::is_too_large`].
    pub(in crate::resp) fn size_fault(&self) -> Fault {
        Fault::LargeValues {
            bytes: self.bytes(),
            mib: self.bytes_max() >> 20,
        }
    }

    /// Whether a watched key is as WATCH has found it. The key must have been read.
    pub(in crate::resp) fn holds(&mut self, key: &Key, watched: WatchedState) -> bool {
        let place = self.declare(key);
        let state = &mut self.keys[place];
        state.dependency = Dependency::Version;
        !self.entries[place].is_changed()
            && watched.holds(state.observed.version, state.observed.has_value)
            && !watched.is_in_doubt(state.observed.mark_millis, self.context.now_millis)
    }

    /// The class that a change of a watched key will get. Call this before the commands of its transaction.
    pub(in crate::resp) fn watched_class(&mut self, key: &Key) -> Class {
        let place = self.declare(key);
        self.entries[place].conditional_class()
    }

    /// Gives a watched key this class if the transaction has changed it, because that is a conditional write.
    pub(in crate::resp) fn protect_watched(&mut self, key: &Key, class: Class) {
        let place = self.declare(key);
        self.entries[place].protect_changes_after(0, class);
    }

    /// Prepares a key for a command.
    fn open(&mut self, key: &Key, need: Need, is_write: bool) -> usize {
        let place = self.discover(key);
        // After a change, the entry no longer depends on the value that was read.
        let need = if self.entries[place].is_changed() {
            Need::Presence
        } else {
            need
        };
        if self.keys[place].known < Some(need) {
            self.supply(place, need);
        }
        let was_missing = self.keys[place].missing >= Some(need);
        self.request(place, need);
        let (state, entry) = (&mut self.keys[place], &mut self.entries[place]);
        if state.missing >= Some(need) && !was_missing {
            *entry = Entry::new(None, None, self.context);
        }
        self.used_keys += usize::from(state.dependency == Dependency::None);
        state.dependency = state.dependency.max(match need {
            Need::Presence => Dependency::Presence,
            Need::SmallValue | Need::Value => Dependency::Version,
        });
        if is_write
            && self.script > 0
            && std::mem::replace(&mut state.saved_for, self.script) != self.script
        {
            self.undo.push((place, entry.clone()));
        }
        // Each command draws other random numbers, and the same ones in each run.
        self.context.caller.seed = self.context.caller.seed.wrapping_add(SEED_STEP);
        entry.set_context(self.context);
        place
    }

    /// Executes a command. Also returns the bytes of values that it has accessed.
    pub(in crate::resp) fn apply(&mut self, keys: &[Key], call: &Call) -> (Reply, usize) {
        if self.is_too_large() {
            return (self.size_fault().into(), 0);
        }
        let need = if call.ignores_values() {
            Need::Presence
        } else {
            Need::Value
        };
        let places: SmallVec<usize, 4> = keys
            .iter()
            .map(|key| self.open(key, need, call.is_write))
            .collect();
        let bytes = |entries: &[Entry], measure: fn(&Entry) -> usize| {
            places
                .iter()
                .map(|it| measure(&entries[*it]))
                .sum::<usize>()
        };
        let before = bytes(&self.entries, Entry::size);
        let reply = call.apply(&mut Entries::new(&mut self.entries, &places));
        self.added_bytes += bytes(&self.entries, Entry::size).saturating_sub(before);
        if self.context.caller.has_events {
            self.collect_events(&places);
        }
        if call.is_write && self.script > 0 {
            places
                .iter()
                .for_each(|place| self.entries[*place].detach(call.command().buffer()));
        }
        (reply, bytes(&self.entries, Entry::accessed_bytes))
    }

    /// Takes the events of the last command from its entries. As in Redis, a key is reported as gone before its new name, and a
    /// moved element as pushed before it is popped.
    #[cold]
    fn collect_events(&mut self, places: &[usize]) {
        let first = self.events.len();
        for place in places {
            let key = &self.keys[*place].key;
            self.events.extend(
                self.entries[*place]
                    .events
                    .drain(..)
                    .map(|event| (key.clone(), event)),
            );
        }
        self.events[first..].sort_by_key(|(_, event)| {
            *event != "new" && !event.ends_with("_from") && !event.ends_with("push")
        });
    }

    /// Notes events of a command that has changed the result of [`Self::entry`].
    pub(in crate::resp) fn note_events(&mut self, key: &Key, events: [Option<Event>; 3]) {
        if self.context.caller.has_events {
            self.events.extend(
                events
                    .into_iter()
                    .flatten()
                    .map(|event| (key.clone(), event)),
            );
        }
    }

    pub(in crate::resp) fn take_events(&mut self) -> Vec<(Key, Event)> {
        std::mem::take(&mut self.events)
    }

    /// The entry of a key, for a command outside a script that needs this much of it.
    pub(in crate::resp) fn entry(&mut self, key: &Key, need: Need) -> &mut Entry {
        let place = self.open(key, need, false);
        &mut self.entries[place]
    }

    /// The entry of a key, if it has changed.
    pub(in crate::resp) fn changed_entry(&self, key: &Key) -> Option<&Entry> {
        Some(&self.entries[self.find(key)?]).filter(|entry| entry.is_changed())
    }

    /// Whether the present run may find a value for a key that a scan has listed. A missing key has none, so that a loop which
    /// deletes random keys ends.
    pub(in crate::resp) fn may_exist(&self, key: &Key) -> bool {
        self.find(key).is_none_or(|place| {
            let state = &self.keys[place];
            self.entries[place].exists() || state.known.is_none() && state.missing.is_none()
        })
    }

    /// The keys that have changed, in all databases.
    pub(in crate::resp) fn all_changed_keys(&self) -> impl Iterator<Item = &Key> {
        let keys = self.keys.iter().zip(&self.entries);
        keys.filter(|(_, entry)| entry.is_changed())
            .map(|(state, _)| &state.key)
    }

    /// The keys of a database that have changed.
    pub(in crate::resp) fn changed_keys(
        &self,
        database: Database,
    ) -> impl Iterator<Item = ChangedKey<'_>> {
        let changed = self
            .keys
            .iter()
            .zip(&self.entries)
            .filter(|(_, entry)| entry.is_changed());
        changed.filter_map(move |(state, entry)| {
            let stored = state.key.bytes();
            let (of, name) = Database::of_stored(stored);
            (of == database).then(|| ChangedKey {
                name: stored.slice_ref(name),
                existed: state.value.is_some(),
                entry,
            })
        })
    }

    pub(in crate::resp) const fn begin_script(&mut self) {
        self.scripts += 1;
        self.script = self.scripts;
        self.events_before_script = self.events.len();
    }

    /// Undoes the changes of the script if it has failed.
    pub(in crate::resp) fn end_script(&mut self, has_failed: bool) {
        self.script = 0;
        if has_failed {
            self.events.truncate(self.events_before_script);
        }
        for (place, entry) in self.undo.drain(..).filter(|_| has_failed) {
            self.entries[place] = entry;
        }
    }

    /// Undoes all changes, before another run.
    pub(in crate::resp) fn reset(&mut self) {
        for (state, entry) in self.keys.iter_mut().zip(&mut self.entries) {
            (*entry, state.dependency) = (state.entry(self.context), Dependency::None);
        }
        (self.added_bytes, self.used_keys) = (0, 0);
        self.events.clear();
    }

    /// Removes all keys, and returns those that were read, with their changes. A key that was created and deleted gets a
    /// tombstone, because WATCH and keyspace events need its version.
    pub(in crate::resp) fn take_keys(&mut self, may_write: bool) -> Vec<TransactionKey> {
        self.places.clear();
        let keys = self.keys.drain(..).zip(self.entries.drain(..));
        let read = keys
            .filter(|(state, _)| state.known.is_some())
            .map(|(state, entry)| {
                let is_changed = entry.is_changed() || may_write && state.needs_tombstone(&entry);
                let change = is_changed.then(|| {
                    let is_rewrite = !entry.is_changed();
                    let NewValue { value, expires_at } = entry.into_stored();
                    KeyChange {
                        is_rewrite,
                        keeps_expiry: expires_at.is_some()
                            && expires_at == state.expires_at
                            && state.dependency == Dependency::Version,
                        content: value.map(|value| (value, expires_at)),
                    }
                });
                TransactionKey {
                    key: state.key,
                    observed: state.observed,
                    dependency: state.dependency,
                    change,
                }
            });
        read.collect()
    }
}

#[cfg(test)]
mod tests {
    use shard_cache_proto::peer;

    use super::*;
    use crate::{resp::commands::entry::Life, update::ValueLimits};

    /// Whether a transaction writes a key that it has created and deleted.
    fn writes_transient_key(has_events: bool) -> bool {
        let mut workspace = Workspace::new(Context {
            now_millis: 0,
            limits: ValueLimits::default(),
            caller: Caller::decode(&peer::Function {
                has_events,
                ..peer::Function::default()
            }),
        });
        let key = Key::new(Bytes::from_static(b"k"));
        let place = workspace.declare(&key);
        workspace.store(place, Need::Value, (Observed::default(), None));
        let entry = workspace.entry(&key, Need::Value);
        entry.set_value(Value::EMPTY, Life::Forever);
        entry.delete();
        workspace.take_keys(true)[0].change.is_some()
    }

    #[test]
    fn a_key_that_was_created_and_deleted_gets_a_version() {
        assert_eq!([false, true].map(writes_transient_key), [true, true]);
    }
}
