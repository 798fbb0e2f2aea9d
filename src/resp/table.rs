//! The table of all commands. Each family of commands, such as strings or sets, has a file that parses and executes
//! them.

use std::{collections::HashMap, sync::LazyLock};

use foldhash::fast::FixedState;

use super::{
    bits, blocking,
    command::ParsedCommand,
    discovery, expiry_commands,
    fault::Fault,
    hashes, keys, lists, objects,
    parser::Arguments,
    pubsub,
    row::{Group, ParseResult, Row},
    scripts, server, sets, sort, sorted_sets, strings,
    subcommand::has_count,
    transactions,
};

/// All groups of commands, in the order in which `docs/redis.md` lists them.
pub(super) const GROUPS: &[&[Group]] = &[
    strings::GROUPS,
    bits::GROUPS,
    keys::GROUPS,
    expiry_commands::GROUPS,
    &[hashes::HASHES],
    lists::GROUPS,
    sets::GROUPS,
    sorted_sets::GROUPS,
    blocking::commands::GROUPS,
    sort::GROUPS,
    transactions::commands::GROUPS,
    scripts::commands::GROUPS,
    pubsub::commands::GROUPS,
    server::GROUPS,
    discovery::GROUPS,
    objects::GROUPS,
];

pub(super) fn rows() -> impl Iterator<Item = &'static Row> {
    let groups = GROUPS.iter().copied().flatten();
    groups.flat_map(|group| group.commands)
}

const NAME_BYTES_MAX: usize = 24;

static ROWS: LazyLock<HashMap<&'static [u8], &'static Row, FixedState>> =
    LazyLock::new(|| rows().map(|row| (row.name.as_bytes(), row)).collect());

/// The command of this name, in any case.
pub(super) fn find(name: &[u8]) -> Option<&'static Row> {
    let mut lower = [0; NAME_BYTES_MAX];
    let lower = lower.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    ROWS.get(&*lower).copied()
}

/// Parses a command.
pub(super) fn parse(command: &Arguments) -> ParseResult {
    let row = find(command.get(0)).ok_or_else(|| Fault::unknown(command))?;
    if !has_count(command, row.arity) {
        return Err(if row.name == "exec" {
            Fault::ExecCount
        } else {
            Fault::Count(row.name.to_owned())
        });
    }
    let mut parsed = (row.parse)(command)?;
    if let ParsedCommand::Call(call) = &mut parsed {
        call.is_write = row.is_write;
    }
    Ok(parsed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_in_lower_case_and_unique() {
        for (place, row) in rows().enumerate() {
            assert_eq!(row.name, row.name.to_lowercase());
            assert!(row.name.len() <= NAME_BYTES_MAX, "{}", row.name);
            assert!(rows().take(place).all(|other| other.name != row.name));
        }
    }
}
