//! Commands on hashes.

mod expiry;

use bytes::Bytes;

use super::{
    call::Call,
    entry::Entry,
    listing::listed,
    members::{list_all, on_key},
    row::{Group, ParseResult, read, read_one, write},
    scanning::{bounded, random_places, scan_options, scan_reply, signed_count},
};
use crate::{
    collections::{Collection as _, Hash},
    wire::{
        fault::Fault,
        long_double::LongDouble,
        numbers::integer,
        parser::Arguments,
        reply::{OK, Reply},
    },
};

pub(crate) const GROUPS: &[Group] = &[HASHES, expiry::GROUP];

const HASHES: Group = Group {
    commands: &[
        write("hset", -4, |command| set(command, "hset", None)),
        read_one("hget", 3, |command| {
            let name = command.bytes(2);
            on_hash(command, move |hash| Ok(optional(hash.get(&name))))
        }),
        write("hmset", -4, |command| set(command, "hmset", Some(OK))),
        read("hmget", -3, |command| {
            let names = command.bytes_from(2);
            on_key(command, move |entry| {
                let hash = entry.hash()?;
                bounded(entry, names.iter().map(|name| optional(hash.get(name)))).map(Reply::Array)
            })
        }),
        read("hgetall", 2, |command| {
            list_all(command, |entry| {
                let hash = entry.hash()?;
                let pair = |(name, value)| (Reply::Bytes(name), Reply::Bytes(value));
                Ok(listed!(entry, Map, hash.len(), |hash| hash
                    .fields()
                    .map(pair)))
            })
        }),
        read("hkeys", 2, |command| {
            list_all(command, |entry| {
                let (hash, name) = (entry.hash()?, |(name, _)| Reply::Bytes(name));
                Ok(listed!(entry, Array, hash.len(), |hash| hash
                    .fields()
                    .map(name)))
            })
        }),
        read("hvals", 2, |command| {
            list_all(command, |entry| {
                let (hash, value) = (entry.hash()?, |(_, value)| Reply::Bytes(value));
                Ok(listed!(entry, Array, hash.len(), |hash| hash
                    .fields()
                    .map(value)))
            })
        }),
        read_one("hlen", 2, |command| {
            on_hash(command, |hash| Ok(Reply::count(hash.len())))
        }),
        read_one("hexists", 3, |command| {
            let name = command.bytes(2);
            on_hash(command, move |hash| {
                Ok(Reply::flag(hash.get(&name).is_some()))
            })
        }),
        read_one("hstrlen", 3, |command| {
            let name = command.bytes(2);
            on_hash(command, move |hash| {
                Ok(Reply::count(hash.get(&name).map_or(0, |value| value.len())))
            })
        }),
        write("hdel", -3, delete),
        write("hsetnx", 4, |command| {
            let (name, value) = (command.bytes(2), command.bytes(3));
            on_key(command, move |entry| {
                let hash = entry.hash()?;
                if hash.get(&name).is_some() {
                    return Ok(Reply::flag(false));
                }
                put_field(entry, hash, &name, &value)?;
                Ok(Reply::flag(true))
            })
        }),
        write("hincrby", 4, increment),
        write("hincrbyfloat", 4, increment_float),
        read("hrandfield", -2, random).options("WITHVALUES"),
        read("hscan", -3, |command| {
            let options = scan_options(command)?;
            on_hash(command, move |hash| {
                let scan = |cursor, count| hash.scan(cursor, count);
                match options.as_ref().is_ok_and(|it| it.omits_values) {
                    true => scan_reply(&options, hash.is_empty(), scan, |(name, _)| [name]),
                    false => scan_reply(&options, hash.is_empty(), scan, |(name, value)| {
                        [name, value]
                    }),
                }
            })
        })
        .options("MATCH COUNT NOVALUES"),
    ],
    differences: "The pattern of `HSCAN` can have at most 256 bytes if it contains `*`. `HRANDFIELD` accepts negative counts down to -16,384. A reply of `HMGET` or `HRANDFIELD` with repeated fields can have at most 8 MiB, or the size of the collection.",
};

/// A command that only reads a hash.
fn on_hash(
    command: &Arguments,
    look: impl Fn(Hash) -> Result<Reply, Fault> + Send + Sync + 'static,
) -> ParseResult {
    on_key(command, move |entry| look(entry.hash()?))
}

fn optional(value: Option<Bytes>) -> Reply {
    value.map_or(Reply::Null, Reply::Bytes)
}

/// Sets a field, and keeps its expiry. Does not write the hash if the field already has this value.
fn put_field(entry: &mut Entry, mut hash: Hash, name: &[u8], value: &[u8]) -> Result<(), Fault> {
    if hash.get(name).as_deref() == Some(value) {
        return Ok(());
    }
    hash.insert_keeping_expiry(name, value);
    entry.put_hash(hash)
}

/// `HSET key field value [field value...]`. `reply` replaces the number of new fields as the reply: HMSET passes OK.
fn set(command: &Arguments, name: &'static str, reply: Option<Reply>) -> ParseResult {
    if !command.len().is_multiple_of(2) {
        return Err(Fault::LateCount(name));
    }
    let parts = command.clone();
    let add = move |hash: &mut Hash| {
        let names = (2..parts.len()).step_by(2);
        let added = names
            .filter(|at| hash.insert(parts.get(*at), parts.get(at + 1)))
            .count();
        reply.clone().unwrap_or(Reply::count(added))
    };
    Ok(Call::adding(command, add).into())
}

fn delete(command: &Arguments) -> ParseResult {
    let names = command.bytes_from(2);
    on_key(command, move |entry| {
        let mut hash = entry.hash()?;
        let removed = names.iter().filter(|name| hash.remove(name)).count();
        if removed > 0 {
            entry.put_hash(hash)?;
        }
        Ok(Reply::count(removed))
    })
}

fn increment(command: &Arguments) -> ParseResult {
    let (name, increment) = (command.bytes(2), integer(command.get(3))?);
    on_key(command, move |entry| {
        let hash = entry.hash()?;
        let present = match hash.get(&name) {
            None => 0,
            Some(value) => integer(&value).map_err(|_| Fault::HashNoInteger)?,
        };
        let sum = present.checked_add(increment).ok_or(Fault::Overflow)?;
        put_field(entry, hash, &name, sum.to_string().as_bytes())?;
        Ok(Reply::Integer(sum))
    })
}

fn increment_float(command: &Arguments) -> ParseResult {
    let (name, increment) = (command.bytes(2), LongDouble::parse(command.get(3))?);
    if !increment.is_finite() {
        return Err(Fault::Other("ERR value is NaN or Infinity"));
    }
    on_key(command, move |entry| {
        let hash = entry.hash()?;
        let present = match hash.get(&name) {
            None => LongDouble::ZERO,
            Some(value) => LongDouble::parse(&value).map_err(|_| Fault::HashNoFloat)?,
        };
        let sum = present.sum_text(increment)?;
        put_field(entry, hash, &name, &sum)?;
        Ok(Reply::Bytes(sum))
    })
}

/// `HRANDFIELD key [count [WITHVALUES]]`. With a count, the reply is an array.
fn random(command: &Arguments) -> ParseResult {
    const PAIRS_MAX: u64 = i64::MAX.unsigned_abs() / 2;
    let count = match command.len() {
        2 => None,
        _ => Some(signed_count(command.get(2))?),
    };
    let has_values = command.len() > 3;
    if has_values {
        if command.len() > 4 || !command.get(3).eq_ignore_ascii_case(b"withvalues") {
            return Err(Fault::Syntax);
        }
        if count.is_some_and(|count| count.unsigned_abs() > PAIRS_MAX) {
            return Err(Fault::OutOfRange);
        }
    }
    on_key(command, move |entry| {
        let mut hash = entry.hash()?;
        hash.remove_expired(usize::MAX);
        let places = random_places(entry, hash.len(), count.unwrap_or(-1))?;
        let mut fields = places.into_iter().filter_map(|place| hash.nth(place));
        match count {
            None => Ok(optional(fields.next().map(|(name, _)| name))),
            Some(_) if has_values => bounded(
                entry,
                fields.map(|(name, value)| (Reply::Bytes(name), Reply::Bytes(value))),
            )
            .map(Reply::Pairs),
            Some(_) => bounded(entry, fields.map(|(name, _)| Reply::Bytes(name))).map(Reply::Array),
        }
    })
}
