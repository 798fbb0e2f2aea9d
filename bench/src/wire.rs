//! The load generator `wire`: drives a protocol's state machine on a socket.
//!
//! It sends all requests whose scheduled time has come (*due* requests) in one write, and reads all available answers
//! in one read.

use std::{
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Instant,
};

use thiserror::Error;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, rustls::pki_types::ServerName};

use crate::{
    operation::{Completed, Operation, Ticket},
    timer::Timer,
    worker::{CONNECT_TIMEOUT, Shared, Worker},
};

/// Initial size of the read buffer, in bytes. The buffer grows only for larger messages.
const READ_BYTES: usize = 256 * 1024;

/// A protocol error of the server. The connection must be closed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub(crate) enum ProtocolError {
    /// The server violated the protocol.
    #[error("protocol error of the server: {0}")]
    Protocol(&'static str),
    /// A header block could not be decoded.
    #[error("{0}")]
    Headers(String),
}

/// The client side of a protocol, without I/O.
pub(crate) trait Session {
    /// Bytes to send. The caller clears them after sending.
    fn out(&mut self) -> &mut Vec<u8>;
    /// How many more requests the server accepts now.
    fn room(&self) -> usize;
    /// Whether the connection accepts no further requests.
    fn is_closing(&self) -> bool;
    /// Encodes a request and appends it to the bytes that `out` returns.
    fn start(&mut self, ticket: Ticket, operation: &Operation);
    /// Gives up a request that has timed out. If its answer still arrives, `receive` ignores it.
    fn abandon(&mut self, ticket: Ticket);
    /// Processes the complete messages in `input`, and appends the requests that have ended to `done`. Returns the
    /// number of bytes consumed.
    fn receive(&mut self, input: &[u8], done: &mut Vec<Completed>) -> Result<usize, ProtocolError>;
}

/// Sends the requests of one connection (`worker`) until the run is over. Reconnects if the connection breaks.
pub(crate) async fn drive<S: Session>(
    shared: Rc<Shared>,
    mut worker: Worker,
    connector: Connector,
    session: impl Fn() -> S,
) -> io::Result<()> {
    let mut timer = Timer::new()?;
    while worker.should_connect(&shared) {
        match connector.connect().await {
            Ok(stream) => {
                let mut conversation = Connection::new(stream, session(), &mut worker, &mut timer);
                let end = poll_fn(|cx| conversation.poll(&shared, cx)).await?;
                worker.interrupt(&shared, Instant::now());
                if end == StopReason::Over {
                    break;
                }
            }
            Err(_refused) => worker.unreachable(&shared).await,
        }
    }
    worker.give_up(&shared);
    Ok(())
}

/// Addresses and TLS parameters of a server.
#[derive(Clone)]
pub(crate) struct Connector {
    pub(crate) addresses: Vec<SocketAddr>,
    /// The TLS connector, and the name that the server's certificate must have. `None` connects without TLS.
    pub(crate) tls: Option<(TlsConnector, ServerName<'static>)>,
}

impl Connector {
    pub(crate) async fn connect(&self) -> io::Result<Socket> {
        let stream = connect(&self.addresses).await?;
        match &self.tls {
            Some((connector, name)) => {
                let connected = connector.connect(name.clone(), stream);
                match tokio::time::timeout(CONNECT_TIMEOUT, connected).await {
                    Ok(stream) => Ok(Box::new(stream?)),
                    Err(_elapsed) => Err(io::ErrorKind::TimedOut.into()),
                }
            }
            None => Ok(Box::new(stream)),
        }
    }
}

/// A connection with or without TLS.
type Socket = Box<dyn ReadWrite>;

pub(crate) trait ReadWrite: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> ReadWrite for T {}

/// Connects to the first address that accepts.
async fn connect(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in addresses {
        match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => {
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Ok(Err(error)) => last = error,
            Err(_elapsed) => last = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(last)
}

/// Why a connection is no longer driven.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum StopReason {
    /// The run is over.
    Over,
    /// The connection is closed or broken.
    Closed,
}

/// A connection with its protocol state and buffers.
struct Connection<'a, S> {
    stream: Socket,
    session: S,
    worker: &'a mut Worker,
    timer: &'a mut Timer,
    input: Vec<u8>,
    /// Start and end of the unprocessed bytes in `input`.
    unread: (usize, usize),
    /// Number of bytes of the session's output that have been sent.
    sent: usize,
    done: Vec<Completed>,
    broken: bool,
}

impl<'a, S: Session> Connection<'a, S> {
    fn new(stream: Socket, session: S, worker: &'a mut Worker, timer: &'a mut Timer) -> Self {
        Self {
            stream,
            session,
            worker,
            timer,
            input: vec![0; READ_BYTES],
            unread: (0, 0),
            sent: 0,
            done: Vec::new(),
            broken: false,
        }
    }

    fn poll(&mut self, shared: &Shared, cx: &mut Context<'_>) -> Poll<io::Result<StopReason>> {
        loop {
            let read = self.read(shared, cx);
            let now = Instant::now();
            self.start(shared, now);
            self.write(cx);
            if self.broken {
                return Poll::Ready(Ok(StopReason::Closed));
            }
            if read {
                continue;
            }
            if self.session.is_closing() && self.worker.is_idle() {
                return Poll::Ready(Ok(StopReason::Closed));
            }
            if self.worker.is_finished(shared, now) {
                return Poll::Ready(Ok(StopReason::Over));
            }
            ready!(self.wait(shared, now, cx))?;
        }
    }

    /// Reads from the socket once and processes the input. Returns whether any bytes were read.
    fn read(&mut self, shared: &Shared, cx: &mut Context<'_>) -> bool {
        self.make_room();
        let (from, to) = self.unread;
        let mut buffer = ReadBuf::new(&mut self.input[to..]);
        match Pin::new(&mut self.stream).poll_read(cx, &mut buffer) {
            Poll::Pending => return false,
            Poll::Ready(Ok(())) if !buffer.filled().is_empty() => {
                self.unread.1 += buffer.filled().len();
            }
            Poll::Ready(_ended) => {
                self.broken = true;
                return false;
            }
        }
        let input = &self.input[from..self.unread.1];
        match self.session.receive(input, &mut self.done) {
            Ok(taken) => self.unread.0 += taken,
            Err(broken) => {
                shared.note(&broken.to_string());
                self.broken = true;
            }
        }
        let now = Instant::now();
        for Completed { ticket, ended } in self.done.drain(..) {
            self.worker.end(shared, ticket, ended, now);
        }
        true
    }

    fn make_room(&mut self) {
        let (from, to) = self.unread;
        if from == to {
            self.unread = (0, 0);
        } else if to == self.input.len() {
            if from == 0 {
                self.input.resize(to * 2, 0);
            } else {
                self.input.copy_within(from..to, 0);
                self.unread = (0, to - from);
            }
        }
    }

    /// Starts the requests that are due, up to the server's limit.
    fn start(&mut self, shared: &Shared, now: Instant) {
        let mut room = self.session.room();
        while room > 0
            && let Some((ticket, operation)) = self.worker.begin(shared, now)
        {
            self.session.start(ticket, &operation);
            room = self.session.room();
        }
    }

    fn write(&mut self, cx: &mut Context<'_>) {
        loop {
            let out = self.session.out();
            if self.sent == out.len() {
                out.clear();
                self.sent = 0;
                // TLS may still have buffered a part of the output.
                let flushed = Pin::new(&mut self.stream).poll_flush(cx);
                self.broken |= matches!(flushed, Poll::Ready(Err(_)));
                return;
            }
            match Pin::new(&mut self.stream).poll_write(cx, &out[self.sent..]) {
                Poll::Ready(Ok(count)) if count > 0 => self.sent += count,
                Poll::Ready(_failed) => {
                    self.broken = true;
                    return;
                }
                Poll::Pending => return,
            }
        }
    }

    /// Ends timed-out requests if the periodic check for them is due. Then waits until the next request or check is
    /// due. When this returns `Ready`, the caller repeats its loop.
    fn wait(
        &mut self,
        shared: &Shared,
        now: Instant,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        if self.worker.sweep_is_due(now) {
            for ticket in self.worker.expire(shared, now) {
                self.session.abandon(ticket);
            }
            if self.session.out().len() > self.sent {
                return Poll::Ready(Ok(()));
            }
        }
        let wake = self.worker.wakes_at(shared, now, self.session.room() > 0);
        self.timer.poll(wake, now, cx)
    }
}
