//! The keyspace events of commands. Most follow from the name of a command and from which of its keys it has changed. Commands
//! on streams and on expiring fields note theirs with [`Entry::note_event`].

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use super::entry::{Entries, Entry};
use crate::{
    event::{self, Event},
    wire::{numbers::integer, parser::Arguments, reply::Reply, subcommand::lower},
};

/// Executes a write command, and notes its events in the entries that it changes.
#[cold]
pub(super) fn noting(
    command: &Arguments,
    entries: &mut Entries<'_>,
    execute: impl FnOnce(&mut Entries<'_>) -> Reply,
) -> Reply {
    let before = Vec::from_iter(entries.iter().map(|it| {
        (
            it.exists(),
            it.changes(),
            it.events.len(),
            it.expired_fields(),
        )
    }));
    let (reply, name) = (execute(entries), lower(command.get(0)));
    let mut before = Vec::from_iter(before.into_iter().enumerate());
    // A move reports the push before the pop.
    if matches!(name.as_str(), "lmove" | "rpoplpush") {
        before.reverse();
    }
    for (key, (existed, changes, noted, expired)) in before {
        let entry = &mut entries[key];
        let Some(events) =
            events_of(&name, command, key, entry).filter(|_| entry.changes() != changes)
        else {
            continue;
        };
        // A command can name a key twice.
        let is_new = |event| !entry.events[noted..].contains(&event);
        let created = (!existed && entry.exists() && is_new("new")).then_some("new");
        let is_moved = events[0].is_some_and(|it| it.ends_with("_from"));
        let deleted = (existed && !entry.exists() && !is_moved).then_some("del");
        // A change of a hash also removes its expired fields.
        let freed = (entry.expired_fields() < expired && !is_moved && is_new("hexpired"))
            .then_some("hexpired");
        let events = Vec::from_iter(
            events
                .into_iter()
                .chain([deleted])
                .flatten()
                .filter(|it| is_new(it)),
        );
        entry.events.splice(noted..noted, created.or(freed));
        entry.events.extend(events);
    }
    reply
}

/// The events of a command on its key number `key`, without `new` and `del`. `None` for scripts and blocking commands on lists
/// and sorted sets, which execute other commands.
fn events_of(
    name: &str,
    command: &Arguments,
    key: usize,
    entry: &Entry,
) -> Option<[Option<Event>; 2]> {
    let is = |place, word| command.is(place, word);
    let has = |word| (3..command.len()).any(|place| is(place, word));
    let either = |is_first: bool, first, second| if is_first { first } else { second };
    // The argument after the keys of LMPOP and ZMPOP.
    let end = || integer(command.get(1)).map_or(0, |keys| keys as usize + 2);
    let expire = entry.expires_at().map(|_| "expire");
    // These commands only delete a key if their result is empty.
    let stored = |event| entry.exists().then_some(event);
    let event = match name {
        "set" | "setex" | "psetex" | "setnx" | "getset" | "mset" | "msetnx" | "msetex" => {
            return Some([Some("set"), expire.filter(|_| !has("keepttl"))]);
        }
        "getex" | "expire" | "pexpire" | "expireat" | "pexpireat" | "persist" => {
            stored(expire.unwrap_or("persist"))
        }
        "incr" | "decr" | "incrby" | "decrby" => Some("incrby"),
        "bitfield" => Some("setbit"),
        "bitop" => stored("set"),
        "pfmerge" => Some("pfadd"),
        "rename" | "renamenx" => Some(either(key == 0, "rename_to", "rename_from")),
        "move" => Some(either(key == 0, "move_to", "move_from")),
        "copy" => Some("copy_to"),
        "restore" => stored("restore"),
        "sort" => stored("sortstore"),
        "lpushx" => Some("lpush"),
        "rpushx" => Some("rpush"),
        "lmpop" => Some(either(is(end(), "left"), "lpop", "rpop")),
        "rpoplpush" => Some(either(key == 0, "rpop", "lpush")),
        "lmove" if key == 0 => Some(either(is(3, "left"), "lpop", "rpop")),
        "lmove" => Some(either(is(4, "left"), "lpush", "rpush")),
        "hmset" | "hsetnx" => Some("hset"),
        "smove" => Some(either(key == 0, "srem", "sadd")),
        "zadd" => {
            let mut options = (2..command.len())
                .take_while(|place| command.get(*place).iter().all(u8::is_ascii_alphabetic));
            Some(either(
                options.any(|place| is(place, "incr")),
                "zincr",
                "zadd",
            ))
        }
        "zincrby" => Some("zincr"),
        "geoadd" => Some("zadd"),
        "zmpop" => Some(either(is(end(), "min"), "zpopmin", "zpopmax")),
        "georadius" | "georadiusbymember" => stored("georadiusstore"),
        "eval" | "evalsha" | "blpop" | "brpop" | "blmove" | "brpoplpush" | "blmpop"
        | "bzpopmin" | "bzpopmax" | "bzmpop" => {
            return None;
        }
        "del" | "hexpire" | "hpersist" => None,
        _ if name.starts_with('x') => None,
        _ if name.ends_with("store") => event::named(name).and_then(stored),
        _ => event::named(name),
    };
    Some([event, None])
}

/// Appends events to an encoded reply, so that they reach the node of the client.
pub(super) fn append(reply: &[u8], events: &[Event]) -> Bytes {
    let (names, mut encoded) = (events.join(" "), BytesMut::from(reply));
    encoded.put_slice(names.as_bytes());
    encoded.put_u32(names.len() as u32);
    encoded.freeze()
}

/// Removes the events that [`append`] has added.
pub fn split_off(reply: &mut Bytes) -> Vec<Event> {
    let mut take = |bytes: usize| reply.split_off(reply.len().saturating_sub(bytes));
    let size = take(size_of::<u32>()).try_get_u32().unwrap_or(0);
    String::from_utf8_lossy(&take(size as usize))
        .split(' ')
        .filter_map(event::named)
        .collect()
}
