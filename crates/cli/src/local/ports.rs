//! Ports of a local cluster.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};

use shard_cache_launcher::Ports;

use crate::exit::Failure;

/// Assigns pairs of gRPC and HTTP ports from `base` on, and gossip ports from `gossip_base` on.
pub(super) fn consecutive(
    nodes: usize,
    base: u16,
    gossip_base: u16,
) -> Result<Vec<Ports>, Failure> {
    let number = |base: u16, step: usize| {
        u16::try_from(usize::from(base) + step)
            .map_err(|_| Failure::failed(format!("port {base} + {step} is more than 65535")))
    };
    let ports: Result<Vec<_>, Failure> = (0..nodes)
        .map(|index| {
            Ok(Ports {
                grpc: number(base, 2 * index)?,
                http: number(base, 2 * index + 1)?,
                gossip: number(gossip_base, index)?,
            })
        })
        .collect();
    let ports = ports?;
    let mut all: Vec<_> = ports
        .iter()
        .flat_map(|p| [p.grpc, p.http, p.gossip])
        .collect();
    all.sort_unstable();
    all.dedup();
    if all.len() < 3 * nodes {
        return Err(Failure::failed(
            "the ports of the nodes overlap: choose other base ports",
        ));
    }
    Ok(ports)
}

/// Checks that all ports are free. The error names the first one in use.
pub(super) fn check_free(ports: &[Ports]) -> Result<(), Failure> {
    for ports in ports {
        for (flag, port) in [
            ("grpc", ports.grpc),
            ("http", ports.http),
            ("gossip", ports.gossip),
        ] {
            let address = (Ipv4Addr::LOCALHOST, port);
            let is_udp = flag == "gossip";
            TcpListener::bind(address)
                .and_then(|_| if is_udp { UdpSocket::bind(address).map(drop) } else { Ok(()) })
                .map_err(|error| {
                    Failure::system(&format!("port {port} ({flag})"), &error).with_hint(
                        "stop the program that uses it, or choose other ports with --base-port, --gossip-base-port or --ports auto",
                    )
                })?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_nodes_get_the_documented_ports() {
        let ports = consecutive(3, 8080, 7946).unwrap();
        let numbers: Vec<_> = ports.iter().map(|p| (p.grpc, p.http, p.gossip)).collect();
        assert_eq!(
            numbers,
            [(8080, 8081, 7946), (8082, 8083, 7947), (8084, 8085, 7948)]
        );
    }

    #[test]
    fn overlapping_or_missing_ports_are_rejected() {
        assert!(consecutive(3, 8080, 8082).is_err());
        assert!(consecutive(2, 65532, 7946).is_ok());
        assert!(consecutive(2, 65533, 7946).is_err());
    }

    #[test]
    fn the_error_names_the_port_in_use() {
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let grpc = taken.local_addr().unwrap().port();
        let error = check_free(&[Ports {
            grpc,
            http: 0,
            gossip: 0,
        }])
        .unwrap_err();
        assert!(
            error.message.contains(&grpc.to_string()),
            "{}",
            error.message
        );
    }
}
