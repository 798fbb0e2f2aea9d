//! The ring: which members own which slot. The key space is divided into slots, 16384 by default.
//!
//! A [`Ring`] is an immutable value that is computed from three inputs. The *shape* is the number of slots and the
//! number of owners per slot. The *bootstrap* says when and by which node the first ring was formed. The third input is
//! the members with their zones and replica sets. Every node and client that knows these inputs computes the same owners.
//!
//! The [`roster::Roster`] decides which members are in the ring. When the members change, a new ring replaces the old
//! one. A request uses one ring throughout.
//!
//! Invariants:
//! - A slot has `min(replication_factor, members)` different owners, sorted by descending score. The score is a pair of
//!   hashes: that of the member's replica set and the slot, and that of its node id and the slot.
//! - The owners are spread over as many zones as possible. The first owner has the highest score of all members.
//! - The owners do not depend on the order in which the members are given.
//! - When a member joins or leaves, only the owner lists that it enters or leaves change. If there are more members
//!   than owners per slot, a joining member replaces exactly one owner in each of these lists, and a leaving member is
//!   replaced by exactly one. The other owners keep their order.

use serde::{Deserialize, Serialize};
use shard_cache_membership::{
    identity::{BootId, NodeId},
    view::Member,
};
use shard_cache_placement::SlotTable;
use xxhash_rust::xxh3::Xxh3;

use crate::key::Slot;

pub mod affiliation;
pub mod attachment;
pub mod operator_commands;
pub mod roster;
pub mod slot;
pub mod slot_snapshot;
pub mod table;
pub mod zone;

pub use slot::SlotConfiguration;
use zone::{ReplicaSetId, ZonedMember};

/// Maximum number of members of a ring. If more members are given, the ring consists of those with the lowest node ids.
pub const MEMBERS_MAX: usize = 4096;

/// Seed of the ring hash. Part of the protocol between nodes.
const RING_HASH_SEED: u64 = 0x7368_6172_6452_4e47;

/// Parameters that all rings of a cluster share. A node with other parameters cannot join.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Shape {
    /// Number of slots; at least 1.
    pub slots: u16,
    /// Owners per slot if there are enough members; at least 1.
    pub replication_factor: u8,
}

/// A member of the ring. Its boot id is a random number, which changes when the node restarts or discards its data.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct RingMember {
    pub node_id: NodeId,
    pub boot_id: BootId,
}

impl RingMember {
    pub const fn of(member: &Member) -> Self {
        Self {
            node_id: member.node_id,
            boot_id: member.boot_id,
        }
    }

    /// Node id and boot id in little endian, as input for hashes.
    fn to_bytes(self) -> [u8; 16] {
        pair_to_bytes(self.node_id.0, self.boot_id.0)
    }
}

/// Identifies the formation of a cluster's first ring, and so tells two clusters apart. An older bootstrap compares as
/// smaller.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Bootstrap {
    /// When the ring was formed, in milliseconds since the Unix epoch, by the clock of the node that formed it.
    pub formed_millis: u64,
    /// Boot id of the node that formed it.
    pub former: BootId,
}

impl Bootstrap {
    /// Length of the encoded form in bytes.
    pub const BYTES: usize = 16;

    /// Both fields in little endian, as nodes announce them by gossip in `NodeRecord::attachment`.
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        pair_to_bytes(self.formed_millis, self.former.0)
    }

    /// Decodes what [`Self::to_bytes`] returns. `None` for another length.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (formed, former) = bytes.split_first_chunk::<8>()?;
        let former = former.try_into().ok()?;
        Some(Self {
            formed_millis: u64::from_le_bytes(*formed),
            former: BootId(u64::from_le_bytes(former)),
        })
    }
}

/// The id of a ring for operators: the boot id of its founder.
impl std::fmt::Display for Bootstrap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.former.fmt(f)
    }
}

fn pair_to_bytes(first: u64, second: u64) -> [u8; 16] {
    let mut bytes = [0; 16];
    let (head, tail) = bytes.split_at_mut(8);
    head.copy_from_slice(&first.to_le_bytes());
    tail.copy_from_slice(&second.to_le_bytes());
    bytes
}

/// Slots and their owners. Immutable; lookups take constant time.
#[derive(Clone, Debug)]
pub struct Ring {
    shape: Shape,
    bootstrap: Bootstrap,
    /// Sorted by node id; one per node id.
    members: Box<[RingMember]>,
    /// The members in the same order, with their zones and replica sets.
    zoned: Box<[ZonedMember]>,
    /// Owners of each slot as indices into `members`.
    table: SlotTable,
    hash: u64,
}

impl Ring {
    /// Computes the ring from members in any order.
    ///
    /// If several members have the same node id, only the one with the lowest boot id is used. If there are more than
    /// [`MEMBERS_MAX`] members, those with the lowest node ids are used. A field of the shape that is 0 counts as 1.
    /// Without members, slots have no owners.
    pub fn build(shape: Shape, bootstrap: Bootstrap, mut zoned: Vec<ZonedMember>) -> Self {
        let shape = Shape {
            slots: shape.slots.max(1),
            replication_factor: shape.replication_factor.max(1),
        };
        zoned.sort_unstable();
        zoned.dedup_by_key(|zoned| zoned.member.node_id);
        zoned.truncate(MEMBERS_MAX);
        let members: Box<[_]> = zoned.iter().map(|zoned| zoned.member).collect();
        let candidates: Vec<_> = zoned.iter().map(|zoned| zoned.candidate()).collect();
        let table = SlotTable::place(shape.slots, &candidates, shape.replication_factor);
        Self {
            hash: ring_hash(shape, bootstrap, &zoned),
            shape,
            bootstrap,
            members,
            zoned: zoned.into(),
            table,
        }
    }

    /// Hash of the shape, the bootstrap, and the members with their boot ids, zones and replica sets. Equal on all nodes that have
    /// the same ring.
    pub const fn hash(&self) -> u64 {
        self.hash
    }

    /// The slot's owners, sorted by descending score. Empty if the ring has no such slot.
    pub fn owners(&self, slot: Slot) -> Owners<'_> {
        Owners {
            members: &self.members,
            indices: self.table.owners(slot),
        }
    }

    /// Owners per slot: the replication factor, or the number of members if that is smaller.
    pub const fn owner_count(&self) -> u8 {
        self.table.owner_count()
    }

    /// Configuration 1 of the slot, with the owners of this ring. A configuration is a numbered list of a slot's
    /// owners. If the ring has no such slot, the owner list is empty.
    pub fn configuration(&self, slot: Slot) -> SlotConfiguration {
        SlotConfiguration::first(self.bootstrap, self.owners(slot).iter())
    }

    /// Hash of the initial root of all slots. A root identifies the origin of a slot's data. A slot gets a new root
    /// when it is declared lost.
    pub fn root(&self) -> u64 {
        self.configuration(Slot(0)).root
    }

    /// The members, sorted by node id.
    pub const fn members(&self) -> &[RingMember] {
        &self.members
    }

    /// The members with their zones, sorted by node id, as [`build`](Self::build) takes them.
    pub fn zoned_members(&self) -> impl ExactSizeIterator<Item = ZonedMember> {
        self.zoned.iter().copied()
    }

    /// The replica set of a member. `None` if it has none, or is not in the ring.
    pub fn replica_set(&self, node_id: NodeId) -> Option<ReplicaSetId> {
        let index = self.members.binary_search_by_key(&node_id, |it| it.node_id);
        self.zoned[index.ok()?].replica_set
    }

    pub const fn shape(&self) -> Shape {
        self.shape
    }

    pub const fn bootstrap(&self) -> Bootstrap {
        self.bootstrap
    }

    /// Number of slots that the node owns. Visits all slots.
    pub fn owned_slots(&self, node_id: NodeId) -> u32 {
        let is_owned = |slot: Slot| self.owners(slot).position(node_id).is_some();
        let slots = self.table.slots();
        slots.map(|slot| u32::from(is_owned(slot))).sum()
    }

    /// The score of the member's replica set for the slot. Without a set, it is the member's own score.
    pub fn set_score(&self, node_id: NodeId, slot: Slot) -> u64 {
        shard_cache_placement::score(self.replica_set(node_id).map_or(node_id.0, |it| it.0), slot)
    }

    /// The node's score for the slot, whether or not it is in the ring.
    pub fn score(node_id: NodeId, slot: Slot) -> u64 {
        shard_cache_placement::score(node_id.0, slot)
    }
}

/// The owners of one slot, sorted by descending score.
#[derive(Clone, Copy, Debug)]
pub struct Owners<'a> {
    members: &'a [RingMember],
    indices: &'a [u16],
}

impl<'a> Owners<'a> {
    pub const fn indices(self) -> &'a [u16] {
        self.indices
    }

    pub const fn len(self) -> usize {
        self.indices.len()
    }

    pub const fn is_empty(self) -> bool {
        self.indices.is_empty()
    }

    pub fn iter(self) -> impl ExactSizeIterator<Item = &'a RingMember> {
        self.indices
            .iter()
            .map(move |&index| &self.members[usize::from(index)])
    }

    /// The node's position among the owners, from 0; `None` if it is not an owner.
    pub fn position(self, node_id: NodeId) -> Option<usize> {
        self.iter().position(|owner| owner.node_id == node_id)
    }
}

/// Hashes these values in little endian: the shape and the bootstrap; then the node id and boot id of each member, by
/// ascending node id; then the node id and zone of each member that has a zone; then likewise the replica sets.
fn ring_hash(shape: Shape, bootstrap: Bootstrap, zoned: &[ZonedMember]) -> u64 {
    let mut hasher = Xxh3::with_seed(RING_HASH_SEED);
    hasher.update(&shape.slots.to_le_bytes());
    hasher.update(&[shape.replication_factor]);
    hasher.update(&bootstrap.to_bytes());
    for zoned in zoned {
        hasher.update(&zoned.member.to_bytes());
    }
    for zoned in zoned {
        if let Some(zone) = zoned.zone {
            hasher.update(&pair_to_bytes(zoned.member.node_id.0, zone.0));
        }
    }
    for zoned in zoned {
        if let Some(set) = zoned.replica_set {
            hasher.update(&pair_to_bytes(zoned.member.node_id.0, set.0));
        }
    }
    hasher.digest()
}

#[cfg(test)]
mod test_rings;
#[cfg(test)]
mod tests;
