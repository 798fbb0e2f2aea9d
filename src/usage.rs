//! Which keys and clients use the memory and the network. `docs/usage.md` explains the estimates.
//!
//! - `memory`: the values of this node by database and prefix, and the largest ones.
//! - `traffic`: samples of requests and responses. `amounts`: what they stand for. `sketch`: their sums for the heaviest keys, clients and users.
//! - `merge`: combines the reports of the nodes.

pub(crate) mod amounts;
pub(crate) mod memory;
pub(crate) mod merge;
mod sketch;
pub mod traffic;

/// A node reports this many rows of each table except that of prefixes, and the cluster [`CLUSTER_ROWS`].
const NODE_ROWS: usize = 64;
const CLUSTER_ROWS: usize = 20;
