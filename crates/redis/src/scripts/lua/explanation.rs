//! The errors that end scripts, as Redis 7.0 words them.

use mlua::{Error, Lua, Value};

use super::{
    ScriptError,
    failure::{LuaError, SANDBOX, describe, error_field},
    state::{OUT_OF_MEMORY, State},
};

pub(super) struct Explanation {
    message: String,
    /// The script and the line that have failed, like `@user_script:1`.
    place: Option<String>,
}

/// Builds the message for an error. It includes the failing line only if this is called before the Lua stack is
/// unwound.
pub(super) fn explain(lua: &Lua, error: &Value) -> Explanation {
    let message = match error {
        Value::Error(error) => match LuaError::of(error) {
            LuaError::Reply(message) => message,
            LuaError::Text(message) => text(&message),
            LuaError::Stopped => {
                "ERR Error running script: its run time exceeded the limit (server.resp.script_timeout)".to_owned()
            }
        },
        Value::Table(table) => error_field(table).unwrap_or_else(|| text(&describe(error))),
        other => text(&describe(other)),
    };
    let mut place = None;
    let mut level = 1;
    while place.is_none() {
        let found = lua.inspect_stack(level, |function| {
            let line = function.current_line()?;
            let source = function.source().source?.into_owned();
            (source != SANDBOX).then(|| format!("{source}:{line}"))
        });
        let Some(found) = found else {
            break;
        };
        place = found;
        level += 1;
    }
    Explanation { message, place }
}

pub(super) fn explain_error(lua: &Lua, error: Error) -> Explanation {
    explain(lua, &Value::Error(Box::new(error)))
}

fn text(message: &str) -> String {
    format!("ERR {message}")
}

impl Explanation {
    pub(super) fn error(self, digest: &str, state: &State) -> ScriptError {
        let Self { mut message, place } = self;
        if message == text(OUT_OF_MEMORY) {
            state.note_out_of_memory();
            let limit = state.bytes_max.get() >> 20;
            message = format!(
                "ERR Error running script: its memory exceeded the limit of {limit} MiB (server.resp.max_value_size)"
            );
        }
        ScriptError(match place {
            Some(place) => format!("{message} script: {digest}, on {place}."),
            None => format!("{message} script: {digest}"),
        })
    }
}
