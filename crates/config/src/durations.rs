//! Parses and formats durations, such as `24h` and `1h 30m`.
//!
//! Error messages contain the invalid input and the accepted form.

use std::time::Duration;

/// Longest accepted duration: ten years.
const DURATION_MAX: Duration = Duration::from_hours(10 * 365 * 24);

/// Accepted form, for error messages.
pub(super) const DURATION_FORM: &str = "a duration such as 3600s, 100ms, 24h or 1h 30m (a bare number means seconds), at most 10 years";

/// Parses a duration in the format of the crate `humantime`, or a number of seconds. Units are case-insensitive. The
/// unit `M` is an error, because it can mean minutes or months.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = read_duration(text)?;
    if duration > DURATION_MAX {
        let text = text.trim();
        return Err(format!("`{text}` is too long, expected {DURATION_FORM}"));
    }
    Ok(duration)
}

/// Parses a timeout, in the same format as [`parse_duration`]. Longer timeouts than ten years are capped at ten years.
pub fn parse_timeout(text: &str) -> Result<Duration, String> {
    Ok(read_duration(text)?.min(DURATION_MAX))
}

/// Parses a duration of any length. If it does not fit the type, the result is [`Duration::MAX`].
fn read_duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    if let Ok(seconds) = text.parse() {
        return Ok(Duration::from_secs(seconds));
    }
    let with_m_as = |unit| with_lower_case_units(text, unit);
    let (minutes, months) = (with_m_as("m"), with_m_as("months"));
    if minutes != months {
        return Err(format!(
            "`{text}` is ambiguous: write `{minutes}` for minutes, or `{months}` for months"
        ));
    }
    let is_bare = text.parse::<f64>().is_ok() && !text.contains(char::is_alphabetic);
    let unit = if is_bare { "s" } else { "" };
    match humantime::parse_duration(&format!("{minutes}{unit}")) {
        Err(humantime::DurationError::NumberOverflow) => Ok(Duration::MAX),
        read => read.map_err(|error| format!("`{text}`: {error}; expected {DURATION_FORM}")),
    }
}

/// Converts units to lower case, as `humantime` needs them. The unit `M` becomes `upper_m`.
fn with_lower_case_units(text: &str, upper_m: &str) -> String {
    let mut known = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(start) = rest.find(char::is_alphabetic) {
        let (before, from_unit) = rest.split_at(start);
        let is_after_unit = |letter: char| !letter.is_alphabetic();
        let end = from_unit.find(is_after_unit).unwrap_or(from_unit.len());
        let (unit, after) = from_unit.split_at(end);
        known.push_str(before);
        if unit == "M" {
            known.push_str(upper_m);
        } else {
            known.push_str(&unit.to_lowercase());
        }
        rest = after;
    }
    known + rest
}

/// Formats a duration in the largest unit, up to hours, that represents it exactly. The result parses back to the same
/// duration.
pub fn format_duration(duration: Duration) -> String {
    const UNITS: [(&str, u128); 6] = [
        ("h", 3_600_000_000_000),
        ("m", 60_000_000_000),
        ("s", 1_000_000_000),
        ("ms", 1_000_000),
        ("us", 1000),
        ("ns", 1),
    ];
    let nanos = duration.as_nanos();
    let exact = |&&(_, unit): &&(&str, u128)| nanos != 0 && nanos.is_multiple_of(unit);
    match UNITS.iter().find(exact) {
        Some((name, unit)) => format!("{}{name}", nanos / unit),
        None => "0s".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_case_insensitive() {
        const MONTH: f64 = 30.44 * 86_400.0;
        for (text, seconds) in [
            ("3600s", 3600.0),
            ("100ms", 0.1),
            ("0", 0.0),
            ("30", 30.0),
            ("0.5", 0.5),
            ("1h 30m", 5400.0),
            ("30S", 30.0),
            ("100MS", 0.1),
            ("5 Min", 300.0),
            ("1H", 3600.0),
            (" 1 m ", 60.0),
            ("1month", MONTH),
            ("1Months", MONTH),
        ] {
            let read = parse_duration(text).map(|read| read.as_secs_f64());
            assert_eq!(read, Ok(seconds), "{text}");
        }
    }

    #[test]
    fn an_upper_case_m_is_refused_with_both_spellings() {
        for (text, minutes, months) in [
            ("30M", "30m", "30months"),
            ("2 M", "2 m", "2 months"),
            ("1H5M3s", "1h5m3s", "1h5months3s"),
        ] {
            let expected = format!(
                "`{text}` is ambiguous: write `{minutes}` for minutes, or `{months}` for months"
            );
            assert_eq!(parse_duration(text), Err(expected.clone()));
            assert_eq!(parse_timeout(text), Err(expected));
            assert!(parse_duration(minutes).unwrap() < parse_duration(months).unwrap());
        }
    }

    #[test]
    fn long_timeouts_are_shortened_and_invalid_ones_rejected() {
        for text in [
            "999999999",
            "100years",
            "200months",
            "99999999999999999999",
            "99999999999999999999h",
        ] {
            assert_eq!(parse_timeout(text), Ok(DURATION_MAX), "{text}");
            assert!(parse_duration(text).is_err(), "{text}");
        }
        assert_eq!(parse_timeout("1h"), Ok(Duration::from_hours(1)));
        for text in ["", "soon", "-1", "5x"] {
            let error = parse_timeout(text).unwrap_err();
            assert!(error.contains("such as 3600s"), "{error}");
        }
    }
}
