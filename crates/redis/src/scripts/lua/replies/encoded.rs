//! Replies that are already encoded, as values of Lua.

use mlua::Value;

use super::ValueBuilder;
use crate::scripts::lua::failure::Failure;

/// Converts the first reply in `encoded` to a Lua value. Returns nil if `encoded` is empty.
pub(super) fn read(values: ValueBuilder<'_>, encoded: &[u8]) -> Result<Value, Failure> {
    Reader { values, encoded }.value()
}

struct Reader<'a> {
    values: ValueBuilder<'a>,
    /// What has not been read.
    encoded: &'a [u8],
}

impl<'a> Reader<'a> {
    fn value(&mut self) -> Result<Value, Failure> {
        let values = self.values;
        let Some((kind, line)) = self.line().split_first() else {
            return Ok(Value::Nil);
        };
        let number = || {
            std::str::from_utf8(line)
                .ok()
                .and_then(|line| line.parse().ok())
        };
        let length: Option<i64> = number();
        let length = length.and_then(|length| usize::try_from(length).ok());
        match (kind, length) {
            (b'+', _) => values.field(&values.state.fields.ok, values.text(line)?),
            (b'-', _) => values.field(&values.state.fields.err, values.text(line)?),
            (b':', _) => Ok(number().map_or(Value::Nil, Value::Integer)),
            (b'#', _) => Ok(Value::Boolean(line == b"t")),
            (b',', _) => {
                let number = std::str::from_utf8(line)
                    .ok()
                    .and_then(|line| line.parse().ok());
                values.double(number.unwrap_or(f64::NAN))
            }
            (b'(', _) => values.text(line),
            (b'$', Some(length)) => values.text(self.take(length)),
            (b'=', Some(length)) => {
                let (format, text) = self.take(length).split_at_checked(4).unwrap_or_default();
                let format = std::str::from_utf8(format).unwrap_or_default();
                values.verbatim(format.trim_end_matches(':'), text)
            }
            (b'*' | b'>', Some(length)) => values.array((0..length).map(|_| self.value())),
            (b'~', Some(length)) => values.set((0..length).map(|_| self.value())),
            (b'%', Some(length)) => values.map((0..length * 2).map(|_| self.value())),
            _ => Ok(values.null()),
        }
    }

    fn line(&mut self) -> &'a [u8] {
        let end = memchr::memmem::find(self.encoded, b"\r\n");
        self.take(end.unwrap_or(self.encoded.len()))
    }

    /// Takes bytes and the line end after them.
    fn take(&mut self, length: usize) -> &'a [u8] {
        let taken = self.encoded.get(..length).unwrap_or_default();
        self.encoded = self.encoded.get(length + 2..).unwrap_or_default();
        taken
    }
}
