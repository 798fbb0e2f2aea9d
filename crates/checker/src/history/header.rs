//! The header of a history: the cluster, the accuracy of the recorded times, and the invariants to check.

use serde::{Deserialize, Serialize};

use super::promises::Promises;

/// Version of the format on disk.
pub const FORMAT: u32 = 1;

/// The first line of a history. Only `format` and `cluster` are required.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Header {
    /// Version of the format: [`FORMAT`].
    pub format: u32,
    /// Seed of a simulated run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
    /// Command that repeats the run. `chaos/check`, which tests real clusters, writes the name of the run instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay: Option<String>,
    pub cluster: Cluster,
    /// Accuracy of the recorded times.
    #[serde(default)]
    pub clocks: Clocks,
    /// How long nodes keep the tombstones of deleted keys. `None` if unknown: then the tombstone of every delete may
    /// already have been purged. 0 if a mark may replace any tombstone at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tombstone_life_ns: Option<u64>,
    /// Whether the history has [`super::Event::Evictions`] for all evictions. If not, an eviction may have caused any
    /// miss.
    #[serde(default)]
    pub evictions_recorded: bool,
    /// Invariants to check, tolerances, and how many operations and faults a verdict needs. `None` for the defaults of
    /// [`Promises`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promises: Option<Promises>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// Names of all nodes that ever existed. Other records refer to nodes by their index in this list. All nodes are
    /// members from the start, except those that have a [`super::Event::Join`] before their first
    /// [`super::Event::Leave`].
    pub nodes: Vec<String>,
    /// N: owners per key, if there are enough nodes.
    pub replication_factor: u8,
    /// R: number of owners that must answer a read, if the key has N owners.
    pub read_quorum: u8,
    /// W: number of owners that must store a write, if the key has N owners.
    pub write_quorum: u8,
}

/// Accuracy of the recorded times.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Clocks {
    /// Maximum error of a recorded time. Zero in the simulator. An operation counts as earlier than another one if it
    /// ended before the other one started, by more than twice this error.
    #[serde(default)]
    pub uncertainty_ns: u64,
    /// Maximum difference between a node's clock and the history's clock, in either direction. A
    /// [`super::Event::Clock`] can give a node's clock a larger offset.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub bound_ns: u64,
    /// Unix time in milliseconds at time zero of the history. The checker uses it to convert the timestamp in a version
    /// to a time of the history. `None` if unknown: then a time to live counts from the acknowledgement of the write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch_millis: Option<u64>,
    /// If the outcome of a write is unknown: how long after its recorded end the coordinator may still assign a
    /// version. Owners may store the write even later, but only with a version that was assigned in this time. Together
    /// with `epoch_millis`, this limits the versions that the write may have. `None` if unknown: then the write may
    /// have any version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamps_within_ns: Option<u64>,
}

#[allow(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes fields by reference"
)]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Default for Header {
    fn default() -> Self {
        Self {
            format: FORMAT,
            seed: None,
            replay: None,
            cluster: Cluster::default(),
            clocks: Clocks::default(),
            tombstone_life_ns: None,
            evictions_recorded: true,
            promises: None,
        }
    }
}

/// Three nodes and the default quorums.
impl Default for Cluster {
    fn default() -> Self {
        Self {
            nodes: ["node1", "node2", "node3"].map(str::to_owned).into(),
            replication_factor: 3,
            read_quorum: 2,
            write_quorum: 2,
        }
    }
}

/// The quorum of a key with `owners` owners. This is the `configured` quorum, or a majority if the key has fewer than
/// `replication_factor` owners.
const fn quorum(configured: u8, owners: u8, replication_factor: u8) -> u8 {
    if owners < replication_factor {
        owners / 2 + 1
    } else {
        configured
    }
}

impl Cluster {
    /// Number of owners of a key in a ring with this many members.
    pub fn owners_in(&self, members: usize) -> u8 {
        u8::try_from(members).map_or(self.replication_factor, |members| {
            members.min(self.replication_factor)
        })
    }

    /// R for this many owners.
    pub const fn read_quorum_of(&self, owners: u8) -> u8 {
        quorum(self.read_quorum, owners, self.replication_factor)
    }

    /// W for this many owners.
    pub const fn write_quorum_of(&self, owners: u8) -> u8 {
        quorum(self.write_quorum, owners, self.replication_factor)
    }

    /// How many of the owners may lose their memory at once without the loss of an acknowledged write. The remaining
    /// owners must be a *cover*: enough owners to intersect every write quorum and every other cover.
    pub fn losses_tolerated(&self, owners: u8) -> u8 {
        let cover = (owners + 1)
            .saturating_sub(self.write_quorum_of(owners))
            .max(owners / 2 + 1);
        owners.saturating_sub(cover)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_owners_tolerate_one_loss_and_fewer_tolerate_none() {
        let cluster = Cluster::default();
        let tolerated = [0, 1, 2, 3].map(|owners| cluster.losses_tolerated(owners));
        assert_eq!(tolerated, [0, 0, 0, 1]);
        assert_eq!(
            [1, 2, 3].map(|owners| cluster.write_quorum_of(owners)),
            [1, 2, 2]
        );
        assert_eq!(
            [1, 2, 3, 9].map(|members| cluster.owners_in(members)),
            [1, 2, 3, 3]
        );
    }
}
