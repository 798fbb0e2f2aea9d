//! Errors that functions raise in scripts, and how scripts see them.

use std::fmt;

use mlua::{Error, Lua, LuaString, Value};

/// Chunk name of `sandbox.lua`, which prepares the interpreter. The position in an error message skips its stack
/// frames, and names the calling line of the script.
pub(super) const SANDBOX: &str = "=sandbox";
/// Maximum number of bytes that an error message takes from a string of a script. The rest is cut off.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// Why a function fails.
pub(super) enum Failure {
    /// Raised with the position of the caller: `user_script:1: ...`
    At(String),
    /// The number of an invalid argument, from 1, and the reason.
    Argument(usize, String),
    /// Raised without a position.
    Plain(String),
    /// The error reply of a command.
    Reply(String),
    /// The script has exceeded its time limit.
    Stopped,
    Interpreter(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Interpreter(error)
    }
}

impl Failure {
    pub(super) fn at(message: impl Into<String>) -> Self {
        Self::At(message.into())
    }

    pub(super) fn argument(number: usize, reason: impl Into<String>) -> Self {
        Self::Argument(number, reason.into())
    }

    /// Size of the message in bytes, if the failure owns one.
    pub(super) fn message_bytes(&self) -> usize {
        match self {
            Self::At(text) | Self::Argument(_, text) | Self::Plain(text) | Self::Reply(text) => {
                text.len()
            }
            Self::Interpreter(Error::RuntimeError(text)) => text.len(),
            Self::Stopped | Self::Interpreter(_) => 0,
        }
    }

    /// Converts the failure to an error for the interpreter. Call this before the failing function returns, because the
    /// message includes the line that called that function.
    pub(super) fn raise(self, lua: &Lua) -> Error {
        Error::external(match self {
            Self::At(message) => LuaError::Text(position(lua) + &message),
            Self::Argument(number, reason) => {
                LuaError::Text(position(lua) + &argument(lua, number, &reason))
            }
            Self::Plain(message) => LuaError::Text(message),
            Self::Reply(message) => LuaError::Reply(message),
            Self::Stopped => LuaError::Stopped,
            Self::Interpreter(error) => return error,
        })
    }

    /// The failure of a Lua function, given the value that it raised.
    pub(super) fn of_value(value: Value) -> Self {
        match value {
            Value::Error(error) => Self::Interpreter(*error),
            Value::Table(table) => match error_field(&table) {
                Some(message) => Self::Reply(message),
                None => Self::Plain(describe(&Value::Table(table))),
            },
            other => Self::Plain(describe(&other)),
        }
    }
}

/// An error of a Rust function while it propagates through the interpreter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum LuaError {
    Text(String),
    /// Scripts see it as a table with the field `err`.
    Reply(String),
    /// The script has exceeded its time limit. Scripts cannot catch this error.
    Stopped,
}

impl fmt::Display for LuaError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(message) | Self::Reply(message) => formatter.write_str(message),
            Self::Stopped => formatter.write_str("the time of the script is over"),
        }
    }
}

impl std::error::Error for LuaError {}

impl LuaError {
    pub(super) fn of(error: &Error) -> Self {
        if let Some(known) = error.downcast_ref::<Self>() {
            return known.clone();
        }
        match error {
            Error::CallbackError { cause, .. } => Self::of(cause),
            Error::RuntimeError(message) | Error::MemoryError(message) => {
                let message = message.split("\nstack traceback:").next();
                Self::Text(message.unwrap_or_default().to_owned())
            }
            other => Self::Text(other.to_string()),
        }
    }
}

/// Converts an error that a script has caught to the value that the script sees. The error reply of a command becomes a
/// table if `as_table` is set, and a string otherwise.
pub(super) fn caught(lua: &Lua, error: Value, as_table: bool) -> mlua::Result<Value> {
    match error {
        Value::Error(error) => match LuaError::of(&error) {
            LuaError::Stopped => Err(*error),
            LuaError::Reply(message) if as_table => {
                let table = lua.create_table()?;
                table.raw_set("err", message)?;
                table.raw_set("ignore_error_stats_update", true)?;
                Ok(Value::Table(table))
            }
            LuaError::Text(message) | LuaError::Reply(message) => {
                Ok(Value::String(lua.create_string(message)?))
            }
        },
        Value::Table(table) if !as_table => match table.raw_get("err")? {
            message @ Value::String(_) => Ok(message),
            _ => Ok(Value::Table(table)),
        },
        Value::String(text) => match without_sandbox(&text.as_bytes()) {
            Some(message) => lua.create_string(message).map(Value::String),
            None => Ok(Value::String(text)),
        },
        other => Ok(other),
    }
}

/// The rest of a message that begins with a position in `sandbox.lua`, which means nothing to the author of a script.
fn without_sandbox(message: &[u8]) -> Option<&[u8]> {
    let rest = message.strip_prefix(b"sandbox:")?;
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    rest[digits..].strip_prefix(b": ")
}

/// The field `err` of a table, which is the text of an error reply.
pub(super) fn error_field(table: &mlua::Table) -> Option<String> {
    match table.raw_get("err") {
        Ok(Value::String(message)) => Some(message_of(&message)),
        _ => None,
    }
}

/// A string of a script as the text of an error or a status.
pub(super) fn message_of(text: &LuaString) -> String {
    let text = text.as_bytes();
    let text = without_sandbox(&text).unwrap_or(&text);
    String::from_utf8_lossy(&text[..text.len().min(MESSAGE_BYTES_MAX)]).into_owned()
}

/// The text of a value that was raised as an error.
pub(super) fn describe(value: &Value) -> String {
    match value {
        Value::String(text) => message_of(text),
        Value::Nil => "nil".to_owned(),
        Value::Boolean(flag) => flag.to_string(),
        Value::Integer(number) => number.to_string(),
        Value::Number(number) => number.to_string(),
        other => format!("the error is a {} value", type_name(other)),
    }
}

pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) | Value::Number(_) => "number",
        Value::LightUserData(_) | Value::Error(_) => "userdata",
        other => other.type_name(),
    }
}

/// Where the running function was called. Empty if no line of a script has called it.
fn position(lua: &Lua) -> String {
    let is_wrapped = lua.inspect_stack(1, |caller| {
        caller.source().source.is_some_and(|name| name == SANDBOX)
    });
    let level = if is_wrapped == Some(true) { 2 } else { 1 };
    let position = lua.inspect_stack(level, |caller| {
        let source = caller.source().short_src?.into_owned();
        Some(format!("{source}:{}: ", caller.current_line()?))
    });
    position.flatten().unwrap_or_default()
}

fn argument(lua: &Lua, number: usize, reason: &str) -> String {
    let (name, is_method) = lua
        .inspect_stack(0, |function| {
            let names = function.names();
            (
                names.name.map(std::borrow::Cow::into_owned),
                names.name_what == Some("method"),
            )
        })
        .unwrap_or_default();
    let name = name.unwrap_or_else(|| "?".to_owned());
    match (number, is_method) {
        (1, true) => format!("calling '{name}' on bad self ({reason})"),
        (_, true) => format!("bad argument #{} to '{name}' ({reason})", number - 1),
        (_, false) => format!("bad argument #{number} to '{name}' ({reason})"),
    }
}
