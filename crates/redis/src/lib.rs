//! The commands of Redis: their format, their meaning, and Lua scripts. This crate knows neither connections nor the
//! cluster. The node's module `resp` executes what it parses.
//!
//! - [`wire`]: the format of commands and replies.
//! - [`commands`]: the table of commands, and what each command means.
//! - [`scripts`]: the Lua interpreter, and the cache of scripts.

#![allow(
    missing_docs,
    reason = "only this repository uses the library, and comments do not repeat names"
)]
#![expect(
    clippy::len_without_is_empty,
    reason = "callers only compare the numbers of arguments and keys with bounds"
)]

pub mod commands;
pub mod scripts;
pub mod wire;

use shard_cache_core::{
    collections, event, key, pattern, slot_set, store, subscription, tree, update, version,
};
use shard_cache_rdb as rdb;
use shard_cache_runtime::{clock, overload, security};
