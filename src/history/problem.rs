//! The problems that a node reports about itself.
//!
//! A problem makes the node `degraded`, so `cluster health` and `node safe-to-stop` fail. It also appears in the summary,
//! and its beginning and end are events. To add one, add a variant here and detect it in `src/node/status/problems.rs`.

use std::net::SocketAddr;

use shard_cache_proto::cluster as pb;

use super::advice::lossy_step;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Problem {
    /// The log of the node fails or lacks room.
    LogFailed { cause: String },
    /// Changes have waited this long for a sync.
    DiskStalled { seconds: u64 },
    /// The tombstones have reached their limit.
    TombstonesFull { bytes_max: usize },
    /// The node has started without its log, and stays out of the ring, because this many slots would be lost.
    AwaitsLog { slots: usize },
    /// The node is the first owner of this many lost slots, which wait for `cluster accept-losses`.
    AwaitsAcceptance { slots: usize },
    /// The node has the ring with the id `own`, and refuses the node of another ring at `address`.
    ForeignRing {
        own: String,
        other: String,
        address: SocketAddr,
    },
    /// The entries that the node may not evict exceed the limit in this field of `server.cache`.
    OverLimit {
        field: &'static str,
        used: u64,
        limit: u64,
    },
}

impl Problem {
    pub const AWAITS_ACCEPTANCE: &str = "awaits_acceptance";
    pub const OVER_LIMIT: &str = "over_limit";

    pub fn to_proto(&self) -> pb::Problem {
        let (kind, text, risk, advice) = match self {
            Self::LogFailed { cause } => (
                "log_failed",
                format!("cannot write its log ({cause})"),
                "a node without a working log counts towards no write quorum",
                "add space or repair the disk, and keep the log",
            ),
            Self::DiskStalled { seconds } => (
                "disk_stalled",
                format!("has waited {seconds} s for its disk"),
                "writes through a node with a stalled disk time out",
                "check the disk, and don't stop another node",
            ),
            Self::AwaitsLog { slots } => (
                "awaits_log",
                format!("has started without its log, which {slots} slots need"),
                "these slots are unavailable",
                "mount the volume and restart the node",
            ),
            Self::AwaitsAcceptance { slots } => (
                Self::AWAITS_ACCEPTANCE,
                format!("has {slots} lost slots that wait for an operator"),
                "slots whose owners have lost their data are unavailable",
                "bring back the owners that still have the data: reconnect them, or mount their volumes and restart them",
            ),
            Self::ForeignRing {
                own,
                other,
                address,
            } => (
                "foreign_ring",
                format!(
                    "has the ring {own}, and refuses a node of another ring ({other}) at {address}"
                ),
                "the two rings have different keys",
                "remove any address of another cluster from the seeds of both clusters",
            ),
            Self::OverLimit { field, used, limit } => (
                Self::OVER_LIMIT,
                format!("is above server.cache.{field} ({used} of {limit}), and may not evict"),
                "it rejects writes, and can run out of memory",
                "raise the limit, or add a node to the same zone",
            ),
            Self::TombstonesFull { bytes_max } => (
                "tombstones_full",
                format!("has reached tombstones.bytes_max ({bytes_max} bytes)"),
                "deletes and updates wait, and fail at their deadline",
                "bring the offline members back, or raise tombstones.bytes_max",
            ),
        };
        pb::Problem {
            kind: kind.to_owned(),
            text,
            risk: risk.to_owned(),
            advice: advice.to_owned(),
            last_resort: self.last_resort(),
        }
    }

    fn last_resort(&self) -> Option<pb::NextStep> {
        match self {
            Self::AwaitsLog { .. } | Self::AwaitsAcceptance { .. } => {
                let text = "as a last resort, delete the keys of the unavailable slots with `shard-cache cluster accept-losses`";
                Some(lossy_step("accept_losses", &[], text.to_owned()))
            }
            Self::ForeignRing { own, .. } => {
                let text = format!(
                    "only if both rings belong to one cluster, delete all keys of this ring with `shard-cache cluster \
                     discard-ring {own}`, or those of the other ring on one of its nodes"
                );
                Some(lossy_step("discard_ring", &[own], text))
            }
            Self::LogFailed { .. }
            | Self::DiskStalled { .. }
            | Self::TombstonesFull { .. }
            | Self::OverLimit { .. } => None,
        }
    }
}
