//! Production agents (the gossip state machines of nodes) on a simulated network: joins, crashes, partitions and
//! graceful departures.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod duplicates;
mod faults;
mod hundred_agents;
mod leaving;

use std::time::Duration;

use shard_cache_membership::{
    config::{AgentConfig, Profile},
    identity::BootId,
};
use shard_cache_sim::scale::network::Network;

fn config() -> AgentConfig {
    AgentConfig::of_profile(Profile::Lan, "test")
}

/// A configuration in which agents forget members one minute after they have marked them as down.
fn forgetful() -> AgentConfig {
    AgentConfig {
        down_memory: seconds(60),
        ..config()
    }
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Starts an agent on node `place`, with the name of node `named`. Node 0 is the only seed node.
fn start_as(network: &mut Network, place: u16, named: u16, config: &AgentConfig) -> BootId {
    let name = format!("node-{named}");
    network.start_agent(place, &name, config, 1).unwrap();
    network.agent(place).identity().boot_id
}

fn start(network: &mut Network, node: u16, config: &AgentConfig) -> BootId {
    start_as(network, node, node, config)
}

/// Starts nodes one after the other.
fn start_all(network: &mut Network, nodes: impl IntoIterator<Item = u16>, config: &AgentConfig) {
    for node in nodes {
        start(network, node, config);
        network.run_for(seconds(1) / u32::from(network.size()));
    }
}

/// Starts `count` nodes. Returns the network, and the time from the first start until all nodes knew each other.
fn joined(seed: u64, count: u16, config: &AgentConfig) -> (Network, Duration) {
    let mut network = Network::new(seed, count);
    start_all(&mut network, 0..count, config);
    let took = network.run_until(seconds(60), |network| network.all_see(count));
    let took = took.expect("every node knows all nodes") + seconds(1);
    (network, took)
}
