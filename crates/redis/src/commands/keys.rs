//! Commands on keys of any type.

use super::{
    call::Call,
    command::{ParsedCommand, Question},
    entry::Entries,
    row::{Group, ParseResult, other, read, read_one, write},
    scanning::{ScanOptions, bounded_pattern},
};
use crate::wire::{
    fault::Fault,
    numbers::database,
    parser::Arguments,
    reply::{OK, Reply},
};

const SAME_KEY: Fault = Fault::Other("ERR source and destination objects are the same");

pub(crate) const GROUPS: &[Group] = &[
    Group {
        commands: &[
            write("del", -2, delete).all_keys(),
            write("unlink", -2, delete).all_keys(),
            read("exists", -2, count_existing).all_keys(),
            read_one("type", 2, |command| {
                Ok(Call::on_key(command, |entry| Ok(Reply::Status(entry.type_name()))).into())
            }),
            read("touch", -2, count_existing).all_keys(),
        ],
        differences: "",
    },
    Group {
        commands: &[
            write("rename", 3, |command| rename(command, true)).keys(1, 2, 1),
            write("renamenx", 3, |command| rename(command, false)).keys(1, 2, 1),
            write("copy", -3, copy).keys(1, 2, 1).options("DB REPLACE"),
            write("move", 3, move_key),
        ],
        differences: "",
    },
    Group {
        commands: &[
            other("scan", -2, |command| {
                Ok(ParsedCommand::Cluster(Question::Scan(ScanOptions::parse(
                    command, 1,
                )?)))
            })
            .options("MATCH COUNT TYPE"),
            other("keys", 2, |command| {
                let pattern = bounded_pattern(command.bytes(1))?;
                Ok(ParsedCommand::Cluster(Question::Keys(pattern)))
            }),
            other("dbsize", 1, |_| Ok(ParsedCommand::Cluster(Question::Count))),
            other("randomkey", 1, |_| {
                Ok(ParsedCommand::Cluster(Question::RandomKey))
            }),
        ],
        differences: "These commands [cover the keys of all nodes](#scans-and-counts).",
    },
    Group {
        commands: &[
            write("flushdb", -1, |command| flush(command, Question::Flush)).keys(0, 0, 0),
            write("flushall", -1, |command| flush(command, Question::FlushAll)).keys(0, 0, 0),
        ],
        differences: "These commands delete the keys on all nodes before they reply, even with the option `ASYNC`. A node that is offline deletes its copies when it returns.",
    },
];

fn delete(command: &Arguments) -> ParseResult {
    let names = command.bytes_from(1);
    Ok(Call::on_keys(command, names, |entries| {
        let deleted = (0..entries.len()).filter(|key| entries[*key].delete());
        Ok(Reply::count(deleted.count()))
    })
    .into())
}

fn count_existing(command: &Arguments) -> ParseResult {
    let names = command.bytes_from(1);
    Ok(Call::on_keys(command, names, |entries| {
        Ok(Reply::count(
            entries.iter().filter(|entry| entry.exists()).count(),
        ))
    })
    .into())
}

/// `RENAME key newkey`, or RENAMENX, which does not overwrite.
fn rename(command: &Arguments, overwrites: bool) -> ParseResult {
    let is_same = command.get(1) == command.get(2);
    // The new name is written first. If deleting the old name then fails, the value has two names instead of none.
    let names = vec![command.bytes(2), command.bytes(1)];
    Ok(Call::on_keys(command, names, move |entries| {
        let content = entries[1].content().cloned().ok_or(Fault::NoKey)?;
        let is_renamed = !is_same && (overwrites || !entries[0].exists());
        if is_renamed {
            entries[0].replace(Some(content));
            entries[1].delete();
        }
        Ok(if overwrites {
            OK
        } else {
            Reply::flag(is_renamed)
        })
    })
    .into())
}

/// `COPY source destination [DB database] [REPLACE]`
fn copy(command: &Arguments) -> ParseResult {
    let (mut overwrites, mut target) = (false, None);
    let mut place = 3;
    while place < command.len() {
        let option = command.get(place);
        if option.eq_ignore_ascii_case(b"replace") {
            overwrites = true;
        } else if option.eq_ignore_ascii_case(b"db") && place + 1 < command.len() {
            place += 1;
            target = Some(database(command.get(place))?);
        } else {
            return Err(Fault::Syntax);
        }
        place += 1;
    }
    let names = [command.bytes(2), command.bytes(1)];
    Ok(Call::to_database(command, target, names, move |entries| {
        copy_entry(entries, overwrites).map(Reply::flag)
    })
    .into())
}

/// `MOVE key database`
fn move_key(command: &Arguments) -> ParseResult {
    let target = Some(database(command.get(2))?);
    let names = [command.bytes(1), command.bytes(1)];
    Ok(Call::to_database(command, target, names, |entries| {
        Ok(Reply::flag(
            copy_entry(entries, false)? && entries[1].delete(),
        ))
    })
    .into())
}

/// Copies the second entry to the first, with its expiry. Returns whether it was copied.
fn copy_entry(entries: &mut Entries<'_>, overwrites: bool) -> Result<bool, Fault> {
    if entries.is_same(0, 1) {
        return Err(SAME_KEY);
    }
    let content = entries[1].content().cloned();
    let is_copied = content.is_some() && (overwrites || !entries[0].exists());
    if is_copied {
        entries[0].replace(content);
    }
    Ok(is_copied)
}

/// Flushes are always synchronous.
fn flush(command: &Arguments, question: Question) -> ParseResult {
    let is_known = |option: &[u8]| {
        option.eq_ignore_ascii_case(b"async") || option.eq_ignore_ascii_case(b"sync")
    };
    if command.len() > 2 || !command.from(1).all(is_known) {
        return Err(Fault::Syntax);
    }
    Ok(ParsedCommand::Cluster(question))
}
