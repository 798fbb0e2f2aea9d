//! Production nodes in the simulated world, without the simulator's clients and faults.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod all_keys;
mod clocks;
mod configurations;
mod durable_marks;
mod failed_logs;
mod local_reads;
mod outcomes;
mod own_copies;
mod phantoms;
mod queues;
mod random_keys;
mod redis_cluster;
mod replica_sets;
mod restarts;
mod round_trips;
mod sequencer;
mod strangers;
mod unequal_memory;

use std::{sync::Arc, time::Duration};

use shard_cache_node::{config::Config, node::Node};
use shard_cache_sim::{
    node::{self, NodeOptions, SECRET},
    world::{HostId, World, nanos},
};

/// Starts a node with the cluster secret `SECRET`. Node 0 is the only seed node.
fn start(world: &World, index: u16, min_members: usize, entropy: u64) -> Arc<Node> {
    start_with_secret(world, index, min_members, entropy, SECRET)
}

fn start_with_secret(
    world: &World,
    index: u16,
    min_members: usize,
    entropy: u64,
    secret: u8,
) -> Arc<Node> {
    let options = NodeOptions {
        secret,
        ..NodeOptions::default()
    };
    start_with(world, index, min_members, entropy, options)
}

fn start_with(
    world: &World,
    index: u16,
    min_members: usize,
    entropy: u64,
    options: NodeOptions,
) -> Arc<Node> {
    node::start(
        world,
        HostId(index),
        &config(index, min_members),
        entropy,
        options,
    )
    .unwrap()
}

fn config(index: u16, min_members: usize) -> Config {
    let mut config = Config::default();
    config.node.name = Some(node::name(index));
    config.cluster.seeds = vec![node::address(0).to_string()];
    config.cluster.slots = Some(64);
    config.cluster.min_members = Some(min_members);
    config.server.cache.max_memory = Some(64 << 20);
    config
}

fn run_for(world: &World, time: Duration) {
    world.run_until(world.now() + nanos(time));
}
