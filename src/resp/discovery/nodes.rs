//! The nodes that can serve a Redis client, and their order.
//!
//! The order is a rendezvous hash of the client's IP address. All nodes therefore name the same primary to a client,
//! and the loss of a node moves only the clients of that node.

use std::{cmp::Reverse, net::IpAddr, sync::Arc};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{clock::Monotonic, key::Partitioner, resp::clients::PortKind, ring::Ring};

/// Knows which nodes can serve clients.
pub trait Directory: Send + Sync + 'static {
    /// The current state. Does not wait for peers.
    fn nodes(&self) -> Nodes;

    /// The peers whose addresses this node knows, including those that clients cannot use but that may return. Peers that
    /// are present come first.
    fn known_peers(&self) -> Vec<RedisNode> {
        Vec::new()
    }

    /// Whether this node has begun a graceful shutdown.
    fn is_stopping(&self) -> bool {
        false
    }

    /// The owners of the slots, and the present time. `None` unless cluster clients send keys to their owners.
    fn ring_view(&self) -> Option<(RingView, Monotonic)> {
        None
    }
}

/// What the routes are computed from.
#[derive(Clone)]
pub struct RingView {
    pub partitioner: Partitioner,
    /// `None` while this node has none.
    pub ring: Option<Arc<Ring>>,
    /// Whether this node still accepts requests.
    pub is_admitting: bool,
    /// Whether all members choose contiguous ranges where possible. Otherwise each primary is the first usable owner.
    pub allows_contiguous_ranges: bool,
    /// The epoch of this process's first routes. It differs from the epochs of the node's earlier processes.
    pub first_epoch: u64,
}

/// An address that clients connect to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    /// A host name, or an IP address without brackets.
    pub host: String,
    pub port: u16,
}

/// A node and its addresses for Redis clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RedisNode {
    /// The node id, which stays the same across restarts.
    pub id: u64,
    pub address: Endpoint,
    /// The address of `server.resp.cluster_port`, if the node has that port.
    pub cluster_address: Option<Endpoint>,
    /// The address of `server.resp.sentinel_port`, if the node has that port.
    pub sentinel_address: Option<Endpoint>,
}

/// This node and its peers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Nodes {
    pub own: RedisNode,
    /// Whether clients should use this node.
    pub is_own_usable: bool,
    /// Whether this node names itself by the IP address at which the client has reached it.
    pub uses_local_address: bool,
    /// The peers that clients may use.
    pub peers: Vec<RedisNode>,
}

/// A node as one client gets it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ListedNode {
    pub(super) id: u64,
    pub(super) address: Endpoint,
}

/// The nodes as one client gets them.
pub(super) struct Listing {
    pub(super) own: ListedNode,
    /// The nodes that the client may use. The first one is its primary.
    pub(super) usable: Vec<ListedNode>,
}

impl Nodes {
    /// The nodes that clients may use. If this node is among them, it comes first.
    pub(super) fn usable(&self) -> impl Iterator<Item = &RedisNode> {
        let own = self.is_own_usable.then_some(&self.own);
        own.into_iter().chain(&self.peers)
    }

    /// The address of a node for a client that has reached this node at the IP address `local`.
    pub(super) fn listed(&self, id: u64, address: &Endpoint, local: IpAddr) -> ListedNode {
        let mut address = address.clone();
        if id == self.own.id && self.uses_local_address && !local.is_unspecified() {
            address.host = local.to_string();
        }
        ListedNode { id, address }
    }

    /// The nodes for the client at `remote`, with the addresses of their ports of this kind. Nodes without such a port
    /// are left out.
    pub(super) fn list(&self, kind: PortKind, remote: IpAddr, local: IpAddr) -> Listing {
        let listed = |node: &RedisNode| {
            let address = match kind {
                PortKind::Standalone | PortKind::StandaloneOnly => &node.address,
                PortKind::Cluster => node.cluster_address.as_ref()?,
            };
            Some(self.listed(node.id, address, local))
        };
        let client = match remote {
            IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
            IpAddr::V6(ip) => ip.octets(),
        };
        let mut usable: Vec<_> = self.usable().filter_map(listed).collect();
        usable.sort_by_key(|node| (Reverse(xxh3_64_with_seed(&client, node.id)), node.id));
        let own = listed(&self.own);
        Listing {
            own: own.unwrap_or_else(|| self.listed(self.own.id, &self.own.address, local)),
            usable,
        }
    }
}

impl ListedNode {
    /// The id in the form that Redis uses: 40 hexadecimal digits. The first 16 are the node id.
    pub(super) fn redis_id(&self) -> String {
        format!("{:016x}{:024}", self.id, 0)
    }
}

impl Listing {
    /// The master that a failover names to the subscriber with this client port. The choice spreads the clients of one machine.
    pub(super) fn next_master(&self, client_port: u16) -> Option<&ListedNode> {
        self.usable.get(
            xxh3_64_with_seed(&client_port.to_be_bytes(), 0) as usize % self.usable.len().max(1),
        )
    }

    /// The master that the Sentinel port names: this node if clients may use it, or else the client's primary.
    pub(super) fn master(&self) -> Option<&ListedNode> {
        let own = self.usable.iter().find(|node| node.id == self.own.id);
        own.or(self.usable.first())
    }
}

#[cfg(test)]
impl Nodes {
    /// The state of the node `own` while the nodes `usable` can serve. Node 1 has the host `n1`, and so on.
    pub(super) fn example(own: u64, usable: &[u64]) -> Self {
        let node = |id: u64| {
            let host = format!("n{id}");
            let endpoint = |port| Endpoint {
                host: host.clone(),
                port,
            };
            RedisNode {
                id,
                address: endpoint(8080),
                cluster_address: Some(endpoint(7001)),
                sentinel_address: Some(endpoint(26379)),
            }
        };
        let peers = usable.iter().copied().filter(|id| *id != own);
        Self {
            own: node(own),
            is_own_usable: usable.contains(&own),
            uses_local_address: false,
            peers: peers.map(node).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(nodes: &Nodes, kind: PortKind, client: u8) -> Listing {
        nodes.list(kind, [10, 0, 0, client].into(), [10, 1, 1, 1].into())
    }

    fn primary(own: u64, usable: &[u64], client: u8) -> u64 {
        list(&Nodes::example(own, usable), PortKind::Standalone, client).usable[0].id
    }

    #[test]
    fn all_nodes_name_the_same_primary_and_clients_are_spread() {
        let mut clients = [0; 4];
        for client in 0..=u8::MAX {
            let primaries = [1, 2, 3, 4].map(|own| primary(own, &[1, 2, 3], client));
            assert_eq!(primaries, [primaries[0]; 4]);
            clients[usize::try_from(primaries[0]).unwrap()] += 1;
        }
        assert!(clients[1..].iter().all(|count| *count > 50), "{clients:?}");
    }

    #[test]
    fn the_loss_of_a_node_moves_only_its_clients() {
        for client in 0..=u8::MAX {
            let (before, after) = (primary(1, &[1, 2, 3], client), primary(1, &[1, 2], client));
            assert_eq!(before == after, before != 3);
        }
    }

    #[test]
    fn the_cluster_port_lists_only_nodes_that_have_one() {
        let mut nodes = Nodes::example(1, &[1, 2, 3]);
        nodes.peers[0].cluster_address = None;
        let usable = list(&nodes, PortKind::Cluster, 1).usable;
        let mut found: Vec<_> = usable.iter().map(|it| (it.id, it.address.port)).collect();
        found.sort_unstable();
        assert_eq!(found, [(1, 7001), (3, 7001)]);
    }

    #[test]
    fn the_local_address_replaces_only_the_host_of_this_node() {
        let mut nodes = Nodes::example(1, &[1, 2]);
        nodes.uses_local_address = true;
        let usable = list(&nodes, PortKind::Standalone, 1).usable;
        let mut hosts: Vec<_> = usable.iter().map(|it| it.address.host.as_str()).collect();
        hosts.sort_unstable();
        assert_eq!(hosts, ["10.1.1.1", "n2"]);
    }

    #[test]
    fn the_master_is_this_node_unless_it_cannot_serve() {
        let master = |usable: &[u64], client| {
            let listing = list(&Nodes::example(1, usable), PortKind::Standalone, client);
            listing.master().map(|node| node.id)
        };
        for client in 0..20 {
            assert_eq!(master(&[1, 2, 3], client), Some(1));
            assert_eq!(master(&[2, 3], client), Some(primary(2, &[2, 3], client)));
            assert_eq!(master(&[], client), None);
        }
    }
}
