//! Unary gRPC calls on a connection of the crate `h2`, without tonic's channel, codec and tasks.

use std::{
    cell::Cell,
    collections::HashMap,
    io,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Buf, Bytes};
use foldhash::fast::FixedState;
use futures_util::{
    future::LocalBoxFuture,
    stream::{FuturesUnordered, StreamExt as _},
};
use h2::{
    Reason, SendStream, StreamId,
    client::{self, ResponseFuture, SendRequest},
};
use http::{HeaderMap, Request, StatusCode};
use shard_cache_client::ClientError;
use tonic::{Code, Status};

use crate::{
    operation::{Completed, Kind, Operation, Outcome, Ticket},
    plan::Plan,
    service::Service,
    wire::{Disconnect, Handshake, Session, Socket},
};

/// Flow-control window for received data, in bytes.
const WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// Largest answer, in bytes. A larger one counts as invalid.
const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Largest header block, in bytes.
const HEADER_BYTES_MAX: u32 = 64 * 1024;
/// While this many bytes wait for flow control or for the socket, the connection starts no request.
const UNSENT_BYTES_MAX: usize = 1024 * 1024;
/// Number of abandoned streams whose late frames `h2` ignores. It answers those of further streams with another reset.
const ABANDONED_MAX: usize = 16 * 1024;
/// Size of the prefix of a gRPC message: a compression flag and the length.
const PREFIX_BYTES: usize = 5;

/// Begins a session that calls `service` at the server with this `host:port`.
pub fn handshake(
    service: impl Service + 'static,
    socket: Socket,
    authority: &str,
    plan: &Plan,
) -> Handshake {
    let [read, write] =
        [Kind::Read, Kind::Write].map(|kind| head(authority, service.path(kind), plan));
    let timeout = plan.timeout;
    Box::pin(async move {
        let (read, write) = (read?, write?);
        let (sender, connection) = client::Builder::new()
            .enable_push(false)
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_header_list_size(HEADER_BYTES_MAX)
            // No request starts until the server has sent its limit.
            .initial_max_send_streams(0)
            .max_concurrent_reset_streams(ABANDONED_MAX)
            .max_local_error_reset_streams(None)
            .handshake(socket)
            .await
            .map_err(io::Error::other)?;
        let session: Box<dyn Session> = Box::new(Http2 {
            service,
            read,
            write,
            timeout,
            sender,
            connection,
            streams: HashMap::default(),
            streams_max: 0,
            calls: FuturesUnordered::new(),
            rejected: Vec::new(),
            unsent: Rc::default(),
            closing: false,
            buffer: Vec::new(),
        });
        Ok(session)
    })
}

/// The URI and the headers of all requests to `path`.
fn head(authority: &str, path: &str, plan: &Plan) -> io::Result<Request<()>> {
    let scheme = match plan.credentials.tls {
        Some(_) => "https",
        None => "http",
    };
    let mut request = Request::post(format!("{scheme}://{authority}{path}"))
        .header("te", "trailers")
        .header("content-type", "application/grpc")
        // Has at most the eight digits that gRPC allows, because `Plan::check` limits the timeout.
        .header("grpc-timeout", format!("{}u", plan.timeout.as_micros()))
        .header("user-agent", "shard-cache-bench");
    if let Some(token) = &plan.credentials.token {
        request = request.header("authorization", format!("Bearer {}", token.trim()));
    }
    request.body(()).map_err(io::Error::other)
}

/// Waits for the message of an answer. Also returns the stream's id, because an abandoned request's ticket is reused.
type Call = LocalBoxFuture<'static, (Ticket, StreamId, Result<Bytes, Outcome>)>;

struct Http2<S> {
    service: S,
    read: Request<()>,
    write: Request<()>,
    timeout: Duration,
    sender: SendRequest<Payload>,
    connection: client::Connection<Socket, Payload>,
    /// The outstanding requests, by the number of their ticket.
    streams: HashMap<u32, (Operation, SendStream<Payload>), FixedState>,
    /// The server's limit of concurrent streams.
    streams_max: usize,
    calls: FuturesUnordered<Call>,
    /// Requests that `h2` has not accepted. The next `poll` reports them.
    rejected: Vec<Completed>,
    /// Bytes of all payloads that `h2` still holds.
    unsent: Rc<Cell<usize>>,
    closing: bool,
    /// Reused to encode messages.
    buffer: Vec<u8>,
}

impl<S: Service> Http2<S> {
    fn send(&mut self, ticket: Ticket, operation: &Operation) -> Result<(), h2::Error> {
        let head = match operation.kind {
            Kind::Read => self.read.clone(),
            Kind::Write => self.write.clone(),
        };
        // A handle rejects a request while its previous one waits for a free stream. A clone has no previous one.
        let (response, mut stream) = self.sender.clone().send_request(head, false)?;
        self.buffer.clear();
        self.buffer.extend_from_slice(&[0; PREFIX_BYTES]);
        self.service.encode(operation, &mut self.buffer);
        let length = (self.buffer.len() - PREFIX_BYTES) as u32;
        self.buffer[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
        stream.send_data(Payload::new(&self.buffer, &self.unsent), true)?;
        let (id, timeout) = (stream.stream_id(), self.timeout);
        self.calls.push(Box::pin(async move {
            (ticket, id, answer(response, timeout).await)
        }));
        self.streams.insert(ticket.0, (*operation, stream));
        Ok(())
    }
}

impl<S: Service> Session for Http2<S> {
    fn room(&self) -> usize {
        if self.closing || self.unsent.get() >= UNSENT_BYTES_MAX {
            return 0;
        }
        self.streams_max.saturating_sub(self.streams.len())
    }

    fn is_closing(&self) -> bool {
        self.closing
    }

    fn start(&mut self, ticket: Ticket, operation: &Operation) {
        if let Err(error) = self.send(ticket, operation) {
            self.closing = true;
            let ended = interrupted(error);
            self.rejected.push(Completed { ticket, ended });
        }
    }

    fn abandon(&mut self, ticket: Ticket) {
        if let Some((_, mut stream)) = self.streams.remove(&ticket.0) {
            stream.send_reset(Reason::CANCEL);
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>, done: &mut Vec<Completed>) -> Result<(), Disconnect> {
        let state = Pin::new(&mut self.connection).poll(cx);
        self.streams_max = self.sender.current_max_send_streams();
        // Fails after a GOAWAY, and when the stream ids are used up.
        self.closing |= matches!(self.sender.poll_ready(cx), Poll::Ready(Err(_)));
        done.append(&mut self.rejected);
        while let Poll::Ready(Some((ticket, id, message))) = self.calls.poll_next_unpin(cx) {
            let request = self.streams.get(&ticket.0);
            let Some(&(operation, _)) = request.filter(|(_, stream)| stream.stream_id() == id)
            else {
                continue;
            };
            self.streams.remove(&ticket.0);
            let ended = match message {
                Ok(message) => self
                    .service
                    .judge(&operation, &message)
                    .map_or(Outcome::bad_answer(), Outcome::Ok),
                Err(failure) => failure,
            };
            done.push(Completed { ticket, ended });
        }
        match state {
            Poll::Pending => Ok(()),
            Poll::Ready(Err(error)) if error.is_library() => {
                Err(Disconnect::Protocol(error.to_string()))
            }
            Poll::Ready(_ended) => Err(Disconnect::Closed),
        }
    }
}

/// The message of a successful call, without its prefix.
async fn answer(response: ResponseFuture, timeout: Duration) -> Result<Bytes, Outcome> {
    let (head, mut body) = response.await.map_err(interrupted)?.into_parts();
    if head.status != StatusCode::OK
        || head.headers.contains_key("grpc-status")
        || body.is_end_stream()
    {
        check_status(&head.headers, timeout)?;
        return Err(Outcome::bad_answer());
    }
    let mut bytes = Vec::new();
    while let Some(chunk) = body.data().await {
        let chunk = chunk.map_err(interrupted)?;
        body.flow_control()
            .release_capacity(chunk.len())
            .map_err(interrupted)?;
        bytes.extend_from_slice(&chunk);
        if bytes.len() > PREFIX_BYTES + MESSAGE_BYTES_MAX {
            return Err(Outcome::bad_answer());
        }
    }
    let trailers = body.trailers().await.map_err(interrupted)?;
    check_status(
        &trailers.ok_or(Outcome::interrupted("no_trailers"))?,
        timeout,
    )?;
    match bytes.split_first_chunk::<PREFIX_BYTES>() {
        Some(([0, length @ ..], rest)) if u32::from_be_bytes(*length) as usize == rest.len() => {
            Ok(Bytes::from(bytes).split_off(PREFIX_BYTES))
        }
        Some(_) | None => Err(Outcome::bad_answer()),
    }
}

/// Fails unless the gRPC status is OK. The rules of the Rust client decide whether the request may have been applied.
fn check_status(headers: &HeaderMap, timeout: Duration) -> Result<(), Outcome> {
    if headers
        .get("grpc-status")
        .is_some_and(|code| Code::from_bytes(code.as_bytes()) == Code::Ok)
    {
        return Ok(());
    }
    Err(match Status::from_header_map(headers) {
        Some(status) => Outcome::of_error(&ClientError::from_status(status, timeout)),
        None => Outcome::interrupted("no_grpc_status"),
    })
}

fn interrupted(error: h2::Error) -> Outcome {
    Outcome::interrupted(if error.is_reset() {
        "reset"
    } else if error.is_go_away() && error.is_remote() {
        "goaway"
    } else {
        "interrupted"
    })
}

/// The body of a request. It counts in `unsent` until `h2` drops it, because `h2` does not limit what it buffers.
struct Payload {
    bytes: io::Cursor<Vec<u8>>,
    unsent: Rc<Cell<usize>>,
}

impl Payload {
    fn new(bytes: &[u8], unsent: &Rc<Cell<usize>>) -> Self {
        unsent.set(unsent.get() + bytes.len());
        Self {
            bytes: io::Cursor::new(bytes.to_vec()),
            unsent: Rc::clone(unsent),
        }
    }
}

impl Drop for Payload {
    fn drop(&mut self) {
        self.unsent
            .set(self.unsent.get() - self.bytes.get_ref().len());
    }
}

impl Buf for Payload {
    fn remaining(&self) -> usize {
        self.bytes.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.bytes.chunk()
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, task::Waker};

    use h2::{
        RecvStream,
        server::{self, SendResponse},
    };
    use http::Response;
    use tokio::io::{AsyncWriteExt as _, DuplexStream, duplex};

    use super::*;
    use crate::{
        operation::{FailureCause, ResponseKind},
        service::Cache,
    };

    /// The prefix, and a `SetResponse` whose field `version` is an empty message.
    const STORED: &[u8] = &[0, 0, 0, 0, 2, 0x0a, 0];
    const OK: Outcome = Outcome::Ok(ResponseKind::Stored);

    /// A session, and a server that the test controls.
    struct Pair {
        session: Box<dyn Session>,
        server: server::Connection<DuplexStream, Bytes>,
        requests: Vec<(Request<RecvStream>, SendResponse<Bytes>)>,
    }

    async fn session() -> (Box<dyn Session>, DuplexStream) {
        let (plan, (near, far)) = (Plan::default(), duplex(1 << 20));
        let session = handshake(Cache::new(&plan), Box::new(near), "node:8080", &plan);
        (session.await.unwrap(), far)
    }

    impl Pair {
        async fn new(streams_max: u32) -> Self {
            let (session, far) = session().await;
            assert_eq!(session.room(), 0, "the server's limit is unknown");
            let server = server::Builder::new()
                .max_concurrent_streams(streams_max)
                .handshake(far)
                .await
                .unwrap();
            let mut pair = Self {
                session,
                server,
                requests: Vec::new(),
            };
            pair.settle().await;
            pair
        }

        /// Polls both sides until all frames have arrived. Returns the requests that have ended, by ticket.
        async fn settle(&mut self) -> Vec<(u32, Outcome)> {
            let (mut done, mut cx) = (Vec::new(), Context::from_waker(Waker::noop()));
            for _ in 0..10 {
                self.session.poll(&mut cx, &mut done).unwrap();
                while let Poll::Ready(Some(request)) = self.server.poll_accept(&mut cx) {
                    self.requests.push(request.unwrap());
                }
                tokio::task::yield_now().await;
            }
            done.sort_by_key(|one| one.ticket.0);
            Vec::from_iter(done.into_iter().map(|one| (one.ticket.0, one.ended)))
        }

        async fn write(&mut self, ticket: u32, value_bytes: u32) {
            let operation = Operation {
                kind: Kind::Write,
                key: 1,
                sequence: 1,
                value_bytes,
            };
            self.session.start(Ticket(ticket), &operation);
            assert_eq!(self.settle().await, []);
        }

        /// Answers with one DATA frame for each byte of `body`, and with trailers if there is a `code`.
        fn respond(&mut self, request: usize, body: &'static [u8], code: Option<u16>) {
            let mut stream = self.requests[request]
                .1
                .send_response(Response::new(()), false)
                .unwrap();
            for byte in body.chunks(1) {
                stream.send_data(byte.into(), false).unwrap();
            }
            match code {
                Some(code) => {
                    stream.send_trailers(HeaderMap::from_iter([(Status::GRPC_STATUS, code.into())]))
                }
                None => stream.send_data(Bytes::new(), true),
            }
            .unwrap();
        }
    }

    #[tokio::test]
    async fn answers_in_any_order_make_room_below_the_limit_of_the_server() {
        let mut pair = Pair::new(2).await;
        for ticket in [7, 8] {
            pair.write(ticket, 10).await;
        }
        let request = &pair.requests[0].0;
        assert_eq!(request.uri(), "http://node:8080/cache.CacheService/Set");
        assert_eq!(request.headers()["grpc-timeout"], "500000u");
        assert_eq!(pair.session.room(), 0);
        pair.respond(1, STORED, Some(0));
        assert_eq!(pair.settle().await, [(8, OK)]);
        assert_eq!(pair.session.room(), 1);
    }

    #[tokio::test]
    async fn each_failed_request_has_its_own_cause() {
        let mut pair = Pair::new(10).await;
        for ticket in 0..7 {
            pair.write(ticket, 10).await;
        }
        let heads = [
            Response::builder().header("grpc-status", 8),
            Response::builder().status(404),
        ];
        for (head, (_, response)) in heads.into_iter().zip(&mut pair.requests) {
            response
                .send_response(head.body(()).unwrap(), true)
                .unwrap();
        }
        pair.requests[2].1.send_reset(Reason::INTERNAL_ERROR);
        pair.respond(3, &[], Some(2));
        pair.respond(4, &[], Some(0));
        pair.respond(5, &STORED[..6], Some(0));
        pair.respond(6, STORED, None);
        let expected = [
            Outcome::Failed(FailureCause::new("RESOURCE_EXHAUSTED", "shed")),
            Outcome::interrupted("no_grpc_status"),
            Outcome::interrupted("reset"),
            Outcome::Unknown(FailureCause::new("UNKNOWN", "unknown")),
            Outcome::bad_answer(),
            Outcome::bad_answer(),
            Outcome::interrupted("no_trailers"),
        ];
        assert_eq!(pair.settle().await, Vec::from_iter((0..).zip(expected)));
    }

    #[tokio::test]
    async fn an_abandoned_stream_is_reset_and_does_not_end_the_next_request_with_its_ticket() {
        let mut pair = Pair::new(1).await;
        pair.write(0, 10).await;
        pair.session.abandon(Ticket(0));
        pair.write(0, 10).await;
        let reason = poll_fn(|cx| pair.requests[0].1.poll_reset(cx)).await;
        assert_eq!(reason.unwrap(), Reason::CANCEL);
        pair.respond(1, STORED, Some(0));
        assert_eq!(pair.settle().await, [(0, OK)]);
        assert_eq!(pair.session.room(), 1);
    }

    #[tokio::test]
    async fn a_goaway_stops_new_requests_and_keeps_the_outstanding_ones() {
        let mut pair = Pair::new(10).await;
        for ticket in 0..2 {
            pair.write(ticket, 10).await;
        }
        pair.server.graceful_shutdown();
        assert_eq!(pair.settle().await, []);
        assert!(pair.session.is_closing() && pair.session.room() == 0);
        pair.respond(0, STORED, Some(0));
        assert_eq!(pair.settle().await, [(0, OK)]);
    }

    #[tokio::test]
    async fn no_request_starts_while_flow_control_holds_back_a_large_one() {
        let mut pair = Pair::new(10).await;
        pair.write(0, UNSENT_BYTES_MAX as u32).await;
        assert_eq!(pair.session.room(), 0);
        pair.session.abandon(Ticket(0));
        pair.settle().await;
        assert_eq!(pair.session.room(), 10);
    }

    #[tokio::test]
    async fn a_protocol_error_ends_the_session() {
        let (mut session, mut far) = session().await;
        far.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            .await
            .unwrap();
        let ended = poll_fn(|cx| {
            session
                .poll(cx, &mut Vec::new())
                .err()
                .map_or(Poll::Pending, Poll::Ready)
        });
        assert!(matches!(ended.await, Disconnect::Protocol(_)));
    }
}
