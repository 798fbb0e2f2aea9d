//! Numbers as C converts and prints them.

/// Rounds toward zero. Returns `i64::MIN` for NaN and for numbers that are out of range.
pub(super) fn to_i64(number: f64) -> i64 {
    const LIMIT: f64 = 9_223_372_036_854_775_808.0;
    if (-LIMIT..LIMIT).contains(&number) {
        number as i64
    } else {
        i64::MIN
    }
}

/// The number as `printf("%.{digits}g")` prints it.
pub(super) fn general(number: f64, digits: usize) -> String {
    let sign = if number.is_sign_negative() { "-" } else { "" };
    if number.is_nan() {
        return format!("{sign}nan");
    }
    if number.is_infinite() {
        return format!("{sign}inf");
    }
    let is_short = number.abs() < 10_f64.powi(digits as i32);
    if number.fract() == 0.0 && is_short && number != 0.0 {
        return to_i64(number).to_string();
    }
    // One digit is before the point.
    let places = digits.saturating_sub(1);
    let scientific = format!("{number:.places$e}");
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or_default();
    match usize::try_from(i64::from(exponent) + 4) {
        Ok(above) if above < digits + 4 => {
            let places = digits + 3 - above;
            without_zeros(&format!("{number:.places$}")).to_owned()
        }
        _ => {
            let sign = if exponent < 0 { '-' } else { '+' };
            format!(
                "{}e{sign}{:02}",
                without_zeros(mantissa),
                exponent.unsigned_abs()
            )
        }
    }
}

fn without_zeros(text: &str) -> &str {
    if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_printed_as_in_c() {
        for (number, digits, expected) in [
            (0.0, 17, "0"),
            (-0.0, 17, "-0"),
            (1.0, 14, "1"),
            (1e13, 14, "10000000000000"),
            (1e14, 14, "1e+14"),
            (0.1, 17, "0.10000000000000001"),
            (0.1, 14, "0.1"),
            (0.0001, 14, "0.0001"),
            (0.00001, 14, "1e-05"),
            (1e100, 14, "1e+100"),
            (99999.5, 5, "1e+05"),
            (1.0 / 3.0, 3, "0.333"),
            (f64::NEG_INFINITY, 14, "-inf"),
        ] {
            assert_eq!(general(number, digits), expected);
        }
    }
}
