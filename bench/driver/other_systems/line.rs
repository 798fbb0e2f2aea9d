//! Shared parts of the Redis and memcached protocols.
//!
//! Answers arrive in the order of the requests. Each begins with a line, which may announce the length of a value that
//! follows.

use std::{
    collections::VecDeque,
    future::ready,
    pin::Pin,
    task::{Context, Poll},
};

use shard_cache_bench::{
    Plan,
    protocol::{
        Completed, Disconnect, Handshake, Keys, Kind, Operation, Outcome, ResponseKind, Session,
        Socket, Ticket, write_value,
    },
};
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};

/// Initial size of the read buffer, in bytes. The buffer grows only for larger messages.
const READ_BYTES: usize = 256 * 1024;
/// Longest line in an answer, in bytes. A longer line is a protocol error, which closes the connection.
const LINE_BYTES_MAX: usize = 4096;
/// Largest value in an answer, in bytes. A larger value is a protocol error, which closes the connection.
pub(super) const VALUE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A protocol error of the server. The connection must be closed.
#[derive(Debug)]
pub(crate) struct ProtocolError(pub(super) &'static str);

/// A line-based protocol.
pub(crate) trait LineProtocol {
    /// Encodes a request.
    fn encode(&self, kind: Kind, key: &[u8], value: &[u8], out: &mut Vec<u8>);
    /// Parses an answer to a request of this kind. `text` is its first line, and `rest` the input after that line.
    /// `judge` verifies a value that was read.
    fn response<'a>(
        &mut self,
        kind: Kind,
        text: &[u8],
        rest: &'a [u8],
        judge: impl FnOnce(&[u8]) -> ResponseKind,
    ) -> Result<Parsed<'a>, ProtocolError>;
}

/// The result of parsing an answer, or `None` if the answer is incomplete.
///
/// It consists of the input after the answer and the outcome of the request. The outcome is `None` if another answer to
/// the same request follows, as with a Redis SET and its WAIT.
pub(super) type Parsed<'a> = Option<(&'a [u8], Option<Outcome>)>;

/// The pipelined requests of a connection, without I/O.
#[derive(Debug)]
pub(super) struct LineSession<P> {
    protocol: P,
    /// Unanswered requests in the order in which they were sent. The ticket, which identifies a request to the caller,
    /// is `None` if the request has timed out.
    requests: VecDeque<(Option<Ticket>, Operation)>,
    keys: Keys,
    value: Vec<u8>,
    /// Bytes to send.
    pub(super) out: Vec<u8>,
}

impl<P: LineProtocol> LineSession<P> {
    pub(super) fn new(protocol: P, plan: &Plan) -> Self {
        Self {
            protocol,
            requests: VecDeque::new(),
            keys: plan.keys(),
            value: Vec::new(),
            out: Vec::new(),
        }
    }

    pub(super) fn start(&mut self, ticket: Ticket, operation: &Operation) {
        self.requests.push_back((Some(ticket), *operation));
        let key = self.keys.key(operation.key);
        let bytes = operation.value_bytes as usize;
        self.value.clear();
        write_value(key, operation.sequence, bytes, &mut self.value);
        self.protocol
            .encode(operation.kind, key, &self.value, &mut self.out);
    }

    /// Marks the request as abandoned. It stays in the queue, because its answer must still be parsed and discarded.
    pub(super) fn abandon(&mut self, ticket: Ticket) {
        let mut all = self.requests.iter_mut();
        if let Some((abandoned, _)) = all.find(|(one, _)| *one == Some(ticket)) {
            *abandoned = None;
        }
    }

    /// Processes the complete answers in `input`. Returns the number of bytes consumed.
    pub(super) fn receive(
        &mut self,
        input: &[u8],
        done: &mut Vec<Completed>,
    ) -> Result<usize, ProtocolError> {
        let mut rest = input;
        while let Some((text, after_line)) = line(rest)? {
            let oldest = self.requests.front().copied();
            let (ticket, Operation { kind, key, .. }) =
                oldest.ok_or(ProtocolError("answer without a request"))?;
            let judge = |value: &[u8]| self.keys.judge(key, value);
            let Some((after, outcome)) = self.protocol.response(kind, text, after_line, judge)?
            else {
                break;
            };
            rest = after;
            if let Some(ended) = outcome {
                self.requests.pop_front();
                done.extend(ticket.map(|ticket| Completed { ticket, ended }));
            }
        }
        Ok(input.len() - rest.len())
    }
}

/// A [`LineSession`] on a socket.
pub(crate) struct LineConnection<P> {
    session: LineSession<P>,
    socket: Socket,
    input: Vec<u8>,
    /// Number of unprocessed bytes at the start of `input`.
    unread: usize,
}

impl<P: LineProtocol + 'static> LineConnection<P> {
    pub(crate) fn open(protocol: P, socket: Socket, plan: &Plan) -> Handshake {
        let connection: Box<dyn Session> = Box::new(Self {
            session: LineSession::new(protocol, plan),
            socket,
            input: vec![0; READ_BYTES],
            unread: 0,
        });
        Box::pin(ready(Ok(connection)))
    }
}

impl<P: LineProtocol> Session for LineConnection<P> {
    fn room(&self) -> usize {
        usize::MAX
    }

    fn is_closing(&self) -> bool {
        false
    }

    fn start(&mut self, ticket: Ticket, operation: &Operation) {
        self.session.start(ticket, operation);
    }

    fn abandon(&mut self, ticket: Ticket) {
        self.session.abandon(ticket);
    }

    fn poll(&mut self, cx: &mut Context<'_>, done: &mut Vec<Completed>) -> Result<(), Disconnect> {
        while !self.session.out.is_empty() {
            match Pin::new(&mut self.socket).poll_write(cx, &self.session.out) {
                Poll::Ready(Ok(count)) if count > 0 => _ = self.session.out.drain(..count),
                Poll::Ready(_failed) => return Err(Disconnect::Closed),
                Poll::Pending => break,
            }
        }
        loop {
            if self.unread == self.input.len() {
                self.input.resize(self.unread * 2, 0);
            }
            let mut buffer = ReadBuf::new(&mut self.input[self.unread..]);
            let end = match Pin::new(&mut self.socket).poll_read(cx, &mut buffer) {
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => {
                    self.unread + buffer.filled().len()
                }
                Poll::Ready(_ended) => return Err(Disconnect::Closed),
                Poll::Pending => return Ok(()),
            };
            let taken = self.session.receive(&self.input[..end], done);
            let taken = taken.map_err(|error| Disconnect::Protocol(error.0.to_owned()))?;
            self.input.copy_within(taken..end, 0);
            self.unread = end - taken;
        }
    }
}

/// A line without its line ending, and the input after it.
type Line<'a> = (&'a [u8], &'a [u8]);

/// The first line of `bytes`. `None` if it is incomplete.
fn line(bytes: &[u8]) -> Result<Option<Line<'_>>, ProtocolError> {
    match bytes.windows(2).position(|pair| pair == b"\r\n") {
        Some(end) => Ok(Some((&bytes[..end], &bytes[end + 2..]))),
        None if bytes.len() > LINE_BYTES_MAX => Err(ProtocolError("line too long")),
        None => Ok(None),
    }
}

/// Parses a decimal number.
pub(super) fn number(text: &[u8]) -> Option<i64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Splits off `length` bytes and the line ending after them. `None` if they are incomplete.
pub(super) fn block(bytes: &[u8], length: usize) -> Option<(&[u8], &[u8])> {
    let rest = bytes.get(length + 2..)?;
    Some((&bytes[..length], rest))
}

/// Appends a number in decimal.
pub(super) fn put_number(mut number: usize, out: &mut Vec<u8>) {
    let mut digits = [0; 20];
    let mut at = digits.len();
    loop {
        at -= 1;
        digits[at] = b'0' + (number % 10) as u8;
        number /= 10;
        if number == 0 {
            break;
        }
    }
    out.extend_from_slice(&digits[at..]);
}
