//! HTTP responses for requests that read or change a key.

use std::time::Duration;

use axum::{
    Json,
    response::{IntoResponse, Response},
};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use http_body::Body as _;
use serde_json::json;

use super::conditions;
use crate::{
    collections::flatten,
    coordinator::CommandResult,
    frontend::{ApiError, RequestGuard, fills::Filled, http_status},
    store::Form,
    telemetry::{Api, Op, labels::Label as _},
    update::UnchangedReason,
    version::Version,
};

const VERSION: HeaderName = HeaderName::from_static("x-shardcache-version");
const TTL_SECONDS: HeaderName = HeaderName::from_static("x-shardcache-ttl-seconds");
const DEGRADED: HeaderName = HeaderName::from_static("x-shardcache-degraded");
const STORED: HeaderName = HeaderName::from_static("x-shardcache-stored");
const ELEMENTS: HeaderName = HeaderName::from_static("x-shardcache-elements");
const CURSOR: HeaderName = HeaderName::from_static("x-shardcache-cursor");
const FOUND: HeaderName = HeaderName::from_static("x-shardcache-found");
const FILL_TOKEN: HeaderName = HeaderName::from_static("x-shardcache-fill-token");
const STALE: HeaderName = HeaderName::from_static("x-shardcache-stale");

/// What the body of a read contains.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    String,
    /// A whole collection as JSON.
    Collection,
    /// A page of a collection with `len` elements. The next page begins at `cursor`.
    Page {
        len: usize,
        cursor: u64,
    },
}

/// Response to a read, whose value is the body. `headers` are the request's headers.
pub(super) fn read(read: CommandResult, shape: Shape, headers: &HeaderMap) -> Response {
    let status = http_status(Op::Get, &read);
    let tag = read.version.and_then(conditions::entity_tag);
    let Some(hit) = read.hit else {
        let mut response = super::failure(status, "NOT_FOUND", "no such key");
        describe(&mut response, read.version, read.degraded);
        return response;
    };
    let failed = tag
        .as_ref()
        .and_then(|tag| conditions::failed_read(headers, tag));
    let kind = match (shape, hit.value.form()) {
        (Shape::Collection | Shape::Page { .. }, _) => "application/json",
        (Shape::String, Form::Text) => "text/plain; charset=utf-8",
        (Shape::String, Form::Bytes) => "application/octet-stream",
    };
    let headers = [(header::CONTENT_TYPE, kind)];
    let mut response = match failed {
        None => (status, headers, flatten(hit.value)).into_response(),
        Some(StatusCode::NOT_MODIFIED) => StatusCode::NOT_MODIFIED.into_response(),
        Some(failed) => super::failure(
            failed,
            "FAILED_PRECONDITION",
            "If-Match does not match the version of the value",
        ),
    };
    describe(&mut response, read.version, read.degraded);
    let headers = response.headers_mut();
    if let Shape::Page { len, cursor } = shape {
        headers.insert(ELEMENTS, len.into());
        headers.insert(CURSOR, cursor.into());
    }
    if let Some(tag) = tag {
        headers.insert(header::ETAG, tag);
    }
    // Values are untrusted data from clients. Without this header, a browser might run a value as a page or a script.
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    if let Some(left) = hit.expires_in {
        headers.insert(TTL_SECONDS, whole_seconds(left).into());
    }
    response
}

/// Response to a read that fills its miss.
pub(super) fn filled(filled: Filled, shape: Shape, headers: &HeaderMap) -> Response {
    let mut response = read(filled.read, shape, headers);
    let headers = response.headers_mut();
    headers.insert(STALE, boolean(filled.is_stale));
    headers.extend(filled.token.map(|it| (FILL_TOKEN, it.get().into())));
    response
}

/// Response to a `PUT` or `POST`.
pub(super) fn stored(written: &CommandResult) -> Response {
    write(written, true)
}

/// Response to a delete.
pub(super) fn removed(removed: &CommandResult) -> Response {
    let mut response = write(removed, false);
    response.headers_mut().insert(FOUND, boolean(removed.found));
    response
}

fn write(done: &CommandResult, leaves_value: bool) -> Response {
    let status = http_status(Op::Set, done);
    let updated = done.updated.as_deref().cloned().unwrap_or_default();
    let mut response = match (updated.unmet, updated.number) {
        (Some(unmet), _) => unchanged(status, unmet, done.found),
        (None, Some(number)) => (status, number.to_string()).into_response(),
        (None, None) => status.into_response(),
    };
    describe(&mut response, done.version, done.degraded);
    let headers = response.headers_mut();
    headers.insert(STORED, u64::from(done.stored).into());
    let has_value = match updated.unmet {
        None => leaves_value,
        Some(_) => done.found,
    };
    if let Some(tag) = done
        .version
        .filter(|_| has_value)
        .and_then(conditions::entity_tag)
    {
        headers.insert(header::ETAG, tag);
    }
    if let Some(left) = updated.expires_in {
        headers.insert(TTL_SECONDS, whole_seconds(left).into());
    }
    response
}

/// Response to an update that was not applied.
fn unchanged(status: StatusCode, unmet: UnchangedReason, is_found: bool) -> Response {
    let detail = if is_found {
        ""
    } else {
        ": the key has no value"
    };
    let message = format!("{unmet}{detail}; nothing was changed");
    failed(status, "FAILED_PRECONDITION", unmet.reason(), &message)
}

pub(super) fn refused(error: &ApiError) -> Response {
    let statuses = error.statuses();
    let (code, message) = (statuses.label.as_str(), error.to_string());
    let mut response = failed(statuses.http, code, statuses.reason, &message);
    if response.status() == StatusCode::UNAUTHORIZED {
        let schemes = HeaderValue::from_static("Basic realm=\"shard-cache\", Bearer");
        response
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, schemes);
    }
    if let Some(pause) = error.retry_after() {
        // The header `Retry-After` is in whole seconds.
        response
            .headers_mut()
            .insert(header::RETRY_AFTER, whole_seconds(pause).into());
    }
    response
}

/// An error response. `reason` is a stable identifier for programs.
fn failed(status: StatusCode, code: &str, reason: &str, message: &str) -> Response {
    let error = json!({ "code": code, "reason": reason, "message": message });
    (status, Json(json!({ "error": error }))).into_response()
}

fn describe(response: &mut Response, version: Option<Version>, degraded: bool) {
    let headers = response.headers_mut();
    headers.insert(DEGRADED, boolean(degraded));
    let text =
        version.and_then(|version| HeaderValue::try_from(conditions::version_text(version)).ok());
    if let Some(text) = text {
        headers.insert(VERSION, text);
    }
}

/// Rounds up, so that a value that has not expired never shows 0.
const fn whole_seconds(duration: Duration) -> u64 {
    duration
        .as_secs()
        .saturating_add((duration.subsec_nanos() > 0) as u64)
}

const fn boolean(value: bool) -> HeaderValue {
    HeaderValue::from_static(if value { "true" } else { "false" })
}

/// Adds the size of a response to the metrics.
pub(super) fn counted(guard: &RequestGuard, response: Response) -> Response {
    if let Some(bytes) = response.body().size_hint().exact() {
        guard.metrics.response_bytes.get(Api::Http).inc_by(bytes);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{coordinator::UpdateReply, version::Stamp};

    #[test]
    fn seconds_are_rounded_up() {
        assert_eq!(whole_seconds(Duration::from_millis(1)), 1);
        assert_eq!(whole_seconds(Duration::from_secs(60)), 60);
    }

    #[test]
    fn a_write_returns_the_entity_tag_of_the_stored_value() {
        let of = |unmet, found| {
            let updated = UpdateReply {
                unmet,
                ..UpdateReply::default()
            };
            CommandResult {
                found,
                version: Some(Version::new(Stamp::new(1, 2), 3)),
                updated: Some(Box::new(updated)),
                ..CommandResult::default()
            }
        };
        let unmet = Some(UnchangedReason::Condition);
        for (response, status, has_tag) in [
            (stored(&of(None, false)), 204, true),
            (stored(&of(unmet, true)), 412, true),
            (stored(&of(unmet, false)), 412, false),
            (removed(&of(None, true)), 204, false),
            (removed(&of(unmet, true)), 412, true),
        ] {
            let tag = response.headers().get(header::ETAG);
            assert_eq!(response.status(), status);
            assert_eq!(tag.is_some(), has_tag, "{response:?}");
            assert!(tag.is_none_or(|tag| tag == "\"1.2.0000000000000003\""));
        }
    }
}
