//! Runs every schedule (sequence of steps) of a few small clusters up to a number of steps, breadth first. At the
//! start, a write quorum has acknowledged a write to the only key. In each step a node adopts a configuration or pulls
//! from another node, an owner executes the current operation, or a read starts. States that were reached before are
//! skipped.

use std::{
    collections::{HashSet, hash_map::DefaultHasher},
    hash::{Hash, Hasher},
};

use shard_cache_core::ring::slot::Configuration;

use crate::{
    bug::Bug,
    names::{self, NodeId},
    world::{Message, OpId, Phase, Request, World},
};

/// Numbers of the configurations that nodes can adopt after configuration 1.
const NUMBERS: [u32; 2] = [2, 3];
/// Maximum number of operations in a schedule: a write, and then a read.
const OPERATIONS_MAX: usize = 2;
/// The search ends when it has reached more states than this. It completes the current depth first.
const WORLDS_MAX: usize = 500_000;

/// A small cluster: the number of nodes, and three sets of owners, with a letter for each node. The first set owns the
/// slot in configuration 1. Each later configuration can have any of the three sets as its owners.
pub struct Instance {
    nodes: usize,
    rings: [&'static str; 3],
}

pub const INSTANCES: [Instance; 4] = [
    Instance {
        nodes: 4,
        rings: ["ABC", "ABD", "BCD"],
    },
    Instance {
        nodes: 4,
        rings: ["ABC", "AD", "BCD"],
    },
    Instance {
        nodes: 3,
        rings: ["AB", "A", "ABC"],
    },
    Instance {
        nodes: 4,
        rings: ["ABC", "CD", "ABD"],
    },
];

/// The result of a search.
#[derive(Clone, Debug)]
pub struct Explored {
    /// The three sets of owners of the instance.
    pub rings: [&'static str; 3],
    /// Number of different states.
    pub worlds: usize,
    /// Number of steps for which every schedule was tried.
    pub depth: usize,
    /// The first violation, and the number of steps that led to it.
    pub violation: Option<(usize, String)>,
}

/// Tries every schedule of up to `depth` steps. Stops earlier at a violation, or after `WORLDS_MAX` states.
pub fn explore(bug: Option<Bug>, instance: &Instance, depth: usize) -> Explored {
    let rings = instance.rings.map(names::node_ids);
    let mut seen = HashSet::new();
    let first = first(bug, instance.nodes, &rings[0]);
    let configurations = configurations(&first, &rings);
    let mut layer = vec![first];
    let mut explored = Explored {
        rings: instance.rings,
        worlds: 0,
        depth: 0,
        violation: None,
    };
    while explored.depth < depth {
        let mut next = vec![];
        for successor in layer
            .iter()
            .flat_map(|world| successors(world, &configurations))
        {
            if let Some(violation) = &successor.violation {
                explored.violation = Some((explored.depth + 1, violation.to_string()));
                explored.worlds = seen.len();
                return explored;
            }
            if seen.insert(fingerprint(&successor)) {
                next.push(successor);
            }
        }
        layer = next;
        explored.depth += 1;
        if layer.is_empty() || seen.len() > WORLDS_MAX {
            break;
        }
    }
    explored.worlds = seen.len();
    explored
}

/// The initial state: one write has been acknowledged. Only a write quorum has stored it: the last owners in `ring`.
fn first(bug: Option<Bug>, nodes: usize, ring: &[NodeId]) -> World {
    let mut world = World::new(bug, nodes, ring);
    world.start(ring[0], 0, Request::Write);
    let sent = std::mem::take(&mut world.network);
    let quorum = ring.len() / 2 + 1;
    for message in sent.into_iter().rev().take(quorum) {
        at_once(&mut world, message);
    }
    world
}

fn fingerprint(world: &World) -> u64 {
    let mut hasher = DefaultHasher::new();
    for node in &world.nodes {
        (&node.state, node.data).hash(&mut hasher);
    }
    for operation in &world.operations {
        (&operation.configuration, &operation.answers).hash(&mut hasher);
        (operation.phase, operation.request, operation.found).hash(&mut hasher);
    }
    hasher.finish()
}

/// Delivers a message, and then the answers that it causes. All other messages in flight are lost.
fn at_once(world: &mut World, message: Message) {
    world.network.clear();
    world.deliver(message);
    while let Some(message) = world.network.pop() {
        if matches!(message, Message::Pulled { .. } | Message::Answered { .. }) {
            world.deliver(message);
        }
    }
}

/// The configurations that nodes may adopt.
fn configurations(world: &World, rings: &[Vec<NodeId>; 3]) -> Vec<Configuration> {
    let first = world.configuration(NodeId(0)).expect("a ring has formed");
    let numbered = |number| {
        let owners = rings.iter().map(|ring| world.members(ring));
        owners.map(move |owners| Configuration::new(first.root(), number, owners))
    };
    NUMBERS.into_iter().flat_map(numbered).collect()
}

fn successors(world: &World, configurations: &[Configuration]) -> Vec<World> {
    let mut successors = vec![];
    adoptions_and_pulls(world, configurations, &mut successors);
    let last = OpId(world.operations.len() as u16 - 1);
    if world.operation(last).phase != Phase::Done {
        operate(world, last, &mut successors);
    } else if world.operations.len() < OPERATIONS_MAX {
        begin_reads(world, &mut successors);
    }
    successors
}

fn adoptions_and_pulls(
    world: &World,
    configurations: &[Configuration],
    successors: &mut Vec<World>,
) {
    for id in world.ids() {
        let present = world.configuration(id);
        for higher in configurations.iter().filter(|to| Some(*to) > present) {
            let mut successor = world.clone();
            if successor.adopt(id, higher) {
                successors.push(successor);
            }
        }
        for from in world.ids() {
            if world.configuration(from) != present && world.bug != Some(Bug::Unsealed) {
                continue;
            }
            let mut successor = world.clone();
            successor.network.clear();
            if successor.pull(id, from)
                && let Some(pull) = successor.network.pop()
            {
                at_once(&mut successor, pull);
                successors.push(successor);
            }
        }
    }
}

/// Adds a successor state for each owner that has not answered the operation yet. In that state, this owner executes
/// the operation.
fn operate(world: &World, id: OpId, successors: &mut Vec<World>) {
    let operation = world.operation(id);
    for owner in world.ids() {
        let position = operation.position(owner);
        let has_answered = |place| operation.answers.iter().any(|(by, _)| *by == place);
        if position.is_none_or(has_answered) {
            continue;
        }
        let mut successor = world.clone();
        at_once(&mut successor, world.request(id, owner));
        let after = successor.operation(id);
        // A rejected request does not change the state.
        if after.answers.len() != operation.answers.len() || after.phase != operation.phase {
            successors.push(successor);
        }
    }
}

/// Adds a successor state for each configuration that a node is in. In that state, a read starts in this configuration.
fn begin_reads(world: &World, successors: &mut Vec<World>) {
    let mut tried = HashSet::new();
    for id in world.ids() {
        if tried.insert(world.configuration(id)) {
            let mut successor = world.clone();
            successor.start(id, 0, Request::Read);
            successor.network.clear();
            successors.push(successor);
        }
    }
}
