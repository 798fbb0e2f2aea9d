//! Replies to CLUSTER. They describe one shard with all hash slots. If the slots were spread over several primaries,
//! clients would send SCAN to each of them, and get every key several times.

use super::nodes::{ListedNode, Listing};
use crate::resp::{
    commands::key_slot::SLOTS,
    monitoring::info::REPLICATION_OFFSET,
    wire::{fault::Fault, reply::Reply},
};

const LAST_SLOT: u16 = SLOTS - 1;

/// Makes a client ask the next node that it knows.
const DOWN: Fault = Fault::Other("CLUSTERDOWN This node knows no node that can serve requests");

/// The cluster as one client gets it.
pub(super) struct Layout {
    pub(super) listing: Listing,
    /// Whether the client ports accept TLS.
    pub(super) has_tls: bool,
}

impl Layout {
    /// The reply to CLUSTER MYID.
    pub(super) fn own_id(&self) -> Reply {
        Reply::text(self.listing.own.redis_id())
    }

    /// The reply to CLUSTER SLOTS.
    pub(super) fn slots(&self) -> Reply {
        if self.listing.usable.is_empty() {
            return DOWN.into();
        }
        let nodes = self.listing.usable.iter().map(|node| {
            Reply::Array(vec![
                Reply::text(&node.address.host),
                Reply::Integer(node.address.port.into()),
                Reply::text(node.redis_id()),
            ])
        });
        let range = all_slots().into_iter().chain(nodes);
        Reply::Array(vec![Reply::Array(range.collect())])
    }

    /// The reply to CLUSTER SHARDS.
    pub(super) fn shards(&self) -> Reply {
        if self.listing.usable.is_empty() {
            return DOWN.into();
        }
        let nodes = self.listing.usable.iter().enumerate().map(|(rank, node)| {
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
        });
        Reply::Array(vec![Reply::fields([
            ("slots", Reply::Array(all_slots())),
            ("nodes", Reply::Array(nodes.collect())),
        ])])
    }

    /// The reply to CLUSTER NODES. Clients need a line with the flag `myself`, so this node is listed as a failed
    /// replica while it cannot serve.
    pub(super) fn nodes(&self) -> Reply {
        let Listing { own, usable } = &self.listing;
        let Some(primary) = usable.first() else {
            return DOWN.into();
        };
        let line = |node: &ListedNode, failed: &str| {
            let (id, host, port) = (node.redis_id(), &node.address.host, node.address.port);
            let myself = if node.id == own.id { "myself," } else { "" };
            let state = if node.id == primary.id {
                format!("master - 0 0 1 connected 0-{LAST_SLOT}")
            } else {
                format!("slave{failed} {} 0 0 1 connected", primary.redis_id())
            };
            format!("{id} {host}:{port}@0 {myself}{state}\n")
        };
        let mut text: String = usable.iter().map(|node| line(node, "")).collect();
        if !usable.contains(own) {
            text.push_str(&line(own, ",fail"));
        }
        Reply::Text(text.into())
    }

    /// The reply to CLUSTER INFO.
    pub(super) fn info(&self) -> Reply {
        let Listing { own, usable } = &self.listing;
        let (state, slots, shards) = if usable.is_empty() {
            ("fail", 0, 0)
        } else {
            ("ok", SLOTS, 1)
        };
        let known = usable.len() + usize::from(!usable.contains(own));
        let text = format!(
            "cluster_state:{state}\r\ncluster_slots_assigned:{slots}\r\ncluster_slots_ok:{slots}\r\n\
             cluster_slots_pfail:0\r\ncluster_slots_fail:0\r\ncluster_known_nodes:{known}\r\n\
             cluster_size:{shards}\r\ncluster_current_epoch:1\r\ncluster_my_epoch:1\r\n"
        );
        Reply::Text(text.into())
    }
}

/// The first and the last hash slot.
fn all_slots() -> Vec<Reply> {
    vec![Reply::Integer(0), Reply::Integer(LAST_SLOT.into())]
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
        describe(&Layout { listing, has_tls }).write(Protocol::Resp2, &mut out);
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
    fn without_a_usable_node_the_cluster_is_down() {
        for describe in [Layout::slots, Layout::shards, Layout::nodes] {
            assert!(reply(&[], describe).starts_with("-CLUSTERDOWN "));
        }
        assert!(reply(&[], Layout::info).contains("cluster_state:fail "));
    }
}
