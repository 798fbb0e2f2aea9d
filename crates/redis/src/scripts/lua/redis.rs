//! The library `redis`.

use std::rc::Rc;

use mlua::{BorrowedBytes, FromLua, Lua, Table, Value, Variadic};

use super::{
    call::{Call, function},
    failure::{Failure, message_of},
    numbers::general,
    replies::ValueBuilder,
    state::{COMMAND, State},
};
use crate::{
    commands::table::REDIS_VERSION,
    wire::{
        parser::Arguments,
        reply::{Protocol, Reply, double},
    },
};

const CONSTANTS: &[(&str, i64)] = &[
    ("LOG_DEBUG", 0),
    ("LOG_VERBOSE", 1),
    ("LOG_NOTICE", 2),
    ("LOG_WARNING", 3),
    ("REPL_NONE", 0),
    ("REPL_AOF", 1),
    ("REPL_SLAVE", 2),
    ("REPL_REPLICA", 2),
    ("REPL_ALL", REPL_ALL),
];
const REPL_ALL: i64 = 3;

pub(super) fn library(lua: &Lua, state: &Rc<State>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    for (name, value) in CONSTANTS {
        library.raw_set(*name, *value)?;
    }
    library.raw_set("REDIS_VERSION", REDIS_VERSION)?;
    let version = REDIS_VERSION.split('.');
    let version = version.fold(0, |number, part| (number << 8) | part.parse().unwrap_or(0));
    library.raw_set("REDIS_VERSION_NUM", version)?;
    library.raw_set("call", caller(lua, state, true)?)?;
    library.raw_set("pcall", caller(lua, state, false)?)?;
    library.raw_set("error_reply", function(lua, state, error_reply)?)?;
    library.raw_set("status_reply", function(lua, state, status_reply)?)?;
    library.raw_set("sha1hex", function(lua, state, sha1hex)?)?;
    library.raw_set("log", function(lua, state, log)?)?;
    library.raw_set("setresp", function(lua, state, setresp)?)?;
    library.raw_set("set_repl", function(lua, state, set_repl)?)?;
    library.raw_set("replicate_commands", function(lua, state, |_| Ok(true))?)?;
    library.raw_set("breakpoint", function(lua, state, |_| Ok(false))?)?;
    library.raw_set("debug", function(lua, state, |_| Ok(()))?)?;
    Ok(library)
}

/// Creates `redis.call` if `raises` is set. Otherwise creates `redis.pcall`, which returns errors and does not raise
/// them.
fn caller(lua: &Lua, state: &Rc<State>, raises: bool) -> mlua::Result<mlua::Function> {
    let state = Rc::clone(state);
    lua.create_function(move |lua, arguments: Variadic<Argument>| {
        state.guard(lua, || {
            state.spend(lua, COMMAND)?;
            state.check_command(arguments.iter().map(|it| it.as_ref().len()).sum())?;
            match execute(&state, &arguments) {
                Reply::Error(message) if raises => Err(Failure::Reply(message.into())),
                // Most replies are integers, which allocate no memory in the interpreter.
                Reply::Integer(number) => Ok(Value::Integer(number)),
                reply => state.unchecked(lua, || {
                    let protocol = state.protocol.get();
                    let values = ValueBuilder {
                        lua,
                        state: &state,
                        protocol,
                    };
                    values.reply(reply)
                }),
            }
        })
    })
}

fn execute(state: &State, arguments: &[Argument]) -> Reply {
    if arguments.is_empty() {
        return Reply::error("ERR Please specify at least one argument for this redis lib call");
    }
    if arguments
        .iter()
        .any(|argument| matches!(argument, Argument::Invalid))
    {
        return Reply::error("ERR Lua redis lib command arguments must be strings or integers");
    }
    match state.host() {
        Some(host) => host.borrow_mut().call(Arguments::of_parts(arguments)),
        None => Reply::error("ERR redis.call can only be called by a running script"),
    }
}

/// A number as an argument: an integer if it is one, and otherwise the shortest text.
fn number_text(number: f64) -> String {
    if number.fract() == 0.0 && number.abs() <= (i64::MAX / 2) as f64 {
        (number as i64).to_string()
    } else if number.is_finite() {
        double(number)
    } else {
        general(number, 17)
    }
}

/// An argument of a command.
enum Argument {
    /// A copy of a number or a short string. `mlua` limits the number of Lua strings that Rust code can refer to at
    /// once.
    Bytes(Vec<u8>),
    /// A long string. It is not copied before the size of the whole command has been checked.
    Long(BorrowedBytes),
    Invalid,
}

impl FromLua for Argument {
    fn from_lua(value: Value, _: &Lua) -> mlua::Result<Self> {
        /// Integers of this magnitude or more are printed with an exponent.
        const PLAIN_MAX: u64 = 10_u64.pow(17);
        /// Strings of up to this many bytes are copied.
        const SHORT_BYTES: usize = 2048;
        Ok(match value {
            Value::String(text) => match text.as_bytes() {
                long if long.len() > SHORT_BYTES => Self::Long(long),
                short => Self::Bytes(short.to_vec()),
            },
            Value::Integer(number) if number.unsigned_abs() < PLAIN_MAX => {
                Self::Bytes(number.to_string().into())
            }
            Value::Integer(number) => Self::Bytes(number_text(number as f64).into()),
            Value::Number(number) => Self::Bytes(number_text(number).into()),
            _ => Self::Invalid,
        })
    }
}

impl AsRef<[u8]> for Argument {
    fn as_ref(&self) -> &[u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Long(bytes) => bytes,
            Self::Invalid => &[],
        }
    }
}

/// Returns a table whose field `name` is `text` applied to the only argument. If the arguments are not one string,
/// returns an error table.
fn reply_table(
    call: &Call<'_>,
    name: &str,
    text: impl Fn(String) -> String,
) -> Result<Table, Failure> {
    let table = call.lua.create_table()?;
    match call.value(1) {
        Value::String(given) if call.count() == 1 => {
            table.raw_set(name, text(message_of(given)))?;
        }
        _ => table.raw_set("err", "ERR wrong number or type of arguments")?,
    }
    Ok(table)
}

fn status_reply(call: &Call<'_>) -> Result<Table, Failure> {
    reply_table(call, "ok", |text| text)
}

/// `redis.error_reply`. A text without a space has no error code as its first word, so it gets the code `ERR`.
fn error_reply(call: &Call<'_>) -> Result<Table, Failure> {
    reply_table(call, "err", |text| {
        let text = text.strip_prefix('-').unwrap_or(&text);
        if text.contains(' ') {
            text.to_owned()
        } else {
            format!("ERR {text}")
        }
    })
}

fn sha1hex(call: &Call<'_>) -> Result<String, Failure> {
    if call.count() != 1 {
        return Err(error("wrong number of arguments"));
    }
    let text = call.lua.coerce_string(call.value(1).clone())?;
    Ok(text.map_or_else(
        || super::digest(b""),
        |text| super::digest(&text.as_bytes()),
    ))
}

/// `redis.log`. It writes nothing.
fn log(call: &Call<'_>) -> Result<(), Failure> {
    if call.count() < 2 {
        return Err(error("redis.log() requires two arguments or more."));
    }
    match call.value(1) {
        Value::Integer(0..=3) => Ok(()),
        Value::Integer(_) | Value::Number(_) => Err(error("Invalid log level.")),
        _ => Err(error("First argument must be a number (log level).")),
    }
}

fn setresp(call: &Call<'_>) -> Result<(), Failure> {
    if call.count() != 1 {
        return Err(error("redis.setresp() requires one argument."));
    }
    let protocol = match call.integer(1) {
        Ok(2) => Protocol::Resp2,
        Ok(3) => Protocol::Resp3,
        _ => return Err(error("RESP version must be 2 or 3.")),
    };
    call.state.protocol.set(protocol);
    Ok(())
}

/// `redis.set_repl`. It has no effect, because changes are always replicated.
fn set_repl(call: &Call<'_>) -> Result<(), Failure> {
    if call.count() != 1 {
        return Err(error("redis.set_repl() requires two arguments."));
    }
    match call.integer(1) {
        Ok(0..=REPL_ALL) => Ok(()),
        _ => Err(error(
            "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        )),
    }
}

fn error(message: &str) -> Failure {
    Failure::Reply(format!("ERR {message}"))
}
