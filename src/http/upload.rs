//! Receives the body of a `PUT` or `POST`, within the limits on size and time. Before it reads the body, it reserves
//! room in the transit budget, which limits the memory for large requests and responses ([`crate::frontend::transit`]).

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    body::{Body, Bytes},
    extract::Request,
};
use bytes::BytesMut;
use http::Version;
use http_body::Body as _;

use super::socket::READ_BYTES_MAX;
use crate::{
    clock::{BoxFuture, Monotonic},
    frontend::{
        ApiError, Invalid, RequestGuard, Reservation,
        limits::MAX_VALUE_SIZE,
        transit::{SMALL_BYTES, STREAM_WINDOW_BYTES},
    },
};

/// Time between checks of a body that makes no progress. If nothing has arrived since the last check and other requests
/// wait for room, the upload is rejected.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

struct Upload<'a> {
    guard: &'a RequestGuard,
    body: Body,
    /// Whether data has arrived since the last check.
    has_progress: bool,
    next_check: Option<BoxFuture<()>>,
    began: Monotonic,
    has_room: bool,
}

/// Reads a body to its end. Also returns the reservation for it.
///
/// Nothing is read before the announced size (`Content-Length`) is checked against `server.cache.max_value_size` and
/// reserved. A client that sends `Expect: 100-continue` therefore does not send a body that would be rejected.
pub(super) async fn receive(
    guard: &RequestGuard,
    request: Request,
) -> Result<(Bytes, Reservation), ApiError> {
    let received_max = if request.version() == Version::HTTP_2 {
        STREAM_WINDOW_BYTES as usize
    } else {
        READ_BYTES_MAX
    };
    let body = request.into_body();
    let (max, read_max) = (guard.limits.max_value_size, guard.limits.message_size_max());
    let announced = body.size_hint();
    if announced.lower() > u64::try_from(max).unwrap_or(u64::MAX) {
        let size = announced.lower();
        return Err(Invalid::LargeValue {
            size,
            max,
            setting: MAX_VALUE_SIZE,
        }
        .into());
    }
    let expected = usize::try_from(announced.lower()).unwrap_or(max);
    let mut room = guard.transit.admit(expected, received_max).await?;
    let mut upload = Upload {
        guard,
        body,
        has_progress: true,
        next_check: None,
        began: guard.clock.monotonic(),
        has_room: !room.is_empty(),
    };
    let Some(first) = upload.next().await? else {
        return Ok((Bytes::new(), room));
    };
    if upload.body.is_end_stream() {
        return Ok((first, room));
    }
    let mut received = BytesMut::with_capacity(expected.max(first.len()));
    received.extend_from_slice(&first);
    drop(first);
    while let Some(more) = upload.next().await? {
        let size = received.len() + more.len();
        if size > read_max {
            let read = read_max;
            return Err(Invalid::EndlessValue { read, max }.into());
        }
        if size > SMALL_BYTES && !upload.has_room {
            // The client has not announced the size of the body. Reserving the largest allowed size guarantees that the
            // upload can finish.
            drop(room);
            room = guard.transit.admit(read_max, received_max).await?;
            upload.has_room = !room.is_empty();
        }
        received.extend_from_slice(&more);
    }
    room.shrink_to(received.len());
    Ok((received.freeze(), room))
}

impl Upload<'_> {
    /// The next data, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, ApiError> {
        poll_fn(|context| self.poll_next(context)).await
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, ApiError>> {
        loop {
            while let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
                let frame = match frame {
                    Some(Ok(frame)) => frame,
                    Some(Err(error)) => {
                        let reason = error.to_string();
                        return Poll::Ready(Err(Invalid::Body { reason }.into()));
                    }
                    None => return Poll::Ready(Ok(None)),
                };
                // Trailers are ignored.
                if let Ok(data) = frame.into_data() {
                    self.has_progress = true;
                    return Poll::Ready(Ok(Some(data)));
                }
            }
            let check = self
                .next_check
                .get_or_insert_with(|| self.guard.clock.sleep(CHECK_INTERVAL));
            ready!(check.as_mut().poll(context));
            self.next_check = None;
            self.check_progress()?;
        }
    }

    /// Rejects an upload that takes longer than `server.limits.max_request_timeout`, or makes no progress while other
    /// requests wait for room.
    fn check_progress(&mut self) -> Result<(), ApiError> {
        let waited = self.guard.clock.monotonic().saturating_sub(self.began);
        if waited >= self.guard.limits.max_request_timeout {
            let max = self.guard.limits.max_request_timeout.as_secs_f64();
            let reason =
                format!("it did not arrive within {max} s (server.limits.max_request_timeout)");
            return Err(Invalid::Body { reason }.into());
        }
        if self.has_room && !self.has_progress && self.guard.transit.has_waiters() {
            return Err(self.guard.transit.reject().into());
        }
        self.has_progress = false;
        Ok(())
    }
}
