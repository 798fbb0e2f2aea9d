//! Runs that judge G13: while one node is faulty, every command at the other nodes succeeds within a second.
//!
//! A node is *faulty* from the start of its fault until all nodes are safe to stop again.
//!
//! - `options`: the cluster and the load of a seed
//! - `pacing`: when a fault may begin, and when it is over
//!
//! `crate::masking` follows each command, and `crate::plan` draws the faults.

mod options;
mod pacing;

pub(crate) use self::pacing::alone;
