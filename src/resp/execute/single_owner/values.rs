//! GET, MGET, MSET and INCR, directly on the store.

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use crate::{
    collections::may_be_collection,
    coordinator::SingleOwner,
    frontend::transit::SMALL_BYTES,
    key::{Database, Key},
    resp::{
        commands::entry::value_of,
        execute::{
            multi_key::value_or_null,
            requests::{Form, Route, key_of},
        },
        wire::{
            numbers::{integer, integer_text},
            reply::{Protocol, Reply, write_bytes, write_length},
        },
    },
    store::Class,
};

/// Maximum number of keys of a command. It locks their shards together.
const KEYS_MAX: usize = 256;
/// Number of keys that need no allocation.
const USUAL_KEYS: usize = 32;
/// Maximum size of a reply, in bytes. A larger one needs a reservation.
const REPLY_BYTES_MAX: usize = 64 * 1024;

/// Appends the values of keys to `out`, directly from the store.
#[inline]
pub(super) fn write_values(
    owner: &SingleOwner<'_>,
    keys: &[Key],
    protocol: Protocol,
    out: &mut BytesMut,
) -> Option<()> {
    let start = out.len();
    let read = owner.read_borrowed(keys, |found| {
        match found.value() {
            None => Reply::Null.write(protocol, out),
            Some(value)
                if value.len() > SMALL_BYTES
                    || may_be_collection(value)
                    || out.len() - start > REPLY_BYTES_MAX =>
            {
                return None;
            }
            Some(value) => write_bytes(value, out),
        }
        Some(())
    });
    if read.is_none() {
        out.truncate(start);
    }
    read
}

/// Adds to a counter whose number of digits stays the same. Returns the sum.
///
/// Without this shortcut, a pipelined INCR takes 1.4 times the instructions (`bench/compare --instructions`).
#[inline]
pub(super) fn add(owner: &SingleOwner<'_>, key: &Key, increment: i64) -> Option<i64> {
    let mut sum = 0;
    owner.rewrite(key, |present| {
        sum = integer(present).ok()?.checked_add(increment)?;
        Some(value_of(integer_text(sum)).with_class(Class::Protected))
    })?;
    Some(sum)
}

impl Route {
    /// `None` if there are too many names, or one is too long.
    #[inline]
    fn keys_of(&self, database: Database, names: &[Bytes]) -> Option<SmallVec<Key, USUAL_KEYS>> {
        if names.len() > KEYS_MAX {
            return None;
        }
        let mut keys = SmallVec::with_capacity(names.len());
        for name in names {
            keys.push(key_of(&self.guard.limits, database, name.clone()).ok()?);
        }
        Some(keys)
    }

    /// Executes MGET as a local read, if the store cannot lend one of its values. Returns `None` if there is no memory for the reply.
    pub(in crate::resp) fn get_many_locally(
        &self,
        owner: &SingleOwner<'_>,
        database: Database,
        names: &[Bytes],
    ) -> Option<Reply> {
        let keys = self.keys_of(database, names)?;
        let reads = owner.read_clean_copies(&keys)?;
        let hits = Vec::from_iter(reads.iter().map(|it| it.found));
        let values = reads
            .into_iter()
            .map(|it| value_or_null(Form::Value.reply(it)));
        let reply = Reply::Array(values.collect());
        (reply.value_bytes() <= self.guard.limits.max_batch_bytes).then_some(())?;
        let reply = self.try_reserve(reply)?;
        (keys.iter().zip(hits)).for_each(|(key, is_hit)| owner.count_copy(key, is_hit));
        Some(reply)
    }

    /// Executes MGET, and appends its reply to `out`.
    pub(in crate::resp) fn get_many_as_single_owner(
        &self,
        owner: &SingleOwner<'_>,
        database: Database,
        names: &[Bytes],
        protocol: Protocol,
        out: &mut BytesMut,
    ) -> Option<()> {
        let keys = self.keys_of(database, names)?;
        let start = out.len();
        write_length(b'*', keys.len(), out);
        let written = write_values(owner, &keys, protocol, out);
        if written.is_none() {
            out.truncate(start);
        }
        written
    }

    /// Executes MSET. As a transaction, an MSET of ten keys takes 2.6 times the instructions (`bench/compare --instructions`).
    pub(in crate::resp) fn set_many_as_single_owner(
        &self,
        owner: &SingleOwner<'_>,
        database: Database,
        pairs: &[(Bytes, Bytes)],
    ) -> Option<()> {
        if pairs.len() > KEYS_MAX {
            return None;
        }
        let mut values = Vec::with_capacity(pairs.len());
        for (name, value) in pairs {
            let key = key_of(&self.guard.limits, database, name.clone()).ok()?;
            let value = Some(value_of(value.clone())).filter(|it| self.guard.is_small(it))?;
            values.push((key, (value, None)));
        }
        let mut hashes: SmallVec<u64, USUAL_KEYS> =
            values.iter().map(|(key, _)| key.hash()).collect();
        hashes.sort_unstable();
        if hashes.array_windows().any(|[one, other]| one == other) {
            return None;
        }
        owner.overwrite(&values)
    }
}
