//! Endpoints for monitoring: health probes, metrics and the cluster status.
//!
//! `/health` and `/livez` return 200 while the process responds, so that a node without a quorum is not restarted.
//! `/readyz` returns 200 if clients can use the node. With `?copied`, it returns 200 only if the node has also copied
//! all data that it must store, which tells a rolling restart that it can continue with the next node. `/startupz`
//! returns 200 after the node has entered the ring, the set of members that store data. It also returns 200 while
//! the node recovers its data, because a restart would only begin that again.

use std::sync::Arc;

use axum::{
    Json,
    extract::{ConnectInfo, Query, State},
    response::{IntoResponse, Response},
};
use http::{HeaderMap, StatusCode, Uri, header};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Caller;
use crate::{
    config::parse_boolean,
    documents::{hide_keys, status_document},
    frontend::{NodeHealth, RequestGuard},
    telemetry::Format,
};

#[derive(Deserialize)]
pub(super) struct ScrapeParameters {
    format: Option<String>,
}

/// `/metrics`: Prometheus text, OpenMetrics or JSON. The header `Accept` or the parameter `format=json` selects the
/// format.
pub(super) async fn metrics(
    State(guard): State<Arc<RequestGuard>>,
    Query(parameters): Query<ScrapeParameters>,
    headers: HeaderMap,
) -> Response {
    let accept = headers
        .get(header::ACCEPT)
        .and_then(|accept| accept.to_str().ok());
    let format = Format::negotiate(accept, parameters.format.as_deref());
    let body = guard.metrics.render(&guard.queries.scrape(), format);
    ([(header::CONTENT_TYPE, format.content_type())], body).into_response()
}

/// `/api/v1/overview`: the cluster status, in the same format as `cluster status -o json`.
///
/// Only operators see hot keys by name: users with the `admin` permission, or local clients if the node requires no
/// authentication. Other clients see the hashes of the keys.
pub(super) async fn overview(
    State(guard): State<Arc<RequestGuard>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
) -> Json<Value> {
    let mut status = guard.queries.status().await;
    if !caller.is_operator() {
        hide_keys(&mut status);
    }
    Json(status_document(&status))
}

pub(super) async fn health(
    State(guard): State<Arc<RequestGuard>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
) -> Json<Value> {
    Json(report(&guard.queries.health(), &caller))
}

pub(super) async fn live() -> &'static str {
    "ok\n"
}

/// `/readyz`.
pub(super) async fn ready(
    State(guard): State<Arc<RequestGuard>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    uri: Uri,
) -> Response {
    let health = guard.queries.health();
    let mut parameters = uri.query().unwrap_or_default().split('&');
    let requires_copies = parameters.any(|it| match it.split_once('=') {
        // An invalid value counts as true, which is the stricter check.
        Some(("copied", switch)) => parse_boolean(switch) != Ok(false),
        Some(_) => false,
        None => it == "copied",
    });
    probe(
        &health,
        health.is_ready() && (health.has_copied || !requires_copies),
        &caller,
    )
}

pub(super) async fn started(
    State(guard): State<Arc<RequestGuard>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
) -> Response {
    let health = guard.queries.health();
    probe(
        &health,
        health.condition.is_started() || health.is_recovering,
        &caller,
    )
}

fn probe(health: &NodeHealth, passes: bool, caller: &Caller) -> Response {
    let status = if passes {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    (status, Json(report(health, caller))).into_response()
}

/// The body of a probe. If the node requires authentication, unauthenticated clients see only `ready`, `copied` and
/// `status`.
fn report(health: &NodeHealth, caller: &Caller) -> Value {
    if caller.access.cluster_state().is_err() {
        return json!({
            "ready": health.is_ready(),
            "copied": health.has_copied,
            "status": health.condition.as_str(),
        });
    }
    json!({
        "ready": health.is_ready(),
        "copied": health.has_copied,
        "status": health.condition.as_str(),
        "reason": health.reason,
        "node": health.node,
        "version": health.version,
        "members_alive": health.members_alive,
        "members_known": health.members_known,
        "ring_hash": health.ring_hash_text(),
        "entries": health.entries,
        "uptime_seconds": health.uptime_seconds,
    })
}
