//! Membership at scale: many production agents (the gossip state machines of nodes) in virtual time. They are compared
//! with plain foca, the SWIM library that they build on, in two of its default configurations.
//!
//! - [`peer`]: the interface of the state machines; [`agents`]: production agents; [`plain`]: plain foca
//! - [`network`]: the simulated network, and its counters
//! - [`table`]: formats the results, and inserts them into a document

pub mod agents;
pub mod network;
pub mod peer;
pub mod plain;
pub mod table;

use std::{num::NonZeroU32, time::Duration};

use shard_cache_membership::{
    agent::AgentError,
    config::{AgentConfig, Profile},
};

use self::{
    agents::Production,
    network::{Network, Traffic},
    peer::Peer,
    plain::Plain,
};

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

/// Implementation of membership to measure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Variant {
    /// The production agent, profile `lan`.
    Production,
    /// `foca::Config::simple()`.
    Simple,
    /// `foca::Config::new_lan(nodes)`.
    Lan,
}

impl Variant {
    /// All variants, in the order of the table's columns.
    pub const ALL: [Self; 3] = [Self::Production, Self::Simple, Self::Lan];

    pub const fn title(self) -> &'static str {
        match self {
            Self::Production => "production agent",
            Self::Simple => "foca `simple()`",
            Self::Lan => "foca `new_lan()`",
        }
    }
}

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
    fn until_none<P: Peer>(
        network: &mut Network<P>,
        limit: Duration,
        all: usize,
        wrong: impl Fn(&Network<P>) -> usize,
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

/// Results of one variant.
#[derive(Clone, PartialEq, Debug)]
pub struct VariantResults {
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

/// Measures one variant. Calls `progress` after each step.
///
/// # Errors
/// If the agent rejects its configuration.
pub fn measure(
    variant: Variant,
    nodes: u16,
    seed: u64,
    progress: &mut dyn FnMut(&str),
) -> Result<VariantResults, AgentError> {
    let plain = |config: foca::Config| {
        move |network: &mut Network<Plain>, node| {
            network.start(node, |rng, now, _| {
                Ok(Plain::new(node, nodes, config.clone(), rng, now))
            })
        }
    };
    match variant {
        Variant::Production => {
            let config = AgentConfig::of_profile(Profile::Lan, "scale");
            let start = |network: &mut Network<Production>, node| {
                network.start_agent(node, &format!("node-{node}"), &config, SEEDS)
            };
            measured(start, nodes, seed, progress)
        }
        Variant::Simple => measured(plain(foca::Config::simple()), nodes, seed, progress),
        Variant::Lan => {
            let size = NonZeroU32::new(u32::from(nodes)).unwrap_or(NonZeroU32::MIN);
            measured(plain(foca::Config::new_lan(size)), nodes, seed, progress)
        }
    }
}

fn measured<P: Peer>(
    start: impl Fn(&mut Network<P>, u16) -> Result<(), AgentError>,
    nodes: u16,
    seed: u64,
    progress: &mut dyn FnMut(&str),
) -> Result<VariantResults, AgentError> {
    let pairs = usize::from(nodes) * usize::from(nodes).saturating_sub(1);
    let (mut network, join) = joined(&start, nodes, seed)?;
    progress("join");
    let mut losses = vec![under_loss(&mut network, nodes)];
    let crash = crash(&mut network, nodes / 3);
    progress("crash");
    let mut trace = network.trace;
    for percent in &LOSSES[1..] {
        let (mut network, _) = joined(&start, nodes, seed)?;
        network.loss = f64::from(*percent) / 100.0;
        losses.push(under_loss(&mut network, nodes));
        trace = trace.rotate_left(1) ^ network.trace;
        progress("packet loss");
    }
    let (mut network, _) = joined(&start, nodes, seed)?;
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
    Ok(VariantResults {
        join,
        crash,
        split,
        heal,
        losses,
        trace: trace.rotate_left(1) ^ network.trace,
    })
}

/// Starts all nodes. Returns the network, and the time until they knew each other.
fn joined<P: Peer>(
    start: impl Fn(&mut Network<P>, u16) -> Result<(), AgentError>,
    nodes: u16,
    seed: u64,
) -> Result<(Network<P>, PhaseTime), AgentError> {
    let mut network = Network::new(seed, nodes);
    let step = START_SPREAD / u32::from(nodes.max(1));
    for node in 0..nodes {
        start(&mut network, node)?;
        network.run_for(step);
    }
    let pairs = usize::from(nodes) * usize::from(nodes).saturating_sub(1);
    let join = match PhaseTime::until_none(&mut network, JOIN_LIMIT, pairs, Network::unseen) {
        PhaseTime::Time(since_last) => PhaseTime::Time(START_SPREAD + since_last),
        beyond @ PhaseTime::Beyond(..) => beyond,
    };
    Ok((network, join))
}

fn under_loss<P: Peer>(network: &mut Network<P>, nodes: u16) -> UnderLoss {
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
fn crash<P: Peer>(network: &mut Network<P>, victim: u16) -> [PhaseTime; 3] {
    network.kill(victim);
    let knew = network.seen_by(victim);
    let mut taken = Duration::ZERO;
    // `left` is the number of nodes that may still consider the victim present.
    [knew / 2, knew / 100, 0].map(|left| {
        let limit = CRASH_LIMIT.saturating_sub(taken);
        let wrong = |network: &Network<P>| network.seen_by(victim).saturating_sub(left);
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
