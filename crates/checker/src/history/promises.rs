//! The promises of a cluster: the invariants that a history is judged by, with their limits.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

/// A guarantee of the product, as numbered in `docs/consistency.md`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Guarantee {
    /// An acknowledged write survives the loss of any one node.
    G1,
    /// After all faults have ended, all owners of a key converge.
    G2,
    /// An acknowledged delete is never undone.
    G3,
    /// Read your writes and monotonic reads, in real-time order across clients.
    G4,
    /// A write that starts after another was acknowledged gets a higher version.
    G5,
    /// No value is served more than 500 ms after its expiry.
    G6,
    /// Each reply says whether the request was applied, certainly not applied, or possibly applied.
    G7,
    /// If fewer owners take part than the consistency level requires, the reply says so.
    G8,
    /// Atomic updates are linearizable, and a write takes effect at most once.
    G9,
    /// After an acknowledged flush, reads return no data from before the flush.
    G10,
    /// A scan includes every key that existed throughout.
    G11,
    /// Transactions are strictly serializable, and take effect completely or not at all.
    G12,
    /// While one node is faulty, every command at the other nodes succeeds.
    G13,
    /// A fill stores no value that was loaded before an acknowledged write of its key.
    G15,
    /// Requirements without a number: reads return only written values, resources are bounded, members agree, and
    /// owners change by the rules of `docs/internals/slots.md`.
    Basic,
}

/// An invariant.
///
/// `crates/checker/src/check` checks most invariants in a history, with one module for each. The first comment of a
/// module says exactly what violates the invariant, and which exceptions apply. Seven invariants need data that
/// histories lack, so the simulator checks them while it runs. `sim/src/invariants` checks the three about slot
/// configurations, `sim/src/keyspace.rs` the two about flushes and scans, `sim/src/transactions` the one about
/// transactions, and `sim/src/one_fault` the last one.
///
/// An *owner* of a key is a node that stores it. A *configuration* is a numbered list of the owners of a slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Invariant {
    /// Every value that a read returns was written before the read ended. No version has two different values.
    NoInvention,
    /// An acknowledged write is not lost.
    Durability,
    /// All owners of a key hold the same version of it 60 seconds after all faults have ended.
    Convergence,
    /// A read returns no value that is older than an acknowledged delete.
    NoResurrection,
    /// A read returns no older version than any that was acknowledged or read before the read started.
    ReadYourWrites,
    /// A write that starts after another one was acknowledged gets a higher version.
    WriteOrder,
    /// No value is served more than 500 ms after its expiry.
    Expiry,
    /// A request that was reported as failed has no effect.
    FailedMeansFailed,
    /// If fewer owners take part than the consistency level requires, the reply says that it is degraded.
    NoSilentDegrade,
    /// No node exceeds the limit of a [`super::Resource`]. If a resource has no limit, its usage does not grow
    /// indefinitely.
    BoundedResources,
    /// When all faults have ended, all nodes see the same members after 6 seconds and have the same ring after 10
    /// seconds. No ring contains a node that left gracefully.
    MembershipAgreement,
    /// A node does not return to an earlier configuration of a slot, unless it restarts.
    ConfigurationRises,
    /// An owner that counts as *full* has every write that was acknowledged in earlier configurations of the slot.
    FullCovers,
    /// At any time, at most one configuration of a slot can acknowledge writes.
    OneConfiguration,
    /// The operations on a key with atomic updates are linearizable, including Redis commands and transactions. On
    /// all keys, a quorum write takes effect at most once, and not after its fence.
    Linearizable,
    /// Reads and scans return nothing that was acknowledged before an acknowledged flush began.
    FlushFinal,
    /// A scan includes every key that existed throughout the scan.
    ScanComplete,
    /// The transactions and other requests on a group of keys have a serial order that agrees with real time.
    Serializable,
    /// A Redis client learns the outcome of its write if its node regains a quorum within `max_request_timeout`. The simulator
    /// checks this while it runs, in `sim/src/collections.rs`.
    OutcomeKnown,
    /// While one node is faulty, every command at the other nodes succeeds.
    FaultMasked,
    /// Unless it is labelled as stale, a read returns no value that was loaded before an acknowledged invalidation began. The
    /// simulator checks this while it runs, in `sim/src/fills.rs`.
    NoStaleFill,
}

impl Invariant {
    /// All invariants, in the order of reports.
    pub const ALL: [Self; 21] = [
        Self::NoInvention,
        Self::Durability,
        Self::Convergence,
        Self::NoResurrection,
        Self::ReadYourWrites,
        Self::WriteOrder,
        Self::Expiry,
        Self::FailedMeansFailed,
        Self::NoSilentDegrade,
        Self::BoundedResources,
        Self::MembershipAgreement,
        Self::ConfigurationRises,
        Self::FullCovers,
        Self::OneConfiguration,
        Self::Linearizable,
        Self::FlushFinal,
        Self::ScanComplete,
        Self::Serializable,
        Self::OutcomeKnown,
        Self::FaultMasked,
        Self::NoStaleFill,
    ];

    pub const fn guarantee(self) -> Guarantee {
        match self {
            Self::Durability => Guarantee::G1,
            Self::Convergence => Guarantee::G2,
            Self::NoResurrection => Guarantee::G3,
            Self::ReadYourWrites => Guarantee::G4,
            Self::WriteOrder => Guarantee::G5,
            Self::Expiry => Guarantee::G6,
            Self::FailedMeansFailed | Self::OutcomeKnown => Guarantee::G7,
            Self::NoSilentDegrade => Guarantee::G8,
            Self::Linearizable => Guarantee::G9,
            Self::FlushFinal => Guarantee::G10,
            Self::NoStaleFill => Guarantee::G15,
            Self::ScanComplete => Guarantee::G11,
            Self::Serializable => Guarantee::G12,
            Self::FaultMasked => Guarantee::G13,
            Self::NoInvention
            | Self::BoundedResources
            | Self::MembershipAgreement
            | Self::ConfigurationRises
            | Self::FullCovers
            | Self::OneConfiguration => Guarantee::Basic,
        }
    }
}

/// The invariant's name in the history format.
impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl fmt::Display for Guarantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Minimum counts of operations and faults in a history. Unrelated to the *floor* of a slot.
///
/// If a history is below one of them, it is *vacuous*: too little happened for a verdict. Zero turns a minimum off.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Floors {
    /// Requests.
    pub operations_min: u64,
    /// Acknowledged writes.
    pub acknowledged_min: u64,
    /// Reads that returned a value.
    pub hits_min: u64,
    /// Reads that the checker compared with the version of an earlier operation on the key. Reads that returned a miss
    /// or an older value for a legal reason, such as an eviction, do not count.
    pub judged_min: u64,
    /// Faults.
    pub faults_min: u64,
    /// Requests that started while a fault was active.
    pub during_faults_min: u64,
    /// Keys for which the checker compared the final records of all owners.
    pub compared_min: u64,
}

/// The promises that a history is judged by.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Promises {
    pub invariants: BTreeSet<Invariant>,
    /// How long after its expiry a value may still be served.
    pub expiry_margin_ns: u64,
    /// Time limit for all owners of a key to converge, from the end of all faults.
    pub data_agrees_within_ns: u64,
    /// Time limit for all nodes to see the same members, from the end of all faults.
    pub members_agree_within_ns: u64,
    /// Time limit for all nodes to have the same ring, from the end of all faults.
    pub ring_agrees_within_ns: u64,
    /// Whether an owner remembers the version of an evicted or expired value, and still rejects older versions. If
    /// false, G3, G4 and G5 do not apply to a key after a possible eviction or expiry. False only in
    /// histories of releases without marks.
    pub gone_leaves_a_trace: bool,
    /// Whether a slot that lost too many owners starts empty. If not, reads may return its older values again.
    pub lost_slot_starts_afresh: bool,
    /// Whether acknowledged writes survive a change of owners. If not, G1, G3, G4 and G5 do not apply to writes that
    /// were made before the new owners had copied the data.
    pub owners_change_safely: bool,
    /// Whether a value keeps the version that the reply to its write reported. If false, the cluster may store the
    /// value again with a higher version, for example when a coordinator completes an unfinished update of the key.
    pub versions_are_final: bool,
    /// Whether a plain write that requires a quorum takes effect at most once. If false, its coordinator may repeat it
    /// with a higher version. False only if a member runs a release without receipts.
    pub writes_apply_once: bool,
    /// Minimum counts for a verdict.
    pub floors: Floors,
}

impl Promises {
    /// All promises of the product.
    pub fn full() -> Self {
        Self {
            invariants: Invariant::ALL.into(),
            expiry_margin_ns: 500_000_000,
            data_agrees_within_ns: 60_000_000_000,
            members_agree_within_ns: 6_000_000_000,
            ring_agrees_within_ns: 10_000_000_000,
            gone_leaves_a_trace: true,
            lost_slot_starts_afresh: true,
            owners_change_safely: true,
            versions_are_final: true,
            writes_apply_once: true,
            floors: Floors::default(),
        }
    }

    pub fn hold(&self, invariant: Invariant) -> bool {
        self.invariants.contains(&invariant)
    }
}

/// The promises that the current release keeps: all except `versions_are_final`.
impl Default for Promises {
    fn default() -> Self {
        Self {
            versions_are_final: false,
            ..Self::full()
        }
    }
}
