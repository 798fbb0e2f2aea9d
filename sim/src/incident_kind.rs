//! The incidents that [`crate::incidents`] can run.

use std::fmt;

use clap::ValueEnum;
use serde::Serialize;

/// What happens to a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub enum Incident {
    /// A node gets the former address of a node of another cluster.
    AddressReuse,
    /// Several disks fail together, mostly because they are full.
    FullDisks,
    /// Nodes start before their volumes are mounted.
    LateVolumes,
    /// Nodes restart gracefully beside a node with less room, which evicts.
    UnequalMemory,
    /// Nodes restart gracefully, one at a time, while another one is down.
    Rollout,
    /// Two nodes stop at once, and the operator forgets them.
    ScaleDown,
    /// A replica set crashes while it coordinates transactions on the keys of another one.
    ReplicaSetLost,
    /// Two nodes stop responding, and may never return.
    MachinesLost,
    /// The operator asks a node that is cut off for advice.
    CutOff,
}

impl fmt::Display for Incident {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
