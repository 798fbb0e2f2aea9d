//! Runs that judge G13: while one node is faulty, every command at the other nodes succeeds within a second.
//!
//! A node is *faulty* from the start of its fault until all nodes are safe to stop again.
//!
//! - `options`: the cluster, the load and the faults of a seed
//! - `pacing`: when a fault may begin, and when it is over
//! - `judge`: follows each command, and describes those that failed or were late

mod judge;
mod options;
mod pacing;

use std::time::Duration;

pub use self::judge::Cause;
pub(crate) use self::{
    judge::{Judge, WAIT_MAX},
    options::plan,
    pacing::alone,
};

/// How long a client waits for a reply. It exceeds [`WAIT_MAX`], so that reports show how late a reply was.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);
