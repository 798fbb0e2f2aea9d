//! A node of production code on a simulated host.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use shard_cache_membership::{
    agent::AgentError,
    protection::{Protection, Sealing},
    pump::Pump,
    resolver::{Resolution, Resolver},
    seal::SealKey,
};
use shard_cache_node::{
    clock::Entropy,
    config::Config,
    node::{Addresses, Advertised, CoreDependencies, DataDirectory, Node},
    security::Security,
    telemetry::Machine,
    transport::DialingIntroducer,
};
use tokio::sync::watch;

use crate::{
    disk::SimDisk,
    peers::{self, SimDialer, Tampering},
    plant::PlantedBug,
    repeats::Repeats,
    world::{HostId, World},
};

/// Gossip and peer port of every node.
const PEER_PORT: u16 = 7946;
/// The number that stands for the cluster secret, in runs that have a secret.
pub const SECRET: u8 = 1;
/// No secret: gossip is not encrypted.
pub const NO_SECRET: u8 = 0;

pub fn address(index: u16) -> SocketAddr {
    let [high, low] = (index + 1).to_be_bytes();
    (Ipv4Addr::new(10, 0, high, low), PEER_PORT).into()
}

pub fn name(index: u16) -> String {
    format!("node-{index}")
}

/// A resolver that finds no names. Simulated nodes know their seed nodes by IP address, so they never need one.
struct NoNames;

impl Resolver for NoNames {
    fn resolve<'a>(&'a self, _name: &'a str) -> Resolution<'a> {
        Box::pin(std::future::ready(Err(std::io::ErrorKind::NotFound.into())))
    }
}

/// The keys and mode with which a node that has this secret encrypts gossip.
fn sealing(secret: u8) -> Sealing {
    if secret == NO_SECRET {
        return Sealing::default();
    }
    Sealing {
        keys: vec![SealKey::new([secret; 4], [secret; 32])],
        seals: true,
        is_required: true,
    }
}

/// Options that only simulated nodes have.
#[derive(Default)]
pub struct NodeOptions {
    /// A number below 16 that stands for the cluster secret: [`SECRET`], [`NO_SECRET`] or another one.
    pub secret: u8,
    pub plant: Option<PlantedBug>,
    pub lease_percent: Option<u32>,
    /// Counts how often the node sends the same hint or page request again.
    pub repeats: Repeats,
    pub disk: Option<SimDisk>,
    pub staging: shard_cache_node::staging::StagingLimits,
}

/// Starts the node's process on its host. `seed` determines its process id and all its random
/// choices.
///
/// # Errors
/// If the configuration is invalid.
pub fn start(
    world: &World,
    host: HostId,
    config: &Config,
    seed: u64,
    options: NodeOptions,
) -> Result<Arc<Node>, AgentError> {
    let NodeOptions {
        secret,
        plant,
        lease_percent,
        repeats,
        disk,
        staging,
    } = options;
    world.switch_on(host);
    let peer = address(host.0);
    let addresses = Addresses {
        grpc: SocketAddr::new(peer.ip(), 8080),
        http: SocketAddr::new(peer.ip(), 8081),
        resp: None,
        resp_cluster: None,
        sentinel: None,
        peer,
    };
    let advertised = Advertised {
        peer,
        host: peer.ip().to_string(),
    };
    let clock = world.clock(host);
    let dependencies = CoreDependencies {
        staging,
        clock: Arc::new(clock.clone()),
        entropy: Entropy::from_seed(seed),
        workers: Arc::new(world.workers(host)),
        dialer: Arc::new(SimDialer {
            world: world.clone(),
            host,
            secret,
            repeats,
        }),
        security: Security::off(),
        config: None,
        machine: Machine::default(),
        directory: disk.map(|disk| {
            let opened = DataDirectory::open(Arc::new(disk), &mut config.clone());
            opened.expect("the settings of a simulated node do not change")
        }),
    };
    let protection = Protection {
        sealing: watch::channel(sealing(secret)).1,
        introducer: Arc::new(DialingIntroducer {
            dialer: Arc::clone(&dependencies.dialer),
            clock: Arc::clone(&dependencies.clock),
        }),
    };
    let membership = |setup| {
        let (pump, handle, targets) = Pump::new(
            setup,
            world.socket(host),
            clock,
            Arc::new(NoNames),
            protection,
        )?;
        world.spawn(host, pump.run());
        Ok::<_, AgentError>((handle, targets))
    };
    let (node, loops) = Node::build(config, addresses, &advertised, dependencies, membership)?;
    let tampering = Tampering {
        plant,
        lease_percent,
    };
    world.listen(host, peers::listener(node.peer_parts(), secret, tampering));
    node.run(loops);
    Ok(Arc::new(node))
}
