//! Calls of Rust functions by scripts.

use std::rc::Rc;

use mlua::{Error, Function, IntoLuaMulti, Lua, LuaString, MultiValue, Table, Value};

use super::{
    failure::{Failure, type_name},
    numbers::to_i64,
    state::{State, VALUE},
};

/// Maximum number of values that one call can return.
pub(super) const RETURNED_MAX: usize = 7900;

/// A call with its arguments, which are numbered from 1.
pub(super) struct Call<'a> {
    pub(super) lua: &'a Lua,
    pub(super) state: &'a Rc<State>,
    pub(super) arguments: MultiValue,
}

/// A function that scripts can call.
pub(super) fn function<R: IntoLuaMulti>(
    lua: &Lua,
    state: &Rc<State>,
    body: impl Fn(&Call<'_>) -> Result<R, Failure> + 'static,
) -> mlua::Result<Function> {
    let state = Rc::clone(state);
    lua.create_function(move |lua, arguments: MultiValue| {
        let call = Call {
            lua,
            state: &state,
            arguments,
        };
        state.guard(lua, || body(&call))
    })
}

impl Call<'_> {
    pub(super) fn count(&self) -> usize {
        self.arguments.len()
    }

    /// The argument with this number, or nil if it is absent.
    pub(super) fn value(&self, number: usize) -> &Value {
        self.arguments.get(number - 1).unwrap_or(&Value::Nil)
    }

    pub(super) fn is_none(&self, number: usize) -> bool {
        self.value(number).is_nil()
    }

    /// A string, or the text of a number.
    pub(super) fn text(&self, number: usize) -> Result<LuaString, Failure> {
        if let Value::String(text) = self.value(number) {
            return Ok(text.clone());
        }
        let text = self.lua.coerce_string(self.value(number).clone())?;
        text.ok_or_else(|| self.wrong_type(number, "string"))
    }

    /// A number, or a string with a number.
    pub(super) fn number(&self, number: usize) -> Result<f64, Failure> {
        match self.value(number) {
            Value::Number(given) => return Ok(*given),
            Value::Integer(given) => return Ok(*given as f64),
            _ => {}
        }
        let given = self.lua.coerce_number(self.value(number).clone())?;
        given.ok_or_else(|| self.wrong_type(number, "number"))
    }

    pub(super) fn integer(&self, number: usize) -> Result<i64, Failure> {
        self.number(number).map(to_i64)
    }

    pub(super) fn integer_or(&self, number: usize, default: i64) -> Result<i64, Failure> {
        if self.is_none(number) {
            return Ok(default);
        }
        self.integer(number)
    }

    pub(super) fn table(&self, number: usize) -> Result<&Table, Failure> {
        let table = self.value(number).as_table();
        table.ok_or_else(|| self.wrong_type(number, "table"))
    }

    fn wrong_type(&self, number: usize, expected: &str) -> Failure {
        let given = match self.arguments.get(number - 1) {
            Some(value) => type_name(value),
            None => "no value",
        };
        Failure::argument(number, format!("{expected} expected, got {given}"))
    }
}

/// The number of keys and the highest key of a table whose keys are all positive integers.
pub(super) struct Indexes {
    pub(super) count: i64,
    pub(super) last: i64,
}

impl Indexes {
    /// `None` if some key is not a positive integer.
    pub(super) fn of(call: &Call<'_>, table: &Table) -> Result<Option<Self>, Failure> {
        let (mut indexes, mut is_array) = (Self { count: 0, last: 0 }, true);
        let counted = table.for_each(|key: Value, _: bool| {
            let spent = call.state.spend(call.lua, VALUE);
            spent.map_err(|failure| failure.raise(call.lua))?;
            match key {
                Value::Integer(index) if index > 0 => {
                    indexes.count += 1;
                    indexes.last = indexes.last.max(index);
                    Ok(())
                }
                _ => {
                    is_array = false;
                    // This error only ends the iteration. It is not reported.
                    Err(Error::StackError)
                }
            }
        });
        if !is_array {
            return Ok(None);
        }
        counted?;
        Ok(Some(indexes))
    }
}
