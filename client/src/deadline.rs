//! Deadlines of calls.
//!
//! tonic enforces `grpc-timeout` only for part of a call: from the moment that the connection accepts the request until
//! the first byte of the response. The functions here limit the whole call, including the wait for a connection and the
//! transfer of the response.

use std::{
    future::Future,
    sync::Arc,
    time::{Duration, Instant},
};

use shard_cache_proto::{cache::Explain, explained};
use tonic::{Request, Response, Status};

use crate::error::ClientError;

/// Shortest `grpc-timeout` that the client sends, because some servers treat zero as no timeout.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);
/// Longest `grpc-timeout` that the client sends. The header has at most eight digits.
const TIMEOUT_MAX: Duration = Duration::from_hours(24);

/// Creates a request with the header `grpc-timeout`.
pub(crate) fn request<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(clamp(timeout));
    request
}

/// Awaits `call` for at most `timeout`. Dropping the future resets the stream, so that the server can cancel the call.
pub(crate) async fn bounded<T>(
    timeout: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, ClientError> {
    let answer = bounded_explained(timeout, call).await;
    answer.map_err(|(error, _)| error)
}

/// Same as [`bounded`], but also returns the `Explain` message (how the node executed the request), if the node has
/// attached one to its error.
#[allow(
    clippy::disallowed_methods,
    reason = "the client uses the system's timer only through this module"
)]
pub(crate) async fn bounded_explained<T>(
    timeout: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, (ClientError, Option<Box<Explain>>)> {
    let timeout = clamp(timeout);
    match tokio::time::timeout(timeout, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => {
            let explain = explained::find(status.details()).map(Box::new);
            Err((ClientError::from_status(status, timeout), explain))
        }
        Err(_elapsed) => Err((ClientError::deadline(timeout), None)),
    }
}

/// Sleeps for `duration`.
#[allow(
    clippy::disallowed_methods,
    reason = "the client uses the system's timer only through this module"
)]
pub(crate) async fn pause(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Detects whether a request was handed to a connection.
///
/// The tracker stores a clone of an `Arc` in the extensions of the request. The request keeps its extensions while it
/// is queued, and the connection drops them when it accepts the request. The reference count therefore shows whether
/// the request is still queued. If the caller stops waiting for a queued request, the request is never sent.
pub(crate) struct SendTracker(Arc<()>);

impl SendTracker {
    pub(crate) fn attach<T>(request: &mut Request<T>) -> Self {
        let mark = Arc::new(());
        request.extensions_mut().insert(Arc::clone(&mark));
        Self(mark)
    }

    /// If the call got no response and its request is still queued, returns [`ClientError::unsent`]. Otherwise returns
    /// `error`.
    pub(crate) fn classify(&self, error: ClientError, timeout: Duration) -> ClientError {
        if error.is_silence() && Arc::strong_count(&self.0) > 1 {
            ClientError::unsent(timeout)
        } else {
            error
        }
    }
}

/// The timeout of a call, shared by all its attempts.
pub(crate) struct Budget {
    timeout: Duration,
    since: Instant,
}

impl Budget {
    #[allow(
        clippy::disallowed_methods,
        reason = "the client measures its timeouts only here"
    )]
    pub(crate) fn start(timeout: Duration) -> Self {
        Self {
            timeout,
            since: Instant::now(),
        }
    }

    /// Remaining time.
    pub(crate) fn left(&self) -> Duration {
        self.timeout.saturating_sub(self.since.elapsed())
    }
}

fn clamp(timeout: Duration) -> Duration {
    timeout.clamp(TIMEOUT_MIN, TIMEOUT_MAX)
}
