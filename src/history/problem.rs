//! The problems that a node reports about itself.
//!
//! A problem makes the node `degraded`, so `cluster health` and `node safe-to-stop` fail. It also appears in the summary,
//! and its beginning and end are events. To add one, add a variant here and detect it in `src/node/status/problems.rs`.

use shard_cache_proto::cluster as pb;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Problem {
    /// The node has given its log up, and has not written a complete one since.
    LogFailed { cause: String },
    /// Changes have waited this long for a sync.
    DiskStalled { seconds: u64 },
    /// The tombstones have reached their limit.
    TombstonesFull { bytes_max: usize },
    /// The node has started without its log, and stays out of the ring, because this many slots would be lost.
    AwaitsLog { slots: usize },
}

impl Problem {
    pub fn to_proto(&self) -> pb::Problem {
        let (kind, text, risk, advice) = match self {
            Self::LogFailed { cause } => (
                "log_failed",
                format!("cannot write its log ({cause})"),
                "a node without a log restarts empty",
                "fix the disk, and don't restart several nodes at once",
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
                "mount its volume and restart it, or run `shard-cache cluster accept-losses`",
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
        }
    }
}
