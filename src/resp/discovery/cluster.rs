//! Replies to CLUSTER. By default, they describe one shard with all hash slots, because the owners of a key do not follow from
//! its hash slot.

use std::ops::RangeInclusive;

use super::nodes::{Endpoint, ListedNode, Listing, RedisNode};
use crate::{
    key::HASH_SLOTS,
    resp::{
        monitoring::info::REPLICATION_OFFSET,
        wire::{fault::Fault, reply::Reply},
    },
};

/// Makes a client ask the next node that it knows.
const DOWN: Fault = Fault::Other("CLUSTERDOWN This node knows no node that can serve requests");

/// The cluster as one client gets it.
pub(super) struct Layout {
    pub(super) own: ListedNode,
    /// Empty if no node can serve.
    pub(super) shards: Vec<Shard>,
    /// The peers that clients cannot use, but that may return.
    pub(super) failed: Vec<ListedNode>,
    /// The configuration epoch of this node.
    pub(super) epoch: u64,
    /// Whether the client ports accept TLS.
    pub(super) has_tls: bool,
}

/// A shard in the sense of Redis Cluster.
pub(super) struct Shard {
    /// The primary, and then its replicas.
    pub(super) nodes: Vec<ListedNode>,
    pub(super) ranges: Vec<RangeInclusive<u16>>,
}

impl Layout {
    pub(super) fn of_one_shard(Listing { own, usable }: Listing, has_tls: bool) -> Self {
        let shard = (!usable.is_empty()).then(|| Shard {
            nodes: usable,
            ranges: Vec::from_iter(std::iter::once(0..=HASH_SLOTS - 1)),
        });
        Self {
            own,
            shards: Vec::from_iter(shard),
            failed: Vec::new(),
            epoch: 1,
            has_tls,
        }
    }

    /// Adds these peers as failed nodes with their cluster ports, unless their id or address is already listed.
    pub(super) fn add_failed(&mut self, peers: Vec<RedisNode>) {
        for peer in peers {
            if let Some(address) = peer.cluster_address
                && !self
                    .all()
                    .any(|it| it.id == peer.id || it.address == address)
            {
                let id = peer.id;
                self.failed.push(ListedNode { id, address });
            }
        }
    }

    /// The addresses in the reply to CLUSTER NODES.
    pub(super) fn addresses(&self) -> impl Iterator<Item = &Endpoint> {
        self.all().map(|it| &it.address)
    }

    /// The reply to CLUSTER MYID.
    pub(super) fn own_id(&self) -> Reply {
        Reply::text(self.own.redis_id())
    }

    /// The reply to CLUSTER SLOTS.
    pub(super) fn slots(&self) -> Reply {
        if self.shards.is_empty() {
            return DOWN.into();
        }
        let node = |node: &ListedNode| {
            Reply::Array(vec![
                Reply::text(&node.address.host),
                Reply::Integer(node.address.port.into()),
                Reply::text(node.redis_id()),
            ])
        };
        let ranges = self
            .shards
            .iter()
            .flat_map(|shard| shard.ranges.iter().map(move |range| (range, shard)));
        let mut ranges = Vec::from_iter(ranges);
        ranges.sort_unstable_by_key(|(range, _)| *range.start());
        let describe = |(range, shard): (_, &Shard)| {
            Reply::Array(bounds(range).chain(shard.nodes.iter().map(node)).collect())
        };
        Reply::Array(ranges.into_iter().map(describe).collect())
    }

    /// The reply to CLUSTER SHARDS.
    pub(super) fn shards(&self) -> Reply {
        if self.shards.is_empty() {
            return DOWN.into();
        }
        let node = |(rank, node): (usize, &ListedNode)| {
            let port = Reply::Integer(node.address.port.into());
            let role = if rank == 0 { "master" } else { "replica" };
            let mut fields = vec![("id", Reply::text(node.redis_id())), ("port", port.clone())];
            fields.extend(self.has_tls.then_some(("tls-port", port)));
            fields.extend([
                ("ip", Reply::text(&node.address.host)),
                ("endpoint", Reply::text(&node.address.host)),
                ("role", Reply::text(role)),
                ("replication-offset", Reply::Integer(REPLICATION_OFFSET)),
                ("health", Reply::text("online")),
            ]);
            Reply::fields(fields)
        };
        let shards = self.shards.iter().map(|shard| {
            Reply::fields([
                (
                    "slots",
                    Reply::Array(shard.ranges.iter().flat_map(bounds).collect()),
                ),
                (
                    "nodes",
                    Reply::Array(shard.nodes.iter().enumerate().map(node).collect()),
                ),
            ])
        });
        Reply::Array(shards.collect())
    }

    /// The reply to CLUSTER NODES. Clients need a line with the flag `myself`, so this node is listed as a failed
    /// replica while it cannot serve.
    ///
    /// Failed peers are listed because Lettuce follows MOVED only to listed addresses. They are replicas without a primary,
    /// because Lettuce sends scans to failed primaries, and reads to a primary's failed replicas.
    pub(super) fn nodes(&self) -> Reply {
        let Some(first) = self.shards.first() else {
            return DOWN.into();
        };
        let line = |shard: &Shard, node: &ListedNode, failed: &str| {
            let (id, host, port) = (node.redis_id(), &node.address.host, node.address.port);
            let myself = if node.id == self.own.id {
                "myself,"
            } else {
                ""
            };
            let primary = &shard.nodes[0];
            let state = if node.id == primary.id {
                let range = |it: &RangeInclusive<u16>| format!(" {}-{}", it.start(), it.end());
                format!(
                    "master - 0 0 1 connected{}",
                    String::from_iter(shard.ranges.iter().map(range))
                )
            } else {
                format!("slave{failed} {} 0 0 1 connected", primary.redis_id())
            };
            format!("{id} {host}:{port}@0 {myself}{state}\n")
        };
        let lines = self
            .shards
            .iter()
            .flat_map(|shard| shard.nodes.iter().map(move |node| line(shard, node, "")));
        let mut text = String::from_iter(lines);
        if !self.usable().any(|it| *it == self.own) {
            text.push_str(&line(first, &self.own, ",fail"));
        }
        text.extend(self.failed.iter().map(|node| {
            let (id, Endpoint { host, port }) = (node.redis_id(), &node.address);
            format!("{id} {host}:{port}@0 slave,fail - 0 0 1 disconnected\n")
        }));
        Reply::Text(text.into())
    }

    /// The reply to CLUSTER INFO.
    pub(super) fn info(&self) -> Reply {
        let (state, slots) = if self.shards.is_empty() {
            ("fail", 0)
        } else {
            ("ok", HASH_SLOTS)
        };
        let shards = self
            .shards
            .iter()
            .filter(|it| !it.ranges.is_empty())
            .count();
        let (known, epoch) = (self.all().count(), self.epoch);
        let text = format!(
            "cluster_state:{state}\r\ncluster_slots_assigned:{slots}\r\ncluster_slots_ok:{slots}\r\n\
             cluster_slots_pfail:0\r\ncluster_slots_fail:0\r\ncluster_known_nodes:{known}\r\n\
             cluster_size:{shards}\r\ncluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\n"
        );
        Reply::Text(text.into())
    }

    /// This node, the usable peers and the failed peers.
    fn all(&self) -> impl Iterator<Item = &ListedNode> {
        let peers = self.usable().filter(|it| **it != self.own);
        [&self.own].into_iter().chain(peers).chain(&self.failed)
    }

    fn usable(&self) -> impl Iterator<Item = &ListedNode> {
        self.shards.iter().flat_map(|it| &it.nodes)
    }
}

/// The first and the last hash slot of a range.
fn bounds(range: &RangeInclusive<u16>) -> impl Iterator<Item = Reply> + use<> {
    [*range.start(), *range.end()]
        .into_iter()
        .map(|it| Reply::Integer(it.into()))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::resp::{clients::PortKind, discovery::Nodes, wire::reply::Protocol};

    /// The reply of node 1, with spaces for line ends and without the padding of ids.
    fn reply(usable: &[u64], describe: fn(&Layout) -> Reply) -> String {
        let ip = [10, 0, 0, 1].into();
        let listing = Nodes::example(1, usable).list(PortKind::Cluster, ip, ip);
        let (has_tls, mut out) = (false, BytesMut::new());
        describe(&Layout::of_one_shard(listing, has_tls)).write(Protocol::Resp2, &mut out);
        let text = String::from_utf8_lossy(&out).replace("\r\n", " ");
        let text = text.replace(&"0".repeat(24), "");
        text.replace(&"0".repeat(15), "id")
    }

    #[test]
    fn one_primary_has_all_slots() {
        let slots = "*1 *3 :0 :16383 *3 $2 n1 :7001 $40 id1 ";
        assert_eq!(reply(&[1], Layout::slots), slots);
        let shards = reply(&[1, 2, 3], Layout::shards);
        assert!(shards.starts_with("*1 *4 $5 slots *2 :0 :16383 $5 nodes *3 *14 "));
        let roles = ["$6 master ", "$7 replica "].map(|role| shards.matches(role).count());
        assert_eq!(roles, [1, 2]);
        assert!(reply(&[1, 2], Layout::info).contains("cluster_state:ok "));
    }

    #[test]
    fn a_node_that_cannot_serve_lists_itself_as_failed() {
        let lines = "id2 n2:7001@0 master - 0 0 1 connected 0-16383\n\
                     id1 n1:7001@0 myself,slave,fail id2 0 0 1 connected\n";
        assert!(reply(&[2], Layout::nodes).contains(lines));
        assert!(!reply(&[2], Layout::slots).contains("n1"));
    }

    #[test]
    fn a_failed_peer_is_listed_unless_another_node_has_its_address() {
        let ip = [10, 0, 0, 1].into();
        let listing = Nodes::example(1, &[1, 2]).list(PortKind::Cluster, ip, ip);
        let mut known = Nodes::example(1, &[2, 3, 4, 5]).peers;
        known[2].cluster_address = known[0].cluster_address.clone();
        known[3].cluster_address = known[1].cluster_address.clone();
        let mut layout = Layout::of_one_shard(listing, false);
        layout.add_failed(known);
        assert_eq!(Vec::from_iter(layout.failed.iter().map(|it| it.id)), [3]);
    }

    #[test]
    fn without_a_usable_node_the_cluster_is_down() {
        for describe in [Layout::slots, Layout::shards, Layout::nodes] {
            assert!(reply(&[], describe).starts_with("-CLUSTERDOWN "));
        }
        assert!(reply(&[], Layout::info).contains("cluster_state:fail "));
    }
}
