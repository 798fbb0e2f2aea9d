//! Parses the numbers in JSON text like C's `strtod`, which the `cjson` library of Redis uses.

/// Whether a number is one that C reads, but JSON forbids: infinite, NaN, hexadecimal, or with leading zeros or a plus
/// sign.
pub(super) fn is_invalid(text: &[u8]) -> bool {
    let text = match text {
        [b'+', ..] => return true,
        [b'-', rest @ ..] => rest,
        _ => text,
    };
    match text {
        [b'0', next, ..] => matches!(next, b'x' | b'X' | b'0'..=b'9'),
        _ => starts_with(text, "inf") || starts_with(text, "nan"),
    }
}

fn starts_with(text: &[u8], word: &str) -> bool {
    let start = text.get(..word.len());
    start.is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()))
}

/// Parses the longest prefix that is a number, as `strtod` does. Returns its value and its length.
pub(super) fn read(text: &[u8]) -> Option<(f64, usize)> {
    let (is_negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _ => (false, text),
    };
    let (value, length) = if starts_with(digits, "infinity") {
        (f64::INFINITY, 8)
    } else if starts_with(digits, "inf") {
        (f64::INFINITY, 3)
    } else if starts_with(digits, "nan") {
        (f64::NAN, 3)
    } else {
        hexadecimal(digits).or_else(|| decimal(digits))?
    };
    let value = if is_negative { -value } else { value };
    Some((value, text.len() - digits.len() + length))
}

fn decimal(text: &[u8]) -> Option<(f64, usize)> {
    let (_, mut length) = digits(text, 10)?;
    if let [b'e' | b'E', exponent @ ..] = &text[length..]
        && let Some(exponent_length) = exponent_length(exponent)
    {
        length += 1 + exponent_length;
    }
    let text = std::str::from_utf8(&text[..length]).ok()?;
    Some((text.parse().ok()?, length))
}

fn hexadecimal(text: &[u8]) -> Option<(f64, usize)> {
    let rest = text
        .strip_prefix(b"0x")
        .or_else(|| text.strip_prefix(b"0X"))?;
    let (mut value, length) = digits(rest, 16)?;
    let mut length = length + 2;
    if let [b'p' | b'P', exponent @ ..] = &text[length..]
        && let Some(exponent_length) = exponent_length(exponent)
    {
        let exponent = std::str::from_utf8(&exponent[..exponent_length]).ok()?;
        value *= 2_f64.powi(exponent.parse().unwrap_or(i32::MAX));
        length += 1 + exponent_length;
    }
    Some((value, length))
}

/// Digits with at most one point. Returns their approximate value and their length.
fn digits(text: &[u8], base: u32) -> Option<(f64, usize)> {
    let (mut value, mut unit, mut length, mut has_digits, mut has_point) =
        (0.0, 1.0, 0, false, false);
    for &byte in text {
        match char::from(byte).to_digit(base) {
            Some(digit) => {
                has_digits = true;
                value = value * f64::from(base) + f64::from(digit);
                if has_point {
                    unit *= f64::from(base);
                }
            }
            None if byte == b'.' && !has_point => has_point = true,
            None => break,
        }
        length += 1;
    }
    has_digits.then_some((value / unit, length))
}

/// The length of an exponent with its sign, if it has digits.
fn exponent_length(text: &[u8]) -> Option<usize> {
    let sign = usize::from(matches!(text, [b'+' | b'-', ..]));
    let digits = text[sign..].iter().take_while(|byte| byte.is_ascii_digit());
    match digits.count() {
        0 => None,
        digits => Some(sign + digits),
    }
}
