//! Collections as JSON.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use serde::Serializer as _;
use serde_json::{Serializer, Value as Json, json};

use super::{Hash, Kind, List, Set, SortedSet, kind_of};

/// Formats a collection as JSON. Returns `None` for plain strings and malformed values.
///
/// A hash becomes an object, a list or set an array of strings, and a sorted set an object of members and scores.
/// Infinite scores are the strings "inf" and "-inf". Bytes that are not UTF-8 become `{"base64": "..."}`. The keys of
/// an object must be strings, so invalid bytes in them become the Unicode replacement character.
pub fn to_json(value: &Bytes) -> Option<String> {
    match kind_of(value)? {
        Kind::Hash => object(Hash::read(value).ok()?.iter(), |value| text(&value)),
        Kind::Set => array(Set::read(value).ok()?.iter()),
        Kind::List => array(List::read(value).ok()?.iter()),
        Kind::SortedSet => object(SortedSet::read(value).ok()?.iter(), score),
    }
}

fn object<T>(entries: impl Iterator<Item = (Bytes, T)>, json: fn(T) -> Json) -> Option<String> {
    let name = |name: Bytes| String::from_utf8_lossy(&name).into_owned();
    let entries = entries.map(|(member, value)| (name(member), json(value)));
    let mut bytes = Vec::new();
    Serializer::new(&mut bytes).collect_map(entries).ok()?;
    String::from_utf8(bytes).ok()
}

fn array(elements: impl Iterator<Item = Bytes>) -> Option<String> {
    let elements = elements.map(|element| text(&element));
    let mut bytes = Vec::new();
    Serializer::new(&mut bytes).collect_seq(elements).ok()?;
    String::from_utf8(bytes).ok()
}

fn text(bytes: &[u8]) -> Json {
    match str::from_utf8(bytes) {
        Ok(text) => text.into(),
        Err(_) => json!({ "base64": BASE64_STANDARD.encode(bytes) }),
    }
}

fn score(score: f64) -> Json {
    if score.is_finite() {
        return score.into();
    }
    score.to_string().into()
}
