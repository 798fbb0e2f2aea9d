//! Parses BLPOP and its relatives. Each is a command that does not block, such as LMPOP, with a timeout.

use std::{slice, time::Duration};

use bytes::Bytes;

use super::{
    call::Call,
    command::{BlockingCall, ParsedCommand, Queueing, Source},
    lists,
    row::{Group, ParseResult, write},
    sorted_sets,
};
use crate::wire::{fault::Fault, numbers::float, parser::Arguments, reply::Reply};

pub(crate) const GROUPS: &[Group] = &[Group {
    commands: &[
        write("blpop", -3, |command| pop(command, "lmpop", "left")).keys(1, -2, 1),
        write("brpop", -3, |command| pop(command, "lmpop", "right")).keys(1, -2, 1),
        write("blmove", 6, |command| transfer(command, "lmove")).keys(1, 2, 1),
        write("brpoplpush", 4, |command| transfer(command, "rpoplpush")).keys(1, 2, 1),
        write("blmpop", -5, |command| pop_many(command, "lmpop"))
            .keys(0, 0, 0)
            .options("COUNT"),
        write("bzpopmin", -3, |command| pop(command, "zmpop", "min")).keys(1, -2, 1),
        write("bzpopmax", -3, |command| pop(command, "zmpop", "max")).keys(1, -2, 1),
        write("bzmpop", -5, |command| pop_many(command, "zmpop"))
            .keys(0, 0, 0)
            .options("COUNT"),
    ],
    differences: "See [blocking commands](redis-messages.md#blocking-commands).",
}];

/// Maximum number of keys that one command waits for.
const KEYS_MAX: usize = 1000;
/// A longer timeout means no limit.
const TIMEOUT_MAX: Duration = Duration::from_hours(10 * 365 * 24);

impl BlockingCall {
    pub(super) const fn check_keys(count: usize) -> Result<(), Fault> {
        if count > KEYS_MAX {
            Err(Fault::BlockingKeys {
                count,
                max: KEYS_MAX,
            })
        } else {
            Ok(())
        }
    }
}

/// `BLPOP key [key...] timeout`, BRPOP, BZPOPMIN and BZPOPMAX. `name` is the command that pops at `end`.
fn pop(command: &Arguments, name: &'static str, end: &'static str) -> ParseResult {
    let last = command.len() - 1;
    let on = |keys: &[Bytes]| {
        let given = [&[command.bytes(0)], keys, &[command.bytes(last)]].concat();
        let arguments = [&[keys.len().to_string().into()], keys, &[end.into()]].concat();
        call_of(&Arguments::of_parts(&given), name, &arguments, flatten)
    };
    blocking(
        name,
        &command.bytes_from(1)[..last - 1],
        command.get(last),
        on,
    )
}

/// `BLMPOP timeout numkeys key [key...] end [COUNT count]`, and BZMPOP.
fn pop_many(command: &Arguments, name: &'static str) -> ParseResult {
    let all = call_of(command, name, &command.bytes_from(2), |reply| reply)?;
    let options = command.bytes_from(3 + all.keys().len());
    let on = |keys: &[Bytes]| {
        let arguments = [&[keys.len().to_string().into()], keys, &options].concat();
        let given = [&[command.bytes(0), command.bytes(1)], &arguments[..]].concat();
        call_of(&Arguments::of_parts(&given), name, &arguments, |reply| {
            reply
        })
    };
    blocking(name, all.keys(), command.get(1), on)
}

/// `BLMOVE source destination from to timeout`, and BRPOPLPUSH.
fn transfer(command: &Arguments, name: &'static str) -> ParseResult {
    let last = command.len() - 1;
    let on = |_: &[Bytes]| {
        call_of(command, name, &command.bytes_from(1)[..last - 1], |reply| {
            reply
        })
    };
    blocking(name, &[command.bytes(1)], command.get(last), on)
}

/// The blocking form of the command `name`, which waits for these keys. `on` returns the command for some of them.
fn blocking(
    name: &str,
    keys: &[Bytes],
    timeout: &[u8],
    on: impl Fn(&[Bytes]) -> Result<Call, Fault>,
) -> ParseResult {
    BlockingCall::check_keys(keys.len())?;
    let length = if name == "zmpop" { "zcard" } else { "llen" };
    let sources = keys.iter().map(|key| {
        Ok(Source {
            probe: parse_call(length, slice::from_ref(key))?,
            queueing: Queueing::ByKey,
            take: on(slice::from_ref(key))?,
        })
    });
    Ok(ParsedCommand::Block(Box::new(BlockingCall {
        call: on(keys)?,
        sources: sources.collect::<Result<_, Fault>>()?,
        timeout: parse_timeout(timeout)?,
        streams: None,
    })))
}

/// Parses a timeout in seconds. 0 means no limit.
fn parse_timeout(given: &[u8]) -> Result<Option<Duration>, Fault> {
    let seconds =
        float(given).map_err(|_| Fault::Other("ERR timeout is not a float or out of range"))?;
    timeout_of((seconds * 1000.0).ceil())
}

/// Converts a timeout in milliseconds. 0 means no limit.
pub(super) fn timeout_of(millis: f64) -> Result<Option<Duration>, Fault> {
    if millis < 0.0 {
        return Err(Fault::Other("ERR timeout is negative"));
    }
    if millis >= i64::MAX as f64 {
        return Err(Fault::Other("ERR timeout is out of range"));
    }
    Ok(Some(Duration::from_millis(millis as u64)).filter(|it| !it.is_zero() && *it <= TIMEOUT_MAX))
}

/// A call of `command` that executes the command `name` with these arguments, and converts its reply.
fn call_of(
    command: &Arguments,
    name: &'static str,
    arguments: &[Bytes],
    convert: fn(Reply) -> Reply,
) -> Result<Call, Fault> {
    let inner = parse_call(name, arguments)?;
    let (keys, allows_oom) = (inner.keys().to_vec(), inner.allows_oom);
    let mut call = Call::on_keys(command, keys, move |entries| {
        Ok(convert(inner.apply(entries)))
    });
    (call.is_write, call.allows_oom) = (true, allows_oom);
    Ok(call)
}

/// Parses a command on lists or sorted sets.
fn parse_call(name: &'static str, arguments: &[Bytes]) -> Result<Call, Fault> {
    let mut rows = lists::GROUPS
        .iter()
        .chain(sorted_sets::GROUPS)
        .flat_map(|it| it.commands);
    let row = rows.find(|row| row.name == name).ok_or(Fault::Syntax)?;
    let parts = [&[name.into()], arguments].concat();
    let ParsedCommand::Call(mut call) = (row.parse)(&Arguments::of_parts(&parts))? else {
        return Err(Fault::Syntax);
    };
    (call.is_write, call.allows_oom) = (row.is_write, row.allows_oom);
    Ok(call)
}

/// Converts nested arrays to one flat array, such as `[key, [element]]` to `[key, element]`.
fn flatten(reply: Reply) -> Reply {
    let Reply::Array(parts) = reply else {
        return reply;
    };
    let parts = parts.into_iter().flat_map(|part| match flatten(part) {
        Reply::Array(inner) => inner,
        part => vec![part],
    });
    Reply::Array(parts.collect())
}
