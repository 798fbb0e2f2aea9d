//! The events and samples in a history: everything that is recorded about the cluster, except requests. The glossary in
//! `docs/glossary.md` defines terms such as *ring*, *slot* and *hint*.

use serde::{Deserialize, Serialize};

use super::{
    promises::Invariant,
    version::{ValueId, Version},
};

/// An event with its time. Unrelated to the *mark* of a slot in a node's store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mark {
    pub at_ns: u64,
    pub event: Event,
}

/// An event. Nodes are indexes into [`super::Cluster::nodes`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Event {
    /// A fault takes effect.
    FaultBegin {
        /// Unique name of the fault.
        fault: String,
        /// Affected nodes.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        nodes: Vec<u32>,
    },
    /// The fault with this name has been undone.
    FaultEnd { fault: String },
    /// A node lost its memory, because it was killed or discarded its store.
    Crash { node: u32 },
    /// A node started, with empty memory and a new boot id. If there is no [`Event::Crash`] since its previous start,
    /// this start also counts as a loss of memory.
    Boot { node: u32, boot_id: u64 },
    /// A process of the node started, with or without its data. Required in histories with [`Event::ReportedUnknown`].
    ProcessStart { node: u32 },
    /// The node itself replied that the outcome of this write of a single key is unknown. A client's timeout and a broken
    /// connection do not count.
    ReportedUnknown { operation: u64 },
    /// A node was added to a ring that was formed without it, or that it had left.
    Join { node: u32 },
    /// A node left the ring: gracefully, or because it was down for longer than `cluster.ring_down_grace`.
    Leave { node: u32 },
    /// The node has completed a graceful shutdown, and its process has exited.
    Drained {
        node: u32,
        /// Whether the node reported that all data was handed over and that other nodes know of its departure.
        is_clean: bool,
    },
    /// From now on, the node's clock is this far ahead of the history's clock. Negative for behind.
    Clock { node: u32, offset_ns: i64 },
    /// From now on, these nodes own the key. Without this event, any node may own it.
    Owners { key: String, nodes: Vec<u32> },
    /// All slots are settled: every owner in the newest configuration (numbered owner list) of a slot has all writes
    /// that were acknowledged in earlier ones. No configuration in use contains a boot id that a node had before a
    /// restart. From now on, the cluster tolerates the loss of another node's memory.
    Settled,
    /// The slots were not settled in time after a fault, which violates [`Invariant::MembershipAgreement`].
    ///
    /// The chaos tool, which tests real clusters, sets the time limit with its option `--settle`.
    Unsettled { fault: String },
    /// These nodes are up and reach each other, until the next fault starts or a node starts, stops, joins or leaves.
    Healed { nodes: Vec<u32> },
    /// How often the node has evicted a value, removed a ghost, or raised the floor of a slot since it started with
    /// this boot id. A ghost is the version of an evicted or expired value. The floor of a slot is the version up to
    /// which all records of the slot count as deleted.
    Evictions { node: u32, boot_id: u64, total: u64 },
    /// The members and the ring that a node sees.
    Membership {
        node: u32,
        /// Hash of the members.
        members: u64,
        /// Hash of the node's ring.
        ring: u64,
        /// Members of the ring. Empty if they were not recorded.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        ring_members: Vec<u32>,
    },
    /// How much of a resource a node uses.
    Usage {
        node: u32,
        resource: Resource,
        used: u64,
        /// Highest legal value of `used`. `None` if only unbounded growth is a violation.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        limit: Option<u64>,
    },
    /// The program that recorded the history saw a violation that the other lines do not show.
    Broken {
        invariant: Invariant,
        /// If the violation is that a write or flush had no effect, the time at which this write or flush started.
        /// `None` for other violations. The checker ignores the violation if too many owners have lost their memory
        /// since this time.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        written_ns: Option<u64>,
        /// Description of the violation.
        what: String,
    },
}

/// A resource of a node, and the unit of its usage.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    /// Bytes of memory that the process uses.
    MemoryBytes,
    /// Number of stored entries.
    Entries,
    /// Total size of all tombstones.
    TombstoneBytes,
    /// Total size of all hints for other nodes.
    HintBytes,
    /// Number of hints for other nodes.
    Hints,
    /// Number of requests to owners that have not been answered.
    Pending,
    /// Number of operations in the send queue to another node.
    Queued,
    /// Number of asynchronous tasks in the process.
    Tasks,
    /// Gossip datagrams per second.
    GossipRate,
    /// How often the node has sent the same hint since the last sample. The maximum over all hints.
    HintSends,
    /// How often the node has requested the same page of a slot copy since the last sample. The maximum over all pages.
    PageSends,
}

impl Resource {
    pub const fn name(self) -> &'static str {
        match self {
            Self::MemoryBytes => "memory bytes",
            Self::Entries => "entries",
            Self::TombstoneBytes => "tombstone bytes",
            Self::HintBytes => "hint bytes",
            Self::Hints => "hints",
            Self::Pending => "pending exchanges",
            Self::Queued => "queued operations",
            Self::Tasks => "tasks",
            Self::GossipRate => "gossip datagrams per second",
            Self::HintSends => "sends of one hint",
            Self::PageSends => "requests for one page",
        }
    }
}

/// A *copy*: the record that an owner holds of a key at the end of the history, read directly from its store. If the
/// history contains any copy of a key, it contains a copy from every owner that is up, including owners that hold
/// nothing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OwnerCopy {
    pub at_ns: u64,
    pub node: u32,
    pub key: String,
    pub held: StoredRecord,
}

/// The record that an owner holds of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename = "Held", rename_all = "snake_case", deny_unknown_fields)]
pub enum StoredRecord {
    /// A value, expired or not.
    Value {
        value: ValueId,
        version: Version,
    },
    /// No value, but a version: a tombstone or a ghost.
    #[serde(rename = "gone")]
    Removed {
        version: Version,
    },
    Nothing,
}

impl StoredRecord {
    pub const fn version(self) -> Option<Version> {
        match self {
            Self::Value { version, .. } | Self::Removed { version } => Some(version),
            Self::Nothing => None,
        }
    }
}
