//! Large gRPC responses, which reserve room in the transit budget (the memory limit for large requests and responses)
//! until the client has received them. See [`crate::frontend::transit`].
//!
//! The size of a response is known only after the request was executed. If there is no room, the response is dropped,
//! because keeping it while waiting would use memory outside the budget. The request is executed again when there is
//! room. If a client stops reading its response while other requests wait for room, its call is aborted.

use std::{
    cell::Cell,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use hyper::rt::Executor;
use hyper_util::rt::TokioExecutor;
use prost::Message;
use tonic::Status;

use super::receive::{Caller, Received, decode};
use crate::{
    clock::{BoxFuture, Clock},
    frontend::{status::ApiError, transit::Reservation},
};

/// Time between checks of a large response. If the client has read nothing since the last check and other requests wait
/// for room, the call is aborted.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

thread_local! {
    /// Whether the call that this thread is polling has created a response with a reservation.
    static HOLDS_ROOM: Cell<bool> = const { Cell::new(false) };
}

/// Executes a call with `answer`, and reserves room for its response. `bytes` returns the number of bytes to reserve.
/// `answer` runs again if the call had to wait for room, unless `has_effect` says that its response stems from a change.
/// Such a response is kept while it waits.
pub(super) async fn with_room<M, T, F>(
    caller: &Caller,
    received: Received<M>,
    bytes: impl Fn(&T) -> usize,
    has_effect: impl Fn(&T) -> bool,
    answer: impl Fn(M) -> F,
) -> Result<(T, Reservation), Status>
where
    M: Message + Default,
    F: Future<Output = Result<T, Status>>,
{
    let Received {
        mut message,
        encoded,
        room: request_room,
    } = received;
    let for_node = (!request_room.is_empty()).then(|| caller.transit.for_node());
    let transit = for_node.as_ref().unwrap_or(&caller.transit);
    let mut kept: Option<(usize, Reservation)> = None;
    loop {
        let answer = answer(message).await?;
        let bytes = bytes(&answer);
        // The response may have outgrown the reservation from the previous attempt. In that case, the old reservation
        // is released before a larger one is requested.
        let enough = kept.take().filter(|(reserved, _)| *reserved >= bytes);
        let room = enough.map(|(_, room)| room);
        if let Some(room) = room.or_else(|| transit.try_reserve(bytes)) {
            return Ok((answer, room));
        }
        if has_effect(&answer) {
            let room = transit.reserve(bytes).await;
            return Ok((
                answer,
                room.map_err(|_overloaded| ApiError::ResponseDropped)?,
            ));
        }
        drop(answer);
        let room = transit.reserve(bytes).await;
        kept = Some((bytes, room.map_err(ApiError::from)?));
        message = decode(encoded.clone())?;
    }
}

/// Attaches the reservation to the bytes of the response. It is released when the bytes have been written to the
/// connection.
pub(super) fn hold_room(bytes: Bytes, room: Reservation) -> Bytes {
    if !room.is_empty() {
        HOLDS_ROOM.set(true);
    }
    room.attach_to(bytes)
}

/// Runs the calls of one connection.
#[derive(Clone)]
pub(super) struct CallExecutor(pub(super) Arc<Caller>);

impl<F: Future<Output = ()> + Send + Unpin + 'static> Executor<F> for CallExecutor {
    fn execute(&self, call: F) {
        TokioExecutor::new().execute(RunningCall {
            call,
            caller: Arc::clone(&self.0),
            answer: None,
        });
    }
}

/// A running call. It ends early if the client does not read the response.
struct RunningCall<F> {
    call: F,
    caller: Arc<Caller>,
    answer: Option<UnreadResponse>,
}

impl<F: Future<Output = ()> + Unpin> Future for RunningCall<F> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        if Pin::new(&mut this.call).poll(context).is_ready() {
            return Poll::Ready(());
        }
        if HOLDS_ROOM.take() {
            this.answer = Some(UnreadResponse::new(&*this.caller.clock));
        }
        match &mut this.answer {
            Some(answer) => answer.poll_abandoned(&this.caller, context),
            None => Poll::Pending,
        }
    }
}

/// A large response that the client has not completely received.
struct UnreadResponse {
    /// Whether the client has read any of it since the last check.
    has_progress: bool,
    next_check: BoxFuture<()>,
}

impl UnreadResponse {
    fn new(clock: &dyn Clock) -> Self {
        Self {
            has_progress: true,
            next_check: clock.sleep(CHECK_INTERVAL),
        }
    }

    /// Completes if the call must be aborted. Call it whenever the call was woken, by progress of the client or by the
    /// timer.
    fn poll_abandoned(&mut self, caller: &Caller, context: &mut Context<'_>) -> Poll<()> {
        if self.next_check.as_mut().poll(context).is_pending() {
            self.has_progress = true;
            return Poll::Pending;
        }
        if !self.has_progress && caller.transit.has_waiters() {
            let error = caller.transit.reject();
            tracing::debug!(refusal = %error, "aborted a call whose client did not read the response");
            return Poll::Ready(());
        }
        self.has_progress = false;
        self.next_check = caller.clock.sleep(CHECK_INTERVAL);
        // Registers the timer's waker.
        self.next_check.as_mut().poll(context).map(|()| ())
    }
}
