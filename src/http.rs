//! The HTTP port: probes, metrics, keys, cluster status and profiles.
//!
//! - `connection`: connections and their authentication; `socket`, `header_timer`: their I/O and timeouts.
//! - `keys`: reads and writes of single keys; `parameters`, `conditions`: parsing of requests, and entity tags;
//!   `responses`: responses.
//! - `upload`: receives values; `unread`: discards request bodies that no handler reads.
//! - `keyspace`: listing, deleting and flushing of many keys.
//! - `probes`: health, metrics and cluster status; `debug`: profiles.
//! - `console`: the web console; `browser`: defences against web pages of other sites.

mod browser;
mod conditions;
mod connection;
mod console;
mod debug;
mod header_timer;
mod keys;
mod keyspace;
mod parameters;
mod probes;
mod responses;
mod socket;
mod unread;
mod upload;

use std::sync::Arc;

use axum::{
    Json, Router,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use http::{HeaderMap, Method, StatusCode, Uri};
use serde_json::json;

use crate::frontend::{
    RequestGuard,
    wrong_ports::{is_grpc, wrong_port},
};

use connection::Caller;
pub use connection::{Port, serve};
pub use console::Console;
pub use debug::Debugging;

/// The routes of the port. Unknown paths and methods return errors as JSON, like all other errors of the port.
fn router(guard: Arc<RequestGuard>, debugging: Debugging, console: Console) -> Router {
    let keys = get(keys::read)
        .put(keys::store)
        .post(keys::store)
        .delete(keys::remove);
    Router::new()
        .route("/health", get(probes::health))
        .route("/livez", get(probes::live))
        .route("/readyz", get(probes::ready))
        .route("/startupz", get(probes::started))
        .route("/metrics", get(probes::metrics))
        .route("/api/v1/overview", get(probes::overview))
        .route(
            "/v1/keys",
            get(keyspace::list).delete(keyspace::delete_prefix),
        )
        .route("/v1/flush", post(keyspace::flush))
        // Keys may contain slashes. The route without a key lets an empty key get a specific error instead of 404.
        .route("/v1/keys/", keys.clone())
        .route("/v1/keys/{*key}", keys)
        .with_state(guard)
        .merge(debug::routes(debugging))
        .merge(console::routes(console))
        .fallback(unknown_path)
        .method_not_allowed_fallback(unknown_method)
}

async fn unknown_path(method: Method, uri: Uri, headers: HeaderMap) -> Response {
    if is_grpc(&headers) {
        return wrong_port("HTTP").into_http();
    }
    if method == Method::OPTIONS && uri.path() == "*" {
        return StatusCode::NO_CONTENT.into_response();
    }
    let message = "no such path: try /v1/keys/KEY, /health or /metrics, or open / in a browser for the console";
    failure(StatusCode::NOT_FOUND, "NOT_FOUND", message)
}

/// Responds to a method that the path does not support. axum adds the header `Allow` with the supported methods.
async fn unknown_method(method: Method) -> Response {
    if method == Method::OPTIONS {
        return StatusCode::NO_CONTENT.into_response();
    }
    failure(
        StatusCode::METHOD_NOT_ALLOWED,
        "METHOD_NOT_ALLOWED",
        &format!("this path does not support {method}: the header Allow names its methods"),
    )
}

/// An error response: `{"error": {"code": ..., "message": ...}}`.
fn failure(status: StatusCode, code: &str, message: &str) -> Response {
    (
        status,
        Json(json!({ "error": { "code": code, "message": message } })),
    )
        .into_response()
}
