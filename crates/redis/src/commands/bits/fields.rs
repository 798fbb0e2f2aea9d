//! BITFIELD and BITFIELD_RO: a string as an array of integers with up to 64 bits.

use super::{
    super::{
        entry::Entry,
        row::ParseResult,
        strings::{on_key, slice, store_part},
    },
    offset,
};
use crate::wire::{fault::Fault, numbers::integer, parser::Arguments, reply::Reply};

/// Bits of the word with which a field is read and written. A field of 64 bits can begin inside a byte, and then spans
/// 9 bytes.
const WORD_BITS: usize = u128::BITS as usize;

/// An integer inside a string, with its highest bit first.
#[derive(Clone, Copy, Debug)]
struct Field {
    is_signed: bool,
    /// Number of bits.
    width: usize,
    /// Position of the field's first bit in the string, in bits.
    offset: usize,
}

impl Field {
    /// Parses a type such as `i16` or `u8`, and an offset. The offset counts bits, or field widths if it starts with
    /// `#`.
    fn parse(kind: &[u8], place: &[u8]) -> Result<Self, Fault> {
        let (is_signed, digits, width_max) = match kind {
            [b'i', digits @ ..] => (true, digits, 64),
            [b'u', digits @ ..] => (false, digits, 63),
            _ => (false, &[][..], 0),
        };
        let width = integer(digits).ok();
        let width = width.filter(|width| (1..=width_max).contains(width));
        let width = width.ok_or(Fault::Other(
            "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
        ))?;
        let offset = match place {
            [b'#', number @ ..] => offset(number, width)?,
            _ => offset(place, 1)?,
        };
        Ok(Self {
            is_signed,
            width: usize::try_from(width).unwrap_or_default(),
            offset,
        })
    }

    /// Length of the shortest string that contains the field.
    const fn end(self) -> usize {
        (self.offset + self.width).div_ceil(8)
    }

    /// The bytes of the string that contain the field, filled up with zeros, and the field's place in them.
    fn window(self, entry: &Entry) -> Result<(Vec<u8>, Self), Fault> {
        let mut bytes = slice(entry, self.offset / 8..self.end())?.to_vec();
        bytes.resize(self.end() - self.offset / 8, 0);
        let offset = self.offset % 8;
        Ok((bytes, Self { offset, ..self }))
    }

    /// The 16 bytes that start at the field's first byte. Bytes past the end of the string count as 0.
    fn word(self, value: &[u8]) -> u128 {
        let mut word = [0; size_of::<u128>()];
        let bytes = value.get(self.offset / 8..).unwrap_or_default();
        let len = bytes.len().min(word.len());
        word[..len].copy_from_slice(&bytes[..len]);
        u128::from_be_bytes(word)
    }

    fn read(self, value: &[u8]) -> i128 {
        let word = self.word(value) << (self.offset % 8);
        let unused = WORD_BITS - self.width;
        if self.is_signed {
            word.cast_signed() >> unused
        } else {
            (word >> unused).cast_signed()
        }
    }

    /// Writes the lowest bits of a number. The string must contain the field.
    fn write(self, value: &mut [u8], number: i128) {
        let shift = WORD_BITS - self.width - self.offset % 8;
        let mask = (u128::MAX >> (WORD_BITS - self.width)) << shift;
        let word = self.word(value) & !mask | (number.cast_unsigned() << shift) & mask;
        let bytes = &mut value[self.offset / 8..self.end()];
        bytes.copy_from_slice(&word.to_be_bytes()[..bytes.len()]);
    }

    /// The smallest and the largest number of the field.
    const fn limits(self) -> (i128, i128) {
        if self.is_signed {
            let limit = 1 << (self.width - 1);
            (-limit, limit - 1)
        } else {
            (0, (1 << self.width) - 1)
        }
    }
}

/// What happens to a number that does not fit its field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Overflow {
    /// Only its lowest bits are stored.
    Wrap,
    /// The nearest possible number is stored.
    Saturate,
    /// The field stays as it is.
    Fail,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Action {
    Get,
    Set(i64),
    Increment(i64),
}

#[derive(Clone, Copy, Debug)]
struct Operation {
    field: Field,
    action: Action,
    overflow: Overflow,
}

impl Operation {
    /// Returns the previous number for SET, and the new one for INCRBY.
    fn execute(self, value: &mut [u8]) -> Reply {
        let previous = self.field.read(value);
        let number = match self.action {
            Action::Get => return Reply::count(previous),
            Action::Set(number) if self.field.is_signed => i128::from(number),
            Action::Set(number) => i128::from(number.cast_unsigned()),
            Action::Increment(increment) => previous + i128::from(increment),
        };
        let (min, max) = self.field.limits();
        let number = match self.overflow {
            Overflow::Wrap => number,
            Overflow::Saturate => number.clamp(min, max),
            Overflow::Fail if (min..=max).contains(&number) => number,
            Overflow::Fail => return Reply::Null,
        };
        self.field.write(value, number);
        Reply::count(match self.action {
            Action::Increment(_) => self.field.read(value),
            Action::Get | Action::Set(_) => previous,
        })
    }
}

/// Parses `[GET type offset | [OVERFLOW WRAP | SAT | FAIL] SET type offset value | INCRBY type offset increment...]`.
fn operations(command: &Arguments) -> Result<Vec<Operation>, Fault> {
    let (mut operations, mut overflow, mut place) = (Vec::new(), Overflow::Wrap, 2);
    while place < command.len() {
        let is = |name: &[u8]| command.get(place).eq_ignore_ascii_case(name);
        let left = command.len() - place;
        if is(b"overflow") && left > 1 {
            overflow = match command.get(place + 1) {
                it if it.eq_ignore_ascii_case(b"wrap") => Overflow::Wrap,
                it if it.eq_ignore_ascii_case(b"sat") => Overflow::Saturate,
                it if it.eq_ignore_ascii_case(b"fail") => Overflow::Fail,
                _ => return Err(Fault::Other("ERR Invalid OVERFLOW type specified")),
            };
            place += 2;
            continue;
        }
        let is_get = is(b"get");
        let size = if is_get { 3 } else { 4 };
        if !(is_get || is(b"set") || is(b"incrby")) || left < size {
            return Err(Fault::Syntax);
        }
        let field = Field::parse(command.get(place + 1), command.get(place + 2))?;
        let action = if is_get {
            Action::Get
        } else if is(b"set") {
            Action::Set(integer(command.get(place + 3))?)
        } else {
            Action::Increment(integer(command.get(place + 3))?)
        };
        operations.push(Operation {
            field,
            action,
            overflow,
        });
        place += size;
    }
    Ok(operations)
}

pub(super) fn parse(command: &Arguments) -> ParseResult {
    let operations = operations(command)?;
    execute_all(command, operations)
}

pub(super) fn parse_read_only(command: &Arguments) -> ParseResult {
    let operations = operations(command)?;
    if operations.iter().any(|it| it.action != Action::Get) {
        return Err(Fault::Other(
            "ERR BITFIELD_RO only supports the GET subcommand",
        ));
    }
    execute_all(command, operations)
}

fn execute_all(command: &Arguments, operations: Vec<Operation>) -> ParseResult {
    on_key(command, move |entry| {
        entry.string()?;
        let replies = operations.iter().map(|operation| {
            let (mut bytes, field) = operation.field.window(entry)?;
            let reply = Operation {
                field,
                ..*operation
            }
            .execute(&mut bytes);
            // As in Redis, the string grows even if no number is stored.
            if operation.action != Action::Get {
                store_part(entry, operation.field.offset / 8, &bytes)?;
            }
            Ok(reply)
        });
        replies.collect::<Result<_, _>>().map(Reply::Array)
    })
}
