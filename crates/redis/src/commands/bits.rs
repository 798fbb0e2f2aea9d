//! Commands on the bits of strings. The first bit is the highest one of the first byte.

mod fields;

use std::ops::Range;

use bytes::Bytes;

use super::{
    call::Call,
    row::{Group, ParseResult, read, read_one, write},
    strings::{clamped, on_key, ordered, persist, slice, store, store_part},
};
use crate::store::Value;
use crate::wire::{fault::Fault, numbers::integer, parser::Arguments, reply::Reply};

pub(crate) const GROUPS: &[Group] = &[Group {
    commands: &[
        write("setbit", 4, set),
        read_one("getbit", 3, |command| {
            let place = offset(command.get(2), 1)?;
            on_key(command, move |entry| {
                let byte = slice(entry, place / 8..place / 8 + 1)?;
                Ok(Reply::flag(has_bit(&byte, place % 8)))
            })
        }),
        read("bitcount", -2, count).options("BYTE BIT"),
        read("bitpos", -3, position).options("BYTE BIT"),
        write("bitop", -4, combine).keys(2, -1, 1),
        write("bitfield", -2, fields::parse).options("GET SET INCRBY OVERFLOW"),
        read("bitfield_ro", -2, fields::parse_read_only).options("GET"),
    ],
    differences: "",
}];

/// Bits of the longest string in Redis, which has 512 MiB.
const BITS_MAX: i64 = 1 << 32;

/// Parses the offset of a bit. The argument counts in units of `unit` bits.
fn offset(given: &[u8], unit: i64) -> Result<usize, Fault> {
    let offset = integer(given).ok().and_then(|it| it.checked_mul(unit));
    let offset = offset.filter(|offset| *offset < BITS_MAX);
    offset
        .and_then(|offset| usize::try_from(offset).ok())
        .ok_or(Fault::Other(
            "ERR bit offset is not an integer or out of range",
        ))
}

const fn mask(place: usize) -> u8 {
    0x80 >> (place % 8)
}

/// Bits past the end of the value count as 0.
fn has_bit(value: &[u8], place: usize) -> bool {
    value.get(place / 8).is_some_and(|it| it & mask(place) != 0)
}

/// `SETBIT key offset value`
fn set(command: &Arguments) -> ParseResult {
    let place = offset(command.get(2), 1)?;
    let bit = match command.get(3) {
        b"0" => false,
        b"1" => true,
        _ => return Err(Fault::Other("ERR bit is not an integer or out of range")),
    };
    on_key(command, move |entry| {
        let byte = slice(entry, place / 8..place / 8 + 1)?
            .first()
            .copied()
            .unwrap_or(0);
        let previous = byte & mask(place) != 0;
        store_part(
            entry,
            place / 8,
            &[if previous == bit {
                byte
            } else {
                byte ^ mask(place)
            }],
        )?;
        Ok(Reply::flag(previous))
    })
}

/// The options of BITCOUNT and BITPOS: `[start [end [BYTE | BIT]]]`
#[derive(Clone, Copy, Debug)]
struct Places {
    start: i64,
    end: Option<i64>,
    /// Bits per unit of `start` and `end`: 8 for BYTE, 1 for BIT.
    unit: usize,
}

impl Places {
    /// Parses the arguments from `first` on.
    fn parse(command: &Arguments, first: usize) -> Result<Self, Fault> {
        let given = |place| (place < command.len()).then(|| command.get(place));
        if given(first + 3).is_some() {
            return Err(Fault::Syntax);
        }
        let start = given(first).map_or(Ok(0), integer)?;
        let end = given(first + 1).map(integer).transpose();
        let unit = match given(first + 2) {
            None => Ok(8),
            Some(unit) if unit.eq_ignore_ascii_case(b"byte") => Ok(8),
            Some(unit) if unit.eq_ignore_ascii_case(b"bit") => Ok(1),
            Some(_) => Err(Fault::Syntax),
        };
        // If both `end` and the unit are invalid, Redis reports the error of `end` for BITCOUNT, and that of the unit
        // for BITPOS.
        if command.get(0).eq_ignore_ascii_case(b"bitpos") {
            unit.clone()?;
        }
        Ok(Self {
            start,
            end: end?,
            unit: unit?,
        })
    }

    /// The bytes that the options select in a value, the position of their first bit in the value, and the selected
    /// range of bits within them.
    fn select(
        self,
        value: &Value,
        range: fn(i64, i64, usize) -> Range<usize>,
    ) -> (Bytes, usize, Range<usize>) {
        let count = value.size() * 8 / self.unit;
        let places = range(self.start, self.end.unwrap_or(-1), count);
        let (start, end) = (places.start * self.unit, places.end * self.unit);
        let first = start / 8 * 8;
        (
            value.slice(start / 8..end.div_ceil(8)),
            first,
            start - first..end - first,
        )
    }
}

/// `BITCOUNT key [start end [BYTE | BIT]]`
fn count(command: &Arguments) -> ParseResult {
    let places = match command.len() {
        3 => Err(Fault::Syntax),
        _ => Places::parse(command, 2),
    }?;
    on_key(command, move |entry| {
        Ok(Reply::count(match entry.string()? {
            None => 0,
            Some(value) => {
                let (bytes, _, bits) = places.select(value, ordered);
                count_ones(&bytes, &bits)
            }
        }))
    })
}

fn count_ones(value: &[u8], bits: &Range<usize>) -> u64 {
    if bits.is_empty() {
        return 0;
    }
    let bytes = &value[bits.start / 8..bits.end.div_ceil(8)];
    let (words, rest) = bytes.as_chunks::<8>();
    let words = words.iter().map(|word| u64::from_ne_bytes(*word));
    let ones = words.map(|word| u64::from(word.count_ones())).sum::<u64>();
    let rest = rest.iter().map(|byte| u64::from(byte.count_ones()));
    // Bits of the first and the last byte that are outside the range.
    let before = bits.start / 8 * 8..bits.start;
    let after = bits.end..bits.end.next_multiple_of(8);
    let outside = before.chain(after).filter(|place| has_bit(value, *place));
    ones + rest.sum::<u64>() - outside.count() as u64
}

/// `BITPOS key bit [start [end [BYTE | BIT]]]`
fn position(command: &Arguments) -> ParseResult {
    let bit = match integer(command.get(2))? {
        0 => false,
        1 => true,
        _ => return Err(Fault::Other("ERR The bit argument must be 1 or 0.")),
    };
    let places = Places::parse(command, 3)?;
    on_key(command, move |entry| {
        const NOT_FOUND: Reply = Reply::Integer(-1);
        let Some(value) = entry.string()? else {
            return Ok(if bit { NOT_FOUND } else { Reply::Integer(0) });
        };

        let (bytes, first, bits) = places.select(value, clamped);
        // If the command gives no `end`, the string counts as padded with zeros.
        let is_endless = !bit && places.end.is_none() && !bits.is_empty();
        let found = find(&bytes, bit, &bits).map(|place| first + place);
        let found = found.or_else(|| is_endless.then_some(value.size() * 8));
        Ok(found.map_or(NOT_FOUND, Reply::count))
    })
}

/// The position of the first bit in the range `bits` that equals `bit`.
fn find(value: &[u8], bit: bool, bits: &Range<usize>) -> Option<usize> {
    let skipped = if bit { 0 } else { 0xff };
    let first = bits.start / 8;
    let bytes = value.get(first..bits.end.div_ceil(8))?;
    let mut candidates = bytes.iter().zip(first..).filter_map(|(byte, place)| {
        // `found` has a 1 for each bit of the byte that equals `bit`, except for bits before the range.
        let mut found = byte ^ skipped;
        if place == first {
            found &= 0xff >> (bits.start % 8);
        }
        (found != 0).then(|| place * 8 + found.leading_zeros() as usize)
    });
    candidates.next().filter(|place| *place < bits.end)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
}

/// `BITOP AND | OR | XOR | NOT destination key [key...]`
fn combine(command: &Arguments) -> ParseResult {
    let operations: [(&[u8], _); 4] = [
        (b"and", Operation::And),
        (b"or", Operation::Or),
        (b"xor", Operation::Xor),
        (b"not", Operation::Not),
    ];
    let name = command.get(1);
    let mut operations = operations.into_iter();
    let operation = operations.find(|(other, _)| name.eq_ignore_ascii_case(other));
    let (_, operation) = operation.ok_or(Fault::Syntax)?;
    if operation == Operation::Not && command.len() > 4 {
        return Err(Fault::Other(
            "ERR BITOP NOT must be called with a single source key.",
        ));
    }
    let mut sources = command.bytes_from(3);
    sources.sort_unstable();
    // AND and OR ignore repeated operands, and XOR cancels pairs of them. A repeated key is therefore kept once if its
    // count is odd, and twice if it is even. A command that repeats a large key many times thus stays cheap.
    let sources = sources.chunk_by(|one, other| one == other);
    let sources = sources.flat_map(|same| &same[..2 - same.len() % 2]);
    let keys = std::iter::once(command.bytes(2)).chain(sources.cloned());
    Ok(Call::on_keys(command, keys.collect(), move |entries| {
        let values = entries.iter().skip(1).map(|entry| entry.bytes());
        let values = values.map(|value| Ok(value?.unwrap_or_default()));
        let result = operation.apply(&values.collect::<Result<Vec<_>, Fault>>()?);
        let (len, destination) = (result.len(), &mut entries[0]);
        if result.is_empty() {
            destination.delete();
        } else {
            store(destination, result.into())?;
            persist(destination);
        }
        Ok(Reply::count(len))
    })
    .into())
}

impl Operation {
    /// The result is as long as the longest value. Shorter values are filled up with zeros.
    fn apply(self, values: &[Bytes]) -> Vec<u8> {
        let mut result = vec![0; values.iter().map(Bytes::len).max().unwrap_or_default()];
        let Some((first, others)) = values.split_first() else {
            return result;
        };
        result[..first.len()].copy_from_slice(first);
        for other in others {
            let (both, rest) = result.split_at_mut(other.len());
            let bytes = both.iter_mut().zip(other);
            match self {
                Self::And => {
                    bytes.for_each(|(byte, other)| *byte &= other);
                    rest.fill(0);
                }
                Self::Or => bytes.for_each(|(byte, other)| *byte |= other),
                // NOT has a single operand, so it never reaches this loop.
                Self::Xor | Self::Not => bytes.for_each(|(byte, other)| *byte ^= other),
            }
        }
        if self == Self::Not {
            result.iter_mut().for_each(|byte| *byte = !*byte);
        }
        result
    }
}
