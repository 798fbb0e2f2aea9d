//! A TCP connection with or without TLS.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::TlsStream;

/// A TCP connection with or without TLS.
pub enum Stream {
    Plain(TcpStream),
    /// Boxed, because it is much larger than a socket.
    Tls(Box<TlsStream<TcpStream>>),
}

/// How the other side has authenticated itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Authentication {
    None,
    /// A peer's raw public key, which is derived from a cluster secret, or a client's certificate.
    Key(Vec<u8>),
}

impl Stream {
    /// Polls for received bytes or the end of the stream, without consuming anything. With TLS, `buffer` receives the
    /// bytes still encrypted.
    pub fn poll_peek(
        &self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<usize>> {
        self.socket().poll_peek(context, buffer)
    }

    fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream.get_ref().0,
        }
    }

    /// Address of the other side, for the log. Empty if the connection is closed.
    pub fn peer(&self) -> String {
        let address = self.socket().peer_addr();
        address.map_or_else(|_closed| String::new(), |address| address.to_string())
    }

    /// The addresses of the other side and of this side. An address is `0.0.0.0:0` if the connection is closed.
    pub fn addresses(&self) -> [std::net::SocketAddr; 2] {
        let socket = self.socket();
        [socket.peer_addr(), socket.local_addr()].map(|address| match address {
            Ok(address) => (address.ip().to_canonical(), address.port()).into(),
            Err(_closed) => ([0; 4], 0).into(),
        })
    }

    /// Whether the client has presented a certificate. The handshake has verified it.
    pub fn is_certified(&self) -> bool {
        match self {
            Self::Plain(_) => false,
            Self::Tls(stream) => stream.get_ref().1.peer_certificates().is_some(),
        }
    }

    pub fn proof(&self) -> Authentication {
        let Self::Tls(stream) = self else {
            return Authentication::None;
        };
        let keys = stream.get_ref().1.peer_certificates();
        let key = keys.and_then(|keys| keys.first());
        key.map_or(Authentication::None, |key| {
            Authentication::Key(key.as_ref().to_vec())
        })
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Tls(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(context),
            Self::Tls(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(context, parts),
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(context, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(stream) => stream.is_write_vectored(),
            Self::Tls(stream) => stream.is_write_vectored(),
        }
    }
}
