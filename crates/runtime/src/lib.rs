//! What every component of a node runs on: clocks, tasks, configuration, telemetry, security and overload control.
//!
//! Components access the operating system through interfaces that the simulator replaces: [`clock`] (time and
//! randomness), [`workers`] (tasks) and [`overload::system`] (CPU and memory).

#![allow(
    missing_docs,
    reason = "only this repository uses the library, and comments do not repeat names"
)]

pub mod background;
pub mod clock;
pub mod clock_skew;
pub mod documents;
pub mod overload;
pub mod pacer;
pub mod profiles;
pub mod security;
pub mod telemetry;
pub mod workers;

pub use shard_cache_config as config;
use shard_cache_core::{key, sync, trace};
