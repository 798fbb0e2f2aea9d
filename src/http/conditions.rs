//! Conditional requests, and headers that the cache does not support.
//!
//! The version of a value serves as its entity tag, because every write has its own version.
//!
//! The cache stores no modification dates and no content encodings, and it does not assemble partial values. If a
//! header of a write needs any of these features, the write is rejected before anything changes. If the node ignored
//! the header, the write could replace a value that the client wants to keep. Reads ignore ranges and dates, as HTTP
//! allows.

use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};

use super::failure;
use crate::{
    update::Condition,
    version::{Stamp, Version},
};

/// Matches no value, because no write has this version.
const NO_VERSION: Version = Version::new(Stamp::new(0, 0), 0);

/// Why a request is rejected because of its headers, with the status of the response. Nothing was changed.
#[derive(Debug)]
pub(super) struct Unsupported(StatusCode, &'static str);

impl IntoResponse for Unsupported {
    fn into_response(self) -> Response {
        let Self(status, reason) = self;
        let code = if status == StatusCode::NOT_IMPLEMENTED {
            "UNIMPLEMENTED"
        } else {
            "INVALID_ARGUMENT"
        };
        let mut response = failure(status, code, &format!("{reason}; nothing was changed"));
        if status == StatusCode::UNSUPPORTED_MEDIA_TYPE {
            let accepted = HeaderValue::from_static("identity");
            response
                .headers_mut()
                .insert(header::ACCEPT_ENCODING, accepted);
        }
        response
    }
}

/// The condition that the headers of a write express.
pub(super) fn of_write(headers: &HeaderMap) -> Result<Condition, Unsupported> {
    let has = |name| headers.contains_key(name);
    match (has(header::IF_MATCH), has(header::IF_NONE_MATCH)) {
        (true, true) => Err(Unsupported(
            StatusCode::BAD_REQUEST,
            "If-Match and If-None-Match cannot both be given on a write",
        )),
        (true, false) => match only(headers, &header::IF_MATCH) {
            None => Err(Unsupported(
                StatusCode::NOT_IMPLEMENTED,
                "If-Match takes * or one ETag on a write",
            )),
            Some("*") => Ok(Condition::Present),
            // A weak tag, or one that this cache has not issued, matches no value.
            Some(tag) => Ok(Condition::Version(
                version_of_tag(tag).unwrap_or(NO_VERSION),
            )),
        },
        (false, _) if has(header::IF_UNMODIFIED_SINCE) => Err(Unsupported(
            StatusCode::NOT_IMPLEMENTED,
            "If-Unmodified-Since is not supported: send If-Match with an ETag",
        )),
        (false, true) => match only(headers, &header::IF_NONE_MATCH) {
            Some("*") => Ok(Condition::Absent),
            Some(_) | None => Err(Unsupported(
                StatusCode::NOT_IMPLEMENTED,
                "If-None-Match takes only * on a write",
            )),
        },
        (false, false) => Ok(Condition::Always),
    }
}

/// Rejects a body that is encoded or only a part of the value.
pub(super) fn check_body(headers: &HeaderMap) -> Result<(), Unsupported> {
    if headers.contains_key(header::CONTENT_RANGE) {
        Err(Unsupported(
            StatusCode::BAD_REQUEST,
            "Content-Range is not supported: a value is stored as a whole",
        ))
    } else if !are_all(headers, &header::CONTENT_ENCODING, "identity") {
        Err(Unsupported(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "Content-Encoding is not stored, so readers could not decode the value: send the value unencoded",
        ))
    } else if !are_all(headers, &header::TRANSFER_ENCODING, "chunked") {
        Err(Unsupported(
            StatusCode::NOT_IMPLEMENTED,
            "the only Transfer-Encoding that is supported is chunked",
        ))
    } else {
        Ok(())
    }
}

/// Evaluates the conditions of a read that has found a value with the entity tag `tag`. Returns the status to respond
/// with if they do not hold.
pub(super) fn failed_read(headers: &HeaderMap, tag: &HeaderValue) -> Option<StatusCode> {
    if headers.contains_key(header::IF_MATCH) {
        let matches = elements(headers, &header::IF_MATCH).any(|it| it == "*" || it == *tag);
        return (!matches).then_some(StatusCode::PRECONDITION_FAILED);
    }
    let is_known = |it: &str| it == "*" || it.strip_prefix("W/").unwrap_or(it) == *tag;
    elements(headers, &header::IF_NONE_MATCH)
        .any(is_known)
        .then_some(StatusCode::NOT_MODIFIED)
}

/// Formats a version for the header `x-shardcache-version`.
pub(super) fn version_text(Version { stamp, writer }: Version) -> String {
    format!("{}.{}.{writer:016x}", stamp.millis(), stamp.counter())
}

pub(super) fn entity_tag(version: Version) -> Option<HeaderValue> {
    HeaderValue::try_from(format!("\"{}\"", version_text(version))).ok()
}

/// Parses a strong entity tag of this cache. `None` for any other tag.
fn version_of_tag(tag: &str) -> Option<Version> {
    let mut parts = tag.strip_prefix('"')?.strip_suffix('"')?.split('.');
    let stamp = Stamp::new(parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    let writer = u64::from_str_radix(parts.next()?, 16).ok()?;
    let version = Version::new(stamp, writer);
    // Rejects other spellings of the same version, such as leading zeros.
    (entity_tag(version)? == tag).then_some(version)
}

fn are_all(headers: &HeaderMap, name: &HeaderName, expected: &str) -> bool {
    let is_text = |value: &HeaderValue| value.to_str().is_ok();
    headers.get_all(name).iter().all(is_text)
        && elements(headers, name).all(|it| it.eq_ignore_ascii_case(expected))
}

/// The only element of a list header. `None` if there are several or none.
fn only<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    let mut elements = elements(headers, name);
    elements.next().filter(|_| elements.next().is_none())
}

/// The elements of a list header, over all lines with this name. Splitting at commas is safe, because the cache's own
/// entity tags contain none.
fn elements<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> {
    let lines = headers.get_all(name).into_iter();
    lines
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(','))
        .map(str::trim)
        .filter(|element| !element.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(lines: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(*name, HeaderValue::from_static(value));
        }
        headers
    }

    #[test]
    fn writes_that_ask_for_more_than_the_cache_can_do_are_refused() {
        let (tag, date) = ("\"1.0.00\"", "Sat, 29 Oct 1994 19:43:31 GMT");
        for (lines, status) in [
            (&[("if-none-match", tag)][..], 501),
            (&[("if-none-match", "*"), ("if-none-match", tag)], 501),
            (&[("if-none-match", "*"), ("if-match", "*")], 400),
            (&[("if-match", "\"1\", \"2\"")], 501),
            (&[("if-match", "")], 501),
            (&[("if-unmodified-since", date)], 501),
            (
                &[("if-unmodified-since", date), ("if-none-match", "*")],
                501,
            ),
            (&[("content-range", "bytes 7-9/10")], 400),
            (&[("content-encoding", "gzip")], 415),
            (&[("content-encoding", "identity, br")], 415),
            (&[("transfer-encoding", "gzip, chunked")], 501),
        ] {
            let headers = with(lines);
            let refused = of_write(&headers).and_then(|_| check_body(&headers));
            let refused = refused.expect_err("unsupported").into_response();
            assert_eq!(refused.status(), status, "{lines:?}");
        }
        let harmless = with(&[
            ("content-encoding", "Identity"),
            ("transfer-encoding", "chunked"),
            ("if-modified-since", "Sat, 29 Oct 1994 19:43:31 GMT"),
            ("range", "bytes=0-1"),
        ]);
        assert_eq!(of_write(&harmless).ok(), Some(Condition::Always));
        assert!(check_body(&harmless).is_ok());
    }

    #[test]
    fn writes_have_conditions() {
        let version = Version::new(Stamp::new(7, 1), 2);
        let (ours, never) = (Condition::Version(version), Condition::Version(NO_VERSION));
        for (name, value, expected) in [
            ("if-match", "*", Condition::Present),
            ("if-match", " \"7.1.0000000000000002\" ", ours),
            ("if-match", "W/\"7.1.0000000000000002\"", never.clone()),
            ("if-match", "\"33a64df5\"", never),
            ("if-none-match", "*", Condition::Absent),
        ] {
            let condition = of_write(&with(&[(name, value)]));
            assert_eq!(condition.ok(), Some(expected), "{name}: {value}");
        }
    }

    #[test]
    fn reads_compare_entity_tags() {
        let tag = HeaderValue::from_static("\"1\"");
        for (name, value, expected) in [
            ("if-none-match", "\"1\"", Some(304)),
            ("if-none-match", "\"0\", W/\"1\"", Some(304)),
            ("if-none-match", "*", Some(304)),
            ("if-none-match", "\"0\"", None),
            ("if-match", "\"0\"", Some(412)),
            ("if-match", "W/\"1\"", Some(412)),
            ("if-match", "\"1\"", None),
            ("if-match", "*", None),
            ("if-modified-since", "Sat, 29 Oct 2094 19:43:31 GMT", None),
        ] {
            let failed = failed_read(&with(&[(name, value)]), &tag);
            assert_eq!(failed.map(|it| it.as_u16()), expected, "{name}: {value}");
        }
    }

    #[test]
    fn a_tag_is_read_as_it_was_sent_and_in_no_other_form() {
        let sent = Version::new(Stamp::new(1_795_368_091_097, 3), 0x4313_0000_0000_00ab);
        let tag = entity_tag(sent).expect("digits and dots");
        assert_eq!(tag, "\"1795368091097.3.43130000000000ab\"");
        assert_eq!(version_of_tag(tag.to_str().expect("text")), Some(sent));
        for foreign in [
            "1795368091097.3.43130000000000ab",
            "W/\"1795368091097.3.43130000000000ab\"",
            "\"1795368091097.03.43130000000000ab\"",
            "\"1795368091097.3.43130000000000AB\"",
            "\"1795368091097.3.43130000000000ab.1\"",
            "\"1795368091097.3\"",
            "\"abc\"",
            "\"",
            "",
        ] {
            assert_eq!(version_of_tag(foreign), None, "{foreign}");
        }
    }
}
