//! The client port: its services, its HTTP/2 settings, and the detection of other protocols.

use std::{sync::Arc, time::Duration};

use bytes::BytesMut;
use hyper::{server::conn::http2, service::service_fn};

use tokio::{io::AsyncReadExt as _, net::TcpListener};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected as _;

use super::{
    cache::CacheApi,
    health::{Health, Readiness},
    large_responses::CallExecutor,
    receive::Caller,
    recovery::Recovery,
    reflection::Reflected,
    router::Router,
    services::{OTHER_SERVICES, WITHOUT_REFLECTION},
};
use crate::{
    frontend::{
        admin::AdminActions,
        connections::{self, AcceptedConnection, OtherProtocol, accept, serve_http2},
        idle::Entry,
        request_guard::RequestGuard,
        socket::Socket,
        transit::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES},
    },
    security::Stream,
    workers::IoThreads,
};

/// Buffer size for the first bytes of a connection, which identify its protocol.
const FIRST_BYTES: usize = 4 * 1024;
/// Most concurrent requests of a connection.
const STREAMS_PER_CONNECTION_MAX: u32 = 1024;
/// Maximum size of the headers of a request, in bytes. The HTTP/2 library rejects larger requests.
///
/// This limit is far above the node's own limit on gRPC metadata (`METADATA_BYTES_MAX`), so that a call between the two
/// limits receives a gRPC status that explains the error.
const HEADER_LIST_BYTES_MAX: u32 = 1024 * 1024;
/// Maximum number of streams that a client may open and reset before the node has processed them. It protects against
/// rapid reset attacks. It is high enough that a client that cancels its requests while the node is paused keeps its
/// connection.
const PENDING_RESETS_MAX: usize = STREAMS_PER_CONNECTION_MAX as usize;
/// Interval of keepalive pings. A connection that does not answer one within [`KEEPALIVE_TIMEOUT`] is closed.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// A request message must arrive within `server.limits.max_request_timeout` plus this time.
const MESSAGE_READ_GRACE: Duration = Duration::from_secs(1);

/// Start of the HTTP/2 connection preface. No Redis command starts like this.
const HTTP2: &[u8] = b"PRI * HTTP/2.0";

/// Whether the client port offers gRPC reflection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reflection {
    On,
    Off,
}

/// Builds the services of the client port. The caller must run [`Readiness::follow`] to keep health checks current.
#[must_use]
pub fn router(
    guard: Arc<RequestGuard>,
    admin: Arc<dyn AdminActions>,
    reflection: Reflection,
) -> (Arc<Router>, Readiness) {
    let (other_services, reflected) = match reflection {
        Reflection::On => {
            let reflected = Reflected::new().expect("the descriptors are compiled in");
            (OTHER_SERVICES, Some(reflected))
        }
        Reflection::Off => (&OTHER_SERVICES[..WITHOUT_REFLECTION], None),
    };
    let queries = Arc::clone(&guard.queries);
    let readiness = Readiness::new(move || queries.health().is_ready());
    let health = Health {
        readiness: readiness.clone(),
        other_services,
    };
    let message_timeout = guard.limits.max_request_timeout + MESSAGE_READ_GRACE;
    let router = Router {
        admin,
        health,
        reflected,
        api: CacheApi::new(guard),
        message_timeout,
        recovery: Recovery::default(),
    };
    (Arc::new(router), readiness)
}

/// Reads enough of a connection to identify its protocol. Returns the bytes, and whether they start HTTP/2. `None` if
/// the connection has ended.
async fn first_bytes(stream: &mut Stream, entry: &Entry) -> Option<(BytesMut, bool)> {
    let mut first = BytesMut::with_capacity(FIRST_BYTES);
    loop {
        let read = stream.read_buf(&mut first).await;
        if read.ok()? == 0 {
            return None;
        }
        entry.connection.note_bytes();
        let common = first.len().min(HTTP2.len());
        if first[..common] != HTTP2[..common] {
            return Some((first, false));
        }
        if common == HTTP2.len() {
            return Some((first, true));
        }
    }
}

/// Serves `router` to HTTP/2 connections and `other` to the rest, until `stop` completes. Then finishes the requests in
/// progress.
pub async fn serve(
    listener: TcpListener,
    router: Arc<Router>,
    other: Arc<dyn OtherProtocol>,
    io_threads: IoThreads,
    stop: impl Future<Output = ()>,
) {
    let open = router.api.guard().connections.clone();
    let serve = |connection: AcceptedConnection, closing: CancellationToken| {
        let (router, other) = (Arc::clone(&router), Arc::clone(&other));
        async move {
            let Some((connection, entry)) = connection.into_stream() else {
                return;
            };
            let from = connection.connect_info();
            let Some(mut connection) = router.api.guard().accept_stream(connection).await else {
                return;
            };
            let Some((first, is_http2)) = first_bytes(&mut connection, &entry).await else {
                return;
            };
            if !is_http2 {
                other.serve(connection, entry, first, closing).await;
                return;
            }
            let local = from.local_addr();
            let caller = Arc::new(Caller {
                origin: crate::frontend::Origin::new(
                    crate::telemetry::Api::Grpc,
                    from.remote_addr(),
                ),
                from,
                is_certified: connection.is_certified(),
                transit: router.api.guard().transit.for_connection(),
                clock: Arc::clone(&router.api.guard().clock),
            });
            let open = Arc::clone(&entry.connection);
            let service = service_fn(|request| {
                open.note_request();
                if open.should_reconnect(&request, local) {
                    closing.cancel();
                }
                router.dispatch(&caller, request)
            });
            let socket = Socket {
                stream: connection,
                entry,
                first,
                is_write_vectored: false,
            };
            let http2 = http2(CallExecutor(Arc::clone(&caller)));
            serve_http2(http2, socket, service, closing.clone()).await;
        }
    };
    accept(
        listener,
        &open,
        &io_threads,
        "client connection",
        stop,
        serve,
    )
    .await;
}

fn http2(calls: CallExecutor) -> http2::Builder<CallExecutor> {
    let mut http2 = connections::http2(calls);
    http2
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .max_header_list_size(HEADER_LIST_BYTES_MAX)
        .max_pending_accept_reset_streams(PENDING_RESETS_MAX);
    http2
}
