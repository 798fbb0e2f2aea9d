//! Booleans, keywords and bounded numbers, for serde's `with` and `deserialize_with`.
//!
//! Each type also parses from text, so that the file, environment variables and flags accept the same forms.

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, IntoDeserializer as _, Unexpected, Visitor},
};

/// Accepted forms of a boolean, for error messages.
const BOOLEAN_FORM: &str = "true, yes, on or 1, or false, no, off or 0";

/// Parses a boolean, ignoring case.
pub fn parse_boolean(text: &str) -> Result<bool, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        // "y" and "n" are booleans in YAML 1.1.
        "true" | "yes" | "y" | "on" | "1" => Ok(true),
        "false" | "no" | "n" | "off" | "0" => Ok(false),
        _ => Err(format!(
            "`{text}` is not a boolean; expected {BOOLEAN_FORM}"
        )),
    }
}

pub(super) fn boolean<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    deserializer.deserialize_any(Boolean)
}

struct Boolean;

impl Visitor<'_> for Boolean {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(BOOLEAN_FORM)
    }

    fn visit_bool<E: Error>(self, is_on: bool) -> Result<bool, E> {
        Ok(is_on)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<bool, E> {
        parse_boolean(text).map_err(E::custom)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<bool, E> {
        self.visit_str(&number.to_string())
    }
}

/// Reads a variant of the enum `T` by its name, ignoring case. The names of the variants must be in lower case.
pub(super) fn keyword<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    let text = String::deserialize(deserializer)?;
    T::deserialize(text.trim().to_ascii_lowercase().into_deserializer())
}

/// As [`keyword`], for a field that may be absent.
pub(super) fn optional_keyword<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    let text = Option::<String>::deserialize(deserializer)?;
    let text = text.map(|text| text.trim().to_ascii_lowercase());
    text.map(|text| T::deserialize(text.into_deserializer()))
        .transpose()
}

/// Decodes percent-encoded text. `None` if a `%` is not followed by two hexadecimal digits, or the result is not UTF-8.
pub(super) fn percent_decoded(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut decoded = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        // `from_str_radix` alone would also accept a sign.
        let is_hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        decoded.push(is_hex.then(|| u8::from_str_radix(digits, 16).ok())??);
        decoded.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(decoded).ok()
}

pub(super) fn integer<'de, D, T, const MIN: u64, const MAX: u64>(
    deserializer: D,
) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: TryFrom<u64>,
{
    let number = deserializer.deserialize_any(Integer { min: MIN, max: MAX })?;
    T::try_from(number).map_err(|_| D::Error::custom(format_args!("{number} is too large")))
}

pub(super) fn optional_integer<'de, D, T, const MIN: u64, const MAX: u64>(
    deserializer: D,
) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: TryFrom<u64>,
{
    struct Bounded<T, const MIN: u64, const MAX: u64>(T);

    impl<'de, T: TryFrom<u64>, const MIN: u64, const MAX: u64> Deserialize<'de>
        for Bounded<T, MIN, MAX>
    {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            integer::<D, T, MIN, MAX>(deserializer).map(Self)
        }
    }

    Ok(Option::<Bounded<T, MIN, MAX>>::deserialize(deserializer)?.map(|Bounded(number)| number))
}

/// Stands for "no limit".
pub(super) const NO_LIMIT: usize = usize::MAX;

/// An optional limit of at least 1: `#[serde(with = "forms::limit")]`. An absent value means [`NO_LIMIT`].
pub(super) mod limit {
    use super::{Deserializer, NO_LIMIT, Serialize as _, Serializer, optional_integer};

    pub(in super::super) fn serialize<S: Serializer>(
        limit: &usize,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let limit = (*limit != NO_LIMIT).then_some(limit);
        limit.serialize(serializer)
    }

    pub(in super::super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<usize, D::Error> {
        let limit = optional_integer::<_, _, 1, 1_000_000_000_000>(deserializer)?;
        Ok(limit.unwrap_or(NO_LIMIT))
    }
}

struct Integer {
    min: u64,
    max: u64,
}

impl Visitor<'_> for Integer {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a whole number from {} to {}", self.min, self.max)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<u64, E> {
        if (self.min..=self.max).contains(&number) {
            Ok(number)
        } else {
            Err(E::invalid_value(Unexpected::Unsigned(number), &self))
        }
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<u64, E> {
        match u64::try_from(number) {
            Ok(number) => self.visit_u64(number),
            Err(_) => Err(E::invalid_value(Unexpected::Signed(number), &self)),
        }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<u64, E> {
        let number = text.trim();
        match (number.parse(), number.parse()) {
            (Ok(number), _) => self.visit_u64(number),
            (Err(_), Ok(number)) => self.visit_i64(number),
            (Err(_), Err(_)) => Err(E::invalid_type(Unexpected::Str(text), &self)),
        }
    }
}

/// Reads a number from 0 to 1.
pub(super) fn ratio<'de, D: Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
    deserializer.deserialize_any(Ratio {
        form: "a number from 0 to 1",
        zero: true,
    })
}

/// Reads a number above 0 and up to 1.
pub(super) fn positive_ratio<'de, D: Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
    deserializer.deserialize_any(Ratio {
        form: "a number above 0 and up to 1",
        zero: false,
    })
}

struct Ratio {
    form: &'static str,
    zero: bool,
}

impl Visitor<'_> for Ratio {
    type Value = f64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.form)
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<f64, E> {
        // The range excludes NaN.
        if (0.0..=1.0).contains(&number) && (self.zero || number > 0.0) {
            Ok(number)
        } else {
            Err(E::invalid_value(Unexpected::Float(number), &self))
        }
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<f64, E> {
        // Every `u32` converts to `f64` exactly. Larger numbers become `f64::MAX`, which `visit_f64` rejects.
        self.visit_f64(u32::try_from(number).map_or(f64::MAX, f64::from))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<f64, E> {
        match u64::try_from(number) {
            Ok(number) => self.visit_u64(number),
            Err(_) => Err(E::invalid_value(Unexpected::Signed(number), &self)),
        }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<f64, E> {
        match text.trim().parse() {
            Ok(number) => self.visit_f64(number),
            Err(_) => Err(E::invalid_type(Unexpected::Str(text), &self)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn booleans_are_words_or_digits_in_any_case() {
        for text in ["1", "yes", "y", "On", " TRUE "] {
            assert_eq!(parse_boolean(text), Ok(true), "{text}");
        }
        for text in ["0", "No", "N", "off", "False\n"] {
            assert_eq!(parse_boolean(text), Ok(false), "{text}");
        }
        for text in ["", "2", "maybe"] {
            let error = parse_boolean(text).unwrap_err();
            assert!(error.contains("true, yes, on or 1"), "{error}");
        }
    }

    #[test]
    fn percent_encoded_text_is_decoded_or_rejected() {
        let decoded = |text| percent_decoded(text);
        assert_eq!(decoded("a%20b%C3%A9").as_deref(), Some("a bé"));
        assert_eq!(decoded("plain").as_deref(), Some("plain"));
        for text in ["%", "%2", "%+1", "%zz", "%ff"] {
            assert_eq!(decoded(text), None, "{text}");
        }
    }
}
