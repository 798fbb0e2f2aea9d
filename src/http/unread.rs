//! Request bodies that no handler reads, for example because the request was rejected.
//!
//! The response is sent at once. The rest of the body is read and discarded, so that the client can send its next
//! request over the same connection. If the body is too large, or the client may never send it, the response closes the
//! connection instead.

use std::{
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::body::{Body, Bytes};
use http::{HeaderMap, header};
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;

use crate::clock::{BoxFuture, Clock};

/// Maximum number of bytes of a body that are read and discarded. If the body is longer, the connection is closed.
const UNREAD_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// How long a client may take to send a body that is discarded.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The unread body of a connection. An HTTP/1 connection has at most one.
pub(super) struct BodyTracker {
    clock: Arc<dyn Clock>,
    rest: Mutex<Option<UnreadBody>>,
    ends_connection: AtomicBool,
}

struct UnreadBody {
    body: Incoming,
    bytes_left: u64,
    timeout: BoxFuture<()>,
}

/// A request body. If a handler drops it early, the rest is discarded.
struct TrackedBody {
    body: Option<Incoming>,
    /// Whether the client has sent `Expect: 100-continue` and waits for permission to send the body.
    awaits_continue: bool,
    unread: Arc<BodyTracker>,
}

impl BodyTracker {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self {
            clock,
            rest: Mutex::new(None),
            ends_connection: AtomicBool::new(false),
        })
    }

    /// Wraps the body of a request with these headers.
    pub(super) fn track(self: &Arc<Self>, headers: &HeaderMap, body: Incoming) -> Body {
        Body::new(TrackedBody {
            body: Some(body),
            awaits_continue: headers.contains_key(header::EXPECT),
            unread: Arc::clone(self),
        })
    }

    /// Whether the response must close the connection, because the rest of the body will not be read.
    pub(super) fn ends_connection(&self) -> bool {
        self.ends_connection.load(Relaxed)
    }

    /// Stops reading the rest of the body. Call this only if the response closes the connection. Otherwise the rest of
    /// the body would be read as the next request.
    pub(super) fn discard(&self) {
        *self.rest() = None;
    }

    /// Reads and discards the part of the body that has arrived.
    pub(super) fn poll(&self, context: &mut Context<'_>) {
        let mut rest = self.rest();
        if let Some(unread) = &mut *rest
            && unread.poll(context).is_ready()
        {
            *rest = None;
        }
    }

    fn drain(&self, body: Incoming) {
        let rest = UnreadBody {
            body,
            bytes_left: UNREAD_BYTES_MAX,
            timeout: self.clock.sleep(UNREAD_TIMEOUT),
        };
        *self.rest() = Some(rest);
    }

    fn rest(&self) -> MutexGuard<'_, Option<UnreadBody>> {
        self.rest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl UnreadBody {
    /// Completes at the end of the body, at [`UNREAD_BYTES_MAX`] or at [`UNREAD_TIMEOUT`]. In the last two cases hyper
    /// closes the connection, because the body is incomplete.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
            let Some(Ok(frame)) = frame else {
                return Poll::Ready(());
            };
            let bytes = frame.data_ref().map_or(0, Bytes::len) as u64;
            let Some(left) = self.bytes_left.checked_sub(bytes) else {
                return Poll::Ready(());
            };
            self.bytes_left = left;
        }
        self.timeout.as_mut().poll(context)
    }
}

impl http_body::Body for TrackedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        let polled = Pin::new(body).poll_frame(context);
        self.awaits_continue = false;
        let frame = ready!(polled);
        if !matches!(frame, Some(Ok(_))) {
            self.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let body = self.body.as_ref();
        body.map_or_else(|| SizeHint::with_exact(0), Incoming::size_hint)
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        let Some(body) = self.body.take().filter(|body| !body.is_end_stream()) else {
            return;
        };
        if self.awaits_continue || body.size_hint().lower() > UNREAD_BYTES_MAX {
            self.unread.ends_connection.store(true, Relaxed);
        } else {
            self.unread.drain(body);
        }
    }
}
