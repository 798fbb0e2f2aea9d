//! Tells Sentinel and cluster clients which node to use. Any node serves any key, so clients need no redirections.
//!
//! - `nodes`: the nodes that can serve a client, and their order.
//! - `parsed`: the commands. `cluster`: replies to CLUSTER. `key_slot`: the hash slots of Redis.
//! - `sentinel`: the Sentinel port.

mod cluster;
mod key_slot;
mod nodes;
pub(super) mod parsed;
mod sentinel;

use std::sync::{Arc, OnceLock};

use self::{cluster::Layout, key_slot::key_slot, parsed::DiscoveryCommand};
pub use self::{
    nodes::{Directory, Endpoint, Nodes, RedisNode},
    sentinel::Sentinel,
};
use super::{
    Port,
    clients::{Client, PortKind},
    command::{About, ParsedCommand},
    fault::Fault,
    parser::Arguments,
    reply::{OK, Reply},
    row::{Group, ParseResult, other},
    subcommand::Subcommand,
};

pub(super) const GROUPS: &[Group] = &[Group {
    commands: &[
        other("cluster", -2, cluster).options("INFO KEYSLOT MYID NODES SHARDS SLOTS"),
        other("readonly", 1, accept),
        other("readwrite", 1, accept),
        other("asking", 1, accept),
        other("role", 1, |_| {
            Ok(ParsedCommand::Discovery(DiscoveryCommand::Role))
        }),
    ],
    differences: "`CLUSTER` names one node as the primary of all slots, and the other nodes as its replicas. See [failover](redis-failover.md). `CLUSTER NODES` works only on `server.resp.cluster_port`. `READONLY`, `READWRITE` and `ASKING` have no effect. `ROLE` returns `master` on every node.",
}];

/// The reply to CLUSTER NODES on the client port. It begins like the error of a Redis server without cluster mode,
/// which clients compare.
const NOT_THE_CLUSTER_PORT: Fault = Fault::Other(
    "ERR This instance has cluster support disabled for CLUSTER NODES on this port: use server.resp.cluster_port",
);

/// The source of the nodes that cluster clients may use. Empty in a node without ports, such as a simulated one.
#[derive(Default)]
pub(crate) struct Discovery(OnceLock<Arc<dyn Directory>>);

impl Discovery {
    /// Sets the source of the nodes. Later calls have no effect.
    pub(crate) fn start(&self, directory: Arc<dyn Directory>) {
        self.0.get_or_init(|| directory);
    }
}

impl DiscoveryCommand {
    pub(super) fn answer(self, port: &Port, client: &Client) -> Reply {
        let socket = client.socket.as_ref();
        let is_cluster_port = socket.is_some_and(|socket| socket.kind == PortKind::Cluster);
        let describe: fn(&Layout) -> Reply = match self {
            Self::Role => {
                let (offset, replicas) = (Reply::Integer(0), Reply::Array(Vec::new()));
                return Reply::Array(vec![Reply::text("master"), offset, replicas]);
            }
            // If this command succeeds, StackExchange.Redis refuses databases and commands on keys of several slots.
            Self::Nodes if !is_cluster_port => return NOT_THE_CLUSTER_PORT.into(),
            Self::Nodes => Layout::nodes,
            Self::Info => Layout::info,
            Self::MyId => Layout::own_id,
            Self::Shards => Layout::shards,
            Self::Slots => Layout::slots,
        };
        let (Some(directory), Some(socket)) = (port.discovery.0.get(), socket) else {
            return Fault::NoCluster.into();
        };
        let (remote, local) = (socket.remote.ip(), socket.local.ip());
        describe(&Layout {
            listing: directory.nodes().list(socket.kind, remote, local),
            has_tls: !port.guard.ports.expiry().is_zero(),
        })
    }
}

fn accept(_: &Arguments) -> ParseResult {
    Ok(ParsedCommand::Node(About::Fixed(OK)))
}

fn cluster(command: &Arguments) -> ParseResult {
    let part = Subcommand::of("cluster", command);
    let parsed = match part.name.as_str() {
        "keyslot" => {
            part.check(3)?;
            let slot = Reply::Integer(key_slot(command.get(2)).into());
            return Ok(ParsedCommand::Node(About::Fixed(slot)));
        }
        "info" => DiscoveryCommand::Info,
        "myid" => DiscoveryCommand::MyId,
        "nodes" => DiscoveryCommand::Nodes,
        "shards" => DiscoveryCommand::Shards,
        "slots" => DiscoveryCommand::Slots,
        _ => return Err(part.unknown()),
    };
    part.check(2)?;
    Ok(ParsedCommand::Discovery(parsed))
}

/// A map whose keys are strings.
fn map(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    let fields = fields.into_iter();
    Reply::Map(fields.map(|(name, it)| (Reply::text(name), it)).collect())
}
