//! The web console: its files from `src/console/`, and the routes that its page calls.

mod keys;

use std::sync::Arc;

use axum::{
    Json, Router,
    extract::{ConnectInfo, State},
    response::{IntoResponse, Response},
    routing::{any, get, post},
};
use http::{HeaderMap, Method, StatusCode, Uri, header, request::Parts};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Caller,
    browser::{CONSOLE_HEADER, accepts_html},
    failure,
    parameters::parse_query,
    responses, unknown_path,
};
use crate::{
    config,
    documents::{hide_keys, history::HistoryDocument, usage::usage_document},
    frontend::{AdminActions, AdminError, ApiError, Invalid, RequestGuard},
    security::{Access, Denied},
};

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const SESSION_PATH: &str = "/api/v1/console/session";

/// The path and the text of each of these files.
macro_rules! files {
    ($($name:literal),+) => {
        &[$((concat!("/console/", $name), include_str!(concat!("../console/", $name)))),+]
    };
}

const PAGE: &str = include_str!("../console/index.html");
#[rustfmt::skip]
const FILES: &[(&str, &str)] = files![
    "icon.svg", "style.css", "api.js", "app.js", "chart.js", "dom.js", "events.js", "format.js", "history.js",
    "keys.js", "lookup.js", "nodes.js", "overview.js", "route.js", "usage.js"
];

#[derive(Clone)]
pub struct Console {
    pub mode: config::Console,
    pub guard: Arc<RequestGuard>,
    pub admin: Arc<dyn AdminActions>,
}

/// Why a request of the console failed.
#[derive(Debug, thiserror::Error)]
enum ConsoleError {
    #[error("the console of this node changes nothing: server.http.console is read-only")]
    ReadOnly,
    #[error("this request needs the header {CONSOLE_HEADER}, with any value")]
    NoHeader,
    #[error("without configured users, only a browser on the node's machine may drain a node")]
    NotLocal,
    #[error(transparent)]
    Admin(#[from] AdminError),
    #[error(transparent)]
    Api(#[from] ApiError),
}

impl From<Invalid> for ConsoleError {
    fn from(invalid: Invalid) -> Self {
        Self::Api(invalid.into())
    }
}

impl IntoResponse for ConsoleError {
    fn into_response(self) -> Response {
        let (status, code) = match &self {
            Self::Api(error) => return responses::refused(error),
            Self::ReadOnly | Self::NoHeader | Self::NotLocal => {
                (StatusCode::FORBIDDEN, "PERMISSION_DENIED")
            }
            Self::Admin(AdminError::NoMember { .. }) => (StatusCode::NOT_FOUND, "NOT_FOUND"),
            Self::Admin(AdminError::NotConfirmed { .. }) => (StatusCode::BAD_GATEWAY, "UNKNOWN"),
            Self::Admin(_) => (StatusCode::CONFLICT, "FAILED_PRECONDITION"),
        };
        failure(status, code, &self.to_string())
    }
}

impl Console {
    /// Whether a request needs no token, because the page makes it before it can ask for one.
    pub(super) fn is_public(&self, request: &Parts) -> bool {
        let path = request.uri.path();
        self.mode != config::Console::Off
            && match path {
                "/" => wants_page(&request.method, &request.headers),
                _ => path == SESSION_PATH || FILES.iter().any(|(file, _)| *file == path),
            }
    }

    /// Checks whether the client may change keys.
    fn may_change(&self, caller: &Caller) -> Result<(), ConsoleError> {
        if self.mode == config::Console::ReadOnly {
            return Err(ConsoleError::ReadOnly);
        }
        Ok(caller.access.all_keys().map_err(ApiError::from)?)
    }

    fn may_drain(&self, caller: &Caller) -> Result<(), ConsoleError> {
        self.may_change(caller)?;
        caller
            .is_operator()
            .then_some(())
            .ok_or(ConsoleError::NotLocal)
    }

    /// Checks a request that changes something. `allowed` is the result of the check of its permission.
    fn admit_change(
        &self,
        allowed: Result<(), ConsoleError>,
        headers: &HeaderMap,
    ) -> Result<(), ConsoleError> {
        match allowed {
            Err(ConsoleError::Api(ApiError::Denied(denied))) => {
                Err(self.guard.refused(denied).into())
            }
            Ok(()) if !headers.contains_key(CONSOLE_HEADER) => Err(ConsoleError::NoHeader),
            allowed => allowed,
        }
    }
}

pub(super) fn routes(console: Console) -> Router {
    if console.mode == config::Console::Off {
        return Router::new();
    }
    let key = get(keys::look_up)
        .put(keys::set)
        .patch(keys::touch)
        .delete(keys::delete);
    let router = FILES.iter().fold(Router::new(), |router, (path, text)| {
        router.route(path, get(async || file(path, text)))
    });
    router
        .route("/", any(page))
        .route("/api/v1/history", get(history))
        .route("/api/v1/usage", get(usage))
        .route(SESSION_PATH, get(session))
        .route("/api/v1/console/drain", post(drain))
        .route("/api/v1/console/key", key)
        .route(
            "/api/v1/console/keys",
            get(keys::list).delete(keys::delete_page),
        )
        .with_state(console)
}

fn wants_page(method: &Method, headers: &HeaderMap) -> bool {
    (method == Method::GET || method == Method::HEAD) && accepts_html(headers)
}

async fn page(method: Method, uri: Uri, headers: HeaderMap) -> Response {
    match wants_page(&method, &headers) {
        true => file("index.html", PAGE),
        false => unknown_path(method, uri, headers).await,
    }
}

fn file(name: &str, text: &'static str) -> Response {
    let kind = match name.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/html; charset=utf-8",
    };
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    (headers, text).into_response()
}

/// Who the client is. Each `*_denied` says why the client may not do that, and is null if it may.
async fn session(
    State(console): State<Console>,
    ConnectInfo(caller): ConnectInfo<Caller>,
) -> Json<Value> {
    let needs_token = matches!(
        caller.access,
        Access::Unauthenticated(Denied::NoToken | Denied::WrongToken)
    );
    Json(json!({
        "user": caller.access.user_name(),
        "needs_token": needs_token,
        "look_denied": caller.access.history().err().map(|it| it.to_string()),
        "usage_denied": caller.access.all_keys().err().map(|it| it.to_string()),
        "change_denied": console.may_change(&caller).err().map(|it| it.to_string()),
        "drain_denied": console.may_drain(&caller).err().map(|it| it.to_string()),
    }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HistoryParameters {
    #[serde(default)]
    from: u64,
}

async fn history(
    State(console): State<Console>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    uri: Uri,
) -> Result<Response, ConsoleError> {
    let guard = &console.guard;
    caller.access.history().map_err(|it| guard.refused(it))?;
    let HistoryParameters { from } = parse_query(&uri)?;
    let mut history = Arc::clone(&guard.queries).history(from).await;
    if !caller.is_operator() {
        history.status.iter_mut().for_each(hide_keys);
    }
    Ok(Json(HistoryDocument::of(&history)).into_response())
}

async fn usage(
    State(console): State<Console>,
    ConnectInfo(caller): ConnectInfo<Caller>,
) -> Result<Json<Value>, ConsoleError> {
    let guard = &console.guard;
    caller.access.all_keys().map_err(|it| guard.refused(it))?;
    Ok(Json(usage_document(
        &Arc::clone(&guard.queries).usage().await,
    )))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DrainParameters {
    node: String,
}

async fn drain(
    State(console): State<Console>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<StatusCode, ConsoleError> {
    console.admit_change(console.may_drain(&caller), &headers)?;
    let DrainParameters { node } = parse_query(&uri)?;
    console.admin.drain_member(&node).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::{Compression, write::GzEncoder};

    use super::*;

    #[test]
    fn the_files_have_at_most_60_kb_when_compressed() {
        let compressed = |text: &str| {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
            encoder.write_all(text.as_bytes()).unwrap();
            encoder.finish().unwrap().len()
        };
        let bytes: usize = FILES.iter().map(|(_, text)| compressed(text)).sum();
        assert!(bytes + compressed(PAGE) <= 60_000, "{bytes}");
    }
}
