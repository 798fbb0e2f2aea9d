//! Resolves host names without the C library.
//!
//! To resolve names, a statically linked C library loads the NSS modules of the machine. The process crashes if these
//! modules were built for another version of the library. Nodes and command-line tools therefore do not call
//! `getaddrinfo`. They use /etc/hosts and the name servers in /etc/resolv.conf. Both files are read for each lookup, so
//! that changes apply at once. Nothing is cached.
//!
//! | module | content |
//! |---|---|
//! | `hosts` | the format of /etc/hosts |
//! | `dns` | DNS lookups: search list, order of the servers, retries |
//! | `name_server` | the sockets for one name server |
//! | [`interfaces`] | the addresses of this machine |
//!
//! Names that only other NSS modules know, such as those of LDAP or multicast DNS, cannot be resolved.

mod dns;
mod hosts;
pub mod interfaces;
mod name_server;

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
    pin::Pin,
};

use thiserror::Error;

use dns::{Dns, Failure};

/// Port of name servers.
const DNS_PORT: u16 = 53;

/// Why a name was not resolved.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum LookupError {
    /// The text is not a host name, or not `host:port` where a port is required.
    #[error("{text:?} is not {expected}")]
    Invalid {
        /// The text.
        text: String,
        /// The required form.
        expected: &'static str,
    },
    /// The name does not exist, or has no address.
    #[error("{host} has no address, neither in /etc/hosts nor in DNS")]
    Unknown {
        /// The name.
        host: String,
    },
    /// The name servers have not answered, or have returned an error. A later lookup may succeed.
    #[error("{host} is not in /etc/hosts, and DNS does not answer: {reason}")]
    NoAnswer {
        /// The name.
        host: String,
        /// The last error, with the address of the name server.
        reason: String,
    },
}

impl From<LookupError> for io::Error {
    fn from(error: LookupError) -> Self {
        let kind = match error {
            LookupError::Invalid { .. } => io::ErrorKind::InvalidInput,
            LookupError::Unknown { .. } => io::ErrorKind::NotFound,
            LookupError::NoAnswer { .. } => io::ErrorKind::TimedOut,
        };
        Self::new(kind, error)
    }
}

/// Resolves host names.
#[derive(Clone, Debug)]
pub struct HostResolver {
    hosts: PathBuf,
    resolv_conf: PathBuf,
    dns_port: u16,
}

impl Default for HostResolver {
    /// The resolver of this machine.
    fn default() -> Self {
        Self::with_files("/etc/hosts", "/etc/resolv.conf", DNS_PORT)
    }
}

impl HostResolver {
    /// A resolver that reads the given files instead of /etc/hosts and /etc/resolv.conf, and contacts name servers at
    /// `dns_port`.
    pub fn with_files(
        hosts: impl Into<PathBuf>,
        resolv_conf: impl Into<PathBuf>,
        dns_port: u16,
    ) -> Self {
        Self {
            hosts: hosts.into(),
            resolv_conf: resolv_conf.into(),
            dns_port,
        }
    }

    /// Resolves `host:port`. IPv4 addresses come first. A literal IPv6 address needs brackets.
    ///
    /// # Errors
    /// [`LookupError`].
    pub async fn lookup_endpoint(&self, endpoint: &str) -> Result<Vec<SocketAddr>, LookupError> {
        let invalid = || LookupError::Invalid {
            text: endpoint.to_owned(),
            expected: "host:port, such as node1:7946 or [::1]:7946",
        };
        let (host, port) = endpoint.rsplit_once(':').ok_or_else(invalid)?;
        let port = port.parse().map_err(|_| invalid())?;
        let bare = host
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'));
        if bare.is_none() && host.contains(':') {
            return Err(invalid());
        }
        self.lookup(bare.unwrap_or(host), port).await
    }

    /// Resolves a host, and adds `port` to each address. IPv4 addresses come first.
    ///
    /// It uses the first source that knows the name: a literal address, /etc/hosts, `localhost`, the name of this
    /// machine, DNS. If no name server responds, a lookup takes as long as /etc/resolv.conf allows, and at least 10 s.
    /// With one server and default options, it takes 12 s. Cancel-safe.
    ///
    /// # Errors
    /// [`LookupError`].
    pub async fn lookup(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, LookupError> {
        let mut found = match self.resolve_locally(host) {
            found if !found.is_empty() => found,
            _ => self.ask_dns(host).await?,
        };
        found.sort_by_key(SocketAddr::is_ipv6);
        for address in &mut found {
            address.set_port(port);
        }
        Ok(found)
    }

    /// Addresses that are known without DNS.
    fn resolve_locally(&self, host: &str) -> Vec<SocketAddr> {
        if let Some(address) = interfaces::literal(host) {
            return vec![address];
        }
        let name = host.strip_suffix('.').unwrap_or(host);
        // A missing or unreadable file counts as empty.
        let text = fs::read(&self.hosts).unwrap_or_default();
        let listed = hosts::addresses(&text, name);
        if !listed.is_empty() {
            return listed;
        }
        let lower = name.to_ascii_lowercase();
        let at = |ip: IpAddr| SocketAddr::new(ip, 0);
        if lower == "localhost" || lower.ends_with(".localhost") {
            return vec![
                at(Ipv4Addr::LOCALHOST.into()),
                at(Ipv6Addr::LOCALHOST.into()),
            ];
        }
        if interfaces::is_host_name(&lower) {
            return interfaces::own_addresses().into_iter().map(at).collect();
        }
        Vec::new()
    }

    // The future is boxed so that the DNS client is compiled once, instead of in each crate that awaits it.
    #[inline(never)]
    fn ask_dns<'a>(
        &'a self,
        host: &'a str,
    ) -> Pin<Box<dyn Future<Output = Result<Vec<SocketAddr>, LookupError>> + Send + 'a>> {
        Box::pin(async move {
            let name = dns::name(host).ok_or_else(|| LookupError::Invalid {
                text: host.to_owned(),
                expected: "a host name",
            })?;
            let text = fs::read(&self.resolv_conf).unwrap_or_default();
            let own_domain = interfaces::own_domain();
            let dns = Dns::new(&text, self.dns_port, own_domain.as_deref());
            let found = dns.lookup(&name).await;
            let host = host.to_owned();
            let found = found.map_err(|failure| match failure {
                Failure::Unknown => LookupError::Unknown { host },
                Failure::ServerError(reason) | Failure::NoAnswer(reason) => {
                    LookupError::NoAnswer { host, reason }
                }
            })?;
            Ok(found.into_iter().map(|ip| SocketAddr::new(ip, 0)).collect())
        })
    }
}
