//! Readable names. Nodes are letters, and `2 ABD` is configuration 2 with the owners A, B and D.

use std::fmt;

use shard_cache_core::{
    ring::{RingMember, slot::Configuration},
    version::Version,
};
use shard_cache_membership::identity::{self, BootId};

/// Number of boot ids that are reserved for each node. Nodes must not share a boot id, because a version identifies its
/// writer by the boot id alone.
const BOOTS: u64 = 256;

/// A node, regardless of its boot id. 0 is A.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NodeId(pub u8);

impl NodeId {
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", char::from(b'A' + self.0))
    }
}

/// The nodes that these letters name.
pub fn node_ids(letters: &str) -> Vec<NodeId> {
    let letters = letters.bytes();
    letters.map(|letter| NodeId(letter - b'A')).collect()
}

/// A node with one of its boot ids.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Member {
    pub node: NodeId,
    /// Number of earlier restarts.
    pub boot: u8,
}

impl Member {
    fn of(boot: u64) -> Self {
        Self {
            node: NodeId((boot / BOOTS) as u8),
            boot: (boot % BOOTS) as u8,
        }
    }
}

impl From<RingMember> for Member {
    fn from(member: RingMember) -> Self {
        Self::of(member.boot_id.0)
    }
}

impl From<Member> for RingMember {
    fn from(member: Member) -> Self {
        let node = u64::from(member.node.0);
        Self {
            node_id: identity::NodeId(node),
            boot_id: BootId(node * BOOTS + u64::from(member.boot)),
        }
    }
}

impl fmt::Display for Member {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.node)?;
        if self.boot > 0 {
            write!(formatter, "{}", self.boot)?;
        }
        Ok(())
    }
}

/// Formats a configuration, such as `2 ABD`. `2 AB1D` names B after one restart. `2 ABD root 1` belongs to the root
/// that began when the slot was first declared lost.
pub(crate) fn configuration(configuration: &Configuration) -> String {
    let owners = configuration.owners().iter().copied();
    let owners: String = owners
        .map(|owner| Member::from(owner).to_string())
        .collect();
    let named = format!("{} {owners}", configuration.number());
    match configuration.root().generation {
        0 => named,
        generation => format!("{named} root {generation}"),
    }
}

/// Formats several configurations. `none` if there are none.
pub fn configurations<'a>(configurations: impl IntoIterator<Item = &'a Configuration>) -> String {
    let words: Vec<String> = configurations.into_iter().map(configuration).collect();
    if words.is_empty() {
        "none".to_owned()
    } else {
        words.join(", ")
    }
}

/// Formats a version as timestamp and writer: `3-A`.
pub(crate) fn version(version: Version) -> String {
    format!("{}-{}", version.stamp.raw(), Member::of(version.writer))
}
