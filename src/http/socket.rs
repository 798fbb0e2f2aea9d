//! A connection of the HTTP port. hyper reads and writes it, and other modules of the port have access to it as well.
//!
//! The other modules need access for two reasons. The response to a rejected upload must reach the client before the
//! connection closes, and some requests are cancelled when the client disconnects.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::{
    clock::{BoxFuture, Clock},
    frontend::{OpenConnection, Transit},
    security::Stream,
};

/// Maximum number of bytes in a single read. hyper doubles its buffer whenever a read fills it, up to 400 KiB for each
/// connection, and never shrinks it. Reads of less than 32 KiB stop this growth.
pub(super) const READ_BYTES_MAX: usize = 32 * 1024 - 1;
/// Buffer size for bytes that are discarded.
const DISCARD_BYTES_MAX: usize = 4 * 1024;
/// While a write is blocked because the client does not read, `Socket::written` checks at this interval whether to end
/// the connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The connection. Clones share it.
#[derive(Clone)]
pub(super) struct Socket(Arc<Shared>);

struct Shared {
    // Uncontended: an HTTP/1 connection and its requests run in one task.
    stream: Mutex<Stream>,
    /// Timer for the next check of a blocked write. `None` while writes make progress.
    next_check: Mutex<Option<BoxFuture<()>>>,
    open: Arc<OpenConnection>,
    transit: Transit,
    clock: Arc<dyn Clock>,
    reads: AtomicU64,
}

impl Socket {
    pub(super) fn new(
        stream: Stream,
        open: Arc<OpenConnection>,
        transit: Transit,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self(Arc::new(Shared {
            stream: Mutex::new(stream),
            next_check: Mutex::new(None),
            open,
            transit,
            clock,
            reads: AtomicU64::new(0),
        }))
    }

    /// Number of reads that have returned data.
    pub(super) fn reads(&self) -> u64 {
        self.0.reads.load(Relaxed)
    }

    fn stream(&self) -> MutexGuard<'_, Stream> {
        let stream = self.0.stream.lock();
        stream.unwrap_or_else(PoisonError::into_inner)
    }

    /// Handles the result of a write. Fails if the client has not read anything for [`CHECK_INTERVAL`] while other
    /// requests wait for the transit budget, which limits the memory for large requests and responses.
    fn written(
        &self,
        context: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let next_check = self.0.next_check.lock();
        let mut next_check = next_check.unwrap_or_else(PoisonError::into_inner);
        if written.is_ready() {
            self.0.open.note_bytes();
            *next_check = None;
            return written;
        }
        loop {
            let check = next_check.get_or_insert_with(|| self.0.clock.sleep(CHECK_INTERVAL));
            ready!(check.as_mut().poll(context));
            *next_check = None;
            if self.0.transit.has_waiters() {
                let error = self.0.transit.reject();
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, error)));
            }
        }
    }

    /// Completes when the client has closed the connection or its sending side. Call it only while hyper does not read.
    pub(super) async fn peer_closed(&self) {
        std::future::poll_fn(|context| {
            let mut byte = [0];
            let peeked = ready!(
                self.stream()
                    .poll_peek(context, &mut ReadBuf::new(&mut byte))
            );
            match peeked {
                Ok(0) | Err(_) => Poll::Ready(()),
                // The client has already sent its next request.
                Ok(_) => Poll::Pending,
            }
        })
        .await;
    }

    /// Closes the sending side, then discards input until the client closes the connection.
    ///
    /// If the socket were closed with unread input, the kernel would send a reset, and the client could lose the
    /// response.
    pub(super) async fn close(&self) {
        std::future::poll_fn(|context| {
            let mut stream = self.stream();
            // Fails if the sending side or the connection is already closed.
            let _ = ready!(Pin::new(&mut *stream).poll_shutdown(context));
            loop {
                let mut bytes = [0; DISCARD_BYTES_MAX];
                let mut bytes = ReadBuf::new(&mut bytes);
                let read = ready!(Pin::new(&mut *stream).poll_read(context, &mut bytes));
                if read.is_err() || bytes.filled().is_empty() {
                    return Poll::Ready(());
                }
            }
        })
        .await;
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut stream = self.stream();
        let before = buffer.filled().len();
        let read = if buffer.remaining() <= READ_BYTES_MAX {
            Pin::new(&mut *stream).poll_read(context, buffer)
        } else {
            let mut part = ReadBuf::new(buffer.initialize_unfilled_to(READ_BYTES_MAX));
            let read = Pin::new(&mut *stream).poll_read(context, &mut part);
            let bytes = part.filled().len();
            buffer.advance(bytes);
            read
        };
        if buffer.filled().len() > before {
            self.0.reads.fetch_add(1, Relaxed);
            self.0.open.note_bytes();
        }
        read
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut *self.stream()).poll_write(context, bytes);
        self.written(context, written)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream()).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream()).poll_shutdown(context)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut *self.stream()).poll_write_vectored(context, parts);
        self.written(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}

#[cfg(test)]
pub(super) mod tests {
    use tokio::{
        io::AsyncWriteExt as _,
        net::{TcpListener, TcpStream},
    };
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::{clock::SystemClock, frontend::OpenConnections, telemetry::Metrics};

    /// Opens a connection. Returns both of its ends.
    pub(in crate::http) async fn connect(clock: &Arc<dyn Clock>) -> (TcpStream, Socket) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let caller = TcpStream::connect(listener.local_addr().unwrap()).await;
        let (stream, from) = listener.accept().await.unwrap();
        let metrics = Metrics::new();
        let open = OpenConnections::new(Arc::clone(clock), &metrics, usize::MAX);
        let entry = open.register(from.ip(), CancellationToken::new());
        let socket = Socket::new(
            Stream::Plain(stream),
            Arc::clone(&entry.connection),
            Transit::new(Arc::clone(clock), &metrics, u64::MAX),
            Arc::clone(clock),
        );
        (caller.unwrap(), socket)
    }

    #[tokio::test]
    async fn a_closed_connection_is_noticed_and_a_pipelined_request_is_not_mistaken_for_it() {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let (caller, socket) = connect(&clock).await;
        drop(caller);
        socket.peer_closed().await;

        let (mut caller, socket) = connect(&clock).await;
        caller.write_all(b"GET").await.unwrap();
        let seen = std::future::poll_fn(|context| {
            let closed = std::pin::pin!(socket.peer_closed());
            Poll::Ready(closed.poll(context).is_ready())
        });
        assert!(!seen.await);
    }
}
