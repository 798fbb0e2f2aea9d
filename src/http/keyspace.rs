//! `GET /v1/keys` lists keys in pages, and `DELETE /v1/keys` removes those with a prefix. `POST /v1/flush` removes all keys
//! of database 0.

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    extract::{ConnectInfo, State},
    response::{IntoResponse, Response},
};
use http::{HeaderMap, StatusCode, Uri};
use serde::Deserialize;
use serde_json::json;

use super::{
    Caller,
    parameters::{parse_query, read},
    responses,
};
use crate::{
    config::parse_timeout,
    frontend::{Invalid, RequestGuard, ScanParameters},
    key::Database,
    telemetry::{Api, Op},
};

/// The parameters of the URL, before parsing.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    prefix: Option<String>,
    cursor: Option<String>,
    limit: Option<String>,
    timeout: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FlushParameters {
    timeout: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DeleteParameters {
    #[serde(default)]
    prefix: String,
    timeout: Option<String>,
}

pub(super) async fn delete_prefix(
    State(guard): State<Arc<RequestGuard>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let (prefix, timeout) = match parse_query(&uri) {
        Ok(DeleteParameters { prefix, timeout }) => {
            (prefix, read("timeout", timeout, parse_timeout))
        }
        Err(invalid) => (String::new(), Err(invalid)),
    };
    let context = guard.context(
        Api::Http,
        caller.access,
        "DELETE /v1/keys",
        Op::Delete,
        &headers,
        timeout,
    );
    let response = match guard.delete_prefix(context, prefix.into()).await {
        Ok(deleted) => Json(json!({ "deleted": deleted })).into_response(),
        Err(error) => responses::refused(&error),
    };
    responses::counted(&guard, response)
}

pub(super) async fn list(
    State(guard): State<Arc<RequestGuard>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let (parameters, timeout) = match page_of(&uri) {
        Ok((parameters, timeout)) => (parameters, Ok(timeout)),
        // The error is passed to `scan`, which returns it, so that the invalid request is counted in the metrics.
        Err(invalid) => (ScanParameters::default(), Err(invalid)),
    };
    let context = guard.context(
        Api::Http,
        caller.access,
        "GET /v1/keys",
        Op::Scan,
        &headers,
        timeout,
    );
    let response = match guard.scan(context, parameters).await {
        // The cursor is a string, because many JSON parsers lose precision above 2^53.
        Ok(page) => Json(json!({
            "keys": page.keys,
            "next_cursor": page.next_cursor.map(|next| next.to_string()),
            "binary_keys": page.binary_keys,
        }))
        .into_response(),
        Err(error) => responses::refused(&error),
    };
    responses::counted(&guard, response)
}

pub(super) async fn flush(
    State(guard): State<Arc<RequestGuard>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let timeout = flush_timeout(&uri);
    let context = guard.context(
        Api::Http,
        caller.access,
        "POST /v1/flush",
        Op::Flush,
        &headers,
        timeout,
    );
    let response = match guard.flush(context).await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(error) => responses::refused(&error),
    };
    responses::counted(&guard, response)
}

fn page_of(uri: &Uri) -> Result<(ScanParameters, Option<Duration>), Invalid> {
    let Parameters {
        prefix,
        cursor,
        limit,
        timeout,
    } = parse_query(uri)?;
    let parameters = ScanParameters {
        database: Database::DEFAULT,
        prefix: prefix.unwrap_or_default().into(),
        cursor: read("cursor", cursor, |cursor| {
            let error = |_| "expected the next_cursor of a previous page".to_owned();
            cursor.parse().map_err(error)
        })?
        .unwrap_or_default(),
        limit: read("limit", limit, |limit| {
            limit
                .parse()
                .map_err(|_| "expected a number of keys".to_owned())
        })?
        .unwrap_or_default(),
    };
    Ok((parameters, read("timeout", timeout, parse_timeout)?))
}

fn flush_timeout(uri: &Uri) -> Result<Option<Duration>, Invalid> {
    let FlushParameters { timeout } = parse_query(uri)?;
    read("timeout", timeout, parse_timeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scan_parameters_are_parsed_and_invalid_ones_are_rejected() {
        let of = |query: &str| {
            let uri = format!("/v1/keys{query}").parse().unwrap();
            page_of(&uri).map(|(page, _)| (page.prefix, page.cursor, page.limit))
        };
        assert_eq!(of(""), Ok(("".into(), 0, 0)));
        let parameters = "?prefix=user%3A&cursor=18446744073709551615&limit=7&timeout=1s";
        assert_eq!(of(parameters), Ok(("user:".into(), u64::MAX, 7)));
        for (query, field) in [
            ("?cursor=-1", "cursor"),
            ("?limit=all", "limit"),
            ("?timeout=soon", "timeout"),
            ("?prefx=a", "parameters"),
        ] {
            assert_eq!(of(query).unwrap_err().field(), field, "{query}");
        }
    }
}
