//! Recognises the most frequent commands without a lookup in the table of commands.

use super::{
    command::{Keys, ParsedCommand, Plain},
    entry::Life,
    strings::SetOptions,
};
use crate::wire::parser::Arguments;

/// Parses GET, SET, DEL, UNLINK, EXISTS, MGET and MSET. `None` for all other commands, for a SET whose options depend
/// on the stored value, and for invalid commands.
pub fn plain(command: &Arguments) -> Option<ParsedCommand> {
    let (name, count) = (command.get(0), command.len());
    let is = |other: &[u8]| name.eq_ignore_ascii_case(other);
    let one = |plain| Some(ParsedCommand::Plain(command.bytes(1), plain));
    match name.len() {
        3 if is(b"get") && count == 2 => one(Plain::Get),
        3 if is(b"set") && count == 3 => one(Plain::Set {
            value: command.bytes(2),
            life: Life::Forever,
        }),
        3 if is(b"set") && count > 3 => {
            let life = SetOptions::parse(command).ok()?.plain_life()?;
            let value = command.bytes(2);
            one(Plain::Set { value, life })
        }
        3 if is(b"del") && count > 1 => delete(command),
        4 if is(b"mget") && count > 1 => {
            Some(ParsedCommand::Each(Keys::Get(command.bytes_from(1))))
        }
        4 if is(b"mset") && count > 1 && !count.is_multiple_of(2) => {
            let pairs = (1..count)
                .step_by(2)
                .map(|at| (command.bytes(at), command.bytes(at + 1)));
            Some(ParsedCommand::Each(Keys::Set(pairs.collect())))
        }
        6 if is(b"exists") && count == 2 => one(Plain::Exists),
        6 if is(b"exists") && count > 2 => {
            Some(ParsedCommand::Each(Keys::Exist(command.bytes_from(1))))
        }
        6 if is(b"unlink") && count > 1 => delete(command),
        _ => None,
    }
}

fn delete(command: &Arguments) -> Option<ParsedCommand> {
    Some(if command.len() == 2 {
        ParsedCommand::Plain(command.bytes(1), Plain::Delete)
    } else {
        ParsedCommand::Each(Keys::Delete(command.bytes_from(1)))
    })
}
