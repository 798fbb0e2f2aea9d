//! The program `shard-cache` as a library: its [command line](cli), and all modules of [`shard_cache_node`].

pub mod cli;

pub use shard_cache_node::*;
