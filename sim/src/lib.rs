//! The simulator. It runs whole nodes of production code in one thread, with virtual time, network and clocks, and
//! checks the recorded history. Every run is deterministic.
//!
//! ```text
//! seed ─► options ─► run ─► cluster ─► node (production code) ─► peers ─► world (time, tasks, network)
//!                     │  workload, faults ─► recorder ─► history ─► check ─► report
//! ```
//!
//! - [`world`]: time, tasks, hosts and the network between them
//! - [`node`]: a node of production code on a host; `port`: its client port; [`peers`]: its peer port
//! - [`cluster`]: the nodes of a run; [`recorder`]: records their history
//! - [`workload`], `updates`, `redis`, `keyspace`, `notifications`, `transactions`: clients; [`client_request`]: their
//!   requests; [`faults`]: fault injection
//! - `local_reads`: clients that read from the own copies of nodes
//! - `collections`: clients of large lists and hashes; `hot_keys`: clients that compete for two keys
//! - `fills`: services that cache the rows of a database
//! - `accounts`: clients whose keys must survive the loss of other slots
//! - [`plant`], `client_bugs`: known bugs that test the checker; [`known_bugs`]: a run that reveals each
//! - [`fault`], [`plan`]: the faults of a run; [`scenario`]: a run as a file; [`span`]: durations in it
//! - [`one_fault`]: runs in which clients of healthy nodes must not notice a fault; `redis_client` reports to their judge
//! - [`incidents`]: runs in which clusters with default settings must keep their data through operating incidents
//! - [`repeats`]: messages that nodes send repeatedly
//! - [`options`]: the parameters of a run, which `seed_options` and `turnover` derive from a seed; [`run`](mod@run):
//!   its steps; [`paths`]: how often nodes took rare code paths
//! - `invariants`: invariants of slot reconfiguration, checked inside the nodes; `availability`, `disturbance`: checks
//!   that the cluster serves all keys while no fault affects it
//! - [`history`], [`check`]: recorded histories and their verdict, from `shard-cache-checker`; [`report`], [`shrink`]:
//!   reports, and the search for the fewest faults with which a run still fails
//! - [`scale`]: membership alone, with a thousand nodes
//! - [`mod@cli`]: the commands

#![recursion_limit = "256"]
#![allow(
    missing_docs,
    reason = "only this repository uses this crate, so self-explanatory items need no comment"
)]

mod accounts;
mod availability;
pub mod cli;
mod client_bugs;
pub mod client_request;
pub mod cluster;
mod collections;
pub mod disk;
mod disk_faults;
mod disturbance;
pub mod fault;
pub mod faults;
mod fills;
mod hot_keys;
pub mod incident_kind;
pub mod incidents;
mod invariants;
mod keyspace;
pub mod known_bugs;
mod local_reads;
pub mod masking;
pub mod node;
mod notifications;
pub mod one_fault;
pub mod options;
pub mod outcome;
pub mod paths;
pub mod peers;
pub mod plan;
pub mod plant;
mod port;
pub mod power_losses;
pub mod recorder;
mod redis;
mod redis_client;
mod redis_reply;
pub mod repeats;
pub mod report;
pub mod run;
pub mod scale;
pub mod scenario;
mod seed_options;
pub mod shrink;
pub mod span;
mod task;
pub mod traffic;
mod transactions;
mod turnover;
mod updates;
pub mod workload;
pub mod world;

pub use shard_cache_checker::{check, history};
