//! One node of shard-cache. This crate has the ports of a node, and re-exports the modules of the
//! layers below it: [`shard_cache_replication`], [`shard_cache_runtime`] and [`shard_cache_core`].
//!
//! ```text
//! requests    client ─► grpc, http, resp ─► frontend ─► coordinator ─► transport ─► peer ─► replica ─► store
//! ownership   UDP ─► membership ─► View ─► ring::roster ─► Ring ─► ring::table ─► configurations of the slots
//! ```
//!
//! [`node`] builds all components, and is the only module that knows them all.

#![recursion_limit = "256"]
#![allow(
    missing_docs,
    reason = "only this repository uses the library, and comments do not repeat names"
)]

pub mod frontend;
#[cfg(any(feature = "fuzzing", test))]
pub mod fuzzing;
pub mod grpc;
pub mod history;
pub mod http;
pub mod node;
pub mod peer;
pub mod resp;
pub mod usage;

#[cfg(feature = "planted-bugs")]
pub use shard_cache_core::planted;
pub use shard_cache_core::{
    collections, envelope, event, intent, key, operation, patch, proposal, protocol, quorum, ring,
    slot_set, store, survey, trace, tree, update, value, version,
};
use shard_cache_core::{pattern, receipts, scale, sync};
pub use shard_cache_rdb as rdb;
pub use shard_cache_replication::{
    cluster_map, context, coordinator, fetch, hints, keyspace, notifications, removal, repair,
    replica, slot_copy, staging, transport, wal,
};
use shard_cache_replication::{expired_fields, popularity};
pub use shard_cache_runtime::{
    background, clock, clock_skew, config, overload, security, telemetry, workers,
};
use shard_cache_runtime::{documents, pacer, profiles};
