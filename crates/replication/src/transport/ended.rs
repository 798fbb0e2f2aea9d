//! Detects that the process of a peer has ended.
//!
//! A refused connection alone is no proof, because a firewall that rejects packets looks the same. If the peer's
//! address belongs to this machine, this module checks whether the peer's port is free. A free port is proof, because
//! firewall rules do not affect this check. The end of a process on another machine cannot be detected.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use tokio::net::TcpSocket;

/// Whether `address` belongs to this machine and no process uses its TCP port.
pub(super) fn has_ended(address: SocketAddr) -> bool {
    is_local(address) && is_free(address)
}

/// Whether the address belongs to this machine. For a socket that connects to a local address, the kernel chooses that
/// same address as the source. The check connects a UDP socket, which sends nothing.
fn is_local(address: SocketAddr) -> bool {
    if address.ip().is_loopback() {
        return true;
    }
    let any: IpAddr = match address {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let source = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect(address)?;
        socket.local_addr()
    });
    source.is_ok_and(|source| source.ip() == address.ip())
}

/// Whether the TCP port can be bound. The socket for this check sets `SO_REUSEADDR` and does not listen, so a node that
/// starts at the same moment can still bind the port.
fn is_free(address: SocketAddr) -> bool {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    };
    let bound = socket.and_then(|socket| {
        // Connections of the ended process may still be in TIME_WAIT.
        socket.set_reuseaddr(true)?;
        socket.bind(address)
    });
    bound.is_ok()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn detects_the_end_of_a_local_process() {
        for any in ["127.0.0.1:0", "0.0.0.0:0"] {
            let listener = TcpListener::bind(any).unwrap();
            let port = listener.local_addr().unwrap().port();
            let address = SocketAddr::from(([127, 0, 0, 1], port));
            // A connection in TIME_WAIT does not keep the port in use.
            let connected = std::net::TcpStream::connect(address).unwrap();
            let accepted = listener.accept().unwrap();
            assert!(!has_ended(address), "{any}: a process listens");
            drop((accepted, listener));
            assert!(has_ended(address), "{any}: no process listens");
            drop(connected);
        }
    }

    #[test]
    fn a_process_on_another_machine_never_counts_as_ended() {
        // Addresses that are reserved for documentation (RFC 5737, RFC 3849).
        for address in ["192.0.2.1:7946", "[2001:db8::1]:7946"] {
            assert!(!has_ended(address.parse().unwrap()), "{address}");
        }
    }
}
