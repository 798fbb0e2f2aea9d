//! `cjson.encode`

use mlua::{LuaString, Table, Value};

use super::{Invalid, Settings, check_one};
use crate::scripts::lua::{
    call::{Call, Indexes},
    failure::{Failure, type_name},
    numbers::general,
    state::VALUE,
};

pub(super) fn encode(call: &Call<'_>, settings: &mut Settings) -> Result<LuaString, Failure> {
    check_one(call)?;
    let mut encoder = Encoder {
        call,
        settings,
        open: Vec::new(),
        output: Vec::new(),
    };
    encoder.value(call.value(1))?;
    while let Some(table) = encoder.open.pop() {
        encoder.next(table)?;
    }
    Ok(call.lua.create_string(&encoder.output)?)
}

struct Encoder<'a> {
    call: &'a Call<'a>,
    settings: &'a Settings,
    /// Tables whose closing bracket is not written yet, the innermost last. Recursion would need too much stack.
    open: Vec<OpenTable>,
    output: Vec<u8>,
}

enum OpenTable {
    /// An array, the number of elements that are already encoded, and its length.
    Array(Table, i64, i64),
    /// An object and the last key that is encoded.
    Object(Table, Value),
}

impl Encoder<'_> {
    /// Encodes the next value of the innermost table.
    fn next(&mut self, table: OpenTable) -> Result<(), Failure> {
        match table {
            OpenTable::Array(_, count, length) if count == length => self.output.push(b']'),
            OpenTable::Array(table, count, length) => {
                if count > 0 {
                    self.output.push(b',');
                }
                let value: Value = table.raw_get(count + 1)?;
                self.open.push(OpenTable::Array(table, count + 1, length));
                self.value(&value)?;
            }
            OpenTable::Object(table, last) => {
                let next = self.call.state.next.call((&table, &last))?;
                let (key, value): (Value, Value) = next;
                if key.is_nil() {
                    self.output.push(b'}');
                    return Ok(());
                }
                if !last.is_nil() {
                    self.output.push(b',');
                }
                self.key(&key)?;
                self.open.push(OpenTable::Object(table, key));
                self.value(&value)?;
            }
        }
        Ok(())
    }

    /// Encodes a value. For a table, writes only the opening bracket and pushes the table onto `open`.
    fn value(&mut self, value: &Value) -> Result<(), Failure> {
        self.call.state.spend(self.call.lua, VALUE)?;
        self.call.state.check_output(self.output.len())?;
        match value {
            Value::Nil => self.output.extend_from_slice(b"null"),
            value if value.is_null() => self.output.extend_from_slice(b"null"),
            Value::Boolean(flag) => self.output.extend_from_slice(flag.to_string().as_bytes()),
            Value::Integer(number) => self.number(*number as f64)?,
            Value::Number(number) => self.number(*number)?,
            Value::String(text) => self.text(&text.as_bytes())?,
            Value::Table(table) => self.open(table)?,
            other => return Err(unsupported(other, "type not supported")),
        }
        Ok(())
    }

    fn open(&mut self, table: &Table) -> Result<(), Failure> {
        let depth = self.open.len() + 1;
        let length = self.array_length(table)?;
        if depth > usize::try_from(self.settings.encode_depth_max).unwrap_or_default() {
            let message = format!("Cannot serialise, excessive nesting ({depth})");
            return Err(Failure::at(message));
        }
        if length > 0 {
            self.output.push(b'[');
            self.open.push(OpenTable::Array(table.clone(), 0, length));
        } else {
            self.output.push(b'{');
            self.open.push(OpenTable::Object(table.clone(), Value::Nil));
        }
        Ok(())
    }

    /// The last index of an array. 0 if the table is not an array.
    fn array_length(&self, table: &Table) -> Result<i64, Failure> {
        let Some(Indexes { count, last }) = Indexes::of(self.call, table)? else {
            return Ok(0);
        };
        let settings = self.settings;
        let is_sparse = settings.sparse_ratio > 0
            && last > count * i64::from(settings.sparse_ratio)
            && last > i64::from(settings.sparse_safe);
        match (is_sparse, settings.converts_sparse) {
            (false, _) => Ok(last),
            (true, true) => Ok(0),
            (true, false) => Err(Failure::at(
                "Cannot serialise table: excessively sparse array",
            )),
        }
    }

    fn key(&mut self, key: &Value) -> Result<(), Failure> {
        match key {
            Value::String(text) => self.text(&text.as_bytes())?,
            Value::Integer(_) | Value::Number(_) => {
                self.output.push(b'"');
                match key {
                    Value::Number(number) => self.number(*number)?,
                    other => self.value(other)?,
                }
                self.output.push(b'"');
            }
            other => return Err(unsupported(other, "table key must be a number or string")),
        }
        self.output.push(b':');
        Ok(())
    }

    fn number(&mut self, number: f64) -> Result<(), Failure> {
        let precision = usize::try_from(self.settings.precision).unwrap_or_default();
        let text = match self.settings.encode_invalid {
            _ if number.is_finite() => general(number, precision),
            Invalid::Error => {
                return Err(Failure::at(
                    "Cannot serialise number: must not be NaN or Inf",
                ));
            }
            Invalid::Null => "null".to_owned(),
            Invalid::Number if number.is_nan() => "nan".to_owned(),
            Invalid::Number => general(number, precision),
        };
        self.output.extend_from_slice(text.as_bytes());
        Ok(())
    }

    fn text(&mut self, text: &[u8]) -> Result<(), Failure> {
        /// Number of bytes that are escaped between two checks of the limits. Escapes are up to 6 times as long.
        const PIECE_BYTES: usize = 4096;
        let Call { lua, state, .. } = self.call;
        self.output.push(b'"');
        for piece in text.chunks(PIECE_BYTES) {
            state.check_output(self.output.len() + piece.len())?;
            state.spend_on_copy(lua, piece.len())?;
            self.escape(piece);
        }
        self.output.push(b'"');
        Ok(())
    }

    fn escape(&mut self, text: &[u8]) {
        self.output.reserve(text.len() + 1);
        for &byte in text {
            let escaped = match byte {
                b'"' | b'\\' | b'/' => byte,
                0x08 => b'b',
                b'\t' => b't',
                b'\n' => b'n',
                0x0c => b'f',
                b'\r' => b'r',
                0..=0x1f | 0x7f => {
                    self.output
                        .extend_from_slice(format!("\\u{byte:04x}").as_bytes());
                    continue;
                }
                _ => {
                    self.output.push(byte);
                    continue;
                }
            };
            self.output.extend([b'\\', escaped]);
        }
    }
}

fn unsupported(value: &Value, reason: &str) -> Failure {
    Failure::at(format!("Cannot serialise {}: {reason}", type_name(value)))
}
