//! The library `cmsgpack`: values as `MessagePack`.

use std::rc::Rc;

use mlua::{Lua, LuaString, MultiValue, Table, Value};

use super::{
    call::{Call, Indexes, RETURNED_MAX, function},
    failure::Failure,
    numbers::to_i64,
    state::{State, VALUE},
};

/// Maximum depth of nested tables. Deeper tables are packed as nil.
const PACKED_DEPTH_MAX: usize = 16;
const UNPACKED_DEPTH_MAX: usize = 3000;

pub(super) fn library(lua: &Lua, state: &Rc<State>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    library.raw_set("pack", function(lua, state, pack)?)?;
    library.raw_set("unpack", function(lua, state, |call| unpack(call, 0, 0))?)?;
    let unpack_one = |call: &Call<'_>| unpack(call, 1, call.integer_or(2, 0)?);
    library.raw_set("unpack_one", function(lua, state, unpack_one)?)?;
    let unpack_limit = |call: &Call<'_>| unpack(call, call.integer(2)?, call.integer_or(3, 0)?);
    library.raw_set("unpack_limit", function(lua, state, unpack_limit)?)?;
    library.raw_set("_NAME", "cmsgpack")?;
    library.raw_set("_VERSION", "lua-cmsgpack 0.4.0")?;
    Ok(library)
}

fn pack(call: &Call<'_>) -> Result<LuaString, Failure> {
    if call.count() == 0 {
        return Err(Failure::argument(0, "MessagePack pack needs input."));
    }
    let mut output = Vec::new();
    for value in &call.arguments {
        write(call, value, 0, &mut output)?;
    }
    Ok(call.lua.create_string(&output)?)
}

fn write(
    call: &Call<'_>,
    value: &Value,
    depth: usize,
    output: &mut Vec<u8>,
) -> Result<(), Failure> {
    call.state.spend(call.lua, VALUE)?;
    call.state.check_output(output.len())?;
    match value {
        Value::Boolean(flag) => output.push(if *flag { 0xc3 } else { 0xc2 }),
        Value::Integer(number) => write_integer(*number, output),
        Value::Number(number) => write_number(*number, output),
        Value::String(text) => {
            let text = text.as_bytes();
            write_length(text.len(), (0xa0, 32), [0xd9, 0xda, 0xdb], output);
            call.state.append(output, &text)?;
        }
        Value::Table(table) if depth < PACKED_DEPTH_MAX => {
            let indexes = Indexes::of(call, table)?;
            if let Some(Indexes { last, .. }) =
                indexes.filter(|indexes| indexes.count == indexes.last)
            {
                let length = usize::try_from(last).unwrap_or_default();
                write_length(length, (0x90, 16), [0xdc, 0xdc, 0xdd], output);
                for index in 1..=length {
                    write(call, &table.raw_get(index)?, depth + 1, output)?;
                }
            } else {
                let length = table.pairs::<Value, Value>().count();
                write_length(length, (0x80, 16), [0xde, 0xde, 0xdf], output);
                for pair in table.pairs::<Value, Value>() {
                    let (key, value) = pair?;
                    write(call, &key, depth + 1, output)?;
                    write(call, &value, depth + 1, output)?;
                }
            }
        }
        _ => output.push(0xc0),
    }
    Ok(())
}

/// Writes a type with its length in the shortest encoding. `short` is a type byte and a limit: a length below the limit
/// is stored in the low bits of that byte. `forms` are the type bytes that precede lengths of 1, 2 and 4 bytes. If the
/// first two are equal, the type has no encoding with a 1-byte length.
fn write_length(length: usize, short: (u8, u8), forms: [u8; 3], output: &mut Vec<u8>) {
    let [one, two, four] = forms;
    match u8::try_from(length) {
        Ok(length) if length < short.1 => output.push(short.0 | length),
        Ok(length) if one != two => output.extend([one, length]),
        _ => {
            if let Ok(length) = u16::try_from(length) {
                output.push(two);
                output.extend(length.to_be_bytes());
            } else {
                // Lengths of 4 GiB do not fit into the memory of a script.
                output.push(four);
                output.extend((length as u32).to_be_bytes());
            }
        }
    }
}

fn write_integer(number: i64, output: &mut Vec<u8>) {
    let bytes = number.to_be_bytes();
    let (form, length) = match number {
        -32..=0x7f => return output.push(bytes[7]),
        0x80..=0xff => (0xcc, 1),
        0x100..=0xffff => (0xcd, 2),
        0x1_0000..=0xffff_ffff => (0xce, 4),
        0x1_0000_0000.. => (0xcf, 8),
        -0x80..=-33 => (0xd0, 1),
        -0x8000..=-0x81 => (0xd1, 2),
        -0x8000_0000..=-0x8001 => (0xd2, 4),
        _ => (0xd3, 8),
    };
    output.push(form);
    output.extend_from_slice(&bytes[8 - length..]);
}

fn write_number(number: f64, output: &mut Vec<u8>) {
    let integer = to_i64(number);
    let short = number as f32;
    if integer as f64 == number {
        write_integer(integer, output);
    } else if f64::from(short) == number {
        output.push(0xca);
        output.extend(short.to_be_bytes());
    } else {
        output.push(0xcb);
        output.extend(number.to_be_bytes());
    }
}

/// Decodes at most `limit` values, starting at the byte `offset`. Returns the offset of the next value (-1 at the end
/// of the input), followed by the values. If `limit` and `offset` are both 0, returns all values and no offset.
fn unpack(call: &Call<'_>, limit: i64, offset: i64) -> Result<MultiValue, Failure> {
    let text = call.text(1)?;
    let text = text.as_bytes();
    let length = text.len();
    let (Ok(begin), Ok(limit)) = (usize::try_from(offset), usize::try_from(limit)) else {
        return Err(Failure::at(format!(
            "Invalid request to unpack with offset of {offset} and limit of {length}."
        )));
    };
    let rest = text.get(begin..).ok_or_else(|| {
        Failure::at(format!(
            "Start offset {offset} greater than input length {length}."
        ))
    })?;
    let mut reader = Reader { call, rest };
    if limit == 0 && begin == 0 {
        return call.state.unchecked(call.lua, || reader.values(usize::MAX));
    }
    let mut values = call.state.unchecked(call.lua, || reader.values(limit))?;
    let next = match reader.rest.len() {
        0 => -1,
        rest => i64::try_from(length - rest).unwrap_or(i64::MAX),
    };
    values.push_front(Value::Integer(next));
    Ok(values)
}

struct Reader<'a> {
    call: &'a Call<'a>,
    rest: &'a [u8],
}

/// An array or a map that is not complete.
struct OpenTable {
    table: Table,
    /// Number of values decoded so far. The table is complete at `length` values. A key and its value count as two.
    count: usize,
    length: usize,
    /// The last key of a map. Absent in an array.
    key: Option<Value>,
}

impl OpenTable {
    /// Adds an element, a key or the value of a key. Returns whether the table is now complete.
    fn add(&mut self, value: Value) -> mlua::Result<bool> {
        self.count += 1;
        match &mut self.key {
            None => self.table.raw_set(self.count, value)?,
            Some(key) if self.count % 2 == 1 => *key = value,
            Some(key) => self.table.raw_set(&*key, value)?,
        }
        Ok(self.count == self.length)
    }
}

enum Item {
    Value(Value),
    Array(usize),
    Map(usize),
}

impl<'a> Reader<'a> {
    fn values(&mut self, max: usize) -> Result<MultiValue, Failure> {
        let mut values = MultiValue::new();
        while !self.rest.is_empty() && values.len() < max {
            if values.len() == RETURNED_MAX {
                return Err(Failure::at(
                    "stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)",
                ));
            }
            values.push_back(self.value()?);
        }
        Ok(values)
    }

    fn value(&mut self) -> Result<Value, Failure> {
        let mut open: Vec<OpenTable> = Vec::new();
        loop {
            self.call.state.spend(self.call.lua, VALUE)?;
            let (length, key) = match self.item()? {
                Item::Value(value) => match complete(&mut open, value)? {
                    Some(value) => return Ok(value),
                    None => continue,
                },
                Item::Array(length) => (length, None),
                Item::Map(length) => (length.saturating_mul(2), Some(Value::Nil)),
            };
            let table = self.call.lua.create_table()?;
            if length == 0 {
                match complete(&mut open, Value::Table(table))? {
                    Some(value) => return Ok(value),
                    None => continue,
                }
            }
            if open.len() == UNPACKED_DEPTH_MAX {
                return Err(Failure::at(
                    "stack overflow (in function mp_decode_to_lua_array)",
                ));
            }
            open.push(OpenTable {
                table,
                count: 0,
                length,
                key,
            });
        }
    }

    fn item(&mut self) -> Result<Item, Failure> {
        let [form] = self.bytes()?;
        Ok(match form {
            0..=0x7f => Item::Value(Value::Integer(i64::from(form))),
            0xe0.. => Item::Value(Value::Integer(i64::from(form as i8))),
            0x80..=0x8f => Item::Map(usize::from(form & 0x0f)),
            0x90..=0x9f => Item::Array(usize::from(form & 0x0f)),
            0xa0..=0xbf => self.text(usize::from(form & 0x1f))?,
            0xc0 => Item::Value(Value::Nil),
            0xc2 => Item::Value(Value::Boolean(false)),
            0xc3 => Item::Value(Value::Boolean(true)),
            0xca => Item::Value(Value::Number(f64::from(f32::from_be_bytes(self.bytes()?)))),
            0xcb => Item::Value(Value::Number(f64::from_be_bytes(self.bytes()?))),
            0xcc..=0xcf => {
                let value = self.unsigned(1 << (form - 0xcc))?;
                // As in Redis, integers from 2^63 on are negative.
                Item::Value(Value::Integer(value as i64))
            }
            0xd0 => Item::Value(Value::Integer(i64::from(i8::from_be_bytes(self.bytes()?)))),
            0xd1 => Item::Value(Value::Integer(i64::from(i16::from_be_bytes(self.bytes()?)))),
            0xd2 => Item::Value(Value::Integer(i64::from(i32::from_be_bytes(self.bytes()?)))),
            0xd3 => Item::Value(Value::Integer(i64::from_be_bytes(self.bytes()?))),
            0xd9..=0xdb => {
                let length = self.length(1 << (form - 0xd9))?;
                self.text(length)?
            }
            0xdc | 0xdd => Item::Array(self.length(2 << (form - 0xdc))?),
            0xde | 0xdf => Item::Map(self.length(2 << (form - 0xde))?),
            _ => return Err(Failure::at("Bad data format in input.")),
        })
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], Failure> {
        let parts = self.rest.split_at_checked(length);
        let (taken, rest) = parts.ok_or_else(|| Failure::at("Missing bytes in input."))?;
        self.rest = rest;
        Ok(taken)
    }

    fn bytes<const N: usize>(&mut self) -> Result<[u8; N], Failure> {
        let taken = self.take(N)?;
        let mut bytes = [0; N];
        bytes.copy_from_slice(taken);
        Ok(bytes)
    }

    fn unsigned(&mut self, length: usize) -> Result<u64, Failure> {
        let bytes = self.take(length)?.iter();
        Ok(bytes.fold(0, |value, byte| (value << 8) | u64::from(*byte)))
    }

    fn length(&mut self, bytes: usize) -> Result<usize, Failure> {
        let length = self.unsigned(bytes)?;
        Ok(usize::try_from(length).unwrap_or(usize::MAX))
    }

    fn text(&mut self, length: usize) -> Result<Item, Failure> {
        let text = self.take(length)?;
        self.call.state.spend_on_copy(self.call.lua, length)?;
        Ok(Item::Value(Value::String(
            self.call.lua.create_string(text)?,
        )))
    }
}

/// Adds a value to the innermost table of `open`, and closes each table that this completes. If no table remains open,
/// returns the top-level value.
fn complete(open: &mut Vec<OpenTable>, mut value: Value) -> mlua::Result<Option<Value>> {
    while let Some(innermost) = open.last_mut() {
        if !innermost.add(value)? {
            return Ok(None);
        }
        value = open
            .pop()
            .map_or(Value::Nil, |table| Value::Table(table.table));
    }
    Ok(Some(value))
}
