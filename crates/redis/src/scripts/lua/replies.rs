//! Replies as values of Lua, and results of scripts as replies.

mod encoded;

use std::{collections::HashMap, ffi::c_void, mem::size_of};

use bytes::{BufMut as _, Bytes, BytesMut};
use mlua::{Lua, LuaString, Table, Value};

use super::{
    failure::{Failure, message_of},
    numbers::to_i64,
    state::{State, VALUE},
};
use crate::wire::{
    reply::streamed::{Shape, Streamed},
    reply::{Protocol, Reply, double},
};

/// Maximum depth of nested tables in a result.
const DEPTH_MAX: usize = 128;
/// Maximum size of a result, in bytes, unless the script's memory limit is higher. A result can be larger than the memory of
/// the script, because the reply repeats a table or string for each reference to it.
const RESULT_BYTES_MAX: usize = 4 * super::MEMORY_BYTES_MIN;
/// A string of at least this many bytes is copied only once for a result.
const SHARED_BYTES_MIN: usize = 256;

/// Makes values of Lua from the parts of replies.
#[derive(Clone, Copy)]
pub(super) struct ValueBuilder<'a> {
    pub(super) lua: &'a Lua,
    pub(super) state: &'a State,
    pub(super) protocol: Protocol,
}

impl ValueBuilder<'_> {
    pub(super) fn reply(self, reply: Reply) -> Result<Value, Failure> {
        Ok(match reply {
            Reply::Status(text) => self.field(&self.state.fields.ok, self.text(text)?)?,
            Reply::Error(text) => self.field(&self.state.fields.err, self.text(&*text)?)?,
            Reply::Integer(number) => Value::Integer(number),
            Reply::Bytes(bytes) => self.text(&bytes)?,
            Reply::Streamed(streamed) => self.streamed(&streamed)?,
            Reply::Array(items) => self.array(items.into_iter().map(|item| self.reply(item)))?,
            Reply::Set(items) => self.set(items.into_iter().map(|item| self.reply(item)))?,
            Reply::NestedMap(pairs) if self.protocol == Protocol::Resp2 => self.nested(pairs)?,
            Reply::Map(pairs) | Reply::NestedMap(pairs) => {
                let parts = pairs.into_iter().flat_map(|(key, value)| [key, value]);
                self.map(parts.map(|part| self.reply(part)))?
            }
            Reply::Pairs(pairs) if self.protocol == Protocol::Resp3 => self.nested(pairs)?,
            Reply::Pairs(pairs) => {
                let parts = pairs
                    .into_iter()
                    .flat_map(|(first, second)| [first, second]);
                self.array(parts.map(|part| self.reply(part)))?
            }
            Reply::Double(number) => self.double(number)?,
            Reply::Encoded(bytes) => encoded::read(self, &bytes)?,
            Reply::Typed(plain, _) => self.reply(*plain)?,
            Reply::Text(text) => self.verbatim("txt", text.as_bytes())?,
            Reply::Null
            | Reply::NullArray
            | Reply::ArrayHeader(_)
            | Reply::Deferred(_)
            | Reply::Pushes(_)
            | Reply::Begun(_) => self.null(),
        })
    }

    fn streamed(self, streamed: &Streamed) -> Result<Value, Failure> {
        let mut elements = streamed.elements();
        match (streamed.shape, self.protocol) {
            (Shape::Encoded, _) => {
                let mut out = BytesMut::new();
                for part in elements {
                    part.write(self.protocol, &mut out);
                    self.state.check_output(out.len())?;
                }
                encoded::read(self, &out.freeze())
            }
            (Shape::Pairs(_), Protocol::Resp3) | (Shape::NestedMap(_), Protocol::Resp2) => {
                let pairs = std::iter::from_fn(|| Some(vec![elements.next()?, elements.next()?]));
                self.array(pairs.map(|it| self.reply(Reply::Array(it))))
            }
            (Shape::Array(_) | Shape::Pairs(_), _) => self.array(elements.map(|it| self.reply(it))),
            (Shape::Set(_), _) => self.set(elements.map(|it| self.reply(it))),
            (Shape::Map(_) | Shape::NestedMap(_), _) => self.map(elements.map(|it| self.reply(it))),
        }
    }

    /// An array in which each pair is an array.
    fn nested(self, pairs: Vec<(Reply, Reply)>) -> Result<Value, Failure> {
        self.array(
            pairs
                .into_iter()
                .map(|(first, second)| self.reply(Reply::Array(vec![first, second]))),
        )
    }

    fn text(self, text: impl AsRef<[u8]>) -> Result<Value, Failure> {
        self.state.spend_on_copy(self.lua, text.as_ref().len())?;
        Ok(Value::String(self.lua.create_string(text)?))
    }

    const fn null(self) -> Value {
        match self.protocol {
            Protocol::Resp2 => Value::Boolean(false),
            Protocol::Resp3 => Value::Nil,
        }
    }

    /// A table with one field.
    fn field(self, name: &LuaString, value: Value) -> Result<Value, Failure> {
        let table = self.lua.create_table_with_capacity(0, 1)?;
        table.raw_set(name, value)?;
        Ok(Value::Table(table))
    }

    fn array(self, items: impl Iterator<Item = Result<Value, Failure>>) -> Result<Value, Failure> {
        let table = self
            .lua
            .create_table_with_capacity(items.size_hint().0, 0)?;
        for (index, item) in items.enumerate() {
            self.state.spend(self.lua, VALUE)?;
            table.raw_set(index + 1, item?)?;
        }
        Ok(Value::Table(table))
    }

    /// Converts a map reply. In RESP2, the result is a flat array of keys and values.
    fn map(
        self,
        mut parts: impl Iterator<Item = Result<Value, Failure>>,
    ) -> Result<Value, Failure> {
        if self.protocol == Protocol::Resp2 {
            return self.array(parts);
        }
        let table = self.lua.create_table()?;
        while let (Some(key), Some(value)) = (parts.next(), parts.next()) {
            self.state.spend(self.lua, VALUE)?;
            table.raw_set(key?, value?)?;
        }
        self.field(&self.state.fields.map, Value::Table(table))
    }

    /// Converts a set reply. In RESP2, the result is an array.
    fn set(self, items: impl Iterator<Item = Result<Value, Failure>>) -> Result<Value, Failure> {
        if self.protocol == Protocol::Resp2 {
            return self.array(items);
        }
        let table = self.lua.create_table()?;
        for item in items {
            self.state.spend(self.lua, VALUE)?;
            table.raw_set(item?, true)?;
        }
        self.field(&self.state.fields.set, Value::Table(table))
    }

    fn double(self, number: f64) -> Result<Value, Failure> {
        match self.protocol {
            Protocol::Resp2 => self.text(double(number)),
            Protocol::Resp3 => self.field(&self.state.fields.double, Value::Number(number)),
        }
    }

    fn verbatim(self, format: &str, text: &[u8]) -> Result<Value, Failure> {
        if self.protocol == Protocol::Resp2 {
            return self.text(text);
        }
        let table = self.lua.create_table()?;
        table.raw_set("format", format)?;
        table.raw_set("string", self.text(text)?)?;
        self.field(&self.state.fields.verbatim_string, Value::Table(table))
    }
}

/// Makes a reply from the result of a script.
pub(super) struct ReplyBuilder<'a> {
    lua: &'a Lua,
    state: &'a State,
    bytes: usize,
    depth: usize,
    /// The copies of long strings, by the address of the string. The result keeps these strings alive.
    shared: HashMap<*const c_void, Bytes>,
}

impl<'a> ReplyBuilder<'a> {
    pub(super) fn new(lua: &'a Lua, state: &'a State) -> Self {
        Self {
            lua,
            state,
            bytes: 0,
            depth: 0,
            shared: HashMap::new(),
        }
    }

    pub(super) fn reply(&mut self, value: &Value) -> Result<Reply, Failure> {
        self.state.spend(self.lua, VALUE)?;
        self.count(size_of::<Reply>())?;
        Ok(match value {
            Value::String(text) => Reply::Bytes(self.bytes(text)?),
            Value::Integer(number) => Reply::Integer(*number),
            Value::Number(number) => Reply::Integer(to_i64(*number)),
            Value::Boolean(flag) => self.boolean(*flag),
            Value::Table(table) => {
                if self.depth == DEPTH_MAX {
                    return Err(Failure::Reply("ERR reached lua stack limit".to_owned()));
                }
                self.depth += 1;
                let reply = self.table(table)?;
                self.depth -= 1;
                reply
            }
            _ => Reply::Null,
        })
    }

    fn count(&mut self, bytes: usize) -> Result<(), Failure> {
        self.bytes += bytes;
        self.state.note_memory(self.bytes);
        if self.bytes > RESULT_BYTES_MAX.max(self.state.bytes_max.get()) {
            return Err(super::state::out_of_memory());
        }
        Ok(())
    }

    fn bytes(&mut self, text: &LuaString) -> Result<Bytes, Failure> {
        let bytes = text.as_bytes();
        self.count(bytes.len())?;
        let copy = || Bytes::copy_from_slice(&bytes);
        if bytes.len() < SHARED_BYTES_MIN {
            return Ok(copy());
        }
        let shared = self.shared.entry(text.to_pointer());
        Ok(shared.or_insert_with(copy).clone())
    }

    /// Counts a string that is copied for each reference to it, such as a status. These copies count four times, so
    /// that they total at most the memory of a script.
    fn count_copy(&mut self, bytes: usize) -> Result<(), Failure> {
        self.count(bytes * (RESULT_BYTES_MAX / super::MEMORY_BYTES_MIN))
    }

    /// RESP2 has no boolean. Unless the script has chosen RESP3, true is 1 and false is null.
    fn boolean(&self, flag: bool) -> Reply {
        match self.state.protocol.get() {
            Protocol::Resp3 => {
                let encoded = if flag { "#t\r\n" } else { "#f\r\n" };
                Reply::Typed(
                    Box::new(Reply::flag(flag)),
                    Bytes::from_static(encoded.as_bytes()),
                )
            }
            Protocol::Resp2 if flag => Reply::Integer(1),
            Protocol::Resp2 => Reply::Null,
        }
    }

    fn table(&mut self, table: &Table) -> Result<Reply, Failure> {
        let fields = &self.state.fields;
        if let Value::String(text) = table.raw_get(&fields.err)? {
            let text = message_of(&text);
            self.count_copy(text.len())?;
            return Ok(Reply::error(text.trim_end_matches(['\r', '\n'])));
        }
        if let Value::String(text) = table.raw_get(&fields.ok)? {
            self.count_copy(text.as_bytes().len())?;
            return Ok(Reply::Encoded(line(b'+', &text.as_bytes())));
        }
        if let Value::Number(_) | Value::Integer(_) = table.raw_get(&fields.double)? {
            return Ok(Reply::Double(table.raw_get(&fields.double)?));
        }
        if let Value::Table(map) = table.raw_get(&fields.map)? {
            let pairs = map.pairs::<Value, Value>().map(|pair| {
                let (key, value) = pair?;
                Ok((self.reply(&key)?, self.reply(&value)?))
            });
            return pairs.collect::<Result<_, Failure>>().map(Reply::Map);
        }
        if let Value::Table(set) = table.raw_get(&fields.set)? {
            let members = set.pairs::<Value, Value>().map(|pair| self.reply(&pair?.0));
            return members.collect::<Result<_, Failure>>().map(Reply::Set);
        }
        if let Value::String(number) = table.raw_get(&fields.big_number)? {
            let number = self.bytes(&number)?;
            self.count_copy(number.len())?;
            let encoded = line(b'(', &number);
            return Ok(Reply::Typed(Box::new(Reply::Bytes(number)), encoded));
        }
        if let Value::Table(verbatim) = table.raw_get(&fields.verbatim_string)?
            && let Value::String(format) = verbatim.raw_get("format")?
            && let Value::String(text) = verbatim.raw_get("string")?
        {
            let text = self.bytes(&text)?;
            self.count_copy(text.len())?;
            let encoded = verbatim_string(&format.as_bytes(), &text);
            return Ok(Reply::Typed(Box::new(Reply::Bytes(text)), encoded));
        }
        self.array(table)
    }

    /// An array ends before the first nil.
    fn array(&mut self, table: &Table) -> Result<Reply, Failure> {
        let mut items = Vec::new();
        loop {
            match table.raw_get(items.len() + 1)? {
                Value::Nil => return Ok(Reply::Array(items)),
                item => items.push(self.reply(&item)?),
            }
        }
    }
}

/// Encodes a reply of one line with the RESP type byte `kind`. Replaces CR and LF in the text with spaces.
fn line(kind: u8, text: &[u8]) -> Bytes {
    let text = text.iter().map(|byte| match byte {
        b'\r' | b'\n' => b' ',
        other => *other,
    });
    [kind].into_iter().chain(text).chain(*b"\r\n").collect()
}

/// Encodes a RESP3 verbatim string. `format` is truncated or padded with spaces to 3 bytes.
fn verbatim_string(format: &[u8], text: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(text.len() + 32);
    crate::wire::reply::write_length(b'=', text.len() + 4, &mut out);
    out.extend(format.iter().chain(b"   ").take(3));
    out.put_u8(b':');
    out.put_slice(text);
    out.put_slice(b"\r\n");
    out.freeze()
}
