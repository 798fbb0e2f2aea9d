//! What SCAN, HSCAN, SSCAN and ZSCAN have in common, and random members of collections.

use std::collections::HashMap;

use bytes::Bytes;

use super::entry::Entry;
use super::listing::Item;
use crate::{
    collections::Page,
    pattern::Pattern,
    wire::{fault::Fault, numbers::integer, parser::Arguments, reply::Reply},
};

/// Accepts a pattern that will be matched against many names or large members. A pattern with `*` may have at most
/// 256 bytes, because each match takes time proportional to the pattern length times the name length.
pub(crate) fn bounded_pattern(given: Bytes) -> Result<Pattern, Fault> {
    const WITH_STAR_BYTES_MAX: usize = 256;
    if given.len() > WITH_STAR_BYTES_MAX && given.contains(&b'*') {
        return Err(Fault::Other(
            "ERR shard-cache: a pattern with * can have at most 256 bytes",
        ));
    }
    Ok(Pattern(given))
}

/// Keys on one page of SCAN, unless COUNT is given.
const COUNT: usize = 10;

/// `cursor [MATCH pattern] [COUNT count] [TYPE type]`
#[derive(Clone, Debug)]
pub struct ScanOptions {
    pub cursor: u64,
    pub pattern: Option<Pattern>,
    pub count: usize,
    /// The name of a type, which only SCAN accepts.
    pub kind: Option<Bytes>,
    /// NOVALUES, which only HSCAN accepts.
    pub(crate) omits_values: bool,
    /// Whether a transaction scans for the keys that it flushes.
    pub is_for_deletion: bool,
}

impl ScanOptions {
    /// The first page, with as many keys as possible.
    pub const FIRST: Self = Self {
        cursor: 0,
        pattern: None,
        count: usize::MAX,
        kind: None,
        omits_values: false,
        is_for_deletion: false,
    };

    /// Parses the arguments from `first` on.
    pub fn parse(command: &Arguments, first: usize) -> Result<Self, Fault> {
        let mut options = Self {
            cursor: cursor(command.get(first)).ok_or(Fault::Cursor)?,
            count: COUNT,
            ..Self::FIRST
        };
        let mut place = first + 1;
        while place < command.len() {
            if command.is(place, "novalues") {
                if !command.is(0, "hscan") {
                    return Err(Fault::Other(
                        "ERR NOVALUES option can only be used in HSCAN",
                    ));
                }
                (options.omits_values, place) = (true, place + 1);
                continue;
            }
            if place + 1 == command.len() {
                return Err(Fault::Syntax);
            }
            let (option, given) = (command.get(place), command.bytes(place + 1));
            if option.eq_ignore_ascii_case(b"match") {
                options.pattern = Some(bounded_pattern(given)?);
            } else if option.eq_ignore_ascii_case(b"count") {
                let count = usize::try_from(integer(&given)?).ok();
                options.count = count.filter(|count| *count > 0).ok_or(Fault::Syntax)?;
            } else if option.eq_ignore_ascii_case(b"type") && first == 1 {
                options.kind = Some(given);
            } else {
                return Err(Fault::Syntax);
            }
            place += 2;
        }
        Ok(options)
    }

    pub fn matches(&self, name: &[u8]) -> bool {
        let pattern = self.pattern.as_ref();
        pattern.is_none_or(|pattern| pattern.matches(name))
    }
}

/// Parses a cursor. Like Redis, accepts an empty one as 0, and a sign.
fn cursor(given: &[u8]) -> Option<u64> {
    let (is_negative, digits) = match given {
        [] => return Some(0),
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    let digits = digits.iter().all(u8::is_ascii_digit).then_some(digits)?;
    let number: u64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    Some(if is_negative {
        number.wrapping_neg()
    } else {
        number
    })
}

/// The reply to HSCAN, SSCAN or ZSCAN. `scan` returns the page for a cursor and a count. `parts` converts an element that
/// matches the pattern.
pub(crate) fn scan_reply<T, const N: usize>(
    options: &Result<ScanOptions, Fault>,
    is_empty: bool,
    scan: impl FnOnce(u64, usize) -> Page<T>,
    parts: fn(T) -> [Bytes; N],
) -> Result<Reply, Fault> {
    let options = if is_empty {
        ScanOptions::FIRST
    } else {
        options.clone()?
    };
    let Page { elements, cursor } = scan(options.cursor, options.count);
    let elements = elements.into_iter().map(parts);
    let matching = elements.filter(|parts| options.matches(&parts[0]));
    Ok(Reply::Array(vec![
        Reply::text(cursor.to_string()),
        Reply::list(matching.flatten()),
    ]))
}

/// Parses the options of HSCAN, SSCAN and ZSCAN. An invalid cursor is the outer error. Other errors are in the inner
/// result, because Redis reports them only if the key exists.
pub(crate) fn scan_options(command: &Arguments) -> Result<Result<ScanOptions, Fault>, Fault> {
    match ScanOptions::parse(command, 2) {
        Err(Fault::Cursor) => Err(Fault::Cursor),
        options => Ok(options),
    }
}

/// Parses a number whose sign has a meaning of its own, such as the count of SRANDMEMBER. It must have an absolute value.
pub(crate) fn signed_count(given: &[u8]) -> Result<i64, Fault> {
    match integer(given)? {
        i64::MIN => Err(Fault::Other(
            "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        )),
        count => Ok(count),
    }
}

/// Random indexes below `len` for commands such as SRANDMEMBER. If `count` is positive, returns up to `count` distinct
/// indexes. If it is negative, returns exactly `-count` indexes, which may repeat.
pub(crate) fn random_places(
    entry: &mut Entry,
    len: usize,
    count: i64,
) -> Result<Vec<usize>, Fault> {
    /// Maximum number of members for a negative count. Without it, a short command on a small value could request an
    /// arbitrarily large reply.
    const REPEATED_MAX: u64 = 1 << 14;
    if len == 0 {
        return Ok(Vec::new());
    }
    if count < 0 {
        let count = count.unsigned_abs();
        if count > REPEATED_MAX {
            return Err(Fault::Other(
                "ERR shard-cache: a negative count must be at least -16384",
            ));
        }
        return Ok((0..count).map(|_| entry.random(len)).collect());
    }
    let count = usize::try_from(count).unwrap_or(len).min(len);
    // A Fisher-Yates shuffle, stopped after `count` steps. `moved` has only the indexes that have left their place.
    let mut moved = HashMap::new();
    let draw = |place| {
        let other = place + entry.random(len - place);
        let displaced = moved.remove(&place).unwrap_or(place);
        if other == place {
            displaced
        } else {
            moved.insert(other, displaced).unwrap_or(other)
        }
    };
    Ok((0..count).map(draw).collect())
}

/// Collects a reply that may contain the same element many times.
///
/// # Errors
/// If its values exceed both 8 MiB and the size of the collection.
pub(super) fn bounded<T: Item>(
    entry: &Entry,
    items: impl Iterator<Item = T>,
) -> Result<Vec<T>, Fault> {
    let (max, mut bytes, mut all) = (
        entry.size().max(8 << 20),
        0,
        Vec::with_capacity(items.size_hint().0),
    );
    for item in items {
        bytes += item.value_bytes();
        if bytes > max {
            return Err(Fault::Described(format!(
                "ERR shard-cache: the reply would exceed {} MiB",
                max >> 20
            )));
        }
        all.push(item);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_values_are_limited() {
        let value = Reply::Bytes(Bytes::from(vec![0; 1 << 20]));
        let repeated = |count| {
            bounded(
                &Entry::for_tests(None, None),
                std::iter::repeat_n(value.clone(), count),
            )
        };
        assert!(repeated(8).is_ok());
        assert!(repeated(9).is_err());
    }

    #[test]
    fn cursors_can_have_a_sign() {
        for (given, expected) in [
            ("", Some(0)),
            ("+5", Some(5)),
            ("-1", Some(u64::MAX)),
            ("-", None),
            ("+-1", None),
            (" 1", None),
            ("1x", None),
            ("18446744073709551616", None),
        ] {
            assert_eq!(cursor(given.as_bytes()), expected, "{given:?}");
        }
    }
}
