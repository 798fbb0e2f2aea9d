//! Membership at scale: many production agents (the gossip state machines of nodes) in virtual time.
//!
//! - [`peer`]: one agent, and its outputs; [`agents`]: starts agents, and queries their views
//! - [`network`]: the simulated network, and its counters
//! - [`table`]: formats the results, and inserts them into a document

pub mod agents;
pub mod network;
pub mod peer;
pub mod table;

use std::time::Duration;

use shard_cache_membership::{
    agent::AgentError,
    config::{AgentConfig, Profile},
};

use self::network::{Network, Traffic};

/// Number of seed nodes. All nodes know their addresses from the start.
const SEEDS: u16 = 3;
/// Packet loss of the measurements, in percent.
pub const LOSSES: [u8; 4] = [0, 10, 20, 30];

/// Time from the start of the first node to that of the last one.
const START_SPREAD: Duration = Duration::from_secs(1);
const JOIN_LIMIT: Duration = Duration::from_secs(60);
const CRASH_LIMIT: Duration = Duration::from_secs(60);
const SPLIT_LIMIT: Duration = Duration::from_secs(60);
const HEAL_LIMIT: Duration = Duration::from_secs(120);
/// Pause before a measurement, after the nodes have joined or the packet loss has been set.
const SETTLE: Duration = Duration::from_secs(5);
/// Duration of the measurement of traffic and false positives.
const MEASURED: Duration = Duration::from_secs(20);

/// Time until the nodes' views were correct after a join, a crash, a partition or its end, or the limit that this time
/// exceeded.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum PhaseTime {
    /// All views were correct after this time.
    Time(Duration),
    /// The time limit was exceeded. Contains the limit, and the share of the beliefs (0 to 1) that were still wrong at
    /// the limit.
    ///
    /// A *belief* is whether one node considers one other node present (alive or suspect).
    Beyond(Duration, f64),
}

impl PhaseTime {
    /// Runs until no belief is wrong, for at most `limit`. `wrong` counts the wrong beliefs, and `all` is the number of
    /// beliefs that must change.
    fn until_none(
        network: &mut Network,
        limit: Duration,
        all: usize,
        wrong: impl Fn(&Network) -> usize,
    ) -> Self {
        match network.run_until(limit, |network| wrong(network) == 0) {
            Some(taken) => Self::Time(taken),
            None => Self::Beyond(limit, wrong(network) as f64 / all.max(1) as f64),
        }
    }
}

/// Results at one level of packet loss.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct UnderLoss {
    /// False positives per node and hour: live, reachable nodes that another node marked as down.
    pub false_downs: f64,
    /// Datagrams sent per node and second.
    pub datagrams: f64,
    /// Bytes of datagrams sent per node and second.
    pub bytes: f64,
    /// Bytes of push-pulls (exchanges of complete member lists) per node and second.
    pub state_bytes: f64,
}

/// Results of a measurement.
#[derive(Clone, PartialEq, Debug)]
pub struct Results {
    /// From the first start until every node considers all nodes present (alive or suspect).
    pub join: PhaseTime,
    /// Times from a crash until half, 99 % and all of the other nodes have marked the crashed node as down.
    pub crash: [PhaseTime; 3],
    /// From a partition into two halves until no node considers a node of the other half present.
    pub split: PhaseTime,
    /// From the end of the partition until every node considers all nodes present.
    pub heal: PhaseTime,
    /// Results for each of [`LOSSES`].
    pub losses: Vec<UnderLoss>,
    /// Hash of all events, to compare runs.
    pub trace: u64,
}

/// Measures agents with the profile `lan`. Calls `progress` after each step.
///
/// # Errors
/// If the agent rejects its configuration.
pub fn measure(
    nodes: u16,
    seed: u64,
    progress: &mut dyn FnMut(&str),
) -> Result<Results, AgentError> {
    let pairs = usize::from(nodes) * usize::from(nodes).saturating_sub(1);
    let (mut network, join) = joined(nodes, seed)?;
    progress("join");
    let mut losses = vec![under_loss(&mut network, nodes)];
    let crash = crash(&mut network, nodes / 3);
    progress("crash");
    let mut trace = network.trace;
    for percent in &LOSSES[1..] {
        let (mut network, _) = joined(nodes, seed)?;
        network.loss = f64::from(*percent) / 100.0;
        losses.push(under_loss(&mut network, nodes));
        trace = trace.rotate_left(1) ^ network.trace;
        progress("packet loss");
    }
    let (mut network, _) = joined(nodes, seed)?;
    network.run_for(SETTLE);
    for node in nodes / 2..nodes {
        network.set_group(node, 1);
    }
    let middle = nodes / 2;
    let across = network.seen_across(middle);
    let split = PhaseTime::until_none(&mut network, SPLIT_LIMIT, across, |network| {
        network.seen_across(middle)
    });
    progress("partition");
    for node in 0..nodes {
        network.set_group(node, 0);
    }
    let heal = PhaseTime::until_none(&mut network, HEAL_LIMIT, pairs, Network::unseen);
    progress("heal");
    Ok(Results {
        join,
        crash,
        split,
        heal,
        losses,
        trace: trace.rotate_left(1) ^ network.trace,
    })
}

/// Starts all nodes. Returns the network, and the time until they knew each other.
fn joined(nodes: u16, seed: u64) -> Result<(Network, PhaseTime), AgentError> {
    let mut network = Network::new(seed, nodes);
    let config = AgentConfig::of_profile(Profile::Lan, "scale");
    let step = START_SPREAD / u32::from(nodes.max(1));
    for node in 0..nodes {
        network.start_agent(node, &format!("node-{node}"), &config, SEEDS)?;
        network.run_for(step);
    }
    let pairs = usize::from(nodes) * usize::from(nodes).saturating_sub(1);
    let join = match PhaseTime::until_none(&mut network, JOIN_LIMIT, pairs, Network::unseen) {
        PhaseTime::Time(since_last) => PhaseTime::Time(START_SPREAD + since_last),
        beyond @ PhaseTime::Beyond(..) => beyond,
    };
    Ok((network, join))
}

fn under_loss(network: &mut Network, nodes: u16) -> UnderLoss {
    network.run_for(SETTLE);
    let before = network.traffic;
    network.run_for(MEASURED);
    let after = network.traffic;
    let node_seconds = f64::from(nodes) * MEASURED.as_secs_f64();
    let per_second = |count: fn(&Traffic) -> u64| {
        (count(&after) - count(&before)) as f64 / node_seconds.max(f64::EPSILON)
    };
    UnderLoss {
        false_downs: per_second(|traffic| traffic.false_downs) * 3600.0,
        datagrams: per_second(|traffic| traffic.datagrams),
        bytes: per_second(|traffic| traffic.bytes),
        state_bytes: per_second(|traffic| traffic.state_bytes),
    }
}

/// Stops `victim` without a graceful shutdown. Returns the times until half, 99 % and all of the nodes that considered
/// it present have marked it as down.
fn crash(network: &mut Network, victim: u16) -> [PhaseTime; 3] {
    network.kill(victim);
    let knew = network.seen_by(victim);
    let mut taken = Duration::ZERO;
    // `left` is the number of nodes that may still consider the victim present.
    [knew / 2, knew / 100, 0].map(|left| {
        let limit = CRASH_LIMIT.saturating_sub(taken);
        let wrong = |network: &Network| network.seen_by(victim).saturating_sub(left);
        match PhaseTime::until_none(network, limit, knew, wrong) {
            PhaseTime::Time(more) => {
                taken += more;
                PhaseTime::Time(taken)
            }
            PhaseTime::Beyond(more, share) => {
                taken += more;
                PhaseTime::Beyond(CRASH_LIMIT, share)
            }
        }
    })
}
