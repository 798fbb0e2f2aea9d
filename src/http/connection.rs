//! Connections of the HTTP port: authentication, common headers, and graceful shutdown.
//!
//! The port supports HTTP/1.1, and HTTP/2 with prior knowledge. A client may close its sending side after a request.
//!
//! While the node drains (shuts down gracefully), every HTTP/1.1 response has `Connection: close`, so that the client
//! reconnects to another node. After the notice period (`node.drain_notice`), the node closes idle connections, except
//! those on which the client has not sent a request yet. The node accepts new connections until the process ends, for
//! example for health probes.

use std::{
    convert::Infallible, future::poll_fn, net::SocketAddr, pin::pin, sync::Arc, time::Duration,
};

use axum::{
    Router,
    body::Body,
    extract::{ConnectInfo, Request},
    response::Response,
};
use http::{HeaderValue, StatusCode, Version, header, request::Parts};
use http_body::Body as _;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tower_service::Service as _;

use super::{
    Console, Debugging, browser, failure,
    header_timer::{HEADER_TIMEOUT, HeaderTimer},
    responses, router,
    socket::Socket,
    unread::BodyTracker,
};
use crate::{
    frontend::{
        AcceptedConnection, ApiError, OpenConnection, Origin, RequestGuard, accept, is_local,
        transit::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES},
    },
    security::{Access, Denied, Stream},
    telemetry::{AccessDenial, ConnectionEnd},
    workers::IoThreads,
};

/// How long a client may take to read the last response and close the connection.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");
const CLOSE: HeaderValue = HeaderValue::from_static("close");

/// State that all connections of the port share.
pub struct Port {
    router: Router,
    console: Console,
    guard: Arc<RequestGuard>,
    leaving: CancellationToken,
    notice_over: CancellationToken,
}

/// The client that has sent a request.
#[derive(Clone)]
pub(super) struct Caller {
    /// Whether the client is on the node's machine, and has used neither a proxy nor a foreign host name.
    is_local: bool,
    pub(super) access: Access,
    /// The connection, to detect that the client has closed it. `None` for HTTP/2, where a client cancels a request by
    /// resetting its stream.
    socket: Option<Socket>,
    pub(super) origin: Arc<Origin>,
}

impl Caller {
    /// Whether the client is an operator: a user with the `admin` permission, or a local client if the node does not
    /// require authentication.
    pub(super) fn is_operator(&self) -> bool {
        self.access.is_operator(self.is_local)
    }

    /// Completes when the client no longer waits for the response. Use it to cancel expensive work.
    ///
    /// A client that has closed only its sending side also counts as disconnected, because the node cannot distinguish
    /// the two.
    pub(super) async fn disconnected(&self) {
        match &self.socket {
            Some(socket) => socket.peer_closed().await,
            None => std::future::pending().await,
        }
    }
}

struct Connection {
    port: Arc<Port>,
    address: SocketAddr,
    origin: Arc<Origin>,
    is_certified: bool,
    /// Whether the port listens on a loopback address, and the connection has no TLS. With TLS, a browser itself checks
    /// the host name against the certificate.
    checks_host: bool,
    socket: Socket,
    open: Arc<OpenConnection>,
    unread: Arc<BodyTracker>,
}

impl Port {
    /// Creates the shared state of the port.
    ///
    /// `guard` admits and executes the requests. `debugging` serves `/debug/pprof`. `leaving` is cancelled when the
    /// node starts to drain, and `notice_over` when the notice period has ended.
    #[must_use]
    pub fn new(
        guard: &Arc<RequestGuard>,
        debugging: Debugging,
        console: Console,
        leaving: CancellationToken,
        notice_over: CancellationToken,
    ) -> Self {
        Self {
            router: router(Arc::clone(guard), debugging, console.clone()),
            console,
            guard: Arc::clone(guard),
            leaving,
            notice_over,
        }
    }
}

/// Serves the port until `stop` completes. Then finishes the requests in progress.
pub async fn serve(
    listener: TcpListener,
    port: Arc<Port>,
    io_threads: IoThreads,
    stop: impl Future<Output = ()>,
) {
    let is_loopback = listener.local_addr().is_ok_and(is_local);
    let serve =
        |connection, closing| serve_connection(Arc::clone(&port), is_loopback, connection, closing);
    accept(
        listener,
        &port.guard.connections,
        &io_threads,
        "HTTP connection",
        stop,
        serve,
    )
    .await;
}

async fn serve_connection(
    port: Arc<Port>,
    is_loopback: bool,
    accepted: AcceptedConnection,
    closing: CancellationToken,
) {
    let Some((stream, entry)) = accepted.into_stream() else {
        return;
    };
    let Ok(address) = stream.peer_addr() else {
        return;
    };
    let local = stream.local_addr().ok();
    let Some(stream) = port.guard.accept_stream(stream).await else {
        return;
    };
    let open = Arc::clone(&entry.connection);
    let (transit, clock) = (port.guard.transit.clone(), Arc::clone(&port.guard.clock));
    let connection = Arc::new(Connection {
        unread: BodyTracker::new(Arc::clone(&clock)),
        port,
        address,
        origin: Arc::new(Origin::new(crate::telemetry::Api::Http, Some(address))),
        is_certified: stream.is_certified(),
        checks_host: is_loopback && matches!(stream, Stream::Plain(_)),
        socket: Socket::new(stream, Arc::clone(&open), transit, clock),
        open,
    });
    connection.serve(&closing.child_token(), local).await;
    tokio::select! {
        biased;
        () = connection.socket.close() => {}
        () = closing.cancelled() => {}
        () = connection.port.guard.clock.sleep(LAST_RESPONSE_TIMEOUT) => {}
    }
}

fn is_probe(request: &Parts) -> bool {
    matches!(
        request.uri.path(),
        "/health" | "/livez" | "/readyz" | "/startupz"
    )
}

impl Connection {
    /// Serves requests until the client or the node ends the connection.
    async fn serve(self: &Arc<Self>, closing: &CancellationToken, local: Option<SocketAddr>) {
        let service = service_fn(|request| {
            let is_last = self.open.should_reconnect(&request, local);
            if is_last && request.version() == Version::HTTP_2 {
                closing.cancel();
            }
            Arc::clone(self).respond(request, is_last)
        });
        let mut http = auto::Builder::new(TokioExecutor::new());
        http.http1()
            .half_close(true)
            .timer(HeaderTimer::new(&self.socket, &self.port.guard.clock))
            .header_read_timeout(HEADER_TIMEOUT);
        http.http2()
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        let socket = TokioIo::new(self.socket.clone());
        let mut served = pin!(http.serve_connection(socket, service));
        let mut ending = pin!(self.ending(closing));
        let mut is_ending = false;
        let ended = poll_fn(|context| {
            let mut ended = served.as_mut().poll(context);
            if ended.is_pending() && !is_ending && ending.as_mut().poll(context).is_ready() {
                // Requests that have arrived by now are still served.
                is_ending = true;
                served.as_mut().graceful_shutdown();
                ended = served.as_mut().poll(context);
            }
            if ended.is_pending() {
                self.unread.poll(context);
            }
            ended
        });
        if let Err(error) = ended.await {
            let error = error.downcast::<hyper::Error>();
            if error.as_ref().is_ok_and(|error| error.is_timeout()) {
                let ended = &self.port.guard.metrics.connections_ended;
                ended.get(ConnectionEnd::Header).inc();
            }
            tracing::debug!(?error, "an HTTP connection ended");
        }
    }

    /// Completes when the connection should end. Requests in progress are still finished.
    async fn ending(&self, closing: &CancellationToken) {
        let mut notice_over = pin!(self.port.notice_over.cancelled());
        let mut closing = pin!(closing.cancelled());
        poll_fn(|context| {
            // A connection on which no request has arrived yet stays open, because it may belong to a health probe.
            let may_stay = !self.open.has_sent_request();
            let over = notice_over.as_mut().poll(context);
            if over.is_ready() && !may_stay {
                return over;
            }
            closing.as_mut().poll(context)
        })
        .await;
    }

    /// Authenticates the client, and checks whether it may use this path. Permissions for a key are checked later, when
    /// the key is known.
    fn access(&self, request: &Parts) -> Result<Access, ApiError> {
        let guard = &self.port.guard;
        let access = guard.access(self.is_certified, &request.headers);
        let path = request.uri.path();
        if path.starts_with("/v1/") {
            return access;
        }
        if is_probe(request) || self.port.console.is_public(request) {
            return Ok(access.unwrap_or(Access::Unauthenticated(Denied::WrongToken)));
        }
        let access = access?;
        access
            .cluster_state()
            .map_err(|denied| guard.refused(denied))?;
        Ok(access)
    }

    /// Refuses requests that a page of another site may have made a browser send, and returns the reason. A health
    /// probe under a foreign host name is served, but loses its access to details.
    fn browser_refusal(
        &self,
        request: &Parts,
        access: &mut Result<Access, ApiError>,
    ) -> Option<String> {
        if browser::is_cross_site_change(request) {
            return Some(
                "a page of another site may not change anything (Sec-Fetch-Site is cross-site)"
                    .to_owned(),
            );
        }
        if !self.checks_host || !matches!(access, Ok(Access::Open)) {
            return None;
        }
        let host = browser::foreign_host(request, &self.port.guard.accounts)?;
        *access = Ok(Access::Unauthenticated(Denied::NoToken));
        (!is_probe(request)).then(|| {
            format!(
                "the header Host or Origin names `{host}`, which may be a page of another site: use localhost, or add the name \
                 to security.allowed_hosts"
            )
        })
    }

    async fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
        is_last: bool,
    ) -> Result<Response, Infallible> {
        self.open.note_request();
        let (mut parts, body) = request.into_parts();
        let is_http1 = parts.version <= Version::HTTP_11;
        let mut access = self.access(&parts);
        let refusal = self.browser_refusal(&parts, &mut access);
        let caller = Caller {
            // Requests for keys do not depend on the client's location, so they skip the check.
            is_local: !parts.uri.path().starts_with("/v1/")
                && is_local(self.address)
                && browser::is_direct(&parts),
            access: access
                .as_ref()
                .map_or(Access::Unauthenticated(Denied::NoToken), Access::clone),
            socket: is_http1.then(|| self.socket.clone()),
            origin: Arc::clone(&self.origin),
        };
        parts.extensions.insert(ConnectInfo(caller));
        let body = if is_http1 && !body.is_end_stream() {
            self.unread.track(&parts.headers, body)
        } else {
            Body::new(body)
        };
        let wants_end = parts
            .headers
            .get(header::CONNECTION)
            .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close"));
        let is_browser =
            self.port.guard.accounts.expects_credentials() && browser::is_browser(&parts.headers);
        let request = Request::from_parts(parts, body);
        let mut response = match (refusal, access) {
            (Some(message), _) => {
                self.port
                    .guard
                    .metrics
                    .access_denied
                    .get(AccessDenial::Right)
                    .inc();
                failure(StatusCode::FORBIDDEN, "PERMISSION_DENIED", &message)
            }
            (None, Ok(_)) => self.port.router.clone().call(request).await?,
            (None, Err(error)) => responses::refused(&error),
        };
        let headers = response.headers_mut();
        // With `Basic`, a browser would ask for a password, and then add it to the requests of any page.
        if is_browser && let Some(schemes) = headers.get_mut(header::WWW_AUTHENTICATE) {
            *schemes = HeaderValue::from_static("Bearer");
        }
        // Proxies and browsers must not cache responses, because any value or status can change at any time.
        headers.insert(header::CACHE_CONTROL, NO_STORE);
        let is_last = is_last
            || wants_end
            || self.port.leaving.is_cancelled()
            || self.unread.ends_connection();
        if is_http1 && is_last {
            headers.insert(header::CONNECTION, CLOSE);
            self.unread.discard();
        }
        Ok(response)
    }
}
