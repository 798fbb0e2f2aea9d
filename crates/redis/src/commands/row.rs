//! Rows of the table of commands.

use super::{command::ParsedCommand, full_store::allows_oom};
use crate::wire::{fault::Fault, parser::Arguments};

/// Commands that share a row of the table in `docs/redis.md`.
pub struct Group {
    pub commands: &'static [Row],
    /// How they differ from Redis 7.0, in Markdown.
    pub differences: &'static str,
}

pub struct Row {
    /// In lower case.
    pub name: &'static str,
    /// Number of arguments, the name among them. If negative, the minimum.
    pub arity: i8,
    /// Argument positions of the first and the last key, and the step from one key to the next. Negative positions
    /// count from the end. All three are 0 if the command has no keys at fixed positions.
    pub keys: (i8, i8, i8),
    pub is_write: bool,
    /// Whether the command writes, and lacks the flag `denyoom` in Redis.
    pub allows_oom: bool,
    /// See [`read_one`].
    pub reads_one: bool,
    /// The supported options or subcommands, for the table in `docs/redis.md`. In upper case, separated by spaces.
    pub options: &'static str,
    pub parse: fn(&Arguments) -> ParseResult,
}

pub type ParseResult = Result<ParsedCommand, Fault>;

const NONE: (i8, i8, i8) = (0, 0, 0);
const ONE: (i8, i8, i8) = (1, 1, 1);
const ALL: (i8, i8, i8) = (1, -1, 1);

/// A command that reads the key that is its first argument.
pub const fn read(name: &'static str, arity: i8, parse: fn(&Arguments) -> ParseResult) -> Row {
    Row {
        name,
        arity,
        keys: ONE,
        is_write: false,
        allows_oom: false,
        reads_one: false,
        options: "",
        parse,
    }
}

/// Like [`read`], for a command that reads only one element, or a property of the value. An owner of the key batches such
/// commands.
pub const fn read_one(name: &'static str, arity: i8, parse: fn(&Arguments) -> ParseResult) -> Row {
    Row {
        reads_one: true,
        ..read(name, arity, parse)
    }
}

/// A command that may change the key that is its first argument.
pub const fn write(name: &'static str, arity: i8, parse: fn(&Arguments) -> ParseResult) -> Row {
    Row {
        is_write: true,
        allows_oom: allows_oom(name),
        ..read(name, arity, parse)
    }
}

/// A command without keys.
pub const fn other(name: &'static str, arity: i8, parse: fn(&Arguments) -> ParseResult) -> Row {
    Row {
        keys: NONE,
        ..read(name, arity, parse)
    }
}

impl Row {
    pub const fn options(self, options: &'static str) -> Self {
        Self { options, ..self }
    }

    /// Sets the argument positions of the keys. See the field `keys`.
    pub const fn keys(self, first: i8, last: i8, step: i8) -> Self {
        Self {
            keys: (first, last, step),
            ..self
        }
    }

    /// All arguments are keys.
    pub const fn all_keys(self) -> Self {
        Self { keys: ALL, ..self }
    }
}
