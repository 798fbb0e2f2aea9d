//! The functions of `string` that search with patterns, and `string.rep`.

use std::rc::Rc;

use memchr::memmem;
use mlua::{Function, Lua, LuaString, MultiValue, Table, Value};

use super::{
    call::{Call, function},
    failure::{Failure, type_name},
    patterns::{CapturedValue, Matcher},
    state::{State, VALUE},
};

/// The bytes that have a meaning in patterns.
const SPECIAL: &[u8] = b"^$*+?.([%-";

pub(super) fn functions(lua: &Lua, state: &Rc<State>) -> mlua::Result<Table> {
    let functions = lua.create_table()?;
    functions.raw_set("find", function(lua, state, |call| search(call, true))?)?;
    functions.raw_set("match", function(lua, state, |call| search(call, false))?)?;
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

/// Checks the arguments of `string.gmatch`. `sandbox.lua` keeps them in the iterator, because `mlua` limits the number
/// of strings that Rust closures can hold.
pub(super) fn text_and_pattern(call: &Call<'_>) -> Result<(LuaString, LuaString), Failure> {
    Ok((call.text(1)?, call.text(2)?))
}

/// One step of `string.gmatch`. Receives the text, the pattern and the index at which the search begins. Returns the
/// index for the next step, followed by the captures.
pub(super) fn next_match(call: &Call<'_>) -> Result<(usize, MultiValue), Failure> {
    let (text, pattern) = text_and_pattern(call)?;
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let mut matcher = Matcher::new(call, &text, &pattern);
    for begin in call.integer(3)? as usize..=text.len() {
        if let Some(end) = matcher.match_at(begin)? {
            return Ok((end.max(begin + 1), captures(call, &matcher)?));
        }
    }
    Ok((text.len() + 1, none()))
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
        call.state.check_output(output.len())?;
        if is_anchored {
            break;
        }
    }
    call.state.append(&mut output, &text[at..])?;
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
            Self::Text(replacement) => {
                return expand(call.state, &replacement.as_bytes(), matcher, output);
            }
            Self::Function(function) => {
                let mut values = captures(call, matcher)?;
                values.push_front(Value::Function(function.clone()));
                let protected = || call.state.pcall.call::<(bool, Value)>(values);
                match call.state.suspended(output.len(), protected)? {
                    (true, value) => value,
                    (false, error) => return Err(Failure::of_value(error)),
                }
            }
            Self::Table(table) => {
                let key = value(call.lua, matcher.capture(0)?)?;
                call.state.suspended(output.len(), || table.get(key))?
            }
        };
        if let Value::Nil | Value::Boolean(false) = value {
            return call.state.append(output, matcher.matched());
        }
        let kind = type_name(&value);
        let text = call.lua.coerce_string(value)?;
        let invalid = || Failure::at(format!("invalid replacement value (a {kind})"));
        call.state
            .append(output, &text.ok_or_else(invalid)?.as_bytes())
    }
}

/// Appends `replacement` to `output`. Replaces `%0` with the whole match, and `%1` to `%9` with the captures.
fn expand(
    state: &State,
    replacement: &[u8],
    matcher: &Matcher<'_>,
    output: &mut Vec<u8>,
) -> Result<(), Failure> {
    matcher.steps(replacement.len())?;
    let mut bytes = replacement.iter();
    while let Some(&byte) = bytes.next() {
        state.check_output(output.len())?;
        if byte != b'%' {
            output.push(byte);
            continue;
        }
        // A percent sign at the end stands for NUL.
        match bytes.next().copied().unwrap_or_default() {
            b'0' => state.append(output, matcher.matched())?,
            digit @ b'1'..=b'9' => match matcher.capture(usize::from(digit - b'1'))? {
                CapturedValue::Text(text) => state.append(output, text)?,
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
    call.state.check_output(text.len().saturating_mul(count))?;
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
