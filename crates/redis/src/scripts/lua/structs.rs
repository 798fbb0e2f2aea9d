//! The library `struct`: values as bytes, described by a format.

use std::rc::Rc;

use mlua::{Lua, LuaString, MultiValue, Table, Value};

use super::{
    call::{Call, RETURNED_MAX, function},
    failure::Failure,
    numbers::to_i64,
    state::{BYTE, State, VALUE},
};

/// Maximum size in bytes that a format may give an integer, as in `i32`.
const INTEGER_BYTES_MAX: usize = 32;
const ALIGNMENT_MAX: usize = 8;

pub(super) fn library(lua: &Lua, state: &Rc<State>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    library.raw_set("pack", function(lua, state, pack)?)?;
    library.raw_set("unpack", function(lua, state, unpack)?)?;
    library.raw_set("size", function(lua, state, size)?)?;
    Ok(library)
}

/// The type of one value, as a letter in the format string describes it.
#[derive(Clone, Copy)]
enum Item {
    Padding,
    /// An integer of this size. Signed if its letter in the format is in lower case.
    Integer {
        bytes: usize,
        is_signed: bool,
    },
    Float,
    Double,
    /// A string up to its first NUL.
    Terminated,
    /// A string of this size. If the size is 0, `pack` writes the whole string, and `unpack` takes the size from the
    /// value that it has read just before.
    Text(usize),
}

impl Item {
    /// 0 if the size is not fixed.
    const fn bytes(self) -> usize {
        match self {
            Self::Padding => 1,
            Self::Integer { bytes, .. } | Self::Text(bytes) => bytes,
            Self::Float => 4,
            Self::Double => 8,
            Self::Terminated => 0,
        }
    }
}

/// Reads a format.
struct Format<'a> {
    rest: &'a [u8],
    is_big_endian: bool,
    alignment: usize,
}

impl<'a> Format<'a> {
    const fn new(format: &'a [u8]) -> Self {
        Self {
            rest: format,
            is_big_endian: false,
            alignment: 1,
        }
    }

    /// Returns the next item with its letter. Applies the options for byte order and alignment that precede it.
    fn next_item(&mut self) -> Result<Option<(u8, Item)>, Failure> {
        while let [letter, rest @ ..] = self.rest {
            self.rest = rest;
            let integer = |bytes| Item::Integer {
                bytes,
                is_signed: letter.is_ascii_lowercase(),
            };
            let item = match letter {
                b'x' => Item::Padding,
                b'b' | b'B' => integer(1),
                b'h' | b'H' => integer(2),
                b'l' | b'L' | b'T' => integer(8),
                b'i' | b'I' => integer(self.integer_bytes()?),
                b'f' => Item::Float,
                b'd' => Item::Double,
                b's' => Item::Terminated,
                b'c' => Item::Text(self.number(1)?),
                _ => {
                    self.apply(*letter)?;
                    continue;
                }
            };
            return Ok(Some((*letter, item)));
        }
        Ok(None)
    }

    fn apply(&mut self, option: u8) -> Result<(), Failure> {
        match option {
            b' ' => {}
            b'>' => self.is_big_endian = true,
            b'<' => self.is_big_endian = false,
            b'!' => {
                let alignment = self.number(ALIGNMENT_MAX)?;
                if !alignment.is_power_of_two() {
                    let message = format!("alignment {alignment} is not a power of 2");
                    return Err(Failure::at(message));
                }
                self.alignment = alignment;
            }
            other => {
                let reason = format!("invalid format option '{}'", char::from(other));
                return Err(Failure::argument(1, reason));
            }
        }
        Ok(())
    }

    fn integer_bytes(&mut self) -> Result<usize, Failure> {
        let bytes = self.number(4)?;
        if bytes > INTEGER_BYTES_MAX {
            let message =
                format!("integral size {bytes} is larger than limit of {INTEGER_BYTES_MAX}");
            return Err(Failure::at(message));
        }
        Ok(bytes)
    }

    fn number(&mut self, default: usize) -> Result<usize, Failure> {
        let digits = self.rest.iter().take_while(|byte| byte.is_ascii_digit());
        let digits = digits.count();
        let (number, rest) = self.rest.split_at(digits);
        self.rest = rest;
        if number.is_empty() {
            return Ok(default);
        }
        let number = number.iter().try_fold(0_i32, |number, digit| {
            number.checked_mul(10)?.checked_add(i32::from(digit - b'0'))
        });
        let number = number.and_then(|number| usize::try_from(number).ok());
        number.ok_or_else(|| Failure::at("integral size overflow"))
    }

    /// Bytes between the previous value, which ends at `at`, and the next one.
    fn padding(&self, at: usize, item: Item) -> usize {
        let bytes = item.bytes().min(self.alignment);
        if bytes == 0 || matches!(item, Item::Text(_)) {
            return 0;
        }
        (bytes - (at & (bytes - 1))) & (bytes - 1)
    }

    /// Converts between the byte order of the format and little-endian.
    fn order(&self, bytes: &mut [u8]) {
        if self.is_big_endian {
            bytes.reverse();
        }
    }
}

fn pack(call: &Call<'_>) -> Result<LuaString, Failure> {
    let format = call.text(1)?;
    let format = format.as_bytes();
    let mut format = Format::new(&format);
    let (mut output, mut number) = (Vec::new(), 2);
    while let Some((_, item)) = format.next_item()? {
        output.resize(output.len() + format.padding(output.len(), item), 0);
        write(call, &format, item, number, &mut output)?;
        if !matches!(item, Item::Padding) {
            number += 1;
        }
        call.state.spend(call.lua, VALUE)?;
        call.state.check_output(output.len())?;
    }
    Ok(call.lua.create_string(&output)?)
}

/// Appends the argument at position `number` to `output`, encoded as `item`.
fn write(
    call: &Call<'_>,
    format: &Format<'_>,
    item: Item,
    number: usize,
    output: &mut Vec<u8>,
) -> Result<(), Failure> {
    let begin = output.len();
    match item {
        Item::Padding => output.push(0),
        Item::Integer { bytes, .. } => {
            let value = to_u64(given(call, number, Call::number)?).to_le_bytes();
            output.extend(value.iter().chain(&[0; INTEGER_BYTES_MAX]).take(bytes));
            format.order(&mut output[begin..]);
        }
        Item::Float => {
            output.extend((given(call, number, Call::number)? as f32).to_le_bytes());
            format.order(&mut output[begin..]);
        }
        Item::Double => {
            output.extend(given(call, number, Call::number)?.to_le_bytes());
            format.order(&mut output[begin..]);
        }
        Item::Terminated => {
            let text = given(call, number, Call::text)?;
            call.state.append(output, &text.as_bytes())?;
            output.push(0);
        }
        Item::Text(bytes) => {
            let text = given(call, number, Call::text)?;
            let text = text.as_bytes();
            let bytes = if bytes == 0 { text.len() } else { bytes };
            let text = text.get(..bytes);
            let text = text.ok_or_else(|| Failure::argument(number + 1, "string too short"))?;
            call.state.append(output, text)?;
        }
    }
    Ok(())
}

/// Reads an argument of `struct.pack`. Error messages call a missing argument `nil`.
fn given<'a, T>(
    call: &Call<'a>,
    number: usize,
    read: impl Fn(&Call<'a>, usize) -> Result<T, Failure>,
) -> Result<T, Failure> {
    read(call, number).map_err(|failure| match failure {
        Failure::Argument(number, reason) => {
            Failure::Argument(number, reason.replace("no value", "nil"))
        }
        other => other,
    })
}

fn unpack(call: &Call<'_>) -> Result<MultiValue, Failure> {
    let (format, data) = (call.text(1)?, call.text(2)?);
    let (format, data) = (format.as_bytes(), data.as_bytes());
    let mut format = Format::new(&format);
    let at = match call.integer_or(3, 1)? {
        0 => return Err(Failure::argument(3, "offset must be 1 or greater")),
        place => usize::try_from(place.saturating_sub(1)),
    };
    // A negative offset is treated as beyond the end of the data.
    let mut at = at.unwrap_or(usize::MAX / 2);
    let mut values = MultiValue::new();
    while let Some((_, item)) = format.next_item()? {
        if values.len() > RETURNED_MAX {
            return Err(Failure::at("stack overflow (too many results)"));
        }
        at += format.padding(at, item);
        let rest = data.get(at..).filter(|rest| item.bytes() <= rest.len());
        at += read(call, &format, item, rest.ok_or_else(short)?, &mut values)?;
        call.state.spend(call.lua, VALUE)?;
    }
    values.push_back(Value::Integer(i64::try_from(at + 1).unwrap_or(i64::MAX)));
    Ok(values)
}

/// Reads a value from the start of `data`, which must have at least `item.bytes()` bytes. Returns the number of bytes
/// read.
fn read(
    call: &Call<'_>,
    format: &Format<'_>,
    item: Item,
    data: &[u8],
    values: &mut MultiValue,
) -> Result<usize, Failure> {
    let bytes = item.bytes();
    match item {
        Item::Padding => {}
        Item::Integer { is_signed, .. } => {
            values.push_back(Value::Number(integer(format, &data[..bytes], is_signed)));
        }
        Item::Float | Item::Double => {
            let mut value = [0; 8];
            value[..bytes].copy_from_slice(&data[..bytes]);
            format.order(&mut value[..bytes]);
            let [a, b, c, d, ..] = value;
            values.push_back(Value::Number(match item {
                Item::Float => f64::from(f32::from_le_bytes([a, b, c, d])),
                _ => f64::from_le_bytes(value),
            }));
        }
        Item::Terminated => {
            let end = memchr::memchr(0, data);
            let end = end.ok_or_else(|| Failure::at("unfinished string in data"))?;
            values.push_back(Value::String(call.lua.create_string(&data[..end])?));
            return Ok(end + 1);
        }
        Item::Text(0) => {
            let size = call
                .lua
                .coerce_number(values.pop_back().unwrap_or_default())?;
            let size = size.ok_or_else(|| Failure::at("format 'c0' needs a previous size"))?;
            let size = usize::try_from(to_i64(size)).unwrap_or(usize::MAX);
            let text = data.get(..size).ok_or_else(short)?;
            values.push_back(Value::String(call.lua.create_string(text)?));
            return Ok(size);
        }
        Item::Text(_) => {
            values.push_back(Value::String(call.lua.create_string(&data[..bytes])?));
        }
    }
    Ok(bytes)
}

fn short() -> Failure {
    Failure::argument(2, "data string too short")
}

fn size(call: &Call<'_>) -> Result<usize, Failure> {
    let format = call.text(1)?;
    let format = format.as_bytes();
    let mut format = Format::new(&format);
    let mut total = 0;
    while let Some((letter, item)) = format.next_item()? {
        if matches!(item, Item::Terminated | Item::Text(0)) {
            let option = if letter == b's' { "s" } else { "c0" };
            let reason = format!("option '{option}' has no fixed size");
            return Err(Failure::argument(1, reason));
        }
        total += format.padding(total, item) + item.bytes();
        call.state.spend(call.lua, BYTE)?;
    }
    Ok(total)
}

/// The number as C converts it to an unsigned integer. Negative numbers wrap.
fn to_u64(number: f64) -> u64 {
    const HALF: f64 = 9_223_372_036_854_775_808.0;
    if number >= HALF {
        (to_i64(number - HALF) as u64) ^ (1 << 63)
    } else {
        to_i64(number) as u64
    }
}

fn integer(format: &Format<'_>, bytes: &[u8], is_signed: bool) -> f64 {
    let append = |value: u64, byte: &u8| (value << 8) | u64::from(*byte);
    let value = if format.is_big_endian {
        bytes.iter().fold(0, append)
    } else {
        bytes.iter().rev().fold(0, append)
    };
    if !is_signed {
        return value as f64;
    }
    // As in Redis, the position of the sign bit wraps at 64, so a 9-byte integer has it at bit 7.
    let sign = u64::MAX.wrapping_shl((bytes.len() as u32 * 8).wrapping_sub(1));
    let value = if value & sign == 0 {
        value
    } else {
        value | sign
    };
    value as i64 as f64
}
