//! The load generator `wire`: drives one [`Session`] on each socket.
//!
//! It starts all requests whose scheduled time has come (*due* requests) before it writes, so that they share a system
//! call.

use std::{
    future::poll_fn,
    io,
    net::SocketAddr,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Instant,
};

use futures_util::future::LocalBoxFuture;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, rustls::pki_types::ServerName};

use crate::{
    operation::{Completed, Operation, Ticket},
    plan::Plan,
    timer::Timer,
    worker::{CONNECT_TIMEOUT, Shared, Worker},
};

/// Why a session has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Disconnect {
    /// The connection is closed or broken.
    Closed,
    /// The server has violated the protocol in this way.
    Protocol(String),
}

/// The client side of a protocol on one connection.
pub trait Session {
    /// How many more requests the connection accepts now.
    fn room(&self) -> usize;
    /// Whether the connection accepts no further requests.
    fn is_closing(&self) -> bool;
    /// Queues a request, which `poll` sends.
    fn start(&mut self, ticket: Ticket, operation: &Operation);
    /// Gives up a request that has timed out. If its answer still arrives, `poll` ignores it.
    fn abandon(&mut self, ticket: Ticket);
    /// Writes and reads until the socket would block, and appends the requests that have ended to `done`.
    ///
    /// # Errors
    /// The connection has ended. `done` may still have grown.
    fn poll(&mut self, cx: &mut Context<'_>, done: &mut Vec<Completed>) -> Result<(), Disconnect>;
}

/// The handshake of a session.
pub type Handshake = LocalBoxFuture<'static, io::Result<Box<dyn Session>>>;

/// Begins a session on a new connection. The string is the server's `host:port`.
pub type Protocol = Rc<dyn Fn(Socket, &str, &Plan) -> Handshake>;

/// Sends the requests of one connection (`worker`) until the run is over. Reconnects if the connection breaks.
pub(crate) async fn drive(
    shared: Rc<Shared>,
    mut worker: Worker,
    connector: Connector,
    handshake: impl Fn(Socket) -> Handshake,
) -> io::Result<()> {
    let mut timer = Timer::new()?;
    while worker.should_connect(&shared) {
        let opened = async {
            let session = handshake(connector.connect().await?).await;
            session.inspect_err(|error| shared.note(&error.to_string()))
        };
        match opened.await {
            Ok(session) => {
                let mut connection = Connection {
                    session,
                    worker: &mut worker,
                    timer: &mut timer,
                    done: Vec::new(),
                    broken: false,
                };
                let end = poll_fn(|cx| connection.poll(&shared, cx)).await?;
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
pub type Socket = Box<dyn ReadWrite>;

pub trait ReadWrite: AsyncRead + AsyncWrite + Unpin {}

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

/// A session with the worker whose requests it sends.
struct Connection<'a> {
    session: Box<dyn Session>,
    worker: &'a mut Worker,
    timer: &'a mut Timer,
    done: Vec<Completed>,
    broken: bool,
}

impl Connection<'_> {
    fn poll(&mut self, shared: &Shared, cx: &mut Context<'_>) -> Poll<io::Result<StopReason>> {
        self.exchange(shared, cx);
        loop {
            if self.broken {
                return Poll::Ready(Ok(StopReason::Closed));
            }
            let now = Instant::now();
            if self.start(shared, now) && self.exchange(shared, cx) {
                continue;
            }
            if self.session.is_closing() && self.worker.is_idle() {
                return Poll::Ready(Ok(StopReason::Closed));
            }
            if self.worker.is_finished(shared, now) {
                return Poll::Ready(Ok(StopReason::Over));
            }
            ready!(self.wait(shared, now, cx))?;
            self.exchange(shared, cx);
        }
    }

    /// Writes, reads, and records the requests that have ended. Returns whether the caller has more to do: a request
    /// or the connection has ended, or a full connection has room again.
    fn exchange(&mut self, shared: &Shared, cx: &mut Context<'_>) -> bool {
        let was_full = self.session.room() == 0;
        if let Err(disconnect) = self.session.poll(cx, &mut self.done) {
            self.broken = true;
            if let Disconnect::Protocol(violation) = disconnect {
                shared.note(&format!("protocol error of the server: {violation}"));
            }
        }
        let (now, has_ended) = (Instant::now(), !self.done.is_empty());
        for Completed { ticket, ended } in self.done.drain(..) {
            self.worker.end(shared, ticket, ended, now);
        }
        has_ended || self.broken || was_full && self.session.room() > 0
    }

    /// Starts the requests that are due, up to the connection's limit. Returns whether it has started any.
    fn start(&mut self, shared: &Shared, now: Instant) -> bool {
        let mut has_started = false;
        while self.session.room() > 0
            && let Some((ticket, operation)) = self.worker.begin(shared, now)
        {
            self.session.start(ticket, &operation);
            has_started = true;
        }
        has_started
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
            let expired = self.worker.expire(shared, now);
            for ticket in &expired {
                self.session.abandon(*ticket);
            }
            if !expired.is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
        let wake = self.worker.wakes_at(shared, now, self.session.room() > 0);
        self.timer.poll(wake, now, cx)
    }
}
