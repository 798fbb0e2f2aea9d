//! The functions of `string` that search with patterns, and `string.rep`.

use std::{cell::Cell, rc::Rc};

use memchr::memmem;
use mlua::{Function, Lua, LuaString, MultiValue, Table, Value};

use super::{
    call::{Call, function},
    failure::{Failure, type_name},
    patterns::{CapturedValue, Matcher},
    state::{OUTPUT_BYTES_MAX, State, VALUE, out_of_memory},
};

/// The bytes that have a meaning in patterns.
const SPECIAL: &[u8] = b"^$*+?.([%-";

pub(super) fn functions(lua: &Lua, state: &Rc<State>) -> mlua::Result<Table> {
    let functions = lua.create_table()?;
    functions.raw_set("find", function(lua, state, |call| search(call, true))?)?;
    functions.raw_set("match", function(lua, state, |call| search(call, false))?)?;
    functions.raw_set("gmatch", function(lua, state, search_all)?)?;
    functions.raw_set("gfind", function(lua, state, search_all)?)?;
    functions.raw_set("gsub", function(lua, state, replace)?)?;
    functions.raw_set("rep", function(lua, state, repeat)?)?;
    Ok(functions)
}

/// `string.find` and `string.match`.
fn search(call: &Call<'_>, is_find: bool) -> Result<MultiValue, Failure> {
    let (text, pattern) = (call.text(1)?, call.text(2)?);
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let first = first_place(call.integer_or(3, 1)?, text.len());
    let is_plain = || {
        let is_set = !matches!(call.value(4), Value::Nil | Value::Boolean(false));
        let bytes = pattern.iter().take_while(|&&byte| byte != 0);
        is_set || !bytes.into_iter().any(|byte| SPECIAL.contains(byte))
    };
    if is_find && is_plain() {
        let found = memmem::find(&text[first..], &pattern).map(|at| at + first);
        let places = |at| MultiValue::from_vec(vec![place(at + 1), place(at + pattern.len())]);
        return Ok(found.map_or_else(none, places));
    }
    let (is_anchored, pattern) = anchor(&pattern);
    let mut matcher = Matcher::new(call, &text, pattern);
    for begin in first..=text.len() {
        if let Some(end) = matcher.match_at(begin)? {
            if !is_find {
                return captures(call, &matcher);
            }
            let mut values = MultiValue::from_vec(vec![place(begin + 1), place(end)]);
            if matcher.count() > 0 {
                values.extend(captures(call, &matcher)?);
            }
            return Ok(values);
        }
        if is_anchored {
            break;
        }
    }
    Ok(none())
}

/// `string.gmatch`: a function that returns the next match.
fn search_all(call: &Call<'_>) -> Result<Function, Failure> {
    let (text, pattern) = (call.text(1)?, call.text(2)?);
    let next = Cell::new(0);
    let iterator = function(call.lua, call.state, move |call| {
        let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
        let mut matcher = Matcher::new(call, &text, &pattern);
        for begin in next.get()..=text.len() {
            if let Some(end) = matcher.match_at(begin)? {
                next.set(end.max(begin + 1));
                return captures(call, &matcher);
            }
        }
        next.set(text.len() + 1);
        Ok(none())
    })?;
    Ok(iterator)
}

/// `string.gsub`
fn replace(call: &Call<'_>) -> Result<(LuaString, i64), Failure> {
    let (text, pattern) = (call.text(1)?, call.text(2)?);
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let limit = call.integer_or(4, i64::MAX)?;
    let replacement = Replacement::of(call)?;
    let (is_anchored, pattern) = anchor(&pattern);
    let mut matcher = Matcher::new(call, &text, pattern);
    let (mut output, mut count, mut at) = (Vec::new(), 0, 0);
    while count < limit {
        let end = matcher.match_at(at)?;
        if end.is_some() {
            count += 1;
            replacement.write(call, &matcher, &mut output)?;
        }
        match (end, text.get(at)) {
            (Some(end), _) if end > at => at = end,
            (_, Some(byte)) => {
                output.push(*byte);
                at += 1;
            }
            (_, None) => break,
        }
        if output.len() > OUTPUT_BYTES_MAX {
            return Err(out_of_memory());
        }
        if is_anchored {
            break;
        }
    }
    output.extend_from_slice(&text[at..]);
    Ok((call.lua.create_string(&output)?, count))
}

/// What `string.gsub` puts in the place of a match.
enum Replacement {
    /// `%1` stands for a capture.
    Text(LuaString),
    /// A function that receives the captures and returns the replacement. A `Table` is indexed by the first capture.
    Function(Function),
    Table(Table),
}

impl Replacement {
    fn of(call: &Call<'_>) -> Result<Self, Failure> {
        match call.value(3) {
            Value::Function(function) => Ok(Self::Function(function.clone())),
            Value::Table(table) => Ok(Self::Table(table.clone())),
            Value::String(_) | Value::Number(_) | Value::Integer(_) => call.text(3).map(Self::Text),
            _ => Err(Failure::argument(3, "string/function/table expected")),
        }
    }

    fn write(
        &self,
        call: &Call<'_>,
        matcher: &Matcher<'_>,
        output: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        let value = match self {
            Self::Text(replacement) => return expand(&replacement.as_bytes(), matcher, output),
            Self::Function(function) => {
                let mut values = captures(call, matcher)?;
                values.push_front(Value::Function(function.clone()));
                match call.state.pcall.call::<(bool, Value)>(values)? {
                    (true, value) => value,
                    (false, error) => return Err(Failure::of_value(error)),
                }
            }
            Self::Table(table) => table.get(value(call.lua, matcher.capture(0)?)?)?,
        };
        if let Value::Nil | Value::Boolean(false) = value {
            output.extend_from_slice(matcher.matched());
            return Ok(());
        }
        let kind = type_name(&value);
        let text = call.lua.coerce_string(value)?;
        let invalid = || Failure::at(format!("invalid replacement value (a {kind})"));
        output.extend_from_slice(&text.ok_or_else(invalid)?.as_bytes());
        Ok(())
    }
}

/// Appends `replacement` to `output`. Replaces `%0` with the whole match, and `%1` to `%9` with the captures.
fn expand(replacement: &[u8], matcher: &Matcher<'_>, output: &mut Vec<u8>) -> Result<(), Failure> {
    matcher.steps(replacement.len())?;
    let mut bytes = replacement.iter();
    while let Some(&byte) = bytes.next() {
        if output.len() > OUTPUT_BYTES_MAX {
            return Err(out_of_memory());
        }
        if byte != b'%' {
            output.push(byte);
            continue;
        }
        // A percent sign at the end stands for NUL.
        match bytes.next().copied().unwrap_or_default() {
            b'0' => output.extend_from_slice(matcher.matched()),
            digit @ b'1'..=b'9' => match matcher.capture(usize::from(digit - b'1'))? {
                CapturedValue::Text(text) => output.extend_from_slice(text),
                CapturedValue::Position(at) => output.extend((at + 1).to_string().bytes()),
            },
            other => output.push(other),
        }
    }
    Ok(())
}

/// `string.rep`
fn repeat(call: &Call<'_>) -> Result<LuaString, Failure> {
    let text = call.text(1)?;
    let count = usize::try_from(call.integer(2)? as i32).unwrap_or_default();
    let text = text.as_bytes();
    if text.len().saturating_mul(count) > OUTPUT_BYTES_MAX {
        return Err(out_of_memory());
    }
    Ok(call.lua.create_string(text.repeat(count))?)
}

fn none() -> MultiValue {
    MultiValue::from_vec(vec![Value::Nil])
}

fn place(place: usize) -> Value {
    Value::Integer(i64::try_from(place).unwrap_or(i64::MAX))
}

/// Converts a Lua string position, which counts from 1, to the index of the first byte to search. Negative positions
/// count from the end.
fn first_place(place: i64, length: usize) -> usize {
    let offset = usize::try_from(place.unsigned_abs()).unwrap_or(usize::MAX);
    if place < 0 {
        length.saturating_sub(offset)
    } else {
        offset.saturating_sub(1).min(length)
    }
}

fn anchor(pattern: &[u8]) -> (bool, &[u8]) {
    match pattern {
        [b'^', rest @ ..] => (true, rest),
        _ => (false, pattern),
    }
}

/// The captures of a match, or the whole match if the pattern has none.
fn captures(call: &Call<'_>, matcher: &Matcher<'_>) -> Result<MultiValue, Failure> {
    call.state.spend(call.lua, VALUE)?;
    let captures = (0..matcher.count().max(1)).map(|index| matcher.capture(index));
    captures.map(|capture| value(call.lua, capture?)).collect()
}

fn value(lua: &Lua, captured: CapturedValue<'_>) -> Result<Value, Failure> {
    Ok(match captured {
        CapturedValue::Text(text) => Value::String(lua.create_string(text)?),
        CapturedValue::Position(at) => place(at + 1),
    })
}
