//! LCS: the longest common subsequence of two strings.
//!
//! The algorithm uses a table. A cell has the length of the longest common subsequence of a prefix of the first string
//! (its row) and a prefix of the second one (its column). From one column to the next, the length grows by 0 or 1. So
//! one `u64` holds 64 columns of a row: a bit is 0 if the length grows there.
//!
//! The table is computed in strips of 64 columns. A row is computed from the previous one by an addition, and only the
//! carry bits of these additions are kept between strips. [`common_parts`] computes the rows of a strip again when it
//! needs them.

use bytes::Bytes;

use super::super::{call::Call, entry::Entry, row::ParseResult};
use crate::wire::{fault::Fault, numbers::integer, parser::Arguments, reply::Reply};

/// Maximum number of cells, as in Redis with its default settings. It bounds the time to a few milliseconds.
const CELLS_MAX: usize = 1 << 27;
/// Columns of a strip.
const COLUMNS: usize = u64::BITS as usize;

/// `LCS key1 key2 [LEN] [IDX] [MINMATCHLEN len] [WITHMATCHLEN]`
#[derive(Clone, Copy, Default, Debug)]
struct Options {
    /// Return only the length.
    has_only_len: bool,
    /// Return the index ranges of the substrings (parts) that form the subsequence.
    has_places: bool,
    /// Minimum length of the parts whose index ranges are returned.
    part_len_min: usize,
    /// Return the length of each part, too.
    has_part_len: bool,
}

impl Options {
    fn parse(command: &Arguments) -> Result<Self, Fault> {
        let (mut options, mut place) = (Self::default(), 3);
        while place < command.len() {
            let is = |name: &[u8]| command.get(place).eq_ignore_ascii_case(name);
            if is(b"len") {
                options.has_only_len = true;
            } else if is(b"idx") {
                options.has_places = true;
            } else if is(b"withmatchlen") {
                options.has_part_len = true;
            } else if is(b"minmatchlen") && place + 1 < command.len() {
                place += 1;
                let min = integer(command.get(place))?.max(0);
                options.part_len_min = usize::try_from(min).unwrap_or(usize::MAX);
            } else {
                return Err(Fault::Syntax);
            }
            place += 1;
        }
        if options.has_only_len && options.has_places {
            return Err(Fault::Other(
                "ERR If you want both the length and indexes, please just use IDX.",
            ));
        }
        Ok(options)
    }

    fn reply(self, one: &[u8], other: &[u8]) -> Reply {
        if self.has_only_len {
            return Reply::count(common_len(one, other));
        }
        let parts = common_parts(one, other);
        if !self.has_places {
            let parts = parts.iter().rev();
            let parts: Vec<&[u8]> = parts.map(|part| &one[part.one..][..part.len]).collect();
            return Reply::Bytes(parts.concat().into());
        }
        let len: usize = parts.iter().map(|part| part.len).sum();
        let parts = parts.iter().filter(|part| part.len >= self.part_len_min);
        let parts = parts.map(|part| {
            let places = |first: usize| {
                Reply::Array(vec![
                    Reply::count(first),
                    Reply::count(first + part.len - 1),
                ])
            };
            let mut places = vec![places(part.one), places(part.other)];
            places.extend(self.has_part_len.then(|| Reply::count(part.len)));
            Reply::Array(places)
        });
        Reply::Map(vec![
            (Reply::text("matches"), Reply::Array(parts.collect())),
            (Reply::text("len"), Reply::count(len)),
        ])
    }
}

pub(super) fn parse(command: &Arguments) -> ParseResult {
    let options = Options::parse(command);
    let names = vec![command.bytes(1), command.bytes(2)];
    Ok(Call::on_keys(command, names, move |entries| {
        let string = |entry: &Entry| match entry.bytes() {
            Ok(value) => Ok(value.unwrap_or_default()),
            Err(_) => Err(Fault::Other(
                "ERR The specified keys must contain string values",
            )),
        };
        let (one, other): (Bytes, Bytes) = (string(&entries[0])?, string(&entries[1])?);
        // If a key has the wrong type and the options are invalid, the reply is the type error, as in Redis.
        let options = options.clone()?;
        if (one.len() + 1).saturating_mul(other.len() + 1) > CELLS_MAX {
            return Err(Fault::Other(
                "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len",
            ));
        }
        Ok(options.reply(&one, &other))
    })
    .into())
}

/// A common substring that is a part of the longest common subsequence. The fields are its start index in each string,
/// and its length.
#[derive(Clone, Copy, Debug)]
struct Part {
    one: usize,
    other: usize,
    len: usize,
}

/// Computes the rows of a strip, and passes each to `visit`. Returns the last one. On entry, `carries` has each row's
/// carry bit from the previous strip. On return, it has those for the next strip.
fn sweep(one: &[u8], strip: &[u8], carries: &mut [bool], mut visit: impl FnMut(u64)) -> u64 {
    // For each byte, the columns that have it.
    let mut columns = [0_u64; 256];
    for (column, byte) in strip.iter().enumerate() {
        columns[usize::from(*byte)] |= 1 << column;
    }
    let mut row = u64::MAX;
    for (byte, carry) in one.iter().zip(carries) {
        let equal = columns[usize::from(*byte)];
        let (sum, is_carried) = row.overflowing_add(row & equal);
        let (sum, is_carried_after) = sum.overflowing_add(u64::from(*carry));
        *carry = is_carried || is_carried_after;
        row = sum | (row & !equal);
        visit(row);
    }
    row
}

/// The length of the longest common subsequence.
fn common_len(one: &[u8], other: &[u8]) -> usize {
    let mut carries = vec![false; one.len()];
    let strips = other.chunks(COLUMNS);
    let lens = strips.map(|strip| sweep(one, strip, &mut carries, |_| ()).count_zeros() as usize);
    lens.sum()
}

/// The parts of the longest common subsequence, the last one first. If several subsequences are equally long, chooses
/// the same one as Redis.
fn common_parts(one: &[u8], other: &[u8]) -> Vec<Part> {
    let mut carries = vec![false; one.len()];
    let strips = other.chunks(COLUMNS).map(|strip| {
        let before = carries.clone();
        sweep(one, strip, &mut carries, |_| ());
        (strip, before)
    });
    let strips: Vec<_> = strips.collect();
    let (mut row, mut column) = (one.len(), other.len());
    let (mut parts, mut rows) = (Vec::<Part>::new(), Vec::with_capacity(one.len()));
    for (number, (strip, mut carries)) in strips.into_iter().enumerate().rev() {
        let first = number * COLUMNS;
        rows.clear();
        sweep(&one[..row], strip, &mut carries, |row| rows.push(row));
        while row > 0 && column > first {
            if one[row - 1] == other[column - 1] {
                (row, column) = (row - 1, column - 1);
                match parts.last_mut() {
                    Some(part) if (part.one, part.other) == (row + 1, column + 1) => {
                        (part.one, part.other, part.len) = (row, column, part.len + 1);
                    }
                    _ => parts.push(Part {
                        one: row,
                        other: column,
                        len: 1,
                    }),
                }
            } else if rows[row - 1] & 1 << (column - 1 - first) == 0 {
                row -= 1;
            } else {
                column -= 1;
            }
        }
    }
    parts
}
