//! Versions and values in the history's format.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The version of a record. Versions are totally ordered. In JSON, a version is the string `millis.counter.writer`,
/// because many JSON parsers cannot represent 64-bit integers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Version {
    /// Hybrid time in milliseconds since the Unix epoch.
    pub millis: u64,
    /// Orders versions within one millisecond.
    pub counter: u32,
    /// Boot id of the node that assigned the version.
    pub writer: u64,
}

impl Version {
    pub const MAX: Self = Self {
        millis: u64::MAX,
        counter: u32::MAX,
        writer: u64::MAX,
    };

    pub const fn new(millis: u64, counter: u32, writer: u64) -> Self {
        Self {
            millis,
            counter,
            writer,
        }
    }

    /// The next higher version.
    pub const fn next(self) -> Self {
        match self.writer.checked_add(1) {
            Some(writer) => Self { writer, ..self },
            None => Self::new(self.millis, self.counter.saturating_add(1), 0),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.millis, self.counter, self.writer)
    }
}

impl FromStr for Version {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (millis, rest) = text.split_once('.')?;
            let (counter, writer) = rest.split_once('.')?;
            Some(Self {
                millis: millis.parse().ok()?,
                counter: counter.parse().ok()?,
                writer: writer.parse().ok()?,
            })
        };
        parse().ok_or("not a version (`millis.counter.writer`)")
    }
}

impl Serialize for Version {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Version {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(Parsed(std::marker::PhantomData))
    }
}

/// Identifies a value. The id is either a number that the recorder chose, or the hash of the value's bytes. In JSON, it
/// is a string of up to 16 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ValueId(pub u64);

impl fmt::Display for ValueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for ValueId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_hexadecimal = text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let parsed = u64::from_str_radix(text, 16).ok();
        let parsed = parsed.filter(|_| is_hexadecimal).map(Self);
        parsed.ok_or("not a value id (hexadecimal digits, 16 at most)")
    }
}

impl Serialize for ValueId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ValueId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(Parsed(std::marker::PhantomData))
    }
}

/// A serde visitor that parses a string without copying it, which avoids an allocation for each version.
struct Parsed<T>(std::marker::PhantomData<T>);

impl<T> de::Visitor<'_> for Parsed<T>
where
    T: FromStr,
    T::Err: fmt::Display,
{
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("text")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(E::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_and_values_are_read_as_they_are_written() {
        let version = Version::new(1_795_368_091_097, 3, u64::MAX);
        assert_eq!(version.to_string().parse(), Ok(version));
        let value = ValueId(0x1f);
        assert_eq!(value.to_string(), "000000000000001f");
        assert_eq!(value.to_string().parse(), Ok(value));
        for wrong in ["", "1.2", "1.2.3.4", "a.b.c", "1.2.-3"] {
            assert!(wrong.parse::<Version>().is_err(), "{wrong}");
        }
        for wrong in ["", "+1", "x", "11112222333344445"] {
            assert!(wrong.parse::<ValueId>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_version_is_ordered_by_time_then_counter_then_writer() {
        let ordered = [
            Version::new(1, 9, 9),
            Version::new(2, 1, 9),
            Version::new(2, 2, 1),
            Version::new(2, 2, 2),
            Version::MAX,
        ];
        assert!(ordered.is_sorted_by(|a, b| a < b));
        assert_eq!(Version::new(2, 2, 1).next(), Version::new(2, 2, 2));
        assert_eq!(Version::new(2, 2, u64::MAX).next(), Version::new(2, 3, 0));
    }
}
