//! Binds the ports of a node, and determines the address that it advertises.

mod advertised;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
};

use rustix::io::Errno;
use thiserror::Error;
use tokio::net::TcpListener;

pub use advertised::Advertised;
pub(super) use advertised::compare_with_seeds;

use crate::config::Config;

/// Maximum number of attempts to find a port that is free for both gossip (UDP) and peer links (TCP).
const PORT_ATTEMPTS_MAX: u32 = 32;

/// The bound addresses of a node. If port 0 was configured, the address has the port that the system selected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Addresses {
    pub grpc: SocketAddr,
    pub http: SocketAddr,
    /// Additional port for the Redis protocol only, if configured.
    pub resp: Option<SocketAddr>,
    /// Additional port for Redis cluster clients, if configured.
    pub resp_cluster: Option<SocketAddr>,
    /// Port for Redis Sentinel clients, if configured.
    pub sentinel: Option<SocketAddr>,
    /// Peer links over TCP, and gossip over UDP.
    pub peer: SocketAddr,
}

/// Bound sockets of a node that does not serve them yet.
pub(super) struct Sockets {
    pub(super) listeners: Listeners,
    pub(super) gossip: UdpSocket,
    pub(super) addresses: Addresses,
}

pub(super) struct Listeners {
    /// One for each bind address, all on one port.
    pub(super) grpc: Vec<TcpListener>,
    /// One for each bind address, all on one port.
    pub(super) http: Vec<TcpListener>,
    pub(super) resp: RedisListeners,
    pub(super) peer: TcpListener,
}

/// The optional ports of `server.resp`. Each has one listener per bind address, or none if it is not configured.
pub(super) struct RedisListeners {
    pub(super) standalone: Vec<TcpListener>,
    pub(super) cluster: Vec<TcpListener>,
    pub(super) sentinel: Vec<TcpListener>,
}

/// Why the node cannot listen, or has no address to advertise. Nothing was started.
#[derive(Debug, Error)]
pub enum AddressError {
    #[error("cannot listen on {address} for {protocol}: {source}{}", remedy(.source))]
    Bind {
        protocol: &'static str,
        address: SocketAddr,
        source: io::Error,
    },
    /// No port is free for both UDP and TCP.
    #[error("no port of {address} is free for both UDP and TCP after {PORT_ATTEMPTS_MAX} attempts")]
    NoCommonPort { address: IpAddr },
    /// The host in `server.advertise` has no address.
    #[error("server.advertise {advertise:?} does not resolve: {reason}")]
    Advertise { advertise: String, reason: String },
}

fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            ". If another node runs on this machine, give this one its own ports, such as --grpc-port 8082 --http-port 8083 \
             --gossip-port 7947, and join it with --seed localhost:7946"
        }
        io::ErrorKind::AddrNotAvailable => ". Set --bind to an address of this machine",
        _ => "",
    }
}

impl Sockets {
    /// Binds all configured ports. Gossip and peer links use the first address of `server.bind`.
    pub(super) async fn bind(config: &Config) -> Result<Self, AddressError> {
        let server = &config.server;
        let ips = supported(&server.bind, has_ipv6());
        let grpc = bind_all("gRPC", &ips, server.grpc.port).await?;
        let http = bind_all("HTTP", &ips, server.http.port).await?;
        let (standalone, resp) =
            bind_optional("the Redis protocol", &ips, server.resp.port).await?;
        let (cluster, resp_cluster) =
            bind_optional("Redis cluster clients", &ips, server.resp.cluster_port).await?;
        let (sentinel, sentinel_address) =
            bind_optional("Redis Sentinel clients", &ips, server.resp.sentinel_port).await?;
        let first = ips
            .first()
            .copied()
            .unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
        let (gossip, peer) = bind_pair(first, server.gossip.port).await?;
        let addresses = Addresses {
            grpc: local_address("gRPC", &grpc)?,
            http: local_address("HTTP", &http)?,
            resp,
            resp_cluster,
            sentinel: sentinel_address,
            peer: local_address("peer links", std::slice::from_ref(&peer))?,
        };
        Ok(Self {
            listeners: Listeners {
                grpc,
                http,
                resp: RedisListeners {
                    standalone,
                    cluster,
                    sentinel,
                },
                peer,
            },
            gossip,
            addresses,
        })
    }
}

/// Whether the kernel supports IPv6.
fn has_ipv6() -> bool {
    let unknown = |error: io::Error| Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT);
    !UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_err_and(unknown)
}

/// Replaces `::` by `0.0.0.0` if the kernel does not support IPv6.
fn supported(ips: &[IpAddr], has_ipv6: bool) -> Vec<IpAddr> {
    let replaced = |ip: &IpAddr| match ip {
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) if !has_ipv6 => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V4(_) | IpAddr::V6(_) => *ip,
    };
    ips.iter().map(replaced).collect()
}

async fn bind_all(
    protocol: &'static str,
    ips: &[IpAddr],
    port: u16,
) -> Result<Vec<TcpListener>, AddressError> {
    let mut listeners: Vec<TcpListener> = Vec::with_capacity(ips.len());
    for ip in ips {
        // If `port` is 0, the system selects a port for the first address, and the other addresses use the same one.
        let port = match listeners.first().and_then(|first| first.local_addr().ok()) {
            Some(chosen) => chosen.port(),
            None => port,
        };
        let address = SocketAddr::new(*ip, port);
        let listener = TcpListener::bind(address)
            .await
            .map_err(|source| AddressError::Bind {
                protocol,
                address,
                source,
            })?;
        listeners.push(listener);
    }
    Ok(listeners)
}

/// Binds a port if it is configured. Also returns its first address.
async fn bind_optional(
    protocol: &'static str,
    ips: &[IpAddr],
    port: Option<u16>,
) -> Result<(Vec<TcpListener>, Option<SocketAddr>), AddressError> {
    let Some(port) = port else {
        return Ok((Vec::new(), None));
    };
    let listeners = bind_all(protocol, ips, port).await?;
    let address = local_address(protocol, &listeners)?;
    Ok((listeners, Some(address)))
}

/// Binds the same port for UDP and TCP.
async fn bind_pair(ip: IpAddr, port: u16) -> Result<(UdpSocket, TcpListener), AddressError> {
    for _attempt in 0..PORT_ATTEMPTS_MAX {
        let address = SocketAddr::new(ip, port);
        let to_error = |source| AddressError::Bind {
            protocol: "gossip",
            address,
            source,
        };
        let gossip = UdpSocket::bind(address).map_err(to_error)?;
        let address = gossip.local_addr().map_err(to_error)?;
        match TcpListener::bind(address).await {
            Ok(peer) => return Ok((gossip, peer)),
            // The port that the system selected for UDP is in use for TCP.
            Err(error) if port == 0 && error.kind() == io::ErrorKind::AddrInUse => {}
            Err(source) => {
                return Err(AddressError::Bind {
                    protocol: "peer links",
                    address,
                    source,
                });
            }
        }
    }
    Err(AddressError::NoCommonPort { address: ip })
}

fn local_address(
    protocol: &'static str,
    listeners: &[TcpListener],
) -> Result<SocketAddr, AddressError> {
    let unbound = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
    let local = listeners.first().map(TcpListener::local_addr);
    local
        .unwrap_or_else(|| Err(io::Error::from(io::ErrorKind::NotConnected)))
        .map_err(|source| AddressError::Bind {
            protocol,
            address: unbound,
            source,
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_ipv6_the_wildcard_address_is_that_of_ipv4() {
        let ips = |texts: &[&str]| -> Vec<IpAddr> {
            texts.iter().map(|text| text.parse().unwrap()).collect()
        };
        let configured = ips(&["::", "::1", "10.0.0.1"]);
        assert_eq!(supported(&configured, true), configured);
        let without = ips(&["0.0.0.0", "::1", "10.0.0.1"]);
        assert_eq!(supported(&configured, false), without);
    }
}
