//! Rows of the table of commands.

use super::command::ParsedCommand;
use crate::resp::wire::{fault::Fault, parser::Arguments};

/// Commands that share a row of the table in `docs/redis.md`.
pub(in crate::resp) struct Group {
    pub(in crate::resp) commands: &'static [Row],
    /// How they differ from Redis 7.0, in Markdown.
    #[cfg_attr(not(test), expect(dead_code, reason = "only documentation"))]
    pub(in crate::resp) differences: &'static str,
}

pub(in crate::resp) struct Row {
    /// In lower case.
    pub(in crate::resp) name: &'static str,
    /// Number of arguments, the name among them. If negative, the minimum.
    pub(in crate::resp) arity: i8,
    /// Argument positions of the first and the last key, and the step from one key to the next. Negative positions
    /// count from the end. All three are 0 if the command has no keys at fixed positions.
    pub(in crate::resp) keys: (i8, i8, i8),
    pub(in crate::resp) is_write: bool,
    /// The supported options or subcommands, for the table in `docs/redis.md`. In upper case, separated by spaces.
    #[cfg_attr(not(test), expect(dead_code, reason = "only documentation"))]
    pub(in crate::resp) options: &'static str,
    pub(in crate::resp) parse: fn(&Arguments) -> ParseResult,
}

pub(in crate::resp) type ParseResult = Result<ParsedCommand, Fault>;

const NONE: (i8, i8, i8) = (0, 0, 0);
const ONE: (i8, i8, i8) = (1, 1, 1);
const ALL: (i8, i8, i8) = (1, -1, 1);

/// A command that reads the key that is its first argument.
pub(in crate::resp) const fn read(
    name: &'static str,
    arity: i8,
    parse: fn(&Arguments) -> ParseResult,
) -> Row {
    Row {
        name,
        arity,
        keys: ONE,
        is_write: false,
        options: "",
        parse,
    }
}

/// A command that may change the key that is its first argument.
pub(in crate::resp) const fn write(
    name: &'static str,
    arity: i8,
    parse: fn(&Arguments) -> ParseResult,
) -> Row {
    Row {
        is_write: true,
        ..read(name, arity, parse)
    }
}

/// A command without keys.
pub(in crate::resp) const fn other(
    name: &'static str,
    arity: i8,
    parse: fn(&Arguments) -> ParseResult,
) -> Row {
    Row {
        keys: NONE,
        ..read(name, arity, parse)
    }
}

impl Row {
    pub(in crate::resp) const fn options(self, options: &'static str) -> Self {
        Self { options, ..self }
    }

    /// Sets the argument positions of the keys. See the field `keys`.
    pub(in crate::resp) const fn keys(self, first: i8, last: i8, step: i8) -> Self {
        Self {
            keys: (first, last, step),
            ..self
        }
    }

    /// All arguments are keys.
    pub(in crate::resp) const fn all_keys(self) -> Self {
        Self { keys: ALL, ..self }
    }
}
