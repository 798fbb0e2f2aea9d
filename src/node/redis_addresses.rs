//! The addresses that nodes announce to Redis clients, and their form in the report of a node.

use shard_cache_membership::identity::NodeId;
use shard_cache_proto::cluster::NodeReport;

use super::{Addresses, Advertised};
use crate::{
    config::{Advertise, Config},
    resp::discovery::{Endpoint, RedisNode},
};

/// This node with the addresses that it announces.
pub(super) fn own_node(
    config: &Config,
    id: NodeId,
    addresses: Addresses,
    advertised: &Advertised,
) -> RedisNode {
    let announce = config.server.resp.announce.as_ref();
    let host = announce.map_or(advertised.host.trim_matches(['[', ']']), |it| &it.host);
    let endpoint = |port| Endpoint {
        host: host.to_owned(),
        port,
    };
    let port = announce.and_then(|announce| announce.port);
    RedisNode {
        id: id.0,
        address: endpoint(port.unwrap_or(addresses.grpc.port())),
        cluster_address: addresses.resp_cluster.map(|it| endpoint(it.port())),
        sentinel_address: addresses.sentinel.map(|it| endpoint(it.port())),
    }
}

/// An address as a [`NodeReport`] contains it. Empty for `None`.
pub(super) fn address_text(address: Option<&Endpoint>) -> String {
    let text = |Endpoint { host, port }: &Endpoint| {
        let (host, port) = (host.clone(), Some(*port));
        Advertise { host, port }.to_string()
    };
    address.map(text).unwrap_or_default()
}

/// A peer with the addresses of its report. `None` if the report has no valid address.
pub(super) fn reported_node(id: NodeId, report: &NodeReport) -> Option<RedisNode> {
    let endpoint = |text: &str| {
        let Advertise { host, port } = text.parse().ok()?;
        Some(Endpoint { host, port: port? })
    };
    Some(RedisNode {
        id: id.0,
        address: endpoint(&report.redis_address)?,
        cluster_address: endpoint(&report.redis_cluster_address),
        sentinel_address: endpoint(&report.redis_sentinel_address),
    })
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv6Addr, SocketAddr};

    use super::*;

    #[test]
    fn a_peer_learns_the_announced_addresses_from_the_report() {
        let address = |port| SocketAddr::from((Ipv6Addr::LOCALHOST, port));
        let addresses = Addresses {
            grpc: address(8080),
            http: address(8081),
            resp: None,
            resp_cluster: Some(address(7001)),
            sentinel: None,
            peer: address(7946),
        };
        let advertised = Advertised {
            peer: addresses.peer,
            host: "[::1]".to_owned(),
        };
        for (announce, expected) in [
            (None, ["[::1]:8080", "[::1]:7001"]),
            (Some("cache"), ["cache:8080", "cache:7001"]),
            (Some("cache:6379"), ["cache:6379", "cache:7001"]),
        ] {
            let mut config = Config::default();
            config.server.resp.announce = announce.map(|text| text.parse().unwrap());
            let own = own_node(&config, NodeId(7), addresses, &advertised);
            let report = NodeReport {
                redis_address: address_text(Some(&own.address)),
                redis_cluster_address: address_text(own.cluster_address.as_ref()),
                redis_sentinel_address: address_text(own.sentinel_address.as_ref()),
                ..NodeReport::default()
            };
            let reported = [&report.redis_address, &report.redis_cluster_address];
            assert_eq!(reported, expected);
            assert_eq!(reported_node(NodeId(7), &report), Some(own));
        }
    }

    #[test]
    fn a_peer_of_an_older_release_has_no_address() {
        assert_eq!(reported_node(NodeId(7), &NodeReport::default()), None);
    }
}
