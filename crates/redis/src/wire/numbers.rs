//! Numbers in arguments and values, written as Redis writes them.

use std::fmt::NumBuffer;

use bytes::Bytes;

use super::{fault::Fault, short_bytes};
use crate::key::Database;

/// Digits of the longest 64-bit integer, with its sign.
const INTEGER_BYTES_MAX: usize = 20;

/// The number of a database.
pub fn database(given: &[u8]) -> Result<Database, Fault> {
    let number = u8::try_from(short_integer(given)?).ok();
    number.and_then(Database::new).ok_or(Fault::Database)
}

/// A whole number: no blanks, no plus sign, no leading zeros.
pub fn integer(given: &[u8]) -> Result<i64, Fault> {
    let digits = given.strip_prefix(b"-").unwrap_or(given);
    let is_plain = match digits {
        [b'0'] => digits.len() == given.len(),
        [b'1'..=b'9', ..] => given.len() <= INTEGER_BYTES_MAX,
        _ => false,
    };
    let text = std::str::from_utf8(given).ok().filter(|_| is_plain);
    text.and_then(|text| text.parse().ok())
        .ok_or(Fault::NoInteger)
}

/// A whole number as decimal text.
pub fn integer_text(number: i64) -> Bytes {
    short_bytes::copy(number.format_into(&mut NumBuffer::new()).as_bytes())
}

/// A whole number with 32 bits.
pub(crate) fn short_integer(given: &[u8]) -> Result<i32, Fault> {
    i32::try_from(integer(given)?).map_err(|_| {
        Fault::Other("ERR value is out of range, value must between -2147483648 and 2147483647")
    })
}

/// Parses a floating-point number. Accepts infinity and rejects NaN.
pub(crate) fn float(given: &[u8]) -> Result<f64, Fault> {
    let text = std::str::from_utf8(given).ok();
    let number = text.and_then(|text| {
        let hex = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X"));
        match hex {
            Some(digits) => u32::from_str_radix(digits, 16).ok().map(f64::from),
            None => text.parse().ok(),
        }
    });
    number
        .filter(|number| !number.is_nan())
        .ok_or(Fault::NoFloat)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_have_one_form() {
        for (given, number) in [
            ("0", Some(0)),
            ("-1", Some(-1)),
            ("9223372036854775807", Some(i64::MAX)),
            ("-9223372036854775808", Some(i64::MIN)),
            ("9223372036854775808", None),
            ("", None),
            ("-", None),
            ("-0", None),
            ("01", None),
            ("+1", None),
            (" 1", None),
            ("1.0", None),
        ] {
            assert_eq!(integer(given.as_bytes()).ok(), number, "{given:?}");
        }
    }
}
