//! The table of all commands. Each family of commands, such as strings or sets, has a file that parses and executes
//! them.

use std::{collections::HashMap, sync::LazyLock};

use foldhash::fast::FixedState;

use super::{
    bits, blocking,
    command::ParsedCommand,
    discovery, documentation, dumps, expiry_commands, geo, hashes, hyperloglog, keys, lists,
    monitoring, objects, pubsub,
    row::{Group, ParseResult, Row},
    scripts, server, sets, sort, sorted_sets, streams, strings, transactions, unsupported,
};
use crate::wire::{fault::Fault, parser::Arguments, subcommand::has_count};

/// The Redis version that the node reports. Clients use it to decide which commands are available. redis-py
/// keeps local copies only with 7.4 or later.
pub const REDIS_VERSION: &str = "7.4.0";

/// All groups of commands, in the order in which `docs/redis.md` lists them.
pub(crate) const GROUPS: &[&[Group]] = &[
    strings::GROUPS,
    bits::GROUPS,
    keys::GROUPS,
    expiry_commands::GROUPS,
    dumps::GROUPS,
    hashes::GROUPS,
    lists::GROUPS,
    sets::GROUPS,
    sorted_sets::GROUPS,
    streams::GROUPS,
    hyperloglog::GROUPS,
    geo::GROUPS,
    blocking::GROUPS,
    sort::GROUPS,
    transactions::GROUPS,
    scripts::GROUPS,
    pubsub::GROUPS,
    server::GROUPS,
    monitoring::GROUPS,
    discovery::GROUPS,
    objects::GROUPS,
];

pub fn rows() -> impl Iterator<Item = &'static Row> {
    let groups = GROUPS.iter().copied().flatten();
    groups.flat_map(|group| group.commands)
}

const NAME_BYTES_MAX: usize = 24;

/// The commands whose ids are constants: those that `plain` recognises, and EXEC.
const FIRST_NAMES: [&str; 8] = [
    "get", "set", "del", "exists", "unlink", "mget", "mset", "exec",
];

/// The names of all commands, indexed by [`CommandId`].
static NAMES: LazyLock<Vec<&'static str>> = LazyLock::new(|| {
    let others = rows()
        .map(|row| row.name)
        .filter(|name| !FIRST_NAMES.contains(name));
    FIRST_NAMES.into_iter().chain(others).collect()
});

static ROWS: LazyLock<HashMap<&'static [u8], (&'static Row, CommandId), FixedState>> =
    LazyLock::new(|| {
        let ids: HashMap<_, _> = CommandId::all().map(|(id, name)| (name, id)).collect();
        rows()
            .map(|row| (row.name.as_bytes(), (row, ids[row.name])))
            .collect()
    });

/// The number of a command, for statistics. Numbers are consecutive and begin at 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CommandId(pub u16);

impl CommandId {
    pub const EXEC: Self = Self(7);
    /// No command, an unknown one, or one with a wrong number of arguments.
    pub const NONE: Self = Self(u16::MAX);

    /// All commands, with their names.
    pub fn all() -> impl Iterator<Item = (Self, &'static str)> {
        (0..).map(Self).zip(NAMES.iter().copied())
    }

    /// The id of a command that `plain` has recognised, without a lookup in the table.
    pub const fn of_plain(name: &[u8]) -> Self {
        Self(match name {
            [b'g' | b'G', ..] => 0,
            [b's' | b'S', ..] => 1,
            [b'd' | b'D', ..] => 2,
            [b'e' | b'E', ..] => 3,
            [b'u' | b'U', ..] => 4,
            [_, b'g' | b'G', ..] => 5,
            _ => 6,
        })
    }

    /// The name in lower case. `None` for [`Self::NONE`].
    pub fn name(self) -> Option<&'static str> {
        NAMES.get(usize::from(self.0)).copied()
    }

    /// The name in upper case. `None` for [`Self::NONE`].
    pub fn upper_case_name(self) -> Option<&'static str> {
        static UPPER_CASE: LazyLock<Vec<String>> =
            LazyLock::new(|| NAMES.iter().map(|name| name.to_uppercase()).collect());
        UPPER_CASE.get(usize::from(self.0)).map(String::as_str)
    }
}

/// The command of this name, in any case.
pub fn find(name: &[u8]) -> Option<&'static Row> {
    find_with_id(name).map(|(row, _)| row)
}

fn find_with_id(name: &[u8]) -> Option<(&'static Row, CommandId)> {
    let mut lower = [0; NAME_BYTES_MAX];
    let lower = lower.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    ROWS.get(&*lower).copied()
}

/// Parses a command.
pub fn parse(command: &Arguments) -> ParseResult {
    parse_with_id(command, &mut { CommandId::NONE })
}

/// Parses a command, and stores its id in `id`.
pub fn parse_with_id(command: &Arguments, id: &mut CommandId) -> ParseResult {
    *id = CommandId::NONE;
    let (row, found) = find_with_id(command.get(0)).ok_or_else(|| unsupported::fault(command))?;
    if !has_count(command, row.arity) {
        return Err(if row.name == "exec" {
            Fault::ExecCount
        } else {
            Fault::Count(row.name.to_owned())
        });
    }
    *id = found;
    let mut parsed =
        (row.parse)(command).or_else(|fault| documentation::help(row, command, fault))?;
    if let ParsedCommand::Call(call) = &mut parsed {
        call.is_write = row.is_write;
        call.allows_oom = row.allows_oom && !super::full_store::is_denied_subcommand(command);
        call.reads_one = row.reads_one;
    }
    Ok(parsed)
}

/// Parses a command that only reads or changes the values of its keys.
#[cfg(test)]
pub(super) fn call_of(words: &[&str]) -> super::call::Call {
    match parse(&Arguments::of_parts(words)) {
        Ok(ParsedCommand::Call(call)) => call,
        _ => panic!("{words:?} is not a valid command on values"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_commands_have_the_same_id_with_and_without_a_lookup() {
        let mut recognised = 0;
        for (id, name) in CommandId::all() {
            let name = name.to_uppercase();
            let forms = [&[&*name, "a"][..], &[&*name, "a", "b"]];
            if forms
                .iter()
                .any(|it| crate::commands::plain::plain(&Arguments::of_parts(it)).is_some())
            {
                assert_eq!(CommandId::of_plain(name.as_bytes()), id, "{name}");
                recognised += 1;
            }
        }
        assert_eq!(recognised, 7);
        assert_eq!(CommandId::EXEC.name(), Some("exec"));
    }

    #[test]
    fn names_are_in_lower_case_and_unique() {
        for (place, row) in rows().enumerate() {
            assert_eq!(row.name, row.name.to_lowercase());
            assert!(row.name.len() <= NAME_BYTES_MAX, "{}", row.name);
            assert!(rows().take(place).all(|other| other.name != row.name));
        }
    }
}
