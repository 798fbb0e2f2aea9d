//! Durations and sizes, for serde's `with`. The module `durations` has the parser and the formatter for durations.
//!
//! Error messages contain the invalid input and the accepted form.

use std::{fmt, time::Duration};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, Unexpected, Visitor},
};

use super::durations::{DURATION_FORM, format_duration, parse_duration};

/// Largest accepted size: 1 PiB. The limit ensures that sums of sizes cannot overflow.
const SIZE_BYTES_MAX: u64 = 1 << 50;

/// Accepted form, for error messages.
pub(super) const SIZE_FORM: &str =
    "a size such as 512MiB, 64KiB or 1GB (a bare number means bytes), at most 1PiB";

/// Parses a size in the format of the crate `bytesize`, or a number of bytes.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let size = text
        .parse::<bytesize::ByteSize>()
        .map_err(|error| format!("`{text}`: {error}; expected {SIZE_FORM}"))?
        .as_u64();
    if size > SIZE_BYTES_MAX {
        return Err(format!("`{text}` is too large, expected {SIZE_FORM}"));
    }
    Ok(size)
}

/// Formats a size in the largest binary unit that represents it exactly. The result parses back to the same size.
pub fn format_size(bytes: u64) -> String {
    const UNITS: [(&str, u32); 4] = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    let exact = |&&(_, shift): &&(&str, u32)| bytes != 0 && bytes.is_multiple_of(1 << shift);
    match UNITS.iter().find(exact) {
        Some((unit, shift)) => format!("{}{unit}", bytes >> shift),
        None => format!("{bytes}B"),
    }
}

/// Deserializes a string or a number. A number is converted to text first, so that `parse` handles both.
struct TextOrNumber<T> {
    form: &'static str,
    parse: fn(&str) -> Result<T, String>,
}

impl<T> Visitor<'_> for TextOrNumber<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.form)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        (self.parse)(text).map_err(E::custom)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<T, E> {
        match u64::try_from(number) {
            Ok(number) => self.visit_u64(number),
            Err(_) => Err(E::invalid_value(Unexpected::Signed(number), &self)),
        }
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }
}

/// Durations: `#[serde(with = "units::duration")]`.
pub(super) mod duration {
    use super::{
        DURATION_FORM, Deserializer, Duration, Serializer, TextOrNumber, format_duration,
        parse_duration,
    };

    pub(in super::super) fn serialize<S: Serializer>(
        duration: &Duration,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format_duration(*duration))
    }

    pub(in super::super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Duration, D::Error> {
        deserializer.deserialize_any(TextOrNumber {
            form: DURATION_FORM,
            parse: parse_duration,
        })
    }
}

/// A size in bytes, from a string or a number.
struct Size(u64);

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let read = TextOrNumber {
            form: SIZE_FORM,
            parse: parse_size,
        };
        deserializer.deserialize_any(read).map(Self)
    }
}

/// Sizes in bytes: `#[serde(with = "units::size")]`.
pub(super) mod size {
    use super::{Deserialize as _, Deserializer, Error as _, Serializer, Size, format_size};

    pub(in super::super) fn serialize<S: Serializer>(
        bytes: &usize,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format_size(*bytes as u64))
    }

    pub(in super::super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<usize, D::Error> {
        let Size(bytes) = Size::deserialize(deserializer)?;
        usize::try_from(bytes).map_err(|_| D::Error::custom("larger than this machine can address"))
    }
}

/// Sizes in bytes that may be absent: `#[serde(with = "units::optional_size")]`.
pub(super) mod optional_size {
    use super::{Deserialize as _, Deserializer, Serialize as _, Serializer, Size, format_size};

    pub(in super::super) fn serialize<S: Serializer>(
        bytes: &Option<u64>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        bytes.map(format_size).serialize(serializer)
    }

    pub(in super::super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<u64>, D::Error> {
        Ok(Option::deserialize(deserializer)?.map(|Size(bytes)| bytes))
    }
}

/// A duration that may be absent.
pub(super) mod optional_duration {
    use super::{Deserialize, Deserializer, Duration, Serialize as _, Serializer, format_duration};

    pub(in super::super) fn serialize<S: Serializer>(
        duration: &Option<Duration>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        duration.map(format_duration).serialize(serializer)
    }

    pub(in super::super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Duration>, D::Error> {
        #[derive(Deserialize)]
        #[serde(transparent)]
        struct Present(#[serde(with = "super::duration")] Duration);

        Ok(Option::deserialize(deserializer)?.map(|Present(duration)| duration))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn units_of_sizes_are_case_insensitive() {
        assert_eq!(parse_size("64m"), parse_size("64MB"));
        assert_eq!(parse_size("1g"), Ok(1_000_000_000));
    }

    #[test]
    fn errors_for_invalid_durations_and_sizes_have_the_accepted_form() {
        for text in [
            "3 parsecs",
            "",
            "-5s",
            "1e400s",
            "11years",
            "99999999999999999999",
        ] {
            let error = parse_duration(text).unwrap_err();
            assert!(error.contains("such as 3600s"), "{error}");
        }
        for text in ["12 bananas", "", "-1", "2PiB"] {
            let error = parse_size(text).unwrap_err();
            assert!(error.contains("such as 512MiB"), "{error}");
        }
    }

    proptest! {
        #[test]
        fn formatted_durations_parse_back(count in 0u64..10_000, unit in 0u32..12) {
            let duration = Duration::from_nanos(count * 10u64.pow(unit));
            prop_assert_eq!(parse_duration(&format_duration(duration)), Ok(duration));
        }

        #[test]
        fn formatted_sizes_parse_back(shift in 0u32..40, factor in 0u64..1024) {
            let bytes = factor << shift;
            prop_assert_eq!(parse_size(&format_size(bytes)), Ok(bytes));
        }
    }
}
