//! Sockets for one name server.
//!
//! The library `hickory_resolver` identifies servers only by IP address, and does not connect its UDP sockets. This
//! module gives it connected sockets instead. They report at once if no server listens. They can also reach link-local
//! servers, whose addresses need an IPv6 zone, as in `fe80::1%eth0`.

use std::{
    future::Future,
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use hickory_resolver::net::runtime::{
    DnsUdpSocket, RuntimeProvider, TokioHandle, TokioRuntimeProvider, TokioTime,
};
use tokio::{
    io::{Interest, ReadBuf},
    net::UdpSocket,
};

/// Connects to one name server, and ignores the address that the library passes.
#[derive(Clone)]
pub(crate) struct NameServerSockets {
    pub(crate) server: SocketAddr,
    pub(crate) runtime: TokioRuntimeProvider,
}

type Connecting<T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send>>;

impl RuntimeProvider for NameServerSockets {
    type Handle = TokioHandle;
    type Timer = TokioTime;
    type Udp = ConnectedUdp;
    type Tcp = <TokioRuntimeProvider as RuntimeProvider>::Tcp;

    fn create_handle(&self) -> Self::Handle {
        self.runtime.create_handle()
    }

    fn connect_tcp(
        &self,
        _server: SocketAddr,
        from: Option<SocketAddr>,
        timeout: Option<Duration>,
    ) -> Connecting<Self::Tcp> {
        self.runtime.connect_tcp(self.server, from, timeout)
    }

    fn bind_udp(&self, from: SocketAddr, _server: SocketAddr) -> Connecting<Self::Udp> {
        let server = self.server;
        Box::pin(async move {
            let socket = UdpSocket::bind(from).await?;
            socket.connect(server).await?;
            Ok(ConnectedUdp { socket, server })
        })
    }
}

/// A UDP socket that is connected to a name server.
pub(crate) struct ConnectedUdp {
    socket: UdpSocket,
    server: SocketAddr,
}

impl ConnectedUdp {
    /// Waits for a socket error, which means that no server listens. This needs a separate wait, because the error does
    /// not make the socket readable.
    async fn error(&self) -> io::Error {
        let take = || match self.socket.take_error()? {
            Some(error) => Ok(error),
            None => Err(io::ErrorKind::WouldBlock.into()),
        };
        let taken = self.socket.async_io(Interest::ERROR, take).await;
        taken.unwrap_or_else(|error| error)
    }
}

impl DnsUdpSocket for ConnectedUdp {
    type Time = TokioTime;

    // This is the expanded form of the trait's `async fn`.
    fn recv_from<'life0, 'life1, 'async_trait>(
        &'life0 self,
        buffer: &'life1 mut [u8],
    ) -> Pin<Box<dyn Future<Output = io::Result<(usize, SocketAddr)>> + Send + 'async_trait>>
    where
        'life0: 'async_trait,
        'life1: 'async_trait,
        Self: 'async_trait,
    {
        Box::pin(async move {
            tokio::select! {
                biased;
                received = self.socket.recv(buffer) => Ok((received?, self.server)),
                error = self.error() => Err(error),
            }
        })
    }

    fn poll_recv_from(
        &self,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        let mut buffer = ReadBuf::new(buffer);
        ready!(self.socket.poll_recv(context, &mut buffer))?;
        Poll::Ready(Ok((buffer.filled().len(), self.server)))
    }

    fn poll_send_to(
        &self,
        context: &mut Context<'_>,
        bytes: &[u8],
        _server: SocketAddr,
    ) -> Poll<io::Result<usize>> {
        self.socket.poll_send(context, bytes)
    }
}
