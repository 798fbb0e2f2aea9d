//! One node of shard-cache, and its command line.
//!
//! ```text
//! requests    client ─► api, http, resp ─► coordinator ─► transport ─► replica ─► store
//! missed      coordinator ─► hints ─► transport ─► replica ─► store
//! ownership   UDP ─► membership ─► View ─► ring::roster ─► Ring ─► ring::table ─► configurations of the slots
//! copies      slot_copy (new owners), repair (differences) ─► transport ─► replica ─► store
//! ```
//!
//! [`node`] builds all components, and is the only module that knows them all. `tests/architecture.rs` lists the
//! modules that each module may use. [`coordinator`], [`hints`], [`slot_copy`], [`repair`] and [`keyspace`] share the
//! components in [`context::NodeContext`].
//!
//! These modules have no I/O, no tasks and no clock, so that the simulator and the model checks can run them:
//! [`version`], [`clock_skew`], [`key`], [`operation`], [`update`], [`survey`], [`trace`], [`store`], [`ring`],
//! [`history`], [`coordinator::quorum`] and the store of [`hints`].
//!
//! All other modules access the operating system through interfaces that the simulator replaces: [`clock`] (time and
//! randomness), [`workers`] (tasks), [`transport::dial`] (connections to peers), [`overload::system`] (CPU and memory),
//! [`wal::Disk`] (the data directory), and the gossip socket of the membership crate.

#![allow(
    missing_docs,
    reason = "only this repository uses the library, and comments do not repeat names"
)]

pub mod api;
pub mod cli;
pub mod cluster_map;
pub mod context;
pub mod coordinator;
mod documents;
#[cfg(any(feature = "fuzzing", all(test, not(feature = "race"))))]
pub mod fuzzing;
pub mod hints;
pub mod history;
pub mod http;
pub mod keyspace;
pub mod node;
pub mod notifications;
pub mod repair;
pub mod replica;
pub mod resp;
pub mod slot_copy;
#[cfg(all(test, not(feature = "race")))]
mod test_nodes;
pub mod transport;
pub mod wal;

#[cfg(feature = "planted-bugs")]
pub use shard_cache_core::planted;
pub use shard_cache_core::{
    collections, key, operation, patch, protocol, quorum, ring, slot_set, store, survey, trace,
    update, version,
};
use shard_cache_core::{pattern, sync};
pub use shard_cache_runtime::{
    background, clock, clock_skew, config, overload, security, telemetry, workers,
};
use shard_cache_runtime::{pacer, profiles};

// Concurrency tests that run under the scheduler of the crate `shuttle`. They are compiled as unit tests of the
// library. A separate test target would make Cargo build the `shard-cache` binary with shuttle's locks as well, and
// overwrite the normal binary.
#[cfg(all(test, feature = "race"))]
#[path = "../tests/race/main.rs"]
mod race;
