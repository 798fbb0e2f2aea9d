//! Configurations: the numbered owner lists of a slot. `docs/internals/slots.md` defines the terms.
//!
//! - A *root* identifies the origin of a slot's data. A root begins with the first ring of the cluster, or when the
//!   slot is declared lost. Each configuration belongs to a root. Configurations of a higher root replace those of a
//!   lower root.
//! - Owners are sorted by their *score*, the rendezvous hash of the member and the slot. The highest is first.
//! - An owner is *full* if it has every write that was acknowledged under earlier configurations of the root.

use std::{
    cmp::Ordering,
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};

use shard_cache_membership::identity::NodeId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::ring::{Bootstrap, RingMember};

/// Seed of the root hash. Part of the protocol between nodes.
const ROOT_HASH_SEED: u64 = 0x7368_6172_6452_4f54;
/// Seed of the owner list hash. Part of the protocol between nodes.
const OWNERS_HASH_SEED: u64 = 0x7368_6172_644f_574e;
const FIRST_NUMBER: u32 = 1;

/// Identifies one configuration of a slot in 20 bytes. Requests between nodes include it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SlotConfiguration {
    /// Hash of the [`Root`].
    pub root: u64,
    /// Number of the configuration within its root. It only rises.
    pub number: u32,
    /// Hash of the ordered owner list, including boot ids.
    pub owners: u64,
}

impl SlotConfiguration {
    /// Configuration 1 of a slot. The first ring of the cluster determines its owners.
    pub(in crate::ring) fn first<'a>(
        bootstrap: Bootstrap,
        owners: impl Iterator<Item = &'a RingMember>,
    ) -> Self {
        Self {
            root: Root::first(bootstrap).hash(),
            number: FIRST_NUMBER,
            owners: owners_hash(owners),
        }
    }
}

/// Identifies the origin of a slot's data. It changes when the slot is declared lost. Nodes reject records of another
/// root than their own.
///
/// Of two roots, the one with the older bootstrap (the formation of the cluster's first ring) is higher. If the
/// bootstraps are equal, the one with the higher generation is higher.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Root {
    /// The formation of the cluster's first ring.
    pub bootstrap: Bootstrap,
    /// Number of times that the slot was declared lost.
    pub generation: u32,
    /// Hash of the owners of the root's first configuration. 0 in generation 0.
    ///
    /// If two nodes declare the same loss in different configurations, this hash and `first_number` tell their roots
    /// apart. Generation 0 needs no hash, because the first ring determines its owners.
    pub first_owners: u64,
    /// Number of the root's first configuration.
    pub first_number: u32,
}

impl Root {
    pub const fn first(bootstrap: Bootstrap) -> Self {
        Self {
            bootstrap,
            generation: 0,
            first_owners: 0,
            first_number: FIRST_NUMBER,
        }
    }

    /// The hash that identifies the root in requests between nodes. It covers the bootstrap and the generation. From
    /// generation 1 on, it also covers `first_owners` and `first_number`. All values are in little endian.
    pub fn hash(&self) -> u64 {
        let mut bytes = [0; Bootstrap::BYTES + 4 + 8 + 4];
        bytes[..16].copy_from_slice(&self.bootstrap.to_bytes());
        bytes[16..20].copy_from_slice(&self.generation.to_le_bytes());
        bytes[20..28].copy_from_slice(&self.first_owners.to_le_bytes());
        bytes[28..].copy_from_slice(&self.first_number.to_le_bytes());
        let length = if self.generation == 0 {
            20
        } else {
            bytes.len()
        };
        xxh3_64_with_seed(&bytes[..length], ROOT_HASH_SEED)
    }

    /// The root that begins when the slot is declared lost in `configuration` of this root.
    pub(super) fn after_loss(&self, configuration: &Configuration) -> Self {
        Self {
            bootstrap: self.bootstrap,
            generation: self.generation.saturating_add(1),
            first_owners: configuration.id().owners,
            first_number: configuration.number(),
        }
    }
}

impl PartialOrd for Root {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Root {
    fn cmp(&self, other: &Self) -> Ordering {
        // The older bootstrap is smaller, and its root is higher.
        other
            .bootstrap
            .cmp(&self.bootstrap)
            .then_with(|| self.generation.cmp(&other.generation))
            .then_with(|| self.first_owners.cmp(&other.first_owners))
            .then_with(|| self.first_number.cmp(&other.first_number))
    }
}

/// A numbered owner list of a slot. The configurations of a slot are totally ordered by root, number and owners.
///
/// Cheap to clone, because clones share one allocation.
#[derive(Clone)]
pub struct Configuration(Arc<Parts>);

struct Parts {
    root: Root,
    number: u32,
    owners: Box<[RingMember]>,
    id: SlotConfiguration,
}

impl Configuration {
    /// Creates a configuration. The owners must be sorted by descending score.
    pub fn new(root: Root, number: u32, owners: impl Into<Box<[RingMember]>>) -> Self {
        let owners = owners.into();
        let id = SlotConfiguration {
            root: root.hash(),
            number,
            owners: owners_hash(owners.iter()),
        };
        Self(Arc::new(Parts {
            root,
            number,
            owners,
            id,
        }))
    }

    /// Configuration 1 of a slot. The first ring of the cluster determines its owners.
    pub fn first(bootstrap: Bootstrap, owners: impl Into<Box<[RingMember]>>) -> Self {
        Self::new(Root::first(bootstrap), FIRST_NUMBER, owners)
    }

    pub fn root(&self) -> Root {
        self.0.root
    }

    pub fn number(&self) -> u32 {
        self.0.number
    }

    /// The owners, sorted by descending score.
    pub fn owners(&self) -> &[RingMember] {
        &self.0.owners
    }

    /// The owner, if there is only one.
    pub fn single_owner(&self) -> Option<NodeId> {
        match self.owners() {
            [owner] => Some(owner.node_id),
            _ => None,
        }
    }

    /// The short form that requests between nodes include.
    pub fn id(&self) -> SlotConfiguration {
        self.0.id
    }

    /// Whether the member is an owner under this boot id.
    pub fn names(&self, member: RingMember) -> bool {
        self.owners().contains(&member)
    }

    /// Whether the configuration names the member's node with a different boot id. The configuration is then outdated,
    /// and the member must not adopt it.
    pub fn names_former_self_of(&self, member: RingMember) -> bool {
        self.owners()
            .iter()
            .any(|owner| owner.node_id == member.node_id && owner.boot_id != member.boot_id)
    }

    /// Whether this is the lowest configuration of its root.
    pub fn is_first_of_root(&self) -> bool {
        self.number() == self.root().first_number
    }

    /// Whether this is the configuration that the slot received when the cluster was formed. The owners in this
    /// configuration are full, because there were no earlier writes.
    pub fn is_first_of_cluster(&self) -> bool {
        self.root().generation == 0 && self.is_first_of_root()
    }
}

impl PartialEq for Configuration {
    fn eq(&self, other: &Self) -> bool {
        let (left, right) = (&*self.0, &*other.0);
        Arc::ptr_eq(&self.0, &other.0)
            || (left.id == right.id && left.root == right.root && left.owners == right.owners)
    }
}

impl Eq for Configuration {}

impl Hash for Configuration {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // The hash of the owners is almost unique and needs no further hashing.
        state.write_u64(self.0.id.owners ^ u64::from(self.0.number));
    }
}

impl PartialOrd for Configuration {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Configuration {
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) {
            return Ordering::Equal;
        }
        let key = |of: &Self| (of.root(), of.number());
        key(self)
            .cmp(&key(other))
            .then_with(|| self.owners().cmp(other.owners()))
    }
}

impl fmt::Debug for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}.{}[", self.root().generation, self.number())?;
        for (place, owner) in self.owners().iter().enumerate() {
            if place > 0 {
                f.write_str(" ")?;
            }
            write!(f, "{}/{}", owner.node_id, owner.boot_id)?;
        }
        f.write_str("]")
    }
}

/// The sizes of quorums, as configured for the whole cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Quorums {
    /// Owners of a slot if there are enough members.
    pub replication_factor: u8,
    /// Owners that have to store a write before it is acknowledged.
    pub write_quorum: u8,
}

impl Quorums {
    /// The write quorum for this number of owners: as configured, or a majority if there are fewer owners than the
    /// replication factor.
    pub fn write(self, owners: usize) -> usize {
        if owners < usize::from(self.replication_factor) {
            owners / 2 + 1
        } else {
            usize::from(self.write_quorum).min(owners)
        }
    }

    /// The size of a cover for this number of owners. A cover intersects every write quorum. It is also a majority, so
    /// it intersects every other cover. After a change of owners, two disjoint groups can therefore never both serve
    /// the slot.
    pub fn cover(self, owners: usize) -> usize {
        let intersects_writes = (owners + 1).saturating_sub(self.write(owners));
        intersects_writes.max(owners / 2 + 1)
    }

    /// How many owners intersect every write quorum and every cover. Together they have every write that was
    /// acknowledged in their configuration, and know of every later configuration that has acknowledged one.
    pub fn witnesses(self, owners: usize) -> usize {
        owners + 1 - self.write(owners).min(self.cover(owners))
    }
}

/// Hashes the node id and boot id of each owner, in the order of the list and in little endian.
fn owners_hash<'a>(owners: impl Iterator<Item = &'a RingMember>) -> u64 {
    let bytes: Vec<u8> = owners.flat_map(|owner| owner.to_bytes()).collect();
    xxh3_64_with_seed(&bytes, OWNERS_HASH_SEED)
}
