//! Where a member stands. *Zones* are failure domains that the owners of a slot are spread over. A *replica set* is a group of
//! nodes that own the same slots.
//!
//! Nodes always exchange ring members together with both, so that all nodes that know the members compute the same ring.

use serde::{Deserialize, Serialize};
use shard_cache_placement::{Candidate, replica_set_id, zone_id};

use crate::ring::RingMember;

/// Identifies a zone by the hash of its name. Part of the protocol between nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ZoneId(pub u64);

impl ZoneId {
    /// Hashes a zone name with XXH3 and seed 0. `None` for the empty name, which means no zone.
    pub fn of_name(name: &str) -> Option<Self> {
        zone_id(name).map(Self)
    }
}

/// Identifies a replica set by the hash of its name. Part of the protocol between nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ReplicaSetId(pub u64);

impl ReplicaSetId {
    /// `None` for the empty name, which means no set.
    pub fn of_name(name: &str) -> Option<Self> {
        replica_set_id(name).map(Self)
    }
}

/// A ring member with its zone and its replica set. Ordered by member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ZonedMember {
    pub member: RingMember,
    /// A member without a zone is a failure domain of its own.
    pub zone: Option<ZoneId>,
    /// A member without a set is a set of its own.
    pub replica_set: Option<ReplicaSetId>,
}

impl ZonedMember {
    pub const fn without_zone(member: RingMember) -> Self {
        Self {
            member,
            zone: None,
            replica_set: None,
        }
    }

    /// Converts the member to the input type of the crate `placement`.
    pub(super) fn candidate(self) -> Candidate {
        Candidate {
            node_id: self.member.node_id.0,
            zone: self.zone.map(|zone| zone.0),
            replica_set: self.replica_set.map(|set| set.0),
        }
    }
}
