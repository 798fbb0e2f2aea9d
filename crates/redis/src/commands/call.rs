//! Commands whose only effect is to read or change the values of their keys.
//!
//! Parsing such a command yields a closure that takes these values and returns the reply. The same closure runs whether
//! the command is sent alone, in a transaction or by a script.

use std::{fmt, iter, num::NonZeroI64, sync::Arc};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use shard_cache_proto::peer::{self, function::Replies as WireReplies};
use smallvec::SmallVec;

use super::{
    entry::{Caller, Entries, Entry},
    events,
};
use crate::{
    collections::Collection,
    key::Database,
    store::Value,
    tree::Tree,
    update::{Effect, Function, Input},
    version::{DRIFT_MAX_MILLIS, Stamp, Version},
    wire::{
        fault::Fault,
        parser::Arguments,
        reply::{Protocol, Reply},
    },
};

/// Size in bytes of the length prefix of an encoded reply.
const LENGTH_BYTES: usize = size_of::<u32>();

type Apply = dyn Fn(&mut Entries<'_>) -> Result<Reply, Fault> + Send + Sync;

/// Counts the elements of a value that the reply to a command lists. `None` if the command fails.
type CountListed = dyn Fn(&Value) -> Option<usize> + Send + Sync;

/// A command on one or several keys.
#[derive(Clone)]
pub struct Call {
    pub is_write: bool,
    /// Whether the changes of the command may use the reserve of a full store.
    pub(super) allows_oom: bool,
    /// Whether the command counts as a conditional write, because of the script that calls it.
    pub(super) is_conditional: bool,
    /// Whether the command only reads one element, or a property of the value.
    pub reads_one: bool,
    /// Whether the command uses only [`Entry::add_to`], and so needs no copy of the value to undo a failure.
    only_adds: bool,
    parsed: Arc<ParsedCall<Apply>>,
}

/// The parts of a [`Call`] that its clones share.
struct ParsedCall<F: ?Sized> {
    keys: CallKeys,
    /// The command as the client sent it.
    command: Arguments,
    /// Set if the reply may list a large part of the value.
    count_listed: Option<Box<CountListed>>,
    /// Set if the command only adds this number to an integer, and replies with the sum.
    increment: Option<NonZeroI64>,
    apply: F,
}

enum CallKeys {
    One(Bytes),
    Several(Vec<Bytes>),
    /// A destination in this database, and a source in the selected database.
    Across(Database, [Bytes; 2]),
}

impl Call {
    /// A command on the key that is its first argument.
    pub(crate) fn on_key(
        command: &Arguments,
        apply: impl Fn(&mut Entry) -> Result<Reply, Fault> + Send + Sync + 'static,
    ) -> Self {
        Self::on_key_at(command, 1, apply)
    }

    /// A command that only adds or replaces elements of the collection at its first argument.
    pub(crate) fn adding<T: Collection>(
        command: &Arguments,
        add: impl Fn(&mut T) -> Reply + Send + Sync + 'static,
    ) -> Self {
        let growth_bytes = growth_bytes(command);
        let apply = move |entry: &mut Entry| entry.add_to(growth_bytes, &add);
        Self {
            only_adds: true,
            ..Self::on_key(command, apply)
        }
    }

    /// A read of the key at the first argument, whose reply may list a large part of the value.
    pub fn listing(
        command: &Arguments,
        count: impl Fn(&Value) -> Option<usize> + Send + Sync + 'static,
        list: impl Fn(&mut Entry) -> Result<Reply, Fault> + Send + Sync + 'static,
    ) -> Self {
        Self::on_key(command, list).with_listed(count)
    }

    /// Marks a new call as one whose reply may list a large part of the value.
    pub(crate) fn with_listed(
        mut self,
        count: impl Fn(&Value) -> Option<usize> + Send + Sync + 'static,
    ) -> Self {
        if let Some(parsed) = Arc::get_mut(&mut self.parsed) {
            parsed.count_listed = Some(Box::new(count));
        }
        self
    }

    /// Marks a new call as one that only adds a number to an integer, and replies with the sum.
    pub(crate) fn with_increment(mut self, increment: i64) -> Self {
        if let Some(parsed) = Arc::get_mut(&mut self.parsed) {
            parsed.increment = NonZeroI64::new(increment);
        }
        self
    }

    /// See [`Self::with_increment`]. `None` for an increment of 0, which changes nothing.
    pub fn increment(&self) -> Option<i64> {
        self.parsed.increment.map(NonZeroI64::get)
    }

    /// If the command only adds or replaces elements, an upper bound of the bytes that it adds.
    pub fn growth_bytes(&self) -> Option<usize> {
        self.only_adds.then(|| growth_bytes(&self.parsed.command))
    }

    /// A command on the key that is its argument number `place`.
    pub fn on_key_at(
        command: &Arguments,
        place: usize,
        apply: impl Fn(&mut Entry) -> Result<Reply, Fault> + Send + Sync + 'static,
    ) -> Self {
        let key = CallKeys::One(command.bytes(place));
        Self::new(command, key, move |entries| apply(&mut entries[0]))
    }

    /// A command on several keys. The function gets their entries in the same order.
    pub(crate) fn on_keys(
        command: &Arguments,
        keys: Vec<Bytes>,
        apply: impl Fn(&mut Entries<'_>) -> Result<Reply, Fault> + Send + Sync + 'static,
    ) -> Self {
        Self::new(command, CallKeys::Several(keys), apply)
    }

    /// A command on a destination key and a source key. The function gets their entries in this order. The destination
    /// is in `database`, or in the selected database if that is `None`.
    pub(crate) fn to_database(
        command: &Arguments,
        database: Option<Database>,
        keys: [Bytes; 2],
        apply: impl Fn(&mut Entries<'_>) -> Result<Reply, Fault> + Send + Sync + 'static,
    ) -> Self {
        let keys = match database {
            Some(database) => CallKeys::Across(database, keys),
            None => CallKeys::Several(keys.into()),
        };
        Self::new(command, keys, apply)
    }

    fn new(
        command: &Arguments,
        keys: CallKeys,
        apply: impl Fn(&mut Entries<'_>) -> Result<Reply, Fault> + Send + Sync + 'static,
    ) -> Self {
        let command = command.clone();
        Self {
            is_write: false,
            allows_oom: false,
            is_conditional: false,
            reads_one: false,
            only_adds: false,
            parsed: Arc::new(ParsedCall {
                keys,
                command,
                count_listed: None,
                increment: None,
                apply,
            }),
        }
    }

    /// The names of the keys, in the order of the entries that the function gets. A name can appear twice.
    pub fn keys(&self) -> &[Bytes] {
        match &self.parsed.keys {
            CallKeys::One(key) => std::slice::from_ref(key),
            CallKeys::Several(keys) => keys,
            CallKeys::Across(_, keys) => keys,
        }
    }

    /// The database and the name of each key, for a client that has selected the database `selected`.
    pub fn keys_in(&self, selected: Database) -> impl Iterator<Item = (Database, &Bytes)> {
        let first = match self.parsed.keys {
            CallKeys::Across(database, _) => database,
            CallKeys::One(_) | CallKeys::Several(_) => selected,
        };
        iter::once(first)
            .chain(iter::repeat(selected))
            .zip(self.keys())
    }

    /// Whether the command uses no key but `name` in the selected database.
    pub fn uses_only(&self, name: &Bytes) -> bool {
        !matches!(self.parsed.keys, CallKeys::Across(..))
            && self.keys().iter().all(|key| key == name)
    }

    /// The name of the key, if the syntax of the command allows only one.
    pub fn single_key(&self) -> Option<&Bytes> {
        match &self.parsed.keys {
            CallKeys::One(key) => Some(key),
            CallKeys::Several(_) | CallKeys::Across(..) => None,
        }
    }

    /// Executes the command. If it fails, nothing has changed.
    pub fn apply(&self, entries: &mut Entries<'_>) -> Reply {
        if self.is_write && entries.len() > 0 && entries[0].context().caller.has_events {
            return events::noting(self.command(), entries, |entries| self.execute(entries));
        }
        self.execute(entries)
    }

    #[inline]
    fn execute(&self, entries: &mut Entries<'_>) -> Reply {
        if self.allows_oom || self.is_conditional {
            return self.execute_with_retention(entries);
        }
        self.run(entries)
    }

    /// Executes the command, and applies `allows_oom` and `is_conditional` to its changes.
    fn execute_with_retention(&self, entries: &mut Entries<'_>) -> Reply {
        let state = |it: &Entry| (it.changes(), it.denied_changes(), it.conditional_class());
        let before: SmallVec<_, 2> = entries.iter().map(state).collect();
        let reply = self.run(entries);
        for (key, (changes, denied_changes, class)) in before.into_iter().enumerate() {
            if self.allows_oom {
                entries[key].allow_changes_after(denied_changes);
            }
            if self.is_conditional {
                entries[key].protect_changes_after(changes, class);
            }
        }
        reply
    }

    #[inline]
    fn run(&self, entries: &mut Entries<'_>) -> Reply {
        let apply = &self.parsed.apply;
        if self.is_write && !self.only_adds {
            entries.attempt(apply)
        } else {
            apply(entries).unwrap_or_else(Into::into)
        }
    }

    /// Executes the command on one entry. Call this only if all key arguments of the command name the same key.
    pub fn apply_to_one(&self, entry: &mut Entry) -> Reply {
        if self.single_key().is_some() {
            return self.apply(&mut Entries::one(entry));
        }
        let places = vec![0; self.keys().len()];
        self.apply(&mut Entries::new(std::slice::from_mut(entry), &places))
    }

    pub(super) fn is_any_of(&self, names: &[&str]) -> bool {
        let name = self.parsed.command.get(0);
        names
            .iter()
            .any(|it| name.eq_ignore_ascii_case(it.as_bytes()))
    }

    /// Whether the command depends only on which of its keys have a value.
    pub fn ignores_values(&self) -> bool {
        let command = &self.parsed.command;
        let reads_value = |place| {
            [&b"get"[..], b"keepttl", b"ifeq"]
                .iter()
                .any(|it| command.get(place).eq_ignore_ascii_case(it))
        };
        self.is_any_of(&[
            "del", "unlink", "exists", "mset", "msetnx", "setex", "psetex", "setnx",
        ]) || self.is_any_of(&["set"]) && !(3..command.len()).any(reads_value)
    }

    /// Whether the command changes all its keys in most calls.
    pub fn usually_changes(&self) -> bool {
        const NAMES: [&str; 17] = [
            "incr",
            "decr",
            "incrby",
            "decrby",
            "incrbyfloat",
            "append",
            "mset",
            "setex",
            "psetex",
            "hset",
            "hmset",
            "hincrby",
            "lpush",
            "rpush",
            "sadd",
            "zadd",
            "zincrby",
        ];
        let command = &self.parsed.command;
        let is_condition = |place| {
            [&b"nx"[..], b"xx", b"ifeq"]
                .iter()
                .any(|it| command.get(place).eq_ignore_ascii_case(it))
        };
        self.is_any_of(&NAMES) || self.is_any_of(&["set"]) && !(3..command.len()).any(is_condition)
    }

    /// Whether the command is the read of a backup, which does not count as an access.
    pub fn is_backup(&self) -> bool {
        self.parsed.count_listed.is_some() && self.is_any_of(&["dumpex"])
    }

    /// Whether the command only deletes its keys.
    pub fn is_delete(&self) -> bool {
        self.is_any_of(&["del", "unlink"])
    }

    /// Whether the command only changes the expiry of its key.
    pub fn is_expiry(&self) -> bool {
        self.is_any_of(&["expire", "pexpire", "expireat", "pexpireat", "persist"])
    }

    /// The command as the client sent it.
    pub fn command(&self) -> &Arguments {
        &self.parsed.command
    }

    /// Size of the command in bytes.
    pub fn size(&self) -> usize {
        self.parsed.command.size()
    }
}

/// An upper bound of what the arguments of a command add to the size and to the memory of a collection, in bytes. A sorted
/// set has each member twice.
fn growth_bytes(command: &Arguments) -> usize {
    const ELEMENT_OVERHEAD_BYTES: usize = 32;
    3 * command.size() + ELEMENT_OVERHEAD_BYTES * command.len()
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Shows only the size, because the arguments may be personal data and must not appear in logs.
        write!(f, "Call({} bytes)", self.size())
    }
}

/// The state of a key at the time of a client's WATCH.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WatchedState {
    /// The newest version of the key that WATCH found, if any.
    pub newest: Option<Version>,
    pub has_value: bool,
    /// The hybrid time before the last read that found the key unchanged. 0 if marks do not matter.
    pub verified_millis: u64,
}

impl WatchedState {
    /// Marks do not matter for this long after a read. A quick transaction thus succeeds however fast marks rise. They replace
    /// tombstones only after 500 ms.
    const FRESH_MILLIS: u64 = 100;

    pub fn encode(self) -> peer::function::Watched {
        peer::function::Watched {
            newest: self.newest.map(|it| peer::Ballot {
                stamp: it.stamp.raw(),
                writer: it.writer,
            }),
            has_value: self.has_value,
            verified_millis: self.verified_millis,
        }
    }

    pub fn decode(watched: peer::function::Watched) -> Self {
        Self {
            newest: watched
                .newest
                .map(|it| Version::new(Stamp::from_raw(it.stamp), it.writer)),
            has_value: watched.has_value,
            verified_millis: watched.verified_millis,
        }
    }

    /// Whether a mark could hide a change of the key by now.
    pub const fn needs_check(&self, now_millis: u64) -> bool {
        !self.has_value
            && self.verified_millis > 0
            && now_millis >= self.verified_millis + Self::FRESH_MILLIS
    }

    /// Whether this mark can have replaced a version that was written after the last read. Its writer's clock can be behind.
    pub fn is_reached_by(&self, mark_millis: u64) -> bool {
        mark_millis >= self.verified_millis.saturating_sub(DRIFT_MAX_MILLIS).max(1)
    }

    /// Whether EXEC must abort although the state [holds](Self::holds).
    pub fn is_in_doubt(&self, mark_millis: u64, now_millis: u64) -> bool {
        self.needs_check(now_millis) && self.is_reached_by(mark_millis)
    }

    /// Whether the key has neither changed nor expired since WATCH. The arguments are its present state.
    pub fn holds(&self, newest: Option<Version>, has_value: bool) -> bool {
        newest <= self.newest && has_value == self.has_value
    }
}

/// Why the commands of a `KeyFunction` are executed together. Determines what happens if their replies exceed the
/// `ReplyLimit`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Replies {
    /// There is only one command.
    Single,
    /// A transaction. If the replies are too large, all its commands fail and change nothing.
    Transaction,
    /// Consecutive commands of a pipeline. If the replies are too large, the last commands are not executed.
    Pipeline,
}

/// Limits the total size of the replies of commands that are executed together, because all of them are in memory at
/// once.
pub struct ReplyLimit {
    bytes: usize,
    pub(super) bytes_max: usize,
}

impl ReplyLimit {
    /// The rest of a pipeline is executed later, so its limit causes no error.
    pub const PIPELINE: Self = Self {
        bytes: 0,
        bytes_max: 8 << 20,
    };

    pub fn of_transaction(caller: Caller) -> Self {
        const BYTES_MAX: usize = 65 << 20;
        let bytes_max =
            (caller.value_bytes_max as usize).clamp(Self::PIPELINE.bytes_max, BYTES_MAX);
        Self {
            bytes: 0,
            bytes_max,
        }
    }

    /// Executes a command, unless earlier replies have exceeded the limit.
    pub fn execute(&mut self, command: impl FnOnce() -> Reply) -> Reply {
        if self.is_exceeded() {
            return Fault::LargeReplies.into();
        }
        let reply = command();
        self.count(&reply);
        reply
    }

    /// The error of a transaction that has exceeded the limit.
    pub const fn fault(&self) -> Fault {
        Fault::ReplyBytes {
            bytes: self.bytes,
            max: self.bytes_max,
        }
    }

    /// Counts a reply.
    pub fn count(&mut self, reply: &Reply) {
        self.bytes += reply.encoded_bytes();
    }

    pub const fn is_exceeded(&self) -> bool {
        self.bytes > self.bytes_max
    }
}

/// Splits the encoded replies of several commands. Each reply has a length prefix.
pub fn split_replies(mut encoded: Bytes) -> Vec<Reply> {
    let mut replies = Vec::new();
    while let Ok(length) = encoded.try_get_u32() {
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        replies.push(Reply::Encoded(encoded.split_to(length.min(encoded.len()))));
    }
    replies
}

/// Commands on one key that are executed in order, as one read or one atomic update of the key.
#[derive(Clone, Debug)]
pub struct KeyFunction {
    pub calls: SmallVec<Call, 1>,
    pub replies: Replies,
    /// The state of the key at WATCH, if the client watches it. If the key has changed since, no command is executed.
    pub watched: Option<Box<WatchedState>>,
    pub caller: Caller,
    /// See [`Function::may_fetch`].
    pub may_fetch: bool,
}

impl KeyFunction {
    /// A function that consists of one command.
    pub fn single(call: Call, caller: Caller) -> Self {
        Self {
            calls: SmallVec::inline([call]),
            replies: Replies::Single,
            watched: None,
            caller,
            may_fetch: true,
        }
    }

    /// A function that consists of several commands.
    pub fn of(calls: impl Iterator<Item = Call>, replies: Replies, caller: Caller) -> Self {
        Self {
            calls: calls.collect(),
            replies,
            watched: None,
            caller,
            may_fetch: true,
        }
    }

    /// Whether it may change the key.
    pub fn is_write(&self) -> bool {
        self.calls.iter().any(|call| call.is_write)
    }

    /// Whether the reply of the update ends with its keyspace events.
    pub fn has_events(&self) -> bool {
        self.caller.has_events && self.is_write()
    }

    /// Executes the commands on a value. Returns an array, except for [`Replies::Single`].
    pub fn execute(&self, entry: &mut Entry) -> Reply {
        if let ([call], Replies::Single) = (&self.calls[..], self.replies) {
            return call.apply(&mut Entries::one(entry));
        }
        let before = (self.replies == Replies::Transaction).then(|| entry.clone());
        let mut limit = match self.replies {
            Replies::Transaction => ReplyLimit::of_transaction(self.caller),
            Replies::Single | Replies::Pipeline => ReplyLimit::PIPELINE,
        };
        let mut replies = Vec::with_capacity(self.calls.len());
        for call in &self.calls {
            replies.push(limit.execute(|| call.apply(&mut Entries::one(entry))));
        }
        if let Some(before) = before.filter(|_| limit.is_exceeded()) {
            *entry = before;
            replies.fill(Fault::LargeReplies.into());
        }
        Reply::Array(replies)
    }

    pub fn encode_reply(&self, reply: &Reply) -> Bytes {
        let mut encoded = BytesMut::new();
        match (reply, self.replies) {
            // An empty encoding means that the watched key has changed.
            (Reply::NullArray, Replies::Transaction) => {}
            (Reply::Array(replies), Replies::Transaction | Replies::Pipeline) => {
                for reply in replies {
                    let place = encoded.len();
                    encoded.put_u32(0);
                    reply.write(self.caller.protocol, &mut encoded);
                    let length = encoded.len() - place - LENGTH_BYTES;
                    let length = u32::try_from(length).unwrap_or(u32::MAX);
                    encoded[place..][..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
                }
            }
            _ => reply.write(self.caller.protocol, &mut encoded),
        }
        encoded.freeze()
    }
}

impl Caller {
    /// A function without commands.
    pub fn encode(&self) -> peer::Function {
        peer::Function {
            resp3: self.protocol == Protocol::Resp3,
            system_offset: self.system_offset,
            seed: self.seed,
            script_timeout_millis: self.script_timeout_millis,
            value_bytes_max: self.value_bytes_max,
            // Without these two flags, release 1.0.0 rejects streams, expiring fields and elements above 8 MiB.
            has_streams: true,
            has_large_elements: true,
            has_events: self.has_events,
            ..peer::Function::default()
        }
    }

    pub const fn decode(function: &peer::Function) -> Self {
        Self {
            protocol: if function.resp3 {
                Protocol::Resp3
            } else {
                Protocol::Resp2
            },
            system_offset: function.system_offset,
            has_events: function.has_events,
            seed: function.seed,
            script_timeout_millis: function.script_timeout_millis,
            value_bytes_max: function.value_bytes_max,
        }
    }
}

impl Function for KeyFunction {
    fn apply(&self, input: &Input<'_>) -> Effect {
        let is_unchanged = |watched: &WatchedState| {
            let has_value = input.value.is_some();
            watched.holds(input.newest, has_value)
                && !watched.is_in_doubt(input.mark_millis, input.now_millis)
        };
        let mut entry = Entry::of_input(input, self.caller);
        let reply = if self.watched.as_deref().is_none_or(is_unchanged) {
            let class = self.watched.is_some().then(|| entry.conditional_class());
            let reply = self.execute(&mut entry);
            if let Some(class) = class {
                entry.protect_changes_after(0, class);
            }
            reply
        } else {
            Reply::NullArray
        };
        let reply = self.encode_reply(&reply);
        Effect {
            reply: if self.has_events() {
                events::append(&reply, &entry.events)
            } else {
                reply
            },
            new: entry.into_change(),
        }
    }

    fn listed_bytes(&self, tree: &Tree) -> usize {
        let (value, len) = (Value::Tree(tree.clone()), tree.sequences()[0].len());
        let count = |call: &Call| Some(call.parsed.count_listed.as_ref()?(&value)?.min(len));
        self.calls.iter().filter_map(count).sum::<usize>() * tree.bytes().div_ceil(len.max(1))
    }

    fn may_fetch(&self) -> bool {
        self.may_fetch
    }

    fn encode(&self) -> Bytes {
        let commands = self.calls.iter().map(|call| peer::function::Command {
            arguments: call.parsed.command.bytes_from(0),
        });
        let function = peer::Function {
            commands: commands.collect(),
            replies: match self.replies {
                Replies::Single => WireReplies::Single,
                Replies::Transaction => WireReplies::Transaction,
                Replies::Pipeline => WireReplies::Pipeline,
            }
            .into(),
            watched: self.watched.as_deref().copied().map(WatchedState::encode),
            ..self.caller.encode()
        };
        function.encode_to_vec().into()
    }

    fn payload_bytes(&self) -> usize {
        self.calls.iter().map(Call::size).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::{super::entry::value_of, *};
    use crate::commands::table::call_of;

    /// Changes a value of 1 MiB, reads it nine times, and changes it again. Returns how many replies are not errors,
    /// and whether the value has changed.
    fn execute_large(replies: Replies) -> (usize, bool) {
        let (write, read) = ("SETRANGE k 0 x", "GETRANGE k 0 -1");
        let commands = [&[write][..], &[read; 9], &[write]].concat();
        let calls = commands.iter().map(|command| {
            let parts: Vec<&str> = command.split(' ').collect();
            call_of(&parts)
        });
        let function = KeyFunction::of(calls, replies, Caller::FOR_TESTS);
        let mut entry = Entry::for_tests(Some(value_of(vec![0; 1 << 20].into())), None);
        let Reply::Array(replies) = function.execute(&mut entry) else {
            panic!("there are several replies");
        };
        let executed = replies
            .iter()
            .filter(|reply| !Fault::LargeReplies.is_in(reply));
        (executed.count(), entry.into_change().is_some())
    }

    #[test]
    fn large_replies_end_a_pipeline_and_abort_a_transaction() {
        assert_eq!(execute_large(Replies::Pipeline), (9, true));
        assert_eq!(execute_large(Replies::Transaction), (0, false));
    }
}
