//! The value of a key while commands read and change it.

use std::ops::{Index, IndexMut};

use bytes::Bytes;

use crate::{
    collections::{
        Collection, ELEMENT_BYTES_MAX, Hash, Kind, List, Malformed, Set, SortedSet, Stream,
        flatten, has_expiring_fields, kind_of,
    },
    event::Event,
    store::{Class, Form, Value},
    update::{Input, NewValue, ValueLimits},
    wire::{
        fault::{Fault, ValueLimit},
        reply::{Protocol, Reply},
    },
};

/// Properties of a client and of the node that it is connected to. They are sent with a command, so that it sees the
/// same values on whichever node it runs.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    pub protocol: Protocol,
    /// System time minus hybrid time at the node of the client, in milliseconds. *Hybrid time* is the time of the
    /// hybrid logical clock, in which expiries are stored.
    pub system_offset: i64,
    /// Whether commands note their keyspace events.
    pub has_events: bool,
    /// Seed for commands that choose random elements of a collection, such as HRANDFIELD.
    pub seed: u64,
    /// `server.resp.script_timeout` at the node of the client, in milliseconds.
    pub script_timeout_millis: u32,
    /// `server.resp.max_value_size` at the node of the client, in bytes. 0 if `server.cache.max_value_size` applies.
    pub value_bytes_max: u32,
}

#[cfg(test)]
impl Caller {
    pub(crate) const FOR_TESTS: Self = Self {
        protocol: Protocol::Resp2,
        system_offset: 0,
        has_events: false,
        seed: 1,
        script_timeout_millis: 100,
        value_bytes_max: 0,
    };
}

/// What commands know besides the values of their keys.
#[derive(Clone, Copy, Debug)]
pub struct Context {
    /// The present hybrid time in milliseconds.
    pub now_millis: u64,
    pub limits: ValueLimits,
    pub caller: Caller,
}

impl Context {
    pub const fn limit(&self) -> ValueLimit {
        match self.caller.value_bytes_max {
            0 => ValueLimit::Cache(self.limits.bytes_max),
            max => ValueLimit::Resp(max as usize),
        }
    }
}

/// A command on one element of a tree copies about this many bytes.
const TREE_ACCESS_BYTES: usize = 4096;

/// A change of a stream that adds no entry may exceed the limit on values by that limit divided by this. Otherwise the consumers
/// of a full stream could not record which entries they have read.
const STREAM_RESERVE_DIVISOR: usize = 16;

/// How long a value lives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Life {
    Forever,
    /// The new value keeps the expiry of the present value.
    Kept,
    /// For this many milliseconds from now on.
    For(i64),
    /// Until this system time, in milliseconds since the Unix epoch.
    Until(i64),
}

/// A value with its expiry, for commands that move or copy it to another key.
#[derive(Clone, PartialEq, Debug)]
pub struct Content {
    value: Value,
    /// In milliseconds of hybrid time. `None` if the value never expires.
    expires_at: Option<u64>,
}

impl Content {
    /// Replaces the expiry of a hash's record, which ends with the last field, by the one that clients have given the key.
    /// `None` if all fields have expired.
    #[cold]
    fn with_key_expiry(self, now_millis: u64) -> Option<Self> {
        let Ok(hash) = Hash::read(&self.value) else {
            return Some(self);
        };
        let expires_at = hash.key_expiry(self.expires_at);
        (!hash.at(now_millis).is_empty()).then_some(Self { expires_at, ..self })
    }

    /// The reverse of [`Self::with_key_expiry`].
    #[cold]
    fn with_record_expiry(self) -> Self {
        let Ok(mut hash) = Hash::read(&self.value) else {
            return self;
        };
        let expires_at = hash.set_key_expiry(self.expires_at);
        Self {
            value: hash.into_value(),
            expires_at,
        }
    }
}

/// A string as it is stored. Valid UTF-8 is stored as text, so that gRPC and HTTP clients read it as text.
pub fn value_of(bytes: Bytes) -> Value {
    let form = Form::of(&bytes);
    Value::string(bytes, form)
}

/// The type of a value in the words of the command TYPE.
pub fn type_name(value: Option<&Value>) -> &'static str {
    match value.map(kind_of) {
        None => "none",
        Some(None) => "string",
        Some(Some(Kind::Hash)) => "hash",
        Some(Some(Kind::List)) => "list",
        Some(Some(Kind::Set)) => "set",
        Some(Some(Kind::SortedSet)) => "zset",
        Some(Some(Kind::Stream)) => "stream",
    }
}

/// The value of one key. If a command fails, none of its changes is stored.
#[derive(Clone, Debug)]
pub struct Entry {
    content: Option<Content>,
    context: Context,
    /// Number of changes since the value was read.
    changes: u32,
    /// How many of these changes may use the reserve of a full store.
    allowed_changes: u32,
    /// The keyspace events of these changes, if [`Caller::has_events`].
    pub events: Vec<Event>,
}

impl Entry {
    /// `expires_at` is in milliseconds of hybrid time.
    pub fn new(value: Option<Value>, expires_at: Option<u64>, context: Context) -> Self {
        let content = value.map(|value| Content { value, expires_at });
        Self {
            content: match content {
                Some(stored) if has_expiring_fields(&stored.value) => {
                    stored.with_key_expiry(context.now_millis)
                }
                content => content,
            },
            context,
            changes: 0,
            allowed_changes: 0,
            events: Vec::new(),
        }
    }

    /// Creates the entry from the stored value and expiry that an atomic update or a read passes in `input`.
    pub fn of_input(input: &Input<'_>, caller: Caller) -> Self {
        let context = Context {
            now_millis: input.now_millis,
            limits: input.limits,
            caller,
        };
        Self::new(input.value.cloned(), input.expires_at, context)
    }

    /// An entry at the time 1000, with a limit of 1 MiB for its value.
    #[cfg(test)]
    pub(crate) fn for_tests(value: Option<Value>, expires_at: Option<u64>) -> Self {
        let context = Context {
            now_millis: 1000,
            limits: ValueLimits {
                bytes_max: 1 << 20,
                large_bytes: 4096,
            },
            caller: Caller::FOR_TESTS,
        };
        Self::new(value, expires_at, context)
    }

    /// Sets the context of the next command of a transaction.
    pub const fn set_context(&mut self, context: Context) {
        self.context = context;
    }

    pub const fn context(&self) -> &Context {
        &self.context
    }

    pub const fn is_changed(&self) -> bool {
        self.changes > 0
    }

    /// A number that differs after each change.
    pub const fn changes(&self) -> u32 {
        self.changes
    }

    /// Number of changes that may not use the reserve of a full store.
    pub(super) const fn denied_changes(&self) -> u32 {
        self.changes.saturating_sub(self.allowed_changes)
    }

    /// Allows all changes to use the reserve that were made since [`Self::denied_changes`] returned `denied`.
    pub(super) const fn allow_changes_after(&mut self, denied: u32) {
        self.allowed_changes = self.changes.saturating_sub(denied);
    }

    /// The class of the value that a conditional write would store now.
    pub fn conditional_class(&self) -> Class {
        self.raw().map_or(Class::Lock, |it| it.class().renewed())
    }

    /// Gives an ordinary string or hash this class, if it has changed since [`Self::changes`] returned `changes`. Call this
    /// if the condition of a write was outside its command: in WATCH, or in an earlier command of a script.
    pub fn protect_changes_after(&mut self, changes: u32, class: Class) {
        let is_unclassed = |value: &Value| {
            value.class() == Class::Ordinary && matches!(kind_of(value), None | Some(Kind::Hash))
        };
        if self.changes > changes && self.raw().is_some_and(is_unclassed) {
            self.set_class(class);
        }
    }

    /// The class of the value. It is ordinary if there is none.
    pub(crate) fn class(&self) -> Class {
        self.raw().map(Value::class).unwrap_or_default()
    }

    /// Sets the class of a value that the running command has stored.
    pub(crate) const fn set_class(&mut self, class: Class) {
        if let Some(content) = &mut self.content {
            content.value.retention_mut().class = class;
        }
    }

    const fn note_change(&mut self) {
        self.changes = self.changes.saturating_add(1);
    }

    pub(crate) fn note_event(&mut self, event: Event) {
        if self.context.caller.has_events {
            self.events.push(event);
        }
    }

    /// Number of expired fields that the value still stores.
    pub(crate) fn expired_fields(&self) -> usize {
        let is_expiring = self.raw().is_some_and(has_expiring_fields);
        is_expiring
            .then(|| self.hash().ok())
            .flatten()
            .map_or(0, |it| it.expired())
    }

    pub const fn exists(&self) -> bool {
        self.content.is_some()
    }

    /// The value, whatever its type.
    pub fn raw(&self) -> Option<&Value> {
        self.content.as_ref().map(|content| &content.value)
    }

    /// The [size](Value::size) of the value. 0 if there is none.
    pub fn size(&self) -> usize {
        self.raw().map_or(0, Value::size)
    }

    /// The bytes that a command usually copies or reads. A tree shares the rest with the stored value.
    pub fn accessed_bytes(&self) -> usize {
        match self.raw() {
            Some(Value::Tree(_)) => self.size().min(TREE_ACCESS_BYTES),
            Some(Value::Flat { .. }) | None => self.size(),
        }
    }

    /// The type in the words of the command TYPE.
    pub fn type_name(&self) -> &'static str {
        type_name(self.raw())
    }

    /// The string, or `None` if the key has no value.
    ///
    /// # Errors
    /// [`Fault::WrongType`] if the value is a collection. Likewise, `hash`, `list`, `set` and `sorted_set` return it
    /// for a value of another type, and [`Fault::MalformedCollection`] for one of their type that they cannot decode.
    pub fn string(&self) -> Result<Option<&Value>, Fault> {
        match self.raw() {
            Some(value) if kind_of(value).is_some() => Err(Fault::WrongType),
            value => Ok(value),
        }
    }

    /// As [`Entry::string`], in one piece. Copies a long string.
    pub fn bytes(&self) -> Result<Option<Bytes>, Fault> {
        Ok(self.string()?.cloned().map(flatten))
    }

    /// The hash. If the key has no value, this method, `list`, `set` and `sorted_set` return an empty collection.
    pub fn hash(&self) -> Result<Hash, Fault> {
        self.collection()
    }

    pub fn list(&self) -> Result<List, Fault> {
        self.collection()
    }

    pub fn set(&self) -> Result<Set, Fault> {
        self.collection()
    }

    pub(crate) fn sorted_set(&self) -> Result<SortedSet, Fault> {
        self.collection()
    }

    fn collection<T: Collection>(&self) -> Result<T, Fault> {
        match self.raw() {
            None => Ok(T::default()),
            Some(value) => Ok(T::read(value)
                .map_err(|Malformed| match kind_of(value) == Some(T::KIND) {
                    true => Fault::MalformedCollection,
                    false => Fault::WrongType,
                })?
                .at(self.context.now_millis)),
        }
    }

    /// The stream, or `None` if the key has no value. A stream exists even without entries.
    pub fn stream(&self) -> Result<Option<Stream>, Fault> {
        self.exists().then(|| self.collection()).transpose()
    }

    /// Stores a stream if it has changed.
    pub(crate) fn put_stream(&mut self, stream: Stream) -> Result<(), Fault> {
        match stream.largest_change().is_some() || !self.exists() {
            true => self.put_elements(stream),
            false => Ok(()),
        }
    }

    /// Replaces the value with a protected string. The expiry stays the same.
    ///
    /// # Errors
    /// [`Fault::TooLarge`] if the value exceeds its size limit. The `put_` methods for collections
    /// return [`Fault::LargeCollection`] in that case.
    pub(crate) fn put_string(&mut self, value: Bytes) -> Result<(), Fault> {
        self.check_size(value.len())?;
        self.put(value_of(value).with_class(Class::Protected));
        Ok(())
    }

    /// Overwrites a part of the string. Fills the string up with zero bytes if it ends before `offset`.
    pub(crate) fn put_part(&mut self, offset: usize, part: &[u8]) -> Result<(), Fault> {
        let present = self.string()?.unwrap_or(&Value::EMPTY).clone();
        self.check_size(offset.saturating_add(part.len()))?;
        self.put(
            match present.overwritten(
                offset,
                part,
                Form::of(part),
                self.context.limits.large_bytes,
            ) {
                // The parts may have become text together.
                Value::Flat {
                    bytes,
                    form: Form::Bytes,
                    ..
                } => value_of(bytes),
                value => value,
            },
        );
        self.set_class(Class::Protected);
        Ok(())
    }

    /// Checks the size of a new string. A value above the limit may stay as large as it is.
    pub fn check_size(&self, size: usize) -> Result<(), Fault> {
        let limit = self.context.limit();
        match size > limit.bytes() && size > self.size() {
            true => Err(Fault::TooLarge(limit)),
            false => Ok(()),
        }
    }

    /// Replaces the value with a hash, or deletes the key if the hash is empty. The expiry stays the same.
    pub(crate) fn put_hash(&mut self, hash: Hash) -> Result<(), Fault> {
        self.put_collection(hash)
    }

    /// As [`Entry::put_hash`].
    pub(crate) fn put_list(&mut self, list: List) -> Result<(), Fault> {
        self.put_collection(list)
    }

    pub(crate) fn put_set(&mut self, set: Set) -> Result<(), Fault> {
        self.put_collection(set)
    }

    pub(crate) fn put_sorted_set(&mut self, set: SortedSet) -> Result<(), Fault> {
        self.put_collection(set)
    }

    fn put_collection(&mut self, collection: impl Collection) -> Result<(), Fault> {
        if collection.is_empty() {
            self.delete();
            return Ok(());
        }
        self.put_elements(collection)
    }

    fn put_elements(&mut self, collection: impl Collection) -> Result<(), Fault> {
        let max = ELEMENT_BYTES_MAX;
        if let Some(size) = collection.largest_change().filter(|it| *it > max) {
            return Err(Fault::LargeElement { size, max });
        }
        let (len, limit) = (collection.len(), self.context.limit());
        let value = collection.into_value();
        if self.check_size(value.size()).is_err() && !self.fits_stream_reserve(len, value.size()) {
            return Err(Fault::LargeCollection(limit));
        }
        self.put(value.with_class(self.class()));
        Ok(())
    }

    /// Whether the key has a stream that may grow to this size if it then has `len` entries.
    #[cold]
    fn fits_stream_reserve(&self, len: usize, size: usize) -> bool {
        let limit = self.context.limit().bytes();
        size <= limit + limit / STREAM_RESERVE_DIVISOR
            && matches!(self.stream(), Ok(Some(stream)) if len <= stream.len())
    }

    fn put(&mut self, value: Value) {
        let expires_at = self.content.as_ref().and_then(|it| it.expires_at);
        self.replace(Some(Content { value, expires_at }));
    }

    /// Executes a command that only adds or replaces elements, by at most `growth_bytes`. It changes nothing if it fails.
    /// Unlike the `put_` methods, this changes a tree in place unless another value shares it.
    pub(crate) fn add_to<T: Collection>(
        &mut self,
        growth_bytes: usize,
        add: impl FnOnce(&mut T) -> Reply,
    ) -> Result<Reply, Fault> {
        let mut collection = self.collection::<T>()?;
        let has_room = growth_bytes <= ELEMENT_BYTES_MAX
            && self.size() + growth_bytes <= self.context.limit().bytes();
        if let Some(Content {
            value: value @ Value::Tree(_),
            ..
        }) = self.content.as_mut().filter(|_| has_room)
        {
            *value = Value::EMPTY;
            let reply = add(&mut collection);
            self.changes = self
                .changes
                .saturating_add(collection.largest_change().is_some().into());
            *value = collection.into_value();
            return Ok(reply);
        }
        let reply = add(&mut collection);
        if collection.largest_change().is_some() {
            self.put_collection(collection)?;
        }
        Ok(reply)
    }

    /// The value, whether or not it has changed.
    pub fn into_value(self) -> Option<Value> {
        self.content.map(|content| content.value)
    }

    /// Copies the value if it is a slice of less than seven eighths of `command`, because a slice keeps the whole command
    /// in memory.
    pub fn detach(&mut self, command: &[u8]) {
        if let Some(Content {
            value: Value::Flat { bytes, .. },
            ..
        }) = &mut self.content
            && command.as_ptr_range().contains(&bytes.as_ptr())
            && bytes.len() < command.len() - command.len() / 8
        {
            *bytes = Bytes::copy_from_slice(bytes);
        }
    }

    /// The value with its expiry, to move or copy it.
    pub const fn content(&self) -> Option<&Content> {
        self.content.as_ref()
    }

    /// Replaces the value and its expiry. `None` deletes the key.
    pub fn replace(&mut self, content: Option<Content>) {
        self.content = content;
        self.note_change();
    }

    /// Replaces the value and its expiry, as SET does.
    pub fn set_value(&mut self, value: Value, life: Life) {
        self.replace(Some(Content {
            value,
            expires_at: None,
        }));
        self.set_life(life);
    }

    /// As [`Entry::set_value`], for a record that the node adds to a transaction. It may use the reserve of a full store, so that
    /// only the client's commands decide whether the transaction is rejected.
    pub fn set_internal_value(&mut self, value: Value, life: Life) {
        self.set_value(value, life);
        self.allow_changes_after(0);
    }

    /// As [`Entry::set_value`], for a value of any type.
    pub(crate) fn put_restored(&mut self, value: Value, life: Life) -> Result<(), Fault> {
        if kind_of(&value).is_none() {
            self.check_size(value.size())?;
        }
        if self.check_size(value.size()).is_err() {
            return Err(Fault::LargeCollection(self.context.limit()));
        }
        self.set_value(value, life);
        Ok(())
    }

    /// Deletes the key. Returns whether it had a value.
    pub fn delete(&mut self) -> bool {
        let had_value = self.exists();
        if had_value {
            self.replace(None);
        }
        had_value
    }

    /// The present system time of the node that the client is connected to, in milliseconds since the Unix epoch.
    pub const fn now_millis(&self) -> i64 {
        self.context
            .now_millis
            .cast_signed()
            .saturating_add(self.context.caller.system_offset)
    }

    /// When the value expires, in system time of the client's node in milliseconds since the Unix epoch.
    pub fn expires_at(&self) -> Option<i64> {
        let at = self.content.as_ref()?.expires_at?;
        Some(
            at.cast_signed()
                .saturating_add(self.context.caller.system_offset),
        )
    }

    /// Gives the value another time to live. Deletes the key if that time is over.
    pub(crate) fn set_life(&mut self, life: Life) {
        let now = self.context.now_millis.cast_signed();
        let at = match life {
            Life::Kept => return,
            Life::Forever => None,
            Life::For(millis) => Some(now.saturating_add(millis)),
            Life::Until(at) => Some(at.saturating_sub(self.context.caller.system_offset)),
        };
        let Some(content) = &mut self.content else {
            return;
        };
        if at.is_some_and(|at| at <= now) {
            self.delete();
            return;
        }
        content.expires_at = at.map(i64::cast_unsigned);
        self.note_change();
    }

    /// A random number below `bound`, which must not be 0. Each call advances the seed, so a command can draw several
    /// numbers.
    pub fn random(&mut self, bound: usize) -> usize {
        // SplitMix64.
        self.context.caller.seed = self.context.caller.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.context.caller.seed;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        let scaled = (u128::from(mixed) * bound as u128) >> u64::BITS;
        usize::try_from(scaled).unwrap_or_default()
    }

    /// The new value and the expiry of its record, or `None` if nothing has changed.
    pub fn into_change(self) -> Option<NewValue> {
        self.is_changed().then(|| self.into_stored())
    }

    /// The value and the expiry of its record.
    pub fn into_stored(self) -> NewValue {
        let may_use_reserve = self.denied_changes() == 0;
        let mut content = match self.content {
            Some(content) if has_expiring_fields(&content.value) => {
                Some(content.with_record_expiry())
            }
            content => content,
        };
        if let Some(content) = &mut content {
            content.value.retention_mut().may_use_reserve = may_use_reserve;
        }
        NewValue {
            expires_at: content.as_ref().and_then(|it| it.expires_at),
            value: content.map(|it| it.value),
        }
    }
}

/// The entries of a command's keys, by the place of the key in the command. A key that appears twice has one entry.
#[derive(Debug)]
pub struct Entries<'a> {
    /// The entries of all keys of a transaction.
    all: &'a mut [Entry],
    /// For each key of the command, the index of its entry in `all`.
    places: &'a [usize],
}

impl<'a> Entries<'a> {
    /// `places` has an index into `all` for each key of the command. Every index must be in bounds.
    pub const fn new(all: &'a mut [Entry], places: &'a [usize]) -> Self {
        Self { all, places }
    }

    pub const fn one(entry: &'a mut Entry) -> Self {
        Self::new(std::slice::from_mut(entry), &[0])
    }

    /// Number of keys.
    pub const fn len(&self) -> usize {
        self.places.len()
    }

    /// Whether two keys of the command are the same key.
    pub fn is_same(&self, one: usize, other: usize) -> bool {
        self.places[one] == self.places[other]
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Entry> {
        self.places.iter().map(|place| &self.all[*place])
    }

    /// Executes a command. If it fails, it changes nothing.
    pub fn attempt(&mut self, apply: impl FnOnce(&mut Self) -> Result<Reply, Fault>) -> Reply {
        if let [place] = *self.places {
            let before = self.all[place].clone();
            return apply(self).unwrap_or_else(|fault| {
                // The next command must not draw the same random numbers as the failed one.
                let context = self.all[place].context;
                self.all[place] = Entry { context, ..before };
                fault.into()
            });
        }
        let before: Vec<Entry> = self.iter().cloned().collect();
        apply(self).unwrap_or_else(|fault| {
            for (place, entry) in self.places.iter().zip(before) {
                self.all[*place] = entry;
            }
            fault.into()
        })
    }
}

impl Index<usize> for Entries<'_> {
    type Output = Entry;

    fn index(&self, key: usize) -> &Entry {
        &self.all[self.places[key]]
    }
}

impl IndexMut<usize> for Entries<'_> {
    fn index_mut(&mut self, key: usize) -> &mut Entry {
        &mut self.all[self.places[key]]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_kept_as_text() {
        assert_eq!(value_of(Bytes::from("é")).form(), Form::Text);
        assert_eq!(value_of(Bytes::from_static(&[0xff])).form(), Form::Bytes);
    }
}
