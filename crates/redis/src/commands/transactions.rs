//! MULTI, EXEC, DISCARD, WATCH and UNWATCH.

use super::{
    command::{ParsedCommand, SessionCommand},
    row::{Group, other, read},
};

pub(crate) const GROUPS: &[Group] = &[Group {
    commands: &[
        other("multi", 1, |_| {
            Ok(ParsedCommand::Session(SessionCommand::Multi))
        }),
        other("exec", 1, |_| {
            Ok(ParsedCommand::Session(SessionCommand::Exec))
        }),
        other("discard", 1, |_| {
            Ok(ParsedCommand::Session(SessionCommand::Discard))
        }),
        read("watch", -2, |command| {
            let names = command.bytes_from(1);
            Ok(ParsedCommand::Session(SessionCommand::Watch(names)))
        })
        .all_keys(),
        other("unwatch", 1, |_| {
            Ok(ParsedCommand::Session(SessionCommand::Unwatch))
        }),
    ],
    differences: "See [transactions](#transactions).",
}];
