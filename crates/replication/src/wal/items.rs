//! The format of the items in a frame: a kind of one byte, a length of four bytes, and a body. `docs/internals/wal.md`
//! lists the bodies.

use bytes::BufMut as _;

use super::fields::{Fields, put_bytes, put_version};
use crate::{
    key::{Database, Slot},
    store::{Bound, Class, Form, GhostItem, Item, MissCause, ValueItem},
    version::Version,
};

const VALUE: u8 = 1;
/// Only in format version 1.
const BYTE_PATCH: u8 = 2;
const TOMBSTONE: u8 = 3;
const GHOST: u8 = 4;
const PROMISE: u8 = 5;
const DISCARD: u8 = 6;
const BOUND: u8 = 7;
const DROP_SLOT: u8 = 8;
const FLUSH: u8 = 9;
pub(super) const SLOT_STATE: u8 = 10;
const CHECKPOINT: u8 = 11;
pub(super) const ROSTER: u8 = 12;
pub(super) const COMMANDS: u8 = 13;
pub(super) const MARKS: u8 = 14;
const CLOCK: u8 = 15;
const END: u8 = 16;
const CHANGES: u8 = 17;
const TREE_PART: u8 = 18;
/// A reader skips unknown kinds from this one on.
const OPTIONAL: u8 = 128;
pub(super) const FORMER_BOOTS: u8 = 128;
const CUTOFF: u8 = 129;

/// The flags of a value.
const TEXT: u8 = 1;
/// The class is not ordinary. Release 1.0.0 sets this flag for all results of atomic updates.
const PROTECTED: u8 = 1 << 1;
const EXPIRES: u8 = 1 << 2;
const LOCK: u8 = 1 << 3;
/// Bounds and causes, by their numbers in the format.
const BOUNDS: [Bound; 3] = [Bound::Floor, Bound::Mark, Bound::Promised];
const CAUSES: [MissCause; 4] = [
    MissCause::Evicted,
    MissCause::Expired,
    MissCause::Deleted,
    MissCause::GoneElsewhere,
];

/// The size of an item beyond its key and value, in bytes.
pub(super) const VALUE_OVERHEAD_BYTES: u64 = 34;
pub(super) const TOMBSTONE_OVERHEAD_BYTES: u64 = 21;
pub(super) const GHOST_BYTES: u64 = 31;

/// The first `count` parts of the tree with this id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Parts {
    pub(super) id: u64,
    pub(super) count: u32,
}

/// The value to which changes apply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Base {
    EmptyTree,
    /// The key's value with this version.
    Stored(Version),
    /// A tree that earlier items have appended in parts.
    Logged(Parts),
}

pub(super) enum Decoded<'a> {
    Store(Item<'a>),
    /// A value whose bytes are the difference to the key's value with this version.
    BytePatch(ValueItem<'a>, Version),
    /// A value whose bytes are its changes since the base (see `patch`).
    Changes(ValueItem<'a>, Base),
    /// The key, and the changes that append a part to the tree that is [`Base::Logged`].
    TreePart(&'a [u8], Parts, &'a [u8]),
    /// An item for `super::state` to decode: its kind and its body.
    State(u8, &'a [u8]),
    /// The WAL has all of a part from this position on. See `super::schedule`.
    Checkpoint {
        part: u16,
        from: u64,
    },
    /// Node time in milliseconds.
    Clock(u64),
    /// The node has stopped gracefully.
    End,
    Skipped,
}

/// Appends an item whose body `put_body` writes.
#[inline]
pub(super) fn put(out: &mut Vec<u8>, kind: u8, put_body: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(&[kind, 0, 0, 0, 0]);
    let body = out.len();
    put_body(out);
    let length = (out.len() - body) as u32;
    out[body - 4..body].copy_from_slice(&length.to_le_bytes());
}

#[inline]
fn put_value(out: &mut Vec<u8>, value: &ValueItem<'_>) {
    let flag = |is_set: bool, flag: u8| u8::from(is_set) * flag;
    out.push(
        flag(value.form == Form::Text, TEXT)
            | flag(value.class != Class::Ordinary, PROTECTED)
            | flag(value.class == Class::Lock, LOCK)
            | flag(value.expires_at.is_some(), EXPIRES),
    );
    put_version(out, value.version);
    out.put_u64_le(value.expires_at.unwrap_or(0));
    put_bytes(out, value.key);
    out.extend_from_slice(value.bytes);
}

#[inline]
pub(super) fn put_item(out: &mut Vec<u8>, item: &Item<'_>) {
    let keyed = |out: &mut Vec<u8>, kind, key, version| {
        put(out, kind, |out| {
            put_version(out, version);
            out.extend_from_slice(key);
        });
    };
    match *item {
        Item::Value(value) => put(out, VALUE, |out| put_value(out, &value)),
        Item::Tombstone(key, version) => keyed(out, TOMBSTONE, key, version),
        Item::Promise(key, version) => keyed(out, PROMISE, key, version),
        Item::Discard(key) => put(out, DISCARD, |out| out.extend_from_slice(key)),
        Item::Ghost(ghost) => put(out, GHOST, |out| {
            put_version(out, ghost.version);
            out.put_u64_le(ghost.position);
            out.extend([number_of(&CAUSES, ghost.cause), ghost.is_own.into()]);
        }),
        Item::Bound(Bound::Cutoff, slot, version) => put(out, CUTOFF, |out| {
            out.put_u16_le(slot.0);
            put_version(out, version);
        }),
        Item::Bound(bound, slot, version) => put(out, BOUND, |out| {
            out.push(number_of(&BOUNDS, bound));
            out.put_u16_le(slot.0);
            put_version(out, version);
        }),
        Item::DropSlot(slot) => put(out, DROP_SLOT, |out| out.put_u16_le(slot.0)),
        Item::Flush(database, version) => put(out, FLUSH, |out| {
            out.push(database.number());
            put_version(out, version);
        }),
    }
}

fn number_of<T: PartialEq>(all: &[T], one: T) -> u8 {
    all.iter().position(|it| *it == one).unwrap_or(0) as u8
}

fn put_parts(out: &mut Vec<u8>, parts: Parts) {
    out.put_u64_le(parts.id);
    out.put_u32_le(parts.count);
}

fn parts(body: &mut Fields<'_>) -> Option<Parts> {
    let (id, count) = (body.u64()?, body.u32()?);
    Some(Parts { id, count })
}

pub(super) fn put_changes(out: &mut Vec<u8>, item: &ValueItem<'_>, base: Base) {
    put(out, CHANGES, |out| {
        match base {
            Base::EmptyTree => out.push(0),
            Base::Stored(version) => {
                out.push(1);
                put_version(out, version);
            }
            Base::Logged(parts) => {
                out.push(2);
                put_parts(out, parts);
            }
        }
        put_value(out, item);
    });
}

/// Appends the part of a tree that follows the parts `before`.
pub(super) fn put_tree_part(out: &mut Vec<u8>, key: &[u8], before: Parts, changes: &[u8]) {
    put(out, TREE_PART, |out| {
        put_parts(out, before);
        put_bytes(out, key);
        out.extend_from_slice(changes);
    });
}

pub(super) fn put_checkpoint(out: &mut Vec<u8>, part: u16, from: u64) {
    put(out, CHECKPOINT, |out| {
        out.put_u16_le(part);
        out.put_u64_le(from);
    });
}

pub(super) fn put_clock(out: &mut Vec<u8>, millis: u64) {
    put(out, CLOCK, |out| out.put_u64_le(millis));
}

pub(super) fn put_end(out: &mut Vec<u8>) {
    put(out, END, |_| {});
}

/// Decodes the next item. `None` if it is malformed or has an unknown kind.
#[inline]
pub(super) fn next<'a>(items: &mut Fields<'a>) -> Option<Decoded<'a>> {
    let (kind, mut body) = (items.u8()?, Fields(items.bytes()?));
    let item = match kind {
        VALUE => Item::Value(value(body)?),
        TOMBSTONE | PROMISE => {
            let version = body.version()?;
            match kind {
                TOMBSTONE => Item::Tombstone(body.0, version),
                _ => Item::Promise(body.0, version),
            }
        }
        DISCARD => Item::Discard(body.0),
        GHOST => Item::Ghost(GhostItem {
            version: body.version()?,
            position: body.u64()?,
            cause: *CAUSES.get(usize::from(body.u8()?))?,
            is_own: body.u8()? != 0,
        }),
        BOUND => {
            let bound = *BOUNDS.get(usize::from(body.u8()?))?;
            Item::Bound(bound, Slot(body.u16()?), body.version()?)
        }
        CUTOFF => Item::Bound(Bound::Cutoff, Slot(body.u16()?), body.version()?),
        DROP_SLOT => Item::DropSlot(Slot(body.u16()?)),
        FLUSH => Item::Flush(Database::new(body.u8()?)?, body.version()?),
        BYTE_PATCH => {
            let base = body.version()?;
            return Some(Decoded::BytePatch(value(body)?, base));
        }
        CHANGES => {
            let base = match body.u8()? {
                0 => Base::EmptyTree,
                1 => Base::Stored(body.version()?),
                2 => Base::Logged(parts(&mut body)?),
                _ => return None,
            };
            return Some(Decoded::Changes(value(body)?, base));
        }
        TREE_PART => {
            let (before, key) = (parts(&mut body)?, body.bytes()?);
            return Some(Decoded::TreePart(key, before, body.0));
        }
        SLOT_STATE | ROSTER | COMMANDS | MARKS | FORMER_BOOTS => {
            return Some(Decoded::State(kind, body.0));
        }
        CHECKPOINT => {
            let (part, from) = (body.u16()?, body.u64()?);
            return Some(Decoded::Checkpoint { part, from });
        }
        CLOCK => return body.u64().map(Decoded::Clock),
        END => return Some(Decoded::End),
        _ if kind >= OPTIONAL => return Some(Decoded::Skipped),
        _ => return None,
    };
    Some(Decoded::Store(item))
}

#[inline]
fn value(mut body: Fields<'_>) -> Option<ValueItem<'_>> {
    let (flags, version, expiry) = (body.u8()?, body.version()?, body.u64()?);
    Some(ValueItem {
        version,
        expires_at: (flags & EXPIRES != 0).then_some(expiry),
        form: [Form::Bytes, Form::Text][usize::from(flags & TEXT != 0)],
        class: match (flags & PROTECTED, flags & LOCK) {
            (0, _) => Class::Ordinary,
            (_, 0) => Class::Protected,
            _ => Class::Lock,
        },
        key: body.bytes()?,
        bytes: body.0,
    })
}
