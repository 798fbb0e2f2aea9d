//! Detects the problems that this node reports about itself.

use shard_cache_proto::cluster as pb;

use super::NodeStatus;
use crate::{history::Problem, store::Pressure};

impl NodeStatus {
    /// The present problems, the most severe first. Does not wait for the disk.
    pub(super) fn problems(&self) -> Vec<pb::Problem> {
        let (wal, store) = (&self.context.wal, &self.context.store);
        let slots = self.ring_controller.node_phase.borrow().slots_awaiting_log;
        let problems = [
            (slots > 0).then_some(Problem::AwaitsLog { slots }),
            wal.failure().map(|cause| Problem::LogFailed { cause }),
            (wal.stall()).map(|it| Problem::DiskStalled {
                seconds: it.as_secs(),
            }),
            (store.pressure() == Pressure::AtLimit).then(|| Problem::TombstonesFull {
                bytes_max: store.tombstone_bytes_max(),
            }),
        ];
        problems.iter().flatten().map(Problem::to_proto).collect()
    }
}
