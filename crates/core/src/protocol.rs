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
    /// The owners of a slot change in several steps. Members with an older protocol version replace all owners at once.
    GradualMoves = 2,
    /// Atomic updates. Older members do not support promises, and would store records that an owner has promised to
    /// reject.
    Updates = 3,
    /// Multi-slot queries and flushes. Older members would restore flushed keys.
    Surveys = 4,
    /// Scan cursors below 2^53, which JavaScript clients can represent. Older members would misread these cursors, and
    /// continue the scan at the wrong key.
    SmallCursors = 5,
    /// A node can forward a Redis command to one owner of the key, which executes it on the key's value. Also adds
    /// lists, sets and sorted sets.
    Functions = 6,
    /// Published messages and reports of changed keys. Also adds the blocking Redis commands.
    Notifications = 7,
    /// A node with a data directory keeps its boot id across restarts. Older members cannot tell it that the directory is
    /// a stale copy.
    Restarts = 8,
    /// Reads that do not count as an access, and the drain of a node by another one. Members with this version also have a
    /// history.
    Console = 9,
    /// Nodes that have lost power stand for their former boot ids. Older members would declare their slots lost.
    Successors = 10,
    /// Owners seal slots before they raise marks, and new owners remove outdated records by the marks of their sources.
    Seals = 11,
    /// Large values travel as trees, their patches and references. Older members get whole flat values.
    Trees = 12,
    /// Intents, decision records, turns, and leases that stop plain writes. With older members, commands on several keys
    /// are atomic only for each key.
    Transactions = 13,
    /// Streams, hashes with expiring fields, and keyspace notifications. Older members cannot store these values.
    Streams = 14,
    /// One operation reads several keys. Older members get an operation for each key.
    Reads = 15,
    /// Owners report access counts and remove expired fields, and a fetch splits large elements.
    FullCaches = 16,
    /// Receipts, fences and proposals. With older members, a plain write can take effect twice, and the failure of a node
    /// can leave the outcome of other nodes' updates unknown.
    Receipts = 17,
    /// Proposals of updates and transactions, locks, deltas, and the sequencer. With older members, an update takes two round
    /// trips, and a transaction up to six.
    Proposals = 18,
    /// Replica sets and local reads. Older members would compute other owners, and do not report the hints that they keep.
    ReplicaSets = 19,
    /// Barriers, which order the keyspace events of a key, and reports of usage. Older members would not answer a barrier.
    Barriers = 20,
    /// Rings refuse each other, and a finished handoff proves a slot. Older members give up their ring for an older one.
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
