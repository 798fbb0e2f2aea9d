//! The subcommands of `shard-cache` that are only clients of nodes, with one file or folder for each. The program adds
//! those that run a node or read its files.
//!
//! All subcommands share [`exit`] (exit codes and failures), [`output`] and [`forms`] (lenient parsing of arguments).

#![allow(
    missing_docs,
    reason = "only this repository uses the library, and comments do not repeat names"
)]

pub mod bench;
pub mod cluster;
mod cluster_status;
pub mod connection;
pub mod debug;
pub mod exit;
mod explain;
pub mod forms;
pub mod healthcheck;
mod hints;
pub mod keys;
mod keyspace;
pub mod local;
pub mod node;
pub mod output;
mod request;
pub mod ring;
pub mod secret;
pub mod top;
pub mod transfer;
mod updates;
pub mod usage;
pub mod user;
mod values;

use shard_cache_core::{collections, key, store};
use shard_cache_rdb as rdb;
use shard_cache_runtime::{clock, config, documents, security, telemetry};
