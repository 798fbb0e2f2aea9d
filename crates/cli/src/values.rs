//! Values and their versions, as arguments and in JSON.

use std::io::{self, Read as _};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::Value as Json;
use shard_cache_client::{Value, Version};

use super::exit::Failure;
use crate::documents::explanation;

/// Largest number of bytes that are read from stdin. It exceeds the highest possible `server.cache.max_value_size`, so
/// a node rejects a value that was truncated here.
const STDIN_BYTES_MAX: u64 = 65 * 1024 * 1024;

/// The value of an argument: its text, or the bytes on stdin if it is `-`.
pub(super) fn of_argument(argument: &str) -> Result<Value, Failure> {
    if argument != "-" {
        return Ok(Value::from(argument));
    }
    let mut bytes = Vec::new();
    io::stdin()
        .lock()
        .take(STDIN_BYTES_MAX)
        .read_to_end(&mut bytes)
        .map_err(|error| Failure::system("cannot read the value from stdin", &error))?;
    Ok(Value::from(bytes))
}

/// Adds a value to a JSON document: text in `value`, bytes as base64 in `value_base64`.
pub(super) fn describe(value: &Value, document: &mut Json) {
    match value {
        Value::Text(text) => document["value"] = text.as_str().into(),
        Value::Bytes(bytes) => document["value_base64"] = BASE64_STANDARD.encode(bytes).into(),
    }
}

pub(super) fn version_document(version: &Version) -> Json {
    explanation::version_document(&(*version).into())
}

/// Parses a version, either from the JSON that [`version_document`] returns or from `MILLIS.COUNTER.WRITER`, which is
/// the form in an ETag.
pub(super) fn parse_version(text: &str) -> Result<Version, String> {
    let text = text.trim();
    let version = if text.starts_with('{') {
        from_json(text)
    } else {
        from_parts(text.trim_matches('"').split('.'))
    };
    version.ok_or_else(|| {
        "expected a version as printed by `get -o json`, or MILLIS.COUNTER.WRITER".to_owned()
    })
}

fn from_json(text: &str) -> Option<Version> {
    let version: Json = serde_json::from_str(text).ok()?;
    let number = |name: &str| version[name].as_u64().map(|number| number.to_string());
    let (millis, counter) = (number("millis")?, number("counter")?);
    from_parts([&*millis, &*counter, version["writer"].as_str()?].into_iter())
}

fn from_parts<'a>(mut parts: impl Iterator<Item = &'a str>) -> Option<Version> {
    let version = Version {
        millis: parts.next()?.parse().ok()?,
        counter: parts.next()?.parse().ok()?,
        writer: u64::from_str_radix(parts.next()?, 16).ok()?,
    };
    parts.next().is_none().then_some(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_formats_of_versions_parse() {
        let version = Version {
            millis: 1_795_368_091_097,
            counter: 3,
            writer: 0xab << 56,
        };
        let document = version_document(&version);
        for text in [
            document.to_string(),
            format!("{document:#}\n"),
            "1795368091097.3.ab00000000000000".to_owned(),
            "\"1795368091097.3.ab00000000000000\"".to_owned(),
        ] {
            assert_eq!(parse_version(&text), Ok(version), "{text}");
        }
        for text in ["", "1", "1.2", "1.2.x", "1.2.3.4", "{}", "{\"millis\": 1}"] {
            assert!(parse_version(text).is_err(), "{text}");
        }
    }
}
