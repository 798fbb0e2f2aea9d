//! `traffic`: measures large clusters of complete nodes, and prints a table.

use std::path::PathBuf;

use clap::Args;
use shard_cache_node::config::{Config, KeyHash};

use super::{check::Exit, scale::publish};
use crate::traffic::{measure, render};

/// Arguments of `traffic`.
#[derive(Args, Clone, Debug)]
pub struct TrafficArguments {
    /// Sizes of the clusters, separated by commas.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "24,100,200",
        value_parser = clap::value_parser!(u16).range(3..=1000)
    )]
    pub nodes: Vec<u16>,
    /// Use replica sets and `cluster.key_hash: redis`, and send each key to its first owner.
    #[arg(long)]
    pub replica_sets: bool,
    /// Seed that determines the whole run.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Also write the table to this document, between the comments "scale: begin" and "scale: end".
    #[arg(long, value_name = "FILE")]
    pub write: Option<PathBuf>,
}

/// Runs the command.
pub fn run(arguments: &TrafficArguments) -> Exit {
    let (mut columns, mut config) = (Vec::new(), Config::default());
    if arguments.replica_sets {
        config.cluster.key_hash = KeyHash::Redis;
    }
    for nodes in &arguments.nodes {
        let mut progress = |step: &str| eprintln!("{nodes} nodes: {step}");
        match measure(&config, *nodes, arguments.seed, &mut progress) {
            Ok(results) => columns.push(results),
            Err(error) => {
                eprintln!("{nodes} nodes: {error}");
                return Exit::Failed;
            }
        }
    }
    publish(&render(&columns), arguments.write.as_deref())
}
