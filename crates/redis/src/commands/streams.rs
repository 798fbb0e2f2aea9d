//! Commands on streams.
//!
//! - `adding`: XADD, XTRIM, XDEL and XSETID. `ids`: ids in arguments. `reading`: XREAD and XREADGROUP.
//! - `groups`: XGROUP. `pending`: XACK, XPENDING, XCLAIM and XAUTOCLAIM. `info`: XINFO.

mod adding;
mod groups;
mod ids;
mod info;
mod pending;
mod reading;

use bytes::Bytes;

use super::{
    call::Call,
    entry::Entry,
    listing::listed,
    members::on_key,
    row::{Group, ParseResult, read, read_one, write},
};
use crate::{
    collections::{
        Collection as _, Stream,
        stream::{Consumer, StreamEntry, StreamId},
    },
    wire::{
        fault::{Fault, lossy_text},
        numbers::integer,
        parser::Arguments,
        reply::Reply,
    },
};

pub(crate) const GROUPS: &[Group] = &[
    Group {
        commands: &[
            write("xadd", -5, adding::add).options("NOMKSTREAM MAXLEN MINID LIMIT"),
            read_one("xlen", 2, |command| {
                on_key(command, |entry| {
                    Ok(Reply::count(entry.stream()?.map_or(0, |it| it.len())))
                })
            }),
            read("xrange", -4, |command| range(command, false)).options("COUNT"),
            read("xrevrange", -4, |command| range(command, true)).options("COUNT"),
            read("xread", -4, |command| reading::parse(command, false))
                .keys(0, 0, 0)
                .options("COUNT BLOCK"),
            write("xdel", -3, adding::delete),
            write("xtrim", -4, adding::trim).options("MAXLEN MINID LIMIT"),
            write("xsetid", -3, adding::set_id).options("ENTRIESADDED MAXDELETEDID"),
            read("xinfo", -2, info::parse)
                .keys(2, 2, 1)
                .options("CONSUMERS GROUPS STREAM"),
        ],
        differences: "Trimming with `~` may keep a different number of extra entries. `XINFO STREAM` estimates its `radix-tree` fields.",
    },
    Group {
        commands: &[
            write("xgroup", -2, groups::parse)
                .keys(2, 2, 1)
                .options("CREATE CREATECONSUMER DELCONSUMER DESTROY SETID"),
            write("xreadgroup", -7, |command| reading::parse(command, true))
                .keys(0, 0, 0)
                .options("COUNT BLOCK NOACK"),
            write("xack", -4, pending::acknowledge),
            read("xpending", -3, pending::list).options("IDLE"),
            write("xclaim", -6, pending::claim).options("IDLE TIME RETRYCOUNT FORCE JUSTID LASTID"),
            write("xautoclaim", -6, pending::claim_idle).options("COUNT JUSTID"),
        ],
        differences: "One `XREADGROUP` or `XAUTOCLAIM` returns at most about 4 MiB from each stream.",
    },
];

/// A command that delivers entries to a consumer stops after this many bytes, because its reply travels in one message.
const DELIVERED_BYTES_MAX: usize = 4 << 20;

fn id_reply(id: StreamId) -> Reply {
    Reply::Bytes(id.to_string().into())
}

fn entry_reply(entry: StreamEntry<'_>) -> Reply {
    Reply::Array(vec![
        id_reply(entry.id),
        Reply::list(entry.parts().map(Bytes::copy_from_slice)),
    ])
}

/// The system time of the client's node, in milliseconds.
fn now_millis(entry: &Entry) -> u64 {
    entry.now_millis().try_into().unwrap_or(0)
}

/// A count in an argument. Negative numbers count as 0.
fn natural(number: i64) -> usize {
    usize::try_from(number).unwrap_or(0)
}

/// The stream, if it has this group. `context` ends the message of the error.
fn with_group(entry: &Entry, key: &[u8], group: &[u8], context: &str) -> Result<Stream, Fault> {
    entry
        .stream()?
        .filter(|it| it.group(group).is_some())
        .ok_or_else(|| {
            let (key, group) = (lossy_text(key), lossy_text(group));
            Fault::Described(format!(
                "NOGROUP No such key '{key}' or consumer group '{group}'{context}"
            ))
        })
}

/// Notes that a consumer has asked for entries, and creates it if it is new.
fn see_consumer(
    entry: &mut Entry,
    stream: &mut Stream,
    (group, name): (&[u8], &[u8]),
    has_received: bool,
) {
    let (seen_at, known) = (now_millis(entry), stream.consumer(group, name));
    let active_at = has_received
        .then_some(seen_at)
        .or(known.and_then(|it| it.active_at));
    stream.set_consumer(group, name, Consumer { seen_at, active_at });
    if known.is_none() {
        entry.note_event("xgroup-createconsumer");
    }
}

/// `XRANGE key start end [COUNT count]`. XREVRANGE has the end before the start.
fn range(command: &Arguments, is_reversed: bool) -> ParseResult {
    let (start, end) = if is_reversed { (3, 2) } else { (2, 3) };
    let (start, end) = (ids::start(command.get(start))?, ids::end(command.get(end))?);
    let mut count = usize::MAX;
    for place in (4..command.len()).step_by(2) {
        if !command.is(place, "count") || place + 1 == command.len() {
            return Err(Fault::Syntax);
        }
        count = natural(integer(command.get(place + 1))?);
    }
    let listed = move |value: &_| {
        Some(
            Stream::read(value)
                .ok()?
                .range(start..=end)
                .len()
                .min(count),
        )
    };
    let list = move |entry: &mut Entry| {
        let Some(stream) = entry.stream()? else {
            return Ok(Reply::Array(Vec::new()));
        };
        let len = stream.range(start..=end).len().min(count);
        Ok(match (count, is_reversed) {
            (0, _) => Reply::NullArray,
            (_, false) => listed!(entry, Array, len, |stream| stream
                .range(start..=end)
                .take(len)
                .map(entry_reply)),
            (_, true) => listed!(entry, Array, len, |stream| stream
                .range(start..=end)
                .rev()
                .take(len)
                .map(entry_reply)),
        })
    };
    Ok(Call::listing(command, listed, list).into())
}
