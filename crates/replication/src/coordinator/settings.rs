//! The settings of the coordinator.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::{coordinator::quorum::QuorumRule, ring::slot::Quorums};

/// Settings of the coordinator that must be equal on all nodes. [`Tuning`] has the settings that may differ.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// Read quorum (R) in a cluster with at least `replication_factor` members.
    pub read_quorum: u8,
    /// Write quorum (W) in a cluster with at least `replication_factor` members.
    pub write_quorum: u8,
    /// Number of owners per slot (N). In a cluster with fewer members, every member owns every slot.
    pub replication_factor: u8,
}

/// Settings of the coordinator that can change at runtime.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Tuning {
    /// Time to live of values that are written without one. `None` means no expiry.
    pub default_ttl: Option<Duration>,
    /// Longest time that a read waits for an owner before it also asks another one. `None` disables hedging.
    pub hedge_after: Option<Duration>,
    /// Maximum share of reads that are hedged, 0 to 1.
    pub hedge_ratio: f64,
}

/// An optional duration that can be read without a lock, because every request reads it. The resolution is one
/// microsecond.
#[derive(Debug)]
pub(super) struct OptionalDuration(AtomicU64);

impl OptionalDuration {
    const ABSENT: u64 = u64::MAX;

    pub(super) fn new(duration: Option<Duration>) -> Self {
        Self(AtomicU64::new(Self::encoded(duration)))
    }

    pub(super) fn set(&self, duration: Option<Duration>) {
        self.0.store(Self::encoded(duration), Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> Option<Duration> {
        let micros = self.0.load(Ordering::Relaxed);
        (micros != Self::ABSENT).then(|| Duration::from_micros(micros))
    }

    fn encoded(duration: Option<Duration>) -> u64 {
        duration.map_or(Self::ABSENT, |duration| {
            let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
            micros.min(Self::ABSENT - 1)
        })
    }
}

impl Policy {
    /// The size of a quorum among `owners` owners. This is `configured`, or a majority if the slot has fewer owners
    /// than the replication factor.
    pub(crate) fn quorum_of(&self, owners: u8, configured: u8) -> u8 {
        let quorums = Quorums {
            replication_factor: self.replication_factor,
            write_quorum: configured,
        };
        // At most OWNERS_MAX.
        u8::try_from(quorums.write(usize::from(owners))).unwrap_or(u8::MAX)
    }

    /// The rule for the quorums among `owners` owners.
    pub(super) fn rule_of(&self, owners: u8) -> QuorumRule {
        match self.quorum_of(owners, self.write_quorum) == owners {
            true => QuorumRule::FullOwnerOfAllWrites,
            false => QuorumRule::FullOwner,
        }
    }

    /// The size of a cover: this many owners intersect every write quorum and every other cover.
    pub(crate) fn cover_of(&self, owners: u8) -> u8 {
        let quorums = Quorums {
            replication_factor: self.replication_factor,
            write_quorum: self.write_quorum,
        };
        u8::try_from(quorums.cover(usize::from(owners))).unwrap_or(u8::MAX)
    }
}
