//! Commands on strings.

mod lcs;
mod set;

use std::ops::Range;

use bytes::Bytes;

pub(crate) use self::set::SetOptions;
use self::set::{When, delete_if_equal, get_and_touch, set, set_for, set_many_for};
use super::{
    call::{Call, ReplyLimit},
    entry::{Entry, Life},
    expiry::Unit,
    row::{Group, ParseResult, read, read_one, write},
};
use crate::store::Value;
use crate::wire::{
    fault::Fault,
    long_double::{self, LongDouble},
    numbers::{integer, integer_text},
    parser::Arguments,
    reply::streamed::substring,
    reply::{OK, Reply},
};

pub(crate) const GROUPS: &[Group] = &[
    Group {
        commands: &[
            read("get", 2, |command| {
                super::members::list_all(command, |entry| get(entry))
            }),
            write("set", -3, set).options("NX XX IFEQ GET EX PX EXAT PXAT KEEPTTL"),
            write("setnx", 3, |command| {
                let value = command.bytes(2);
                on_key(command, move |entry| {
                    let is_absent = !entry.exists();
                    if is_absent {
                        When::Absent.store(entry, &value)?;
                    }
                    Ok(Reply::flag(is_absent))
                })
            }),
            write("setex", 4, |command| {
                set_for(command, "setex", Unit::Seconds)
            }),
            write("psetex", 4, |command| {
                set_for(command, "psetex", Unit::Millis)
            }),
            write("getset", 3, |command| {
                let value = command.bytes(2);
                on_key(command, move |entry| {
                    let previous = get(entry)?;
                    set::swap(entry, &value)?;
                    entry.set_life(Life::Forever);
                    Ok(previous)
                })
            }),
            write("getdel", 2, |command| {
                on_key(command, |entry| {
                    let value = get(entry)?;
                    entry.delete();
                    Ok(value)
                })
            }),
            write("delifeq", 3, delete_if_equal),
            write("getex", -2, get_and_touch).options("EX PX EXAT PXAT PERSIST"),
            read_one("strlen", 2, |command| {
                on_key(command, |entry| {
                    Ok(Reply::count(entry.string()?.map_or(0, Value::size)))
                })
            }),
            write("append", 3, append),
            read("getrange", 4, get_range),
            read("substr", 4, get_range),
            write("setrange", 4, set_range),
            read("lcs", -3, lcs::parse)
                .keys(1, 2, 1)
                .options("LEN IDX MINMATCHLEN WITHMATCHLEN"),
        ],
        differences: "`IFEQ` and `DELIFEQ` are those of Valkey 9.",
    },
    Group {
        commands: &[
            write("incr", 2, |command| increment(command, 1)),
            write("decr", 2, |command| increment(command, -1)),
            write("incrby", 3, |command| {
                increment(command, integer(command.get(2))?)
            }),
            write("decrby", 3, |command| {
                let decrement = integer(command.get(2))?;
                let negated = decrement.checked_neg();
                increment(command, negated.ok_or(Fault::DecrementOverflow)?)
            }),
            write("incrbyfloat", 3, increment_float),
        ],
        differences: "None.",
    },
    Group {
        commands: &[
            read("mget", -2, get_many).all_keys(),
            write("mset", -3, |command| {
                set_many(command, "mset", When::Always)
            })
            .keys(1, -1, 2),
            write("msetnx", -3, |command| {
                set_many(command, "msetnx", When::Absent)
            })
            .keys(1, -1, 2),
            write("msetex", -4, set_many_for)
                .keys(0, 0, 0)
                .options("NX XX EX PX EXAT PXAT KEEPTTL"),
        ],
        differences: "`MSETEX` is that of Redis 8. In scripts, an `MGET` can return as much as a [transaction](#transactions).",
    },
];

pub(crate) fn on_key(
    command: &Arguments,
    apply: impl Fn(&mut Entry) -> Result<Reply, Fault> + Send + Sync + 'static,
) -> ParseResult {
    Ok(Call::on_key(command, apply).into())
}

fn get(entry: &Entry) -> Result<Reply, Fault> {
    Ok(entry
        .string()?
        .map_or(Reply::Null, |it| substring(it, 0..it.size())))
}

/// Stores a string. If the value stays the same, the entry is unchanged and costs no write.
pub(crate) fn store(entry: &mut Entry, value: Bytes) -> Result<(), Fault> {
    if entry.raw().and_then(Value::flat) == Some(&value) {
        return Ok(());
    }
    entry.put_string(value)
}

/// Removes the expiry, if there is one.
pub(crate) fn persist(entry: &mut Entry) {
    if entry.expires_at().is_some() {
        entry.set_life(Life::Forever);
    }
}

/// The bytes of the string at these offsets, as far as it has them.
pub(crate) fn slice(entry: &Entry, offsets: Range<usize>) -> Result<Bytes, Fault> {
    Ok(entry
        .string()?
        .map(|it| it.slice(offsets))
        .unwrap_or_default())
}

/// Overwrites a part of the string. If the string stays the same, the entry is unchanged and costs no write.
pub(crate) fn store_part(entry: &mut Entry, offset: usize, part: &[u8]) -> Result<(), Fault> {
    if slice(entry, offset..offset.saturating_add(part.len()))? == part {
        return Ok(());
    }
    entry.put_part(offset, part)
}

/// The index range from `start` to `end`, both included, in a string of `len` bytes or bits. Negative numbers count
/// from the end. Indexes before the start of the string become 0.
pub(crate) fn clamped(start: i64, end: i64, len: usize) -> Range<usize> {
    let place = |number: i64| {
        let distance = usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX);
        if number < 0 {
            len.saturating_sub(distance)
        } else {
            distance.min(len)
        }
    };
    let (start, end) = (place(start), (place(end) + 1).min(len));
    start..end.max(start)
}

/// As [`clamped`], but the range is always empty if both numbers are negative and `start` is greater than `end`, as in
/// GETRANGE and BITCOUNT.
pub(crate) fn ordered(start: i64, end: i64, len: usize) -> Range<usize> {
    if start < 0 && end < start {
        return 0..0;
    }
    clamped(start, end, len)
}

fn append(command: &Arguments) -> ParseResult {
    let suffix = command.bytes(2);
    on_key(command, move |entry| {
        // Writes even if the suffix is empty, so that WATCH sees a change, as in Redis.
        match entry.string()?.map(Value::size) {
            None => entry.put_string(suffix.clone())?,
            Some(len) => entry.put_part(len, &suffix)?,
        }
        Ok(Reply::count(entry.size()))
    })
}

/// `GETRANGE key start end`
fn get_range(command: &Arguments) -> ParseResult {
    let (start, end) = (integer(command.get(2))?, integer(command.get(3))?);
    let count = move |value: &Value| Some(ordered(start, end, value.size()).len());
    let list = move |entry: &mut Entry| {
        Ok(substring(
            entry.string()?.unwrap_or(&Value::EMPTY),
            ordered(start, end, entry.size()),
        ))
    };
    Ok(Call::listing(command, count, list).into())
}

/// `SETRANGE key offset value`
fn set_range(command: &Arguments) -> ParseResult {
    let (offset, part) = (integer(command.get(2))?, command.bytes(3));
    let offset = usize::try_from(offset).map_err(|_| Fault::Other("ERR offset is out of range"))?;
    on_key(command, move |entry| {
        store_part(entry, offset, &part)?;
        Ok(Reply::count(entry.size()))
    })
}

fn increment(command: &Arguments, increment: i64) -> ParseResult {
    let call = Call::on_key(command, move |entry| {
        let present = entry.bytes()?.map_or(Ok(0), |value| integer(&value))?;
        let sum = present.checked_add(increment).ok_or(Fault::Overflow)?;
        store(entry, integer_text(sum))?;
        Ok(Reply::Integer(sum))
    });
    Ok(call.with_increment(increment).into())
}

fn increment_float(command: &Arguments) -> ParseResult {
    let increment = LongDouble::parse(command.get(2));
    on_key(command, move |entry| {
        let present = match entry.string()? {
            None => LongDouble::ZERO,
            // A long string is rejected without a copy.
            Some(value) if value.size() > long_double::TEXT_BYTES_MAX => {
                return Err(Fault::NoFloat);
            }
            Some(value) => LongDouble::parse(&value.slice(0..value.size()))?,
        };
        // If the key has the wrong type and the increment is invalid, the reply is the type error, as in Redis.
        let sum = present.sum_text(increment.clone()?)?;
        store(entry, sum.clone())?;
        Ok(Reply::Bytes(sum))
    })
}

/// MGET. Returns null for keys that have no value or hold a collection.
fn get_many(command: &Arguments) -> ParseResult {
    let names = command.bytes_from(1);
    Ok(Call::on_keys(command, names, |entries| {
        // A key may appear many times, so the reply can be much larger than the stored values.
        let mut limit = ReplyLimit::of_transaction(entries[0].context().caller);
        let values = entries
            .iter()
            .map(|entry| limit.execute(|| get(entry).unwrap_or(Reply::Null)));
        let values = Reply::Array(values.collect());
        if limit.is_exceeded() {
            return Err(Fault::Described(format!(
                "ERR the values have more than {} MiB together: ask for fewer keys at a time",
                limit.bytes_max >> 20
            )));
        }
        Ok(values)
    })
    .into())
}

/// `MSET key value [key value...]`
fn set_many(command: &Arguments, name: &'static str, when: When) -> ParseResult {
    if command.len().is_multiple_of(2) {
        return Err(Fault::LateCount(name));
    }
    let every_second = |first| (first..command.len()).step_by(2);
    let names = every_second(1).map(|place| command.bytes(place));
    let values: Vec<Bytes> = every_second(2).map(|place| command.bytes(place)).collect();
    Ok(Call::on_keys(command, names.collect(), move |entries| {
        if when == When::Absent && entries.iter().any(Entry::exists) {
            return Ok(Reply::flag(false));
        }
        for (key, value) in values.iter().enumerate() {
            when.store(&mut entries[key], value)?;
            entries[key].set_life(Life::Forever);
        }
        Ok(match when {
            When::Absent => Reply::flag(true),
            When::Always | When::Present => OK,
        })
    })
    .into())
}

#[cfg(test)]
mod tests {
    use super::{
        super::entry::{Caller, Context, Entries, value_of},
        *,
    };
    use crate::commands::table::call_of;

    /// Executes a command on the value "50". Returns the reply, and whether the entry has changed.
    fn execute(words: &str) -> (Reply, bool) {
        let context = Context {
            now_millis: 1000,
            limits: crate::update::ValueLimits {
                bytes_max: 100,
                large_bytes: 100,
            },
            caller: Caller::FOR_TESTS,
        };
        let mut entry = Entry::new(Some(value_of("50".into())), None, context);
        let words: Vec<&str> = words.split(' ').collect();
        let call = call_of(&words);
        let reply = call.apply(&mut Entries::one(&mut entry));
        (reply, entry.into_change().is_some())
    }

    #[test]
    fn commands_without_effect_cost_no_write() {
        for (words, expected) in [
            ("incrby k 0", Reply::Integer(50)),
            ("incrbyfloat k 0", Reply::text("50")),
            ("setrange k 1 0", Reply::Integer(2)),
            ("setnx k 1", Reply::Integer(0)),
            ("getex k persist", Reply::text("50")),
            ("setbit k 2 1", Reply::Integer(1)),
            (
                "bitfield k incrby u8 0 0",
                Reply::Array(vec![Reply::Integer(53)]),
            ),
        ] {
            assert_eq!(execute(words), (expected, false), "{words}");
        }
    }

    #[test]
    fn offsets_are_limited_by_the_maximum_size() {
        let max = 100;
        for words in [
            "setrange k 100 x",
            "setrange k 9223372036854775807 x",
            "setbit k 800 0",
            "setbit k 4294967295 1",
            "bitfield k set u8 793 0",
        ] {
            let error = Fault::TooLarge(crate::wire::fault::ValueLimit::Cache(max)).into();
            assert_eq!(execute(words), (error, false), "{words}");
        }
        for words in ["setrange k 99 x", "setbit k 799 0"] {
            assert!(execute(words).1, "{words}");
        }
    }
}
