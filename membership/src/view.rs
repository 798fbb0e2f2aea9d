//! The view: the members of the cluster, as one node sees them. Each published view is complete, so consumers can
//! derive their state from the latest one.

use std::{net::SocketAddr, sync::Arc};

use crate::{
    identity::{BootId, NodeId},
    record::{NodeRecord, Phase},
};

/// The members of the cluster as one node sees them, including itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct View {
    /// Incremented with every published view.
    pub version: u64,
    /// The node that this view belongs to.
    pub own: NodeId,
    /// One entry for each node id, sorted by node id. Includes members that are down or have left, for up to
    /// `AgentConfig::down_memory`.
    pub members: Vec<Member>,
}

/// One member of a view.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// Node id, stable across restarts.
    pub node_id: NodeId,
    /// Boot id.
    pub boot_id: BootId,
    /// UDP address for gossip.
    pub gossip_addr: SocketAddr,
    /// TCP address for links between nodes.
    pub peer_addr: SocketAddr,
    /// Newest version of the node-to-node protocol that the member supports.
    pub protocol_max: u8,
    /// Whether the node that this view belongs to considers the member to be up.
    pub liveness: Liveness,
    /// The description that the member gossips about itself. This node may learn of a member before it receives the
    /// description. Until then, this is `None`.
    pub record: Option<Arc<NodeRecord>>,
}

/// Whether a node considers a member to be up.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Liveness {
    /// Answers probes.
    Alive,
    /// Has not answered probes, and may still refute the suspicion.
    Suspect,
    /// Declared down, or has left.
    Down,
}

impl Liveness {
    /// The name in status outputs and logs.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Down => "down",
        }
    }

    /// Whether the member is alive or suspect.
    #[must_use]
    pub const fn is_present(self) -> bool {
        match self {
            Self::Alive | Self::Suspect => true,
            Self::Down => false,
        }
    }
}

impl Member {
    /// Whether the member has left gracefully: it is down, and its last record under this boot id says that it is
    /// leaving.
    #[must_use]
    pub fn has_left(&self) -> bool {
        let leaves =
            |record: &NodeRecord| record.phase == Phase::Leaving && record.boot_id == self.boot_id;
        self.liveness == Liveness::Down && self.record.as_deref().is_some_and(leaves)
    }
}

impl View {
    /// The member with this node id.
    #[must_use]
    pub fn member(&self, node_id: NodeId) -> Option<&Member> {
        self.members
            .binary_search_by_key(&node_id, |member| member.node_id)
            .ok()
            .and_then(|index| self.members.get(index))
    }

    /// The name of a member, or its id if its record is unknown.
    #[must_use]
    pub fn name_of(&self, node_id: NodeId) -> String {
        let record = self.member(node_id).and_then(|it| it.record.as_ref());
        record.map_or_else(|| node_id.to_string(), |record| record.name.clone())
    }

    /// Members that are alive or suspect.
    pub fn present(&self) -> impl Iterator<Item = &Member> {
        self.members
            .iter()
            .filter(|member| member.liveness.is_present())
    }
}
