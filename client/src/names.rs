//! Resolves host names, with the system's resolver or one that the application has installed.

use std::{
    future::Future,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::OnceLock,
    task::{Context, Poll},
    vec,
};

use hyper_util::client::legacy::connect::dns::Name;
use tower_service::Service;

/// The socket addresses of a host, each with the requested port, as a future.
pub type HostAddresses = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

/// A function that resolves a host name. `host` can also be an IP address, without brackets.
pub type HostResolver = fn(host: String, port: u16) -> HostAddresses;

static INSTALLED: OnceLock<HostResolver> = OnceLock::new();

/// Installs a resolver for host names, which all clients of this process use instead of the system's.
///
/// Call this before the first client connects. If a resolver is already installed, keeps that resolver and returns
/// `false`.
pub fn install_resolver(resolver: HostResolver) -> bool {
    INSTALLED.set(resolver).is_ok()
}

/// Resolves a host name as the clients of this process do.
///
/// # Errors
/// The error of the resolver, for example if the name does not exist.
#[allow(
    clippy::disallowed_methods,
    reason = "programs that use the client as a library keep the system's resolver"
)]
pub async fn resolve_host(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    match INSTALLED.get() {
        Some(resolve) => resolve(host.to_owned(), port).await,
        None => Ok(tokio::net::lookup_host((host, port)).await?.collect()),
    }
}

/// The resolver as a service, as hyper's connector needs it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Names;

impl Service<Name> for Names {
    type Response = vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        Box::pin(async move { Ok(resolve_host(name.as_str(), 0).await?.into_iter()) })
    }
}
