//! The numbers of INCRBYFLOAT and HINCRBYFLOAT: C's 80-bit `long double`, as Redis uses it on x86-64.
//!
//! The arithmetic is in software, so all CPUs give the same results. `rustc_apfloat` rounds and adds. Its conversions
//! from and to long decimal texts work bit by bit and digit by digit, so `num_bigint` converts between the bases.

use bytes::Bytes;
use num_bigint::BigUint;
use rustc_apfloat::{
    Float as _, FloatConvert as _, Round,
    ieee::{Quad, X87DoubleExtended as Extended},
};

use super::fault::Fault;

/// The longest text of a number that Redis accepts. The text of every sum is shorter.
pub(crate) const TEXT_BYTES_MAX: usize = 5 * 1024 - 1;

/// The decimal places to which a sum is rounded.
const PLACES: usize = 17;
/// Ten to the power of `PLACES`.
const SCALE: u128 = 100_000_000_000_000_000;
const SIGNIFICAND_BITS: u8 = 64;
/// A bound on the decimal order of magnitude. Finite numbers other than zero are between 1e-4951 and 1e4933.
const ORDER_MAX: i64 = 5000;
/// Larger exponents are reduced to this one. With it, every significand except zero is still out of range.
const EXPONENT_MAX: i64 = 100_000;

/// A floating-point number with a significand of 64 bits. It can be infinite, but not NaN.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LongDouble(Extended);

impl LongDouble {
    pub(crate) const ZERO: Self = Self(Extended::ZERO);

    /// Parses a decimal or hexadecimal number, or infinity, like C's `strtold`. Rejects blanks, NaN, and numbers that
    /// overflow or that underflow to zero.
    pub(crate) fn parse(given: &[u8]) -> Result<Self, Fault> {
        if given.len() > TEXT_BYTES_MAX {
            return Err(Fault::NoFloat);
        }
        let text = String::from_utf8(given.to_ascii_lowercase()).map_err(|_| Fault::NoFloat)?;
        let (is_negative, unsigned) = split_sign(&text);
        let magnitude = parse_magnitude(unsigned).ok_or(Fault::NoFloat)?;
        Ok(Self(if is_negative { -magnitude } else { magnitude }))
    }

    pub(crate) fn is_finite(self) -> bool {
        self.0.is_finite()
    }

    /// The sum as `printf` writes it with `%.17Lf`, without trailing zeros. Zero has no sign.
    pub(crate) fn sum_text(self, increment: Self) -> Result<Bytes, Fault> {
        let sum = (self.0 + increment.0).value;
        if !sum.is_finite() {
            return Err(Fault::NotFinite);
        }
        let mut text = format_magnitude(sum.abs());
        if sum.is_negative() && text != "0" {
            text.insert(0, '-');
        }
        Ok(super::short_bytes::copy(text.as_bytes()))
    }
}

/// Whether the text begins with a minus sign, and the text without its sign.
fn split_sign(text: &str) -> (bool, &str) {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    (text.starts_with('-'), unsigned)
}

/// Parses a number in lower case that has no sign.
fn parse_magnitude(text: &str) -> Option<Extended> {
    if matches!(text, "inf" | "infinity") {
        return Some(Extended::INFINITY);
    }
    let (text, radix, exponent_mark) = match text.strip_prefix("0x") {
        Some(rest) => (rest, 16, 'p'),
        None => (text, 10, 'e'),
    };
    let (significand, exponent) = text.split_once(exponent_mark).unwrap_or((text, "0"));
    let exponent = parse_exponent(exponent)?;
    let (whole, fraction) = significand.split_once('.').unwrap_or((significand, ""));
    let digits = [whole, fraction].concat();
    if digits.is_empty() || !digits.chars().all(|it| it.is_digit(radix)) {
        return None;
    }
    let digits = digits.trim_start_matches('0');
    if digits.is_empty() {
        return Some(Extended::ZERO);
    }
    let places = i64::try_from(fraction.len()).ok()?;
    let hexadecimal = match radix {
        16 => format!("0x{digits}p{}", exponent - 4 * places),
        _ => to_hexadecimal(digits, exponent - places)?,
    };
    let number: Extended = hexadecimal.parse().ok()?;
    number.is_finite_non_zero().then_some(number)
}

fn parse_exponent(text: &str) -> Option<i64> {
    let (is_negative, digits) = split_sign(text);
    let size = digits.chars().try_fold(0, |size: i64, digit| {
        Some((10 * size + i64::from(digit.to_digit(10)?)).min(EXPONENT_MAX))
    })?;
    (!digits.is_empty()).then_some(if is_negative { -size } else { size })
}

/// A hexadecimal number that rounds to the same `long double` as `digits` times ten to the power of `exponent`. The
/// first digit must not be zero. Returns `None` if the number is far out of range.
fn to_hexadecimal(digits: &str, exponent: i64) -> Option<String> {
    if (i64::try_from(digits.len()).ok()? + exponent).abs() > ORDER_MAX {
        return None;
    }
    let number = BigUint::parse_bytes(digits.as_bytes(), 10)?;
    // The binary exponent supplies the other factor of the power of ten.
    let power = BigUint::from(5_u8).pow(u32::try_from(exponent.abs()).ok()?);
    if exponent >= 0 {
        return Some(format!("0x{:x}p{exponent}", number * power));
    }
    // Rounding needs the bits of the significand, one further bit, and a sticky bit for the remainder.
    let shift = (power.bits() + u64::from(SIGNIFICAND_BITS) + 1).saturating_sub(number.bits());
    let dividend = number << shift;
    let quotient = &dividend / &power;
    let sticky = u8::from(&quotient * &power != dividend);
    let exponent = exponent - i64::try_from(shift).ok()?;
    Some(format!("0x{quotient:x}.{sticky}p{exponent}"))
}

/// Formats a finite number that is not negative.
fn format_magnitude(number: Extended) -> String {
    let bits = i32::from(SIGNIFICAND_BITS);
    if number.ilogb() >= bits {
        let shift = number.ilogb() + 1 - bits;
        let significand = number.scalbn(-shift).to_u128(SIGNIFICAND_BITS.into());
        return (BigUint::from(significand.value) << shift).to_string();
    }
    // The product is exact, because it has at most 104 significant bits, and a `Quad` has 113.
    let wide: Quad = number.convert(&mut false).value;
    let product = (wide * Quad::from_u128(SCALE).value).value;
    let scaled = product.to_u128_r(128, Round::NearestTiesToEven, &mut false);
    let text = format!("{}.{:0PLACES$}", scaled.value / SCALE, scaled.value % SCALE);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(present: &str, increment: &str) -> Result<String, Fault> {
        let present = LongDouble::parse(present.as_bytes())?;
        let text = present.sum_text(LongDouble::parse(increment.as_bytes())?)?;
        Ok(String::from_utf8(text.into()).unwrap())
    }

    #[test]
    fn sums_are_those_of_redis() {
        for (present, increment, expected) in [
            ("0.1", "0.2", "0.3"),
            ("0.9", "0.1", "1"),
            ("1000", "0.1", "1000.09999999999999998"),
            ("9007199254740992", "1", "9007199254740993"),
            ("18446744073709551615", "0", "18446744073709551615"),
            ("18446744073709551616", "1", "18446744073709551616"),
            ("18446744073709551616", "3", "18446744073709551620"),
            ("-1e30", "0", "-1000000000000000000024696061952"),
            ("+.5", "-5.E+1", "-49.5"),
            ("0X1.8P1", "0x.8", "3.5"),
            ("0x1e", "0e99999999999999999999", "30"),
            ("1e-17", "0", "0.00000000000000001"),
            ("-1e-18", "0", "0"),
            ("-0", "-0", "0"),
            ("2e-4951", "0x1.1p-16446", "0"),
            ("0x1p-18", "0", "0.00000381469726562"),
            ("0x3p-18", "0", "0.00001144409179688"),
        ] {
            let found = sum(present, increment);
            assert_eq!(found.as_deref(), Ok(expected), "{present} + {increment}");
        }
    }

    #[test]
    fn the_last_digit_of_the_longest_text_decides_a_tie() {
        let tie = format!("{:0<1$}", "18446744073709551617.", TEXT_BYTES_MAX - 1);
        assert_eq!(
            sum(&format!("{tie}0"), "0").unwrap(),
            "18446744073709551616"
        );
        assert_eq!(
            sum(&format!("{tie}1"), "0").unwrap(),
            "18446744073709551618"
        );
        assert_eq!(sum(&format!("{tie}00"), "0"), Err(Fault::NoFloat));
    }

    #[test]
    fn malformed_numbers_and_those_out_of_range_are_rejected() {
        let malformed =
            "|.|-|+-1| 1|1 |1\0|1_0|1e|1e+|e1|1e1.0|1.2.3|1f|0x|0x.|0x1p|0x+1|nan|infinit|\u{661}";
        let out_of_range = "1.2e4932|1e-4951|0x1p16384|0x1p-16446|1e99999999999999999999|0x1p-99999999999999999999";
        for text in malformed.split('|').chain(out_of_range.split('|')) {
            assert_eq!(sum("0", text), Err(Fault::NoFloat), "{text:?}");
        }
    }

    #[test]
    fn a_sum_must_be_finite() {
        for (present, increment) in [("1", "INF"), ("inf", "-Infinity"), ("1e4932", "1e4932")] {
            assert_eq!(sum(present, increment), Err(Fault::NotFinite));
        }
        let largest = sum("-0xffffffffffffffffp16320", "0").unwrap();
        assert_eq!((largest.len(), &largest[..9]), (4934, "-11897314"));
        assert_eq!(sum(&largest, "0"), Ok(largest));
    }
}
