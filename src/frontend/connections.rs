//! Accepts the connections of all ports, assigns them to threads, and closes them when a port stops.

use std::{error::Error, io, net::IpAddr, os::fd::AsFd as _, pin::pin, sync::Arc, time::Duration};

use bytes::BytesMut;
use http_body::Body;
use hyper::{
    body::Incoming as Message, rt::bounds::Http2ServerConnExec, server::conn::http2,
    service::HttpService,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpSocket, TcpStream},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::idle::{Entry, OpenConnections};
use crate::{
    clock::BoxFuture,
    security::Stream,
    telemetry::LogLimiter,
    workers::{IoThreads, PollOnWake},
};

/// Pause after a failed `accept`. The usual cause is a lack of file descriptors. Closing idle connections frees some.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// Serves connections of the client port that do not use HTTP/2.
pub trait OtherProtocol: Send + Sync + 'static {
    /// Serves a connection until it ends. `first` holds the bytes that were already read. After `closing` is cancelled,
    /// requests in progress are still finished.
    fn serve(
        &self,
        stream: Stream,
        entry: Entry,
        first: BytesMut,
        closing: CancellationToken,
    ) -> BoxFuture<()>;
}

/// Accepts connections until `stop` completes, and serves each with `serve` on an I/O thread.
///
/// Then signals all connections to finish, and waits until they have ended. `name` is the name of the connections'
/// tasks.
pub(crate) async fn accept<F>(
    listener: TcpListener,
    open: &OpenConnections,
    io_threads: &IoThreads,
    name: &'static str,
    stop: impl Future<Output = ()>,
    serve: impl Fn(AcceptedConnection, CancellationToken) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let (closing, tasks) = (CancellationToken::new(), TaskTracker::new());
    let log_limiter = LogLimiter::default();
    if let Err(error) = keep_alive(&listener) {
        tracing::debug!(%error, "cannot enable TCP keepalive");
    }
    let mut stop = pin!(stop);
    loop {
        let (stream, from) = tokio::select! {
            biased;
            () = &mut stop => break,
            stream = next(&listener, open, &log_limiter) => stream,
        };
        let stream = stream.into_std();
        let end = closing.child_token();
        let entry = open.register(from, end.clone());
        let connection = Arc::clone(&entry.connection);
        // Each enclosing future would hold two copies of an unboxed one.
        let served = Box::pin(serve(AcceptedConnection { stream, entry }, end));
        let served = async move {
            tokio::select! {
                biased;
                () = served => {}
                () = PollOnWake::new(connection.overdue()) => {}
            }
        };
        io_threads.spawn(name, tasks.track_future(served));
    }
    drop(listener);
    closing.cancel();
    tasks.close();
    tasks.wait().await;
}

/// Enables TCP keepalive for the connections of a listener. It detects lost clients whose connections have no idle
/// timeout, such as subscribers.
fn keep_alive(listener: &TcpListener) -> io::Result<()> {
    let socket = listener.as_fd().try_clone_to_owned()?;
    TcpSocket::from_std_stream(socket.into()).set_keepalive(true)
}

/// Accepts the next connection, with `TCP_NODELAY`, and returns it with its remote address. If `accept` fails, closes
/// idle connections and retries. Cancel-safe.
async fn next(
    listener: &TcpListener,
    open: &OpenConnections,
    log_limiter: &LogLimiter,
) -> (TcpStream, IpAddr) {
    loop {
        match listener.accept().await {
            Ok((connection, from)) => {
                if let Err(error) = connection.set_nodelay(true) {
                    tracing::debug!(%error, "cannot set TCP_NODELAY on an accepted connection");
                }
                return (connection, from.ip().to_canonical());
            }
            Err(error) => {
                if let Some(suppressed) = log_limiter.due(open.clock().monotonic()) {
                    tracing::warn!(%error, suppressed, "failed to accept a connection");
                }
                open.make_room();
                open.clock().sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// An accepted connection that is not yet registered with a thread's runtime.
pub(crate) struct AcceptedConnection {
    stream: io::Result<std::net::TcpStream>,
    entry: Entry,
}

impl AcceptedConnection {
    /// Registers the connection with the current runtime. Returns `None` if the connection is already lost. The
    /// connection counts as open until the returned [`Entry`] is dropped.
    pub(crate) fn into_stream(self) -> Option<(TcpStream, Entry)> {
        let stream = self.stream.and_then(TcpStream::from_std);
        let stream =
            stream.inspect_err(|error| tracing::debug!(%error, "lost an accepted connection"));
        Some((stream.ok()?, self.entry))
    }
}

/// Serves HTTP/2 on a connection. After `closing` is cancelled, requests in progress are still finished.
pub(crate) async fn serve_http2<S, B, E>(
    http2: http2::Builder<E>,
    socket: impl AsyncRead + AsyncWrite + Unpin,
    service: S,
    closing: CancellationToken,
) where
    S: HttpService<Message, ResBody = B>,
    S::Future: Send + 'static,
    S::Error: Into<Box<dyn Error + Send + Sync>>,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
    E: Http2ServerConnExec<S::Future, B>,
{
    let mut served = pin!(http2.serve_connection(TokioIo::new(socket), service));
    let ended = tokio::select! {
        biased;
        ended = &mut served => ended,
        () = PollOnWake::new(closing.cancelled()) => {
            served.as_mut().graceful_shutdown();
            served.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP/2 connection ended with an error");
    }
}

/// The HTTP/2 settings that the client port and the peer port share. `calls` is the executor for the requests.
pub(crate) fn http2<E: Clone>(calls: E) -> http2::Builder<E> {
    let mut http2 = http2::Builder::new(calls);
    http2
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .max_concurrent_streams(None)
        // hyper counts the streams that the node has reset because of an error, over the whole life of a connection. A
        // limit on this count would eventually close a long-lived connection whose client sometimes exceeds the limit
        // on concurrent streams, because the node resets the excess streams.
        .max_local_error_reset_streams(None);
    http2
}
