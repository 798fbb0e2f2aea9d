//! Production membership agents on the simulated network. An *agent* is a node's gossip state machine. It considers a
//! member *present* if the member is alive or suspect.

use std::net::SocketAddr;

use rand::rngs::SmallRng;
use shard_cache_membership::{
    agent::{Agent, AgentError, Input, Now},
    config::AgentConfig,
    identity::{BootId, NodeId, NodeIdentity},
    record::NodeRecord,
    view::{Liveness, View},
};

use super::{
    network::Network,
    peer::{Peer, addr},
};

/// The id of a node that is named after its index.
pub fn node_id(node: u16) -> NodeId {
    NodeId::of_name(&format!("node-{node}"))
}

/// Creates an agent at the address of node `index`. `name` need not be the usual name of that node.
///
/// # Errors
/// If the agent rejects its configuration.
pub fn agent(
    config: &AgentConfig,
    index: u16,
    name: &str,
    boot_id: BootId,
    rng: SmallRng,
    now: Now,
) -> Result<Agent, AgentError> {
    let addr = addr(index);
    let record = NodeRecord {
        zone: "zone-a".to_owned(),
        grpc_addr: format!("{}:8080", addr.ip()),
        http_addr: format!("{}:8081", addr.ip()),
        ..NodeRecord::of_name(name)
    };
    let identity = NodeIdentity::new(addr, record.node_id, boot_id, now.wall_millis);
    Agent::new(config.clone(), identity, record, rng, now)
}

impl Network {
    /// Starts an agent with this name. The first `seeds` nodes are its seed nodes, which it contacts to find the
    /// cluster.
    ///
    /// # Errors
    /// If the agent rejects its configuration.
    pub fn start_agent(
        &mut self,
        index: u16,
        name: &str,
        config: &AgentConfig,
        seeds: u16,
    ) -> Result<(), AgentError> {
        let nodes = self.size();
        self.start(index, |rng, now, lives| {
            let boot_id = BootId(lives << 16 | (u64::from(index) + 1));
            let mut agent = agent(config, index, name, boot_id, rng, now)?;
            let seeds = (0..seeds.min(nodes)).map(addr).collect();
            // The agent never rejects seeds.
            let _ = agent.handle(now, Input::Seeds(seeds));
            Ok(Peer::new(agent, index, nodes))
        })
    }

    /// The agent of a running node.
    pub fn agent(&self, node: u16) -> &Agent {
        &self.peer(node).expect("the node runs").agent
    }

    /// Addresses at which the node's agent suspected a duplicate: another process with its name or address.
    pub fn duplicates_of(&self, node: u16) -> &[SocketAddr] {
        &self.peer(node).expect("the node runs").duplicates
    }

    /// Passes an input to an agent, which must accept it.
    pub fn input(&mut self, node: u16, input: Input<'_>) {
        self.act(node, |peer, now| {
            peer.agent
                .handle(now, input)
                .expect("the agent accepts the input");
        });
    }

    /// The views of all running nodes.
    pub fn views(&self) -> impl Iterator<Item = &View> {
        self.peers().map(|peer| &**peer.agent.current_view())
    }

    /// Whether every running node sees exactly this many present members, including itself, and has the record (name,
    /// zone, addresses and phase) of each.
    pub fn all_see(&self, present: u16) -> bool {
        self.views().all(|view| {
            view.present().count() == usize::from(present)
                && view.present().all(|it| it.record.is_some())
        })
    }

    /// Number of running nodes that have marked the node as down.
    pub fn count_down(&self, node: u16) -> usize {
        let members = self.views().filter_map(|view| view.member(node_id(node)));
        members.filter(|it| it.liveness == Liveness::Down).count()
    }
}
