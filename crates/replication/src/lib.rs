//! Replication: executes requests on the owners of their keys, and keeps the copies of each slot complete.
//!
//! ```text
//! requests    coordinator ─► transport ─► replica ─► store
//! missed      coordinator ─► hints ─► transport ─► replica ─► store
//! copies      slot_copy (new owners), repair (differences) ─► transport ─► replica ─► store
//! large       staging ─► fetch ─► transport ─► staging of the source
//! ```
//!
//! [`coordinator`], [`hints`], [`slot_copy`], [`repair`] and [`keyspace`] share the components in
//! [`context::NodeContext`]. The simulator replaces [`transport::dial`] (connections to peers) and [`wal::Disk`] (the
//! data directory).

#![allow(
    missing_docs,
    reason = "only this repository uses the library, and comments do not repeat names"
)]

pub mod cluster_map;
pub mod context;
pub mod coordinator;
pub mod expired_fields;
pub mod fetch;
pub mod hints;
pub mod keyspace;
pub mod local_reads;
pub mod notifications;
pub mod popularity;
pub mod removal;
pub mod repair;
pub mod replica;
pub mod slot_copy;
pub mod staging;
// The tests of the peer service use it too. With a Cargo feature, `cargo test` and `cargo build` could not share their crates.
#[cfg(any(test, debug_assertions))]
pub mod test_nodes;
pub mod transport;
pub mod wal;

#[cfg(feature = "planted-bugs")]
use shard_cache_core::planted;
use shard_cache_core::{
    collections, envelope, event, intent, key, operation, patch, pattern, permits, proposal,
    protocol, quorum, receipts, ring, scale, slot_set, store, subscription, survey, sync, trace,
    tree, update, value, version,
};
use shard_cache_runtime::{background, clock, clock_skew, config, security, telemetry, workers};
