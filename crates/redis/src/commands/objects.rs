//! OBJECT and MEMORY, which describe values and the memory that they use.

use bytes::Bytes;

use super::{
    call::Call,
    command::MonitoringCommand,
    entry::Entry,
    monitoring::help,
    row::{Group, ParseResult, read},
};
use crate::{
    collections::{Collection as _, Kind, has_expiring_fields, kind_of},
    store::ENTRY_OVERHEAD_BYTES,
    wire::{
        fault::Fault, numbers::integer, parser::Arguments, reply::Reply, subcommand::Subcommand,
    },
};

pub(crate) const GROUPS: &[Group] = &[Group {
    commands: &[
        read("object", -2, object)
            .keys(2, 2, 1)
            .options("ENCODING FREQ HELP IDLETIME REFCOUNT"),
        read("memory", -2, memory)
            .keys(2, 2, 1)
            .options("DOCTOR STATS USAGE"),
    ],
    differences: "`OBJECT ENCODING` returns the encoding that Redis would choose for a new value with the same contents. `OBJECT REFCOUNT` always returns 1. Nodes keep no access times, so `OBJECT IDLETIME` fails, as in Redis with an LFU policy. `OBJECT FREQ` fails too. `MEMORY STATS` and `MEMORY DOCTOR` [describe the node that replies](redis-monitoring.md#memory).",
}];

// Limits of the compact encodings in Redis 7.4, with its default settings.
const EMBEDDED_BYTES_MAX: usize = 44;
const PACKED_PART_BYTES_MAX: usize = 64;
const PACKED_FIELDS_MAX: usize = 512;
const PACKED_MEMBERS_MAX: usize = 128;
const INTEGERS_MAX: usize = 512;
const PACKED_LIST_BYTES_MAX: usize = 8192;

const HELP: [&str; 15] = [
    "OBJECT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "ENCODING <key>",
    "    Return the kind of internal representation used in order to store the value",
    "    associated with a <key>.",
    "FREQ <key>",
    "    Return the access frequency index of the <key>. The returned integer is",
    "    proportional to the logarithm of the recent access frequency of the key.",
    "IDLETIME <key>",
    "    Return the idle time of the <key>, that is the approximated number of",
    "    seconds elapsed since the last access to the key.",
    "REFCOUNT <key>",
    "    Return the number of references of the value associated with the specified",
    "    <key>.",
    "HELP",
    "    Print this help.",
];

fn object(command: &Arguments) -> ParseResult {
    let part = Subcommand::of("object", command);
    let look: fn(&Entry) -> Result<Reply, Fault> = match part.name.as_str() {
        "encoding" => |entry| Ok(encoding(entry)?.map_or(Reply::Null, Reply::text)),
        "refcount" => |_| Ok(Reply::Integer(1)),
        "idletime" => |_| {
            Err(Fault::Other(
                "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching \
                 between policies at runtime LRU and LFU data will take some time to adjust.",
            ))
        },
        "freq" => |_| {
            Err(Fault::Other(
                "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching \
                 between policies at runtime LRU and LFU data will take some time to adjust.",
            ))
        },
        "help" => return help(&part, &HELP),
        _ => return Err(part.unknown()),
    };
    part.check(3)?;
    Ok(Call::on_key_at(command, 2, move |entry| {
        if entry.exists() {
            look(entry)
        } else {
            Ok(Reply::Null)
        }
    })
    .into())
}

/// The encoding that Redis chooses for a new value with these contents. `None` if the key has no value.
fn encoding(entry: &Entry) -> Result<Option<&'static str>, Fault> {
    let Some(value) = entry.raw() else {
        return Ok(None);
    };
    let is_short = |part: &Bytes| part.len() <= PACKED_PART_BYTES_MAX;
    Ok(Some(match kind_of(value) {
        None if value.flat().is_some_and(|it| integer(it).is_ok()) => "int",
        None if value.size() <= EMBEDDED_BYTES_MAX => "embstr",
        None => "raw",
        Some(Kind::Stream) => "stream",
        Some(Kind::List) if value.size() <= PACKED_LIST_BYTES_MAX => "listpack",
        Some(Kind::List) => "quicklist",
        Some(Kind::Hash) => {
            let hash = entry.hash()?;
            let is_packed = hash.len() <= PACKED_FIELDS_MAX
                && hash
                    .iter()
                    .all(|(name, value)| is_short(&name) && is_short(&value));
            match (is_packed, has_expiring_fields(value)) {
                (true, false) => "listpack",
                (true, true) => "listpackex",
                (false, _) => "hashtable",
            }
        }
        Some(Kind::Set) => {
            let set = entry.set()?;
            let is_packed =
                set.len() <= INTEGERS_MAX && set.iter().all(|member| integer(&member).is_ok());
            match is_packed {
                true => "intset",
                false
                    if set.len() <= PACKED_MEMBERS_MAX
                        && set.iter().all(|member| is_short(&member)) =>
                {
                    "listpack"
                }
                false => "hashtable",
            }
        }
        Some(Kind::SortedSet) => {
            let set = entry.sorted_set()?;
            let is_packed =
                set.len() <= PACKED_MEMBERS_MAX && set.iter().all(|(member, _)| is_short(&member));
            if is_packed { "listpack" } else { "skiplist" }
        }
    }))
}

/// `MEMORY USAGE key [SAMPLES count]`. The size is exact, so the number of samples has no effect.
fn memory(command: &Arguments) -> ParseResult {
    let part = Subcommand::of("memory", command);
    match part.name.as_str() {
        "usage" => part.check(-3)?,
        "stats" => {
            return part
                .check(2)
                .map(|()| MonitoringCommand::MemoryStats.into());
        }
        "doctor" => {
            return part
                .check(2)
                .map(|()| MonitoringCommand::MemoryDoctor.into());
        }
        _ => return Err(part.unknown()),
    }
    for place in (3..command.len()).step_by(2) {
        let is_known = command.get(place).eq_ignore_ascii_case(b"samples");
        if !is_known || place + 1 == command.len() || integer(command.get(place + 1))? < 0 {
            return Err(Fault::Syntax);
        }
    }
    let key_bytes = command.get(2).len();
    Ok(Call::on_key_at(command, 2, move |entry| {
        let bytes = entry
            .raw()
            .map(|value| key_bytes + value.memory_bytes() + ENTRY_OVERHEAD_BYTES);
        Ok(bytes.map_or(Reply::Null, Reply::count))
    })
    .into())
}
