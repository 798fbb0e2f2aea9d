//! Resolves seed names to addresses. Tests replace the resolver.

use std::{future::Future, io, net::SocketAddr, pin::Pin};

pub use shard_cache_resolver::{HostResolver, LookupError, interfaces};

/// A future that yields the addresses of one name.
pub type Resolution<'a> = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'a>>;

/// Resolves seed names.
pub trait Resolver: Send + Sync + 'static {
    /// Resolves `host:port`.
    ///
    /// The future must not block the thread. It must complete even if no server answers, because the caller sets no
    /// timeout. It may be dropped at any await. Names are resolved repeatedly, so the resolver should not cache.
    fn resolve<'a>(&'a self, name: &'a str) -> Resolution<'a>;
}

/// Resolves names with `/etc/hosts` and DNS, without the C library.
#[derive(Clone, Copy, Default, Debug)]
pub struct SystemResolver;

impl Resolver for SystemResolver {
    fn resolve<'a>(&'a self, name: &'a str) -> Resolution<'a> {
        Box::pin(async move { Ok(HostResolver::default().lookup_endpoint(name).await?) })
    }
}
