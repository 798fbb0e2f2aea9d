//! Versions of the protocol between nodes. Each member gossips the range of versions that it supports.
//!
//! A new kind of message gets a new version and a [`Feature`]. Nodes send the new message only while every member
//! that is not down supports its version, so that a cluster can be upgraded node by node.

use std::net::SocketAddr;

use shard_cache_membership::{identity::NodeId, inquiry::InquiryResponse, view::View};

/// The oldest supported version, which is that of release 1.0.0. Nodes whose ranges do not overlap cannot be in the same
/// cluster.
pub const OLDEST: u8 = 20;
/// The newest supported version.
pub const NEWEST: u8 = 21;

/// A feature that a version has added. The discriminant is that version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Feature {
    /// Rings refuse each other, and a finished handoff proves a slot. Older members give up their ring for an older one.
    /// Redis cluster clients get contiguous ranges of hash slots, for which older members would name other primaries.
    Safeguards = 21,
}

impl Feature {
    /// Whether every member that gossip does not list as down supports this feature.
    #[must_use]
    pub fn is_supported_by_all(self, view: &View) -> bool {
        let mut present = view.present();
        present.all(|member| member.protocol_max >= self as u8)
    }

    /// Like [`Self::is_supported_by_all`], but includes the members that are down and have not left.
    #[must_use]
    pub fn is_supported_by_offline_members_too(self, view: &View) -> bool {
        let mut members = view.members.iter().filter(|member| !member.has_left());
        members.all(|member| member.protocol_max >= self as u8)
    }
}

/// A node whose newest protocol version is below [`OLDEST`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the node at {address} (node id {node_id}) has protocol {protocol}, and this release needs at least {OLDEST}: upgrade it \
     to 1.0.0 first"
)]
pub struct OutdatedNode {
    address: SocketAddr,
    node_id: NodeId,
    protocol: u8,
}

/// Checks the versions of a peer and of the members that it does not list as down. A peer of release 1.0.0 accepts older
/// members, and then uses algorithms that this release lacks.
///
/// # Errors
/// The first outdated node.
pub fn check_versions(peer: &InquiryResponse) -> Result<(), OutdatedNode> {
    let mut nodes = std::iter::once(&peer.by).chain(&peer.present);
    match nodes.find(|it| it.protocol_max < OLDEST) {
        None => Ok(()),
        Some(node) => Err(OutdatedNode {
            address: node.peer_addr(),
            node_id: node.node_id,
            protocol: node.protocol_max,
        }),
    }
}

#[cfg(test)]
mod tests {
    use shard_cache_membership::identity::{BootId, NodeIdentity};

    use super::*;

    #[test]
    fn a_peer_is_outdated_if_it_or_a_present_member_is_older_than_the_first_release() {
        let node = |protocol_max| NodeIdentity {
            protocol_max,
            ..NodeIdentity::new(([10, 0, 0, 1], 7946).into(), NodeId(1), BootId(1), 1)
        };
        let outdated = |by, present| {
            let peer = InquiryResponse {
                by: node(by),
                others: vec![node(present), node(1)],
                present: vec![node(present)],
            };
            check_versions(&peer).err().map(|it| it.protocol)
        };
        assert_eq!(outdated(20, NEWEST), None);
        assert_eq!(outdated(19, 20), Some(19));
        assert_eq!(outdated(20, 12), Some(12));
    }
}
