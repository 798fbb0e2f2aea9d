//! Connects to the collector.

use std::{
    io,
    task::{Context, Poll},
};

use http::Uri;
use hyper_util::rt::TokioIo;
use shard_cache_membership::resolver::HostResolver;
use tokio::net::TcpStream;

use crate::clock::BoxFuture;

/// The default port of `http` URLs.
const HTTP_PORT: u16 = 80;

/// Opens TCP connections. It resolves host names without the C library.
pub(super) struct Connector;

impl tower_service::Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, collector: Uri) -> Self::Future {
        Box::pin(async move {
            let host = collector.host().unwrap_or_default();
            let host = host.trim_start_matches('[').trim_end_matches(']');
            let port = collector.port_u16().unwrap_or(HTTP_PORT);
            let addresses = HostResolver::default().lookup(host, port).await?;
            let stream = TcpStream::connect(&addresses[..]).await?;
            stream.set_nodelay(true)?;
            Ok(TokioIo::new(stream))
        })
    }
}
