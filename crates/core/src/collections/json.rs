//! Collections as JSON.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use serde::Serializer as _;
use serde_json::{Map, Serializer, Value as Json, json};

use super::{
    Collection as _, Hash, Kind, List, Set, SortedSet, Stream, kind_of, stream::StreamEntry,
};
use crate::value::Value;

/// The beginning of an object's key whose rest is the base64 of a name.
const ENCODED_NAME_PREFIX: &str = "\u{fffd}base64:";

/// Formats a collection as JSON. Returns `None` for plain strings and malformed values.
///
/// A hash becomes an object, a list or set an array of strings, and a sorted set an object of members and scores.
/// Infinite scores are the strings "inf" and "-inf". Bytes that are not UTF-8 become `{"base64": "..."}`. The keys of
/// an object must be strings, so such a name becomes U+FFFD, `base64:` and its base64.
///
/// A stream becomes an object of ids and objects. A field that an entry repeats has an array of its values.
/// `now_millis` is the hybrid time, at which fields of a hash expire.
pub fn to_json(value: &Value, now_millis: u64) -> Option<String> {
    match kind_of(value)? {
        Kind::Hash => object(Hash::read(value).ok()?.at(now_millis).iter(), |value| {
            text(&value)
        }),
        Kind::Stream => stream_entries(Stream::read(value).ok()?.iter()),
        Kind::Set => array(Set::read(value).ok()?.iter()),
        Kind::List => array(List::read(value).ok()?.iter()),
        Kind::SortedSet => object(SortedSet::read(value).ok()?.iter(), score),
    }
}

/// A part of a collection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JsonPage {
    /// The elements of the page, in the format of [`to_json`].
    pub json: String,
    /// The number of elements in the whole collection.
    pub len: usize,
    /// Where the next page begins. 0 after the last page.
    pub cursor: u64,
}

/// Formats the page of about `count` elements that begins at `cursor`. If elements are large, it has only as many as
/// fit into `bytes_max` bytes on average.
///
/// The cursor of a list, a sorted set or a stream is a position, so that its pages are in order. That of a hash or a set is a
/// cursor of `scan`.
pub fn page_to_json(
    value: &Value,
    now_millis: u64,
    cursor: u64,
    count: usize,
    bytes_max: usize,
) -> Option<JsonPage> {
    let start = usize::try_from(cursor).unwrap_or(usize::MAX);
    let count_of = |len: usize| {
        count
            .min(bytes_max / (value.size() / len.max(1)).max(1))
            .max(1)
    };
    let next = |len: usize| Some(start.saturating_add(count_of(len))).filter(|it| *it < len);
    let next = |len: usize| next(len).unwrap_or(0) as u64;
    let (json, len, cursor) = match kind_of(value)? {
        Kind::Hash => {
            let hash = Hash::read(value).ok()?.at(now_millis);
            let page = hash.scan(cursor, count_of(hash.len()));
            let json = object(page.elements.into_iter(), |value| text(&value));
            (json, hash.len(), page.cursor)
        }
        Kind::Set => {
            let set = Set::read(value).ok()?;
            let page = set.scan(cursor, count_of(set.len()));
            (array(page.elements.into_iter()), set.len(), page.cursor)
        }
        Kind::List => {
            let list = List::read(value).ok()?;
            let elements = list.iter().skip(start).take(count_of(list.len()));
            (array(elements), list.len(), next(list.len()))
        }
        Kind::SortedSet => {
            let set = SortedSet::read(value).ok()?;
            let members = set.iter().skip(start).take(count_of(set.len()));
            (object(members, score), set.len(), next(set.len()))
        }
        Kind::Stream => {
            let stream = Stream::read(value).ok()?;
            let entries = stream.iter().skip(start).take(count_of(stream.len()));
            (stream_entries(entries), stream.len(), next(stream.len()))
        }
    };
    json.map(|json| JsonPage { json, len, cursor })
}

fn object<T>(entries: impl Iterator<Item = (Bytes, T)>, json: fn(T) -> Json) -> Option<String> {
    let entries = entries.map(|(member, value)| (name(&member), json(value)));
    let mut bytes = Vec::new();
    Serializer::new(&mut bytes).collect_map(entries).ok()?;
    String::from_utf8(bytes).ok()
}

fn stream_entries<'a>(entries: impl Iterator<Item = StreamEntry<'a>>) -> Option<String> {
    object(entries.map(|it| (it.id.to_string().into(), it)), |entry| {
        let (mut parts, mut fields) = (entry.parts(), Map::new());
        while let Some((field, value)) = parts.next().zip(parts.next()) {
            match fields.entry(name(field)).or_insert(Json::Null) {
                none @ Json::Null => *none = text(value),
                Json::Array(values) => values.push(text(value)),
                first => *first = Json::Array(vec![first.take(), text(value)]),
            }
        }
        Json::Object(fields)
    })
}

fn array(elements: impl Iterator<Item = Bytes>) -> Option<String> {
    let elements = elements.map(|element| text(&element));
    let mut bytes = Vec::new();
    Serializer::new(&mut bytes).collect_seq(elements).ok()?;
    String::from_utf8(bytes).ok()
}

/// The key of a JSON object for a field or member. Text that begins with the prefix of encoded names is encoded too, so
/// that different names have different keys.
fn name(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if !text.starts_with(ENCODED_NAME_PREFIX) => text.to_owned(),
        _ => format!("{ENCODED_NAME_PREFIX}{}", BASE64_STANDARD.encode(bytes)),
    }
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
