//! `table.concat`. The function of Lua's own library cannot be interrupted.

use std::rc::Rc;

use mlua::{Lua, LuaString, Table, Value};

use super::{
    call::{Call, function},
    failure::{Failure, type_name},
    numbers::general,
    state::{ELEMENT, State},
};

/// Significant digits of a number that Lua converts to a string.
const DIGITS: usize = 14;

pub(super) fn functions(lua: &Lua, state: &Rc<State>) -> mlua::Result<Table> {
    let functions = lua.create_table()?;
    functions.raw_set("concat", function(lua, state, concat)?)?;
    Ok(functions)
}

fn concat(call: &Call<'_>) -> Result<LuaString, Failure> {
    let Call { lua, state, .. } = call;
    let separator = (!call.is_none(2)).then(|| call.text(2)).transpose()?;
    let separator = separator.as_ref().map(LuaString::as_bytes);
    let table = call.table(1)?;
    let first = call.integer_or(3, 1)? as i32;
    let last = call.integer_or(4, table.raw_len() as i64)? as i32;
    let mut output = Vec::new();
    for index in first..=last {
        state.spend(lua, ELEMENT)?;
        match table.raw_get(index)? {
            Value::String(text) => state.append(&mut output, &text.as_bytes())?,
            Value::Integer(number) => {
                state.append(&mut output, general(number as f64, DIGITS).as_bytes())?;
            }
            Value::Number(number) => {
                state.append(&mut output, general(number, DIGITS).as_bytes())?;
            }
            other => {
                let kind = type_name(&other);
                return Err(Failure::at(format!(
                    "invalid value ({kind}) at index {index} in table for 'concat'"
                )));
            }
        }
        if let Some(separator) = separator.as_ref().filter(|_| index < last) {
            state.append(&mut output, separator)?;
        }
    }
    Ok(lua.create_string(&output)?)
}
